//! Helpers that kill child processes on drop and read their output with a timeout.

use std::io::{self, BufRead as _, BufReader, Read};
use std::ops::{Deref, DerefMut};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::Mutex;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use serde_json::Value;

/// The timeout after which any wait of a test counts as a hang. It is not a limit on speed.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// A child process that is killed and reaped on drop. Dereferences to [`Child`].
#[derive(Debug)]
pub struct ChildGuard(Child);

impl ChildGuard {
    /// Starts `command` with the standard streams that it is configured with.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        command.spawn().map(Self)
    }

    /// Takes the standard output of the process, which must be piped.
    pub fn stdout_lines(&mut self) -> Lines {
        Lines::of(self.stdout.take().expect("standard output is piped"))
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) {
        send(self, signal);
    }

    /// Kills the process if it is still running, and waits for it to exit.
    pub fn kill_and_wait(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

impl Deref for ChildGuard {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for ChildGuard {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        self.kill_and_wait();
    }
}

/// A server process that has reported its address, as `rmd --json` does. Killed on drop.
#[derive(Debug)]
pub struct Listening {
    /// The process.
    pub child: ChildGuard,
    /// The address on which the server listens.
    pub address: String,
    /// The first line of standard output.
    pub event: Value,
    /// The remaining lines of standard output.
    pub lines: Lines,
}

impl Listening {
    /// Starts `command`, and waits for its first line: a JSON object with the field `address`.
    pub fn start(command: &mut Command) -> Result<Self, String> {
        let child = ChildGuard::spawn(command.stdout(Stdio::piped()));
        let mut child = child.map_err(|error| format!("cannot start {command:?}: {error}"))?;
        let lines = child.stdout_lines();
        let line = lines.next().unwrap_or_default();
        let event: Value = serde_json::from_str(&line).unwrap_or_default();
        let Some(address) = event["address"].as_str().map(str::to_owned) else {
            return Err(format!(
                "{command:?} printed {line:?} instead of its address"
            ));
        };
        Ok(Self {
            child,
            address,
            event,
            lines,
        })
    }
}

/// A process whose standard streams are all piped. Killed on drop.
#[derive(Debug)]
pub struct Running {
    /// The process.
    pub child: ChildGuard,
    /// Standard output.
    pub lines: Lines,
    /// Standard error.
    pub errors: Lines,
}

impl Running {
    /// Starts `command`.
    pub fn start(mut command: Command) -> Self {
        command.stdin(Stdio::piped());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = ChildGuard::spawn(&mut command).expect("started");
        let lines = child.stdout_lines();
        let errors = Lines::of(child.stderr.take().expect("piped"));
        Self {
            child,
            lines,
            errors,
        }
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) {
        self.child.signal(signal);
    }

    /// Closes the standard input of the process.
    pub fn close_stdin(&mut self) {
        drop(self.child.stdin.take());
    }

    /// Discards the remaining output, and waits for the process to exit.
    pub fn end(&mut self) -> ExitStatus {
        // Drain the output first, because reads have a timeout and `wait` does not.
        while self.lines.next().is_some() {}
        while self.errors.next().is_some() {}
        self.child.wait().expect("waited for")
    }
}

/// The lines of a stream, read by a background thread.
#[derive(Debug)]
pub struct Lines(Mutex<Receiver<String>>);

impl Lines {
    /// Starts reading from `source`.
    pub fn of(source: impl Read + Send + 'static) -> Self {
        let (line, lines) = mpsc::channel();
        thread::spawn(move || {
            for text in BufReader::new(source).lines().map_while(Result::ok) {
                if line.send(text).is_err() {
                    return;
                }
            }
        });
        Self(Mutex::new(lines))
    }

    /// Returns the next line, or `None` once every writer has closed the stream.
    ///
    /// Panics if neither happens within [`TIMEOUT`].
    pub fn next(&self) -> Option<String> {
        let lines = self.0.lock().expect("no reader panicked");
        match lines.recv_timeout(TIMEOUT) {
            Ok(line) => Some(line),
            Err(mpsc::RecvTimeoutError::Disconnected) => None,
            Err(mpsc::RecvTimeoutError::Timeout) => {
                panic!("timed out waiting for a line or the end of the stream")
            }
        }
    }

    /// Skips to the next line that contains `part`, and returns that line.
    pub fn find(&self, part: &str) -> Option<String> {
        std::iter::from_fn(|| self.next()).find(|line| line.contains(part))
    }
}

/// Returns a command that runs `path` with default handling of SIGHUP, SIGINT and SIGQUIT.
///
/// Tests that run in the background of a shell or under `nohup` start with these signals ignored.
/// `rmd` and `rmctl` would inherit that setting and keep it.
pub fn program(path: &str) -> Command {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    // The lowest three bits of the mask stand for SIGHUP (1), SIGINT (2) and SIGQUIT (3).
    if ignored.is_none_or(|mask| mask & 0b111 == 0) {
        return Command::new(path);
    }
    let mut command = Command::new("env");
    command.args(["--default-signal=HUP,INT,QUIT", path]);
    command
}

/// Returns an `strace` command that injects `fault` into the system calls `calls`, and prints the
/// signals that arrive. If `strace` cannot run, reports the test as skipped and returns `None`.
#[allow(clippy::print_stderr, reason = "a skipped test says so")]
pub fn strace(calls: &str, fault: &str) -> Option<Command> {
    let [mut probe, command] = [(); 2].map(|()| {
        let mut command = Command::new("strace");
        command.args(["-f", "-qq", "--status=none", &format!("--trace={calls}")]);
        command.arg(format!("--inject={calls}:{fault}"));
        command
    });
    let output = probe.arg("true").output();
    if !output.is_ok_and(|output| output.status.success()) {
        eprintln!("skipped: this test needs strace 5.11 or later, and the right to use it");
        return None;
    }
    Some(command)
}

/// Runs `command` to completion. Kills it and panics if it runs longer than [`TIMEOUT`].
pub fn finish(mut command: Command) -> Output {
    command.stdin(Stdio::null());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = command.spawn().expect("started");
    let id = pid(&child);
    let (output, outputs) = mpsc::channel();
    thread::spawn(move || drop(output.send(child.wait_with_output())));
    match outputs.recv_timeout(TIMEOUT) {
        Ok(output) => output.expect("waited for"),
        Err(_) => {
            let _ = kill_process(id, Signal::KILL);
            panic!("{command:?} did not exit in time");
        }
    }
}

/// Returns the exit code, or `None` if a signal terminated the process.
pub fn code(output: &Output) -> Option<i32> {
    output.status.code()
}

/// Returns standard output as text.
pub fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns standard error as text.
pub fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Returns the process ID of `child`.
pub fn pid(child: &Child) -> Pid {
    Pid::from_raw(child.id().cast_signed()).expect("no process has the number 0")
}

/// Sends a signal to `child`, which must not have been reaped. After `SIGSTOP`, waits until all of
/// its threads have stopped.
pub fn send(child: &Child, signal: Signal) {
    kill_process(pid(child), signal).expect("the child has not been reaped");
    if signal == Signal::STOP {
        let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        let wait = || waitid(WaitId::Pid(pid(child)), options);
        rustix::io::retry_on_intr(wait).expect("the child has not been reaped");
    }
}
