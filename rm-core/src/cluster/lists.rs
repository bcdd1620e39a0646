//! Replication of borrower lists between members.
//!
//! When a member dies, its ledgers are lost. The members that take over must then wait until its
//! debtors' leases expire. If they know who the debtors are, they only need to wait until each
//! debtor has claimed its loans. Every member therefore sends the others a list of the process
//! incarnations that have a session with it. The list contains no locks. Each change to the list is
//! numbered and is sent in a [`Report`](super::Report) until it is acknowledged.
//!
//! # Invariants
//!
//! * A member announces its list only while it has no outstanding loans from a previous root.
//!   Otherwise the list would miss some debtors.
//! * A member starts announcing once it can reach another member, over a session in which it is the
//!   creditor.
//! * After the first announcement, a new debtor receives credit only once another member has
//!   acknowledged its entry.
//! * A list belongs to one view. Successors use the lists of the immediately preceding view, and
//!   only if exactly one member has left and all others have reported their copies. The member that
//!   acknowledged an entry is then among those that reported.

use core::time::Duration;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::id::Incarnation;
use crate::time::Time;
use crate::view::RootId;

/// Maximum number of borrower list changes in one message. Also limits the number of process
/// incarnations in one part of a report.
pub const RUNS_MAX: usize = 4_096;

/// A change to a borrower list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(
    clippy::exhaustive_structs,
    reason = "the wire format encodes every field"
)]
pub struct BorrowerChange {
    /// The process incarnation that is added or removed.
    pub party: Incarnation,
    /// `true` if the borrower is being removed from the list because it no longer has any loans.
    pub is_gone: bool,
}

/// A batch of changes to the sender's borrower list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(
    clippy::exhaustive_structs,
    reason = "the wire format encodes every field"
)]
pub struct BorrowerChanges {
    /// The sequence number of the first change. The other changes are numbered consecutively.
    /// Numbering starts at 0 in each view.
    pub first: u64,
    /// The number of changes that make up the initial borrower list. A receiver's copy of the list
    /// is complete once it includes these changes.
    pub initial: u64,
    /// The changes.
    pub changes: Vec<BorrowerChange>,
}

/// A member's copy of the borrower list of a departed member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::exhaustive_structs,
    reason = "the wire format encodes every field"
)]
pub struct KeptBorrowers {
    /// The departed member whose borrowers are listed.
    pub of: RootId,
    /// Whether this copy of the borrower list is complete.
    pub is_complete: bool,
    /// The process incarnations on the borrower list, or a subset of them.
    pub parties: Vec<Incarnation>,
}

/// This member's borrower list and its copies of other members' lists.
#[derive(Clone, Debug, Default)]
pub(super) struct Lists {
    /// The number of open sessions that each debtor has with this member.
    present: BTreeMap<Incarnation, usize>,
    /// The progress of sending this member's borrower list to other members. `None` if sending has
    /// not started in this view.
    told: Option<AnnouncedList>,
    kept: BTreeMap<RootId, ListReplica>,
    /// The copies of other members' borrower lists from the previous view.
    former: BTreeMap<RootId, ListReplica>,
}

/// The replication state of this member's borrower list.
#[derive(Clone, Debug)]
struct AnnouncedList {
    /// The sequence number of the oldest list change that is still retained.
    base: u64,
    changes: VecDeque<BorrowerChange>,
    initial: u64,
    readers: BTreeMap<RootId, Reader>,
    /// At least one member has acknowledged all changes before this sequence number.
    taken: u64,
    /// The new borrowers that no other member has acknowledged yet. Each is mapped to the sequence
    /// number of its list entry and the time at which it started waiting.
    open: BTreeMap<Incarnation, (u64, Time)>,
    /// The time at which the oldest unacknowledged borrower started waiting. Remains set if the
    /// borrower gives up.
    unheard: Option<Time>,
}

/// The replication progress of one member that receives this member's borrower list.
#[derive(Clone, Copy, Debug, Default)]
struct Reader {
    /// The member has acknowledged all changes before this sequence number. `None` if the member
    /// has not answered yet.
    acked: Option<u64>,
    said: Option<Time>,
}

/// A copy of another member's borrower list.
#[derive(Clone, Debug, Default)]
struct ListReplica {
    /// The sequence number of the next expected change. `None` if no changes have arrived.
    next: Option<u64>,
    initial: u64,
    parties: BTreeSet<Incarnation>,
}

