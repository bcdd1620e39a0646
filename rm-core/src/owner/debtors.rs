//! The debtors of one owner.
//!
//! Debtors with a loan are stored separately from those that are only waiting for credit, so that a
//! search for credit to recall can skip the latter.

use std::collections::BTreeSet;

use smallvec::SmallVec;

use super::Debtor;
use super::peer_map::PeerMap;
use crate::credit::Credit;
use crate::id::PeerId;

/// The debtors of one owner. The inline capacities suffice for a handover between two debtors.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Debtors<C> {
    /// Debtors that have a loan.
    loan_holders: PeerMap<Box<Debtor<C>>, 1>,
    /// Debtors without a loan. The next `balance` removes those that have no pending request.
    requesters: PeerMap<Box<Debtor<C>>, 2>,
    /// The requesters whose loan has ended.
    ended: SmallVec<[PeerId; 2]>,
    /// Debtors that have a loan and are still waiting for more fencing tokens.
    #[expect(
        clippy::box_collection,
        reason = "boxed because every owner has the field, but few use it"
    )]
    owed: Option<Box<BTreeSet<PeerId>>>,
}

impl<C: Credit> Debtors<C> {
    pub(super) fn new() -> Self {
        Self {
            loan_holders: PeerMap::new(),
            requesters: PeerMap::new(),
            ended: SmallVec::new(),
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
        !self.requesters.is_empty()
    }

    #[inline]
    pub(super) fn get(&self, peer: PeerId) -> Option<&Debtor<C>> {
        let requester = || self.requesters.get(peer);
        self.loan_holders
            .get(peer)
            .or_else(requester)
            .map(|debtor| &**debtor)
    }

    /// Returns a mutable reference to a debtor. After opening or ending its loan, call
    /// [`place`](Self::place).
    #[inline]
    pub(super) fn get_mut(&mut self, peer: PeerId) -> Option<&mut Debtor<C>> {
        let debtor = self.loan_holders.get_mut(peer);
        debtor
            .or_else(|| self.requesters.get_mut(peer))
            .map(|debtor| &mut **debtor)
    }

    pub(super) fn contains(&self, peer: PeerId) -> bool {
        self.get(peer).is_some()
    }

    /// Returns the entry for `peer`, inserting one without a loan if necessary.
    pub(super) fn get_or_insert(&mut self, peer: PeerId, room: u64) -> &mut Debtor<C> {
        match self.loan_holders.get_mut(peer) {
            Some(debtor) => debtor,
            None => (self.requesters).get_or_insert_with(peer, || Box::new(Debtor::new(room))),
        }
    }

    /// Inserts a debtor that has a loan. Returns `true` if `peer` was not already present.
    pub(super) fn insert(&mut self, peer: PeerId, debtor: Debtor<C>) -> bool {
        let is_new = !self.contains(peer);
        self.loan_holders.remove(peer);
        self.loan_holders.insert(peer, Box::new(debtor));
        is_new
    }

    /// Moves a debtor between the maps of debtors with and without a loan, after its loan was
    /// opened or ended.
    pub(super) fn place(&mut self, peer: PeerId) {
        if self.get(peer).is_some_and(|debtor| debtor.id.is_some()) {
            if let Some(debtor) = self.requesters.remove(peer) {
                self.loan_holders.insert(peer, debtor);
                if self.requesters.is_empty() {
                    self.ended.clear();
                }
            }
        } else {
            self.end_loan(peer);
        }
    }

    fn end_loan(&mut self, peer: PeerId) {
        if let Some(debtor) = self.loan_holders.remove(peer) {
            self.pay_limit(peer);
            self.requesters.insert(peer, debtor);
            self.ended.push(peer);
        }
    }

    /// Marks every debtor as having no loan. Call this after all loans have ended.
    pub(super) fn place_all(&mut self) {
        let peers: Vec<_> = self.loan_holders().map(|(peer, _)| peer).collect();
        peers.into_iter().for_each(|peer| self.end_loan(peer));
        self.owed = None;
    }

    /// Removes debtors that have neither a loan nor a pending request. `done` lists the debtors
    /// whose last request has ended. Only those and the debtors whose loan has ended are checked.
    /// If `done` is `None`, all debtors without a loan are checked.
    pub(super) fn forget_done(
        &mut self,
        done: Option<Vec<PeerId>>,
        wants: impl Fn(PeerId) -> bool,
    ) {
        let ended = core::mem::take(&mut self.ended);
        match done {
            Some(done) => {
                for peer in done.into_iter().chain(ended).filter(|&peer| !wants(peer)) {
                    self.requesters.remove(peer);
                }
            }
            None => self.requesters.retain(wants),
        }
    }

    /// Returns the debtors that have a loan.
    pub(super) fn loan_holders(&self) -> impl ExactSizeIterator<Item = (PeerId, &Debtor<C>)> {
        self.loan_holders
            .iter()
            .map(|(peer, debtor)| (peer, &**debtor))
    }

    /// Returns all debtors.
    pub(super) fn iter(&self) -> impl Iterator<Item = (PeerId, &Debtor<C>)> {
        let all = self.loan_holders.iter().chain(self.requesters.iter());
        all.map(|(peer, debtor)| (peer, &**debtor))
    }

    /// Returns mutable references to all debtors. The caller must not open or end a loan.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (PeerId, &mut Debtor<C>)> {
        let all = self
            .loan_holders
            .iter_mut()
            .chain(self.requesters.iter_mut());
        all.map(|(peer, debtor)| (peer, &mut **debtor))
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
        assert!(
            self.loan_holders
                .iter()
                .all(|(_, debtor)| debtor.id.is_some()),
            "every loan holder must have a loan"
        );
        assert!(
            self.requesters
                .iter()
                .all(|(_, debtor)| debtor.id.is_none()),
            "a debtor with a loan is in the wrong map"
        );
    }
}
