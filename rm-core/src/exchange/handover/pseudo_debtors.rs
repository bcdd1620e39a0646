//! Pseudo debtors, which are placeholders for debtors that have no session with this root.
//!
//! A root that takes over a resource knows the loans and their holders, but has no session to
//! associate them with. It assigns each such loan to a *pseudo debtor*, which sends no messages.
//! The loan is reclaimed once it has certainly expired, or once its holder has closed or has
//! finished claiming. Credit whose state is entirely unknown is assigned to a pseudo debtor with an
//! unknown holder.
//!
//! Loans that have the same holder and expire at nearly the same time share one pseudo debtor
//! ([`round_up_expiry`]). Each holder therefore needs only a few pseudo debtors, regardless of how
//! many resources it has.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use crate::id::{Incarnation, PeerId};
use crate::ledger::LoanHolder;
use crate::time::Time;

/// The lowest peer ID of a pseudo debtor. All session IDs are below it.
const FIRST: u64 = 1 << 62;

/// Returns `true` if `peer` is a pseudo debtor rather than a real session.
#[must_use]
pub const fn is_pseudo_debtor(peer: PeerId) -> bool {
    peer.0 >= FIRST
}

/// A placeholder for a debtor without a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PseudoDebtor {
    /// The holder of the loans.
    pub holder: LoanHolder,
    /// The time at which this pseudo debtor's loans expire, on this node's clock.
    pub until: Time,
}

/// Rounds `until` up by at most 1/32 of the lease. Loans with similar expiry times can then be
/// reclaimed together.
pub fn round_up_expiry(until: Time, lease: Duration) -> Time {
    let grain = (lease.as_nanos() as u64 / 32).max(1);
    let later = until.as_nanos().checked_next_multiple_of(grain);
    later.map_or(Time::MAX, Time::from_nanos)
}

/// Returns the expiry `until`, raised to `floor` unless it has passed.
pub(crate) fn postponed(now: Time, until: Time, floor: Time) -> Time {
    if now < until { until.max(floor) } else { until }
}

/// All of one lender's placeholders for debtors without a session.
#[derive(Clone, Debug, Default)]
pub struct PseudoDebtors {
    added: u64,
    all: BTreeMap<PeerId, PseudoDebtor>,
    /// The pseudo debtors, ordered by expiry time.
    ends: BTreeSet<(Time, PeerId)>,
    /// The pseudo debtors, ordered by loan holder.
    holders: BTreeSet<(LoanHolder, PeerId)>,
}

impl PseudoDebtors {
    /// Adds a pseudo debtor that stands in for `holder` and expires at `until`.
    pub fn add(&mut self, holder: LoanHolder, until: Time) -> PeerId {
        let peer = PeerId(FIRST + self.added);
        self.added += 1;
        self.all.insert(peer, PseudoDebtor { holder, until });
        self.ends.insert((until, peer));
        self.holders.insert((holder, peer));
        peer
    }

    /// Returns the pseudo debtor with the ID `peer`.
    pub fn find(&self, peer: PeerId) -> Option<PseudoDebtor> {
        self.all.get(&peer).copied()
    }

    /// Removes and returns the pseudo debtors that have expired by `now`.
    pub fn take_expired(&mut self, now: Time) -> Vec<PeerId> {
        let mut expired = Vec::new();
        while let Some(&(until, peer)) = self.ends.first()
            && now >= until
        {
            self.remove(peer);
            expired.push(peer);
        }
        expired
    }

    /// Removes a pseudo debtor before it expires.
    pub fn remove(&mut self, peer: PeerId) {
        if let Some(pseudo_debtor) = self.all.remove(&peer) {
            self.ends.remove(&(pseudo_debtor.until, peer));
            self.holders.remove(&(pseudo_debtor.holder, peer));
        }
    }

    /// Makes the pseudo debtors of `incarnation` expire immediately.
    pub fn expire(&mut self, incarnation: Incarnation) {
        self.reschedule(LoanHolder::Party(incarnation), |_| Time::ZERO);
    }

    /// Makes the pseudo debtors of `holder` last at least until `floor`, unless they have expired.
    pub fn postpone(&mut self, now: Time, holder: LoanHolder, floor: Time) {
        self.reschedule(holder, |until| postponed(now, until, floor));
    }

    fn reschedule(&mut self, holder: LoanHolder, expiry: impl Fn(Time) -> Time) {
        let own = (holder, PeerId(FIRST))..=(holder, PeerId(u64::MAX));
        for &(_, peer) in self.holders.range(own) {
            if let Some(pseudo_debtor) = self.all.get_mut(&peer) {
                self.ends.remove(&(pseudo_debtor.until, peer));
                pseudo_debtor.until = expiry(pseudo_debtor.until);
                self.ends.insert((pseudo_debtor.until, peer));
            }
        }
    }

    /// Returns the IDs of all pseudo debtors.
    pub fn peers(&self) -> impl Iterator<Item = PeerId> + '_ {
        self.all.keys().copied()
    }

    /// Returns the earliest expiry time.
    pub fn next_end(&self) -> Option<Time> {
        self.ends.first().map(|&(until, _)| until)
    }
}
