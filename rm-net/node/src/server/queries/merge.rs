//! Merges a node's own record of a resource with the answers of its debtors.
//!
//! A loan hides no holder, because its debtor either answers or is listed as unresponsive. Loans
//! are therefore dropped first, and do not count as omitted. An answer without omitted entries thus
//! lists all holders, however many nodes cache the resource.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use rm_core::id::{Incarnation, NodeId, Order};
use rm_core::inspect::{
    EDGES_MAX, ENTRIES_MAX, ENTRIES_RESERVED, Entry, EntryKind, NodeRef, ResourceView,
};

use super::via::{Reporter, is_redundant};

/// The information about a resource that is collected while its debtors respond.
///
/// **Bound.** At most twice [`ENTRIES_MAX`] entries are kept, regardless of what the debtors send.
#[derive(Debug)]
pub(super) struct PartialAnswer {
    pub(super) view: ResourceView,
    /// The index in `view.entries` of each waiting request.
    waits: HashMap<Order, usize>,
    /// The number of entries that this node's own record omits. Other nodes may report or omit the
    /// same requests, so this number is not added to theirs.
    own_omitted: u32,
    /// The number of requests that this node's own record lists.
    own_waits: usize,
    /// The number of requests that other nodes have listed.
    reported_waits: usize,
    /// How often a request was dropped. One that is reported afterward counts twice.
    dropped_waits: usize,
    /// The number of nodes that only cache the resource, whether they are listed or not.
    caches: u32,
}

impl PartialAnswer {
    pub(super) fn new(mut view: ResourceView) -> Self {
        let mut merged = Self {
            own_omitted: std::mem::take(&mut view.omitted),
            own_waits: listed_waits(&view),
            view,
            waits: HashMap::new(),
            reported_waits: 0,
            dropped_waits: 0,
            caches: 0,
        };
        merged.index_waits();
        merged
    }

    /// Increases the count of omitted entries by the given number.
    pub(super) fn omit(&mut self, count: usize) {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        self.view.omitted = self.view.omitted.saturating_add(count);
    }

    /// Adds the answer of a node that has a loan. `None` means that the node has no state.
    pub(super) fn add_debtor(&mut self, debtor: Reporter<'_>, theirs: Option<ResourceView>) {
        let has_users = |view: &&ResourceView| listed_waits(view) < view.entries.len();
        let caches = match theirs.as_ref().filter(has_users) {
            Some(view) => listed_caches(view).saturating_add(view.omitted_caches),
            None => 1,
        };
        self.caches = self.caches.saturating_add(caches);

        if let Some(theirs) = theirs {
            self.add(debtor, theirs);
        }
    }

    /// Adds the holders and requests that a debtor reports for itself and its own debtors.
    pub(super) fn add(&mut self, debtor: Reporter<'_>, theirs: ResourceView) {
        self.view.omitted = self.view.omitted.saturating_add(theirs.omitted);
        self.reported_waits += listed_waits(&theirs);
        for mut entry in theirs.entries {
            if entry.kind == EntryKind::Holds && entry.via.is_empty() {
                entry.attribute_to(debtor.incarnation);
            }

            let known = match (entry.kind, entry.order) {
                (EntryKind::Waits, Some(order)) => self.waits.get(&order),
                _ => None,
            };
            if let Some(&index) = known {
                // The same request is also queued at the debtor, where it may be waiting behind
                // other requests that only the debtor knows about. Merge those in.
                let known = &mut self.view.entries[index];
                if debtor.has_namesake {
                    known.via = debtor.path_of(&entry);
                }
                if known.amount.is_empty() {
                    known.amount = entry.amount;
                }
                // A want lacks the mark while it also stands for an ordinary request.
                known.is_standby |= entry.is_standby;
                // A server that has restarted or taken the resource over has seen the request later.
                known.age = known.age.max(entry.age);

                let blockers = entry.behind.into_iter().take(EDGES_MAX);
                let blockers = blockers.filter(|order| !known.behind.contains(order));
                let space = EDGES_MAX.saturating_sub(known.behind.len());
                let blockers: Vec<_> = blockers.take(space).collect();
                known.behind.extend(blockers);
                continue;
            }

            entry.via = debtor.path_of(&entry);
            self.push(entry);
        }
    }

