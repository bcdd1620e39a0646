//! Computes the blockers of each waiting request: the holders and older requests that it conflicts
//! with.
//!
//! The computed blockers are only for diagnostics. The server grants requests based on credit,
//! whereas this module compares mode names. The module treats two readers as compatible and all
//! other pairs as conflicting.

use rm_core::id::Order;
use rm_core::inspect::{Entry, EntryKind};
use serde::Serialize;

/// Maximum number of blockers to list for one request.
const BLOCKERS_SHOWN_MAX: usize = 16;

/// The blockers of one waiting request. Requests and blockers are indexes into the list of entries.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Front {
    /// The waiting request.
    pub(super) entry: usize,
    /// The number of requests that will be served before this one.
    pub(super) older: usize,
    /// The blockers: first the actual and possible holders, then the older requests, oldest first.
    pub(super) behind: Vec<usize>,
    /// The number of further blockers that are not listed.
    pub(super) more: usize,
}

/// Returns the blockers of each waiting entry, in the order in which the entries will be served.
pub(super) fn of(entries: &[Entry]) -> Vec<Front> {
    let waits = |entry: &&(usize, &Entry)| entry.1.kind == EntryKind::Waits;
    let all: Vec<_> = entries.iter().enumerate().collect();
    let mut queue: Vec<_> = all.iter().filter(waits).collect();
    queue.sort_by_key(|(place, entry)| (entry.order, *place));
    let fronts = queue.iter().enumerate().map(|(older, (place, waiting))| {
        let holders = all.iter().filter(|(_, other)| may_hold(other, entries));
        let in_front = holders.chain(queue[..older].iter().copied());
        let blocking = in_front
            .filter(|(_, other)| !are_compatible(waiting, other) && !converts(waiting, other));
        let mut behind: Vec<_> = blocking.map(|(place, _)| *place).collect();
        let more = behind.len().saturating_sub(BLOCKERS_SHOWN_MAX);
        behind.truncate(BLOCKERS_SHOWN_MAX);
        Front {
            entry: *place,
            older,
            behind,
            more,
        }
    });
    fronts.collect()
}

/// Returns `true` if the entry is a holder, or is cached credit that may be in use. Cached credit
/// is ignored if the same node also appears as a holder, a waiter or an unresponsive node, because
/// that other entry is more specific.
fn may_hold(entry: &Entry, all: &[Entry]) -> bool {
    let says_more = |kind| {
        all.iter()
            .any(|other| other.kind == kind && other.owner().is(entry.owner()))
    };
    match entry.kind {
        EntryKind::Holds | EntryKind::Silent => true,
        EntryKind::Caches => ![EntryKind::Holds, EntryKind::Silent, EntryKind::Waits]
            .into_iter()
            .any(says_more),
        EntryKind::Waits => false,
    }
}

/// Returns `true` if `waiting` is a conversion of `held`. A hold does not block its own conversion.
fn converts(waiting: &Entry, held: &Entry) -> bool {
    let is_conversion = |order: Order| rm_dlm::manager::is_conversion(order, &waiting.label);
    held.kind == EntryKind::Holds
        && waiting.order.is_some_and(is_conversion)
        && waiting.owner().is(held.owner())
        && waiting.label == held.label
}

fn are_compatible(one: &Entry, other: &Entry) -> bool {
    one.mode == "read" && other.mode == "read"
}

#[cfg(test)]
mod tests {
    use rm_core::id::Class;
    use rm_core::id::{Incarnation, NodeId, Stamp};

    use super::*;

    fn entry(kind: EntryKind, node: &str, mode: &str, asked: u64) -> Entry {
        let order = Order {
            class: Class::New,
            stamp: Stamp(asked),
            party: Incarnation::default(),
            seq: 0,
        };
        Entry {
            order: (kind == EntryKind::Waits).then_some(order),
            ..Entry::new(kind, node.into(), NodeId(0), mode.into())
        }
    }

    #[test]
    fn request_is_blocked_by_holders_and_older_conflicting_requests() {
        let entries = [
            entry(EntryKind::Caches, "a", "all", 0),
            entry(EntryKind::Holds, "a", "read", 0),
            entry(EntryKind::Waits, "d", "read", 9),
            entry(EntryKind::Waits, "b", "write", 7),
            entry(EntryKind::Waits, "c", "read", 8),
        ];
        let fronts = of(&entries);
        let behind = |place: usize| (fronts[place].entry, fronts[place].behind.clone());
        assert_eq!(behind(0), (3, vec![1]));
        assert_eq!(behind(1), (4, vec![3]));
        // The older reader does not block this reader.
        assert_eq!(behind(2), (2, vec![3]));
        assert_eq!(fronts[2].older, 2);
    }

    #[test]
    fn conversion_is_not_blocked_by_its_own_hold() {
        let mut waits = entry(EntryKind::Waits, "a", "write", 7);
        waits.order.as_mut().expect("the entry is waiting").class = Class::Convert;
        let entries = [
            entry(EntryKind::Holds, "a", "read", 0),
            entry(EntryKind::Holds, "b", "read", 0),
            waits,
        ];
        assert_eq!(of(&entries)[0].behind, [1]);
    }

    #[test]
    fn cached_credit_of_unknown_use_counts_as_a_blocker() {
        let entries = [
            entry(EntryKind::Caches, "a", "all", 0),
            entry(EntryKind::Caches, "b", "1 share", 0),
            entry(EntryKind::Waits, "b", "write", 7),
        ];
        assert_eq!(of(&entries)[0].behind, [0]);
    }

    #[test]
    fn blockers_beyond_the_limit_are_only_counted() {
        let mut entries = vec![entry(EntryKind::Holds, "a", "read", 0); BLOCKERS_SHOWN_MAX + 3];
        entries.push(entry(EntryKind::Waits, "b", "write", 7));
        let front = &of(&entries)[0];
        assert_eq!((front.behind.len(), front.more), (BLOCKERS_SHOWN_MAX, 3));
    }
}
