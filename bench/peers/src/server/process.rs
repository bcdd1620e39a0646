//! Starts a server process with its output redirected to a file, and measures its memory and CPU
//! time. Dropping the [`Process`] stops the server.
//!
//! The server is started through `setpriv` (part of util-linux, which every Debian system has).
//! `setpriv` makes the kernel kill the server when this program dies for any reason, and switches
//! users for servers that refuse to run as root. The kernel sends the signal when the parent
//! *thread* exits, so servers must be started from the main thread.

use std::ffi::OsString;
use std::fs;
use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::peer::failed;

/// How long to wait for a server to exit before killing it.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between checks for the server's exit.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The conventional ID of the unprivileged user and group.
pub(super) const NOBODY: u32 = 65_534;

/// The user that a process runs as.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum User {
    /// The same user as this program.
    Own,
    /// The unprivileged user if this program runs as root, and otherwise the same user.
    NotRoot,
}

impl User {
    /// Returns `true` if the process must run as a different user than this program.
    pub(super) fn changes(self) -> bool {
        self == Self::NotRoot && rustix::process::geteuid().is_root()
    }
}

/// How to stop a process that is no longer needed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Ending {
    /// Kill the process immediately.
    Killed,
    /// Send `SIGINT`, so that the process can remove its shared memory. Kill it after a timeout.
    Interrupted,
}

impl Ending {
    /// Returns the signal name for `setpriv`.
    const fn name(self) -> &'static str {
        match self {
            Self::Killed => "KILL",
            Self::Interrupted => "INT",
        }
    }

    const fn signal(self) -> Signal {
        match self {
            Self::Killed => Signal::KILL,
            Self::Interrupted => Signal::INT,
        }
    }
}

/// Builds a command whose process is stopped when this program exits.
pub(super) fn command(
    program: impl Into<OsString>,
    args: impl IntoIterator<Item = OsString>,
    user: User,
    ending: Ending,
) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", ending.name()]);
    if user.changes() {
        let id = NOBODY.to_string();
        command.args(["--reuid", &id, "--regid", &id, "--clear-groups"]);
    }
    command.arg("--").arg(program.into()).args(args);
    // The other user may lack access to the current directory.
    command.current_dir("/").stdin(Stdio::null());
    command
}

/// A running process.
#[derive(Debug)]
pub(super) struct Process {
    child: Child,
    ending: Ending,
}

impl Process {
    /// Starts the process with its output redirected to the file `log`.
    pub(super) fn start(mut command: Command, log: &Path, ending: Ending) -> Result<Self, String> {
        let file = File::create(log).map_err(failed("cannot create the log file"))?;
        let errors = file
            .try_clone()
            .map_err(failed("cannot create the log file"))?;
        let child = command.stdout(file).stderr(errors).spawn();
        Ok(Self {
            ending,
            child: child.map_err(failed("cannot run setpriv (from util-linux)"))?,
        })
    }

    /// Returns `true` if the process is still running.
    pub(super) fn runs(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Returns the PIDs of the process and its descendants.
    fn family(&self) -> Vec<u32> {
        let mut family = vec![self.child.id()];
        let all = parents();
        // A child's PID can be lower than its parent's, so a single pass is not enough.
        let mut next = 0;
        while let Some(&id) = family.get(next) {
            let children = all.iter().filter(|(_, parent)| *parent == id);
            family.extend(children.map(|(child, _)| *child));
            next += 1;
        }
        family
    }

    /// Returns the CPU time used by the process and its live descendants.
    pub(super) fn cpu_time(&self) -> Duration {
        self.family().into_iter().filter_map(cpu_time).sum()
    }

    /// Returns the memory used by the process and its descendants, in bytes. Shared pages are
    /// counted once.
    pub(super) fn memory(&self) -> Result<u64, String> {
        let family = self.family();
        // A descendant may have just exited, but the main process must exist.
        let first = share(family[0]).ok_or("cannot read the server's memory use")?;
        Ok(first + family[1..].iter().filter_map(|&id| share(id)).sum::<u64>())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let id = Pid::from_raw(self.child.id().cast_signed());
        let began = Instant::now();
        if let Some(id) = id
            && self.runs()
        {
            // The process may have exited since the check.
            let _ = kill_process(id, self.ending.signal());
        }
        while self.runs() && began.elapsed() < TIMEOUT {
            thread::sleep(POLL_INTERVAL);
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the proportional set size (PSS) of a process, in bytes.
fn share(process: u32) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{process}/smaps_rollup")).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("Pss:"))?;
    let kilobytes: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kilobytes * 1_024)
}

/// Returns the PID and parent PID of every process.
fn parents() -> Vec<(u32, u32)> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    ids.filter_map(|id| Some((id, parent(id)?))).collect()
}

fn parent(process: u32) -> Option<u32> {
    stat(process, 4)
}

/// Returns the CPU time of the live threads of a process. The scheduler counts nanoseconds, whereas
/// the 10 ms ticks in `/proc/PID/stat` are too coarse for a short round.
fn cpu_time(process: u32) -> Option<Duration> {
    let threads = fs::read_dir(format!("/proc/{process}/task"))
        .ok()?
        .flatten();
    let times = threads.filter_map(|thread| {
        let text = fs::read_to_string(thread.path().join("schedstat")).ok()?;
        text.split_whitespace().next()?.parse().ok()
    });
    times
        .map(Duration::from_nanos)
        .reduce(|sum, time| sum + time)
}

/// Reads a field of `/proc/PID/stat`, numbered as in proc(5).
fn stat(process: u32, field: usize) -> Option<u32> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // The command name can contain any character, including parentheses.
    let (_, behind) = stat.rsplit_once(')')?;
    behind.split_whitespace().nth(field - 3)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use rm_test_support::wait::wait_until;

    use super::*;

    fn sleeper() -> Process {
        let dir = tempfile::tempdir().expect("a directory");
        let args = ["-c".into(), "sleep 1000 & wait".into()];
        let command = command("sh", args, User::Own, Ending::Killed);
        Process::start(command, &dir.path().join("log"), Ending::Killed).expect("started")
    }

    #[test]
    fn dropping_the_handle_stops_the_process() {
        let mut process = sleeper();
        let id = process.child.id();
        assert!(process.runs());
        drop(process);
        assert_eq!(parent(id), None);
    }

    #[test]
    fn memory_includes_child_processes() {
        let process = sleeper();
        let id = process.child.id();
        wait_until("the shell has a child", || {
            parents().iter().any(|(_, parent)| *parent == id)
        });
        let own = share(id).expect("the process is running");
        assert!(process.memory().expect("the process is running") > own);
    }
}
