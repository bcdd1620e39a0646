//! Faults that last: [delays](super::delays) and [outages](super::outages).
//!
//! **Rounds.** During a disruption, time passes when no task can run. A *round* consists of the
//! passage of time up to the next wakeup, and of the steps that follow. A disruption continues by
//! default, and the search can end it between any two rounds.
//!
//! **Loops.** A ticker causes rounds forever, and must neither hide a distant timeout nor use up
//! the search's budget. A round is *routine* if its set of events has occurred in [`REPEATS_MAX`]
//! earlier rounds. The search does not deviate within a routine round. After such a round, the
//! clock also jumps ahead, so a timer that is `n` ticks away fires within about `log n` rounds.
//! Each round still wakes a retry loop once. The report says that this bound was reached.

use core::hash::{Hash, Hasher as _};
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::DefaultHasher;

use super::delays::Delay;
use super::faults::{DELAY_MAX, DELAY_TIMERS_MAX};
use super::outages::Outage;
use super::{Execution, Stop};
use crate::app::blind_spot;
use crate::app::clock::Clock;

/// Number of equal rounds that the search explores fully.
const REPEATS_MAX: usize = 3;

/// Maximum number of rounds, after which all disruptions end.
pub(super) const ROUNDS_MAX: usize = 64;

/// Maximum number of steps after which a task could continue, since a busy loop starts no round.
const BUSY_STEPS_MAX: usize = 1_024;

/// Maximum length of one jump of the clock.
const JUMP_MAX: Duration = Duration::from_secs(3_600);

/// Maximum length of a jump during an outage, so that timers keep their order with its deadlines.
const OUTAGE_JUMP_MAX: Duration = Duration::from_secs(1);

/// Maximum number of ticks in one jump while spawned tasks exist. An `Interval` catches up on every
/// tick that it has missed, and the model cannot interrupt a spawned task that does so.
const JUMP_TICKS_MAX: u32 = 256;

/// The length that a jump may have in spite of that limit. The fastest ticker then still lets a
/// delay last for more than a minute.
const JUMP_ALWAYS_ALLOWED: Duration = Duration::from_millis(1_500);

pub(super) enum Disruption {
    Delay(Delay),
    Outage(Outage),
}

#[derive(Default)]
pub(super) struct Disruptions {
    /// The disruptions that have not ended, starting with the oldest.
    pub(super) active: Vec<Disruption>,
    rounds: Rounds,
}

/// The rounds since the last time at which there was no disruption.
#[derive(Default)]
struct Rounds {
    count: usize,
    busy_steps: usize,
    elapsed: Duration,
    /// The longest wait after a routine round, which estimates the period of the fastest ticker.
    tick: Duration,
    /// The hashes of the current round's events.
    events: BTreeSet<u64>,
    /// How often each set of events has occurred.
    seen: BTreeMap<BTreeSet<u64>, usize>,
    /// The number of alternatives that remain if the current round is routine.
    kept_alternatives: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RoundKind {
    New,
    Routine,
}

impl Execution {
    pub(in crate::app) fn is_disrupted(&self) -> bool {
        !self.disruptions.borrow().active.is_empty()
    }

    pub(super) fn start_disruption(&self, disruption: Disruption) {
        let mut disruptions = self.disruptions.borrow_mut();
        if disruptions.active.is_empty() {
            disruptions.rounds = Rounds::default();
        }
        disruptions.rounds.kept_alternatives = self.chooser.borrow().alternatives.len();
        disruptions.active.push(disruption);
    }

    /// Adds an event to the current round, if there is one.
    pub(super) fn note_round_event(&self, event: impl Hash) {
        if self.is_disrupted() {
            let mut hasher = DefaultHasher::new();
            event.hash(&mut hasher);
            self.disruptions
                .borrow_mut()
                .rounds
                .events
                .insert(hasher.finish());
        }
    }

    /// Counts the steps of a task that can continue, and ends the disruptions after too many.
    pub(in crate::app) fn count_busy_steps(&self, steps: usize) {
        if !self.is_disrupted() {
            return;
        }

        self.disruptions.borrow_mut().rounds.busy_steps += steps;
        if self.disruptions.borrow().rounds.busy_steps > BUSY_STEPS_MAX {
            self.note_blind_spot(blind_spot::LONG_DISRUPTION);
            self.end_disruptions();
        }
    }

