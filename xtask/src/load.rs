//! CPU utilization over an interval, as reported by Linux. Idle time shows where a run could be
//! shortened.

use std::fs;

/// Cumulative CPU time since boot, in ticks.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Load {
    idle: u64,
    all: u64,
}

impl Load {
    /// Returns the current counters, or `None` if they are unavailable.
    pub(crate) fn now() -> Option<Self> {
        Self::parse(&fs::read_to_string("/proc/stat").ok()?)
    }

    /// Parses the first line of `/proc/stat`, which has the total ticks by state: user, nice,
    /// system, idle, iowait and others.
    fn parse(text: &str) -> Option<Self> {
        let ticks = text.lines().next()?.strip_prefix("cpu ")?;
        let ticks: Vec<u64> = ticks
            .split_whitespace()
            .take(8)
            .map(str::parse)
            .collect::<Result<_, _>>()
            .ok()?;
        let idle = ticks.get(3)? + ticks.get(4)?;
        let all = ticks.iter().sum();
        Some(Self { idle, all })
    }

    /// Returns the CPU utilization since `then`, in percent.
    pub(crate) fn busy_since(self, then: Self) -> u64 {
        let all = self.all.saturating_sub(then.all).max(1);
        let idle = self.idle.saturating_sub(then.idle).min(all);
        100 * (all - idle) / all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn iowait_counts_as_idle() {
        let load = |text| Load::parse(text).expect("the input is valid");
        let before = load("cpu  10 0 10 100 0 0 0 0 0 0\ncpu0 1 2 3 4");
        let after = load("cpu  30 10 20 130 20 10 0 0 0 0\n");
        assert_eq!(after.busy_since(before), 50);
        assert_eq!(Load::parse("something else"), None);
    }
}
