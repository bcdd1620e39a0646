//! The modes and kinds of file locks.

/// The mode of a file lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "there are only two modes")]
pub enum Mode {
    /// Shared with other readers.
    Read,
    /// Exclusive.
    Write,
}

/// The system calls that lock the file. They determine which other programs the lock excludes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum LockKind {
    /// A `flock(2)` lock and, on Linux and Android, an `fcntl(2)` lock on the whole file.
    ///
    /// An exclusive `fcntl` lock needs a file that is open for writing. Programs, directories,
    /// devices and read-only files are opened only for reading, so their `fcntl` lock is shared.
    /// An exclusive request for such a file waits for all `fcntl` users and then excludes `fcntl`
    /// writers, but it does not exclude `fcntl` readers that arrive later.
    #[default]
    Both,
    /// Only a `flock(2)` lock. On Linux, the holder can then pass the file to a library that locks
    /// it with `fcntl(2)`, such as SQLite.
    Flock,
    /// Only an `fcntl(2)` open file description lock on a byte range. An exclusive lock needs write
    /// permission. Requests bypass the wait queue. This kind needs Linux or Android.
    Fcntl {
        /// The offset of the first byte.
        start: u64,
        /// The number of bytes, or 0 for all bytes from `start` on, including future ones.
        length: u64,
    },
}
