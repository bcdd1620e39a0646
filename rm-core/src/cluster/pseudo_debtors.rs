//! Pseudo debtors: placeholders for what was lent to nodes that have no session here.
//!
//! A root that takes a resource over knows what is lent, and to whom, but not over which session: it owes each such
//! loan to a *pseudo debtor*, which says nothing and is taken back from when its trust is surely over. What is
//! not known at all is lent to a pseudo debtor whom nobody knows.
//!
//! Loans of one lessee that end at nearly the same time share a pseudo debtor ([`together`]): so there are a few for each lessee,
//! however many resources it has.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use crate::id::PeerId;
use crate::ledger::Lessee;
use crate::time::Time;

/// The numbers of pseudo debtors begin here, above those of all sessions.
const FIRST: u64 = 1 << 62;

/// Returns whether that is no session, but a pseudo debtor.
#[must_use]
pub const fn is_pseudo_debtor(peer: PeerId) -> bool {
    peer.0 >= FIRST
}

/// One pseudo debtor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PseudoDebtor {
    pub(crate) lessee: Lessee,
    /// The end of its trust, by this node's clock.
    pub(crate) until: Time,
}

/// The common end of loans that end at about `until`, so that they are taken back together: later than that, by no more than a
/// thirty-second of the lease.
pub(crate) fn together(until: Time, lease: Duration) -> Time {
    let grain = (lease.as_nanos() as u64 / 32).max(1);
    let later = until.as_nanos().checked_next_multiple_of(grain);
    later.map_or(Time::MAX, Time::from_nanos)
}

/// All of one lender.
#[derive(Clone, Debug)]
pub(crate) struct PseudoDebtors {
    next: u64,
    all: BTreeMap<PeerId, PseudoDebtor>,
    /// The end of each, in order.
    ends: BTreeSet<(Time, PeerId)>,
}

impl PseudoDebtors {
    pub(crate) const fn new() -> Self {
        Self {
            next: FIRST,
            all: BTreeMap::new(),
            ends: BTreeSet::new(),
        }
    }

    /// One for `lessee`, which is over at `until`.
    pub(crate) fn add(&mut self, lessee: Lessee, until: Time) -> PeerId {
        let peer = PeerId(self.next);
        self.next += 1;
        self.all.insert(peer, PseudoDebtor { lessee, until });
        self.ends.insert((until, peer));
        peer
    }

    pub(crate) fn find(&self, peer: PeerId) -> Option<PseudoDebtor> {
        self.all.get(&peer).copied()
    }

    /// Removes and returns the pseudo debtors whose time is over by now.
    pub(crate) fn take_over(&mut self, now: Time) -> Vec<PeerId> {
        let mut over = Vec::new();
        while let Some(&(until, peer)) = self.ends.first()
            && now >= until
        {
            self.ends.pop_first();
            self.all.remove(&peer);
            over.push(peer);
        }
        over
    }

    /// Forgets one that is over before its time.
    pub(crate) fn remove(&mut self, peer: PeerId) {
        if let Some(pseudo_debtor) = self.all.remove(&peer) {
            self.ends.remove(&(pseudo_debtor.until, peer));
        }
    }

    /// All of them.
    pub(crate) fn peers(&self) -> impl Iterator<Item = PeerId> + '_ {
        self.all.keys().copied()
    }

    /// The time at which the next is over.
    pub(crate) fn next_end(&self) -> Option<Time> {
        self.ends.first().map(|&(until, _)| until)
    }
}
