//! Job control: passes the terminal between the caller's job and the command's group.
//!
//! The command runs in its own process group, so that all its processes can be killed if a lock is
//! lost. A terminal has only one foreground group. In an interactive session, `rmctl` therefore
//! gives the terminal to the command, which then receives Ctrl-C and Ctrl-Z. When the command
//! stops, `rmctl` takes the terminal back and stops as well, as a shell expects of a job.
//!
//! In a pipeline (`rmctl lock .. | less`), other processes of the same job read from the terminal.
//! If its input or output is redirected, `rmctl` therefore hands the terminal over only when the
//! command needs it. The kernel then stops the command for using the terminal from the background.

use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use rustix::termios::{tcgetpgrp, tcsetpgrp};

use super::groups::CommandGroups;

/// Minimum pause between two stops of the job. The kernel does not stop an orphaned job, whose
/// command would otherwise ask for the terminal in a busy loop.
const STOP_PAUSE_MIN: Duration = Duration::from_millis(100);

/// The controlling terminal, if there is one.
#[derive(Debug)]
pub(super) struct Terminal {
    device: Option<OwnedFd>,
    command: CommandGroups,
    /// The process group of the caller's job. Without one, `rmctl` does not own the terminal.
    job: Option<Pid>,
    is_lent: bool,
    /// The earliest time at which the job may be stopped again.
    next_stop: Instant,
}

impl Terminal {
    /// Gives the terminal to the command's group if both standard input and standard output are
    /// terminals.
    pub(super) fn new(device: Option<OwnedFd>, command: CommandGroups, job: Option<Pid>) -> Self {
        let mut terminal = Self {
            device,
            command,
            job,
            is_lent: false,
            next_stop: Instant::now(),
        };
        if io::stdin().is_terminal() && io::stdout().is_terminal() {
            terminal.lend();
        }
        terminal
    }

    pub(super) const fn exists(&self) -> bool {
        self.device.is_some()
    }

    /// Checks whether the command has stopped, and if so stops the whole job, as a shell expects.
    ///
    /// Returns `true` if the job was told to stop. Once the job runs, the caller must check the locks
    /// and call [`on_continue`](Self::on_continue).
    pub(super) fn follow_stop(&mut self) -> bool {
        if Instant::now() < self.next_stop {
            return false;
        }

        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG;
        let Ok(Some(status)) = waitid(WaitId::Pid(self.command.own), options) else {
            return false;
        };
        let signal = status.stopping_signal().and_then(Signal::from_named_raw);
        let needs_terminal = matches!(signal, Some(Signal::TTIN | Signal::TTOU));
        if needs_terminal && !self.is_lent && self.lend() {
            return false;
        }

        let stop = match (needs_terminal, self.is_lent) {
            // This signal makes an enclosing `rmctl` lend the terminal.
            (true, _) => Signal::TTIN,
            (false, true) => Signal::TSTP,
            (false, false) => return false,
        };
        self.take_back();
        self.next_stop = Instant::now() + STOP_PAUSE_MIN;

        // `kill` takes the group of a container's first process to mean every process.
        if let Some(job) = self.job.filter(|job| !job.is_init()) {
            ignore_errors(kill_process_group(job, stop));
        }
        true
    }

    /// Returns `true` once if the terminal has hung up while it was lent. The witness can miss that
    /// event, because the job of an inner shell may get the only SIGHUP.
    pub(super) fn take_hangup(&mut self) -> bool {
        // `OPNOTSUPP` only means that the foreground group is outside this PID namespace.
        let is_gone = |device| tcgetpgrp(device).is_err_and(|error| error != Errno::OPNOTSUPP);
        let has_hung_up = self.is_lent && self.device.as_ref().is_some_and(is_gone);
        self.is_lent &= !has_hung_up;
        has_hung_up
    }

    /// Resumes the command after the job was continued in the foreground or background.
    pub(super) fn on_continue(&mut self) {
        if !(io::stdin().is_terminal() && self.lend()) {
            self.command.resume();
        }
    }

    /// Passes a lent terminal on to a command that has moved to its own process group.
    pub(super) fn on_own_group(&self) {
        let CommandGroups { initial, own } = self.command;
        if self.is_lent && self.pass(Some(initial), Some(own)).is_some() {
            self.command.resume();
        }
    }

    /// Takes the terminal back permanently, because a command in another session cannot use it.
    pub(super) fn on_own_session(&mut self) {
        self.take_back();
        self.device = None;
    }

    /// Gives the terminal to the command and resumes the command. Returns `false` if we do not own
    /// the terminal or the handover fails.
    fn lend(&mut self) -> bool {
        if self.pass(self.job, Some(self.command.current())).is_none() {
            return false;
        }
        self.is_lent = true;
        // The command may have been stopped for accessing the terminal before the handover.
        self.command.resume();
        true
    }

    /// Takes the terminal back, unless another process group now has it.
    pub(super) fn take_back(&mut self) {
        if std::mem::take(&mut self.is_lent) {
            for group in self.command.both() {
                self.pass(Some(group), self.job);
            }
        }
    }

    /// Makes `to` the foreground group in place of `from`. Returns `None` if nothing has changed.
    fn pass(&self, from: Option<Pid>, to: Option<Pid>) -> Option<()> {
        let device = self.device.as_ref()?;
        tcgetpgrp(device)
            .ok()
            .filter(|group| Some(*group) == from)?;
        tcsetpgrp(device, to?).ok()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.take_back();
    }
}

/// Opens the controlling terminal. Falls back to standard input, as a chroot may lack `/dev/tty`.
pub(super) fn open() -> Option<OwnedFd> {
    let device = File::open("/dev/tty").map(OwnedFd::from);
    let device = device.or_else(|_| io::stdin().as_fd().try_clone_to_owned());
    device.ok().filter(OwnedFd::is_terminal)
}

/// Ignores an error. A process can exit at any time, and then there is nothing left to do.
fn ignore_errors(done: rustix::io::Result<()>) {
    let _ = done;
}