impl ListReplica {
    fn is_complete(&self) -> bool {
        self.next.is_some_and(|next| next >= self.initial)
    }
}

impl AnnouncedList {
    fn end(&self) -> u64 {
        self.base + self.changes.len() as u64
    }

    fn push(&mut self, incarnation: Incarnation, is_gone: bool) {
        self.changes.push_back(BorrowerChange {
            party: incarnation,
            is_gone,
        });
    }
}

impl Lists {
    /// Starts a new view. `is_next` is `true` if the new view immediately follows the previous one.
    pub(super) fn adopt(&mut self, is_next: bool) {
        let kept = core::mem::take(&mut self.kept);
        self.former = if is_next { kept } else { BTreeMap::new() };
        self.told = None;
    }

    /// Starts sending this member's borrower list to `readers`. Does nothing if sending has already
    /// started or `readers` is empty.
    pub(super) fn begin(&mut self, readers: impl Iterator<Item = RootId>) {
        if self.told.is_some() {
            return;
        }
        let readers: BTreeMap<_, _> = readers.map(|id| (id, Reader::default())).collect();
        if readers.is_empty() {
            return;
        }
        let present = self.present.keys().map(|&incarnation| BorrowerChange {
            party: incarnation,
            is_gone: false,
        });
        let changes: VecDeque<_> = present.collect();
        self.told = Some(AnnouncedList {
            base: 0,
            initial: changes.len() as u64,
            changes,
            readers,
            taken: 0,
            open: BTreeMap::new(),
            unheard: None,
        });
    }

    /// Adds a process that is requesting a session to the borrower list. Returns `true` if credit
    /// may be lent to it.
    pub(super) fn enter(&mut self, now: Time, incarnation: Incarnation) -> bool {
        if let Entry::Vacant(entry) = self.present.entry(incarnation) {
            entry.insert(0);
            if let Some(told) = &mut self.told {
                told.open.insert(incarnation, (told.end(), now));
                told.unheard.get_or_insert(now);
                told.push(incarnation, false);
            }
        }
        self.is_listed(incarnation)
    }

    /// Returns `true` if credit may be lent to `incarnation`. This is the case unless its entry in
    /// the borrower list is still waiting for another member's acknowledgment.
    pub(super) fn is_listed(&self, incarnation: Incarnation) -> bool {
        let told = self.told.as_ref();
        told.is_none_or(|told| !told.open.contains_key(&incarnation))
    }

    /// Increments the session count of `incarnation`.
    pub(super) fn open(&mut self, incarnation: Incarnation) {
        *self.present.entry(incarnation).or_insert(0) += 1;
    }

    /// Decrements the session count of `incarnation`, after the session's loans have been
    /// reclaimed.
    pub(super) fn close(&mut self, incarnation: Incarnation) {
        if let Some(sessions) = self.present.get_mut(&incarnation) {
            *sessions = sessions.saturating_sub(1);
        }
        self.leave(incarnation);
    }

    /// Removes `incarnation` from the borrower list if it has no session.
    pub(super) fn leave(&mut self, incarnation: Incarnation) {
        if self.present.get(&incarnation) == Some(&0) {
            self.present.remove(&incarnation);
            if let Some(told) = &mut self.told {
                told.open.remove(&incarnation);
                told.push(incarnation, true);
            }
        }
    }

    /// Returns `true` if new borrowers have been waiting longer than `timeout` for another member
    /// to acknowledge their addition to the borrower list.
    pub(super) fn is_stuck(&self, now: Time, timeout: Duration) -> bool {
        let unheard = self.told.as_ref().and_then(|told| told.unheard);
        unheard.is_some_and(|since| now.since(since) > timeout)
    }

    /// Returns the borrower list changes to send to member `to` now, if any. Unacknowledged changes
    /// are retransmitted after the interval `again`.
    pub(super) fn next_to_send(
        &mut self,
        now: Time,
        to: RootId,
        again: Duration,
    ) -> Option<BorrowerChanges> {
        let told = self.told.as_mut()?;
        let end = told.end();
        let reader = told.readers.get_mut(&to)?;
        let is_due = reader.said.is_none_or(|at| now >= at.after(again));
        if reader.acked == Some(end) || !is_due {
            return None;
        }
        reader.said = Some(now);
        let first = reader.acked.unwrap_or(0);
        let changes = told.changes.iter().skip((first - told.base) as usize);
        Some(BorrowerChanges {
            first,
            initial: told.initial,
            changes: changes.take(RUNS_MAX).copied().collect(),
        })
    }

