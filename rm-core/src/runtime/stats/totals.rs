//! The counters of a domain, for people and metrics.

use core::time::Duration;

use super::hot_keys::Moved;
use crate::effect::{Effect, Effects};
use crate::error::LostReason;
use crate::message::{Message, Unclaimed};
use crate::policy::{Decision, Decisions};
use crate::resource::ResourceType;
use crate::sync::{AtomicU64, Ordering};
use crate::wait_histogram::Waits;

/// Sums over all resources of a domain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Totals {
    /// Resources with any state.
    pub resources: u64,
    /// Local holds.
    pub holds: u64,
    /// Requests that wait here.
    pub waiting: u64,
    /// Loans to debtors.
    pub loans: u64,
    /// Local requests since the start that were served out of the cache: without a message or a wait.
    pub cached_acquires: u64,
    /// Local requests since the start that were not.
    pub asked_acquires: u64,
    /// The number of times since the start that credit went home because there was no room for more.
    pub evictions: u64,
    /// The number of times since the start that credit went home because it had not been used for long.
    pub idle_returns: u64,
    /// Messages since the start of a type that is not registered here, and that were dropped for it.
    pub unknown: u64,
    /// The decisions of the policies since the start.
    pub decisions: Decisions,
    /// Holds of this node that were lost since the start, by cause.
    pub losses: Losses,
    /// Claims of debtors since the start that this node confirmed as a new root.
    pub claims_confirmed: u64,
    /// Claims of debtors since the start that it did not confirm: those credits were lost.
    pub claims_refused: u64,
    /// Grants since the start that were sent to debtors.
    pub grants: u64,
    /// Recalls since the start that were sent to debtors.
    pub recalls_sent: u64,
    /// Recalls since the start that came from creditors.
    pub recalls_received: u64,
    /// Looks for deadlocks since the start that were sent to peers.
    pub looks: u64,
    /// Local requests since the start that were denied as the youngest in a deadlock of transactions.
    pub deadlocks: u64,
    /// The age of the oldest local hold; zero where there is none. Those who hold by the gate are one hold, as old as the
    /// gate has been open.
    pub oldest_hold: Duration,
    /// The time that the oldest request has waited that waits here; zero where none does.
    pub oldest_wait: Duration,
}

impl Totals {
    pub(in crate::runtime) fn add(&mut self, other: &Self) {
        self.resources += other.resources;
        self.holds += other.holds;
        self.waiting += other.waiting;
        self.loans += other.loans;
        self.cached_acquires += other.cached_acquires;
        self.asked_acquires += other.asked_acquires;
        self.evictions += other.evictions;
        self.idle_returns += other.idle_returns;
        self.unknown += other.unknown;
        self.claims_confirmed += other.claims_confirmed;
        self.claims_refused += other.claims_refused;
        self.grants += other.grants;
        self.recalls_sent += other.recalls_sent;
        self.recalls_received += other.recalls_received;
        self.looks += other.looks;
        self.deadlocks += other.deadlocks;
        self.oldest_hold = self.oldest_hold.max(other.oldest_hold);
        self.oldest_wait = self.oldest_wait.max(other.oldest_wait);
        for decision in Decision::ALL {
            self.decisions
                .add(decision, other.decisions.count(decision));
        }
        for why in LostReason::ALL {
            self.losses.0[why as usize] += other.losses.count(why);
        }
    }
}

/// The numbers of lost holds, by cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Losses([u64; LostReason::ALL.len()]);

impl Losses {
    /// The number of holds that were lost for that cause.
    #[must_use]
    pub const fn count(&self, why: LostReason) -> u64 {
        if matches!(why, LostReason::Inherited) {
            return 0;
        }
        self.0[why as usize]
    }
}

/// The counters of decisions and losses of a domain's owners since the start.
#[derive(Debug, Default)]
pub(in crate::runtime) struct DomainCounters {
    decided: [AtomicU64; Decision::ALL.len()],
    lost: [AtomicU64; LostReason::ALL.len()],
    claims_confirmed: AtomicU64,
    claims_refused: AtomicU64,
    grants: AtomicU64,
    recalls_sent: AtomicU64,
    recalls_received: AtomicU64,
    looks: AtomicU64,
    deadlocks: AtomicU64,
    /// Grants that were waited for, by how long, and the nanoseconds of all of them.
    waits: [AtomicU64; Waits::BOUNDS.len() + 1],
    waited: AtomicU64,
}

