//! The actions that the agent takes against programs and the host when locks are lost.
//!
//! `libdlm` has no way to report a lost lock, so a program must not keep running without its locks.
//! The program gets `SIGTERM` an eighth of a lease before one of its locks expires, and `SIGKILL`
//! when a lock expires or is revoked. Only the operator's `--dlm-on-lost` command can stop things
//! that outlive a program, such as an active volume. That command runs when the first of these
//! signals is due, even if the program has exited and left orphaned locks.
//!
//! The signals and the `--dlm-on-lost` command are triggered by this host's clock, and need no
//! message from a server.

use std::convert::Infallible;
use std::process::{Child, Command};
use std::sync::Mutex;
use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::runtime::Domain;
use rm_dlm::manager::{Lockspace, Session};
use rm_process::Unpoisoned as _;
use rustix::process::Signal;

use super::processes::Processes;
use super::server::{DlmContext, Ending, SHUTDOWN_POLL_INTERVAL};
use crate::args::{LossPolicy, OnLost};
use crate::host::lease_watch::LeaseWatch;

const LOG_TARGET: &str = "rm_net::cli::dlm::lost";

/// Maximum and minimum interval between two checks of the lease.
const CHECK_INTERVALS: [Duration; 2] = [Duration::from_millis(250), Duration::from_millis(1)];

/// The duration of this host's lease, which is set by the servers.
#[derive(Debug)]
pub(crate) struct LeaseLength {
    domain: Domain,
    longest: Mutex<Duration>,
}

impl LeaseLength {
    pub(crate) fn new(domain: Domain) -> Self {
        let longest = Mutex::default();
        Self { domain, longest }
    }

    /// Returns an estimate of the lease duration: the longest remaining lease time seen so far.
    fn get(&self) -> Duration {
        let left = Driver::of(&self.domain).valid_for().unwrap_or_default();
        let mut longest = self.longest.lock().unpoisoned();
        *longest = left.max(*longest);
        *longest
    }
}

/// Supervises a program, and returns when its connection should be closed.
///
/// Closing the connection releases the program's locks. If a killed program still has valid locks,
/// this function waits until the program's last process exits and the kernel closes the connection.
pub(crate) async fn watch_program(
    shared: &DlmContext,
    space: &Lockspace,
    session: &Session,
    processes: &Processes,
) {
    let may_signal = shared.on_lost != LossPolicy::Close;
    let send = |signal| {
        if may_signal && (session.holds_any() || session.has_lost_a_lock()) {
            processes.signal(signal);
        }
    };
    let mut ending = shared.ending.subscribe();
    let lease = shared.lease.get();
    let lease = lease.max(space.valid_for().unwrap_or_default());
    // Unlike `Kill`, `Notify` warns again in the next outage if the lease is renewed in time.
    let mut watch = LeaseWatch::new(OnLost::Notify, lease);
    loop {
        let left = session.valid_for(lease / 8);
        match watch.check(left) {
            Some(_) if watch.is_over() => send(Signal::KILL),
            Some(_) => send(Signal::TERM),
            None => {}
        }
        let now = *ending.borrow_and_update();
        let pause = match now {
            _ if watch.is_over() && !may_signal => return,
            _ if watch.is_over() => break,
            Ending::Serves => watch.pause(left),
            // The program keeps running, and can reopen the lockspace once the agent has restarted.
            Ending::Graceful if space.locks() == 0 => return,
            Ending::Graceful => watch.pause(left).min(SHUTDOWN_POLL_INTERVAL),
            Ending::Ends => break send(Signal::KILL),
        };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = session.lock_lost() => {}
            _ = ending.changed() => {}
        }
    }
    while session.holds_any() {
        tokio::time::sleep(SHUTDOWN_POLL_INTERVAL).await;
    }
}

/// Runs the `--dlm-on-lost` command, if there is one, when this host loses a lock or is about to.
pub(crate) async fn watch_host(shared: &DlmContext) -> Infallible {
    let manager = &shared.manager;
    let [longest, shortest] = CHECK_INTERVALS;
    let (mut losses, mut was_due) = (0, false);
    loop {
        // Calling `get` also updates the lease duration estimate that `watch_program` uses.
        let margin = shared.lease.get() / 8;
        let left = manager.valid_for(margin).unwrap_or(Duration::MAX);
        let until_due = left.saturating_sub(margin);
        let losses_before = std::mem::replace(&mut losses, manager.losses());
        // Locks can be lost without warning if they are revoked or the machine is suspended.
        let is_due = until_due.is_zero() || losses > losses_before;
        if is_due
            && !was_due
            && let Some(mut command) = start_command(&shared.on_lost)
        {
            // Reap the command on a separate thread. A blocking task would delay the agent's exit.
            drop(std::thread::Builder::new().spawn(move || command.wait()));
        }
        was_due = is_due;
        let pause = if is_due { longest } else { until_due };
        tokio::select! {
            () = tokio::time::sleep(pause.clamp(shortest, longest)) => {}
            () = manager.losses_exceed(losses) => {}
        }
    }
}

/// Starts the `--dlm-on-lost` command, if there is one.
pub(crate) fn start_command(on_lost: &LossPolicy) -> Option<Child> {
    let LossPolicy::Command(command) = on_lost else {
        return None;
    };
    tracing::error!(target: LOG_TARGET, command, "this host is about to lose locks");
    let started = Command::new("/bin/sh").args(["-c", command]).spawn();
    let report = |error: &_| tracing::error!(target: LOG_TARGET, command, %error, "cannot run the on-lost command");
    started.inspect_err(report).ok()
}
