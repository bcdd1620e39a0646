//! The files by which programs learn of the kernel's lock manager: its name, its hosts, its lockspaces.
//!
//! `lvmlockd` looks for them in `/sys/kernel/config/dlm/cluster`. The daemon keeps the same beside its socket, and `rmctl dlm
//! exec` shows them to a program at that place.

use std::path::{Path, PathBuf};
use std::{fs, io};

/// The number of this host, as its own programs see it. All others together are the next one.
pub(crate) const HOST_NUMBER: i32 = 1;

/// The files. They go with it.
#[derive(Debug)]
pub(crate) struct Files {
    root: PathBuf,
}

impl Files {
    /// The directory of the files of the daemon that listens at `socket`. It stands for `/sys/kernel/config`.
    pub(crate) fn root(socket: &Path) -> PathBuf {
        socket.with_extension("config")
    }

    /// Writes them anew, without lockspaces.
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

    /// The directory in which all is ours. Beside it there may be files of others, who chose that name before.
    fn own(&self) -> PathBuf {
        self.root.join("dlm")
    }

    fn cluster(&self) -> PathBuf {
        self.own().join("cluster")
    }

    fn spaces(&self) -> PathBuf {
        self.cluster().join("spaces")
    }

    /// Shows a lockspace, and whether other hosts are in it.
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

    /// Removes a lockspace.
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
        // It stays if it is not empty.
        drop(fs::remove_dir(&self.root));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lockspace_has_one_host_or_two_and_goes_when_it_is_left() {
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
    fn what_others_have_at_that_place_stays() {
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
