//! The *idle recall*, with which a creditor near a limit on its resources asks for an unused loan.
//!
//! The recall is one `try` step for the whole loan. The step follows every real request, so it
//! blocks no request and notifies no holder. The debtor returns the loan or answers `Busy`.
//!
//! **Invariant.** The ledger does not record this recall. No request waits for the answer, and a
//! debtor may return credit at any time. The recall is sent only to a debtor that has no other
//! recall, and any later recall or grant replaces it.

use smallvec::smallvec;

use crate::credit::Credit as _;
use crate::id::{Order, PeerId};
use crate::message::{Message, Step, Steps};
use crate::owner::Owner;
use crate::owner::effect::Effects;
use crate::resource::ResourceType;

impl<T: ResourceType> Owner<T> {
    /// Asks `peer` to return its loan, unless that loan is in use. Returns `true` if the recall was
    /// sent.
    ///
    /// `number` must differ between calls. A debtor answers a step only once, and a send queue may
    /// drop the withdrawal between two recalls.
    pub(crate) fn recall_if_idle(&self, peer: PeerId, number: u64, fx: &mut Effects<T>) -> bool {
        if !self.waiting.is_empty() || self.is_shut() || self.is_inactive() {
            return false;
        }

        let debtor = self.debtors.get(peer);
        let debtor = debtor.filter(|debtor| debtor.absent.is_none() && debtor.sent.is_empty());
        let Some(loan) = debtor.and_then(|debtor| debtor.id()) else {
            return false;
        };

        let steps = smallvec![Step {
            order: Order {
                seq: number,
                ..self.last_order()
            },
            keep: T::Credit::empty(),
            try_only: true,
            // A partial return would free no resource, and cost a holder its spare credit.
            whole: true,
            accepts_increments: false,
            asks_for_holders: false,
            note: None,
        }];
        fx.send(peer, Message::Recall { loan, steps });
        true
    }

    /// Withdraws an idle recall if `order` shows that `Busy` was its answer. A remaining step would
    /// keep the debtor's fast path closed.
    pub(in crate::owner) fn withdraw_idle_recall(
        &self,
        from: PeerId,
        order: Order,
        fx: &mut Effects<T>,
    ) {
        if self.follows_every_request(order)
            && let Some(debtor) = self.debtors.get(from)
            && let Some(loan) = debtor.id()
            && debtor.sent.is_empty()
        {
            let steps = Steps::new();
            fx.send(from, Message::Recall { loan, steps });
        }
    }

    /// Returns `true` if the creditor's recall has a step that can precede a new request.
    #[inline]
    pub(in crate::owner) fn is_recalled_for_request(&self) -> bool {
        let oldest = self.recall.first();
        oldest.is_some_and(|oldest| !self.follows_every_request(oldest.step.order))
    }

    /// Returns `true` if `order` is the [last order](Self::last_order) of any node.
    #[inline]
    pub(crate) fn follows_every_request(&self, order: Order) -> bool {
        let last = self.last_order();
        order.class == last.class && order.stamp == last.stamp
    }

    /// Returns `true` if a value would prevent this owner's eviction after all loans have ended.
    pub(crate) fn is_kept_by_value(&self) -> bool {
        self.is_root() && !self.has_no_bytes()
    }
}
