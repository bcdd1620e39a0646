//! The result of a command.

use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

use rustix::process::Signal;

use crate::io::exit::Exit;

/// The reason why a command has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EndCause {
    /// The command ended by itself.
    Finished,
    /// A signal from the terminal, or to `rmctl`, ended the command.
    Interrupted(Signal),
    /// A lock was lost or about to be lost, or the time limit was reached.
    Lost,
}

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