    /// Records that a debtor with a loan in `mode` did not respond in time.
    pub(super) fn add_unresponsive(
        &mut self,
        debtor: &str,
        incarnation: Incarnation,
        mode: &str,
        lease_left: Option<Duration>,
    ) {
        let node = NodeRef::new(debtor, Some(incarnation.boot));
        let is_debtor_cache =
            |entry: &&Entry| entry.kind == EntryKind::Caches && entry.owner().is(node);
        let cache = self.view.entries.iter().find(is_debtor_cache).cloned();
        let mut entry = cache.unwrap_or_else(|| {
            let id = NodeId::of_name(debtor.as_bytes());
            Entry::new(EntryKind::Caches, debtor.into(), id, mode.into())
        });

        entry.attribute_to(incarnation);
        entry.kind = EntryKind::Silent;
        entry.lease_left = lease_left;
        self.push(entry);
    }

    fn push(&mut self, entry: Entry) {
        if let (EntryKind::Waits, Some(order)) = (entry.kind, entry.order) {
            self.waits.insert(order, self.view.entries.len());
        }
        self.view.entries.push(entry);
        if self.view.entries.len() >= 2 * ENTRIES_MAX {
            self.trim();
            self.index_waits();
        }
    }

    fn index_waits(&mut self) {
        let waits = self.view.entries.iter().enumerate();
        let waits = waits.filter(|(_, entry)| entry.kind == EntryKind::Waits);
        self.waits = waits
            .filter_map(|(index, entry)| Some((entry.order?, index)))
            .collect();
    }

    /// Drops excess entries, least informative first, so that blockers and the oldest requests are
    /// kept as long as possible.
    fn trim(&mut self) {
        self.view.entries.sort_by_key(|entry| match entry.kind {
            EntryKind::Holds => (0, None),
            EntryKind::Silent => (1, None),
            EntryKind::Caches if !entry.wanted_by.is_empty() => (2, None),
            EntryKind::Waits => (3, entry.order),
            EntryKind::Caches => (4, None),
        });

        let excess = self.view.entries.len().saturating_sub(ENTRIES_MAX);
        let reserved = reserved_entries(&self.view.entries);
        let others = (0..self.view.entries.len()).filter(|index| !reserved.contains(index));
        for index in others.rev().take(excess) {
            match self.view.entries.remove(index).kind {
                EntryKind::Holds | EntryKind::Silent => self.omit(1),
                EntryKind::Waits => self.dropped_waits += 1,
                EntryKind::Caches => {}
            }
        }
    }

    pub(super) fn finish(mut self) -> ResourceView {
        self.trim();
        if self.dropped_waits > 0 {
            let known = self.own_waits.max(self.reported_waits);
            let unlisted = known.saturating_sub(listed_waits(&self.view));
            self.omit(unlisted.clamp(1, self.dropped_waits));
        }

        self.view.omitted = self.view.omitted.max(self.own_omitted);
        if self.view.entries.len() == ENTRIES_MAX {
            self.view.omitted_caches = self.caches.saturating_sub(listed_caches(&self.view));
        }
        self.view
    }
}

fn listed_waits(view: &ResourceView) -> usize {
    let is_wait = |entry: &&Entry| entry.kind == EntryKind::Waits;
    view.entries.iter().filter(is_wait).count()
}

/// Returns the number of nodes that `view` lists as only caching the resource.
fn listed_caches(view: &ResourceView) -> u32 {
    let is_idle =
        |entry: &&Entry| entry.kind == EntryKind::Caches && !is_redundant(entry, &view.entries);
    view.entries.iter().filter(is_idle).count() as u32
}

/// Returns the indexes of the sorted `entries` that no crowd may displace: the oldest requests, and
/// for each other kind the first entry in each mode. Only this node's own loans count, because they
/// limit the modes of all holders below.
fn reserved_entries(entries: &[Entry]) -> BTreeSet<usize> {
    let of_kind = |kind| (0..entries.len()).filter(move |&index| entries[index].kind == kind);
    let mut reserved = BTreeSet::from_iter(of_kind(EntryKind::Waits).take(ENTRIES_RESERVED));

    for kind in [EntryKind::Holds, EntryKind::Silent, EntryKind::Caches] {
        let mut modes = BTreeSet::new();
        let firsts = of_kind(kind).filter(|&index| {
            let entry = &entries[index];
            (kind != EntryKind::Caches || entry.via.is_empty()) && modes.insert(&entry.mode)
        });
        reserved.extend(firsts.take(ENTRIES_RESERVED));
    }
    reserved
}

#[cfg(test)]
mod tests {
    use rm_core::id::{Class, ResourceKey, Stamp, TypeId};

    use super::*;

