//! The simulated wall clocks, which are skewed and may jump.

use crate::testing::random::Random;
use crate::time::Time;
use crate::timestamp::Clocks;

/// The initial reading of a correct wall clock. It is large so that a clock can run behind without
/// underflowing.
const CLOCK_START: u64 = 1 << 60;

/// How wrong the wall clocks are. All fields are in nanoseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ClockFaults {
    /// Maximum constant offset in either direction.
    pub(super) skew: u64,
    /// The interval between jumps, and the maximum further offset that a jump causes.
    pub(super) jumps: Option<(u64, u64)>,
}

/// The wall clock of one node.
#[derive(Clone, Copy, Debug)]
pub(super) struct WallClock {
    /// The reading at time zero, without jumps.
    start: u64,
}

impl WallClock {
    pub(super) fn new(faults: ClockFaults, random: &mut Random) -> Self {
        let start = CLOCK_START - faults.skew + random.below(2 * faults.skew + 1);
        Self { start }
    }

    /// Reads the clocks at the simulated time `now`. `seed` differs for each node and each run.
    pub(super) fn read(self, faults: ClockFaults, seed: u64, now: u64) -> Clocks {
        let mut wall = self.start.saturating_add(now);
        if let Some((every, most)) = faults.jumps {
            let mut random = Random::new(Random::new(seed).next_u64() ^ (now / every));
            // The clock is correct in half of the intervals.
            if random.one_in(2) {
                let most = most.min(CLOCK_START / 2);
                wall = wall
                    .saturating_add(random.below(2 * most + 1))
                    .saturating_sub(most);
            }
        }
        Clocks {
            wall: Time::from_nanos(wall),
            monotonic: Time::from_nanos(now),
        }
    }
}
