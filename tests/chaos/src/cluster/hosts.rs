//! The wall clock and the host names that each process sees. A preloaded library (`hosts.c`)
//! provides both, so the machine's own clock and resolver are not affected.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use tokio::process::Command;

use crate::participant::Participant;
use crate::process::{compile_library, preload};

/// The simulated hosts of a run.
#[derive(Debug)]
pub(super) struct Hosts {
    dir: PathBuf,
    library: PathBuf,
}

impl Hosts {
    /// Compiles the library into the run's directory `dir`.
    pub(super) async fn new(dir: &Path) -> Result<Self, String> {
        let library = compile_library(dir, "hosts", include_str!("hosts.c")).await?;
        let dir = dir.to_owned();
        Ok(Self { dir, library })
    }

    /// Configures `command` and its children to run on the host of `participant`. The clock keeps
    /// its offset across restarts.
    pub(super) fn attach(
        &self,
        participant: Participant,
        command: &mut Command,
    ) -> Result<(), String> {
        let created = self.open(participant).and_then(|file| file.set_len(1));
        created.map_err(|error| format!("cannot create the clock of {participant}: {error}"))?;
        command.env("WALL_CLOCK_FILE", self.clock_file(participant));
        preload(command, &self.library);
        Ok(())
    }

    /// Sets the offset of the wall clock of `participant`.
    pub(super) fn set_clock(&self, participant: Participant, hours: i8) -> Result<(), String> {
        let written = self
            .open(participant)
            .and_then(|file| file.write_all_at(&hours.to_ne_bytes(), 0));
        written.map_err(|error| format!("cannot set the clock of {participant}: {error}"))
    }

    fn open(&self, participant: Participant) -> io::Result<File> {
        let mut options = OpenOptions::new();
        options
            .write(true)
            .create(true)
            .truncate(false)
            .open(self.clock_file(participant))
    }

    fn clock_file(&self, participant: Participant) -> PathBuf {
        self.dir.join(format!("{participant}.clock"))
    }
}

/// Replaces the IP address in `address` with a host name that resolves to it.
pub(crate) fn by_name(address: &str) -> String {
    address.replacen(':', ".chaos.test:", 1)
}

#[cfg(test)]
mod tests {
    use std::time::{SystemTime, UNIX_EPOCH};

    use super::*;

    #[tokio::test]
    async fn process_sees_the_offset_of_its_wall_clock() {
        let dir = tempfile::tempdir().expect("a directory");
        let hosts = Hosts::new(dir.path()).await.expect("compiled");
        hosts.set_clock(Participant::Agent, -3).expect("set");
        let mut date = Command::new("date");
        hosts
            .attach(Participant::Agent, date.arg("+%s"))
            .expect("attached");
        let output = date.output().await.expect("run").stdout;
        let seen: u64 = String::from_utf8_lossy(&output)
            .trim()
            .parse()
            .expect("seconds");
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .expect("after 1970");
        assert_eq!((now.as_secs() - seen + 1_800) / 3_600, 3);
    }
}
