//! Runs one script with one locking program, and collects the events that its processes report.
//!
//! An event is a line on standard error that starts with `@`.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Stdio;

use rm_test_support::cli::{Daemon, RMCTL};
use rm_test_support::process::{ChildGuard, Lines, pid, program};
use rm_test_support::wait::wait_until;
use rustix::process::{Signal, kill_process_group};
use tempfile::TempDir;

use crate::supervision::descendants::signal;
use crate::supervision::killed::proc_file;
use crate::supervision::terminal::open_terminal;

/// Works until a signal arrives, and then cleans up. Reports an overlap if the lock is free after
/// the cleanup. Exits with the status `$1`, or else dies of the signal.
const JOB: &str = r#"
    for name in HUP INT QUIT TERM; do trap "echo @got $name >&2; got=$name" $name; done
    trap 'echo @got TSTP >&2' TSTP
    . ./idle
    (trap '' HUP INT QUIT TERM; sleep 0.3; $TRY echo @overlap </dev/null >&2 2>/dev/null)
    echo @done >&2
    [ -z "$1" ] && [ -n "$got" ] || exit ${1-0}
    trap - $got; kill -$got $$
"#;
/// Waits until the file `gate` is removed. `wait` lets traps run immediately.
const IDLE: &str = r#"
    echo $$ >pid; echo ready >&2
    while [ -e gate ] && [ -z "$got" ]; do sleep 0.05 & wait $!; done
"#;
/// Reads a password, and then runs its arguments, which therefore have the terminal.
const ASK: &str = r#"stty -echo </dev/tty && read word </dev/tty && exec "$@""#;
/// A Python caller. With an argument, it survives Ctrl-C. It prints no traceback, whose unfinished
/// line could hide an event of the job.
const PYTHON: &str = r#"
import os, signal, subprocess, sys
sys.excepthook = lambda *error: None
if sys.argv[1:]:
    signal.signal(signal.SIGINT, lambda number, frame: None)
status = subprocess.run(["sh", "-c", "eval exec $SCRIPT"]).returncode
os.write(2, f"@next {status}\n".encode())
"#;

/// A locking program. `%` stands for the name of the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tool {
    /// Waits for the lock. Scripts call this as `$L`, and as `$INNER` for a second lock.
    lock: &'static str,
    /// Releases the lock when the command exits. Scripts call this as `$CLOSE`.
    close: &'static str,
    /// Fails if the lock is held.
    try_lock: &'static str,
    /// Locks a file without forking. Scripts call this as `$NO_FORK`.
    no_fork: &'static str,
}

pub(super) const FLOCK: Tool = Tool {
    lock: "flock %",
    close: "flock -o %",
    try_lock: "flock -n %",
    no_fork: "flock -F %",
};
const SERVER: Tool = Tool {
    lock: "./rmctl lock % --",
    close: "./rmctl lock % -o --",
    try_lock: "./rmctl lock -n -w 60 % --",
    no_fork: "./rmctl lock --file -F % --",
};
const FILE: Tool = Tool {
    lock: "./rmctl lock --file % --",
    close: "./rmctl lock --file % -o --",
    try_lock: FLOCK.try_lock,
    ..SERVER
};
const OPERATION: Tool = Tool {
    lock: "./rmctl op run -w 60 --exclusive % work --",
    close: "./rmctl op run -w 60 --exclusive % work -o --",
    ..SERVER
};
pub(super) const TOOLS: [Tool; 4] = [FLOCK, SERVER, FILE, OPERATION];

