//! Tells contention from an outage when a request fails.
//!
//! A failure is contention only if there is evidence: the holds and loans that this owner knows
//! leave too little credit, or the creditor has denied the request. A holder that leaves enough
//! credit is no evidence. Neither is an unclaimed loan, because its debtor may not exist.
//!
//! **Overtime.** An expired request without evidence waits up to `answer_limit` for the creditor's
//! denial. The creditor knows the deadline, so the denial should already be in flight. A request
//! that is queued behind an older one has no want of its own. It sends an *inquiry*, which repeats
//! the older want with a deadline of zero. To the creditor, an inquiry is an ordinary want.
//!
//! **Try requests.** An older request that waits for the creditor is no evidence either, because an
//! outage may be delaying that request. A `try` request that fails behind it sends an inquiry too.
//! Until the answer arrives, the `try` stays in the queue, but reserves and requests nothing.

use core::time::Duration;

use super::{Owner, Requester, Waiting};
use crate::credit::Level;
use crate::effect::{Effects, Undecided};
use crate::id::{Class, Version};
use crate::message::{Message, Want};
use crate::resource::ResourceType;
use crate::time::Time;

/// Number of requests at the front of the queue that may send an inquiry when they expire.
const INQUIRIES_MAX: usize = 64;

/// What the host knows about the connection to the creditor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CreditorHealth {
    Responsive,
    Unresponsive,
}

/// Where the credit for a request would have to come from, from the easiest source to the hardest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CreditSource {
    Cache,
    UnclaimedLoans,
    Creditor,
    /// Local holders, or debtors that have a session.
    Holders,
}

impl<T: ResourceType> Owner<T> {
    /// Returns the hardest source that `item`, or the oldest request that blocks it, depends on.
    pub(super) fn source_for(&self, item: &Waiting<T::Level>) -> CreditSource {
        let own = self.own_source(item);
        if own == CreditSource::Holders {
            return own;
        }
        let mut older = self.waiting.iter().take_while(|it| it.order < item.order);
        let first = older.find(|it| !it.level.only_where(&item.level).is_zero());
        first.map_or(own, |first| own.max(self.own_source(first)))
    }

    fn own_source(&self, item: &Waiting<T::Level>) -> CreditSource {
        let wide = self.widened(&item.level);
        let level = wide.as_ref().unwrap_or(&item.level);
        let has = match item.requester {
            Requester::Debtor(peer, _) => self.loan(peer).map(T::Level::of),
            requester => Some(T::Level::of(&self.has_already(requester, item.group))),
        };
        let mut miss = level.beyond(&T::Level::of(&self.cached));
        if let Some(has) = has {
            miss = miss.beyond(&has);
        }
        if miss.is_zero() {
            return CreditSource::Cache;
        }
        let source = if self.is_root() {
            for (_, debtor) in self.debtors.loan_holders() {
                if debtor.absent.is_some() {
                    miss = miss.beyond(&T::Level::of(&debtor.loan));
                }
            }
            CreditSource::UnclaimedLoans
        } else {
            let all = Self::narrowed(&T::Level::of(&self.capital), &miss);
            miss = miss.beyond(&all.beyond(&T::Level::of(&self.borrowed)));
            CreditSource::Creditor
        };
        if miss.is_zero() {
            source
        } else {
            CreditSource::Holders
        }
    }

    /// Returns the reason why a failed request, which depends on `source`, may not have been
    /// decided. Returns `None` if this owner or its creditor has decided the request.
    pub(super) fn why_undecided(
        &self,
        item: &Waiting<T::Level>,
        source: CreditSource,
    ) -> Option<Undecided> {
        if self.is_inactive() || (item.requester.debtor().is_some() && !self.may_lend()) {
            return Some(Undecided::Stalled);
        }
        // A read of the value is answered with a denial.
        if item.denied_above || item.blockers.iter().any(|one| one.value.is_some()) {
            return None;
        }
        match source {
            CreditSource::Holders => None,
            CreditSource::UnclaimedLoans => Some(Undecided::Unclaimed),
            CreditSource::Cache if self.is_root() => None,
            CreditSource::Cache | CreditSource::Creditor => Some(Undecided::Unasked),
        }
    }

    /// Extends the deadline of an expired request, so that the creditor can still report what
    /// blocked it. Returns `true` if the deadline was extended, which happens at most once.
    pub(super) fn start_overtime(
        &mut self,
        now: Time,
        item: &mut Waiting<T::Level>,
        fx: &mut Effects<T>,
    ) -> bool {
        let limit = self.settings.answer_limit;
        // A local `try` has already waited longer than its creditor. A timeout of zero never waits.
        let is_final = item.requester.debtor().is_none()
            && (item.try_only || item.deadline == Some(item.since));
        if limit.is_zero() || is_final || item.overtime.is_some() || item.inquiry.is_some() {
            return false;
        }
        if self.why_undecided(item, self.source_for(item)) != Some(Undecided::Unasked) {
            return false;
        }
        let own = self.wants.iter().find(|want| want.order == item.order);
        item.overtime = own.map(|want| want.version);
        if item.overtime.is_none() && self.waiting.ahead_of(item.order) < INQUIRIES_MAX {
            item.overtime = self.inquire(item, fx);
        }
        if item.overtime.is_some() {
            item.deadline = Some(now.after(limit));
            item.try_until = None;
        }
        item.overtime.is_some()
    }

    /// Sends an inquiry for a `try` request that has failed, if it needs one. Returns `true` if the
    /// denial must wait for the creditor's answer.
    pub(super) fn awaits_inquiry(
        &mut self,
        item: &mut Waiting<T::Level>,
        fx: &mut Effects<T>,
    ) -> bool {
        if item.inquiry.is_none() && self.needs_inquiry(item) {
            item.inquiry = self.inquire(item, fx);
        }
        item.inquiry.is_some()
    }

    /// Returns `true` if only an inquiry can tell why the `try` request `item` has failed.
    fn needs_inquiry(&self, item: &Waiting<T::Level>) -> bool {
        // A local conversion may overtake older requests, and an inquiry would replace a want.
        !self.settings.answer_limit.is_zero()
            && !matches!(item.requester, Requester::Convert(_))
            && item.overtime.is_none()
            && self.why_undecided(item, self.source_for(item)) == Some(Undecided::Unasked)
            && !self.has_want(item.order)
    }

    /// Sends an inquiry for `item` and returns its version.
    fn inquire(&mut self, item: &Waiting<T::Level>, fx: &mut Effects<T>) -> Option<Version> {
        let creditor = self.creditor()?;
        // The want of a conversion could cause another conversion to be denied as a deadlock.
        if item.order.class != Class::New {
            return None;
        }
        let mut older = self.wants.iter().filter(|want| want.order < item.order);
        let older = older.rfind(|want| !want.level.only_where(&item.level).is_zero())?;
        let level = older.level.clone();
        self.version = Version(self.version.0 + 1);
        let want = Want {
            order: item.order,
            version: self.version,
            level,
            try_only: false,
            deadline: Some(Duration::ZERO),
            note: None,
        };
        fx.send(creditor, Message::Want(want));
        Some(self.version)
    }
}
