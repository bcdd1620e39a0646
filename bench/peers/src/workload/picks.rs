//! The sequence of locks that a client acquires. It is generated from a seed before timing starts,
//! and then repeated.

use crate::peer::Mode;

/// Length of each client's sequence.
const DRAWN: usize = 1 << 16;

/// A lock, and the mode in which to take it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Pick {
    pub(super) lock: usize,
    pub(super) mode: Mode,
}

/// The distribution from which a client draws its locks and lock modes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mix {
    pub(super) locks: usize,
    /// The exponent of the Zipf distribution. It has no effect if there is only one lock.
    pub(super) skew: f64,
    /// Percentage of writes.
    pub(super) writes: u32,
}

impl Mix {
    /// Generates a client's sequence deterministically from `seed`.
    pub(super) fn draw(self, seed: u64) -> Vec<Pick> {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut sums = Vec::with_capacity(self.locks);
        let mut sum = 0.0;
        for rank in 1..=self.locks {
            sum += (rank as f64).powf(-self.skew);
            sums.push(sum);
        }
        let mut draw = || {
            let at = random.f64() * sum;
            let lock = sums.partition_point(|&sum| sum <= at).min(self.locks - 1);
            let mode = if random.u32(0..100) < self.writes {
                Mode::Write
            } else {
                Mode::Read
            };
            Pick { lock, mode }
        };
        (0..DRAWN).map(|_| draw()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIX: Mix = Mix {
        locks: 1_000,
        skew: 0.99,
        writes: 5,
    };

    fn share(picks: &[Pick], it_is: impl Fn(&Pick) -> bool) -> f64 {
        picks.iter().filter(|pick| it_is(pick)).count() as f64 / picks.len() as f64
    }

    #[test]
    fn picks_are_in_range_and_follow_zipf() {
        let picks = MIX.draw(7);
        assert!(picks.iter().all(|pick| pick.lock < 1_000));
        // The expected share is 1 / sum(rank^-0.99) over 1,000 ranks.
        let first = share(&picks, |pick| pick.lock == 0);
        assert!((0.12..0.15).contains(&first), "{first}");
    }

    #[test]
    fn five_percent_of_picks_are_writes() {
        let writes = share(&MIX.draw(7), |pick| pick.mode == Mode::Write);
        assert!((0.04..0.06).contains(&writes), "{writes}");
    }

    #[test]
    fn picks_are_determined_by_the_seed() {
        assert_eq!(MIX.draw(1), MIX.draw(1));
        assert_ne!(MIX.draw(1), MIX.draw(2));
    }
}
