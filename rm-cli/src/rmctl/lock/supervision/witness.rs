//! Observes Ctrl-C, which the terminal sends only to the command's process group.
//!
//! A command can handle Ctrl-C, kill the parent of a job, and exit later. Without a process in that
//! group, the keeper would take the job for a daemon, or the exit for an ordinary end.

use std::io::{self, IsTerminal as _};

use nix::libc;
use nix::sys::signal::{SigSet, SigmaskHow, Signal as NixSignal};
use nix::unistd::{ForkResult, fork};
use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, getpid, getppid, kill_process, setpgid, waitpid,
};

use super::exec::request_parent_death_signal;

/// A child in the command's group. Its exit code is the number of the first signal that it gets.
#[derive(Debug)]
pub(super) struct Witness {
    pub(super) id: Pid,
}

impl Witness {
    /// Starts a witness in `group`, if the command may get the terminal.
    #[expect(unsafe_code, reason = "`fork` and `_exit` are system calls")]
    pub(super) fn start(group: Pid) -> Option<Self> {
        if !io::stdin().is_terminal() {
            return None;
        }
        let keeper = getpid();
        let awaited = SigSet::from_iter([NixSignal::SIGINT, NixSignal::SIGQUIT, NixSignal::SIGURG]);

        // The child must never run the keeper's signal handlers.
        let mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_SETMASK);
        // SAFETY: The child makes only system calls, and does not return.
        let forked = unsafe { fork() };
        if let Ok(ForkResult::Child) = forked {
            let is_tied = request_parent_death_signal(Signal::KILL).is_ok();
            let signal = (is_tied && getppid() == Some(keeper)).then(|| awaited.wait());
            let code = signal
                .and_then(Result::ok)
                .map_or(0, |signal| signal as i32);
            // SAFETY: `_exit` is async-signal-safe.
            unsafe { libc::_exit(code) };
        }
        let _ = mask.and_then(|mask| mask.thread_set_mask());

        let Ok(ForkResult::Parent { child }) = forked else {
            return None;
        };
        let id = Pid::from_raw(child.as_raw())?;
        // This fails only if the command has left its group.
        let _ = setpgid(Some(id), Some(group));
        Some(Self { id })
    }

    /// Ends the witness, and returns the signal from the terminal that it has received.
    pub(super) fn finish(self) -> Option<Signal> {
        // A pending SIGINT or SIGQUIT takes precedence over SIGURG, because its number is lower.
        for signal in [Signal::URG, Signal::CONT] {
            let _ = kill_process(self.id, signal);
        }

        let wait = || waitpid(Some(self.id), WaitOptions::empty());
        let (_, status) = rustix::io::retry_on_intr(wait).ok()??;
        Self::signal_in(status)
    }

    /// Returns the signal from the terminal that a witness reports by exiting with `status`.
    pub(super) fn signal_in(status: WaitStatus) -> Option<Signal> {
        let signal = Signal::from_named_raw(status.exit_status()?);
        signal.filter(|signal| *signal != Signal::URG)
    }
}
