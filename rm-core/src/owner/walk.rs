//! The result of one walk of `balance`, and the two questions that the walk asks of the debtors.

use std::collections::BTreeMap;
use std::sync::Arc;

use smallvec::SmallVec;

use super::notice::{MISSED_MAX, Missed};
use super::{Owner, STEPS_MAX, sum};
use crate::credit::{Colour, Credit, Level};
use crate::id::{Class, GroupId, Note, Order, PeerId, Version};
use crate::message::{Blockers, Step, Steps};
use crate::resource::{Lending, ResourceType};

/// The running account of a walk.
pub(super) struct Walk<C, L> {
    /// What is here, unused and not reserved.
    pub(super) free: C,
    /// The loan from the creditor when the items so far are served.
    pub(super) loan: L,
    /// Of it, what the steps so far take.
    pub(super) owed: L,
    /// What goes back to the creditor now.
    pub(super) give: C,
    /// What all debtors together keep after the concessions so far.
    pub(super) keep_total: C,
    /// Where debtors stand otherwise than in the book.
    pub(super) plans: BTreeMap<PeerId, DebtorPlan<C, L>>,
    /// The least that covers what older conversions miss: those of each group, and those of none.
    pub(super) convert_missed: BTreeMap<Option<GroupId>, L>,
    /// What is asked of the creditor, by order.
    pub(super) wanted: SmallVec<[(Order, L); 1]>,
    /// Loans given, in order.
    pub(super) grants: SmallVec<[PendingGrant<C>; 1]>,
    /// Steps that cannot be met at once.
    pub(super) busy: Vec<(Order, Blockers)>,
    /// A granted conversion gave something back, which older items may want.
    pub(super) gave_back: bool,
    /// What is missing, oldest first: holders are told.
    pub(super) missed: Vec<Missed<L>>,
    /// What the items so far could not get, and of which debtor they are.
    unmet: Vec<(Option<PeerId>, L)>,
    /// The least that covers what is missing by others than holders and groups.
    missed_by_new: L,
    /// How many requests are over.
    pub(super) served: usize,
    /// It has served as many as it may at once: what is free is for those that it has not seen.
    pub(super) is_cut: bool,
    /// How many requests were seen that wait on.
    pub(super) waits: usize,
    /// Of them, those that wait for nobody.
    pub(super) tries: usize,
    /// Debtors for which something is reserved.
    pub(super) reserved_for: SmallVec<[PeerId; 2]>,
}

/// The standing of one debtor in a walk.
pub(super) struct DebtorPlan<C, L> {
    /// Its loan after the concessions so far.
    pub(super) keep: C,
    /// Its loan with its older wants served.
    pub(super) projected: L,
    /// What is reserved here for its wants.
    pub(super) laid: C,
    /// How many of its wants were seen that wait on.
    pub(super) wants: usize,
    /// Its recall register.
    pub(super) steps: Steps<C>,
}

impl<C: Credit, L: Level<C>> DebtorPlan<C, L> {
    /// A want of that level is served, or will be: younger ones ask for what they need beyond it. Where credit is
    /// given for good there is no loan to reach, and each want says what it needs alone.
    pub(super) fn serve(&mut self, level: &L, lending: Lending) {
        if lending == Lending::Loaned {
            self.projected = self.projected.at_least(level);
        }
    }
}

/// A loan to be sent.
pub(super) struct PendingGrant<C> {
    pub(super) peer: PeerId,
    pub(super) order: Order,
    pub(super) version: Version,
    pub(super) delta: C,
    /// Of what is coloured of it.
    pub(super) colour: Option<Colour>,
}

impl<C> PendingGrant<C> {
    /// The answer to that version of a want. It gets its colour when it is lent.
    pub(super) const fn new(peer: PeerId, order: Order, version: Version, delta: C) -> Self {
        Self {
            peer,
            order,
            version,
            delta,
            colour: None,
        }
    }
}

