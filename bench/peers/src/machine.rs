//! The facts about the machine that are needed to read the figures: processors, load, steal time, what synchronising a file costs, and what a
//! round trip takes that does nothing else.

use std::fmt;
use std::fs;
use std::io::Write as _;
use std::time::{Duration, Instant};

use rm_bench::baseline::{self, ProcessorTimes};
use rm_bench::stats::median_duration;
use serde_json::{Value, json};

use crate::peer::failed;

/// Files are synchronised so often.
const WRITES: usize = 50;

#[derive(Debug)]
pub(crate) struct Machine {
    processors: usize,
    kernel: String,
    /// The median of writing 4 KiB to a file and synchronising it, where servers keep theirs.
    sync: Duration,
    /// The median round trip to a thread that sends back what it reads, of a thread that waits for nothing else.
    echo: Duration,
    /// The same with Redis, by `PING`.
    ping: Option<Duration>,
    /// The load average over a minute, at the beginning and at the end.
    load: (f64, f64),
    began: ProcessorTimes,
    /// The steal time from the beginning to the end, in percent.
    steal: f64,
}

impl Machine {
    pub(crate) fn look() -> Result<Self, String> {
        let release = fs::read_to_string("/proc/sys/kernel/osrelease");
        let load = load()?;
        Ok(Self {
            processors: std::thread::available_parallelism().map_or(1, Into::into),
            kernel: release.unwrap_or_default().trim().to_owned(),
            sync: sync()?,
            echo: baseline::echo().map_err(failed("no round trip"))?,
            ping: None,
            load: (load, load),
            began: times()?,
            steal: 0.0,
        })
    }

    /// Times the raw round trip of a Redis that listens there.
    pub(crate) fn look_at_redis(&mut self, address: &str) -> Result<(), String> {
        self.ping = Some(baseline::ping(address).map_err(failed("no round trip"))?);
        Ok(())
    }

    pub(crate) fn look_again(&mut self) -> Result<(), String> {
        self.load.1 = load()?;
        self.steal = times()?.steal_since(self.began);
        Ok(())
    }

    pub(crate) fn json(&self) -> Value {
        json!({
            "processors": self.processors,
            "kernel": self.kernel,
            "sync_ns": self.sync.as_nanos() as u64,
            "echo_ns": self.echo.as_nanos() as u64,
            "redis_ping_ns": self.ping.map(|ping| ping.as_nanos() as u64),
            "load_before": self.load.0,
            "load_after": self.load.1,
            "steal_percent": self.steal,
        })
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (before, after) = self.load;
        write!(
            f,
            "{} processors, Linux {}; load {before} before and {after} after; steal time {:.0} %; 4 KiB to disk and synchronised: {:.0?}",
            self.processors, self.kernel, self.steal, self.sync
        )?;
        write!(f, "; a bare round trip: {:.1?}", self.echo)?;
        match self.ping {
            Some(ping) => write!(f, ", and PING of Redis: {ping:.1?}"),
            None => Ok(()),
        }
    }
}

fn load() -> Result<f64, String> {
    baseline::load().map_err(failed("the load is not known"))
}

fn times() -> Result<ProcessorTimes, String> {
    ProcessorTimes::now().map_err(failed("the steal time is not known"))
}

fn sync() -> Result<Duration, String> {
    let mut file = tempfile::tempfile().map_err(failed("no file can be written"))?;
    let mut took = Vec::with_capacity(WRITES);
    for _ in 0..WRITES {
        let began = Instant::now();
        let written = file.write_all(&[7; 4_096]).and_then(|()| file.sync_data());
        written.map_err(failed("no file can be written"))?;
        took.push(began.elapsed());
    }
    Ok(median_duration(took))
}
