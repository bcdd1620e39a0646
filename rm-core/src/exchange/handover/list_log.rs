//! The replication of this member's borrower list in one view.
//!
//! Each change to the list is numbered, and is sent in a [report](super::report) until it is
//! acknowledged. A member receives the changes in order, so its copy is an earlier state of the
//! list.
//!
//! A change that only widens an entry is sent as an *addition*, which has just the new patterns.
//!
//! **Invariant.** A change that has been sent to any member is never modified. Until then, the next
//! change for the same process is merged into it.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::lists::{BorrowerChange, BorrowerChanges, BorrowerEntry, RUNS_MAX, batch_len};
use super::summary::NameSummary;
use crate::id::Incarnation;
use crate::time::Time;
use crate::view::RootId;

/// The changes that some member has not acknowledged yet.
#[derive(Debug, Default)]
pub struct ListLog {
    /// The sequence number of the oldest change that is still retained.
    base: u64,
    changes: VecDeque<LoggedChange>,
    /// The sequence number of the first change that has not been sent to any member.
    unsent: u64,
    /// The newest change of each listed process.
    newest: BTreeMap<Incarnation, NewestChange>,
    /// The number of changes that make up the initial list.
    initial: u64,
    readers: BTreeMap<RootId, Reader>,
}

#[derive(Debug)]
struct LoggedChange {
    party: Incarnation,
    /// The summary before the change, or `None` if the process was not listed.
    former: Option<NameSummary>,
    entry: Option<BorrowerEntry>,
}

#[derive(Debug)]
struct NewestChange {
    number: u64,
    names: NameSummary,
}

/// The progress of one member that receives the list.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reader {
    /// The member has acknowledged all changes before this sequence number. `None` if the member
    /// has not answered yet.
    acked: Option<u64>,
    /// The earliest time for the next batch.
    send_at: Time,
}

impl Reader {
    /// Returns the shortest form of `change`.
    fn encode(&self, change: &LoggedChange) -> BorrowerChange {
        let added = match (&change.former, &change.entry) {
            (Some(former), Some(entry)) => entry.names.added_to(former),
            _ => None,
        };
        let addition = added.map(|names| BorrowerEntry {
            node_name: Arc::default(),
            names,
        });
        BorrowerChange {
            party: change.party,
            is_addition: addition.is_some(),
            entry: addition.or_else(|| change.entry.clone()),
        }
    }
}

impl ListLog {
    /// Starts sending the list that consists of `entries` to `readers`.
    pub(crate) fn new(
        entries: impl Iterator<Item = (Incarnation, BorrowerEntry)>,
        readers: impl Iterator<Item = (RootId, Reader)>,
    ) -> Self {
        let mut log = Self {
            readers: readers.collect(),
            ..Self::default()
        };
        entries.for_each(|(party, entry)| log.push(party, Some(entry)));
        log.initial = log.end();
        log
    }

    /// Returns the sequence number of the next change.
    pub(crate) fn end(&self) -> u64 {
        self.base + self.changes.len() as u64
    }

    /// Sets or removes the entry of `party`. The change has a sequence number below
    /// [`end`](Self::end).
    pub(crate) fn push(&mut self, party: Incarnation, entry: Option<BorrowerEntry>) {
        let names = entry.as_ref().map(|entry| entry.names.clone());
        let number = match self.newest.remove(&party) {
            Some(NewestChange { number, .. }) if number >= self.unsent => {
                self.changes[(number - self.base) as usize].entry = entry;
                number
            }
            newest => {
                let former = newest.map(|newest| newest.names);
                self.changes.push_back(LoggedChange {
                    party,
                    former,
                    entry,
                });
                self.end() - 1
            }
        };

        if let Some(names) = names {
            self.newest.insert(party, NewestChange { number, names });
        }
    }

    /// Returns the sequence number before which at least one member has every change.
    pub(crate) fn recorded(&self) -> u64 {
        let acked = self.readers.values().filter_map(|reader| reader.acked);
        acked.max().unwrap_or(0)
    }

    /// Returns the changes to send to member `to` now, if any. Unacknowledged changes are
    /// retransmitted after the interval `again`.
    pub fn next_to_send(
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
        let encoded = unacked.take(RUNS_MAX).map(|change| reader.encode(change));
        let mut changes: Vec<_> = encoded.collect();
        changes.truncate(batch_len(
            changes.iter().map(|change| change.entry.as_ref()),
        ));

        self.unsent = self.unsent.max(first + changes.len() as u64);
        Some(BorrowerChanges {
            first,
            initial: self.initial,
            changes,
        })
    }

