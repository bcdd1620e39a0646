//! Copies of the lists of borrowers, which members keep for each other.
//!
//! A member that dies leaves loans that nobody has a book of. Its heirs have to wait for the leases of its debtors, unless they
//! know who these are: then until each has claimed what it has. So every member tells the others who has a session with it:
//! runs of nodes, not locks. Each change of a list has a number, and goes with a [`Report`](super::Report) until it is
//! acknowledged.
//!
//! # Invariants
//!
//! * A member tells its list only while it owes nothing that a former root lent: else its debtors are not all there are.
//! * It begins once another member can be told: over a session that this member lends by.
//! * From the first word of it on, a new debtor is lent to once one other member has it on the list.
//! * A list is that of one view. Heirs go by the lists of the view just before theirs, and only where a single member is gone and
//!   all others tell them what they have: whoever acknowledged an entry is among those.

use core::time::Duration;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::id::Party;
use crate::time::Time;
use crate::view::RootId;

/// The most changes that are told at once, and the most runs in one part of a report.
pub const RUNS_MAX: usize = 4_096;

/// A change of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "the wire carries each field")]
pub struct BorrowerChange {
    /// The run that comes or goes.
    pub party: Party,
    /// It has nothing any more.
    pub is_gone: bool,
}

/// Changes of the list of whoever says them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "the wire carries each field")]
pub struct BorrowerChanges {
    /// The number of the first; the others follow it one by one. The first of a view is 0.
    pub first: u64,
    /// With so many changes the list is complete.
    pub initial: u64,
    /// The changes.
    pub changes: Vec<BorrowerChange>,
}

/// The copy that a member has of the borrowers of one that is gone.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "the wire carries each field")]
pub struct KeptBorrowers {
    /// The member whose list it is.
    pub of: RootId,
    /// Whether it is complete.
    pub is_complete: bool,
    /// The runs on it, or a part of them.
    pub parties: Vec<Party>,
}

/// The own list, and those of others.
#[derive(Clone, Debug, Default)]
pub(super) struct Lists {
    /// Own debtors, and how many sessions each has.
    present: BTreeMap<Party, usize>,
    /// The own list as it is told; `None`: nobody was told anything in this view.
    told: Option<AnnouncedList>,
    kept: BTreeMap<RootId, Kept>,
    /// Those of the view before.
    former: BTreeMap<RootId, Kept>,
}

/// The own list as it is told.
#[derive(Clone, Debug)]
struct AnnouncedList {
    /// The number of the first change that is kept.
    base: u64,
    changes: VecDeque<BorrowerChange>,
    initial: u64,
    readers: BTreeMap<RootId, Reader>,
    /// Somebody has all before this number.
    taken: u64,
    /// Entries that nobody has acknowledged, by run: their number, and since when they wait.
    open: BTreeMap<Party, (u64, Time)>,
    /// Since when nobody has answered, though a run waited for that: also where it gave up.
    unheard: Option<Time>,
}

/// A member that is told.
#[derive(Clone, Copy, Debug, Default)]
struct Reader {
    /// It has all before this number; `None`: it has not answered.
    acked: Option<u64>,
    said: Option<Time>,
}

/// The list of another.
#[derive(Clone, Debug, Default)]
struct Kept {
    /// The number of the next change; `None`: none came.
    next: Option<u64>,
    initial: u64,
    parties: BTreeSet<Party>,
}

impl Kept {
    fn is_complete(&self) -> bool {
        self.next.is_some_and(|next| next >= self.initial)
    }
}

impl AnnouncedList {
    fn end(&self) -> u64 {
        self.base + self.changes.len() as u64
    }

    fn push(&mut self, party: Party, is_gone: bool) {
        self.changes.push_back(BorrowerChange { party, is_gone });
    }
}

