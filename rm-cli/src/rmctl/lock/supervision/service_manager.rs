//! Delivers a service manager's signal to the command exactly once.
//!
//! systemd signals either the main process of a service, or all of its processes, one at a time.
//! The keeper is never a main process. If the keeper gets a signal from the manager, the command
//! therefore gets it too, and the signal is a *broadcast*.
//!
//! The front delays the manager's signals, so that its copy reaches the keeper after the broadcast.
//! The keeper forwards neither of the two. Signals from other senders are forwarded immediately.

use std::io;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::{Duration, Instant};

use nix::libc::siginfo_t;
use rustix::process::{Signal, getpid, kill_process};

use super::FORWARDED;
use super::process_table::{has_variable, is_hidden, is_named, parent_of};
use crate::io::signals::{is_ignored, restore_default};

/// The variable that systemd sets to a new value for each run of a service.
const SERVICE_ID: &str = "INVOCATION_ID";
/// How long after a broadcast the keeper expects the front's copy.
const COPY_DELAY_MAX: Duration = Duration::from_secs(2);
/// Maximum number of ancestors that are compared with a sender.
const ANCESTORS_MAX: usize = 256;
/// The ID that stands for a sender outside this PID namespace.
const OUTER_SENDER: i32 = -1;
/// The ID of the system's first process.
const INIT: i32 = 1;

/// The first unread sender of each signal in [`FORWARDED`], or 0.
static SENDERS: [AtomicI32; FORWARDED.len()] = [const { AtomicI32::new(0) }; FORWARDED.len()];

/// Starts to record the senders of the signals that the caller does not ignore.
#[expect(unsafe_code, reason = "installs signal handlers")]
pub(super) fn record_senders() -> io::Result<()> {
    for (signal, sender) in FORWARDED.iter().zip(&SENDERS) {
        let record = move |info: &siginfo_t| {
            // SAFETY: The kernel initializes the field, which is 0 if the sender has no ID here.
            let id = unsafe { info.si_pid() };
            let is_from_process = cfg!(target_os = "linux") && info.si_code <= 0;
            let id = if id == 0 && is_from_process {
                OUTER_SENDER
            } else {
                id
            };
            let _ = sender.compare_exchange(0, id, Ordering::Relaxed, Ordering::Relaxed);
        };
        if !is_ignored(signal.as_raw()) {
            // SAFETY: The handler only updates an atomic, which is async-signal-safe.
            unsafe { signal_hook_registry::register_sigaction(signal.as_raw(), record) }?;
        }
    }
    Ok(())
}

/// Raises the signals that the keeper's handlers have caught, and that the keeper has not read.
///
/// The command's process calls this between `fork` and `exec`, so that it misses no broadcast. This
/// function is async-signal-safe.
pub(super) fn raise_unread() {
    for (signal, sender) in FORWARDED.into_iter().zip(&SENDERS) {
        if !is_ignored(signal.as_raw()) {
            restore_default(signal);
        }
        if sender.load(Ordering::Relaxed) != 0 {
            let _ = kill_process(getpid(), signal);
        }
    }
}

/// Returns `true` if the `signal` that this process has just read comes from the service manager of
/// `front`. Call this once for each signal.
pub(super) fn has_sent(signal: Signal, front: i32) -> bool {
    let index = FORWARDED.iter().position(|it| *it == signal);
    let sender = index.map_or(0, |index| SENDERS[index].swap(0, Ordering::Relaxed));
    if sender == 0 || sender == front {
        return false;
    }

    // The manager is outside the service. A login session has no ID, and `sudo` removes the ID.
    let service = std::env::var(SERVICE_ID);
    if sender == OUTER_SENDER {
        return service.is_ok();
    }
    let is_outside = service.is_ok_and(|id| !has_variable(sender, SERVICE_ID, &id));
    let ancestors = std::iter::successors(parent_of(front), |id| parent_of(*id));
    let is_hidden_init = sender == INIT && is_hidden(INIT);
    (is_outside || is_hidden_init || is_named(sender, "systemd"))
        && ancestors.take(ANCESTORS_MAX).any(|id| id == sender)
}

/// The broadcasts that the keeper has received.
#[derive(Debug)]
pub(super) struct Broadcasts {
    front: i32,
    /// The arrival time of each broadcast whose copy is outstanding. A signal is listed once.
    awaiting_copy: Vec<(Signal, Instant)>,
}

/// The way in which a signal has reached the keeper.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    /// Only `rmctl` is known to have received the signal.
    Direct,
    Broadcast,
    /// The front has forwarded its copy of an earlier broadcast.
    Copy,
}

impl Broadcasts {
    pub(super) const fn new(front: i32) -> Self {
        Self {
            front,
            awaiting_copy: Vec::new(),
        }
    }

    /// Classifies a signal that the keeper has just read.
    pub(super) fn classify(&mut self, signal: Signal) -> Delivery {
        let index = self.awaiting_copy.iter().position(|(it, _)| *it == signal);
        let earlier = index.map(|index| self.awaiting_copy.swap_remove(index).1);

        if has_sent(signal, self.front) {
            self.awaiting_copy.push((signal, Instant::now()));
            Delivery::Broadcast
        } else if earlier.is_some_and(|at| at.elapsed() < COPY_DELAY_MAX) {
            Delivery::Copy
        } else {
            Delivery::Direct
        }
    }
}
