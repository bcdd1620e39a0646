//! A loop timer that avoids reading the clock on every iteration.

use std::time::{Duration, Instant};

/// Target interval between clock reads.
const APART: Duration = Duration::from_micros(200);
/// Maximum number of iterations between clock reads.
const TURNS_MAX: u64 = 1_024;

/// A timer that counts the iterations of a loop and decides when the loop ends.
#[derive(Debug)]
pub(super) struct LoopTimer {
    duration: Duration,
    began: Instant,
    checked_at: Instant,
    done: u64,
    next_check: u64,
    between: u64,
}

/// The measurements of a finished loop.
#[derive(Clone, Debug, Default)]
pub(super) struct Lap {
    pub(super) turns: u64,
    pub(super) took: Duration,
}

impl LoopTimer {
    pub(super) fn new(duration: Duration) -> Self {
        let now = Instant::now();
        Self {
            duration,
            began: now,
            checked_at: now,
            done: 0,
            next_check: 1,
            between: 1,
        }
    }

    /// Records one iteration. Returns the measurements if the loop should end.
    pub(super) fn turned(&mut self) -> Option<Lap> {
        self.done += 1;
        if self.done < self.next_check {
            return None;
        }
        let now = Instant::now();
        self.between = if now - self.checked_at < APART {
            (self.between * 2).min(TURNS_MAX)
        } else {
            (self.between / 2).max(1)
        };
        self.checked_at = now;
        self.next_check = self.done + self.between;
        let took = now - self.began;
        (took >= self.duration).then_some(Lap {
            turns: self.done,
            took,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loop_runs_for_its_duration_and_counts_iterations() {
        let duration = Duration::from_millis(5);
        let mut timer = LoopTimer::new(duration);
        let mut turns = 0;
        let lap = loop {
            turns += 1;
            if let Some(lap) = timer.turned() {
                break lap;
            }
        };
        assert_eq!(lap.turns, turns);
        assert!(lap.took >= duration);
    }

    #[test]
    fn zero_duration_loop_runs_once() {
        let lap = LoopTimer::new(Duration::ZERO)
            .turned()
            .expect("the loop ends");
        assert_eq!(lap.turns, 1);
    }
}
