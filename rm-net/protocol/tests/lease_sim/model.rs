//! The simulated environment: seeds, clocks and connections. Times are true time in nanoseconds,
//! except for [`Time`] values, which a process reads from its own clock.

use std::collections::VecDeque;
use std::ops::Range;

use rm_core::testing::random::Random;
use rm_core::time::Time;
use rm_protocol::session::packet::Body;

/// A millisecond.
pub(crate) const MS: u64 = 1_000_000;

/// The default number of seeds.
pub(crate) const SEEDS: u64 = 200;

/// Returns the seeds to run. `RM_SEED` selects a single seed, and `RM_SEEDS` sets the number of
/// seeds, which defaults to [`SEEDS`].
pub(crate) fn seeds() -> Range<u64> {
    let number = |name| {
        let value = std::env::var(name).ok()?;
        Some(
            value
                .parse()
                .unwrap_or_else(|_| panic!("{name} is not a number: {value}")),
        )
    };
    match number("RM_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("RM_SEEDS").unwrap_or(SEEDS),
    }
}

/// A simulated process with its own clock and pauses.
pub(crate) struct Process {
    /// The clock's reading at true time zero.
    offset: u64,
    /// The clock's rate relative to true time, in millionths.
    rate: u64,
    /// The time until which the process is paused.
    pub(crate) paused_until: u64,
    /// The delay with which the process's timers fire.
    pub(crate) lateness: u64,
    /// The total time for which the clock has been stopped, including the current pause.
    stopped: u64,
    /// The clock's running time when it last stopped. The clock never shows less than this.
    frozen: u64,
}

/// The behavior of a clock while its process is paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InPause {
    Runs,
    Stops,
}

impl Process {
    pub(crate) fn new(random: &mut Random) -> Self {
        let rate = match random.below(4) {
            0 => 980_000,
            1 => 1_020_000,
            _ => 980_000 + random.below(40_001),
        };
        Self {
            offset: random.below(1 << 50),
            rate,
            paused_until: 0,
            lateness: random.below(30) * MS,
            stopped: 0,
            frozen: 0,
        }
    }

    /// Returns the clock's reading at the true time `at`, which must not precede the last pause.
    pub(crate) fn local(&self, at: u64) -> Time {
        let run = at.saturating_sub(self.stopped).max(self.frozen);
        Time::from_nanos(self.offset + scale(run, self.rate, 1_000_000))
    }

    /// Returns a true time at which the clock shows at least `local`.
    pub(crate) fn true_time(&self, local: Time) -> u64 {
        let run = local.as_nanos().saturating_sub(self.offset);
        scale(run, 1_000_000, self.rate) + 1 + self.stopped
    }

    /// Pauses the process for `duration`, unless it is paused already.
    pub(crate) fn pause(&mut self, now: u64, duration: u64, clock: InPause) {
        if now < self.paused_until {
            return;
        }
        self.paused_until = now + duration;
        if clock == InPause::Stops {
            self.frozen = now - self.stopped;
            self.stopped += duration;
        }
    }
}

fn scale(value: u64, numerator: u64, denominator: u64) -> u64 {
    (u128::from(value) * u128::from(numerator) / u128::from(denominator)) as u64
}

/// One direction of a connection.
#[derive(Default)]
pub(crate) struct Pipe {
    pub(crate) packets: VecDeque<(u64, Body)>,
    cut: bool,
    /// Whether packets are never delayed by seconds.
    pub(crate) is_prompt: bool,
    /// Whether renewals and their answers may overtake earlier packets.
    pub(crate) overtakes: bool,
    /// The time before which no packet is delivered.
    stalled_until: u64,
    /// The time at which the reader notices that the connection has ended.
    pub(crate) end_at: Option<u64>,
}

impl Pipe {
    pub(crate) fn send(&mut self, now: u64, body: Body, random: &mut Random) {
        if self.cut {
            return;
        }
        let delay = if random.one_in(20) && !self.is_prompt {
            random.below(3_000) * MS
        } else {
            random.below(50) * MS
        };
        let mut place = self.packets.len();
        if self.overtakes && body.is_renewal() {
            let earlier = self.packets.iter().rev();
            place -= earlier
                .take_while(|(_, it)| it.yields_to_renewals())
                .count();
        }
        let last = place.checked_sub(1).map_or(0, |last| self.packets[last].0);
        let at = (now + delay).max(last).max(self.stalled_until);
        self.packets.insert(place, (at, body));
    }

    /// Drops all queued and future packets.
    pub(crate) fn cut(&mut self) {
        self.cut = true;
        self.packets.clear();
    }

    /// Delays all packets until `until` without dropping any.
    pub(crate) fn stall(&mut self, until: u64) {
        self.stalled_until = until;
        for (at, _) in &mut self.packets {
            *at = until.max(*at);
        }
    }

    /// Returns the time at which the reader next receives a packet or notices a disconnect.
    pub(crate) fn next_at(&self) -> Option<u64> {
        let packet = self.packets.front().map(|&(at, _)| at);
        packet.or(self.end_at)
    }
}

/// A connection, which carries one session of the debtor.
#[derive(Default)]
pub(crate) struct Connection {
    pub(crate) up: Pipe,
    pub(crate) down: Pipe,
}
