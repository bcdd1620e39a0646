//! File lock errors.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rm_process::escape_text;

/// A process that holds a lock on the file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// The process ID.
    pub pid: u32,
    /// The program name, if the operating system reports it. A process chooses its own name, so
    /// `Display` escapes control characters in the name.
    pub program: Option<String>,
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.program {
            Some(program) => write!(f, "{} ({})", escape_text(program), self.pid),
            None => write!(f, "process {}", self.pid),
        }
    }
}

/// An error from locking a file.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FileLockError {
    /// The file is locked, and the request did not allow waiting.
    #[error("'{}' is locked{}", path.display(), by(holders))]
    Busy {
        /// The file.
        path: PathBuf,
        /// The holders that the operating system reports.
        holders: Vec<Holder>,
    },
    /// The file remained locked until the request timed out.
    #[error("'{}' was not free within {after:?}: it is locked{}", path.display(), by(holders))]
    Timeout {
        /// The file.
        path: PathBuf,
        /// The request's timeout.
        after: Duration,
        /// The holders that the operating system reports.
        holders: Vec<Holder>,
    },
    /// The file is on a FUSE or network file system.
    #[error(
        "'{}' is on a FUSE or network file system, which can silently lose locks; use a cluster \
         lock or a file on a local disk", path.display()
    )]
    NetworkFileSystem {
        /// The file.
        path: PathBuf,
    },
    /// The file is read-only, so it does not support an exclusive lock of the kind
    /// [`Fcntl`](crate::LockKind::Fcntl).
    #[error("cannot lock '{}' exclusively: the file is read-only for this user; use a shared lock or \
     grant write permission", path.display())]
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
    /// A system call failed.
    #[error("cannot lock '{}': {source}", path.display())]
    System {
        /// The file.
        path: PathBuf,
        /// The error from the operating system.
        source: Arc<io::Error>,
    },
}

impl FileLockError {
    pub(crate) fn system(path: impl Into<PathBuf>, error: io::Error) -> Self {
        Self::System {
            path: path.into(),
            source: Arc::new(error),
        }
    }
}

fn by(holders: &[Holder]) -> String {
    let names: Vec<_> = holders.iter().map(ToString::to_string).collect();
    if names.is_empty() {
        String::new()
    } else {
        format!(" by {}", names.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_name_is_escaped() {
        let program = Some("\x1b]0;a\n\u{202e}".into());
        let holder = Holder { pid: 7, program };
        assert_eq!(holder.to_string(), r"\u{1b}]0;a\n\u{202e} (7)");
    }
}
