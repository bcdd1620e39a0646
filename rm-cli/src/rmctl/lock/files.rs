//! File locks (`--file`), which need no server. Several files are locked in path order under one
//! deadline.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::fd::BorrowedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rm_file::{FileGuard, FileLock, FileLockError, Mode};

use crate::args::LockArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Output, escape_text, readable};

/// A set of locked files.
#[derive(Debug)]
pub(crate) struct FileGuards {
    held: Vec<(OsString, FileGuard)>,
}

/// The sorted names of a set of locked files, and their mode.
#[derive(Debug)]
pub(crate) struct FileNames {
    names: Vec<OsString>,
    mode: Mode,
}

impl FileGuards {
    /// Locks the named files. This function is cancel safe: dropping the future releases any locks
    /// acquired so far.
    pub(crate) async fn take(names: &[OsString], args: &LockArgs) -> Result<Self, Failure> {
        let mode = mode(args);
        let by = args.wanted.wait.map(|wait| Instant::now() + wait);
        let mut held = Vec::with_capacity(names.len());
        for name in in_order(names) {
            let mut lock = FileLock::new(name).kind(args.files.kind());
            if args.files.any_file_system {
                lock = lock.any_file_system();
            }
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
        Ok(Self { held })
    }

    /// Returns the descriptors that hold the locks.
    pub(super) fn descriptors(&self) -> Vec<BorrowedFd<'_>> {
        let held = self.held.iter();
        held.map(|(_, guard)| guard.descriptor()).collect()
    }

    /// Warns about each path that no longer names the locked file.
    pub(super) fn report_replaced(&self, output: Output) {
        for (name, _) in self.held.iter().filter(|(_, guard)| !guard.is_valid()) {
            let text = format!(
                "'{}' was deleted or replaced while it was locked, so the lock did not exclude \
                 later requests: lock a file that stays in place",
                readable(name.as_bytes())
            );
            output.notice(&text);
        }
    }
}

impl FileNames {
    /// Lists the files that [`FileGuards::take`] has locked for the same arguments.
    pub(super) fn of(names: &[OsString], args: &LockArgs) -> Self {
        let mut names: Vec<_> = in_order(names).cloned().collect();
        names.sort_unstable();
        Self {
            names,
            mode: mode(args),
        }
    }

    pub(crate) const fn mode(&self) -> &'static str {
        match self.mode {
            Mode::Read => "read",
            Mode::Write => "write",
        }
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.names.iter().map(|name| name.as_bytes())
    }
}

/// Deduplicates the names and sorts them by canonical path, so that all processes use the same
/// order regardless of their working directory.
fn in_order(names: &[OsString]) -> impl Iterator<Item = &OsString> {
    let files: BTreeMap<_, _> = names.iter().rev().map(|name| (place(name), name)).collect();
    // Hard links have different canonical paths, but share one lock.
    let mut seen = BTreeSet::new();
    files.into_values().filter(move |name| {
        let file = Path::new(name).metadata().ok();
        file.is_none_or(|file| seen.insert((file.dev(), file.ino())))
    })
}

/// Returns the canonical path of a file, which need not exist.
fn place(name: &OsString) -> PathBuf {
    let path = Path::new(".").join(name);
    let made_there = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
    let place = path.canonicalize().ok().or_else(made_there);
    // If the directory does not exist, locking the file reports the error.
    place.unwrap_or(path)
}

/// Returns the mode that the flags select.
pub(super) const fn mode(args: &LockArgs) -> Mode {
    if args.wanted.shared {
        Mode::Read
    } else {
        Mode::Write
    }
}

pub(super) fn failure(error: &FileLockError, args: &LockArgs) -> Failure {
    let failure = |exit| Failure::new(exit, escape_text(&error.to_string()));
    match error {
        FileLockError::Busy { .. } | FileLockError::Timeout { .. } => {
            failure(Exit(args.wanted.conflict_exit_code)).conflict()
        }
        FileLockError::ReadOnly { .. } => failure(Exit::DENIED),
        FileLockError::NetworkFileSystem { .. } => {
            failure(Exit::USAGE).hint("to lock the file anyway, pass --any-file-system")
        }
        _ => failure(Exit::SYSTEM),
    }
}
