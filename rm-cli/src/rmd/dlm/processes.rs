//! Tracks the processes that use one connection, so that the agent can kill them.
//!
//! A forked child shares its parent's connection. The child announces itself with a registration
//! packet, and the agent identifies it by the attached credentials. A child that uses an older
//! library sends no such packet, and is identified by its first call instead.
//!
//! A process registers when it first uses a handle, other than to close it. Registration needs four
//! free descriptors and keeps one, the kill switch. If the agent may not signal a process that has
//! no kill switch, `--dlm-on-lost kill` refuses its requests with `EACCES`. With an on-lost
//! command, the agent accepts them and relies on that command.

use std::os::fd::OwnedFd;
use std::sync::{Mutex, MutexGuard};

use rm_dlm::packet::Code;
use rm_process::Unpoisoned as _;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::{SendFlags, send};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal, test_kill_process};

const LOG_TARGET: &str = "rm_net::cli::dlm::processes";

/// Maximum number of running processes that can make calls on one connection.
const PROCESSES_MAX: usize = 1024;

/// The processes that have made calls on a connection.
#[derive(Debug, Default)]
pub(crate) struct Processes(Mutex<ProcessList>);

#[derive(Debug, Default)]
struct ProcessList {
    all: Vec<CallingProcess>,
    /// Set once the processes have been killed, after which new locks on this connection would be
    /// unsupervised.
    is_killed: bool,
}

#[derive(Debug)]
struct CallingProcess {
    id: Pid,
    /// A handle to the process. Unlike a process ID, it can never refer to a different process.
    pidfd: Result<OwnedFd, Errno>,
    /// A socket that makes the kernel kill the process when a datagram is sent on it. The agent
    /// uses it if it lacks permission to signal the process.
    kill_switch: Option<OwnedFd>,
}

impl Processes {
    fn list(&self) -> MutexGuard<'_, ProcessList> {
        self.0.lock().unpoisoned()
    }

    /// Records the process that made a call. `kill_switch` is the socket, if it sent one, through
    /// which the agent can make the kernel kill that process.
    pub(crate) fn add(&self, id: Pid, kill_switch: Option<OwnedFd>) -> Result<(), Code> {
        let all = &mut self.list().all;
        if let Some(known) = all.iter_mut().find(|it| it.id == id && !it.has_exited()) {
            known.kill_switch = kill_switch.or(known.kill_switch.take());
            return Ok(());
        }
        all.retain(|process| !process.has_exited());
        if all.len() >= PROCESSES_MAX {
            return Err(Code::TooMany);
        }
        all.push(CallingProcess {
            id,
            pidfd: pidfd_open(id, PidfdFlags::empty()),
            kill_switch,
        });
        Ok(())
    }

    /// Returns `true` if the agent can kill the process `id`, or if that process has already
    /// exited.
    pub(crate) fn can_kill(&self, id: Pid) -> bool {
        let list = self.list();
        let process = list.all.iter().find(|process| process.id == id);
        process.is_some_and(|process| {
            process.kill_switch.is_some()
                || (process.pidfd.is_ok() && test_kill_process(id).is_ok())
                || process.has_exited()
        })
    }

    /// Returns `true` after [`signal`](Self::signal) was called with `SIGKILL`.
    pub(crate) fn is_killed(&self) -> bool {
        self.list().is_killed
    }

    /// Sends a signal to all of the processes.
    pub(crate) fn signal(&self, signal: Signal) {
        let mut list = self.list();
        list.is_killed |= signal == Signal::KILL;
        for process in list.all.iter().filter(|process| !process.has_exited()) {
            let id = process.id;
            tracing::error!(target: LOG_TARGET, process = %id, ?signal, "signaling a program that is losing its locks");
            match process.signal(signal) {
                Ok(()) | Err(Errno::SRCH) => {}
                Err(error) => {
                    tracing::error!(target: LOG_TARGET, process = %id, %error, "cannot signal the program")
                }
            }
        }
    }
}

impl CallingProcess {
    fn has_exited(&self) -> bool {
        match &self.pidfd {
            Ok(pidfd) => {
                let mut exit = [PollFd::new(pidfd, PollFlags::IN)];
                poll(&mut exit, Some(&Timespec::default())) == Ok(1)
            }
            Err(_) => test_kill_process(self.id) == Err(Errno::SRCH),
        }
    }

    fn signal(&self, signal: Signal) -> Result<(), Errno> {
        let pidfd = self.pidfd.as_ref().map_err(|error| *error);
        let sent = pidfd.and_then(|pidfd| pidfd_send_signal(pidfd, signal));
        match &self.kill_switch {
            Some(switch) if sent.is_err() && signal == Signal::KILL => {
                send(switch, &[0], SendFlags::DONTWAIT | SendFlags::NOSIGNAL).map(drop)
            }
            _ => sent,
        }
    }
}
