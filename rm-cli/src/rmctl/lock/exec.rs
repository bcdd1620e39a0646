//! The start of the command, such that it dies when `rmctl` does.
//!
//! A command that runs under a lock must not go on when nobody renews the lease for it any more. If `rmctl` is
//! killed it cannot do anything about that, so the system must: a process can ask for a signal at the
//! death of its parent (Linux, Android, FreeBSD). Only the process itself can ask, so `rmctl` starts itself once
//! more, asks, and becomes the command. There is no moment in which the command runs without it: where the parent died
//! before the wish was made, the process finds a stranger as its parent, and ends.
//!
//! The wish does not outlive a change of user (`runuser`, `setpriv`, a set-user-ID command), and does not reach what the
//! command starts. Both are left to the [watchdog](super::watchdog), which is told of the command once it runs.
//!
//! The intermediate process also tells `rmctl`, over a pipe that closes on `exec`, whether it became
//! the command. The exit code cannot tell, because a command may exit with 126 or 127 itself.
//!
//! On Linux the wish is tied to the *thread* that started the process. `rmctl` starts it from its main thread,
//! which lives as long as `rmctl` itself.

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
use crate::io::output::{Output, readable};

/// The first argument of a process that is to become a command. Behind it: `text` or `json`, the number of the process that
/// must be its parent, the descriptor of the report pipe, and the command.
pub(crate) const EXEC: &str = "__exec";

/// Written to the report pipe just before `exec`.
const ATTEMPT: &[u8] = b"+";
/// Written after [`ATTEMPT`] if `exec` failed.
const FAILED: &[u8] = b"-";

/// Whether the system tells a process of its parent's death.
const IS_TIED: bool = cfg!(any(
    target_os = "android",
    target_os = "freebsd",
    target_os = "linux"
));

/// The pipe over which the intermediate process reports whether the command started.
#[derive(Debug)]
pub(crate) struct StartReport {
    reader: pipe::Receiver,
    writer: OwnedFd,
}

impl StartReport {
    /// Opens the pipe. The next process that is spawned inherits its writing end.
    pub(crate) fn open() -> io::Result<Self> {
        let (writer, reader) = pipe::pipe()?;
        let writer = writer.into_blocking_fd()?;
        if IS_TIED {
            fcntl_setfd(&writer, FdFlags::empty())?;
        }
        Ok(Self { reader, writer })
    }

    /// Waits until the spawned process has become the command (`true`) or has ended without doing
    /// so (`false`). If that cannot be determined, the command counts as started.
    pub(crate) async fn has_started(mut self) -> bool {
        drop(self.writer);
        let mut report = Vec::new();
        !IS_TIED || self.reader.read_to_end(&mut report).await.is_err() || report == ATTEMPT
    }
}

/// The command line that ends up as `command`: to be started from the main thread.
pub(crate) fn tied(command: &[OsString], report: &StartReport, output: Output) -> Command {
    if !IS_TIED {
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

/// This very program, even if its file was replaced or deleted meanwhile; without `/proc`, the one by the name under which it
/// was started.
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

/// Becomes the command; returns only where it cannot.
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
    let error = Command::new(program).args(args).exec();
    // If this write fails, `rmctl` has ended.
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

/// The failure of a command that was not run, with the exit codes of shells.
pub(crate) fn cannot_run(program: &OsString, error: &io::Error) -> Failure {
    let exit = match error.kind() {
        ErrorKind::NotFound => Exit::NOT_FOUND,
        // No process could be started: that is no fault of the command.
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
        Failure::system("cannot tie the command to the life of rmctl", &error.into())
    })?;
    // Died before the wish was made: then no signal comes.
    let is_ours = getppid().is_some_and(|now| now.as_raw_pid() == parent);
    if is_ours {
        Ok(())
    } else {
        Err(Failure::new(
            Exit::LOST,
            "rmctl ended before the command began",
        ))
    }
}

#[cfg(not(any(target_os = "android", target_os = "freebsd", target_os = "linux")))]
fn tie(_: i32) -> Result<(), Failure> {
    Ok(())
}
