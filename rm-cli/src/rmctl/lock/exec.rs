//! Starts the command so that it dies when `rmctl` does.
//!
//! A command must not keep running once its lease is no longer being renewed. `rmctl` cannot act
//! after it has been killed, so it relies on the kernel's parent-death signal (Linux, Android,
//! FreeBSD). A process can request that signal only for itself. `rmctl` therefore starts a copy of
//! itself, which requests the signal and then calls `exec`. The command never runs unprotected: if
//! the parent died before the request, the intermediate process sees a different parent PID and
//! exits.
//!
//! The parent-death signal is cleared by a change of user (`runuser`, `setpriv`, a set-user-ID
//! command), and the command's children do not inherit it. A separate [watchdog](super::watchdog)
//! process covers both cases.
//!
//! The copy of `rmctl` that calls `exec` reports over a close-on-exec pipe whether the call
//! succeeded. The exit code is not enough, because the command itself may exit with 126 or 127.
//!
//! On Linux, the parent-death signal is tied to the *thread* that spawned the process. `rmctl`
//! spawns it from the main thread, which lives as long as `rmctl` itself.

use std::env;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, ErrorKind, Write as _};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::io::{FdFlags, fcntl_setfd};
use rustix::process::getpid;
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;

use crate::io::exit::{Exit, Failure};
use crate::io::inherited;
use crate::io::output::{Output, readable};

/// The first argument of the copy of `rmctl` that executes the command. It is followed by `text` or
/// `json`, the expected parent PID, the descriptor of the pipe that reports the result of `exec`,
/// and the command.
pub(crate) const EXEC: &str = "__exec";

/// Written to the report pipe just before `exec`.
const ATTEMPT: &[u8] = b"+";
/// Written after [`ATTEMPT`] if `exec` failed.
const FAILED: &[u8] = b"-";

/// Whether the platform supports a parent-death signal.
const HAS_PARENT_DEATH_SIGNAL: bool = cfg!(any(
    target_os = "android",
    target_os = "freebsd",
    target_os = "linux"
));

/// The pipe over which the child process reports whether it could `exec` the command.
#[derive(Debug)]
pub(crate) struct StartReport {
    reader: pipe::Receiver,
    writer: OwnedFd,
}

impl StartReport {
    /// Opens the pipe. The next process that is spawned inherits its write end.
    pub(crate) fn open() -> io::Result<Self> {
        let (writer, reader) = pipe::pipe()?;
        let writer = writer.into_blocking_fd()?;
        if HAS_PARENT_DEATH_SIGNAL {
            fcntl_setfd(&writer, FdFlags::empty())?;
        }
        Ok(Self { reader, writer })
    }

    /// Waits until the spawned process has executed the command (`true`) or has exited without
    /// doing so (`false`). Returns `true` if the outcome cannot be determined.
    pub(crate) async fn has_started(mut self) -> bool {
        drop(self.writer);
        let mut report = Vec::new();
        !HAS_PARENT_DEATH_SIGNAL
            || self.reader.read_to_end(&mut report).await.is_err()
            || report == ATTEMPT
    }
}

/// Builds a `Command` that runs `command` with a parent-death signal, where supported. It must be
/// spawned from the main thread.
pub(crate) fn tied(command: &[OsString], report: &StartReport, output: Output) -> Command {
    if !HAS_PARENT_DEATH_SIGNAL {
        let mut direct = Command::new(&command[0]);
        direct.args(&command[1..]);
        return direct;
    }
    let form = if output.is_json() { "json" } else { "text" };
    let parent = getpid().as_raw_pid().to_string();
    let mut tied = own_program();
    let report = report.writer.as_raw_fd().to_string();
    tied.args([EXEC, form, &parent, &report]).args(command);
    tied
}

/// Returns a `Command` for the running executable, even if its file has been replaced or deleted.
/// Without `/proc`, falls back to the executable's path or the name that it was invoked by.
pub(crate) fn own_program() -> Command {
    let running = Path::new("/proc/self/exe");
    let path = if running.exists() {
        running.to_owned()
    } else {
        let found = env::current_exe().ok();
        let named = || env::args_os().next().map(PathBuf::from);
        found.or_else(named).unwrap_or_else(|| "rmctl".into())
    };
    let mut program = Command::new(path);
    program.arg0("rmctl");
    program
}

/// Replaces this process with the command. Returns only on failure.
pub(crate) fn run(parent: i32, report: RawFd, command: &[OsString]) -> Failure {
    if let Err(failure) = tie(parent) {
        return failure;
    }
    let [program, args @ ..] = command else {
        return Failure::new(Exit::USAGE, "no command");
    };
    let announced = inherited_pipe(report).and_then(|mut report| {
        report.write_all(ATTEMPT)?;
        Ok(report)
    });
    let mut report = match announced {
        Ok(report) => report,
        Err(error) => return Failure::system("cannot report the start of the command", &error),
    };
    let error = inherited::pass_all(Command::new(program).args(args)).exec();
    // If this write fails, `rmctl` has exited.
    let _ = report.write_all(FAILED);
    cannot_run(program, &error)
}

/// Takes over the report pipe, and keeps the command from inheriting it.
#[expect(
    unsafe_code,
    reason = "an inherited descriptor is known only by its number"
)]
fn inherited_pipe(number: RawFd) -> io::Result<File> {
    if number <= 2 {
        return Err(ErrorKind::InvalidInput.into());
    }
    // SAFETY: `tied` passes the number of a pipe that it has left open for this process. The
    // process has opened no file yet, so nothing else in it owns that descriptor.
    let pipe = unsafe { File::from_raw_fd(number) };
    fcntl_setfd(&pipe, FdFlags::CLOEXEC)?;
    Ok(pipe)
}

/// Returns the failure for a command that could not be run, using the exit codes of a shell.
pub(crate) fn cannot_run(program: &OsString, error: &io::Error) -> Failure {
    let exit = match error.kind() {
        ErrorKind::NotFound => Exit::NOT_FOUND,
        // The system could not start a process, which is not the command's fault.
        ErrorKind::WouldBlock | ErrorKind::OutOfMemory => Exit::SYSTEM,
        _ => Exit::NOT_EXECUTABLE,
    };
    let program = readable(program.as_encoded_bytes());
    Failure::new(exit, format_args!("cannot run '{program}': {error}"))
}

#[cfg(any(target_os = "android", target_os = "freebsd", target_os = "linux"))]
fn tie(parent: i32) -> Result<(), Failure> {
    use rustix::process::{Signal, getppid, set_parent_process_death_signal};

    set_parent_process_death_signal(Some(Signal::KILL)).map_err(|error| {
        Failure::system(
            "cannot set the parent-death signal for the command",
            &error.into(),
        )
    })?;
    // If the parent died before the parent-death signal was requested, the signal never arrives.
    let is_ours = getppid().is_some_and(|now| now.as_raw_pid() == parent);
    if is_ours {
        Ok(())
    } else {
        Err(Failure::new(
            Exit::LOST,
            "rmctl exited before the command started",
        ))
    }
}

#[cfg(not(any(target_os = "android", target_os = "freebsd", target_os = "linux")))]
fn tie(_: i32) -> Result<(), Failure> {
    Ok(())
}
