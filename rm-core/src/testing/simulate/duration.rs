//! Random durations for message delays, hold times and think times.

use core::time::Duration;

use crate::testing::random::Random;
use crate::time::saturating_nanos;

/// A distribution of durations, which is sampled on each use. A [`Duration`] converts into a
/// constant distribution.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DurationRange {
    least: u64,
    most: u64,
    shape: Shape,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    Even,
    HeavyTail,
}

impl DurationRange {
    /// A constant duration of zero.
    pub const NONE: Self = Self::nanos(0, 0, Shape::Even);

    /// Returns a uniform distribution between `least` and `most`.
    #[must_use]
    pub const fn between(least: Duration, most: Duration) -> Self {
        Self::nanos(saturating_nanos(least), saturating_nanos(most), Shape::Even)
    }

    /// Returns a heavy-tailed distribution that starts at `least` and is capped at `most`. Each
    /// doubling of the duration halves its probability.
    #[must_use]
    pub const fn heavy_tail(least: Duration, most: Duration) -> Self {
        Self::nanos(
            saturating_nanos(least),
            saturating_nanos(most),
            Shape::HeavyTail,
        )
    }

    const fn nanos(least: u64, most: u64, shape: Shape) -> Self {
        Self { least, most, shape }
    }

    /// Returns the maximum duration, in nanoseconds.
    pub(super) const fn most(self) -> u64 {
        if self.most > self.least {
            self.most
        } else {
            self.least
        }
    }

    /// Samples a duration, in nanoseconds.
    pub(super) const fn draw(self, random: &mut Random) -> u64 {
        match self.shape {
            Shape::Even => {
                let width = self.most() - self.least;
                self.least + random.below(width.saturating_add(1))
            }
            Shape::HeavyTail => {
                let doublings = random.next_u64().trailing_zeros();
                let scale = match self.least.checked_shl(doublings) {
                    Some(scale) if scale >> doublings == self.least => scale,
                    Some(_) | None => self.most(),
                };
                let duration = scale.saturating_add(random.below(scale));
                if duration < self.most() {
                    duration
                } else {
                    self.most()
                }
            }
        }
    }
}

impl From<Duration> for DurationRange {
    fn from(length: Duration) -> Self {
        Self::between(length, length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn every_distribution_stays_within_its_bounds() {
        let mut random = Random::new(1);
        let spans = [
            DurationRange::NONE,
            MS.into(),
            DurationRange::between(MS, 3 * MS),
            DurationRange::heavy_tail(MS, 500 * MS),
            DurationRange::heavy_tail(MS, Duration::MAX),
        ];
        for duration in spans {
            for _ in 0..1_000 {
                let drawn = duration.draw(&mut random);
                assert!((duration.least..=duration.most()).contains(&drawn));
            }
        }
    }

    #[test]
    fn a_heavy_tail_is_mostly_short_and_sometimes_very_long() {
        let mut random = Random::new(1);
        let duration = DurationRange::heavy_tail(MS, 1_000 * MS);
        let drawn: Vec<u64> = (0..10_000).map(|_| duration.draw(&mut random)).collect();
        let longer = |times: u64| {
            drawn
                .iter()
                .filter(|&&duration| duration > times * 1_000_000)
                .count()
        };
        assert!(longer(4) < 3_000 && longer(100) > 20);
    }
}
