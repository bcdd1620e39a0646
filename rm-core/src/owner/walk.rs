//! The working state of one walk (a pass of `balance` over the wait queue), including the planned
//! changes to debtors' loans.

use std::collections::BTreeMap;
use std::sync::Arc;

use smallvec::SmallVec;

use super::conversions::Converter;
use super::intervals::announced_max;
use super::notice::Shortfall;
use super::peer_map::PeerMap;
use super::recall::{PlannedStep, PlannedSteps};
use super::{Owner, sum};
use crate::credit::{Classes, Credit, Level, interval_count};
use crate::id::{Class, GroupId, Note, Order, PeerId, Version};
use crate::message::Blockers;
use crate::resource::{Lending, ResourceType};

/// The working state of one pass over the wait queue.
pub(super) struct Walk<C, L> {
    /// The cached credit that is not yet granted or reserved.
    pub(super) free: C,
    /// The expected size of the loan from the creditor, once all requests processed so far are
    /// served.
    pub(super) loan: L,
    /// How much of the loan the creditor is recalling for the requests processed so far.
    pub(super) owed: L,
    /// The credit to return to the creditor now.
    pub(super) give: C,
    /// The total credit that debtors keep after the recalls planned so far.
    pub(super) keep_total: C,
    /// The projected state of each debtor that this pass over the queue has affected.
    pub(super) plans: PeerMap<DebtorPlan<C, L>, 2>,
    /// For each kind of conversion, an amount that covers what those processed so far still lack.
    pub(super) convert_missed: BTreeMap<Converter, L>,
    /// The requests for credit to send to the creditor, sorted by request order.
    pub(super) wanted: SmallVec<[(Order, L); 1]>,
    /// The grants to debtors, in the order in which they were made.
    pub(super) grants: SmallVec<[PendingGrant<C>; 1]>,
    /// The entries of the creditor's recall that cannot be satisfied immediately.
    pub(super) busy: Vec<(Order, Blockers)>,
    /// Whether a granted conversion has released credit that older requests may need.
    pub(super) gave_back: bool,
    /// The credit that waiting requests and recalls lack, oldest first. Used to notify holders.
    pub(super) missed: Vec<Shortfall<L>>,
    /// The amounts that the queue entries processed so far could not get, each with the requesting
    /// debtor, if any.
    unmet: SmallVec<[(Option<PeerId>, L); 1]>,
    /// The smallest amount that covers what the waiting requests still lack. Conversions and group
    /// members are not included.
    missed_by_new: L,
    /// The number of requests that were granted or denied.
    pub(super) served: usize,
    /// Whether the pass stopped after serving the maximum number of requests. The free credit is
    /// then kept for the unprocessed requests.
    pub(super) is_cut: bool,
    /// The number of requests that were processed in this pass and keep waiting.
    pub(super) waits: usize,
    /// The number of `try` requests counted in `waits`.
    pub(super) tries: usize,
    /// Debtors for which credit is reserved.
    pub(super) reserved_for: SmallVec<[PeerId; 2]>,
    /// The number of intervals that were reserved or recalled, beyond one for each amount.
    pub(super) intervals: usize,
    /// The groups of the granted local requests.
    pub(super) groups: Vec<GroupId>,
}

/// The planned state of one debtor during a pass over the wait queue.
pub(super) struct DebtorPlan<C, L> {
    /// The debtor's loan after the recalls planned so far.
    pub(super) keep: C,
    /// The size of the debtor's loan once its older requests are served.
    pub(super) projected: L,
    /// The credit reserved here for the debtor's requests.
    pub(super) laid: C,
    /// The number of the debtor's requests that were processed in this pass and keep waiting.
    pub(super) wants: usize,
    /// The entries of the recall to send to the debtor.
    pub(super) steps: PlannedSteps<C>,
    /// The granted wants that consisted of many intervals.
    pub(super) uneven: Vec<C>,
}

