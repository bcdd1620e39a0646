//! The errors of a request for a file lock.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// A process that has the file locked.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// Its number.
    pub pid: u32,
    /// Its name, where the system tells it.
    pub program: Option<String>,
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.program {
            Some(program) => write!(f, "{program} ({})", self.pid),
            None => write!(f, "process {}", self.pid),
        }
    }
}

/// The reason why a file was not locked.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FileLockError {
    /// Somebody else has it, and the request was not to wait.
    #[error("'{}' is locked{}", path.display(), by(holders))]
    Busy {
        /// The file.
        path: PathBuf,
        /// The holders, as far as the system tells.
        holders: Vec<Holder>,
    },
    /// Somebody else had it for all the time that the request was to wait.
    #[error("'{}' was not free within {after:?}: it is locked{}", path.display(), by(holders))]
    Timeout {
        /// The file.
        path: PathBuf,
        /// The time.
        after: Duration,
        /// The holders, as far as the system tells.
        holders: Vec<Holder>,
    },
    /// It lies on a file system that other hosts use, too.
    #[error(
        "'{}' lies on a network file system, which may lose a lock unnoticed: take a lock of a cluster, or a file on a local disk", path.display()
    )]
    NetworkFileSystem {
        /// The file.
        path: PathBuf,
    },
    /// It may only be read, so it can only be locked shared.
    #[error("'{}' may only be read by this user, and so only be locked shared", path.display())]
    ReadOnly {
        /// The file.
        path: PathBuf,
    },
    /// The request was already waiting when this process was forked, so it belongs to the parent.
    #[error(
        "cannot lock '{}': the request was inherited through fork and belongs to the parent process; make a new request", path.display()
    )]
    Inherited {
        /// The file.
        path: PathBuf,
    },
    /// The system refused something.
    #[error("cannot lock '{}': {source}", path.display())]
    System {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: Arc<io::Error>,
    },
}

fn by(holders: &[Holder]) -> String {
    let names: Vec<_> = holders.iter().map(ToString::to_string).collect();
    if names.is_empty() {
        String::new()
    } else {
        format!(" by {}", names.join(", "))
    }
}
