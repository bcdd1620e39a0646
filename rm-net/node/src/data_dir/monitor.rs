//! Checks whether a data directory can be written, for health reports.
//!
//! A file system can look healthy while its disk fails, so the check writes and syncs a small
//! file. At most one such write is in progress, and its result is reused for [`PROBE_INTERVAL`].

use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};
use std::{fs, io};

use rm_core::inspect::DataDirView;
use rm_process::Unpoisoned as _;

use crate::sys::durable::{stage_private, staged};
use crate::sys::os;

/// Minimum time between two test writes.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// If a test write takes longer than this, the disk is considered hung.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// The health check of one data directory.
#[derive(Debug)]
pub(crate) struct DataDirMonitor {
    dir: PathBuf,
    probe: Mutex<WriteProbe>,
}

#[derive(Debug, Default)]
struct WriteProbe {
    started: Option<Instant>,
    is_running: bool,
    /// The error from the last completed test write.
    error: Option<String>,
}

impl DataDirMonitor {
    pub(crate) fn new(dir: &Path) -> Self {
        Self {
            dir: dir.into(),
            probe: Mutex::default(),
        }
    }

    fn probe(&self) -> MutexGuard<'_, WriteProbe> {
        self.probe.lock().unpoisoned()
    }

    /// Returns the free space and, if the directory cannot be written, the reason. Blocks.
    pub(crate) fn check(&self) -> DataDirView {
        let (free_bytes, error) = match os::file::free_bytes(&self.dir) {
            Ok(free_bytes) => (free_bytes, self.write_error()),
            Err(error) => (0, Some(error.to_string())),
        };
        DataDirView {
            path: self.dir.display().to_string(),
            free_bytes,
            error: error.unwrap_or_default(),
        }
    }

    fn write_error(&self) -> Option<String> {
        let mut probe = self.probe();
        let age = probe.started.map_or(Duration::MAX, |it| it.elapsed());
        if probe.is_running && age >= PROBE_TIMEOUT {
            let seconds = age.as_secs();
            return Some(format!("a write has not completed after {seconds} s"));
        }
        if probe.is_running || age < PROBE_INTERVAL {
            return probe.error.clone();
        }
        (probe.started, probe.is_running) = (Some(Instant::now()), true);
        drop(probe);
        let error = self.write().err().map(|error| error.to_string());
        let mut probe = self.probe();
        (probe.is_running, probe.error) = (false, error.clone());
        error
    }

    fn write(&self) -> io::Result<()> {
        let path = self.dir.join("probe");
        let written = stage_private(&path, b"\n");
        let _ = fs::remove_file(staged(&path));
        written
    }
}