/// The request for which debtors are asked.
pub(super) struct Asking<'a> {
    /// The debtor that asks: it is not asked.
    pub(super) debtor: Option<PeerId>,
    pub(super) order: Order,
    pub(super) try_only: bool,
    pub(super) whole: bool,
    pub(super) note: Option<&'a Arc<Note>>,
}

impl<C: Credit, L: Level<C>> Walk<C, L> {
    pub(super) fn new<T: ResourceType<Credit = C, Level = L>>(owner: &Owner<T>) -> Self {
        // What was given for good is no loan: each want names what is missing for it, and nothing beside it.
        let loan = match T::LENDING {
            Lending::Loaned => L::of(&owner.borrowed),
            Lending::UsedUp => L::of(&C::empty()),
        };
        Self {
            free: owner.cached.clone(),
            loan,
            owed: L::of(&C::empty()),
            give: C::empty(),
            keep_total: owner.lent.clone(),
            plans: BTreeMap::new(),
            convert_missed: BTreeMap::new(),
            wanted: SmallVec::new(),
            grants: SmallVec::new(),
            busy: Vec::new(),
            gave_back: false,
            missed: Vec::new(),
            unmet: Vec::new(),
            missed_by_new: L::of(&C::empty()),
            served: 0,
            is_cut: false,
            waits: 0,
            tries: 0,
            reserved_for: SmallVec::new(),
        }
    }

    /// Sets a barrier pin: withholds `credit` from every newer request for the rest of this walk.
    ///
    /// The walk visits waiting requests from oldest to newest, and grants only credit that is still
    /// [`free`](Self::free). A request that cannot be granted in full pins the part that is already
    /// available, so newer requests find that credit gone and wait behind it.
    ///
    /// For example, a lock has 8 units of credit, and a reader holds one. A writer asks for all 8,
    /// so it has to wait, and pins the 7 free units. A second reader now finds nothing free and
    /// waits too. When the first reader leaves, the writer gets all 8. Without the pin, overlapping
    /// readers could keep the writer waiting forever.
    ///
    /// The pin is not stored. The credit stays in the owner's cache, and the next walk computes all
    /// pins again. Cancelling a request therefore needs no cleanup, and an older request that
    /// arrives late can still take the credit, because the walk visits it first.
    pub(super) fn pin_barrier(&mut self, credit: &C) {
        self.free = self.free.less(credit);
    }

    /// Somebody still misses something.
    pub(super) fn note_missed(&mut self, missed: Missed<L>) {
        if missed.converts.is_none() && missed.group.is_none() {
            self.missed_by_new = self.missed_by_new.at_least(&missed.level);
        }
        if self.missed.len() < MISSED_MAX {
            self.missed.push(missed);
        }
    }

    /// Returns whether holders will hear that all they have is wanted, or of as many requests as they ever do.
    pub(super) fn is_missed_enough(&self, capital: &C) -> bool {
        self.missed.len() >= MISSED_MAX || self.missed_by_new.reaches(&L::of(capital))
    }

    /// A want waits on, and that much is reserved for it.
    pub(super) fn reserve<T: ResourceType<Credit = C, Level = L>>(
        &mut self,
        owner: &Owner<T>,
        peer: PeerId,
        have: &C,
    ) {
        let plan = self.plan(owner, peer);
        plan.wants += 1;
        plan.laid = sum(&plan.laid, have);
        if !have.is_empty() && !self.reserved_for.contains(&peer) {
            self.reserved_for.push(peer);
        }
    }

    /// Returns where a debtor stands; so far as in the book, if nothing was said.
    pub(super) fn plan<T: ResourceType<Credit = C, Level = L>>(
        &mut self,
        owner: &Owner<T>,
        peer: PeerId,
    ) -> &mut DebtorPlan<C, L> {
        self.plans.entry(peer).or_insert_with(|| {
            let loan = owner
                .debtors
                .get(peer)
                .map_or_else(C::empty, |d| d.loan.clone());
            DebtorPlan {
                projected: L::of(&loan),
                keep: loan,
                laid: C::empty(),
                wants: 0,
                steps: Steps::new(),
            }
        })
    }

