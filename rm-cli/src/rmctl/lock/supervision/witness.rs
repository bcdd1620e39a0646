//! Observes Ctrl-C and hangups, which the terminal signals only to the command's process group.
//!
//! A command can handle Ctrl-C, kill the parent of a job, and exit later. Without a process in that
//! group, the keeper would take the job for a daemon, or the exit for an ordinary end.

use std::io;

use nix::libc;
use nix::sys::signal::{SigSet, SigmaskHow, Signal as NixSignal};
use nix::unistd::{ForkResult, fork};
use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, getpid, getppid, kill_process, setpgid, waitpid,
};

use super::exec::request_parent_death_signal;
use crate::io::signals::is_ignored;

/// The signals with which a terminal ends a job.
const OBSERVED: [NixSignal; 3] = [NixSignal::SIGHUP, NixSignal::SIGINT, NixSignal::SIGQUIT];
/// The bit of a witness's exit code that marks a signal from the terminal.
const FROM_TERMINAL: i32 = 0x40;

/// A child in the command's group. Its exit code describes the first signal that it gets.
#[derive(Debug)]
pub(super) struct Witness {
    pub(super) id: Pid,
    pub(super) group: Pid,
}

/// A signal that the command's group has received.
pub(super) struct Observation {
    pub(super) signal: Signal,
    /// Whether the terminal may have sent the signal. Only Linux can rule that out.
    pub(super) is_from_terminal: bool,
}

impl Witness {
    /// Starts a witness in `group`, or else as the leader of a new group. It skips the signals that
    /// the caller ignores.
    #[expect(unsafe_code, reason = "`fork` and `_exit` are system calls")]
    pub(super) fn start(group: Option<Pid>) -> io::Result<Self> {
        let keeper = getpid();
        let heard = OBSERVED
            .into_iter()
            .filter(|signal| !is_ignored(*signal as i32));
        let awaited: SigSet = heard.chain([NixSignal::SIGURG]).collect();

        // The child must never run the keeper's signal handlers.
        let mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_SETMASK);
        // SAFETY: The child makes only system calls, and does not return.
        let forked = unsafe { fork() };
        if let Ok(ForkResult::Child) = forked {
            let is_tied = request_parent_death_signal(Signal::KILL).is_ok();
            let code = (is_tied && getppid() == Some(keeper)).then(|| observe(&awaited));
            // SAFETY: `_exit` is async-signal-safe.
            unsafe { libc::_exit(code.flatten().unwrap_or(0)) };
        }
        let _ = mask.and_then(|mask| mask.thread_set_mask());

        let ForkResult::Parent { child } = forked? else {
            unreachable!("the child has exited");
        };
        let id = Pid::from_raw(child.as_raw()).expect("a child has a process ID");
        let group = group.unwrap_or(id);
        // This fails only if the command has left its group.
        let _ = setpgid(Some(id), Some(group));
        Ok(Self { id, group })
    }

    /// Ends the witness, and returns the signal that it has received.
    pub(super) fn finish(self) -> Option<Observation> {
        // Any other pending signal takes precedence over SIGURG, because its number is lower.
        for signal in [Signal::URG, Signal::CONT] {
            let _ = kill_process(self.id, signal);
        }

        let wait = || waitpid(Some(self.id), WaitOptions::empty());
        let (_, status) = rustix::io::retry_on_intr(wait).ok()??;
        Self::signal_in(status)
    }

    /// Returns the signal that a witness reports by exiting with `status`.
    pub(super) fn signal_in(status: WaitStatus) -> Option<Observation> {
        let code = status.exit_status()?;
        let signal = Signal::from_named_raw(code & !FROM_TERMINAL)?;
        (signal != Signal::URG).then_some(Observation {
            signal,
            is_from_terminal: code & FROM_TERMINAL != 0,
        })
    }
}

/// Waits for one of the `awaited` signals, and returns the witness's exit code.
#[cfg(target_os = "linux")]
fn observe(awaited: &SigSet) -> Option<i32> {
    use nix::sys::signalfd::{SfdFlags, SignalFd};

    let read = |set: &SigSet, flags| SignalFd::with_flags(set, flags).ok()?.read_signal().ok()?;
    let info = read(awaited, SfdFlags::empty())?;

    // A witness has no children, so SIGCHLD shows that a nested keeper has relayed the signal.
    let is_relayed = read(&NixSignal::SIGCHLD.into(), SfdFlags::SFD_NONBLOCK).is_some();
    let is_from_terminal = info.ssi_code == libc::SI_KERNEL || is_relayed;
    Some(info.ssi_signo.cast_signed() | if is_from_terminal { FROM_TERMINAL } else { 0 })
}

#[cfg(not(target_os = "linux"))]
fn observe(awaited: &SigSet) -> Option<i32> {
    Some(awaited.wait().ok()? as i32 | FROM_TERMINAL)
}
