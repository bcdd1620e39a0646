//! A kill switch, which lets an unprivileged agent kill this process when the process loses its
//! locks.
//!
//! The switch is a socket pair. This process configures one end so that the kernel sends it
//! `SIGKILL` when a datagram arrives, and gives the other end to the agent. The kernel checks this
//! process's permissions, not the agent's. Closing either end sends no signal, so the process
//! survives if the agent exits.

#![expect(unsafe_code, reason = "rustix does not wrap these fcntl commands")]

use core::ffi::c_int;
use std::os::fd::{AsRawFd as _, OwnedFd};

use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, socketpair};
use rustix::process::getpid;

/// The `fcntl` command that selects the signal for `O_ASYNC`. The `libc` crate does not define it.
const F_SETSIG: c_int = 10;

/// Creates a kill switch. Returns the end that this process keeps open, and the end for the agent.
pub(crate) fn create() -> Result<(OwnedFd, OwnedFd), Errno> {
    let flags = SocketFlags::CLOEXEC;
    let (own, agents) = socketpair(AddressFamily::UNIX, SocketType::DGRAM, flags, None)?;
    let commands = [
        (libc::F_SETOWN, getpid().as_raw_pid()),
        (F_SETSIG, libc::SIGKILL),
        (libc::F_SETFL, libc::O_ASYNC),
    ];
    for (command, argument) in commands {
        // SAFETY: the descriptor is open, and each of these commands takes one integer.
        if unsafe { libc::fcntl(own.as_raw_fd(), command, argument) } != 0 {
            return Err(Errno::from_raw_os_error(errno::errno().0));
        }
    }
    Ok((own, agents))
}
