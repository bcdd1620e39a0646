//! The list of a root's borrowers, which is persisted so that it survives a restart of the root.
//!
//! A root that starts without ledgers must assume that all credit is lent to unknown debtors until
//! the leases from its previous incarnation expire. With a complete list of possible borrowers, the
//! root can stop waiting as soon as each of them has claimed its loans.
//!
//! The list contains process incarnations, not locks, so it changes only when a session begins or
//! ends. When a session ends, its incarnation is removed from the list, unless it may still have
//! loans from the root's previous incarnation.

use std::collections::{BTreeMap, BTreeSet};

use crate::id::Party;

/// The process incarnations that may have valid loans from a root or from its previous incarnation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Borrowers {
    /// The number of sessions of each incarnation that has any.
    present: BTreeMap<Party, usize>,
    /// Borrowers from the root's previous incarnation that have not yet claimed all their loans.
    /// `None` means that these borrowers are unknown.
    former: Option<BTreeSet<Party>>,
}

impl Borrowers {
    /// Creates the list for a new incarnation of the root. `former` is the previous incarnation's
    /// list, if a complete one exists.
    #[must_use]
    pub const fn after(former: Option<BTreeSet<Party>>) -> Self {
        let present = BTreeMap::new();
        Self { present, former }
    }

    /// Records the start of a session. Returns `true` if `party` is new to the list, in which case
    /// the list must be persisted before any credit is lent over the session.
    pub fn add(&mut self, party: Party) -> bool {
        let was_former = self.is_former(party);
        let sessions = self.present.entry(party).or_insert(0);
        *sessions += 1;
        *sessions == 1 && !was_former
    }

    /// Records that a session has ended and its loans have been reclaimed. Returns `true` if
    /// `party` is no longer on the list.
    pub fn remove(&mut self, party: Party) -> bool {
        if let Some(sessions) = self.present.get_mut(&party) {
            *sessions -= 1;
            if *sessions > 0 {
                return false;
            }
            self.present.remove(&party);
        }
        !self.is_former(party)
    }

    /// Records that `party` has claimed all its loans from the root's previous incarnation.
    pub fn on_claims_said(&mut self, party: Party) {
        if let Some(former) = &mut self.former {
            former.remove(&party);
        }
    }

    /// Records that all loans from the previous incarnation have expired. Returns `true` if the
    /// list changed.
    pub fn on_grace_over(&mut self) -> bool {
        let former = self.former.replace(BTreeSet::new());
        let is_gone = |party: &Party| !self.present.contains_key(party);
        former.is_none_or(|former| former.iter().any(is_gone))
    }

    /// Returns all listed incarnations, or `None` if the list is incomplete.
    #[must_use]
    pub fn list(&self) -> Option<BTreeSet<Party>> {
        let former = self.former.as_ref()?;
        Some(former.iter().chain(self.present.keys()).copied().collect())
    }

    fn is_former(&self, party: Party) -> bool {
        let former = self.former.as_ref();
        former.is_some_and(|former| former.contains(&party))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{Boot, NodeId};

    fn party(boot: u64) -> Party {
        Party {
            node: NodeId::of_name(b"web-1"),
            boot: Boot(boot),
        }
    }

    fn set(boots: &[u64]) -> Option<BTreeSet<Party>> {
        Some(boots.iter().map(|&boot| party(boot)).collect())
    }

    #[test]
    fn incarnation_is_listed_while_it_has_a_session() {
        let mut list = Borrowers::after(set(&[]));
        assert!(list.add(party(1)));
        assert!(
            !list.add(party(1)),
            "a later session of the same incarnation"
        );
        assert!(!list.remove(party(1)));
        assert_eq!(list.list(), set(&[1]));
        assert!(list.remove(party(1)));
        assert_eq!(list.list(), set(&[]));
    }

    #[test]
    fn previous_borrower_stays_listed_until_it_has_claimed_its_loans() {
        let mut list = Borrowers::after(set(&[1, 2]));
        assert!(!list.add(party(1)));
        assert!(!list.remove(party(1)), "the borrower may still have loans");
        assert_eq!(list.list(), set(&[1, 2]));
        list.add(party(1));
        list.on_claims_said(party(1));
        assert!(list.remove(party(1)));
        assert_eq!(list.list(), set(&[2]));
        assert!(list.on_grace_over());
        assert_eq!(list.list(), set(&[]));
    }

    #[test]
    fn list_is_incomplete_during_grace_period_without_previous_list() {
        let mut list = Borrowers::after(None);
        list.add(party(1));
        assert_eq!(list.list(), None);
        assert!(list.on_grace_over());
        assert_eq!(list.list(), set(&[1]));
        assert!(!list.on_grace_over());
    }
}
