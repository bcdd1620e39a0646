//! The debtors of one owner.
//!
//! Debtors with a loan are stored separately from those that are only waiting for credit, so that a
//! search for credit to recall can skip the latter.

use std::collections::{BTreeMap, BTreeSet};

use super::Debtor;
use crate::credit::Credit;
use crate::id::PeerId;

/// A map of debtors. Entries are boxed because a B-tree node allocates space for eleven, and most
/// resources have at most one debtor.
type Map<C> = BTreeMap<PeerId, Box<Debtor<C>>>;

/// The debtors of one owner.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Debtors<C> {
    /// Debtors that have a loan.
    loan_holders: Map<C>,
    /// Debtors without a loan. The next `balance` removes those that have no pending request.
    requesters: Option<Box<Requesters<C>>>,
    /// Debtors that have a loan and are still waiting for more fencing tokens.
    #[expect(
        clippy::box_collection,
        reason = "boxed because every owner has the field, but few use it"
    )]
    owed: Option<Box<BTreeSet<PeerId>>>,
}

/// Debtors without a loan.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Requesters<C> {
    debtors: Map<C>,
    /// Debtors whose loan has ended.
    ended: Vec<PeerId>,
}

impl<C> Default for Requesters<C> {
    fn default() -> Self {
        Self {
            debtors: Map::new(),
            ended: Vec::new(),
        }
    }
}

impl<C: Credit> Debtors<C> {
    pub(super) const fn new() -> Self {
        Self {
            loan_holders: Map::new(),
            requesters: None,
            owed: None,
        }
    }

    /// Records that a debtor is waiting for more fencing tokens.
    pub(super) fn owe_limit(&mut self, peer: PeerId) {
        self.owed.get_or_insert_default().insert(peer);
    }

    /// Records that a debtor is no longer waiting for more fencing tokens. If its loan has ended,
    /// the debtor must ask again once it has a new loan.
    pub(super) fn pay_limit(&mut self, peer: PeerId) {
        if let Some(owed) = &mut self.owed {
            owed.remove(&peer);
            self.owed = self.owed.take().filter(|owed| !owed.is_empty());
        }
    }

    pub(super) fn owes_limits(&self) -> bool {
        self.owed.is_some()
    }

    /// Returns `true` if `peer` is waiting for more fencing tokens.
    #[cfg(feature = "testing")]
    pub(super) fn is_owed_limit(&self, peer: PeerId) -> bool {
        self.owed.as_ref().is_some_and(|owed| owed.contains(&peer))
    }

    /// Returns the debtors that are waiting for more fencing tokens.
    pub(super) fn owed(&self) -> Vec<PeerId> {
        self.owed
            .iter()
            .flat_map(|owed| owed.iter().copied())
            .collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.loan_holders.is_empty() && !self.has_requesters()
    }

    pub(super) fn has_requesters(&self) -> bool {
        self.requesters.is_some()
    }

    pub(super) fn get(&self, peer: PeerId) -> Option<&Debtor<C>> {
        let requester = || self.requesters.as_ref()?.debtors.get(&peer);
        self.loan_holders
            .get(&peer)
            .or_else(requester)
            .map(|debtor| &**debtor)
    }

    /// Returns a mutable reference to a debtor. After opening or ending its loan, call
    /// [`place`](Self::place).
    pub(super) fn get_mut(&mut self, peer: PeerId) -> Option<&mut Debtor<C>> {
        let requester = self
            .requesters
            .as_mut()
            .and_then(|requesters| requesters.debtors.get_mut(&peer));
        let debtor = self.loan_holders.get_mut(&peer).or(requester);
        debtor.map(|debtor| &mut **debtor)
    }

    pub(super) fn contains(&self, peer: PeerId) -> bool {
        self.get(peer).is_some()
    }

    /// Returns the entry for `peer`, inserting one without a loan if necessary.
    pub(super) fn get_or_insert(&mut self, peer: PeerId, room: u64) -> &mut Debtor<C> {
        if !self.loan_holders.contains_key(&peer) {
            let requesters = self.requesters.get_or_insert_default();
            let new = || Box::new(Debtor::new(room));
            return requesters.debtors.entry(peer).or_insert_with(new);
        }
        self.get_mut(peer).expect("the debtor has a loan")
    }

