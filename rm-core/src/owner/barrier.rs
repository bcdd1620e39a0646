//! Barrier pins, which keep newer requests from starving a request that waits.
//!
//! A [walk](super::balance) visits requests from oldest to newest, and grants only credit that is
//! still [`free`](Walk::free). A request that cannot be granted in full *pins* the part that is
//! already available. Newer requests find that credit gone, and wait behind the pin.
//!
//! For example, a lock has 8 shares. Node A has borrowed 2, and a reader there holds one of them. A
//! writer on the server then asks for all 8.
//!
//! 1. **On its own node,** the writer pins the 6 free shares ([`Walk::pin_request`]). A newer reader
//!    there finds nothing free.
//! 2. **On other nodes,** the writer's recall takes the writer's place in the queue. On A, the recall
//!    pins the cached share ([`Walk::pin_recall`]). A newer reader on A finds nothing free either.
//! 3. When the first reader leaves, A returns both shares, and the writer gets all 8.
//!
//! Without the pins, overlapping readers could keep the writer waiting forever.
//!
//! **Pins are not stored.** The credit stays in the owner's cache, and each walk computes all pins
//! again. Canceling a request therefore needs no cleanup. An older request that arrives late can
//! still take the credit, because the walk visits that request first.

use super::walk::Walk;
use super::{Owner, sum};
use crate::credit::{Credit as _, Level as _};
use crate::id::PeerId;
use crate::message::Step;
use crate::resource::ResourceType;

/// The amount that an item could not get.
pub(super) struct Unmet<L> {
    /// The requesting debtor, if any.
    debtor: Option<PeerId>,
    missing: L,
}

impl<T: ResourceType> Walk<T> {
    /// Withholds the free `credit` from every newer item of this walk.
    #[inline]
    pub(super) fn pin_barrier(&mut self, credit: &T::Credit) {
        self.free = self.free.less(credit);
    }

    /// Pins the `available` part of `need` for a request in this owner's queue. Returns the amount
    /// that the request still lacks.
    #[inline]
    pub(super) fn pin_request(&mut self, need: &T::Level, available: &T::Credit) -> T::Level {
        self.pin_barrier(available);
        self.note_size(available);
        need.beyond(&T::Level::of(available))
    }

    /// Pins the `available` part of `need` for a request on another node, which `step` of the
    /// creditor's recall stands for. Returns the amount that the step still lacks.
    #[inline]
    pub(super) fn pin_recall(
        &mut self,
        step: &Step<T::Credit>,
        need: &T::Level,
        available: &T::Credit,
    ) -> T::Level {
        self.pin_barrier(available);

        // A request that needs the whole recall gains nothing from a partial return. The available
        // part then stays cached, but pinned, until the rest is free.
        let missing = need.beyond(&T::Level::of(available));
        if missing.is_zero() || !step.whole {
            self.to_return = sum(&self.to_return, available);
        }
        missing
    }

    /// Records that a debtor's request keeps waiting, and has pinned the credit `available`.
    pub(super) fn reserve(&mut self, owner: &Owner<T>, peer: PeerId, available: &T::Credit) {
        let plan = self.plan(owner, peer);
        plan.wants += 1;
        plan.reserved = sum(&plan.reserved, available);

        if !available.is_empty() && !self.reserved_for.contains(&peer) {
            self.reserved_for.push(peer);
        }
    }

    /// Returns the credit that a debtor's request can take from the credit reserved for the same
    /// debtor's older requests. Returns `None` unless that credit covers the whole `amount`.
    ///
    /// A request cannot take reserved credit that older requests from other nodes are waiting for.
    /// For example, a writer on A is followed by a writer on B and a reader on A. If A has already
    /// withdrawn its writer, the reserved credit belongs to B's writer, and A's reader must not
    /// overtake it.
    pub(super) fn take_from_reserved(
        &mut self,
        owner: &Owner<T>,
        peer: PeerId,
        amount: &T::Level,
    ) -> Option<T::Credit> {
        if amount.is_zero() {
            return Some(T::Credit::empty());
        }

        let mut reserved = self.plan(owner, peer).reserved.clone();
        for other in self.unmet.iter().filter(|unmet| unmet.debtor != Some(peer)) {
            reserved = reserved.less(&other.missing.draw(&reserved));
        }
        amount.draw_all(&reserved)
    }

    /// Records that an item could not get the amount `missing`, for
    /// [`take_from_reserved`](Self::take_from_reserved). `debtor` is the requesting debtor, if any.
    pub(super) fn note_unmet(&mut self, debtor: Option<PeerId>, missing: &T::Level) {
        // Credit can be reserved only for a debtor that is listed in `plans`, so there is nothing
        // to record while `plans` is empty.
        if !self.plans.is_empty() && !missing.is_zero() {
            let missing = missing.clone();
            self.unmet.push(Unmet { debtor, missing });
        }
    }
}
