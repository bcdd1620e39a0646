//! Heartbeats, which measure how long a client process was able to run.
//!
//! Each client appends the time to a file, sleeps for [`INTERVAL`], and repeats. A process that is
//! paused, dead or starved of CPU time writes no heartbeats. The checker therefore counts
//! heartbeats instead of seconds when it decides whether a process had enough time to react.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use crate::record::{Nanos, now};

/// The minimum time between two heartbeats.
pub(crate) const INTERVAL: Duration = Duration::from_millis(50);
/// The extension of a heartbeat file. The rest of the name matches the process's record file.
const EXTENSION: &str = "heartbeats";

/// Starts a task that records heartbeats next to `record` until the process ends.
pub(crate) fn start(record: &Path) -> Result<(), String> {
    let path = record.with_extension(EXTENSION);
    let file = File::create_new(&path);
    let mut file = file.map_err(|error| format!("cannot create {}: {error}", path.display()))?;
    tokio::spawn(async move {
        loop {
            let line = format!("{}\n", now());
            let written = file.write_all(line.as_bytes());
            written.expect("the heartbeat can be written");
            tokio::time::sleep(INTERVAL).await;
        }
    });
    Ok(())
}

/// The heartbeats of all client processes.
#[derive(Debug, Default)]
pub(crate) struct Heartbeats(BTreeMap<String, Vec<Nanos>>);

impl Heartbeats {
    /// Reads the heartbeats of `process`, whose record is at `record`.
    pub(crate) fn read(&mut self, process: &str, record: &Path) -> Result<(), String> {
        let path = record.with_extension(EXTENSION);
        let failed = |error: &dyn std::error::Error| format!("{}: {error}", path.display());
        let text = fs::read_to_string(&path).map_err(|error| failed(&error))?;
        let (whole_lines, _) = text.rsplit_once('\n').unwrap_or_default();
        let times: Result<_, _> = whole_lines.lines().map(str::parse::<Nanos>).collect();
        self.insert(process, times.map_err(|error| failed(&error))?);
        Ok(())
    }

    /// Sets the heartbeats of `process`, which must be in ascending order.
    pub(crate) fn insert(&mut self, process: &str, times: Vec<Nanos>) {
        self.0.insert(process.to_owned(), times);
    }

    /// Counts the heartbeats of `process` after `from` and up to `until`.
    pub(crate) fn between(&self, process: &str, from: Nanos, until: Nanos) -> usize {
        let count_until = |time| self.of(process).partition_point(|&beat| beat <= time);
        count_until(until).saturating_sub(count_until(from))
    }

    /// Returns the time of the last heartbeat of `process`, or zero if there is none.
    pub(crate) fn last(&self, process: &str) -> Nanos {
        self.of(process).last().copied().unwrap_or_default()
    }

    fn of(&self, process: &str) -> &[Nanos] {
        self.0.get(process).map_or(&[], Vec::as_slice)
    }
}