    /// Handles a new connection to a member. Changes sent over the previous connection may have
    /// been lost.
    pub(super) fn on_connected(&mut self, to: RootId) {
        let told = self.told.as_mut();
        if let Some(reader) = told.and_then(|told| told.readers.get_mut(&to)) {
            reader.said = None;
        }
    }

    /// Returns the next time at which borrower list changes must be sent to a member that is ready
    /// to receive them.
    pub(super) fn next_send_time(
        &self,
        again: Duration,
        is_ready: impl Fn(RootId) -> bool,
    ) -> Option<Time> {
        let told = self.told.as_ref()?;
        let end = told.end();
        let open = told.readers.iter();
        let open = open.filter(|(id, reader)| reader.acked != Some(end) && is_ready(**id));
        open.map(|(_, reader)| reader.said.map_or(Time::ZERO, |at| at.after(again)))
            .min()
    }

    /// Records that member `from` has received all changes before `next`.
    pub(super) fn on_ack(&mut self, from: RootId, next: u64) {
        let Some(told) = &mut self.told else {
            return;
        };
        let end = told.end();
        let Some(reader) = told.readers.get_mut(&from).filter(|_| next <= end) else {
            return;
        };
        reader.acked = reader.acked.max(Some(next));
        reader.said = None;
        if next > told.taken {
            told.taken = next;
            told.open.retain(|_, (number, _)| *number >= next);
            told.unheard = told.open.values().map(|(_, since)| *since).min();
        }
        let all = told.readers.values().map(|it| it.acked.unwrap_or(0)).min();
        while all.is_some_and(|all| told.base < all) {
            told.changes.pop_front();
            told.base += 1;
        }
    }

    /// Applies changes to the local copy of another member's borrower list. Returns the sequence
    /// number of the next expected change.
    pub(super) fn on_changes(&mut self, from: RootId, told: BorrowerChanges) -> u64 {
        let kept = self.kept.entry(from).or_default();
        let next = kept.next.unwrap_or(0);
        if told.first > next {
            return next;
        }
        kept.initial = told.initial;
        let known = (next - told.first) as usize;
        for change in told.changes.iter().skip(known) {
            if change.is_gone {
                kept.parties.remove(&change.party);
            } else {
                kept.parties.insert(change.party);
            }
        }
        let next = next.max(told.first + told.changes.len() as u64);
        kept.next = Some(next);
        next
    }

    /// Returns the sequence number of the next change expected from `member`, or `None` if it has
    /// sent no changes in this view.
    pub(super) fn next_of(&self, member: RootId) -> Option<u64> {
        self.kept.get(&member)?.next
    }

    /// Returns the local copies of the borrower lists of members that have left since the previous
    /// view.
    pub(super) fn of_gone(&self, is_member: impl Fn(RootId) -> bool) -> Vec<KeptBorrowers> {
        let gone = self.former.iter().filter(|(of, _)| !is_member(**of));
        let lists = gone.map(|(&of, kept)| KeptBorrowers {
            of,
            is_complete: kept.is_complete(),
            parties: kept.parties.iter().copied().collect(),
        });
        lists.collect()
    }
}

