//! Job control: passes the terminal between the caller's job and the command's group.
//!
//! The command runs in its own process group, so that all its processes can be killed if a lock is
//! lost. A terminal has only one foreground group. In an interactive session, `rmctl` therefore
//! gives the terminal to the command, which then receives Ctrl-C and Ctrl-Z. When the command
//! stops, `rmctl` takes the terminal back and stops as well, as a shell expects of a job.
//!
//! In a pipeline (`rmctl lock .. | less`), other processes of the same job read from the terminal.
//! In that case, `rmctl` hands the terminal over only when the command needs it. `rmctl` detects
//! this when the kernel stops the command for accessing the terminal from the background.

use std::io::{self, IsTerminal as _};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use rustix::termios::{tcgetpgrp, tcsetpgrp};

/// The controlling terminal, if there is one.
#[derive(Debug)]
pub(super) struct Terminal {
    command: Pid,
    /// The process group of the caller's job. Without one, `rmctl` does not own the terminal.
    job: Option<Pid>,
    is_lent: bool,
}

impl Terminal {
    /// Gives the terminal to the command's group if both standard input and standard output are
    /// terminals.
    pub(super) fn new(command: Pid, job: Option<Pid>) -> Self {
        let mut terminal = Self {
            command,
            job,
            is_lent: false,
        };
        if io::stdin().is_terminal() && io::stdout().is_terminal() {
            terminal.lend();
        }
        terminal
    }

    /// Checks whether the command has stopped, and if so stops the whole job, as a shell expects.
    ///
    /// Returns `true` if the job was told to stop. Once the job runs, the caller must check the locks
    /// and call [`on_continue`](Self::on_continue).
    pub(super) fn on_child_change(&mut self) -> bool {
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG;
        let Ok(Some(status)) = waitid(WaitId::Pid(self.command), options) else {
            return false;
        };
        let signal = status.stopping_signal().and_then(Signal::from_named_raw);
        let needs_terminal = matches!(signal, Some(Signal::TTIN | Signal::TTOU));
        if needs_terminal && !self.is_lent && self.lend() {
            return false;
        }
        let stops = self.is_lent || needs_terminal;
        if stops {
            self.take_back();
            if let Some(job) = self.job {
                ignore_errors(kill_process_group(job, Signal::TSTP));
            }
        }
        stops
    }

    /// Resumes the command after the job was continued in the foreground or background.
    pub(super) fn on_continue(&mut self) {
        if !(io::stdin().is_terminal() && self.lend()) {
            ignore_errors(kill_process_group(self.command, Signal::CONT));
        }
    }

    /// Gives the terminal to the command and resumes the command. Returns `false` if we do not own
    /// the terminal or the handover fails.
    fn lend(&mut self) -> bool {
        let is_ours = tcgetpgrp(io::stdin()).is_ok_and(|group| Some(group) == self.job);
        if !is_ours || tcsetpgrp(io::stdin(), self.command).is_err() {
            return false;
        }
        self.is_lent = true;
        // The command may have been stopped for accessing the terminal before the handover.
        ignore_errors(kill_process_group(self.command, Signal::CONT));
        true
    }

    /// Takes the terminal back, unless another process group now has it.
    fn take_back(&mut self) {
        if !std::mem::take(&mut self.is_lent) {
            return;
        }
        let is_theirs = tcgetpgrp(io::stdin()).is_ok_and(|group| group == self.command);
        if is_theirs && let Some(job) = self.job {
            ignore_errors(tcsetpgrp(io::stdin(), job));
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.take_back();
    }
}

/// Ignores an error. The terminal or the process can disappear at any time, and then there is
/// nothing left to do.
fn ignore_errors(done: rustix::io::Result<()>) {
    let _ = done;
}