impl Lists {
    /// A view is adopted. `is_next`: the former was the one just before it.
    pub(super) fn adopt(&mut self, is_next: bool) {
        let kept = core::mem::take(&mut self.kept);
        self.former = if is_next { kept } else { BTreeMap::new() };
        self.told = None;
    }

    /// Begins to tell the own list, if it is not told yet and somebody keeps it.
    pub(super) fn begin(&mut self, readers: impl Iterator<Item = RootId>) {
        if self.told.is_some() {
            return;
        }
        let readers: BTreeMap<_, _> = readers.map(|id| (id, Reader::default())).collect();
        if readers.is_empty() {
            return;
        }
        let present = self.present.keys().map(|&party| BorrowerChange {
            party,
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

    /// A run asks for a session. Returns whether it may be lent to.
    pub(super) fn enter(&mut self, now: Time, party: Party) -> bool {
        if let Entry::Vacant(entry) = self.present.entry(party) {
            entry.insert(0);
            if let Some(told) = &mut self.told {
                told.open.insert(party, (told.end(), now));
                told.unheard.get_or_insert(now);
                told.push(party, false);
            }
        }
        self.is_listed(party)
    }

    /// Returns whether a run may be lent to: nobody has been told of a list without it.
    pub(super) fn is_listed(&self, party: Party) -> bool {
        let told = self.told.as_ref();
        told.is_none_or(|told| !told.open.contains_key(&party))
    }

    /// Counts one more session of a run.
    pub(super) fn open(&mut self, party: Party) {
        *self.present.entry(party).or_insert(0) += 1;
    }

    /// Counts one session less of a run: what was lent over that session is back.
    pub(super) fn close(&mut self, party: Party) {
        if let Some(sessions) = self.present.get_mut(&party) {
            *sessions = sessions.saturating_sub(1);
        }
        self.leave(party);
    }

    /// Takes it off the list, if it has no session.
    pub(super) fn leave(&mut self, party: Party) {
        if self.present.get(&party) == Some(&0) {
            self.present.remove(&party);
            if let Some(told) = &mut self.told {
                told.open.remove(&party);
                told.push(party, true);
            }
        }
    }

    /// Returns whether nobody has answered for longer than `patience`, while runs waited for their entries.
    pub(super) fn is_stuck(&self, now: Time, patience: Duration) -> bool {
        let unheard = self.told.as_ref().and_then(|told| told.unheard);
        unheard.is_some_and(|since| now.since(since) > patience)
    }

    /// Returns what is to be said to a member now, if anything; again after `again` where it is not acknowledged.
    pub(super) fn say(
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

    /// There is a new connection with a member: changes that were said over the former may be lost.
    pub(super) fn on_connected(&mut self, to: RootId) {
        let told = self.told.as_mut();
        if let Some(reader) = told.and_then(|told| told.readers.get_mut(&to)) {
            reader.said = None;
        }
    }

    /// The time at which something is to be said to a member that is ready for it.
    pub(super) fn next_say(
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

    /// A member has all changes before `next`.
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

    /// Another member tells of its list. Returns the number of the change that it is to tell next.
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

    /// The number of the change that a member is to tell next; `None`: it has told nothing of its list in this view.
    pub(super) fn next_of(&self, member: RootId) -> Option<u64> {
        self.kept.get(&member)?.next
    }

    /// Returns what is kept of the lists of those who were members in the view before and are not in this one.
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

/// All who may have something of a member that is gone, by what everybody has of its list; `None`: nobody has all of it.
pub(super) fn union<'a>(
    of: RootId,
    lists: impl Iterator<Item = &'a KeptBorrowers>,
) -> Option<BTreeSet<Party>> {
    let lists: Vec<_> = lists.filter(|list| list.of == of).collect();
    let is_complete = lists.iter().any(|list| list.is_complete);
    let parties = lists.iter().flat_map(|list| &list.parties).copied();
    is_complete.then(|| parties.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{Boot, NodeId};

    const AGAIN: Duration = Duration::from_millis(500);

    fn party(boot: u64) -> Party {
        Party {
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

    /// Carries what `from` has to say to `to`, and the answer.
    fn tell(now: u64, (from, from_id): (&mut Lists, RootId), (to, to_id): (&mut Lists, RootId)) {
        while let Some(changes) = from.say(at(now), to_id, AGAIN) {
            let next = to.on_changes(from_id, changes);
            from.on_ack(to_id, next);
        }
    }

    #[test]
    fn a_new_debtor_is_lent_to_once_another_member_knows_it() {
        let [mut one, mut two] = [Lists::default(), Lists::default()];
        let ids = [member(1), member(2)];
        assert!(one.enter(at(0), party(1)), "nobody was told anything");
        one.open(party(1));
        one.begin([ids[1]].into_iter());
        assert!(
            one.enter(at(0), party(1)),
            "it is on the list from the start"
        );
        assert!(!one.enter(at(0), party(2)));
        assert!(!one.is_stuck(at(900), 2 * AGAIN) && one.is_stuck(at(1_100), 2 * AGAIN));
        tell(0, (&mut one, ids[0]), (&mut two, ids[1]));
        assert!(one.is_listed(party(2)));
        one.open(party(2));
        one.close(party(1));
        tell(1, (&mut one, ids[0]), (&mut two, ids[1]));
        two.adopt(true);
        let lists = two.of_gone(|id| id == ids[1]);
        assert_eq!(union(ids[0], lists.iter()), Some([party(2)].into()));
        two.adopt(true);
        assert!(two.of_gone(|_| false).is_empty(), "it is that of one view");
    }

    #[test]
    fn a_run_that_gave_up_was_not_heard_of_either() {
        let [mut one, mut two] = [Lists::default(), Lists::default()];
        let ids = [member(1), member(2)];
        one.begin([ids[1]].into_iter());
        for number in 0..3 {
            one.enter(at(number * 400), party(number));
            one.leave(party(number));
        }
        assert!(one.is_stuck(at(900), AGAIN));
        tell(900, (&mut one, ids[0]), (&mut two, ids[1]));
        assert!(!one.is_stuck(at(9_000), Duration::ZERO));
    }

    #[test]
    fn half_a_list_is_none_and_a_word_that_is_lost_is_said_again() {
        let mut one = Lists::default();
        for boot in 0..=RUNS_MAX as u64 {
            one.enter(at(0), party(boot));
            one.open(party(boot));
        }
        let (me, other) = (member(1), member(2));
        one.begin([other].into_iter());
        let mut two = Lists::default();
        let first = one.say(at(0), other, AGAIN).unwrap();
        assert_eq!(one.say(at(0), other, AGAIN), None);
        assert_eq!(one.next_say(AGAIN, |_| true), Some(at(500)));
        assert_eq!(one.say(at(500), other, AGAIN), Some(first.clone()));
        let next = two.on_changes(me, first.clone());
        assert_eq!(two.on_changes(me, first), next, "it came twice");
        let halfway = {
            let mut two = two.clone();
            two.adopt(true);
            two.of_gone(|_| false)
        };
        assert_eq!(union(me, halfway.iter()), None);
        one.on_ack(other, next);
        tell(501, (&mut one, me), (&mut two, other));
        two.adopt(true);
        let whole = two.of_gone(|_| false);
        assert_eq!(union(me, whole.iter()).unwrap().len(), RUNS_MAX + 1);
    }

    #[test]
    fn a_list_without_entries_is_told_too() {
        let [mut one, mut two] = [Lists::default(), Lists::default()];
        let (me, other) = (member(1), member(2));
        one.begin([other].into_iter());
        tell(0, (&mut one, me), (&mut two, other));
        two.adopt(true);
        let list = two.of_gone(|_| false);
        assert_eq!(union(me, list.iter()), Some(BTreeSet::new()));
    }
}
