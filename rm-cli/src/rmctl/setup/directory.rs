//! The directory that `rmctl setup` writes.
//!
//! Each file is written under a temporary name, synced and renamed, so an interrupted run leaves no
//! partial file. A lock on the directory serializes concurrent runs.

use std::fmt;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};

use crate::args::SetupHost;
use crate::io::exit::{Exit, Failure};

/// The mode of files that contain a key.
pub(super) const PRIVATE: u32 = 0o600;
/// The mode of certificates and settings.
pub(super) const PUBLIC: u32 = 0o644;
/// The mode of scripts.
pub(super) const EXECUTABLE: u32 = 0o755;

pub(super) const TEMPORARY_PREFIX: &str = ".rmctl-setup-";

/// An open directory, which is locked until it is dropped.
#[derive(Debug)]
pub(super) struct SetupDirectory {
    root: PathBuf,
    _lock: File,
}

impl SetupDirectory {
    pub(super) fn lock(root: &Path) -> io::Result<Self> {
        let lock = File::open(root)?;
        flock(&lock, FlockOperation::LockExclusive)?;
        Ok(Self {
            root: root.into(),
            _lock: lock,
        })
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    pub(super) fn path(&self, file: &str) -> PathBuf {
        self.root.join(file)
    }

    /// Returns `true` if `file` exists, even as a dangling symbolic link.
    pub(super) fn has(&self, file: &str) -> bool {
        self.path(file).symlink_metadata().is_ok()
    }

    pub(super) fn read(&self, file: &str) -> Result<String, Failure> {
        let path = self.path(file);
        fs::read_to_string(&path).map_err(|error| unusable("read", &path, &error))
    }

    /// Returns the hosts or clients that have a subfolder in `folder`.
    pub(super) fn hosts(&self, folder: &str) -> Result<Vec<SetupHost>, Failure> {
        if !self.has(folder) {
            return Ok(Vec::new());
        }
        let mut names = self.list(folder)?;
        names.retain(|name| self.path(folder).join(name).is_dir());
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    pub(super) fn list(&self, folder: &str) -> Result<Vec<String>, Failure> {
        let path = self.path(folder);
        let name =
            |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into());
        let names: io::Result<Vec<String>> =
            fs::read_dir(&path).and_then(|entries| entries.map(name).collect());
        let mut names = names.map_err(|error| unusable("list", &path, &error))?;
        names.sort();
        Ok(names)
    }

    /// Writes `file` unless it exists.
    pub(super) fn write_once(&self, file: &str, text: &str, mode: u32) -> Result<(), Failure> {
        if self.has(file) {
            return Ok(());
        }
        self.write(file, text, mode, |new, path| new.persist_noclobber(path))
    }

    /// Writes or replaces `file`.
    pub(super) fn replace(&self, file: &str, text: &str, mode: u32) -> Result<(), Failure> {
        self.write(file, text, mode, |new, path| new.persist(path))
    }

    fn write(
        &self,
        file: &str,
        text: &str,
        mode: u32,
        rename: impl FnOnce(tempfile::NamedTempFile, &Path) -> Result<File, tempfile::PersistError>,
    ) -> Result<(), Failure> {
        let path = self.path(file);
        let folder = path.parent().unwrap_or(&self.root);
        let written = create_folder(folder).and_then(|()| {
            let mut new = tempfile::Builder::new()
                .prefix(TEMPORARY_PREFIX)
                .tempfile_in(folder)?;
            new.write_all(text.as_bytes())?;
            new.as_file()
                .set_permissions(Permissions::from_mode(mode))?;
            new.as_file().sync_all()?;
            rename(new, &path)?;
            File::open(folder)?.sync_all()
        });
        written.map_err(|error| unusable("write", &path, &error))
    }

    /// Moves the folder `from` to `to`, and removes any earlier folder there.
    pub(super) fn move_folder(&self, from: &str, to: &str) -> Result<(), Failure> {
        let (from, to) = (self.path(from), self.path(to));
        let _ = fs::remove_dir_all(&to);
        let moved = create_folder(to.parent().unwrap_or(&self.root));
        let moved = moved.and_then(|()| fs::rename(&from, &to));
        moved.map_err(|error| unusable("move", &from, &error))
    }

    /// Removes all permissions that are not in `allowed`. A copy may have added some.
    pub(super) fn restrict(&self, file: &str, allowed: u32) -> Result<(), Failure> {
        let path = self.path(file);
        let changed = fs::metadata(&path).and_then(|metadata| {
            let mode = metadata.permissions().mode();
            if mode & allowed == mode & 0o777 {
                return Ok(());
            }
            fs::set_permissions(&path, Permissions::from_mode(mode & allowed))
        });
        changed.map_err(|error| unusable("restrict access to", &path, &error))
    }
}

pub(super) fn create_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Returns the failure of the operation `verb` on `path`.
pub(super) fn unusable(verb: &str, path: &Path, error: &dyn fmt::Display) -> Failure {
    let error = format!("cannot {verb} {}: {error}", path.display());
    Failure::new(Exit::DATA_DIR, error)
}
