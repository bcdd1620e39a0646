//! The watchdog: a process that kills the command's process group when `rmctl` is gone.
//!
//! The watchdog reads from a pipe whose write end is held only by `rmctl`. The pipe closes no
//! matter how `rmctl` exits, and the watchdog then kills the group. The watchdog runs in its own
//! process group, so that signals to the groups of `rmctl` or the command do not reach it. It also
//! blocks all signals that can be blocked.
//!
//! # Proof of exit
//!
//! The command can outlive `rmctl`, so a server must not reclaim the locks when `rmctl` exits.
//! Instead, `rmctl` passes the server an eventfd, which is also the watchdog's standard output. The
//! watchdog signals it once no process can be working under the locks. A watchdog that is killed
//! signals nothing, and the server then waits for the lease.

use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Stdio};
use std::sync::Arc;

use nix::sys::signal::SigSet;
use nix::unistd::getpgrp;
use rm_node::Address;
use rustix::process::{Pid, Signal, kill_process_group};

use super::exec::own_program;
use super::process_group;
use crate::args::SessionArgs;
use crate::io::exit::{Exit, Failure};
use crate::remote::connect::Reclaim;
use crate::remote::endpoints::addresses;

/// The first argument of the watchdog process. The second is the process group of its `rmctl`, by
/// which the watchdog of an enclosing `rmctl` recognizes it.
pub(crate) const WATCHDOG: &str = "__watchdog";

/// The state of the command. `rmctl` sends each change to the watchdog as one line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum CommandState {
    /// The command has not started, or has ended. Processes that it left behind keep running.
    #[default]
    Absent,
    /// The command may be running, but its process group is not known yet.
    Starting,
    Running(Pid),
}

impl CommandState {
    fn line(self) -> String {
        match self {
            Self::Absent => "absent\n".into(),
            Self::Starting => "starting\n".into(),
            Self::Running(group) => format!("{}\n", group.as_raw_pid()),
        }
    }

    /// Returns the last state in the watchdog's input.
    fn last_in(input: &str) -> Self {
        match input.lines().next_back() {
            None | Some("absent") => Self::Absent,
            Some(line) => {
                let group = line.parse().ok().filter(|group| *group > 1);
                group
                    .and_then(Pid::from_raw)
                    .map_or(Self::Starting, Self::Running)
            }
        }
    }
}

/// A handle to the watchdog of one command. Dropping the handle while the command runs kills the
/// command's process group.
#[derive(Debug, Default)]
pub(crate) struct Watchdog {
    process: Option<Child>,
    proof: Option<Arc<OwnedFd>>,
    state: CommandState,
}

impl Watchdog {
    /// Returns the proof of exit to offer to the servers at `endpoints`. If they can use one,
    /// starts the watchdog now, so that it also covers the wait for the locks.
    pub(crate) fn offer_proof(&mut self, endpoints: &[String], args: &SessionArgs) -> Reclaim {
        let is_unix = |address: &String| {
            matches!(address.parse(), Ok(Address::Unix(_) | Address::Abstract(_)))
        };
        if !args.no_reclaim_on_exit && addresses(endpoints).is_ok_and(|all| all.iter().any(is_unix))
        {
            self.proof = open_event().map(Arc::new);
            // On failure, `prepare` tries again and reports the error.
            self.process = self.spawn().ok();
        }
        self.proof
            .clone()
            .map_or(Reclaim::AfterLease, Reclaim::OnSignal)
    }

    /// Starts the watchdog unless it is running. Call this before spawning the command.
    pub(crate) fn prepare(&mut self) -> io::Result<()> {
        if self.send(CommandState::Starting).is_ok() {
            return Ok(());
        }
        self.stop();
        self.process = Some(self.spawn()?);
        self.send(CommandState::Starting)
    }

    /// Sends the command's process group ID to the watchdog.
    pub(crate) fn watch(&mut self, group: Pid) -> io::Result<()> {
        self.send(CommandState::Running(group))
    }

    /// Records that the command has exited, so that the watchdog spares its process group.
    pub(crate) fn disarm(&mut self) {
        // This fails only if the watchdog has been killed.
        let _ = self.send(CommandState::Absent);
    }

    fn spawn(&self) -> io::Result<Child> {
        let proof = self.proof.as_deref().map(OwnedFd::try_clone).transpose()?;
        own_program()
            .args([WATCHDOG, &getpgrp().to_string()])
            .current_dir("/")
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(proof.map_or_else(Stdio::null, Stdio::from))
            .stderr(Stdio::null())
            .spawn()
    }

    fn send(&mut self, state: CommandState) -> io::Result<()> {
        self.state = state;
        let pipe = self.process.as_mut().and_then(|it| it.stdin.as_mut());
        // A short write to a pipe is atomic, so the watchdog never reads part of a line.
        pipe.ok_or(io::ErrorKind::BrokenPipe)?
            .write_all(state.line().as_bytes())
    }

    fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            // If `SIGCHLD` is ignored, the system reaps the process and `wait` fails.
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        if !matches!(self.state, CommandState::Running(_)) {
            self.stop();
        }
    }
}

/// Opens an eventfd that the command does not inherit.
#[cfg(target_os = "linux")]
fn open_event() -> Option<OwnedFd> {
    rustix::event::eventfd(0, rustix::event::EventfdFlags::CLOEXEC).ok()
}

#[cfg(not(target_os = "linux"))]
fn open_event() -> Option<OwnedFd> {
    None
}

/// Waits until `rmctl` is gone, kills the command's process group, and signals the proof of exit.
pub(crate) fn run() -> Result<Exit, Failure> {
    let refused = |error: io::Error| Failure::system("cannot monitor the command", &error);
    SigSet::all()
        .thread_block()
        .map_err(|error| refused(error.into()))?;
    let mut input = String::new();
    io::stdin().read_to_string(&mut input).map_err(refused)?;
    let is_proved = match CommandState::last_in(&input) {
        CommandState::Absent => true,
        CommandState::Starting => false,
        CommandState::Running(group) => {
            // Ignore errors, because the group may have exited already.
            let _ = kill_process_group(group, Signal::KILL);
            let nested = format!("\0{WATCHDOG}\0{}\0", group.as_raw_pid());
            process_group::wait_until_dead(group, nested.as_bytes())
        }
    };
    if is_proved {
        let written = rustix::io::write(io::stdout(), &1_u64.to_ne_bytes());
        written.map_err(|error| refused(error.into()))?;
    }
    Ok(Exit::OK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watchdog_acts_on_the_last_state_that_was_sent() {
        let mut input = String::new();
        assert_eq!(CommandState::last_in(&input), CommandState::Absent);
        let running = CommandState::Running(Pid::from_raw(42).unwrap());
        for state in [CommandState::Starting, running, CommandState::Absent] {
            input += &state.line();
            assert_eq!(CommandState::last_in(&input), state);
        }
    }
}
