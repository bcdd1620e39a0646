//! The cross-process wait queue for a lock file, implemented with a second file named `PATH.wait`.
//!
//! Each waiter marks the queue file with a shared `fcntl` lock, then waits for an exclusive `flock`
//! on it. The holder of that `flock` is the head of the queue. The head acquires the actual lock
//! and then leaves the queue. The last waiter removes the queue file. If a waiting process dies,
//! the file remains until the lock is next used.
//!
//! **Invariant.** The queue affects only ordering, never mutual exclusion. If the queue file is
//! deleted or cannot be created, requests are served in the order in which the operating system
//! wakes them.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use crate::system::{self, LockableFile};

/// The position at the head of the queue. Dropping it leaves the queue.
#[derive(Debug)]
pub(crate) struct Head {
    path: PathBuf,
    /// The queue file, or `None` if it could not be created or locked.
    file: Option<LockableFile>,
}

impl Head {
    /// Blocks until the caller is at the head of the queue for the file `of`.
    pub(crate) fn wait(of: &Path) -> Self {
        Self::wait_with_callback(of, || {})
    }

    /// Blocks like `wait`, but calls `on_behind` before waiting behind another waiter.
    pub(crate) fn wait_with_callback(of: &Path, on_behind: impl Fn()) -> Self {
        let path = queue_path(of);
        let file = loop {
            let Some(file) = stand(&path, &on_behind) else {
                break None;
            };
            // The previous head may have removed the queue file, in which case new waiters use a
            // different one.
            if system::is_at(&file, &path) {
                break Some(file);
            }
        };
        Self { path, file }
    }
}

impl Drop for Head {
    fn drop(&mut self) {
        let Some(file) = &self.file else {
            return;
        };
        if matches!(system::is_marked_by_others(file), Ok(false)) {
            remove(file, &self.path);
        }
    }
}

/// Returns `true` if the file `of` has waiters, so that a new request must queue behind them.
pub(crate) fn has_waiters(of: &Path) -> bool {
    let path = queue_path(of);
    let Ok(file) = File::open(&path) else {
        return false;
    };
    if !matches!(system::is_marked_by_others(&file), Ok(false)) {
        return true;
    }
    // A dead process left the queue file behind, so remove it. A concurrent waiter will create a
    // new one. Lock the file with `flock`, because an `fcntl` lock would make this process look
    // like a waiter.
    if matches!(system::try_lock_order(&file), Ok(true)) {
        let file = LockableFile::new(file);
        if system::is_at(&file, &path) {
            remove(&file, &path);
        }
    }
    false
}

/// Removes the file of an empty queue. The caller must hold its `flock`.
fn remove(file: &File, path: &Path) {
    // A nonempty file is an unrelated file that happens to have this name.
    if file
        .metadata()
        .is_ok_and(|it| it.is_file() && it.len() == 0)
    {
        // If the removal fails, the next request retries it.
        let _ = fs::remove_file(path);
    }
}

/// Registers the caller as a waiter and blocks until the caller reaches the head of the queue.
/// Returns `None` if the queue file cannot be created or locked.
fn stand(path: &Path, on_behind: impl Fn()) -> Option<LockableFile> {
    let file = LockableFile::new(system::open(path).ok()?.0);
    system::mark(&file).ok()?;
    if !system::try_lock_order(&file).ok()? {
        on_behind();
        system::lock_order(&file).ok()?;
    }
    Some(file)
}

fn queue_path(path: &Path) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(".wait");
    name.into()
}
