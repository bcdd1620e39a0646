//! The means of supervising a command, which are set up before its locks are requested.

use std::io;

use rm_node::internal::task;
use rustix::process::{Signal, WaitOptions, getpid, wait};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::AbortHandle;

use super::lineage::CommandLineage;
use super::watchdog::Watchdog;
use crate::io::exit::Failure;
use crate::io::signals::{ENDING, Signals};

/// The signal stream and the watchdog of a command. Both exist before the locks are requested.
#[derive(Debug)]
pub(crate) struct Supervision {
    pub(crate) signals: Signals,
    pub(crate) watchdog: Watchdog,
    pub(super) lineage: CommandLineage,
    /// The task that reaps orphans until the command starts, if this process is PID 1.
    pub(super) early_reaper: Option<AbortHandle>,
}

/// Returns `true` for the signals with which a user or a supervisor stops this process.
pub(super) fn is_stop_request(signal: Signal) -> bool {
    [Signal::INT, Signal::TERM, Signal::QUIT].contains(&signal)
}

impl Supervision {
    /// Starts listening for the signals that are forwarded to the command.
    pub(crate) fn new() -> Result<Self, Failure> {
        let wanted = [&ENDING[..], &[Signal::USR1, Signal::USR2, Signal::CONT]].concat();
        let signals = Signals::listen(&wanted)
            .map_err(|error| Failure::system("cannot listen for signals", &error))?;
        let early_reaper = getpid().is_init().then(|| task::spawn(reap_orphans()));
        Ok(Self {
            signals,
            watchdog: Watchdog::default(),
            lineage: CommandLineage::new(),
            early_reaper: early_reaper.map(|task| task.abort_handle()),
        })
    }
}

/// Reaps every child that exits, until the future is dropped.
async fn reap_orphans() -> io::Result<()> {
    let mut changes = signal(SignalKind::child())?;
    loop {
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        changes.recv().await;
    }
}