/// Merges all copies of the borrower list of the departed member `of`. The result includes every
/// node that may have credit from that member. Returns `None` if no copy is complete.
pub(super) fn union<'a>(
    of: RootId,
    lists: impl Iterator<Item = &'a KeptBorrowers>,
) -> Option<BTreeSet<Incarnation>> {
    let lists: Vec<_> = lists.filter(|list| list.of == of).collect();
    let is_complete = lists.iter().any(|list| list.is_complete);
    let incarnations = lists.iter().flat_map(|list| &list.parties).copied();
    is_complete.then(|| incarnations.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{Boot, NodeId};

    const AGAIN: Duration = Duration::from_millis(500);

    fn incarnation(boot: u64) -> Incarnation {
        Incarnation {
            node: NodeId(1),
            boot: Boot(boot),
        }
    }

    fn member(reg: u64) -> RootId {
        RootId {
            node: NodeId(reg),
            reg,
        }
    }

    fn at(millis: u64) -> Time {
        Time::from_nanos(millis * 1_000_000)
    }

    /// Delivers the pending changes from `from` to `to`, and the acknowledgments back.
    fn deliver(now: u64, (from, from_id): (&mut Lists, RootId), (to, to_id): (&mut Lists, RootId)) {
        while let Some(changes) = from.next_to_send(at(now), to_id, AGAIN) {
            let next = to.on_changes(from_id, changes);
            from.on_ack(to_id, next);
        }
    }

    #[test]
    fn new_debtor_gets_credit_once_another_member_knows_it() {
        let [mut one, mut two] = [Lists::default(), Lists::default()];
        let ids = [member(1), member(2)];
        assert!(
            one.enter(at(0), incarnation(1)),
            "the list has not been announced yet"
        );
        one.open(incarnation(1));
        one.begin([ids[1]].into_iter());
        assert!(
            one.enter(at(0), incarnation(1)),
            "the borrower is on the initial list"
        );
        assert!(!one.enter(at(0), incarnation(2)));
        assert!(!one.is_stuck(at(900), 2 * AGAIN) && one.is_stuck(at(1_100), 2 * AGAIN));
        deliver(0, (&mut one, ids[0]), (&mut two, ids[1]));
        assert!(one.is_listed(incarnation(2)));
        one.open(incarnation(2));
        one.close(incarnation(1));
        deliver(1, (&mut one, ids[0]), (&mut two, ids[1]));
        two.adopt(true);
        let lists = two.of_gone(|id| id == ids[1]);
        assert_eq!(union(ids[0], lists.iter()), Some([incarnation(2)].into()));
        two.adopt(true);
        assert!(
            two.of_gone(|_| false).is_empty(),
            "a list is kept for only one view"
        );
    }

    #[test]
    fn list_counts_as_stuck_even_if_waiting_borrowers_give_up() {
        let [mut one, mut two] = [Lists::default(), Lists::default()];
        let ids = [member(1), member(2)];
        one.begin([ids[1]].into_iter());
        for number in 0..3 {
            one.enter(at(number * 400), incarnation(number));
            one.leave(incarnation(number));
        }
        assert!(one.is_stuck(at(900), AGAIN));
        deliver(900, (&mut one, ids[0]), (&mut two, ids[1]));
        assert!(!one.is_stuck(at(9_000), Duration::ZERO));
    }

    #[test]
    fn partial_list_is_unusable_and_lost_changes_are_retransmitted() {
        let mut one = Lists::default();
        for boot in 0..=RUNS_MAX as u64 {
            one.enter(at(0), incarnation(boot));
            one.open(incarnation(boot));
        }
        let (me, other) = (member(1), member(2));
        one.begin([other].into_iter());
        let mut two = Lists::default();
        let first = one.next_to_send(at(0), other, AGAIN).unwrap();
        assert_eq!(one.next_to_send(at(0), other, AGAIN), None);
        assert_eq!(one.next_send_time(AGAIN, |_| true), Some(at(500)));
        assert_eq!(one.next_to_send(at(500), other, AGAIN), Some(first.clone()));
        let next = two.on_changes(me, first.clone());
        assert_eq!(
            two.on_changes(me, first),
            next,
            "duplicate changes are ignored"
        );
        let halfway = {
            let mut two = two.clone();
            two.adopt(true);
            two.of_gone(|_| false)
        };
        assert_eq!(union(me, halfway.iter()), None);
        one.on_ack(other, next);
        deliver(501, (&mut one, me), (&mut two, other));
        two.adopt(true);
        let whole = two.of_gone(|_| false);
        assert_eq!(union(me, whole.iter()).unwrap().len(), RUNS_MAX + 1);
    }

    #[test]
    fn empty_list_is_announced() {
        let [mut one, mut two] = [Lists::default(), Lists::default()];
        let (me, other) = (member(1), member(2));
        one.begin([other].into_iter());
        deliver(0, (&mut one, me), (&mut two, other));
        two.adopt(true);
        let list = two.of_gone(|_| false);
        assert_eq!(union(me, list.iter()), Some(BTreeSet::new()));
    }
}
