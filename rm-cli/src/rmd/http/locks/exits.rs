//! Watches for the exit of a caller that has asked for `release_on_exit`.

use std::future::pending;
use std::io;

use rm_node::internal::ExitWatch;

/// The means by which the agent learns of a caller's exit.
pub(super) enum CallerExit {
    /// Only the hold's lease ends the hold.
    Unwatched,
    #[cfg_attr(
        not(target_os = "linux"),
        expect(dead_code, reason = "only Linux can watch a process")
    )]
    Watched(ExitWatch),
    /// The caller has exited while no agent was running.
    Past,
}

impl CallerExit {
    /// Starts watching `process`, if there is one.
    pub(super) fn watch(process: Option<i32>) -> io::Result<Self> {
        process.map_or(Ok(Self::Unwatched), open)
    }

    /// Watches a process that the previous agent has watched. The process ID must come from this
    /// boot and from this agent's [PID namespace](pid_namespace).
    ///
    /// If another process has the ID by now, the caller has exited, so any release is safe.
    pub(super) fn resume(process: Option<i32>) -> Self {
        let no_such_process = Some(rustix::io::Errno::SRCH.raw_os_error());
        match Self::watch(process) {
            Ok(exit) => exit,
            Err(error) if error.raw_os_error() == no_such_process => Self::Past,
            Err(_) => Self::Unwatched,
        }
    }

    /// Waits until the caller has exited.
    pub(super) async fn wait(&self) {
        match self {
            Self::Watched(watch) if watch.exited().await => {}
            Self::Watched(_) | Self::Unwatched => pending().await,
            Self::Past => {}
        }
    }
}

/// Returns the name of the namespace in which this agent's process IDs are valid. The name is
/// reused only after all processes of the namespace have exited.
pub(super) fn pid_namespace() -> Option<String> {
    let name = std::fs::read_link("/proc/self/ns/pid").ok()?;
    name.into_os_string().into_string().ok()
}

#[cfg(target_os = "linux")]
fn open(process: i32) -> io::Result<CallerExit> {
    use rustix::process::{Pid, PidfdFlags, pidfd_open};

    let process = Pid::from_raw(process).ok_or(io::ErrorKind::InvalidInput)?;
    let descriptor = pidfd_open(process, PidfdFlags::empty())?;
    Ok(CallerExit::Watched(ExitWatch::new(descriptor)?))
}

#[cfg(not(target_os = "linux"))]
fn open(_: i32) -> io::Result<CallerExit> {
    Err(io::ErrorKind::Unsupported.into())
}
