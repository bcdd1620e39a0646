//! Starts the command so that it dies with the keeper.
//!
//! If the keeper and the front are killed together, only the kernel's parent-death signal (Linux,
//! Android, FreeBSD) stops the command. That signal reaches only the command's first process, and a
//! change of user clears it.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::process::{Pid, Signal, getpid, getppid};

use super::{blocked_signals, service_manager};
use crate::io::exit::{Exit, Failure};
use crate::io::inherited;
use crate::io::output::readable;
use crate::rmctl::lock::acquire::Taken;
use crate::rmctl::lock::environment;

/// Starts the command in the process group `group`.
///
/// Call this on the main thread, because Linux ties the parent-death signal to the calling thread.
#[expect(unsafe_code, reason = "runs code between `fork` and `exec`")]
pub(super) fn spawn(taken: &Taken, command: &[OsString], group: Pid) -> Result<Pid, Failure> {
    let mut program = Command::new(&command[0]);
    program
        .args(&command[1..])
        .process_group(group.as_raw_pid());
    environment::export(taken, &mut program);

    let keeper = getpid();
    let blocked = blocked_signals();
    let prepare = move || {
        request_parent_death_signal(Signal::KILL)?;
        // If the keeper died before that request, the signal never arrives.
        if getppid() != Some(keeper) {
            return Err(ErrorKind::BrokenPipe.into());
        }
        service_manager::raise_unread();
        Ok(blocked.thread_unblock()?)
    };
    // SAFETY: The closure makes only async-signal-safe calls, and does not allocate.
    unsafe { program.pre_exec(prepare) };

    if taken.valid_for().is_some() {
        // The caller's signal mask could block the warning that the lease is about to expire.
        inherited::pass_sigpipe(&mut program);
    } else {
        inherited::pass_all(&mut program);
    }

    let child = program.spawn().map(|child| Pid::from_child(&child));
    child.map_err(|error| cannot_run(&command[0], &error))
}

/// Asks the kernel to send `signal` to this process when its parent dies, where that is supported.
pub(super) fn request_parent_death_signal(signal: Signal) -> io::Result<()> {
    #[cfg(any(target_os = "android", target_os = "freebsd", target_os = "linux"))]
    rustix::process::set_parent_process_death_signal(Some(signal))?;
    let _ = signal;
    Ok(())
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