    fn view(entries: Vec<Entry>) -> ResourceView {
        ResourceView {
            type_id: TypeId(1),
            type_name: "rw-lock".into(),
            key: ResourceKey::new(b"x").expect("a name"),
            entries,
            omitted: 0,
            omitted_caches: 0,
            fence: 0,
        }
    }

    fn entry(kind: EntryKind, node: &str) -> Entry {
        Entry::new(kind, node.into(), NodeId(0), String::new())
    }

    fn reporter(name: &str) -> Reporter<'_> {
        Reporter {
            name,
            incarnation: Incarnation::default(),
            has_namesake: false,
        }
    }

    fn wait(number: u64) -> Entry {
        Entry {
            order: Some(Order {
                class: Class::New,
                stamp: Stamp(number),
                party: Incarnation::default(),
                seq: number,
            }),
            ..entry(EntryKind::Waits, "w")
        }
    }

    #[test]
    fn holder_is_reported_and_excess_entries_are_counted() {
        let waits = (0..ENTRIES_MAX as u64).map(wait).collect();
        let caches = vec![entry(EntryKind::Caches, "c"); ENTRIES_MAX];
        for (crowd, omitted) in [(waits, 1), (caches, 0)] {
            let mut merged = PartialAnswer::new(view(crowd));
            merged.add(reporter("a"), view(vec![entry(EntryKind::Holds, "a")]));
            let answer = merged.finish();
            assert_eq!(answer.entries.len(), ENTRIES_MAX);
            assert_eq!(answer.entries[0].kind, EntryKind::Holds);
            assert_eq!(answer.omitted, omitted);
        }
    }

    #[test]
    fn each_cache_behind_many_relays_counts_once() {
        let relays = Vec::from_iter((0..300).map(|number| format!("relay-{number}")));
        let loans = relays.iter().map(|relay| entry(EntryKind::Caches, relay));
        let mut merged = PartialAnswer::new(view(loans.take(200).collect()));
        for relay in &relays {
            let caches = ["a", "b", "c"].map(|name| entry(EntryKind::Caches, name));
            merged.add_debtor(reporter(relay), Some(view(caches.into())));
        }

        let answer = merged.finish();
        assert_eq!(listed_caches(&answer) + answer.omitted_caches, 900);
        assert!(answer.lists_all_holders());
    }

    #[test]
    fn debtor_entries_are_trimmed_incrementally_and_counted_once() {
        let mut merged = PartialAnswer::new(view(vec![wait(0)]));
        for debtor in 0..64 {
            let theirs = (0..256).map(|number| wait(debtor * 256 + number));
            merged.add(reporter("hostile"), view(theirs.collect()));
            assert!(merged.view.entries.len() < 2 * ENTRIES_MAX);
        }
        let answer = merged.finish();
        assert_eq!(answer.entries.len(), ENTRIES_MAX);
        assert_eq!(answer.omitted, 64 * 256 - ENTRIES_MAX as u32);
    }

    #[test]
    fn oldest_request_is_kept_even_if_it_is_reported_last() {
        let newer = (1..=ENTRIES_MAX as u64).map(wait).collect();
        let mut merged = PartialAnswer::new(view(newer));
        merged.add(reporter("a"), view(vec![wait(0)]));
        assert_eq!(merged.finish().entries[0].order, wait(0).order);
    }

    #[test]
    fn requests_that_a_relay_has_forwarded_are_omitted_only_once() {
        let crowd = || ResourceView {
            omitted: 1_000,
            ..view((0..ENTRIES_MAX as u64).map(wait).collect())
        };
        let mut merged = PartialAnswer::new(crowd());
        merged.add(reporter("a"), crowd());
        assert_eq!(merged.finish().omitted, 1_000);
    }

    #[test]
    fn omitted_entries_and_unresponsive_debtors_are_reported() {
        let mut theirs = view(Vec::new());
        theirs.omitted = u32::MAX;
        let mut merged = PartialAnswer::new(view(Vec::new()));
        merged.omit(1);
        merged.add(reporter("a"), theirs);
        merged.add_unresponsive("b", Incarnation::default(), "read", None);
        let answer = merged.finish();
        assert_eq!(answer.omitted, u32::MAX);
        assert_eq!(
            (answer.entries[0].kind, &*answer.entries[0].node),
            (EntryKind::Silent, "b")
        );
        assert_eq!(answer.entries[0].mode, "read");
        assert_eq!(answer.entries[0].lease_left, None);
    }
}