    /// Makes the unacknowledged changes for member `to` due immediately.
    pub fn resend(&mut self, to: RootId) {
        if let Some(reader) = self.readers.get_mut(&to) {
            reader.send_at = Time::ZERO;
        }
    }

    /// Returns the next time at which changes must be sent to a member that is ready for them.
    pub fn next_send_time(&self, is_ready: impl Fn(RootId) -> bool) -> Option<Time> {
        let readers = self.readers.iter();
        let behind =
            readers.filter(|(id, reader)| reader.acked != Some(self.end()) && is_ready(**id));
        behind.map(|(_, reader)| reader.send_at).min()
    }

    /// Records that member `from` has received all changes before `next`.
    pub(crate) fn on_ack(&mut self, from: RootId, next: u64) {
        if next <= self.unsent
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
    use crate::handover::lists::{ListCopies, union};
    use crate::handover::report::PART_BYTES;
    use crate::handover::summary::{PATTERNS_MAX, SummaryPattern};
    use crate::id::{Boot, NodeId, ResourceKey};

    const AGAIN: Duration = Duration::from_millis(500);
    const ME: RootId = RootId {
        node: NodeId(1),
        reg: 1,
    };
    const OTHER: RootId = RootId {
        node: NodeId(2),
        reg: 2,
    };

    const fn process(boot: u64) -> Incarnation {
        Incarnation {
            node: NodeId(1),
            boot: Boot(boot),
        }
    }

    fn log_of(count: usize, entry: &BorrowerEntry) -> ListLog {
        let entries = (0..count as u64).map(|boot| (process(boot), entry.clone()));
        ListLog::new(entries, [(OTHER, Reader::default())].into_iter())
    }

    fn entry_of(names: impl IntoIterator<Item = u64>) -> BorrowerEntry {
        let mut summary = NameSummary::default();
        for name in names {
            summary.insert(&ResourceKey::new(format!("a/{name}").as_bytes()).unwrap());
        }
        BorrowerEntry {
            node_name: "client".into(),
            names: summary,
        }
    }

    /// Sends the next batch, and returns the form and the summary of each change.
    fn next_batch(log: &mut ListLog) -> Vec<(bool, String)> {
        let batch = log.next_to_send(Time::ZERO, OTHER, AGAIN).unwrap();
        log.on_ack(OTHER, batch.first + batch.changes.len() as u64);
        let describe =
            |change: BorrowerChange| (change.is_addition, change.entry.unwrap().names.to_string());
        batch.changes.into_iter().map(describe).collect()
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
    fn unsent_widenings_become_one_addition() {
        let mut log = log_of(1, &entry_of([1]));
        next_batch(&mut log);
        log.push(process(0), Some(entry_of([1, 2])));
        log.push(process(0), Some(entry_of([1, 2, 3])));
        assert_eq!(next_batch(&mut log), [(true, "a/2, a/3".into())]);
    }

    #[test]
    fn copy_equals_the_list_after_random_changes_and_losses() {
        let seed = fastrand::u64(..);
        let mut random = fastrand::Rng::with_seed(seed);
        let mut log = log_of(0, &BorrowerEntry::default());
        let (mut list, mut copies) = (BTreeMap::new(), ListCopies::default());
        for _ in 0..500 {
            let party = process(random.u64(..3));
            let names = random.u64(..2)..random.u64(3..2 * PATTERNS_MAX as u64);
            let entry = (random.u8(..5) > 0).then(|| entry_of(names));
            list.remove(&party);
            list.extend(entry.clone().map(|entry| (party, entry)));
            log.push(party, entry);

            // The batch is not sent, is lost, or arrives and loses its acknowledgment.
            log.resend(OTHER);
            match random.u8(..4) {
                0 => {}
                1 => drop(log.next_to_send(Time::ZERO, OTHER, AGAIN)),
                2 => {
                    copies.on_changes(ME, log.next_to_send(Time::ZERO, OTHER, AGAIN).unwrap());
                }
                _ => {
                    deliver(&mut log, &mut copies);
                    let mut kept = copies.clone();
                    kept.adopt(true);
                    let known = union(ME, kept.of_gone(|_| false).iter());
                    assert_eq!(known.as_ref(), Some(&list), "seed {seed}");
                }
            }
        }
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