    /// Inserts a debtor that has a loan. Returns `true` if `peer` was not already present.
    pub(super) fn insert(&mut self, peer: PeerId, debtor: Debtor<C>) -> bool {
        let is_new = !self.contains(peer);
        self.loan_holders.insert(peer, Box::new(debtor));
        is_new
    }

    /// Moves a debtor between the maps of debtors with and without a loan, after its loan was
    /// opened or ended.
    pub(super) fn place(&mut self, peer: PeerId) {
        if self
            .loan_holders
            .get(&peer)
            .is_some_and(|debtor| debtor.id.is_none())
        {
            let debtor = self
                .loan_holders
                .remove(&peer)
                .expect("its presence was checked above");
            self.pay_limit(peer);
            let requesters = self.requesters.get_or_insert_default();
            requesters.debtors.insert(peer, debtor);
            requesters.ended.push(peer);
        } else if let Some(requesters) = &mut self.requesters
            && requesters
                .debtors
                .get(&peer)
                .is_some_and(|debtor| debtor.id.is_some())
        {
            let debtor = requesters
                .debtors
                .remove(&peer)
                .expect("its presence was checked above");
            self.loan_holders.insert(peer, debtor);
            self.drop_requesters();
        }
    }

    /// Marks every debtor as having no loan. Call this after all loans have ended.
    pub(super) fn place_all(&mut self) {
        let requesters = self.requesters.get_or_insert_default();
        requesters.ended.extend(self.loan_holders.keys());
        requesters.debtors.append(&mut self.loan_holders);
        self.owed = None;
        self.drop_requesters();
    }

    /// Removes debtors that have neither a loan nor a pending request. `done` lists the debtors
    /// whose last request has ended. Only those and the debtors whose loan has ended are checked.
    /// If `done` is `None`, all debtors without a loan are checked.
    pub(super) fn forget_done(
        &mut self,
        done: Option<Vec<PeerId>>,
        wants: impl Fn(PeerId) -> bool,
    ) {
        let Some(requesters) = &mut self.requesters else {
            return;
        };
        let ended = core::mem::take(&mut requesters.ended);
        match done {
            Some(done) => {
                for peer in done.into_iter().chain(ended).filter(|&peer| !wants(peer)) {
                    requesters.debtors.remove(&peer);
                }
            }
            None => requesters.debtors.retain(|&peer, _| wants(peer)),
        }
        self.drop_requesters();
    }

    fn drop_requesters(&mut self) {
        if self
            .requesters
            .as_ref()
            .is_some_and(|requesters| requesters.debtors.is_empty())
        {
            self.requesters = None;
        }
    }

    /// Returns the debtors that have a loan.
    pub(super) fn loan_holders(&self) -> impl ExactSizeIterator<Item = (PeerId, &Debtor<C>)> {
        self.loan_holders
            .iter()
            .map(|(&peer, debtor)| (peer, &**debtor))
    }

    /// Returns all debtors.
    pub(super) fn iter(&self) -> impl Iterator<Item = (PeerId, &Debtor<C>)> {
        let requesters = self
            .requesters
            .iter()
            .flat_map(|requesters| &requesters.debtors);
        self.loan_holders()
            .chain(requesters.map(|(&peer, debtor)| (peer, &**debtor)))
    }

    /// Returns mutable references to all debtors. The caller must not open or end a loan.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (PeerId, &mut Debtor<C>)> {
        let requesters = self
            .requesters
            .iter_mut()
            .flat_map(|requesters| &mut requesters.debtors);
        let all = self.loan_holders.iter_mut().chain(requesters);
        all.map(|(&peer, debtor)| (peer, &mut **debtor))
    }
}

impl<C: Credit> core::ops::Index<PeerId> for Debtors<C> {
    type Output = Debtor<C>;

    fn index(&self, peer: PeerId) -> &Debtor<C> {
        self.get(peer).expect("the debtor is in the ledger")
    }
}

impl<C: Credit> Debtors<C> {
    /// Asserts that each debtor is stored according to whether it has a loan.
    pub(super) fn check(&self) {
        let has_loan = |debtor: &Debtor<C>| debtor.id.is_some();
        assert!(
            self.loan_holders.values().all(|debtor| has_loan(debtor)),
            "every loan holder must have a loan"
        );
        let Some(requesters) = &self.requesters else {
            return;
        };
        assert!(
            !requesters.debtors.is_empty()
                && !requesters.debtors.values().any(|debtor| has_loan(debtor)),
            "a debtor with a loan is in the wrong map"
        );
    }
}
