//! The watchdog: a process that kills the command's process group when `rmctl` is gone.
//!
//! It holds one end of a pipe, whose other end `rmctl` alone has: when that closes, however `rmctl` ended, the group is
//! killed. It is in a group of its own, so that whoever ends those of `rmctl` and of the command does not end the watchdog,
//! and takes no signals but the one that cannot be refused.

use std::io::{self, Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Stdio};

use nix::sys::signal::SigSet;
use rustix::process::{Pid, Signal, kill_process_group};

use super::exec::own_program;
use crate::io::exit::{Exit, Failure};

/// The only argument of such a process. It reads the number of the group from its standard input.
pub(crate) const WATCHDOG: &str = "__watchdog";

/// The watchdog of one command, as `rmctl` has it. Dropped, it kills the command's group.
#[derive(Debug)]
pub(crate) struct Watchdog(Child);

impl Watchdog {
    /// Starts it, before there is a command.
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

    /// Tells it which group that is.
    pub(crate) fn watch(&mut self, group: Pid) -> io::Result<()> {
        let pipe = self.0.stdin.as_mut().expect("it was piped");
        pipe.write_all(group.as_raw_pid().to_string().as_bytes())
    }

    /// The command has ended by itself.
    pub(crate) fn dismiss(mut self) {
        // First the end, then the pipe: else it would kill what the command left on purpose.
        let ended = self.0.kill().and_then(|()| self.0.wait());
        debug_assert!(ended.is_ok(), "a child can be killed: {ended:?}");
    }
}

/// Waits until `rmctl` is gone, and kills the group that it named.
pub(crate) fn run() -> Result<Exit, Failure> {
    let refused = |error: io::Error| Failure::system("cannot watch over the command", &error);
    SigSet::all()
        .thread_block()
        .map_err(|error| refused(error.into()))?;
    let mut told = String::new();
    io::stdin().read_to_string(&mut told).map_err(refused)?;
    // Where nothing was said, no command was started.
    if let Some(group) = told.parse().ok().and_then(Pid::from_raw) {
        // The group may have ended too: then it needs no signal.
        let _ = kill_process_group(group, Signal::KILL);
    }
    Ok(Exit::OK)
}
