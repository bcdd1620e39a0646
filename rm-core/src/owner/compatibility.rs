//! Compatibility classes, which model modes that conflict with each other but not with themselves.
//!
//! A resource type can declare part of its credit as *class-tagged*
//! ([`ResourceType::classified_credit`]). The class is not part of the credit amounts. Each owner
//! stores it in one field, and sends it with every grant or return of class-tagged credit.
//!
//! **Invariant.** All class-tagged credit of a resource has the same compatibility class, or has
//! not been assigned one yet. An owner can change the class only if all of that credit is free
//! locally or belongs to the hold being converted. This has several consequences:
//!
//! * A request for a different class is *widened* to a request for all class-tagged credit. Once
//!   granted, it keeps the requested amount in the new class, and the rest is freed.
//! * An owner without class-tagged credit does not know the class. Neither does an owner that has
//!   lent all of it to one debtor, because that debtor may change the class. Such owners do not
//!   widen requests, and learn the class from the first credit that arrives.
//! * An owner that will have returned all class-tagged credit after serving older requests will no
//!   longer know the class, so it does not widen the request either.
//! * If a requesting debtor already has credit in the wrong class, it is lent the rest in that same
//!   class. It then has all class-tagged credit, and changes the class itself once its holders
//!   release.
//!
//! **Fencing.** A class change advances the fencing counter, so holds in the old and new class
//! never share a token.
//!
//! If class-tagged credit has never been assigned a class, it does not match any requested class.
//! For a resource type without compatibility classes, the field is always `None` and this module
//! has no effect.

use super::walk::Walk;
use super::{Owner, Requester, Waiting};
use crate::credit::{CompatibilityClass, Credit, Level};
use crate::error::PeerMisbehaved;
use crate::resource::ResourceType;

/// Converts `credit` to the equivalent request amount, given the resource's current compatibility
/// class.
pub(crate) fn level_in<T: ResourceType>(
    credit: &T::Credit,
    class: Option<CompatibilityClass>,
    capital: &T::Credit,
) -> T::Level {
    let (level, all) = (T::Level::of(credit), T::classified_credit(capital));
    let has_some = !all.is_empty() && !credit.restrict(&all).is_empty();
    match class {
        Some(class) if has_some && !credit.covers(&all) => T::in_class(level, class),
        Some(_) | None => level,
    }
}

impl<T: ResourceType> Owner<T> {
    /// Returns the resource's current compatibility class, if this owner knows it.
    #[must_use]
    pub const fn compatibility_class(&self) -> Option<CompatibilityClass> {
        self.class
    }

    /// Returns `true` if any part of `credit` is subject to compatibility classes.
    fn is_classified(&self, credit: &T::Credit) -> bool {
        let all = T::classified_credit(&self.capital);
        !all.is_empty() && !credit.restrict(&all).is_empty()
    }

    /// Returns `true` if credit that is subject to compatibility classes is cached or held here. In
    /// that case the owner knows the current class, if one has been assigned.
    fn has_classified(&self) -> bool {
        self.is_classified(&self.borrowed.less(&self.lent))
    }

    /// Returns the amount needed to switch to the compatibility class of `ask`, which is `ask` plus
    /// all credit that the classes apply to. Returns `None` if no switch is needed.
    pub(super) fn widened(&self, ask: &T::Level) -> Option<T::Level> {
        let asked = T::class_of(ask)?;
        let is_other = match self.class {
            Some(known) => known != asked,
            None => self.has_classified(),
        };
        is_other.then(|| ask.at_least(&T::Level::of(&T::classified_credit(&self.capital))))
    }

    /// Returns the amount needed to switch compatibility classes, like `widened`, but accounts for
    /// older entries in the queue. Returns `None` if the creditor is recalling, for older requests,
    /// all credit that the classes apply to, and this request holds none of it. This owner will
    /// then no longer know the class, whatever the older requests obtain.
    pub(super) fn widened_then(
        &self,
        walk: &Walk<T::Credit, T::Level>,
        item: &Waiting<T::Level>,
    ) -> Option<T::Level> {
        let wide = self.widened(&item.level)?;
        let all = T::Level::of(&T::classified_credit(&self.capital));
        let left = T::Level::of(&self.borrowed).beyond(&walk.owed);
        let is_here_then = !left.only_where(&all).is_zero();
        let has = || self.is_classified(&self.has_already(item.requester, item.group));
        (is_here_then || has()).then_some(wide)
    }

