//! Locks a data directory, and detects whether the directory is a copy of another one.

use std::path::{Path, PathBuf};
use std::{fs, io};

use rm_process::{FixedPath, Process};
use serde::{Deserialize, Serialize};

use crate::error::StartError;
use crate::sys::durable::{
    ExclusiveFlock, create_private_dir, found, make_private, publish, stage_private, sync_dir,
};
use crate::sys::os;
use crate::sys::os::file::inode;

const LOG_TARGET: &str = "rm_net::store::directory";

/// The file with the name of the server that last used the directory.
const NAME: &str = "name";

/// The identity of a directory's lock file.
///
/// Holding the lock proves that an earlier holder has exited only if both processes locked the same
/// file under the same running kernel. A copy, snapshot or image can be locked while the original
/// is in use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LockIdentity {
    /// `None` on systems that have no boot ID.
    pub(super) boot_id: Option<String>,
    pub(super) device: u64,
    pub(super) inode: u64,
}

impl LockIdentity {
    pub(super) fn of(file: &fs::Metadata) -> Self {
        Self {
            boot_id: os::process::boot_id(),
            device: inode(file).device,
            inode: inode(file).number,
        }
    }

    /// Returns `true` if `earlier` is known to identify the same lock file during the same boot.
    pub(super) fn is_same_lock(&self, earlier: &Self) -> bool {
        self.boot_id.is_some() && self == earlier
    }

    /// Returns `true` if `earlier` is known to identify the lock file of another directory, which
    /// means that this directory is a copy.
    ///
    /// A reboot may change device numbers, so only the inode is compared across boots.
    pub(super) fn is_copy_of(&self, earlier: &Self) -> bool {
        let is_same_boot = self.boot_id.is_some() && self.boot_id == earlier.boot_id;
        self.inode != earlier.inode || (is_same_boot && self.device != earlier.device)
    }
}

/// A data directory that this process has locked.
#[derive(Debug)]
pub(crate) struct LockedDir {
    path: FixedPath,
    pub(super) identity: LockIdentity,
    owner: Process,
    /// The directory itself. While it is open, no other directory can have its inode number.
    handle: fs::File,
    _lock: ExclusiveFlock,
}

impl LockedDir {
    /// The name of the lock file.
    pub(crate) const LOCK: &str = "lock";

    /// Creates the directory if necessary, and locks it.
    pub(crate) fn take(path: FixedPath) -> Result<Self, StartError> {
        let dir = path.resolved();
        let unusable = super::unusable(path.given());
        os::file::require_inodes().map_err(unusable)?;

        // Sync the directory before creating the lock file, because a later start skips the sync if
        // that file exists.
        if !dir.join(Self::LOCK).exists() {
            create(dir).map_err(unusable)?;
        }

        let Some(lock) = ExclusiveFlock::try_take(&dir.join(Self::LOCK)).map_err(unusable)? else {
            let path = path.given().into();
            return Err(StartError::DataDirInUse { path });
        };
        // Any user who can open the file can lock it, and so keep the server from starting.
        make_private(&dir.join(Self::LOCK));

        let identity = LockIdentity::of(&lock.metadata().map_err(unusable)?);
        Ok(Self {
            handle: fs::File::open(dir).map_err(unusable)?,
            path,
            identity,
            owner: Process::current(),
            _lock: lock,
        })
    }

    /// Returns the path of the directory, which does not depend on the working directory.
    pub(crate) fn path(&self) -> &Path {
        self.path.resolved()
    }

    /// Returns the path of a file in the directory.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.path().join(name)
    }

    /// Fails if this process must not write to the directory's path: in a forked child, or if the
    /// path names another directory. The locked directory would otherwise become out of date.
    pub(super) fn check_owner(&self) -> io::Result<()> {
        if !self.owner.is_current() {
            let text = "the data directory belongs to the process that this one was forked from";
            return Err(io::Error::other(text));
        }
        let (locked, named) = (self.handle.metadata()?, found(fs::metadata(self.path()))?);
        let is_same = named.is_some_and(|metadata| inode(&metadata).id() == inode(&locked).id());
        // A deleted directory cannot become out of date.
        if is_same || inode(&locked).links == 0 {
            return Ok(());
        }
        let text = "the data directory was renamed or replaced while the server was \
                    running: move it back, or restart the server";
        Err(io::Error::other(text))
    }
}

/// Records the name of the server that has locked `dir`, and warns if the directory was last used
/// under a different name.
///
/// Locks do not depend on the name, so a change is not an error. Objects do depend on it, and the
/// object database records the name separately.
pub(crate) fn record_name(dir: &Path, name: &str) {
    let path = dir.join(NAME);
    match fs::read_to_string(&path) {
        Ok(known) if known == name => return,
        Ok(known) => tracing::warn!(
            target: LOG_TARGET,
            "the data directory {} was last used by the server {known:?}, and now belongs to \
             {name:?}: unless that server was renamed, check --data-dir",
            dir.display()
        ),
        Err(_) => {}
    }
    if let Err(error) = stage_private(&path, name.as_bytes()).and_then(|()| publish(&path)) {
        tracing::warn!(target: LOG_TARGET, %error, "cannot write {}", path.display());
    }
}

/// Creates a private directory and syncs its parent directories, so that the new directory survives
/// a power failure.
fn create(dir: &Path) -> io::Result<()> {
    let missing = dir.ancestors().take_while(|it| !it.exists()).count();
    // The XDG specification asks for private directories in the user's state directory.
    let state_home = super::state_home(|name| std::env::var_os(name));
    if state_home.is_some_and(|state_home| dir.starts_with(state_home)) {
        os::file::create_private_dirs(dir)?;
    } else {
        create_private_dir(dir)?;
    }
    // Sync at least one parent, because even an existing directory may have been created just
    // before the server started.
    for parent in dir.ancestors().skip(1).take(missing.max(1)) {
        use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem};
        let Err(error) = sync_dir(parent) else {
            continue;
        };
        // The parent may be unreadable, or on a file system that has nothing to sync.
        if ![InvalidInput, PermissionDenied, ReadOnlyFilesystem].contains(&error.kind()) {
            return Err(error);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(boot_id: Option<&str>, device: u64, inode: u64) -> LockIdentity {
        let boot_id = boot_id.map(str::to_owned);
        LockIdentity {
            boot_id,
            device,
            inode,
        }
    }

    #[test]
    fn a_lock_is_the_same_only_with_the_same_boot_device_and_inode() {
        let lock = identity(Some("a"), 1, 1);
        assert!(lock.is_same_lock(&lock));
        for (boot_id, device, inode) in [("b", 1, 1), ("a", 2, 1), ("a", 1, 2)] {
            assert!(!lock.is_same_lock(&identity(Some(boot_id), device, inode)));
        }
        assert!(!identity(None, 1, 1).is_same_lock(&identity(None, 1, 1)));
    }

    #[test]
    fn a_snapshot_is_a_copy_and_a_directory_after_a_reboot_is_not() {
        let lock = identity(Some("a"), 1, 1);
        assert!(lock.is_copy_of(&identity(Some("a"), 2, 1)));
        assert!(lock.is_copy_of(&identity(Some("b"), 1, 2)));
        assert!(!lock.is_copy_of(&identity(Some("b"), 2, 1)));
    }
}