impl DomainCounters {
    /// Counts what the effects of one input tell, and says what of it moves credit. They stay, but for what is
    /// to be counted.
    pub(in crate::runtime) fn count<T: ResourceType>(&self, fx: &mut Effects<T>) -> Moved {
        let mut moved = Moved::default();
        if let Some(counts) = fx.take_counts() {
            for (decision, count) in counts.decisions() {
                add(&self.decided[decision as usize], count);
            }
            self.count_waits(counts.waits());
        }
        for effect in fx.as_slice() {
            match effect {
                Effect::Lost { why, .. } => add(&self.lost[*why as usize], 1),
                Effect::Send { message, .. } => match message {
                    Message::Grant(_) => moved.grants += 1,
                    Message::Claimed(_) => add(&self.claims_confirmed, 1),
                    Message::Unclaimed {
                        why: Unclaimed::Refused,
                        ..
                    } => add(&self.claims_refused, 1),
                    Message::Recall { steps, .. } if !steps.is_empty() => {
                        moved.recalls += 1;
                        add(&self.recalls_sent, 1);
                    }
                    _ => {}
                },
                Effect::Deny { .. }
                | Effect::Grant { .. }
                | Effect::Leaving
                | Effect::Wanted { .. } => {}
            }
        }
        if moved.grants > 0 {
            add(&self.grants, moved.grants);
        }
        moved
    }

    /// A want was granted as it came, with the policy's extra or without.
    pub(in crate::runtime) fn count_grant(&self, has_extra: bool) {
        add(&self.grants, 1);
        add(
            &self.decided[Decision::ExtraGranted as usize],
            has_extra.into(),
        );
    }

    fn count_waits(&self, waits: &Waits) {
        if *waits == Waits::default() {
            return;
        }
        for (count, more) in self.waits.iter().zip(waits.counts()) {
            if *more > 0 {
                add(count, *more);
            }
        }
        add(&self.waited, waits.sum().as_nanos() as u64);
    }

    /// The waits of debtors for what they were granted. Those that did not wait are in the first bucket.
    pub(in crate::runtime) fn waits(&self) -> Waits {
        let mut counts = self.waits.each_ref().map(read);
        let waited: u64 = counts.iter().sum();
        // Both move while they are read.
        counts[0] += read(&self.grants).saturating_sub(waited);
        Waits::new(counts, Duration::from_nanos(read(&self.waited)))
    }

    /// So many looks for deadlocks were sent.
    pub(in crate::runtime) fn count_looks(&self, sent: u64) {
        add(&self.looks, sent);
    }

    /// A request was denied that was in a deadlock of transactions.
    pub(in crate::runtime) fn count_victim(&self) {
        add(&self.deadlocks, 1);
    }

    /// A recall has come.
    pub(in crate::runtime) fn count_recall(&self) {
        add(&self.recalls_received, 1);
    }

    /// The totals with these counters filled in, and nothing else.
    pub(in crate::runtime) fn totals(&self) -> Totals {
        let mut decisions = Decisions::default();
        for decision in Decision::ALL {
            decisions.add(decision, read(&self.decided[decision as usize]));
        }
        Totals {
            decisions,
            losses: Losses(LostReason::ALL.map(|why| read(&self.lost[why as usize]))),
            claims_confirmed: read(&self.claims_confirmed),
            claims_refused: read(&self.claims_refused),
            grants: read(&self.grants),
            recalls_sent: read(&self.recalls_sent),
            recalls_received: read(&self.recalls_received),
            looks: read(&self.looks),
            deadlocks: read(&self.deadlocks),
            ..Totals::default()
        }
    }
}

fn add(count: &AtomicU64, more: u64) {
    // Relaxed: a count for people.
    count.fetch_add(more, Ordering::Relaxed);
}

fn read(count: &AtomicU64) -> u64 {
    // Relaxed: a count for people.
    count.load(Ordering::Relaxed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cause_of_a_loss_has_its_own_number_and_name() {
        for (index, why) in LostReason::ALL.into_iter().enumerate() {
            assert_eq!(why as usize, index);
            let same = LostReason::ALL
                .iter()
                .filter(|other| other.name() == why.name());
            assert_eq!(same.count(), 1);
        }
    }
}
