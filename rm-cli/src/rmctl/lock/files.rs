//! File locks (`--file`), which need no server. Several files are locked in path order under one
//! deadline.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rm_core::id::ResourceKey;
use rm_file::{FileGuard, FileLock, FileLockError, Mode};

use crate::args::LockArgs;
use crate::io::exit::{Exit, Failure};

/// A set of locked files.
#[derive(Debug)]
pub(crate) struct FileGuards {
    held: Vec<(ResourceKey, FileGuard)>,
    mode: Mode,
}

impl FileGuards {
    /// Locks the named files. This function is cancel safe: dropping the future releases any locks
    /// acquired so far.
    pub(crate) async fn take(names: &[ResourceKey], args: &LockArgs) -> Result<Self, Failure> {
        let mode = if args.wanted.shared {
            Mode::Read
        } else {
            Mode::Write
        };
        let by = args.wanted.wait.map(|wait| Instant::now() + wait);
        let mut held = Vec::with_capacity(names.len());
        for name in in_order(names) {
            let lock = FileLock::new(OsStr::from_bytes(name.as_bytes()));
            let mut request = match mode {
                Mode::Read => lock.read(),
                Mode::Write => lock.write(),
            };
            if args.wanted.is_try() {
                request = request.timeout(Duration::ZERO);
            } else if let Some(by) = by {
                request = request.timeout(by.saturating_duration_since(Instant::now()));
            }
            let guard = request.await.map_err(|error| failure(&error, args))?;
            if !args.close {
                let inherited = guard.inherit();
                inherited.map_err(|error| {
                    Failure::system("cannot pass the file descriptor to the command", &error)
                })?;
            }
            held.push((name.clone(), guard));
        }
        held.sort_by(|(one, _), (other, _)| one.cmp(other));
        Ok(Self { held, mode })
    }

    pub(crate) const fn mode(&self) -> &'static str {
        match self.mode {
            Mode::Read => "read",
            Mode::Write => "write",
        }
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.held.iter().map(|(name, _)| name.as_bytes())
    }
}

/// Deduplicates the names and sorts them by canonical path, so that all processes use the same
/// order regardless of their working directory.
fn in_order(names: &[ResourceKey]) -> impl Iterator<Item = &ResourceKey> {
    let files: BTreeMap<_, _> = names.iter().rev().map(|name| (place(name), name)).collect();
    files.into_values()
}

/// Returns the canonical path of a file, which need not exist.
fn place(name: &ResourceKey) -> PathBuf {
    let path = Path::new(".").join(OsStr::from_bytes(name.as_bytes()));
    let made_there = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
    let place = path.canonicalize().ok().or_else(made_there);
    // If the directory does not exist, locking the file reports the error.
    place.unwrap_or(path)
}

fn failure(error: &FileLockError, args: &LockArgs) -> Failure {
    let exit = match error {
        FileLockError::Busy { .. } | FileLockError::Timeout { .. } => {
            Exit(args.wanted.conflict_exit_code)
        }
        FileLockError::ReadOnly { .. } => Exit::DENIED,
        FileLockError::NetworkFileSystem { .. } => Exit::USAGE,
        _ => Exit::SYSTEM,
    };
    Failure::new(exit, error)
}
