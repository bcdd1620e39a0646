//! Locks on files (`--file`), several at once: taken in the order of their paths, under one deadline, without a server.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rm_core::id::ResourceKey;
use rm_file::{FileGuard, FileLock, FileLockError, Mode};

use crate::args::LockArgs;
use crate::io::exit::{Exit, Failure};

/// Files that are locked.
#[derive(Debug)]
pub(crate) struct FileGuards {
    held: Vec<(ResourceKey, FileGuard)>,
    mode: Mode,
}

impl FileGuards {
    /// Locks the files of these names. Cancel safe: nothing is held after it was dropped.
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
                inherited.map_err(|error| Failure::system("cannot pass the file on", &error))?;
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

/// Each file once, in an order that is the same for all, whatever the folder from which they name it.
fn in_order(names: &[ResourceKey]) -> impl Iterator<Item = &ResourceKey> {
    let files: BTreeMap<_, _> = names.iter().rev().map(|name| (place(name), name)).collect();
    files.into_values()
}

/// The path of a file without links, which need not be there.
fn place(name: &ResourceKey) -> PathBuf {
    let path = Path::new(".").join(OsStr::from_bytes(name.as_bytes()));
    let made_there = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
    let place = path.canonicalize().ok().or_else(made_there);
    // Where there is no folder, locking it says so.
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
