//! Agents of hosts: as many as a test wants, on one machine.

use std::process::{Child, Command, Output, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use super::{Daemon, RMD, rmctl};
use crate::process::{Lines, finish, program};

/// An agent in a runtime directory of its own. It is killed at the end.
pub struct Agent {
    pub child: Child,
    pub address: String,
    pub runtime_dir: TempDir,
}

impl Agent {
    pub fn of(server: &Daemon, lease: &str) -> Self {
        Self::with(server, lease, &[])
    }

    /// The same, with those flags.
    pub fn with(server: &Daemon, lease: &str, flags: &[&str]) -> Self {
        Self::wrapped(&[], server, lease, flags)
    }

    /// Starts an agent through `wrapper`, a command that executes its arguments.
    pub fn wrapped(wrapper: &[&str], server: &Daemon, lease: &str, flags: &[&str]) -> Self {
        let runtime_dir = tempfile::tempdir().expect("a directory");
        Self::start(wrapper, runtime_dir, server, lease, flags)
    }

    fn start(
        wrapper: &[&str],
        runtime_dir: TempDir,
        server: &Daemon,
        lease: &str,
        flags: &[&str],
    ) -> Self {
        let mut command = wrapped_agent(wrapper, &runtime_dir);
        command.args(["--creditor", &server.address, "--lease", lease]);
        command.args(flags);
        let mut child = command.stdout(Stdio::piped()).spawn().expect("started");
        let line = Lines::of(child.stdout.take().expect("piped")).next();
        let ready: Value = serde_json::from_str(&line.expect("a line")).expect("an object");
        assert_eq!(ready["event"], "relaying");
        let address = ready["address"].as_str().expect("an address").to_owned();
        Self {
            child,
            address,
            runtime_dir,
        }
    }

    /// A successor where it was.
    pub fn start_again(&mut self, server: &Daemon, lease: &str, flags: &[&str]) {
        let new = tempfile::tempdir().expect("a directory");
        let old = std::mem::replace(&mut self.runtime_dir, new);
        *self = Self::start(&[], old, server, lease, flags);
    }

    pub fn kill(&mut self) {
        self.child.kill().expect("killed");
        self.child.wait().expect("waited for");
    }

    /// `rmctl` that is told of no server.
    pub fn rmctl(&self, args: &[&str]) -> Command {
        let mut command = rmctl(args);
        command.env("XDG_RUNTIME_DIR", self.runtime_dir.path());
        command
    }

    pub fn run(&self, args: &[&str]) -> Output {
        finish(self.rmctl(args))
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// `rmd --agent` that listens where it does when nothing else is said.
pub fn agent(runtime_dir: &TempDir) -> Command {
    wrapped_agent(&[], runtime_dir)
}

fn wrapped_agent(wrapper: &[&str], runtime_dir: &TempDir) -> Command {
    let words = [wrapper, &[RMD.as_str()]].concat();
    let mut command = program(words[0]);
    command.args(&words[1..]);
    for name in [
        "RM_LISTEN",
        "RM_CREDITOR",
        "RM_CONFIG",
        "RM_LEASE",
        "RM_DLM_SOCKET",
    ] {
        command.env_remove(name);
    }
    command.env("RUNTIME_DIRECTORY", runtime_dir.path().join("rm"));
    command.args(["--agent", "--json", "--log", "off"]);
    command
}