impl<C: Credit, L: Level<C>> DebtorPlan<C, L> {
    /// Records that the debtor's request for the amount `level` is or will be served. Its newer
    /// requests then need only the difference. Does nothing for consumable credit, because requests
    /// for it are not cumulative.
    pub(super) fn serve(&mut self, level: &L, lending: Lending) {
        if lending == Lending::Loaned {
            self.projected = self.projected.at_least(level);
        }
    }
}

/// A grant that has yet to be sent.
pub(super) struct PendingGrant<C> {
    pub(super) peer: PeerId,
    pub(super) order: Order,
    pub(super) version: Version,
    pub(super) delta: C,
    /// The compatibility class of the credit in `delta`, if any of that credit has one.
    pub(super) classes: Classes,
}

impl<C> PendingGrant<C> {
    /// Creates a grant that answers the given version of a debtor's request. The compatibility
    /// class is set when the credit is lent.
    pub(super) const fn new(peer: PeerId, order: Order, version: Version, delta: C) -> Self {
        Self {
            peer,
            order,
            version,
            delta,
            classes: Classes::NONE,
        }
    }
}

/// The request on whose behalf credit is recalled from debtors.
pub(super) struct RecallCause<'a> {
    /// The requesting debtor, if any, which is excluded from the recall.
    pub(super) debtor: Option<PeerId>,
    pub(super) order: Order,
    pub(super) try_only: bool,
    pub(super) whole: bool,
    pub(super) note: Option<&'a Arc<Note>>,
}