    /// An item, of a debtor or not, cannot get so much.
    pub(super) fn note_unmet(&mut self, debtor: Option<PeerId>, miss: &L) {
        // Before any debtor has a plan nothing is reserved for one.
        if !self.plans.is_empty() && !miss.is_zero() {
            self.unmet.push((debtor, miss.clone()));
        }
    }

    /// Returns what a want takes along of what is reserved for older wants of its debtor, if that is all of `tail`.
    ///
    /// What older items of others could not get stays: it is theirs if the older want turns out to be over, of which
    /// word may be on its way. (Theirs are older than the want, and not older than what it takes along: they left
    /// nothing of what they miss for anybody after them.)
    pub(super) fn take_along<T: ResourceType<Credit = C, Level = L>>(
        &mut self,
        owner: &Owner<T>,
        peer: PeerId,
        tail: &L,
    ) -> Option<C> {
        if tail.is_zero() {
            return Some(C::empty());
        }
        let laid = self.plan(owner, peer).laid.clone();
        let others = (self.unmet.iter()).filter(|(debtor, _)| *debtor != Some(peer));
        tail.draw_all(&others.fold(laid, |laid, (_, miss)| laid.less(&miss.draw(&laid))))
    }

    /// Returns what debtors still have to give, without the one that asks and those that said no.
    pub(super) fn reach<T: ResourceType<Credit = C, Level = L>>(
        &mut self,
        owner: &Owner<T>,
        asker: Option<PeerId>,
        busy: &[PeerId],
    ) -> C {
        let mut reach = self.keep_total.clone();
        for &peer in busy.iter().filter(|&&peer| Some(peer) != asker) {
            reach = reach.less(&self.plan(owner, peer).keep);
        }
        if let Some(peer) = asker {
            reach = reach.less(&self.plan(owner, peer).keep);
        }
        reach
    }

    /// Asks every debtor but the asker for all that is missing, which is `miss` of what it has: nobody knows who can give it first, and a
    /// share asked of one that holds it would wait beside another's that is free.
    pub(super) fn ask<T: ResourceType<Credit = C, Level = L>>(
        &mut self,
        owner: &Owner<T>,
        asking: &Asking<'_>,
        miss: impl Fn(&C) -> C,
    ) {
        // What was given for good is never asked back, not even what an older want got in this very walk.
        if T::LENDING == Lending::UsedUp || self.keep_total.is_empty() {
            return;
        }
        let lessees = owner.debtors.lessees().map(|(peer, _)| peer);
        for peer in lessees.filter(|peer| Some(*peer) != asking.debtor) {
            let plan = self.plan(owner, peer);
            let conceded = miss(&plan.keep);
            if conceded.is_empty() {
                continue;
            }
            plan.keep = plan.keep.less(&conceded);
            plan.projected = plan.projected.beyond(&L::of(&conceded));
            if plan.steps.len() < STEPS_MAX {
                plan.steps.push(Step {
                    order: asking.order,
                    keep: plan.keep.clone(),
                    try_only: asking.try_only,
                    whole: asking.whole,
                    note: asking.note.cloned(),
                });
            }
            self.keep_total = self.keep_total.less(&conceded);
        }
    }

    /// An older conversion misses this: a younger one that holds part of it waits in a circle.
    ///
    /// Members of one group hold together, so they do not wait for each other.
    pub(super) fn note_convert(&mut self, order: Order, group: Option<GroupId>, miss: &L) {
        if order.class == Class::Convert && !miss.is_zero() {
            let missed = self.convert_missed.entry(group);
            let missed = missed.or_insert_with(|| L::of(&C::empty()));
            *missed = missed.at_least(miss);
        }
    }
}
