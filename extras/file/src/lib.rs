//! Read-write file locks for the processes and threads of one host. No server is required.
//!
//! # Examples
//!
//! ```
//! use rm_file::FileLock;
//!
//! # let folder = tempfile::tempdir()?;
//! # let path = folder.path().join("backup.lock");
//! let lock = FileLock::new(path);
//! let guard = lock.write().blocking()?;
//! assert!(lock.try_read().blocking().is_err());
//! drop(guard);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Behavior
//!
//! * **Interoperability.** These locks exclude other programs that lock the whole file with this
//!   crate, `flock(1)` or `flock(2)`. On Linux and Android, which have open file description locks,
//!   they also exclude programs that use `fcntl(2)`, such as Python's `fasteners`. See
//!   [`LockKind`].
//! * **Permissions.** Any file or directory that you can read can be locked in either mode.
//! * **Fairness.** On Linux and Android, waiters in all processes share one queue, so readers
//!   cannot starve a writer. Programs that use the operating system's locks directly bypass the
//!   queue. The head of the queue waits in the kernel, on equal terms with those programs.
//! * **Crashes.** The operating system releases the lock when its process dies. A running process
//!   cannot lose a lock, so there are no leases or fencing tokens.
//! * **Multiple hosts.** Use a cluster lock to coordinate between hosts. Network file systems can
//!   silently lose locks, so they are rejected by default.
//!
//! The lock file is never written to or deleted. While a request is waiting, an empty file named
//! `.rm-queue-DEVICE-INODE` exists next to it.
//!
//! # Source layout
//!
//! ```text
//! lock          lock handles and requests
//! descriptor    locks on files that are already open
//! guard         held locks
//! waiters       requests in this process that can time out or be canceled
//! acquire       the steps that acquire a lock
//! queue         the wait queue shared between processes
//! ticket        the order of arrival in the queue
//! queue_file    the name and permissions of the queue's file
//! kernel_wait   blocking lock calls that can be abandoned
//! processes     information about holders and waiters
//! open          access modes and file systems
//! system, ofd   the operating system's locks
//! ```

mod acquire;
mod descriptor;
mod error;
mod guard;
mod kernel_wait;
mod kind;
mod lock;
mod ofd;
mod open;
mod processes;
mod queue;
mod queue_file;
mod system;
mod ticket;
mod waiters;

pub use descriptor::DescriptorLock;
pub use error::{FileLockError, Holder};
pub use guard::FileGuard;
pub use kind::{LockKind, Mode};
pub use lock::{FileLock, FileRequest, Pending};
