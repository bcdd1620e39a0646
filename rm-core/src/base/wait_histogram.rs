//! A histogram of how long requests waited until they were granted.

use core::time::Duration;

/// A histogram of waiting times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Waits {
    counts: [u64; Self::BOUNDS.len() + 1],
    sum: Duration,
}

impl Waits {
    /// The inclusive upper bound of each bucket. An additional last bucket counts all longer waits.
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

    /// Creates a histogram from bucket counts and the total waiting time.
    pub(crate) const fn new(counts: [u64; Self::BOUNDS.len() + 1], sum: Duration) -> Self {
        Self { counts, sum }
    }

    /// Returns the index of the bucket that counts a wait.
    pub(crate) fn bucket_of(waited: Duration) -> usize {
        Self::BOUNDS.partition_point(|bound| *bound < waited)
    }

    /// Records one wait.
    pub(crate) fn add(&mut self, waited: Duration) {
        self.counts[Self::bucket_of(waited)] += 1;
        self.sum = self.sum.saturating_add(waited);
    }

    /// Returns the count of each bucket. There is one more bucket than there are bounds.
    #[must_use]
    pub const fn counts(&self) -> &[u64] {
        &self.counts
    }

    /// Returns the total waiting time.
    #[must_use]
    pub const fn sum(&self) -> Duration {
        self.sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_bounds_are_inclusive() {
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
