//! The watchdog: a process that kills the command's process group when `rmctl` is gone.
//!
//! The watchdog reads from a pipe whose write end is held only by `rmctl`. The pipe closes no
//! matter how `rmctl` exits, and the watchdog then kills the group. The watchdog runs in its own
//! process group, so that signals to the groups of `rmctl` or the command do not reach it. It also
//! blocks all signals that can be blocked.

use std::io::{self, Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Stdio};

use nix::sys::signal::SigSet;
use rustix::process::{Pid, Signal, kill_process_group};

use super::exec::own_program;
use crate::io::exit::{Exit, Failure};

/// The only argument of the watchdog process, which reads the process group ID from its standard
/// input.
pub(crate) const WATCHDOG: &str = "__watchdog";

/// A handle to the watchdog of one command. Dropping the handle kills the command's process group.
#[derive(Debug)]
pub(crate) struct Watchdog(Child);

impl Watchdog {
    /// Starts the watchdog. Call this before spawning the command.
    pub(crate) fn start() -> io::Result<Self> {
        let child = own_program()
            .arg(WATCHDOG)
            .current_dir("/")
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self(child))
    }

    /// Sends the command's process group ID to the watchdog.
    pub(crate) fn watch(&mut self, group: Pid) -> io::Result<()> {
        let pipe = self.0.stdin.as_mut().expect("stdin is piped");
        pipe.write_all(group.as_raw_pid().to_string().as_bytes())
    }

    /// Stops the watchdog after the command has exited.
    pub(crate) fn dismiss(mut self) {
        // Kill the watchdog before closing the pipe. Otherwise it would kill processes that the
        // command left running on purpose.
        let ended = self.0.kill().and_then(|()| self.0.wait());
        debug_assert!(ended.is_ok(), "cannot kill the watchdog: {ended:?}");
    }
}

/// Waits until `rmctl` is gone, then kills the process group whose ID `rmctl` sent.
pub(crate) fn run() -> Result<Exit, Failure> {
    let refused = |error: io::Error| Failure::system("cannot monitor the command", &error);
    SigSet::all()
        .thread_block()
        .map_err(|error| refused(error.into()))?;
    let mut told = String::new();
    io::stdin().read_to_string(&mut told).map_err(refused)?;
    // Empty input means that no command was started.
    if let Some(group) = told.parse().ok().and_then(Pid::from_raw) {
        // Ignore errors, because the group may have exited already.
        let _ = kill_process_group(group, Signal::KILL);
    }
    Ok(Exit::OK)
}
