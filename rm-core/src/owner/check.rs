//! The invariants of an owner, which hold after every input.

use super::{Asker, Owner, Spare, Upstream, sum};
use crate::credit::Credit;
use crate::effect::{Effect, Effects};
use crate::message::Message;
use crate::resource::{Lending, ResourceType};
use crate::time::Time;

/// The most requests, holds and debtors together that are looked at after each input. The explorer and the simulator look at
/// all there are.
const CHECKED_MAX: usize = 128;

/// The longest queue that is walked once more to see that there was nothing to decide.
const WALKED_MAX: usize = 32;

impl<T: ResourceType> Owner<T> {
    /// Asserts every invariant of one owner.
    ///
    /// # Panics
    /// If one does not hold: a bug of the framework or of the type's algebra.
    pub fn check(&self) {
        self.check_books();
        self.check_lists();
        self.check_orphan();
        self.check_tenure();
        self.check_value();
        self.check_colour();
    }

    /// Asserts every invariant after an input, in a build with assertions, where that costs little: with thousands that wait,
    /// a program of a user would take the square of their number.
    pub(super) fn check_small(&self) {
        if cfg!(debug_assertions) && self.is_small() {
            self.check();
        }
    }

    fn is_small(&self) -> bool {
        let loans = self.debtors.lessees().len();
        self.waiting.len() + self.holds.len_max() + loans <= CHECKED_MAX
    }

    /// Each unit is in exactly one place.
    fn check_books(&self) {
        let empty = T::Credit::empty;
        let held = self
            .holds
            .iter()
            .fold(empty(), |total, (_, hold)| sum(&total, &hold.credit));
        let lent = self
            .debtors
            .iter()
            .fold(empty(), |total, (_, d)| sum(&total, &d.loan));
        assert_eq!(lent, self.lent, "the loans add up to what is lent");
        let all = sum(&sum(&held, &lent), &self.cached);
        assert_eq!(
            all, self.borrowed,
            "held, lent and cached add up to what is borrowed"
        );
        assert!(
            self.capital.covers(&self.borrowed),
            "nobody has more than the capital"
        );
        if self.is_root() {
            let is_whole = T::LENDING == Lending::UsedUp || self.borrowed == self.capital;
            assert!(
                is_whole || self.is_gathering(),
                "an active root has the capital"
            );
            assert!(
                self.recall.is_empty() && self.wants.is_empty(),
                "a root has no creditor"
            );
        }
        if let Upstream::Debtor { peer: None, .. } = self.upstream {
            assert!(
                T::LENDING == Lending::UsedUp || self.borrowed.is_empty() || self.is_orphan(),
                "only an orphan is borrowed without a session"
            );
        }
    }

    /// Checks what a debtor has that no root of the present view has answered for.
    fn check_orphan(&self) {
        let Some(orphan) = &self.orphan else {
            return;
        };
        assert!(!self.is_root(), "a root claims nothing");
        assert!(
            T::LENDING == Lending::Loaned,
            "what was given for good is not claimed"
        );
        assert!(
            self.recall.is_empty() && !self.is_revoked,
            "an orphan cannot shrink"
        );
        assert_eq!(
            self.present_loan(),
            Some(orphan.loan),
            "it has the name of the last loan"
        );
        assert_eq!(
            orphan.claim.is_some(),
            self.creditor().is_some(),
            "what is to be claimed is claimed as soon as there is somebody to claim it of"
        );
    }

    /// A root that may say nothing, and what is left to do since it became one.
    fn check_tenure(&self) {
        if self.is_gathering() {
            let is_empty = self.borrowed.is_empty() && self.holds.is_empty();
            assert!(
                is_empty && self.debtors.lessees().len() == 0,
                "nothing is lent or held before there is a book"
            );
        }
        for (peer, debtor) in self.debtors.iter() {
            let asks = || self.waiting.wants_of(peer) > 0;
            assert!(
                debtor.absent.is_none() || (self.is_root() && debtor.sent.is_empty() && !asks()),
                "who is absent is neither heard nor asked"
            );
        }
        if let Some(left) = &self.succession {
            assert!(self.is_root(), "only a root succeeds another");
            assert!(
                left.claims.is_empty() || self.is_silent(),
                "a root that may speak has answered all claims"
            );
            let peers = || left.claims.iter().map(|recorded| recorded.peer);
            let is_one = |peer| peers().filter(|other| *other == peer).count() == 1;
            assert!(peers().all(is_one), "one claim of each session is recorded");
            assert!(
                left.bars.windows(2).all(|pair| pair[0] < pair[1]),
                "bars are in order"
            );
            assert!(
                !left.claims.is_empty() || !left.bars.is_empty(),
                "a succession that is over is gone"
            );
        }
    }

    fn check_lists(&self) {
        self.waiting.check();
        assert!(
            !self.is_winding_up() || self.waiting.is_empty(),
            "nothing waits at an owner that winds up"
        );
        for waiting in self.waiting.iter() {
            match waiting.asker {
                Asker::Convert(token) => {
                    assert!(self.holds.get(token).is_some(), "only a holder converts");
                }
                Asker::Debtor(peer, _) => {
                    assert!(
                        self.debtors.contains(peer),
                        "a debtor that waits is in the book"
                    );
                }
                Asker::Local(token) => {
                    assert!(self.holds.get(token).is_none(), "who waits does not hold");
                }
            }
        }
        let waits = |order| self.waiting.find(order).is_ok();
        assert!(
            self.wants.iter().all(|w| waits(w.order)),
            "only what waits is wanted"
        );
        let sorted = self
            .recall
            .windows(2)
            .all(|pair| pair[0].step.order < pair[1].step.order);
        assert!(sorted, "steps are in order");
        let recalling = self
            .debtors
            .iter()
            .filter(|(_, d)| !d.sent.is_empty())
            .count();
        assert_eq!(
            recalling, self.recalling as usize,
            "the count of recalled debtors is right"
        );
        self.debtors.check();
        for (_, debtor) in self.debtors.iter() {
            assert_eq!(
                debtor.loan.is_empty(),
                debtor.id.is_none(),
                "a loan has a name"
            );
            let unmet = debtor
                .sent
                .iter()
                .all(|step| !Self::has_met(&debtor.loan, &step.keep));
            assert!(unmet, "a met step is forgotten");
        }
    }

    /// Asserts that a walk over the whole queue would end no request: after a return that is only collected, and after an
    /// input that changed only the tail. Recalls for younger requests can wait: the oldest goes before them.
    pub(super) fn check_nothing_to_decide(&self, now: Time) {
        // A register names no more requests, and to try it with each of many would cost the square of their number.
        if self.waiting.len() > WALKED_MAX || !self.is_small() {
            return;
        }
        let fx = self.decided_again(now);
        let recalls = |effect: &Effect<_>| {
            let Effect::Send { message, .. } = effect else {
                return false;
            };
            matches!(message, Message::Recall { .. })
        };
        assert!(
            fx.as_slice().iter().all(recalls),
            "there was nothing to decide: {fx:?}"
        );
    }

    /// Returns what a walk over the whole queue would do now.
    fn decided_again(&self, now: Time) -> Effects<T> {
        let (mut twin, mut fx) = (self.clone(), Effects::new());
        twin.waiting.forget_index();
        twin.balance(now, Spare::Keep, &mut fx);
        fx
    }
}
