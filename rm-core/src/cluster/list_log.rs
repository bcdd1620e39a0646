//! The replication of this member's borrower list in one view.
//!
//! Each change to the list is numbered, and is sent in a [`Report`](super::Report) until it is
//! acknowledged. A member receives the changes in order, so its copy is an earlier state of the
//! list.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use super::lists::{BorrowerChange, BorrowerChanges, batch_len};
use crate::time::Time;
use crate::view::RootId;

/// The changes that some member has not acknowledged yet.
#[derive(Debug)]
pub(super) struct ListLog {
    /// The sequence number of the oldest change that is still retained.
    base: u64,
    changes: VecDeque<BorrowerChange>,
    /// The number of changes that make up the initial list.
    initial: u64,
    readers: BTreeMap<RootId, Reader>,
}

/// The progress of one member that receives the list.
#[derive(Clone, Copy, Debug, Default)]
struct Reader {
    /// The member has acknowledged all changes before this sequence number. `None` if the member
    /// has not answered yet.
    acked: Option<u64>,
    /// The earliest time for the next batch.
    send_at: Time,
}

impl ListLog {
    /// Starts sending a list, which consists of the changes in `initial`, to `readers`.
    pub(super) fn new(
        initial: VecDeque<BorrowerChange>,
        readers: impl Iterator<Item = RootId>,
    ) -> Self {
        Self {
            base: 0,
            initial: initial.len() as u64,
            changes: initial,
            readers: readers.map(|id| (id, Reader::default())).collect(),
        }
    }

    /// Returns the sequence number of the next change.
    pub(super) fn end(&self) -> u64 {
        self.base + self.changes.len() as u64
    }

    pub(super) fn push(&mut self, change: BorrowerChange) {
        self.changes.push_back(change);
    }

    /// Returns the sequence number before which at least one member has every change.
    pub(super) fn recorded(&self) -> u64 {
        let acked = self.readers.values().filter_map(|reader| reader.acked);
        acked.max().unwrap_or(0)
    }

    /// Returns the changes to send to member `to` now, if any. Unacknowledged changes are
    /// retransmitted after the interval `again`.
    pub(super) fn next_to_send(
        &mut self,
        now: Time,
        to: RootId,
        again: Duration,
    ) -> Option<BorrowerChanges> {
        let end = self.end();
        let reader = self.readers.get_mut(&to)?;
        if reader.acked == Some(end) || now < reader.send_at {
            return None;
        }
        reader.send_at = now.after(again);

        let first = reader.acked.unwrap_or(0);
        let unacked = self.changes.range((first - self.base) as usize..);
        let count = batch_len(unacked.clone().map(|change| change.entry.as_ref()));
        Some(BorrowerChanges {
            first,
            initial: self.initial,
            changes: unacked.take(count).cloned().collect(),
        })
    }

    /// Makes the unacknowledged changes for member `to` due immediately.
    pub(super) fn resend(&mut self, to: RootId) {
        if let Some(reader) = self.readers.get_mut(&to) {
            reader.send_at = Time::ZERO;
        }
    }

    /// Returns the next time at which changes must be sent to a member that is ready for them.
    pub(super) fn next_send_time(&self, is_ready: impl Fn(RootId) -> bool) -> Option<Time> {
        let readers = self.readers.iter();
        let behind =
            readers.filter(|(id, reader)| reader.acked != Some(self.end()) && is_ready(**id));
        behind.map(|(_, reader)| reader.send_at).min()
    }

    /// Records that member `from` has received all changes before `next`.
    pub(super) fn on_ack(&mut self, from: RootId, next: u64) {
        if next <= self.end()
            && let Some(reader) = self.readers.get_mut(&from)
        {
            reader.acked = reader.acked.max(Some(next));
            reader.send_at = Time::ZERO;
        }

        // Drop the changes that every member has.
        let acked = self.readers.values().map(|reader| reader.acked);
        let slowest = acked.min().flatten().unwrap_or(self.base);
        self.changes.drain(..(slowest - self.base) as usize);
        self.base = slowest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::lists::{BorrowerEntry, ListCopies, RUNS_MAX, union};
    use crate::cluster::{PART_BYTES, PATTERNS_MAX, SummaryPattern};
    use crate::id::{Boot, Incarnation, NodeId};

    const AGAIN: Duration = Duration::from_millis(500);
    const ME: RootId = RootId {
        node: NodeId(1),
        reg: 1,
    };
    const OTHER: RootId = RootId {
        node: NodeId(2),
        reg: 2,
    };

    fn log_of(count: usize, entry: &BorrowerEntry) -> ListLog {
        let change = |boot| BorrowerChange {
            party: Incarnation {
                node: NodeId(1),
                boot: Boot(boot),
            },
            entry: Some(entry.clone()),
        };
        ListLog::new((0..count as u64).map(change).collect(), [OTHER].into_iter())
    }

    /// Delivers the pending changes, and returns the number of batches.
    fn deliver(log: &mut ListLog, copies: &mut ListCopies) -> usize {
        let mut batches = 0;
        while let Some(changes) = log.next_to_send(Time::ZERO, OTHER, AGAIN) {
            log.on_ack(OTHER, copies.on_changes(ME, changes));
            batches += 1;
        }
        batches
    }

    /// Returns the number of borrowers that a successor knows after `views` view changes.
    fn known_after(views: usize, mut copies: ListCopies) -> Option<usize> {
        (0..views).for_each(|_| copies.adopt(true));
        union(ME, copies.of_gone(|_| false).iter()).map(|entries| entries.len())
    }

    #[test]
    fn empty_list_is_announced() {
        let mut copies = ListCopies::default();
        deliver(&mut log_of(0, &BorrowerEntry::default()), &mut copies);
        assert_eq!(known_after(1, copies), Some(0));
    }

    #[test]
    fn list_is_kept_for_only_one_view() {
        let mut copies = ListCopies::default();
        deliver(&mut log_of(1, &BorrowerEntry::default()), &mut copies);
        assert_eq!(known_after(2, copies), None);
    }

    #[test]
    fn partial_list_is_unusable_and_lost_changes_are_retransmitted() {
        let mut log = log_of(RUNS_MAX + 1, &BorrowerEntry::default());
        let first = log.next_to_send(Time::ZERO, OTHER, AGAIN).unwrap();
        assert_eq!(log.next_to_send(Time::ZERO, OTHER, AGAIN), None);
        let later = log.next_send_time(|_| true).unwrap();
        assert_eq!(later, Time::ZERO.after(AGAIN));
        assert_eq!(log.next_to_send(later, OTHER, AGAIN), Some(first.clone()));

        let mut copies = ListCopies::default();
        let next = copies.on_changes(ME, first.clone());
        assert_eq!(copies.on_changes(ME, first), next, "duplicates are ignored");
        assert_eq!(known_after(1, copies.clone()), None);

        log.on_ack(OTHER, next);
        deliver(&mut log, &mut copies);
        assert_eq!(known_after(1, copies), Some(RUNS_MAX + 1));
    }

    #[test]
    fn large_summaries_are_sent_in_several_batches() {
        let name = |first: usize| SummaryPattern::Name([first as u8; 255].into());
        let entry = BorrowerEntry {
            names: (0..PATTERNS_MAX).map(name).collect(),
            ..BorrowerEntry::default()
        };
        let mut copies = ListCopies::default();
        let batches = deliver(&mut log_of(200, &entry), &mut copies);
        assert!(batches > 200 * PATTERNS_MAX * 255 / PART_BYTES);
        assert_eq!(known_after(1, copies), Some(200));
    }
}
