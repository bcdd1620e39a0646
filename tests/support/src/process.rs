//! Child processes that are killed on drop, and reads of their output that time out.

use std::io::{BufRead as _, BufReader, Read};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::Mutex;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

/// Nothing here takes as long; whoever waits longer has found a fault.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// A process whose output is read line by line. It is killed at the end.
pub struct Running {
    pub child: Child,
    pub lines: Lines,
    pub errors: Lines,
}

impl Running {
    pub fn start(mut command: Command) -> Self {
        command.stdin(Stdio::piped());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("started");
        let lines = Lines::of(child.stdout.take().expect("piped"));
        let errors = Lines::of(child.stderr.take().expect("piped"));
        Self {
            child,
            lines,
            errors,
        }
    }

    pub fn signal(&self, signal: Signal) {
        send(&self.child, signal);
    }

    pub fn close_stdin(&mut self) {
        drop(self.child.stdin.take());
    }

    /// Waits for its end.
    pub fn end(&mut self) -> ExitStatus {
        // All its output has an end first; then so has it.
        while self.lines.next().is_some() {}
        while self.errors.next().is_some() {}
        self.child.wait().expect("waited for")
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Lines that a thread reads.
pub struct Lines(Mutex<Receiver<String>>);

impl Lines {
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

    /// The next line; `None` at the end, which comes when the last process that could write has ended.
    pub fn next(&self) -> Option<String> {
        let lines = self.0.lock().expect("no reader panicked");
        match lines.recv_timeout(PATIENCE) {
            Ok(line) => Some(line),
            Err(mpsc::RecvTimeoutError::Disconnected) => None,
            Err(mpsc::RecvTimeoutError::Timeout) => panic!("neither a line nor an end came"),
        }
    }

    /// The next line with `part` in it.
    pub fn find(&self, part: &str) -> Option<String> {
        std::iter::from_fn(|| self.next()).find(|line| line.contains(part))
    }
}

/// A program with Ctrl-C, Ctrl-\ and the hangup as a terminal has them.
///
/// A test run in the background of a shell, or by `nohup`, inherits them ignored, and the programs leave alone what was
/// ignored when they started.
pub fn program(path: &str) -> Command {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    // SIGHUP is 1, SIGINT is 2, SIGQUIT is 3; the first bit is signal 1.
    if ignored.is_none_or(|mask| mask & 0b111 == 0) {
        return Command::new(path);
    }
    let mut command = Command::new("env");
    command.args(["--default-signal=HUP,INT,QUIT", path]);
    command
}

/// Runs a process to its end, which must come.
pub fn finish(mut command: Command) -> Output {
    command.stdin(Stdio::null());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = command.spawn().expect("started");
    let id = pid(&child);
    let (output, outputs) = mpsc::channel();
    thread::spawn(move || drop(output.send(child.wait_with_output())));
    match outputs.recv_timeout(PATIENCE) {
        Ok(output) => output.expect("waited for"),
        Err(_) => {
            let _ = kill_process(id, Signal::KILL);
            panic!("{command:?} does not end");
        }
    }
}

pub fn code(output: &Output) -> Option<i32> {
    output.status.code()
}

pub fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

pub fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

pub fn pid(child: &Child) -> Pid {
    Pid::from_raw(child.id().cast_signed()).expect("no process has the number 0")
}

pub fn send(child: &Child, signal: Signal) {
    kill_process(pid(child), signal).expect("it was not waited for yet");
}
