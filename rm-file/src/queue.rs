//! The queue of those who wait for a file, in all processes: a second file beside it, `PATH.wait`.
//!
//! Whoever waits marks itself there, and takes that file's own lock. Whoever has it is at the head: it waits for the file itself,
//! and then lets the next one up. The last one removes the file. It is there while somebody waits, and until the next use after a
//! process died that waited.
//!
//! **Invariant.** Order alone rests on it, never exclusion. Where it is deleted, or cannot be made, requests are served in the
//! order in which the system wakes them.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use crate::system::{self, LockableFile};

/// The head of the queue. It is left when this is dropped.
#[derive(Debug)]
pub(crate) struct Head {
    path: PathBuf,
    /// `None`: there can be no queue.
    file: Option<LockableFile>,
}

impl Head {
    /// Waits, in the kernel, until it is the caller's turn to wait for the file `of`.
    pub(crate) fn wait(of: &Path) -> Self {
        Self::wait_telling(of, || {})
    }

    /// The same. `on_behind` is called before it waits for somebody else.
    pub(crate) fn wait_telling(of: &Path, on_behind: impl Fn()) -> Self {
        let path = beside(of);
        let file = loop {
            let Some(file) = stand(&path, &on_behind) else {
                break None;
            };
            // Who was at the head before may have removed it meanwhile: then others stand at another one.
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

/// Returns whether somebody waits for the file `of`, so that a newcomer is behind them.
pub(crate) fn is_waited_for(of: &Path) -> bool {
    let path = beside(of);
    let Ok(file) = File::open(&path) else {
        return false;
    };
    if !matches!(system::is_marked_by_others(&file), Ok(false)) {
        return true;
    }
    // Left behind by a process that died. Whoever comes at this moment makes another one.
    // Its lock, and not a mark: that would look like somebody who waits.
    if matches!(system::try_lock_order(&file), Ok(true)) {
        let file = LockableFile::new(file);
        if system::is_at(&file, &path) {
            remove(&file, &path);
        }
    }
    false
}

/// Removes the file of a queue that nobody stands in. The caller has its lock, without which nobody removes it.
fn remove(file: &File, path: &Path) {
    // What has contents is a file of somebody else who chose that name.
    if file
        .metadata()
        .is_ok_and(|it| it.is_file() && it.len() == 0)
    {
        // Where it stays, the next one tries again.
        let _ = fs::remove_file(path);
    }
}

/// Marks the caller as waiting, and waits for the head. `None`: the file cannot be made or locked.
fn stand(path: &Path, on_behind: impl Fn()) -> Option<LockableFile> {
    let file = LockableFile::new(system::open(path).ok()?.0);
    system::mark(&file).ok()?;
    if !system::try_lock_order(&file).ok()? {
        on_behind();
        system::lock_order(&file).ok()?;
    }
    Some(file)
}

fn beside(path: &Path) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(".wait");
    name.into()
}
