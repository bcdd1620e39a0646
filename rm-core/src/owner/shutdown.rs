//! Graceful shutdown of an owner. The owner denies new requests, waits for its holders, recalls all
//! loans and returns free credit.
//!
//! ```text
//! new requests and wants   denied immediately
//! waiting requests         denied immediately; a denied conversion keeps its hold
//! local holders            notified and awaited; revoked only if they promised to yield
//! debtors                  sent a recall for all credit, with the shutdown's order
//! free credit              returned as soon as it is free; a root keeps it
//! ```
//!
//! **Invariants.** Only free credit is returned to the creditor, never held or lent credit. Once
//! the shutdown starts, the owner queues no requests, sends no wants and makes no loans, so the
//! ledger can only shrink. An owner that [has finished shutting down](Owner::is_shutdown_complete)
//! stays in that state even if late messages arrive.
//!
//! **Fairness.** The shutdown is the last item in each pass over the queue. The creditor's recall
//! comes first, so that its `try` requests are answered. The shutdown's own recall carries its
//! position in the request order. A debtor therefore still serves older requests from its loan,
//! while newer requests wait. Otherwise a continuously busy debtor would never return its credit.
//!
//! **Cancellation.** A graceful shutdown cannot be canceled.

use super::notice::Shortfall;
use super::walk::{RecallCause, Walk};
use super::{Owner, RecallStep, Spare, sum};
use crate::credit::{Credit as _, Level as _};
use crate::effect::Effects;
use crate::id::{Order, Stamp};
use crate::message::Refusal;
use crate::resource::{Lending, ResourceType};
use crate::time::Time;

impl<T: ResourceType> Owner<T> {
    /// Starts a graceful shutdown. The owner denies new requests, waits for its holders, recalls
    /// all loans and returns free credit. [`is_shutdown_complete`](Self::is_shutdown_complete)
    /// reports when it has finished. Further calls have no effect.
    ///
    /// `order` is the shutdown's position in the global request order. Its priority class must be
    /// `New`.
    pub fn shut_down_gracefully(&mut self, now: Time, order: Order, fx: &mut Effects<T>) {
        if self.is_shutting_down() {
            return;
        }
        self.shutting_down = Some(order);
        for waiting in self.waiting.extract(|_| true) {
            self.deny(&waiting, Refusal::ShuttingDown, fx);
        }
        self.balance(now, Spare::Return, fx);
    }

    /// Returns `true` if a graceful shutdown has started.
    #[must_use]
    pub const fn is_shutting_down(&self) -> bool {
        self.shutting_down.is_some()
    }

    /// Returns `true` if a graceful shutdown has finished. The owner then has no holds, no debtors
    /// and no requests pending at the creditor. Unless it is a root, it also has no borrowed
    /// credit. This state is permanent.
    #[must_use]
    pub fn is_shutdown_complete(&self) -> bool {
        let is_returned = self.is_root() || self.borrowed.is_empty();
        self.is_shutting_down()
            && is_returned
            && self.holds.is_empty()
            && self.debtors.is_empty()
            && self.wants.is_empty()
    }

    /// Decides whether to keep unused credit cached or return it to the creditor.
    pub(super) fn spare(&self, asked: Spare) -> Spare {
        if self.is_orphan() {
            Spare::Keep
        } else if self.is_shutting_down() || !self.caches() || self.has_large_loan() {
            Spare::Return
        } else {
            asked
        }
    }

    /// Returns `true` if this owner may keep unused credit.
    pub(super) fn caches(&self) -> bool {
        self.settings.caches || self.is_root() || T::LENDING == Lending::UsedUp
    }

    /// Processes the graceful shutdown as the last item in a pass over the queue. Recalls all
    /// remaining loans and notifies local holders.
    pub(super) fn visit_shutdown(
        &self,
        walk: &mut Walk<T::Credit, T::Level>,
        steps: &[RecallStep<T::Credit>],
    ) {
        let Some(order) = self.shutting_down else {
            return;
        };
        if !self.holds.is_empty() {
            let holds = self.holds.iter();
            let held = holds.fold(T::Credit::empty(), |held, (_, hold)| {
                sum(&held, &hold.credit)
            });
            walk.note_missed(Shortfall {
                order,
                level: T::Level::of(&held),
                note: None,
                converts: None,
                group: None,
            });
        }
        let Some(order) = behind(order, steps) else {
            return;
        };
        let asking = RecallCause {
            debtor: None,
            order,
            try_only: false,
            whole: false,
            note: None,
        };
        walk.ask(self, &asking, Clone::clone);
    }
}

/// Returns the ordering key under which a graceful shutdown recalls loans. A recall's entries must
/// be sorted with the shutdown last, so the key is moved past every entry in `steps`, the
/// creditor's recall. Returns `None` if no later key exists, in which case the shutdown's recall
/// waits until the creditor's entry is satisfied.
fn behind<C>(order: Order, steps: &[RecallStep<C>]) -> Option<Order> {
    let Some(last) = steps.last().map(|last| last.step.order) else {
        return Some(order);
    };
    let next = Order {
        stamp: Stamp(last.stamp.0.saturating_add(1)),
        ..order
    };
    Some(if last < order { order } else { next }).filter(|order| last < *order)
}
