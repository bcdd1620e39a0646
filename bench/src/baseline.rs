//! Baselines for interpreting a measurement: system load, CPU time, steal time and the latency of
//! a bare round trip over loopback.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

use crate::stats::median_duration;

/// Number of round trips to time.
const ROUND_TRIPS: usize = 2_000;

/// Returns the CPU time that this process has used.
pub fn process_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).expect("CPU time is not negative")
}

/// Returns the one-minute load average.
pub fn load() -> io::Result<f64> {
    let text = std::fs::read_to_string("/proc/loadavg")?;
    let first = text.split_whitespace().next().unwrap_or_default();
    first.parse().map_err(io::Error::other)
}

/// Cumulative time of all CPUs since boot, in ticks.
#[derive(Clone, Copy, Debug)]
pub struct CpuTimes {
    all: u64,
    /// Steal time, during which this virtual machine had work but the hypervisor ran something
    /// else. The load average does not include it.
    stolen: u64,
}

impl CpuTimes {
    /// Reads the current times from `/proc/stat`.
    pub fn now() -> io::Result<Self> {
        let stat = std::fs::read_to_string("/proc/stat")?;
        Self::parse(&stat).ok_or_else(|| io::Error::other("/proc/stat has no steal time"))
    }

    fn parse(stat: &str) -> Option<Self> {
        // Steal time is the eighth field. Later fields are already included in the first two.
        let words = stat.strip_prefix("cpu ")?.split_whitespace().take(8);
        let ticks: Vec<u64> = words.map_while(|word| word.parse().ok()).collect();
        Some(Self {
            all: ticks.iter().sum(),
            stolen: *ticks.get(7)?,
        })
    }

    /// Returns the steal time since `earlier` as a percentage of total CPU time.
    pub fn steal_since(self, earlier: Self) -> f64 {
        let all = self.all.saturating_sub(earlier.all).max(1);
        self.stolen.saturating_sub(earlier.stolen) as f64 * 100.0 / all as f64
    }
}

/// Returns the median round-trip time to an echo thread over loopback.
pub fn echo() -> io::Result<Duration> {
    round_trip(&echo_server()?.to_string(), b"hello", ROUND_TRIPS)
}

/// Starts a thread that echoes one loopback connection, and returns its address.
pub fn echo_server() -> io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    std::thread::spawn(move || {
        let Ok((mut stream, _)) = listener.accept() else {
            return;
        };
        let _ = stream.set_nodelay(true);
        let mut bytes = [0; 64];
        while let Ok(count @ 1..) = stream.read(&mut bytes) {
            if stream.write_all(&bytes[..count]).is_err() {
                return;
            }
        }
    });
    Ok(address)
}

/// Returns the median round-trip time of a `PING` to the Redis server at `address`.
pub fn ping(address: &str) -> io::Result<Duration> {
    round_trip(address, b"PING\r\n", ROUND_TRIPS)
}

/// Returns the median time from sending `message` to receiving a response, over `count` trips.
pub fn round_trip(address: &str, message: &[u8], count: usize) -> io::Result<Duration> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    let mut took = Vec::with_capacity(count);
    let mut answer = [0; 64];
    for _ in 0..count {
        let began = Instant::now();
        stream.write_all(message)?;
        if stream.read(&mut answer)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        took.push(began.elapsed());
    }
    Ok(median_duration(took))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steal_time_is_relative_to_the_interval_between_readings() {
        let read = |stat| CpuTimes::parse(stat).expect("eight figures");
        let earlier = read("cpu  100 0 100 700 0 0 0 100 50 0\ncpu0 1 2 3 4 5 6 7 8 9 0\n");
        let later = read("cpu  200 0 120 770 0 0 0 110 90 0\ncpu0 1 2 3 4 5 6 7 8 9 0\n");
        assert_eq!(later.steal_since(earlier).to_string(), "5");
    }
}
