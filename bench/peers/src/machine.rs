//! Machine properties needed to interpret the results: CPU count, load, steal time, file sync
//! latency and raw round-trip time.

use std::fmt;
use std::fs;
use std::io::Write as _;
use std::time::{Duration, Instant};

use rm_bench::baseline::{self, CpuTimes};
use rm_bench::stats::median_duration;

use crate::peer::failed;

/// Number of file syncs to time.
const WRITES: usize = 50;

#[derive(Debug)]
pub(crate) struct Machine {
    cpus: usize,
    kernel: String,
    /// Median time to write and sync 4 KiB on the file system that the servers use.
    sync: Duration,
    /// Median round-trip time between a thread that uses blocking I/O and an echo thread.
    echo: Duration,
    /// Median round-trip time of a Redis `PING`.
    ping: Option<Duration>,
    /// The one-minute load average at the start and end of the run.
    load: (f64, f64),
    began: CpuTimes,
    /// Steal time over the whole run, in percent.
    steal: f64,
}

impl Machine {
    pub(crate) fn inspect() -> Result<Self, String> {
        let release = fs::read_to_string("/proc/sys/kernel/osrelease");
        let load = load()?;
        Ok(Self {
            cpus: std::thread::available_parallelism().map_or(1, Into::into),
            kernel: release.unwrap_or_default().trim().to_owned(),
            sync: sync()?,
            echo: baseline::echo().map_err(failed("cannot measure the round-trip time"))?,
            ping: None,
            load: (load, load),
            began: times()?,
            steal: 0.0,
        })
    }

    /// Measures the raw round-trip time of the Redis server at `address`.
    pub(crate) fn measure_redis(&mut self, address: &str) -> Result<(), String> {
        self.ping =
            Some(baseline::ping(address).map_err(failed("cannot measure the round-trip time"))?);
        Ok(())
    }

    pub(crate) fn recheck(&mut self) -> Result<(), String> {
        self.load.1 = load()?;
        self.steal = times()?.steal_since(self.began);
        Ok(())
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (before, after) = self.load;
        write!(
            f,
            "{} CPUs, Linux {}; load {before} before and {after} after; steal time {:.0} %; \
             4 KiB write and sync: {:.0?}",
            self.cpus, self.kernel, self.steal, self.sync
        )?;
        write!(f, "; raw round trip: {:.1?}", self.echo)?;
        match self.ping {
            Some(ping) => write!(f, ", Redis PING: {ping:.1?}"),
            None => Ok(()),
        }
    }
}

fn load() -> Result<f64, String> {
    baseline::load().map_err(failed("cannot read the load average"))
}

fn times() -> Result<CpuTimes, String> {
    CpuTimes::now().map_err(failed("cannot read the steal time"))
}

fn sync() -> Result<Duration, String> {
    let mut file = tempfile::tempfile().map_err(failed("cannot write a temporary file"))?;
    let mut took = Vec::with_capacity(WRITES);
    for _ in 0..WRITES {
        let began = Instant::now();
        let written = file.write_all(&[7; 4_096]).and_then(|()| file.sync_data());
        written.map_err(failed("cannot write a temporary file"))?;
        took.push(began.elapsed());
    }
    Ok(median_duration(took))
}
