//! Two alternating writers that can run in separate processes.
//!
//! The writers share only a file in memory. Each increments a counter in that file while it holds
//! the lock. A writer detects a handover when the counter differs from the value that it last
//! wrote. A lost increment shows that mutual exclusion was violated.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;
use tokio::task::coop::consume_budget;

use super::{Latencies, Round, Sample};
use crate::peer::{Mode, Peer, failed};

/// The shared counter of one round.
#[derive(Debug)]
pub(crate) struct Counter {
    file: NamedTempFile,
    round: Round,
}

/// The parameters of a writer.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Writer {
    lock: String,
    counter: PathBuf,
    duration: Duration,
}

/// The measurements of one writer.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct Writes {
    count: u64,
    handovers: Latencies,
}

impl Counter {
    pub(crate) fn new(round: Round) -> Result<Self, String> {
        let file =
            NamedTempFile::new_in("/dev/shm").map_err(failed("cannot create the counter"))?;
        store(file.as_file(), 0)?;
        Ok(Self { file, round })
    }

    pub(crate) fn writer(&self) -> Writer {
        Writer {
            // The killed writers of an earlier round may still have their lock cached.
            lock: format!("processes-{}", self.round.number),
            counter: self.file.path().into(),
            duration: self.round.duration,
        }
    }

    /// Combines the writers' measurements. Fails if an increment was lost.
    pub(crate) fn sample(&self, writers: &[Writes]) -> Result<Sample, String> {
        let mut sample = Sample::default();
        for writes in writers {
            sample.operations += writes.count;
            sample.latencies.merge(&writes.handovers);
        }
        let (counted, expected) = (load(self.file.as_file())?, sample.operations);
        if counted != expected {
            return Err(format!(
                "exclusion violated: the counter is {counted} after {expected} writes"
            ));
        }
        sample.nanos = self.round.nanos_per(sample.latencies.count());
        Ok(sample)
    }
}

impl Writer {
    pub(crate) async fn run<P: Peer>(self, client: Arc<P>) -> Result<Writes, String> {
        let counter = File::options().read(true).write(true).open(&self.counter);
        let counter = counter.map_err(failed("cannot open the counter"))?;
        let lock = client.lock(&self.lock);
        let (mut writes, mut written) = (Writes::default(), None);
        let end = Instant::now() + self.duration;
        loop {
            let asked = Instant::now();
            let guard = client.acquire(&lock, Mode::Write).await?;
            let granted = Instant::now();
            let value = load(&counter)?;
            store(&counter, value + 1)?;
            client.release(guard).await?;
            writes.count += 1;
            if written.replace(value + 1) != Some(value) {
                writes.handovers.record(granted - asked);
            }
            if granted >= end {
                return Ok(writes);
            }
            consume_budget().await;
        }
    }
}

fn load(counter: &File) -> Result<u64, String> {
    let mut bytes = [0; 8];
    counter
        .read_exact_at(&mut bytes, 0)
        .map_err(failed("cannot read the counter"))?;
    Ok(u64::from_ne_bytes(bytes))
}

fn store(counter: &File, value: u64) -> Result<(), String> {
    counter
        .write_all_at(&value.to_ne_bytes(), 0)
        .map_err(failed("cannot write the counter"))
}
