//! The list of a root's borrowers, which is persisted so that it survives a restart of the root.
//!
//! A root that starts without ledgers (records of its loans) must assume that all credit is lent to
//! unknown debtors. It normally waits until all leases from before the restart have expired. With a
//! complete list of possible borrowers, the root can stop waiting as soon as each of them has
//! claimed its loans.
//!
//! The borrower list contains process incarnations, not locks, so it changes only when a session
//! begins or ends. When a borrower's session ends, the borrower is removed from the list, unless it
//! may still have loans from before the root restarted.

use std::collections::{BTreeMap, BTreeSet};

use rm_core::id::Incarnation;

/// The set of processes that may have valid loans from a root, including loans made before the root
/// restarted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Borrowers {
    /// The number of open sessions for each process incarnation that has at least one.
    present: BTreeMap<Incarnation, usize>,
    /// Borrowers from the root's previous incarnation that have not yet claimed all their loans.
    /// `None` means that these borrowers are unknown.
    former: Option<BTreeSet<Incarnation>>,
}

impl Borrowers {
    /// Creates the borrower list for a newly started root. `former` is the list from before the
    /// restart, if a complete one exists.
    #[must_use]
    pub const fn after(former: Option<BTreeSet<Incarnation>>) -> Self {
        let present = BTreeMap::new();
        Self { present, former }
    }

    /// Records the start of a session. Returns `true` if `incarnation` is new to the list, in which
    /// case the list must be persisted before any credit is lent over the session.
    pub fn add(&mut self, incarnation: Incarnation) -> bool {
        let was_former = self.is_former(incarnation);
        let sessions = self.present.entry(incarnation).or_insert(0);
        *sessions += 1;
        *sessions == 1 && !was_former
    }

    /// Records that a session has ended and its loans have been reclaimed. Returns `true` if
    /// `incarnation` is no longer on the list.
    pub fn remove(&mut self, incarnation: Incarnation) -> bool {
        if let Some(sessions) = self.present.get_mut(&incarnation) {
            *sessions -= 1;
            if *sessions > 0 {
                return false;
            }
            self.present.remove(&incarnation);
        }
        !self.is_former(incarnation)
    }

    /// Records that `incarnation` has claimed all its loans from the root's previous incarnation.
    pub fn on_claims_said(&mut self, incarnation: Incarnation) {
        if let Some(former) = &mut self.former {
            former.remove(&incarnation);
        }
    }

    /// Records that all loans from before the root's restart have expired. Returns `true` if the
    /// borrower list changed.
    pub fn on_grace_over(&mut self) -> bool {
        let former = self.former.replace(BTreeSet::new());
        let is_gone = |incarnation: &Incarnation| !self.present.contains_key(incarnation);
        former.is_none_or(|former| former.iter().any(is_gone))
    }

    /// Returns all listed incarnations, or `None` if the list is incomplete.
    #[must_use]
    pub fn list(&self) -> Option<BTreeSet<Incarnation>> {
        let former = self.former.as_ref()?;
        Some(former.iter().chain(self.present.keys()).copied().collect())
    }

    /// Returns `true` if the list is complete and has no borrower.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.present.is_empty() && self.former.as_ref().is_some_and(BTreeSet::is_empty)
    }

    fn is_former(&self, incarnation: Incarnation) -> bool {
        let former = self.former.as_ref();
        former.is_some_and(|former| former.contains(&incarnation))
    }
}

#[cfg(test)]
mod tests {
    use rm_core::id::{Boot, NodeId};

    use super::*;

    fn incarnation(boot: u64) -> Incarnation {
        Incarnation {
            node: NodeId::of_name(b"web-1"),
            boot: Boot(boot),
        }
    }

    fn set(boots: &[u64]) -> Option<BTreeSet<Incarnation>> {
        Some(boots.iter().map(|&boot| incarnation(boot)).collect())
    }

    #[test]
    fn incarnation_is_listed_while_it_has_a_session() {
        let mut list = Borrowers::after(set(&[]));
        assert!(list.add(incarnation(1)));
        assert!(
            !list.add(incarnation(1)),
            "a later session of the same incarnation"
        );
        assert!(!list.remove(incarnation(1)));
        assert_eq!(list.list(), set(&[1]));
        assert!(list.remove(incarnation(1)));
        assert_eq!(list.list(), set(&[]));
    }

    #[test]
    fn previous_borrower_stays_listed_until_it_has_claimed_its_loans() {
        let mut list = Borrowers::after(set(&[1, 2]));
        assert!(!list.add(incarnation(1)));
        assert!(
            !list.remove(incarnation(1)),
            "the borrower may still have loans"
        );
        assert_eq!(list.list(), set(&[1, 2]));
        list.add(incarnation(1));
        list.on_claims_said(incarnation(1));
        assert!(list.remove(incarnation(1)));
        assert_eq!(list.list(), set(&[2]));
        assert!(list.on_grace_over());
        assert_eq!(list.list(), set(&[]));
    }

    #[test]
    fn list_is_incomplete_during_grace_period_without_previous_list() {
        let mut list = Borrowers::after(None);
        list.add(incarnation(1));
        assert_eq!(list.list(), None);
        assert!(list.on_grace_over());
        assert_eq!(list.list(), set(&[1]));
        assert!(!list.on_grace_over());
    }
}
