//! A histogram of waits: how long requests waited until they were granted, in buckets, and their sum.

use core::time::Duration;

/// A histogram of waits, by their length.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Waits {
    counts: [u64; Self::BOUNDS.len() + 1],
    sum: Duration,
}

impl Waits {
    /// The longest wait of each bucket but the last, which has all that are longer.
    pub const BOUNDS: [Duration; 12] = [
        Duration::from_micros(100),
        Duration::from_millis(1),
        Duration::from_millis(10),
        Duration::from_millis(100),
        Duration::from_millis(500),
        Duration::from_secs(1),
        Duration::from_secs(5),
        Duration::from_secs(10),
        Duration::from_secs(30),
        Duration::from_secs(60),
        Duration::from_secs(300),
        Duration::from_secs(3_600),
    ];

    /// Makes a histogram of those counts, and of how long all requests waited together.
    pub(crate) const fn new(counts: [u64; Self::BOUNDS.len() + 1], sum: Duration) -> Self {
        Self { counts, sum }
    }

    /// One more.
    pub(crate) fn add(&mut self, waited: Duration) {
        let bucket = Self::BOUNDS.partition_point(|bound| *bound < waited);
        self.counts[bucket] += 1;
        self.sum = self.sum.saturating_add(waited);
    }

    /// The number of waits in each bucket: there is one bucket more than there are bounds.
    #[must_use]
    pub const fn counts(&self) -> &[u64] {
        &self.counts
    }

    /// The sum of all waits.
    #[must_use]
    pub const fn sum(&self) -> Duration {
        self.sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_as_long_as_a_bound_is_in_its_bucket_and_a_longer_one_in_the_next() {
        let mut waits = Waits::default();
        waits.add(Duration::ZERO);
        waits.add(Waits::BOUNDS[1]);
        waits.add(Waits::BOUNDS[1] + Duration::from_nanos(1));
        waits.add(Duration::MAX);
        assert_eq!(waits.counts()[..3], [1, 1, 1]);
        assert_eq!(waits.counts().last(), Some(&1));
        assert_eq!(waits.sum(), Duration::MAX);
    }
}
