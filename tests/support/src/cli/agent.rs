//! Host agents. A test simulates several hosts by starting one agent for each.

use std::process::{Command, Output};

use tempfile::TempDir;

use super::{Daemon, LONG_LEASE, RMD, rmctl};
use crate::process::{ChildGuard, Listening, finish, program};

/// An `rmd --agent` process with its own runtime directory. Killed on drop.
#[derive(Debug)]
pub struct Agent {
    /// The process.
    pub child: ChildGuard,
    /// The address on which the agent listens.
    pub address: String,
    /// The directory that stands in for `XDG_RUNTIME_DIR`.
    pub runtime_dir: TempDir,
}

impl Agent {
    /// Starts an agent that borrows from `server`, and grants [`LONG_LEASE`].
    pub fn of(server: &Daemon) -> Self {
        Self::with(server, &[])
    }

    /// Starts an agent with additional flags.
    pub fn with(server: &Daemon, flags: &[&str]) -> Self {
        Self::wrapped(&[], server, flags)
    }

    /// Starts an agent through `wrapper`, a command that executes its arguments.
    pub fn wrapped(wrapper: &[&str], server: &Daemon, flags: &[&str]) -> Self {
        let runtime_dir = tempfile::tempdir().expect("a directory");
        Self::start(wrapper, runtime_dir, server, flags)
    }

    fn start(wrapper: &[&str], runtime_dir: TempDir, server: &Daemon, flags: &[&str]) -> Self {
        let mut command = wrapped_agent(wrapper, &runtime_dir);
        command.args(["--creditor", &server.address]);
        command.env("RM_LEASE", LONG_LEASE);
        command.args(flags);
        let Listening {
            child,
            address,
            event,
            ..
        } = Listening::start(&mut command).expect("the agent starts");
        assert_eq!(event["event"], "relaying");
        Self {
            child,
            address,
            runtime_dir,
        }
    }

    /// Replaces the agent with a new process in the same runtime directory.
    pub fn start_again(&mut self, server: &Daemon, flags: &[&str]) {
        let new = tempfile::tempdir().expect("a directory");
        let old = std::mem::replace(&mut self.runtime_dir, new);
        *self = Self::start(&[], old, server, flags);
    }

    /// Kills the agent, and waits for it to exit.
    pub fn kill(&mut self) {
        self.child.kill().expect("killed");
        self.child.wait().expect("waited for");
    }

    /// Returns an `rmctl` command that finds this agent through the runtime directory.
    pub fn rmctl(&self, args: &[&str]) -> Command {
        let mut command = rmctl(args);
        command.env("XDG_RUNTIME_DIR", self.runtime_dir.path());
        command
    }

    /// Runs `rmctl` against this agent to completion.
    pub fn run(&self, args: &[&str]) -> Output {
        finish(self.rmctl(args))
    }
}

/// Returns an `rmd --agent` command that listens on the default socket in `runtime_dir`.
pub fn agent(runtime_dir: &TempDir) -> Command {
    wrapped_agent(&[], runtime_dir)
}

/// Like [`agent`], but through `wrapper`, a command that executes its arguments.
pub fn wrapped_agent(wrapper: &[&str], runtime_dir: &TempDir) -> Command {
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
