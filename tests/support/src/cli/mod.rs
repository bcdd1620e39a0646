//! Fixtures that run `rmd` and `rmctl` as real processes.

pub mod agent;
#[cfg(feature = "etcd")]
pub mod cluster;
pub mod http;
pub mod library;
#[cfg(feature = "schema")]
pub mod schema;

use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::LazyLock;

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::built;
use crate::process::{ChildGuard, Lines, Listening, Running, finish, program, stdout};
use crate::wait::wait_until;

/// The path of `rmctl`.
pub static RMCTL: LazyLock<String> =
    LazyLock::new(|| built::program("rmctl").display().to_string());
/// The path of `rmd`.
pub static RMD: LazyLock<String> = LazyLock::new(|| built::program("rmd").display().to_string());

/// The lease of a standalone server and of an agent, unless a flag sets another. Even its first
/// renewal is due after [`TIMEOUT`](crate::process::TIMEOUT).
pub const LONG_LEASE: &str = "10m";

/// The variable that keeps a server from waiting on an empty directory, and from using the user's
/// address records. The flag `--wait-if-empty` overrides it.
pub const THROWAWAY: (&str, &str) = ("RM_WAIT_IF_EMPTY", "false");

/// An `rmd` process on a free port, with a temporary directory. Killed on drop.
///
/// A member of a cluster has the default lease of `rmd`, because its eviction takes real time.
/// Any other daemon has [`LONG_LEASE`].
#[derive(Debug)]
pub struct Daemon {
    /// The process.
    pub child: ChildGuard,
    /// The address on which the daemon listens.
    pub address: String,
    /// The temporary directory. The data directory is its subdirectory `data`.
    pub dir: TempDir,
    lines: Lines,
}

impl Daemon {
    /// Starts a standalone server.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a server with another lease. A test with a short one belongs in a `timed` module.
    pub fn start_with_lease(lease: &str) -> Self {
        Self::start_with(&["--lease", lease])
    }

    /// Starts a daemon with additional flags.
    pub fn start_with(flags: &[&str]) -> Self {
        Self::start_on(tempfile::tempdir().expect("a directory"), flags)
    }

    /// Starts a daemon with additional flags, and pipes its standard error.
    pub fn start_with_stderr(flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        Self::start_by(dir, flags, |command| {
            command.stderr(Stdio::piped());
        })
    }

    fn start_on(dir: TempDir, flags: &[&str]) -> Self {
        Self::start_by(dir, flags, |_| {})
    }

    fn start_by(dir: TempDir, flags: &[&str], change: impl FnOnce(&mut Command)) -> Self {
        let mut command = rmd(&dir.path().join("data"));
        if !flags.iter().any(|flag| flag.starts_with("--coordinator")) {
            command.env("RM_LEASE", LONG_LEASE);
        }
        command.args(flags);
        change(&mut command);
        let Listening {
            child,
            address,
            lines,
            ..
        } = Listening::start(&mut command).expect("rmd starts");
        Self {
            child,
            address,
            dir,
            lines,
        }
    }

    /// Kills the daemon, and restarts it with the same directory on another port.
    pub fn kill_and_start_again(&mut self) {
        self.kill_and_start_again_with(&[]);
    }

    /// Restarts the daemon in the same way, with the given flags.
    pub fn kill_and_start_again_with(&mut self, flags: &[&str]) {
        self.child.kill().expect("killed");
        self.child.wait().expect("waited for");
        let new = tempfile::tempdir().expect("a directory");
        *self = Self::start_on(std::mem::replace(&mut self.dir, new), flags);
    }

    /// Returns an `rmctl` command that connects to this daemon.
    pub fn rmctl(&self, args: &[&str]) -> Command {
        let mut command = rmctl(args);
        command.env("RM_ENDPOINTS", &self.address);
        command
    }

    /// Runs `rmctl` against this daemon to completion.
    pub fn run(&self, args: &[&str]) -> Output {
        finish(self.rmctl(args))
    }