#[derive(Clone, Copy, Debug)]
pub(super) enum Setting {
    Terminal,
    NoTerminal,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// Waits for a line on standard error that contains this text.
    Await(&'static str),
    /// Waits until the caller's child is requesting the lock.
    AwaitRequest,
    /// Waits until the session's leader has exited.
    AwaitExit,
    Type(&'static str),
    HangUp,
    SignalLeader(Signal),
    /// Signals the process group of the session's leader.
    SignalGroup(Signal),
    SignalJob(Signal),
}

/// A script that runs in a new session.
pub(super) struct ScriptRun {
    tool: Tool,
    leader: ChildGuard,
    keys: Option<File>,
    errors: Lines,
    seen: Vec<String>,
    directory: TempDir,
}

impl ScriptRun {
    /// Starts `caller`. It finds `script` in `$SCRIPT`, and in a file that adds a next step.
    pub(super) fn start(
        server: &Daemon,
        tool: Tool,
        setting: Setting,
        caller: &str,
        script: &str,
    ) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path();
        let steps = format!("{script}\necho @next $? >&2");
        for (name, text) in [
            ("job", JOB),
            ("idle", IDLE),
            ("ask", ASK),
            ("caller.py", PYTHON),
            ("script", &steps),
            ("gate", ""),
        ] {
            fs::write(path.join(name), text).expect("written");
        }
        std::os::unix::fs::symlink(&*RMCTL, path.join("rmctl")).expect("linked");

        let name = path.file_name().expect("a name").to_string_lossy();
        let mut command = program("env");
        command.args(["--default-signal", "setsid"]);
        command.current_dir(path).stderr(Stdio::piped());
        command.envs([("SCRIPT", script), ("RM_ENDPOINTS", &server.address)]);
        command.envs([
            ("L", tool.lock.replace('%', &name)),
            ("INNER", tool.lock.replace('%', &format!("{name}-inner"))),
            ("CLOSE", tool.close.replace('%', &name)),
            ("TRY", tool.try_lock.replace('%', &name)),
            ("NO_FORK", tool.no_fork.replace('%', &name)),
        ]);

        let keys = match setting {
            Setting::Terminal => {
                let (keys, terminal) = open_terminal();
                command.stdout(terminal.try_clone().expect("cloned"));
                command.stdin(terminal).arg("--ctty");
                Some(keys)
            }
            Setting::NoTerminal => {
                command.stdin(Stdio::null()).stdout(Stdio::null());
                None
            }
        };

        command.args(["sh", "-c", &format!("ulimit -c 0; {caller}")]);
        let mut leader = ChildGuard::spawn(&mut command).expect("started");
        Self {
            errors: Lines::of(leader.stderr.take().expect("piped")),
            tool,
            leader,
            keys,
            seen: Vec::new(),
            directory,
        }
    }

    pub(super) fn perform(&mut self, step: Step) {
        match step {
            Step::Await(text) => self.read_until(text, 1),
            Step::AwaitRequest => wait_until("the lock is requested", || self.is_requesting()),
            Step::AwaitExit => {
                wait_until("the leader has exited", || {
                    self.leader.try_wait().expect("a child")
                });
            }
            Step::Type(text) => {
                let keys = self.keys.as_mut().expect("a terminal");
                keys.write_all(text.as_bytes()).expect("typed");
            }
            Step::HangUp => self.keys = None,
            Step::SignalLeader(sent) => self.leader.signal(sent),
            Step::SignalGroup(sent) => kill_process_group(pid(&self.leader), sent).expect("sent"),
            Step::SignalJob(sent) => {
                let id = fs::read_to_string(self.directory.path().join("pid"));
                signal(id.expect("the job is ready").trim(), sent);
            }
        }
    }

    /// Waits for the end of all processes. Returns their sorted events and the leader's status.
    ///
    /// If `expected` includes `done`, lets the job end once the expected signals have arrived.
    pub(super) fn finish(mut self, expected: &str) -> String {
        self.read_until("@got", expected.matches("got").count());
        if expected.contains("done") {
            fs::remove_file(self.directory.path().join("gate")).expect("removed");
        }
        self.read_until("", usize::MAX);

        let events = self.seen.iter().filter_map(|line| line.strip_prefix('@'));
        let mut events: Vec<_> = events.map(String::from).collect();
        events.sort();

        // With `flock`, the job outlives the session's leader, whose exit also sends SIGHUP.
        if self.tool == FLOCK && self.keys.is_some() {
            events.retain(|event| event != "got HUP");
        }

        let status = self.leader.wait().expect("a child");
        events.extend(status.code().map(|code| format!("exit {code}")));
        events.extend(status.signal().map(|number| format!("signal {number}")));
        events.join(", ")
    }

    /// Reads standard error until `count` lines contain `text`, or until all processes have exited.
    fn read_until(&mut self, text: &str, count: usize) {
        while self.seen.iter().filter(|line| line.contains(text)).count() < count
            && let Some(line) = self.errors.next()
        {
            self.seen.push(line);
        }
    }

    /// Returns `true` if a child of the leader is `flock`, or an `rmctl` that handles SIGINT.
    fn is_requesting(&self) -> bool {
        let leader = self.leader.id().to_string();
        let children = proc_file(&leader, &format!("task/{leader}/children"));
        children.split_whitespace().any(|child| {
            let status = proc_file(child, "status");
            let handled = status
                .lines()
                .find_map(|line| line.strip_prefix("SigCgt:\t"));
            let handled = handled.and_then(|mask| u64::from_str_radix(mask, 16).ok());
            let handles_sigint = handled.is_some_and(|mask| mask & 0b10 != 0);
            status.contains("Name:\tflock") || (status.contains("Name:\trmctl") && handles_sigint)
        })
    }
}
