//! Repeated requests, which a walk skips while all credit is on this node.
//!
//! If a local request has to wait, so does every newer one for the same amount. A visit to such a
//! *repeat* would only ask peers for credit, reserve free credit, and notify holders.
//!
//! **Invariant.** Skipping a repeat changes no decision. No peer has any credit. The older request
//! has notified the same holders. Either no credit was free for that request, or the type's shares
//! never run out, so that one reserved share blocks as much as two.
//!
//! Unlike the [tail](super::tail), this applies while other credit is free, as with two shared
//! modes that exclude each other. Unlike [parking](crate::owner::tables::parking), it keeps no state
//! between walks, so each request asks for its credit as soon as a peer has some.

use smallvec::SmallVec;

use crate::credit::Credit as _;
use crate::owner::tables::queue::Requests;
use crate::owner::walk::Walk;
use crate::owner::{Owner, Requester, Spare, Thresholds, Waiting};
use crate::resource::{Lending, ResourceType};

/// Maximum number of amounts whose repeats one walk skips. A new request is compared with the same
/// number of older ones.
const AMOUNTS_MAX: usize = 8;

/// The amounts for which a walk has left a local request waiting.
pub(in crate::owner) struct BlockedAmounts<L>(SmallVec<[L; 2]>);

impl<L: Clone + Eq> BlockedAmounts<L> {
    pub(in crate::owner) fn new() -> Self {
        Self(SmallVec::new())
    }

    /// Records the amount of a request that keeps waiting. Returns `true` if it was recorded.
    #[inline]
    pub(in crate::owner) fn add(&mut self, request: &Waiting<L>) -> bool {
        let is_added = is_plain(request) && self.0.len() < AMOUNTS_MAX;
        if is_added {
            self.0.push(request.level.clone());
        }
        is_added
    }

    /// Returns `true` if `request` is a repeat.
    #[inline]
    pub(in crate::owner) fn includes(&self, request: &Waiting<L>) -> bool {
        self.0.contains(&request.level) && is_plain(request)
    }

    /// Returns `true` if `unseen` is short enough to check, and has only repeats.
    pub(in crate::owner) fn includes_all(
        &self,
        unseen: &Requests<L>,
        thresholds: &Thresholds,
    ) -> bool {
        unseen.len() <= thresholds.unparked_max
            && unseen.iter().all(|request| self.includes(request))
    }
}

impl<T: ResourceType> Owner<T> {
    /// Returns `true` if the next walk may skip repeats.
    #[inline]
    pub(in crate::owner) fn skips_repeats(&self, spare: Spare) -> bool {
        // Credit that a repeat has not reserved would be returned as spare credit.
        self.waiting.is_long()
            && spare == Spare::Keep
            && T::LENDING == Lending::Loaned
            && self.debtors.is_empty()
            && self.recall.is_empty()
            && *self.credit.borrowed() == self.capital
    }

    /// Returns `true` if a walk would skip the new `request`, which therefore needs none.
    #[inline]
    pub(in crate::owner) fn is_repeat(&self, request: &Waiting<T::Level>) -> bool {
        let is_repeated = |older: &Waiting<T::Level>| {
            older.level == request.level && older.order < request.order && is_plain(older)
        };

        // A conversion that waits its turn may have to pass the request.
        (T::HAS_MODES || self.credit.cached().is_empty())
            && is_plain(request)
            && self.skips_repeats(Spare::Keep)
            && !self.waiting.has_turns()
            && self.waiting.iter().take(AMOUNTS_MAX).any(is_repeated)
    }
}

impl<T: ResourceType> Walk<T> {
    /// Returns `true` if the next request, should it wait, can stand for its repeats.
    #[inline]
    pub(in crate::owner) fn next_stands_for_repeats(&self) -> bool {
        T::HAS_MODES || self.free.is_empty()
    }
}

/// Returns `true` if the amount alone determines what `request` needs, and the request can wait.
const fn is_plain<L>(request: &Waiting<L>) -> bool {
    matches!(request.requester, Requester::Local(_))
        && !request.try_only
        && request.group.is_none()
        && !request.has_expired()
}