    /// Repeats an `rmctl` command until its output satisfies `is_expected`. Returns that output.
    #[track_caller]
    pub fn until_output(&self, args: &[&str], is_expected: impl Fn(&Output) -> bool) -> Output {
        wait_until(&format!("{args:?} has the expected output"), || {
            let output = self.run(args);
            if is_expected(&output) {
                Ok(output)
            } else {
                Err(output)
            }
        })
    }

    /// Repeats an `rmctl` command until it prints a JSON object that satisfies `is_expected`, and
    /// returns that object.
    #[track_caller]
    pub fn until_object(&self, args: &[&str], is_expected: impl Fn(&Value) -> bool) -> Value {
        wait_until(&format!("{args:?} prints the expected object"), || {
            let output = self.run(args);
            objects(&output)
                .into_iter()
                .find(&is_expected)
                .ok_or(output)
        })
    }

    /// Starts `rmctl lock LOCK.. -- sh -c SCRIPT`, and waits until the lock is held.
    pub fn hold(&self, lock: &[&str], script: &str) -> Running {
        let mut args = vec!["lock"];
        args.extend(named(lock));
        let script = format!("echo in; {script}");
        args.extend_from_slice(&["--", "sh", "-c", &script]);
        let running = Running::start(self.rmctl(&args));
        assert_eq!(running.lines.next().as_deref(), Some("in"));
        running
    }

    /// Returns the daemon's anonymous resident memory in bytes. Works only on Linux.
    pub fn heap_bytes(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id()));
        let status = status.expect("the daemon is running");
        let mut words = status
            .split_whitespace()
            .skip_while(|word| *word != "RssAnon:");
        let kibibytes = words.nth(1).and_then(|word| word.parse::<u64>().ok());
        kibibytes.expect("a size") * 1024
    }

    /// Sends a signal to the daemon.
    pub fn signal(&self, signal: Signal) {
        self.child.signal(signal);
    }

    /// Returns the next line of the daemon's standard output.
    pub fn line(&self) -> Option<String> {
        self.lines.next()
    }
}

/// Returns an `rmctl` command that does not inherit `RM_ENDPOINTS`.
pub fn rmctl(args: &[&str]) -> Command {
    let mut command = program(&RMCTL);
    command.env_remove("RM_ENDPOINTS").args(args);
    command
}

/// Returns an `rmd` command that listens on a free port and prints JSON.
pub fn rmd(data: &Path) -> Command {
    rmd_at("127.0.0.1:0", data)
}

/// Returns an `rmd` command for a throwaway server that listens on `address` and prints JSON.
pub fn rmd_at(address: &str, data: &Path) -> Command {
    let mut command = program(&RMD);
    for name in [
        "RM_NAME",
        "RM_LISTEN",
        "RM_CREDITOR",
        "RM_DATA_DIR",
        "RM_LEASE",
        "RM_CONFIG",
        "RM_HTTP",
        "RM_LOG_FORMAT",
        "RUST_LOG",
        "NOTIFY_SOCKET",
    ] {
        command.env_remove(name);
    }
    command.envs([THROWAWAY]);
    command.args(["--json", "--log", "off", "--listen", address, "--data-dir"]);
    command.arg(data);
    command
}

/// Parses each line of standard output as JSON.
pub fn objects(output: &Output) -> Vec<Value> {
    let text = stdout(output);
    let lines = text.lines();
    lines
        .map(|line| serde_json::from_str(line).expect("an object"))
        .collect()
}

/// Inserts the flag `--name` of `rmctl lock` before each name in `words` except the first.
pub fn named(words: &[impl AsRef<str>]) -> Vec<&str> {
    const FLAGS_WITH_VALUE: &str =
        "-E -m -w --label --lease --min-hold --mode --name --on-lost --permits --type --wait";

    let mut args = Vec::new();
    let mut has_name = false;
    let mut words = words.iter().map(AsRef::as_ref);
    while let Some(word) = words.next() {
        let is_name = !word.starts_with('-');
        if is_name && has_name {
            args.push("--name");
        }
        has_name |= is_name || word.starts_with("--name");

        args.push(word);
        if FLAGS_WITH_VALUE.split(' ').any(|flag| flag == word) {
            args.extend(words.next());
        }
    }
    args
}
