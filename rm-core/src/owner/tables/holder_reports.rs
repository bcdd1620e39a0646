//! What a creditor knows about the holders at one debtor.
//!
//! The debtor's [reports](crate::owner::diagnostics::reports) are stored with its loan, because
//! requests further back in the queue wait for the same holders without a step of their own.
//!
//! **Invariant.** The reports that name holders are about disjoint credit.

use core::time::Duration;

use crate::credit::{Credit, Level};
use crate::id::Order;
use crate::message::{Blocker, Blockers, Step};
use crate::owner::STEPS_MAX;
use crate::time::Time;

/// The reports of one debtor.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::owner) struct HolderReports<C> {
    /// Newest first.
    reports: Vec<HolderReport<C>>,
    /// Whether a request has timed out during a recall, since the debtor was last asked to report.
    pub(crate) follows_timeout: bool,
}

/// The holders of the credit that one step has recalled.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct HolderReport<C> {
    scope: ReportScope<C>,
    /// Empty if the debtor has not answered yet, or has retracted its report.
    holders: Blockers,
    /// The time from which the report ages, because its recall may have ended.
    aging_since: Option<Time>,
}

/// The part of a loan that a report is about.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::owner) struct ReportScope<C> {
    /// The request of the step.
    pub(crate) order: Order,
    /// The credit that the step recalls beyond the older steps.
    pub(crate) credit: C,
    /// The size of the loan at which the report is obsolete.
    pub(crate) keep: C,
}

impl<C: Credit> ReportScope<C> {
    /// Creates the scope of `step`. `left` is the part of the loan that the older steps leave.
    pub(crate) fn new(left: &C, step: &Step<C>) -> Self {
        Self {
            order: step.order,
            credit: left.less(&step.keep),
            keep: step.keep.clone(),
        }
    }

    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        !self.credit.meet(&other.credit).is_empty()
    }
}

impl<C: Credit> HolderReports<C> {
    pub(crate) const fn new() -> Self {
        Self {
            reports: Vec::new(),
            follows_timeout: false,
        }
    }

    /// Returns the reported holders of any of the `missing` credit.
    pub(crate) fn holders_of(&self, missing: &impl Level<C>) -> impl Iterator<Item = &Blocker> {
        let reports = self.reports.iter();
        let relevant = reports.filter(|report| !missing.draw(&report.scope.credit).is_empty());
        relevant.flat_map(|report| &report.holders)
    }

    /// Returns `true` if a report about `scope` names holders, and is not aging.
    pub(crate) fn knows(&self, scope: &ReportScope<C>) -> bool {
        let mut current = self.reports.iter().filter(|it| it.aging_since.is_none());
        current.any(|report| report.scope.overlaps(scope))
    }

    /// Returns the time of the last question or withdrawn recall that still has a report.
    pub(crate) fn last_aged_at(&self) -> Option<Time> {
        let times = self.reports.iter().filter_map(|report| report.aging_since);
        times.max()
    }

    /// Records a question about `scope`, because the answer may arrive after the step has ended.
    pub(crate) fn expect(&mut self, now: Time, scope: ReportScope<C>) {
        self.follows_timeout = false;
        self.reports.retain(|it| it.scope.order != scope.order);
        self.push(HolderReport {
            scope,
            holders: Blockers::new(),
            aging_since: Some(now),
        });
    }

    /// Stores the report for a pending step.
    pub(crate) fn store(&mut self, scope: ReportScope<C>, holders: Blockers) {
        self.replace(HolderReport {
            scope,
            holders,
            aging_since: None,
        });
    }

    /// Stores the report for a step that has ended. `is_pending` tells which steps have not.
    pub(crate) fn store_late(
        &mut self,
        order: Order,
        holders: Blockers,
        is_pending: impl Fn(Order) -> bool,
    ) {
        let known = self.reports.iter().position(|it| it.scope.order == order);
        match known {
            Some(index) => {
                let former = self.reports.remove(index);
                self.replace(HolderReport { holders, ..former });
            }
            // The debtor assumes that this report has replaced another, and will not retract that
            // one. The debtor still updates the reports of pending steps.
            None => (self.reports).retain(|it| it.holders.is_empty() || is_pending(it.scope.order)),
        }
    }

    fn replace(&mut self, report: HolderReport<C>) {
        self.reports.retain(|former| {
            let is_outdated = !former.holders.is_empty() && former.scope.overlaps(&report.scope);
            !is_outdated && former.scope.order != report.scope.order
        });

        // An aging report stays even if it is empty, because it delays the next question.
        if !report.holders.is_empty() || report.aging_since.is_some() {
            self.push(report);
        }
    }

    fn push(&mut self, report: HolderReport<C>) {
        self.reports.truncate(STEPS_MAX - 1);
        self.reports.insert(0, report);
    }

    /// Drops the reports for which `is_met` accepts the size that the loan had to reach.
    #[inline]
    pub(crate) fn drop_met(&mut self, is_met: impl Fn(&C) -> bool) {
        self.reports.retain(|report| !is_met(&report.scope.keep));
    }

    /// Drops the outdated reports when the recall changes. A report outlasts a withdrawn recall by
    /// `grace`, because a request behind an expired one asks only afterward.
    #[inline]
    pub(crate) fn age(&mut self, now: Time, change: RecallChange, grace: Duration) {
        self.reports.retain_mut(|report| match report.aging_since {
            Some(at) => now.since(at) < grace,
            None => {
                report.aging_since = (change == RecallChange::Withdrawn).then_some(now);
                change != RecallChange::Started
            }
        });
    }
}

/// How a debtor's recall changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::owner) enum RecallChange {
    /// No step was pending.
    Started,
    Replaced,
    /// No step remains.
    Withdrawn,
}
