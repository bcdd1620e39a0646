//! Fixtures of the tests with real processes: a daemon of one's own, and waits that end.

pub mod agent;
pub mod http;
pub mod library;
pub mod schema;

use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::LazyLock;

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::built;
use crate::process::{Lines, Running, finish, program, send, stdout};

/// The path of `rmctl`.
pub static RMCTL: LazyLock<String> =
    LazyLock::new(|| built::program("rmctl").display().to_string());
/// The path of `rmd`.
pub static RMD: LazyLock<String> = LazyLock::new(|| built::program("rmd").display().to_string());

/// A daemon on a port the system picked, with a directory of its own. It is killed at the end.
pub struct Daemon {
    pub child: Child,
    pub address: String,
    pub dir: TempDir,
    lines: Lines,
}

impl Daemon {
    pub fn start() -> Self {
        Self::start_with_lease("15s")
    }

    pub fn start_with_lease(lease: &str) -> Self {
        Self::start_with(&["--lease", lease])
    }

    pub fn start_with(flags: &[&str]) -> Self {
        Self::start_on(tempfile::tempdir().expect("a directory"), flags)
    }

    /// The same, with its standard error in a pipe.
    pub fn start_heard(flags: &[&str]) -> Self {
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
        command.args(flags);
        change(&mut command);
        let mut child = command.stdout(Stdio::piped()).spawn().expect("started");
        let lines = Lines::of(child.stdout.take().expect("piped"));
        let line = lines.next().expect("the daemon says where it listens");
        let ready: Value = serde_json::from_str(&line).expect("an object");
        let address = ready["address"].as_str().expect("an address").to_owned();
        Self {
            child,
            address,
            dir,
            lines,
        }
    }

    /// Kills it, and starts it again on its directory and another port.
    pub fn kill_and_start_again(&mut self, lease: &str) {
        self.kill_and_start_again_with(&["--lease", lease]);
    }

    /// The same, with those flags.
    pub fn kill_and_start_again_with(&mut self, flags: &[&str]) {
        self.child.kill().expect("killed");
        self.child.wait().expect("waited for");
        let new = tempfile::tempdir().expect("a directory");
        *self = Self::start_on(std::mem::replace(&mut self.dir, new), flags);
    }

    /// `rmctl` for this daemon.
    pub fn rmctl(&self, args: &[&str]) -> Command {
        let mut command = rmctl(args);
        command.env("RM_ENDPOINTS", &self.address);
        command
    }

    /// Runs `rmctl` to its end.
    pub fn run(&self, args: &[&str]) -> Output {
        finish(self.rmctl(args))
    }

    /// Starts `rmctl lock .. -- sh -c script`, and waits until the script says `in`.
    pub fn hold(&self, lock: &[&str], script: &str) -> Running {
        let mut args = vec!["lock"];
        args.extend_from_slice(lock);
        let script = format!("echo in; {script}");
        args.extend_from_slice(&["--", "sh", "-c", &script]);
        let running = Running::start(self.rmctl(&args));
        assert_eq!(running.lines.next().as_deref(), Some("in"));
        running
    }

    pub fn signal(&self, signal: Signal) {
        send(&self.child, signal);
    }

    /// The next line of its standard output.
    pub fn line(&self) -> Option<String> {
        self.lines.next()
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// `rmctl` without an environment that would change what it does.
pub fn rmctl(args: &[&str]) -> Command {
    let mut command = program(&RMCTL);
    command.env_remove("RM_ENDPOINTS").args(args);
    command
}

/// `rmd` on a port the system picks, speaking JSON.
pub fn rmd(data: &Path) -> Command {
    rmd_at("127.0.0.1:0", data)
}

/// The same, at that address.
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
    command.args(["--json", "--log", "off", "--listen", address, "--data-dir"]);
    command.arg(data);
    command
}

/// The objects in its output, one a line.
pub fn objects(output: &Output) -> Vec<Value> {
    let text = stdout(output);
    let lines = text.lines();
    lines
        .map(|line| serde_json::from_str(line).expect("an object"))
        .collect()
}
