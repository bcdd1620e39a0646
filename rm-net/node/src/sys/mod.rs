//! Operating system services: clocks, threads, timers, sockets and durable files.
//!
//! [`os`] is the Unix or the Windows half. Both halves provide the same modules and items, so the
//! rest of the crate needs neither `rustix`, `std::os` nor conditions on the platform.

pub(crate) mod backoff;
pub(crate) mod busy_poll;
#[doc(hidden)]
pub mod clock;
pub(crate) mod durable;
pub(crate) mod executor;
pub(crate) mod exit_proof;
pub(crate) mod heap;
pub(crate) mod inode;
pub(crate) mod process_identity;
mod standby;
pub(crate) mod suspend;
pub mod task;
#[cfg(unix)]
pub(crate) mod unix;
#[cfg(windows)]
pub(crate) mod windows;

// On Windows, a descriptor is a socket handle.
pub(crate) use rustix::fd::{AsFd, BorrowedFd, OwnedFd};
pub(crate) use rustix::net::{Shutdown, shutdown};

#[cfg(unix)]
pub(crate) use self::unix as os;
#[cfg(windows)]
pub(crate) use self::windows as os;
