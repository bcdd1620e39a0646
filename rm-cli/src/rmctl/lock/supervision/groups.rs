//! The command's process groups.
//!
//! The command does not lead the group in which it starts. A leader cannot start a session, so
//! `setsid JOB` would fork and exit immediately. The command can therefore move to a second group,
//! which has the ID of its process. `setsid`, `timeout` and interactive shells do that. Both groups
//! get the command's signals.

use rustix::process::{Pid, Signal, getpid, kill_process_group};

use super::process_table::{group_of, session_of};

/// The IDs of both groups. Either group may be empty.
#[derive(Clone, Copy, Debug)]
pub(super) struct CommandGroups {
    pub(super) initial: Pid,
    /// The ID of the command's first process.
    pub(super) own: Pid,
}

/// The position of the command's first process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Placement {
    InitialGroup,
    OwnGroup,
    OwnSession,
}

impl CommandGroups {
    /// Returns both IDs. A signal that is sent in this order reaches a command that is moving.
    pub(super) const fn both(self) -> [Pid; 2] {
        [self.initial, self.own]
    }

    /// Returns the position of a command that has not been reaped.
    pub(super) fn placement(self) -> Placement {
        let command = self.own.as_raw_pid();
        if group_of(command) != Some(self.own) {
            Placement::InitialGroup
        } else if session_of(command) == session_of(getpid().as_raw_pid()) {
            Placement::OwnGroup
        } else {
            Placement::OwnSession
        }
    }

    /// Returns the group of a command that has not been reaped.
    pub(super) fn current(self) -> Pid {
        match self.placement() {
            Placement::InitialGroup => self.initial,
            Placement::OwnGroup | Placement::OwnSession => self.own,
        }
    }

    /// Resumes the stopped processes of both groups.
    pub(super) fn resume(self) {
        for group in self.both() {
            let _ = kill_process_group(group, Signal::CONT);
        }
    }
}