    /// Handles a state in which no task can run: ends a disruption, or starts the next round.
    pub(super) fn on_disrupted_stall(&self) {
        let previous = self.end_round();
        let is_exhausted = self.disruptions.borrow().rounds.count >= ROUNDS_MAX;
        if is_exhausted {
            self.note_blind_spot(blind_spot::LONG_DISRUPTION);
        }

        // Shorter executions end the disruption before the routine rounds, and explore what
        // follows.
        if is_exhausted && previous == RoundKind::Routine {
            self.chooser.borrow_mut().stop_collecting();
        }

        let has_work = self.must_continue() || self.clock.alive_tasks() > 0;
        let has_timer = self.may_have_timer() || self.until_outage_deadline().is_some();
        if is_exhausted || !has_work || !has_timer {
            return self.end_disruptions();
        }

        // The end of a disruption is discarded only between two routine rounds.
        self.keep_alternatives();
        if !self.may_end_disruption(|_| true) {
            if previous == RoundKind::New {
                self.keep_alternatives();
            }
            self.start_round(previous);
        }
    }

    /// Classifies the round that has just ended, and discards its alternatives if it was routine.
    fn end_round(&self) -> RoundKind {
        let mut disruptions = self.disruptions.borrow_mut();
        let rounds = &mut disruptions.rounds;
        let occurrences = rounds
            .seen
            .entry(core::mem::take(&mut rounds.events))
            .or_default();
        *occurrences += 1;
        if *occurrences <= REPEATS_MAX {
            return RoundKind::New;
        }

        self.chooser
            .borrow_mut()
            .alternatives
            .truncate(rounds.kept_alternatives);
        self.note_blind_spot(blind_spot::LONG_DISRUPTION);
        RoundKind::Routine
    }

    fn keep_alternatives(&self) {
        let count = self.chooser.borrow().alternatives.len();
        self.disruptions.borrow_mut().rounds.kept_alternatives = count;
    }

    /// Lets time pass until a task is woken, or until an outage reaches its next deadline.
    pub(super) fn start_round(&self, previous: RoundKind) {
        let start = self.now();
        let deadline = self.until_outage_deadline();
        let was_ready: Vec<_> = self
            .task_ids()
            .filter(|&task| self.is_ready(task))
            .collect();

        if self.clock.alive_tasks() > 0 && !Clock::can_watch_spawned_timers() {
            self.note_blind_spot(blind_spot::HIDDEN_TIMERS);
        }

        let advance = || self.advance_clock(deadline.unwrap_or(DELAY_MAX), DELAY_TIMERS_MAX);
        let has_woken = self.clock.watch_spawned_timers(advance);
        if !has_woken && deadline.is_none() {
            // Another execution has ended the delay before this round, or has never started it.
            return self.stop(Stop::Redundant);
        }

        // Without slow tasks, a scenario may rely on the order of its timers.
        if previous == RoundKind::Routine && self.setup.model.has_slow_tasks() {
            self.skip_ticks(self.now().since(start));
        }

        let mut disruptions = self.disruptions.borrow_mut();
        disruptions.rounds.count += 1;
        disruptions.rounds.elapsed += self.now().since(start);
        drop(disruptions);

        self.update_outages();
        for task in self.task_ids() {
            if self.is_ready(task) && !was_ready.contains(&task) {
                self.note_round_event(task);
            }
        }

        // A slow task can race with the tasks that the timer has woken.
        self.may_end_disruption(|disruption| matches!(disruption, Disruption::Delay(_)));
    }

    /// Doubles the duration of the disruptions. `wait` is the time that this round has taken so
    /// far.
    fn skip_ticks(&self, wait: Duration) {
        let mut disruptions = self.disruptions.borrow_mut();
        let rounds = &mut disruptions.rounds;
        rounds.tick = rounds.tick.max(wait);
        let mut jump = rounds.elapsed.min(JUMP_MAX);
        if self.clock.alive_tasks() > 0 {
            jump = jump.min(JUMP_ALWAYS_ALLOWED.max(rounds.tick * JUMP_TICKS_MAX));
        }
        drop(disruptions);

        if let Some(deadline) = self.until_outage_deadline() {
            jump = jump.min(deadline).min(OUTAGE_JUMP_MAX);
        }
        self.jump_clock(jump);
    }

    /// Lets the search end one of the eligible disruptions. Returns `true` if it does.
    fn may_end_disruption(&self, is_eligible: impl Fn(&Disruption) -> bool) -> bool {
        let indices: Vec<_> = (0..=u8::MAX)
            .zip(&self.disruptions.borrow().active)
            .filter_map(|(index, disruption)| is_eligible(disruption).then_some(index))
            .collect();
        let ended = self.chooser.borrow_mut().end(&indices);
        ended.map(|index| self.end_disruption(index)).is_some()
    }

    fn end_disruptions(&self) {
        let count = self.disruptions.borrow().active.len();
        for index in (0..count).rev() {
            self.end_disruption(index);
        }
    }

    pub(super) fn end_disruption(&self, index: usize) {
        let disruption = self.disruptions.borrow_mut().active.remove(index);
        match disruption {
            Disruption::Delay(delay) => self.end_delay(delay),
            Disruption::Outage(outage) => self.end_outage(&outage),
        }
        self.settle();
    }
}
