//! An emulation of the configfs files that describe the kernel's lock manager: its cluster name,
//! hosts and lockspaces.
//!
//! `lvmlockd` reads the lock manager's configfs files from `/sys/kernel/config/dlm/cluster`. The
//! daemon maintains an equivalent tree next to its socket, and `rmctl dlm exec` makes that tree
//! appear at the kernel's path.

use std::path::{Path, PathBuf};
use std::{fs, io};

/// The node ID of this host, as seen by local programs. All other hosts appear as a single host
/// with the ID `HOST_NUMBER + 1`.
pub(crate) const HOST_NUMBER: i32 = 1;

/// The emulated file tree, which is removed on drop.
#[derive(Debug)]
pub(crate) struct Files {
    root: PathBuf,
}

impl Files {
    /// Returns the directory that replaces `/sys/kernel/config` for the daemon that listens on
    /// `socket`.
    pub(crate) fn root(socket: &Path) -> PathBuf {
        socket.with_extension("config")
    }

    /// Creates the tree without any lockspaces, replacing an existing tree.
    pub(crate) fn create(socket: &Path, cluster: &str) -> io::Result<Self> {
        let root = Self::root(socket);
        let files = Self { root };
        ignore_absent(fs::remove_dir_all(files.own()))?;
        let own = files.cluster().join(format!("comms/{HOST_NUMBER}"));
        fs::create_dir_all(&own)?;
        fs::create_dir_all(files.spaces())?;
        fs::write(own.join("local"), "1\n")?;
        fs::write(own.join("nodeid"), format!("{HOST_NUMBER}\n"))?;
        fs::write(files.cluster().join("cluster_name"), format!("{cluster}\n"))?;
        Ok(files)
    }

    /// Returns the subdirectory that the daemon owns. The root directory may have existed before
    /// and contain unrelated files.
    fn own(&self) -> PathBuf {
        self.root.join("dlm")
    }

    fn cluster(&self) -> PathBuf {
        self.own().join("cluster")
    }

    fn spaces(&self) -> PathBuf {
        self.cluster().join("spaces")
    }

    /// Creates or updates the entry for a lockspace. `is_alone` is `true` if no other host has
    /// joined it.
    pub(crate) fn show(&self, name: &str, is_alone: bool) -> io::Result<()> {
        let nodes = self.spaces().join(name).join("nodes");
        let others = nodes.join((HOST_NUMBER + 1).to_string());
        if is_alone {
            ignore_absent(fs::remove_dir(others))?;
        } else {
            fs::create_dir_all(others)?;
        }
        fs::create_dir_all(nodes.join(HOST_NUMBER.to_string()))
    }

    /// Removes the entry for a lockspace.
    pub(crate) fn hide(&self, name: &str) -> io::Result<()> {
        ignore_absent(fs::remove_dir_all(self.spaces().join(name)))
    }
}

/// Treats the removal of a file that does not exist as a success.
fn ignore_absent(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(self.own()));
        // This fails, as intended, if the directory contains other files.
        drop(fs::remove_dir(&self.root));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lockspace_lists_one_or_two_hosts_until_it_is_left() {
        let dir = tempfile::tempdir().expect("a directory");
        let socket = dir.path().join("dlm.sock");
        let files = Files::create(&socket, "rm").expect("written");
        let nodes = Files::root(&socket).join("dlm/cluster/spaces/lvm_vg0/nodes");
        let hosts = || fs::read_dir(&nodes).map_or(0, Iterator::count);
        for (is_alone, expected) in [(true, 1), (false, 2), (false, 2), (true, 1)] {
            files.show("lvm_vg0", is_alone).expect("written");
            assert_eq!(hosts(), expected);
        }
        files.hide("lvm_vg0").expect("removed");
        assert!(!nodes.exists());
        drop(files);
        assert!(!Files::root(&socket).exists());
    }

    #[test]
    fn unrelated_files_in_the_root_directory_are_preserved() {
        let dir = tempfile::tempdir().expect("a directory");
        let socket = dir.path().join("app.sock");
        let theirs = dir.path().join("app.config/settings");
        fs::create_dir_all(&theirs).expect("made");
        for _ in 0..2 {
            drop(Files::create(&socket, "rm").expect("written"));
            assert!(theirs.exists());
        }
    }
}
