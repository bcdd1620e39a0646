//! Runs the command: passes signals and the terminal to it, and reports its exit status.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

use rustix::process::Signal;

use super::guard::{ChildGuard, EndCause, Release};
use super::{ECHO, Keeper};
use crate::host::lease_watch::LeaseWatch;
use crate::io::exit::{Exit, Failure};
use crate::io::output::Output;
use crate::rmctl::lock::acquire::Taken;

/// The result of a command. Its exit code does not imply the cause, because the command can exit
/// with any code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CommandEnd {
    pub(crate) exit: Exit,
    pub(crate) cause: EndCause,
}

impl CommandEnd {
    /// Returns the result for a signal that arrives before the command starts, or after it has
    /// exited.
    pub(crate) fn interrupted(signal: Signal) -> Self {
        Self {
            exit: Exit::signaled(signal.as_raw()),
            cause: EndCause::Interrupted(signal),
        }
    }
}

/// Runs the command to completion while `taken` is held. Fails only if the command never ran.
pub(crate) async fn run(
    taken: &Taken,
    watch: LeaseWatch,
    command: &[OsString],
    release: Release,
    keeper: &mut Keeper,
    output: Output,
) -> Result<CommandEnd, Failure> {
    let mut guard = ChildGuard::start(taken, watch, command, keeper, output)?;

    let status = loop {
        if let Some(status) = guard.status {
            break status;
        }
        match guard.next_signal().await {
            // The guard has just checked the locks, whose lease kept running during the stop.
            Some(Signal::CONT | ECHO) => guard.terminal.on_continue(),
            Some(Signal::CHILD) | None => {}
            Some(signal) => guard.forward(signal),
        }

        // The kernel does not stop an orphaned job, and then the command must not stay stopped
        // either. The echo arrives once the front runs, whether or not it has stopped.
        if guard.terminal.follow_stop() {
            guard.keeper.request_echo();
        }
        guard.search_for_daemons();
    };

    Ok(guard.finish(status, release).await)
}

/// Returns a process's exit code, or 128 + n if it was killed by signal n.
pub(super) fn exit_of(status: ExitStatus) -> Exit {
    match (status.code(), status.signal()) {
        (Some(code), _) => Exit(code as u8),
        (None, Some(signal)) => Exit::signaled(signal),
        (None, None) => Exit::SYSTEM,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_code_is_passed_on_and_signal_becomes_128_plus_n() {
        assert_eq!(exit_of(ExitStatus::from_raw(7 << 8)), Exit(7));
        assert_eq!(exit_of(ExitStatus::from_raw(255 << 8)), Exit(255));
        assert_eq!(exit_of(ExitStatus::from_raw(9)), Exit(137));
    }
}
