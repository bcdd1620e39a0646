//! A domain's counters, for diagnostics and metrics.

use core::time::Duration;

use super::hot_keys::Moved;
use crate::error::LostReason;
use crate::message::{Message, Unclaimed};
use crate::owner::effect::{Effect, Effects};
use crate::policy::{Decision, Decisions};
use crate::resource::ResourceType;
use crate::sync::{AtomicU64, Ordering};
use crate::wait_histogram::Waits;

/// Totals over all resources of a domain. Event counts are cumulative since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Totals {
    /// The number of resources that have state on this node.
    pub resources: u64,
    /// The number of local holds.
    pub holds: u64,
    /// The number of requests waiting at this node, without the standbys and watchers of roles and
    /// groups.
    pub waiting: u64,
    /// The number of loans to debtors.
    pub loans: u64,
    /// The number of local requests served from the cache, without a message or a wait.
    pub cached_acquires: u64,
    /// The number of local requests that missed the cache.
    pub asked_acquires: u64,
    /// The number of times that credit was returned because the cache was full.
    pub evictions: u64,
    /// The number of times that credit was returned because it had been idle for too long.
    pub idle_returns: u64,
    /// The number of messages dropped because their resource type is not registered on this node.
    pub unknown: u64,
    /// Counts of the decisions made by lending policies.
    pub decisions: Decisions,
    /// Counts of this node's lost holds, by cause.
    pub losses: Losses,
    /// The number of debtors' claims that this node confirmed as a new root.
    pub claims_confirmed: u64,
    /// The number of debtors' claims that this node refused. The debtors lost that credit.
    pub claims_refused: u64,
    /// The number of grants sent to debtors.
    pub grants: u64,
    /// The number of recalls sent to debtors.
    pub recalls_sent: u64,
    /// The number of recalls received from creditors.
    pub recalls_received: u64,
    /// The number of deadlock probes sent to peers.
    pub looks: u64,
    /// The number of local requests denied because their lock transaction was the youngest in a
    /// deadlock.
    pub deadlocks: u64,
    /// The age of the oldest local hold, or zero if there is none. All fast-path holders of a
    /// resource count as one hold, which starts when the fast path is opened.
    pub oldest_hold: Duration,
    /// How long the oldest of the [`waiting`](Self::waiting) requests has waited, or zero if there is none.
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

/// Counts of lost holds, by cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Losses([u64; LostReason::ALL.len()]);

impl Losses {
    /// Returns the number of holds that were lost for the given reason.
    #[must_use]
    pub const fn count(&self, why: LostReason) -> u64 {
        // `LostReason::ALL` omits this reason, so it has no counter.
        if matches!(why, LostReason::Inherited) {
            return 0;
        }

        self.0[why as usize]
    }
}

/// Cumulative counters for policy decisions, lost holds and messages across all resources of a
/// domain.
#[derive(Debug, Default)]
pub(in crate::runtime) struct DomainCounters {
    decided: [AtomicU64; Decision::ALL.len()],
    lost: [AtomicU64; LostReason::ALL.len()],
    claims_confirmed: AtomicU64,
    claims_refused: AtomicU64,
    grants: AtomicU64,
    recalls_sent: AtomicU64,
    recalls_received: AtomicU64,
    probes: AtomicU64,
    deadlocks: AtomicU64,
    /// A histogram of the wait times of requests that were not granted immediately. The `waited`
    /// field is the sum of those times in nanoseconds.
    waits: [AtomicU64; Waits::BOUNDS.len() + 1],
    waited: AtomicU64,
}

impl DomainCounters {
    /// Updates the counters from the actions in `fx`, and returns the number of credit transfers
    /// among them. Removes the pending statistics from `fx` but leaves the actions.
    pub(crate) fn count<T: ResourceType>(&self, fx: &mut Effects<T>) -> Moved {
        for (decision, count) in fx.take_decisions() {
            add(&self.decided[decision as usize], count);
        }

        if let Some(wait) = fx.take_first_wait() {
            add(&self.waits[Waits::bucket_of(wait)], 1);
            add(&self.waited, wait.as_nanos() as u64);
        }
        if let Some(counts) = fx.take_other_counts() {
            self.count_waits(counts.waits());
        }

        let mut moved = Moved::default();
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

    /// Counts a debtor's request that was granted on arrival. `has_extra` is `true` if the lending
    /// policy granted more credit than was requested.
    pub(crate) fn count_grant(&self, has_extra: bool) {
        add(&self.grants, 1);
        add(
            &self.decided[Decision::ExtraGranted as usize],
            has_extra.into(),
        );
    }

    /// Adds `waits` to the histogram of wait times.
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

    /// Returns the histogram of how long debtors waited for grants. Immediate grants are in the
    /// first bucket.
    pub(crate) fn waits(&self) -> Waits {
        let mut counts = self.waits.each_ref().map(read);
        let delayed_grants: u64 = counts.iter().sum();

        // Saturate, because the grant counter and the histogram can change while they are being
        // read.
        counts[0] += read(&self.grants).saturating_sub(delayed_grants);
        Waits::new(counts, Duration::from_nanos(read(&self.waited)))
    }

    /// Counts sent deadlock probes.
    pub(crate) fn count_probes(&self, sent: u64) {
        add(&self.probes, sent);
    }

    /// Records that a request was denied because of a deadlock between lock transactions.
    pub(crate) fn count_victim(&self) {
        add(&self.deadlocks, 1);
    }

    /// Counts a received recall.
    pub(crate) fn count_recall(&self) {
        add(&self.recalls_received, 1);
    }

    /// Returns a `Totals` with the values of these domain-wide counters. All other fields are zero.
    pub(crate) fn totals(&self) -> Totals {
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
            looks: read(&self.probes),
            deadlocks: read(&self.deadlocks),
            ..Totals::default()
        }
    }
}

fn add(count: &AtomicU64, more: u64) {
    // Relaxed: the counter is only for diagnostics.
    count.fetch_add(more, Ordering::Relaxed);
}

fn read(count: &AtomicU64) -> u64 {
    // Relaxed: the counter is only for diagnostics.
    count.load(Ordering::Relaxed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_loss_reason_has_a_unique_index_and_name() {
        for (index, why) in LostReason::ALL.into_iter().enumerate() {
            assert_eq!(why as usize, index);
            let same = LostReason::ALL
                .iter()
                .filter(|other| other.name() == why.name());
            assert_eq!(same.count(), 1);
        }
    }
}