    /// Returns `true` if this owner may change the compatibility class when it grants a request
    /// that asks for a different class.
    ///
    /// The compatibility class cannot be changed for a debtor that already has credit in a class,
    /// or will receive some for an older request. Nor can it be changed for a request group, whose
    /// members may ask for different classes. A group instead holds all credit that the classes
    /// apply to, in the existing class.
    pub(super) fn may_reclassify(
        &self,
        walk: &mut Walk<T::Credit, T::Level>,
        item: &Waiting<T::Level>,
        tail: &T::Level,
    ) -> bool {
        match item.requester {
            Requester::Convert(token) => {
                let hold = self.holds.get(token);
                hold.is_some_and(|hold| hold.group().is_none())
            }
            Requester::Debtor(peer, _) => {
                tail.is_zero() && !self.is_classified(&walk.plan(self, peer).keep)
            }
            Requester::Local(_) => item.group.is_none(),
        }
    }

    /// Switches to the compatibility class of `ask`. All credit that is subject to classes must be
    /// free here, and the caller must advance the fencing counter.
    pub(super) fn reclassify(&mut self, ask: &T::Level) {
        self.class = T::class_of(ask);
    }

    /// Returns `level`, the amount to request from the creditor, tagged with the compatibility
    /// class of `ask`. The tag is omitted if the classes apply to none of that credit.
    pub(super) fn with_class_of(&self, level: T::Level, ask: &T::Level) -> T::Level {
        match T::class_of(ask) {
            Some(class) => {
                let all = T::Level::of(&T::classified_credit(&self.capital));
                if level.only_where(&all).is_zero() {
                    level
                } else {
                    T::in_class(level, class)
                }
            }
            None => level,
        }
    }

    /// Returns the amount and compatibility class of a local hold. Together they determine the lock
    /// mode that is shown to users.
    ///
    /// If a hold has all the credit that compatibility classes apply to, it excludes holders of
    /// every class, so it is reported without a class.
    pub(crate) fn level_held(&self, held: &T::Credit) -> T::Level {
        level_in::<T>(held, self.class, &self.capital)
    }

    /// Returns the compatibility class to send along with `delta`.
    pub(super) fn class_for(&self, delta: &T::Credit) -> Option<CompatibilityClass> {
        self.class.filter(|_| self.is_classified(delta))
    }

    /// Checks that incoming credit has the same compatibility class as the credit already here.
    pub(super) fn check_arriving(
        &self,
        delta: &T::Credit,
        class: Option<CompatibilityClass>,
    ) -> Result<(), PeerMisbehaved> {
        let is_known = || self.class.is_some() || self.has_classified();
        if self.is_classified(delta) && is_known() && class != self.class {
            return Err(PeerMisbehaved::WrongColour);
        }
        Ok(())
    }

    /// Learns the compatibility class from incoming credit.
    pub(super) fn learn_class(&mut self, delta: &T::Credit, class: Option<CompatibilityClass>) {
        if self.is_classified(delta) {
            self.class = class;
        }
    }

    /// Forgets the compatibility class if another node could now change it. That is the case if
    /// this owner has no credit left that is subject to the class, or has lent all of it to one
    /// debtor. Called after credit is lent or returned.
    pub(super) fn forget_class(&mut self) {
        if self.class.is_some() && !self.can_know_class() {
            self.class = None;
        }
    }

    fn can_know_class(&self) -> bool {
        let all = T::classified_credit(&self.capital);
        self.is_classified(&self.borrowed)
            && !self
                .debtors
                .loan_holders()
                .any(|(_, d)| d.loan.covers(&all))
    }

    pub(super) fn check_class(&self) {
        assert!(
            self.class.is_none() || self.can_know_class(),
            "the compatibility class may be known only while no other node can change it"
        );
    }
}
