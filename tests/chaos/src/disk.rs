//! Disk faults, injected by a library that is preloaded into the servers (`disk_faults.c`).

use std::fmt::{self, Display, Formatter};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use tokio::process::Command;

use crate::participant::Participant;
use crate::process::{compile_library, preload};

const SOURCE: &str = include_str!("disk_faults.c");

/// The way in which a disk fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DiskFault {
    /// Every change and every sync fails with `EIO`.
    IoError,
    /// Every change and every sync fails with `EROFS`.
    ReadOnly,
    /// Every sync reports a failure, although the data was written.
    Sync,
    /// Syncing a directory reports a failure, although the preceding rename took effect.
    DirectorySync,
}

/// The data directories of the servers.
#[derive(Debug)]
pub(crate) struct Disks {
    dir: PathBuf,
    library: PathBuf,
}

impl Disks {
    /// Compiles the fault injection library into the run's directory `dir`, which must be a
    /// canonical path.
    pub(crate) async fn new(dir: &Path) -> Result<Self, String> {
        let library = compile_library(dir, "disk_faults", SOURCE).await?;
        let dir = dir.to_owned();
        Ok(Self { dir, library })
    }

    /// Configures `command` to preload the library, so that faults can be injected into the data
    /// directory of `server`.
    pub(crate) fn attach(&self, server: Participant, command: &mut Command) {
        preload(command, &self.library);
        command.env("FAULTY_DIR", data_dir(&self.dir, server));
    }

    /// Makes the disk of `server` fail.
    pub(crate) fn fail(&self, server: Participant, fault: DiskFault) -> Result<(), String> {
        let name = match fault {
            DiskFault::IoError => "io-error",
            DiskFault::ReadOnly => "read-only",
            DiskFault::Sync => "sync",
            DiskFault::DirectorySync => "directory-sync",
        };
        let made = symlink(name, self.switch(server));
        made.map_err(|error| format!("cannot make the disk of {server} fail: {error}"))
    }

    /// Ends the disk fault of `server`.
    pub(crate) fn repair(&self, server: Participant) -> Result<(), String> {
        let removed = fs::remove_file(self.switch(server));
        removed.map_err(|error| format!("cannot repair the disk of {server}: {error}"))
    }

    /// Returns `true` while the disk of `server` has a fault.
    pub(crate) fn is_failing(&self, server: Participant) -> bool {
        self.switch(server).is_symlink()
    }

    fn switch(&self, server: Participant) -> PathBuf {
        data_dir(&self.dir, server).with_extension("data.fault")
    }
}

/// Returns the data directory of `server` in the directory of a run.
pub(crate) fn data_dir(dir: &Path, server: Participant) -> PathBuf {
    dir.join(format!("{server}.data"))
}

/// Returns the name of each system call that failed in `server` because of an injected disk fault.
/// A name appears once per failure.
pub(crate) fn failed_calls(dir: &Path, server: Participant) -> Vec<String> {
    // The file exists only if a call has failed.
    let log = fs::read_to_string(data_dir(dir, server).with_extension("data.failures"));
    log.unwrap_or_default().lines().map(Into::into).collect()
}

impl Display for DiskFault {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::IoError => "disk fails",
            Self::ReadOnly => "disk read-only",
            Self::Sync => "sync reports failure",
            Self::DirectorySync => "directory sync reports failure",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVER: Participant = Participant::Server(1);

    /// Runs file operations like those of a server while `fault` is active. Returns the names of
    /// the operations that succeed.
    async fn working_steps(fault: Option<DiskFault>) -> String {
        let dir = tempfile::tempdir().expect("a directory");
        let dir = dir.path().canonicalize().expect("a path");
        let data = data_dir(&dir, SERVER);
        fs::create_dir(&data).expect("created");
        fs::write(data.join("old"), "text").expect("written");
        let disks = Disks::new(&dir).await.expect("compiled");
        disks
            .fail(SERVER, fault.unwrap_or(DiskFault::IoError))
            .expect("begun");
        if fault.is_none() {
            disks.repair(SERVER).expect("repaired");
        }
        let script = r#"
            cat "$FAULTY_DIR/old" > "$FAULTY_DIR.outside" && echo read
            (echo text > "$FAULTY_DIR/new") && echo write
            sync "$FAULTY_DIR/old" && echo sync
            sync "$FAULTY_DIR" && echo directory-sync
            unlink "$FAULTY_DIR/old" && echo unlink"#;
        let mut shell = Command::new("sh");
        disks.attach(SERVER, shell.args(["-c", script]));
        let output = shell.output().await.expect("run");
        assert_eq!(failed_calls(&dir, SERVER).is_empty(), fault.is_none());
        let steps = String::from_utf8_lossy(&output.stdout);
        steps.lines().collect::<Vec<_>>().join(" ")
    }

    #[tokio::test]
    async fn each_disk_fault_makes_only_its_own_calls_fail() {
        for (fault, working) in [
            (None, "read write sync directory-sync unlink"),
            (Some(DiskFault::IoError), "read"),
            (Some(DiskFault::ReadOnly), "read"),
            (Some(DiskFault::Sync), "read write unlink"),
            (Some(DiskFault::DirectorySync), "read write sync unlink"),
        ] {
            assert_eq!(working_steps(fault).await, working, "{fault:?}");
        }
    }
}
