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
//!   they also exclude programs that use `fcntl(2)`, such as Python's `fasteners`.
//! * **Fairness.** Waiters in all processes share one queue, so readers cannot starve a writer.
//!   Programs that use the operating system's locks directly bypass the queue.
//! * **Crashes.** The operating system releases the lock when its process dies. A running process
//!   cannot lose a lock, so there are no leases or fencing tokens.
//! * **Multiple hosts.** Use a cluster lock to coordinate between hosts. Network file systems can
//!   silently lose locks, so they are rejected by default.
//!
//! The lock file is never written to or deleted. While a request is waiting, an empty file named
//! `PATH.wait` exists next to it.
//!
//! # Source layout
//!
//! ```text
//! lock       lock handles and requests
//! waiters    requests in this process that can time out or be canceled
//! queue      the wait queue shared between processes
//! guard      held locks
//! system     the operating system's locks
//! ```

mod error;
mod guard;
mod lock;
mod queue;
mod system;
mod waiters;

pub use error::{FileLockError, Holder};
pub use guard::FileGuard;
pub use lock::{FileLock, FileRequest, Pending};
pub use system::Mode;
