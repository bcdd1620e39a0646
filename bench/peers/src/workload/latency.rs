//! The distribution of acquire latencies.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Number of significant bits that are kept of each latency, for an error below 1%.
const PRECISION_BITS: u32 = 8;

/// A histogram of the times from request to grant: the count for each latency in nanoseconds.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Latencies(BTreeMap<u64, u64>);

impl Latencies {
    pub(crate) fn record(&mut self, latency: Duration) {
        let nanos = latency.as_nanos() as u64;
        let dropped = (u64::BITS - nanos.leading_zeros()).saturating_sub(PRECISION_BITS);
        *self.0.entry(nanos >> dropped << dropped).or_default() += 1;
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (&nanos, count) in &other.0 {
            *self.0.entry(nanos).or_default() += count;
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.values().sum()
    }

    /// Returns a nearest-rank percentile in nanoseconds, or `None` if no latency was recorded.
    pub(crate) fn percentile(&self, percent: u8) -> Option<f64> {
        let rank = (self.count() * u64::from(percent)).div_ceil(100);
        let mut seen = 0;
        self.0.iter().find_map(|(&nanos, count)| {
            seen += count;
            (seen >= rank).then_some(nanos as f64)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_include_latencies_from_another_process() {
        let (mut local, mut remote) = (Latencies::default(), Latencies::default());
        for nanos in 1..=50 {
            local.record(Duration::from_nanos(nanos));
            remote.record(Duration::from_nanos(50 + nanos));
        }
        local.merge(&serde_json::from_value(serde_json::json!(remote)).expect("valid JSON"));
        assert_eq!(
            [50, 99].map(|it| local.percentile(it)),
            [Some(50.0), Some(99.0)]
        );
    }
}