impl<C: Credit, L: Level<C>> Walk<C, L> {
    pub(super) fn new<T: ResourceType<Credit = C, Level = L>>(owner: &Owner<T>) -> Self {
        // Consumable credit is not a loan, so each request to the creditor states only the amount
        // that is missing, not a total.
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
            plans: PeerMap::new(),
            convert_missed: BTreeMap::new(),
            wanted: SmallVec::new(),
            grants: SmallVec::new(),
            busy: Vec::new(),
            gave_back: false,
            missed: Vec::new(),
            unmet: SmallVec::new(),
            missed_by_new: L::of(&C::empty()),
            served: 0,
            is_cut: false,
            waits: 0,
            tries: 0,
            reserved_for: SmallVec::new(),
            intervals: 0,
            groups: Vec::new(),
        }
    }

    /// Records the size of credit that is reserved or recalled for a request that keeps waiting.
    pub(super) fn note_size(&mut self, credit: &C) {
        self.intervals += interval_count(credit).saturating_sub(1);
    }

    /// Records the credit that a waiting request or recall lacks.
    pub(super) fn note_missed(&mut self, missed: Shortfall<L>) {
        if missed.converts.is_none() && missed.group.is_none() {
            self.missed_by_new = self.missed_by_new.at_least(&missed.level);
        }
        if self.missed.len() < announced_max::<C>() {
            self.missed.push(missed);
        }
    }

    /// Returns `true` if enough waiting requests have been recorded to notify every affected
    /// holder. That is the case once they ask for all credit between them, or their maximum number
    /// is reached.
    pub(super) fn is_missed_enough(&self, capital: &C) -> bool {
        self.missed.len() >= announced_max::<C>() || self.missed_by_new.reaches(&L::of(capital))
    }

    /// Records that a debtor's request keeps waiting, and reserves the credit `have` for it.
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

    /// Returns a debtor's planned state for this pass, initializing it from the ledger on first
    /// use.
    pub(super) fn plan<T: ResourceType<Credit = C, Level = L>>(
        &mut self,
        owner: &Owner<T>,
        peer: PeerId,
    ) -> &mut DebtorPlan<C, L> {
        self.plans.get_or_insert_with(peer, || {
            let loan = owner
                .debtors
                .get(peer)
                .map_or_else(C::empty, |d| d.loan.clone());
            DebtorPlan {
                projected: L::of(&loan),
                keep: loan,
                laid: C::empty(),
                wants: 0,
                steps: PlannedSteps::new(),
                uneven: Vec::new(),
            }
        })
    }

    /// Records that a request or recall could not get the amount `miss`. `debtor` is the requesting
    /// debtor, if any.
    pub(super) fn note_unmet(&mut self, debtor: Option<PeerId>, miss: &L) {
        // Credit can be reserved only for a debtor that is listed in `plans`, so there is nothing
        // to record while `plans` is empty.
        if !self.plans.is_empty() && !miss.is_zero() {
            self.unmet.push((debtor, miss.clone()));
        }
    }

    /// Returns the credit that a debtor's request can take from the credit reserved for the same
    /// debtor's older requests. Returns `None` unless it covers the whole amount `tail`.
    ///
    /// A request cannot take reserved credit that older requests from other nodes are waiting for.
    /// The debtor may already have withdrawn the request that made the reservation, in which case
    /// the credit belongs to those other requests. In age, they lie between the reserving request
    /// and this one, because a request that lacks credit leaves none of that credit for later
    /// requests.
    pub(super) fn take_from_reserved<T: ResourceType<Credit = C, Level = L>>(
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

    /// Returns the credit that can still be recalled, excluding the requesting debtor and the
    /// debtors in `busy`. The result may omit the positions that `scope` does not include.
    pub(super) fn reach<T: ResourceType<Credit = C, Level = L>>(
        &mut self,
        owner: &Owner<T>,
        requester: Option<PeerId>,
        busy: &[PeerId],
        scope: &L,
    ) -> C {
        let mut reach = match C::INTERVALS {
            Some(_) => self.keep_total.restrict(&scope.draw(&owner.capital)),
            None => self.keep_total.clone(),
        };
        for &peer in busy.iter().filter(|&&peer| Some(peer) != requester) {
            reach = reach.less(&self.plan(owner, peer).keep);
        }
        if let Some(peer) = requester {
            reach = reach.less(&self.plan(owner, peer).keep);
        }
        reach
    }

    /// Recalls the missing credit from every debtor except the requester. `miss` selects the needed
    /// part of each loan. Every debtor is asked for the full amount, because it is not known which
    /// one can return it first. Otherwise the request might wait for held credit while another
    /// debtor's credit is idle.
    pub(super) fn ask<T: ResourceType<Credit = C, Level = L>>(
        &mut self,
        owner: &Owner<T>,
        asking: &RecallCause<'_>,
        miss: impl Fn(&C) -> C,
    ) {
        // Consumable credit is never recalled, even if an older request received it in this same
        // pass.
        if T::LENDING == Lending::UsedUp || self.keep_total.is_empty() {
            return;
        }
        let loan_holders = owner.debtors.loan_holders().map(|(peer, _)| peer);
        for peer in loan_holders.filter(|peer| Some(*peer) != asking.debtor) {
            let plan = self.plan(owner, peer);
            let conceded = miss(&plan.keep);
            if conceded.is_empty() {
                continue;
            }
            plan.keep = plan.keep.less(&conceded);
            plan.projected = plan.projected.beyond(&L::of(&conceded));
            if plan.steps.len() < announced_max::<C>() {
                plan.steps.push(PlannedStep {
                    order: asking.order,
                    recalled: conceded.clone(),
                    try_only: asking.try_only,
                    whole: asking.whole,
                    note: asking.note.cloned(),
                });
            }
            self.keep_total = self.keep_total.less(&conceded);
            self.note_size(&conceded);
        }
    }

    /// Records the amount that a conversion lacks, for [`Owner::may_be_deadlocked`].
    pub(super) fn note_convert(&mut self, order: Order, converter: Converter, miss: &L) {
        if order.class == Class::Convert && !miss.is_zero() {
            let missed = self.convert_missed.entry(converter);
            let missed = missed.or_insert_with(|| L::of(&C::empty()));
            *missed = missed.at_least(miss);
        }
    }
}
