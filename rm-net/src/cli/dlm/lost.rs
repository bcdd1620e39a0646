//! The end of programs whose locks are lost, and of a host that goes on without them.
//!
//! No function of `libdlm` can say that a lock is lost, so programs that hold any must not go on without this host's lease. An
//! eighth of a lease before its end they are told to end, and at the end they are killed. What goes on without its program, such
//! as an active volume, only an operator's command can end. It runs at the first of these times, also where the program is gone
//! and has left its locks behind.

use std::convert::Infallible;
use std::time::Duration;

use rm_core::runtime::Domain;
use rm_dlm::manager::{Lockspace, Manager, Session};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use tokio::process::Command;
use tokio::sync::watch::Receiver;

use super::server::{Ending, LOOK_AT_END};
use crate::cli::args::{LossPolicy, OnLost};
use crate::cli::lock::watch::LeaseWatch;

/// The longest time between two looks at the lease, and the shortest.
const LOOKS: [Duration; 2] = [Duration::from_millis(250), Duration::from_millis(1)];

/// Watches the lease for a program, and returns when the program's locks are lost, or are about to be as the daemon ends; then also
/// where nobody has any in its lockspace.
pub(super) async fn watch_program(
    space: &Lockspace,
    session: &Session,
    process: Pid,
    on_lost: &LossPolicy,
    mut ending: Receiver<Ending>,
) {
    // By a number alone another process might be meant.
    let program = pidfd_open(process, PidfdFlags::empty());
    let send = |signal| {
        if *on_lost == LossPolicy::Close || !session.holds_any() {
            return;
        }
        tracing::error!(%process, ?signal, "a program loses its locks, or is about to");
        let program = program.as_ref().map_err(|error| *error);
        match program.and_then(|program| pidfd_send_signal(program, signal)) {
            Ok(()) | Err(Errno::SRCH) => {}
            Err(error) => tracing::error!(%process, %error, "the program cannot be told"),
        }
    };
    let lease = space.valid_for().unwrap_or(Duration::MAX);
    let mut watch = LeaseWatch::new(OnLost::Kill, lease);
    while !watch.is_over() {
        let left = space.valid_for();
        if let Some(signal) = watch.look(left).and_then(|action| action.signal) {
            send(signal);
        }
        let now = *ending.borrow_and_update();
        let pause = match now {
            Ending::Serves => watch.pause(left),
            // It goes on, and can open the lockspace of the next daemon.
            Ending::WindsUp if space.locks() == 0 => return,
            Ending::WindsUp => watch.pause(left).min(LOOK_AT_END),
            Ending::Ends => return send(Signal::KILL),
        };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            _ = ending.changed() => {}
        }
    }
}

/// Runs the operator's command, if there is one, when this host is about to lose locks.
pub(super) async fn watch_host(
    domain: &Domain,
    manager: &Manager,
    on_lost: &LossPolicy,
) -> Infallible {
    let LossPolicy::Command(command) = on_lost else {
        return std::future::pending().await;
    };
    let (mut lease, mut was_good, mut had_locks) = (Duration::ZERO, true, false);
    loop {
        let left = domain.trusted_for().unwrap_or(Duration::MAX);
        lease = lease.max(left);
        let until_due = left.saturating_sub(lease / 8);
        let is_good = !until_due.is_zero();
        let has_locks = manager.all().iter().any(|space| space.locks() > 0);
        // After a sleep of the machine they are gone already.
        if was_good && !is_good && (has_locks || had_locks) {
            start(command);
        }
        (was_good, had_locks) = (is_good, has_locks);
        let [longest, shortest] = LOOKS;
        let pause = if is_good { until_due } else { longest };
        tokio::time::sleep(pause.clamp(shortest, longest)).await;
    }
}

/// Starts the command. It goes on whatever becomes of the daemon.
fn start(command: &str) {
    tracing::error!(command, "this host is about to lose locks");
    let started = Command::new("/bin/sh").args(["-c", command]).spawn();
    if let Err(error) = started {
        tracing::error!(command, %error, "the command cannot be run");
    }
}
