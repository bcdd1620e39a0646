//! The process incarnations that have closed, which means that they will never use credit again.
//!
//! A new root waits for every process that may have credit from the former root. A process that has
//! closed sends no claims, so the root would wait for its lease to expire. Each member therefore
//! remembers recent closes. A close may reach only some members, so the members exchange their
//! entries for two leases after each view change. No root waits at other times, and nothing is
//! sent.
//!
//! A close is permanent, so an entry may arrive late, twice or in any view. A lost or forgotten
//! entry only makes a root wait for a lease.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use rm_core::handover::lists::RUNS_MAX;
use rm_core::handover::report::MemberNote;
use rm_core::id::Incarnation;
use rm_core::time::Time;
use rm_core::view::{Member, RootId, View};

/// Maximum number of closed process incarnations that a member remembers. The oldest entry is
/// dropped first.
pub const CLOSED_MAX: usize = 32_768;

/// How long an entry is kept, in leases. A member that misses a close lists the process as a
/// borrower for one more lease, and may then fail.
const RETENTION_LEASES: u32 = 3;

/// A log of recent closes, and the progress of sending it to the other members.
#[derive(Clone, Debug, Default)]
pub(super) struct ClosedLog {
    entries: VecDeque<ClosedEntry>,
    /// The sequence number of the oldest entry.
    base: u64,
    /// The sequence number of each incarnation's newest entry.
    numbers: BTreeMap<Incarnation, u64>,
    cursors: BTreeMap<RootId, LogCursor>,
    lease: Duration,
    /// The end of the current exchange, if one is in progress.
    exchange_until: Option<Time>,
}

#[derive(Clone, Copy, Debug)]
struct ClosedEntry {
    /// The time at which this member learned of the close.
    at: Time,
    incarnation: Incarnation,
}

/// The progress of sending the log to one member.
#[derive(Clone, Copy, Debug, Default)]
struct LogCursor {
    /// The member has acknowledged all entries before this sequence number.
    next: u64,
    send_at: Time,
}

impl ClosedLog {
    pub(super) fn contains(&self, incarnation: Incarnation) -> bool {
        self.numbers.contains_key(&incarnation)
    }

    /// Appends an entry. If the log already has `incarnation`, its retention period restarts.
    pub(super) fn insert(&mut self, now: Time, incarnation: Incarnation) {
        self.numbers.insert(incarnation, self.end());
        self.entries.push_back(ClosedEntry {
            at: now,
            incarnation,
        });
        self.prune(now);
    }

    /// Drops old entries, and ends the exchange if it has lasted long enough.
    pub(super) fn prune(&mut self, now: Time) {
        self.exchange_until = self.exchange_until.filter(|&until| now < until);

        while let Some(&ClosedEntry { at, incarnation }) = self.entries.front()
            && (self.entries.len() > CLOSED_MAX || now.since(at) > RETENTION_LEASES * self.lease)
        {
            // A newer entry for the same incarnation must stay in effect.
            if self.numbers.get(&incarnation) == Some(&self.base) {
                self.numbers.remove(&incarnation);
            }
            self.entries.pop_front();
            self.base += 1;
        }
    }

    /// Starts an exchange with the other members of `view`.
    pub(super) fn share(&mut self, now: Time, me: RootId, view: &View) {
        self.lease = view.lease().length();
        self.exchange_until = Some(now.after(2 * self.lease));

        self.cursors.retain(|&id, _| view.has(id));
        for id in view.members().iter().map(Member::id).filter(|&id| id != me) {
            self.cursors.entry(id).or_default();
        }
    }

    /// Returns the batch to send to member `to` now, if any. An unacknowledged batch is
    /// retransmitted after `interval`.
    pub(super) fn next_to_send(
        &mut self,
        now: Time,
        to: RootId,
        interval: Duration,
    ) -> Option<MemberNote> {
        if now < self.send_time(self.cursors.get(&to)?)? {
            return None;
        }

        let cursor = self.cursors.get_mut(&to)?;
        cursor.send_at = now.after(interval);
        let first = cursor.next.max(self.base);
        let batch = self.entries.range((first - self.base) as usize..);
        let incarnations: Vec<_> = batch
            .take(RUNS_MAX)
            .map(|entry| entry.incarnation)
            .collect();
        let next = first + incarnations.len() as u64;
        Some(MemberNote::Closed { next, incarnations })
    }

    /// Records that member `from` has received all entries before `next`.
    pub(super) fn on_ack(&mut self, from: RootId, next: u64) {
        let end = self.end();
        if let Some(cursor) = self.cursors.get_mut(&from)
            && (cursor.next + 1..=end).contains(&next)
        {
            cursor.next = next;
            cursor.send_at = Time::ZERO;
        }
    }

    /// Makes the unacknowledged entries for member `to` due immediately.
    pub(super) fn resend(&mut self, to: RootId) {
        if let Some(cursor) = self.cursors.get_mut(&to) {
            cursor.send_at = Time::ZERO;
        }
    }

    pub(super) fn next_send_time(&self) -> Option<Time> {
        let cursors = self.cursors.values();
        cursors.filter_map(|cursor| self.send_time(cursor)).min()
    }

    fn send_time(&self, cursor: &LogCursor) -> Option<Time> {
        let is_behind = cursor.next.max(self.base) < self.end();
        (is_behind && self.exchange_until.is_some()).then_some(cursor.send_at)
    }

    fn end(&self) -> u64 {
        self.base + self.entries.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use rm_core::id::{Boot, NodeId};

    use super::*;

    const LEASE: Duration = Duration::from_secs(15);

    fn incarnation(boot: usize) -> Incarnation {
        Incarnation {
            node: NodeId(1),
            boot: Boot(boot as u64),
        }
    }

    fn log_of(count: usize) -> ClosedLog {
        let mut log = ClosedLog {
            lease: LEASE,
            ..ClosedLog::default()
        };
        (0..count).for_each(|boot| log.insert(Time::ZERO, incarnation(boot)));
        log
    }

    #[test]
    fn full_log_drops_its_oldest_entry() {
        let log = log_of(CLOSED_MAX + 1);
        assert!(!log.contains(incarnation(0)) && log.contains(incarnation(1)));
        assert_eq!(log.entries.len(), CLOSED_MAX);
    }

    #[test]
    fn retention_counts_from_the_newest_entry_of_an_incarnation() {
        let mut log = log_of(2);
        log.insert(Time::ZERO.after(LEASE), incarnation(0));
        log.prune(Time::ZERO.after((RETENTION_LEASES + 1) * LEASE));
        assert!(log.contains(incarnation(0)) && !log.contains(incarnation(1)));
    }
}
