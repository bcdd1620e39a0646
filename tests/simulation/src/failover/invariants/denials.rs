//! The check that a request fails only for a cause.

use core::time::Duration;

use rm_core::credit::{Classes, Credit as _};
use rm_core::resource::ResourceType;
use rm_core::runtime::AcquireError;
use rm_core::time::Time;

use super::super::report::Check;
use super::{Extra, Fault, LEASE, World};

/// Maximum time for the end of a hold or request to reach every node, without a fault.
const PROPAGATION: Duration = Duration::from_secs(1);

/// The credit that a caller has requested or held.
#[derive(Debug)]
pub(in crate::failover) struct Demand<C> {
    pub(in crate::failover) caller: (usize, usize),
    pub(in crate::failover) resource: usize,
    pub(in crate::failover) credit: C,
    pub(in crate::failover) classes: Classes,
    /// When the request was made.
    pub(in crate::failover) since: Time,
    /// The time at which the caller became idle, or `Time::MAX`.
    pub(in crate::failover) until: Time,
}

/// The demands that may have blocked a request that is still waiting.
#[derive(Debug)]
pub(in crate::failover) struct Demands<C>(Vec<Demand<C>>);

impl<C> Demands<C> {
    pub(in crate::failover) const fn new() -> Self {
        Self(Vec::new())
    }

    pub(in crate::failover) fn push(&mut self, demand: Demand<C>) {
        self.0.push(demand);
    }

    /// Ends the demands of the callers that `has_ended` selects. Forgets the demands that ended
    /// before the longest timeout.
    pub(in crate::failover) fn end(
        &mut self,
        now: Time,
        has_ended: impl Fn((usize, usize)) -> bool,
    ) {
        self.0.retain_mut(|demand| {
            if has_ended(demand.caller) {
                demand.until = demand.until.min(now);
            }
            now.since(demand.until) < LEASE
        });
    }
}

/// A failed request.
#[derive(Debug)]
pub(in crate::failover) struct Denial {
    pub(in crate::failover) caller: (usize, usize),
    pub(in crate::failover) resource: usize,
    /// When the request was made.
    pub(in crate::failover) since: Time,
    /// Whether the request is a `try` or has a timeout.
    pub(in crate::failover) is_bounded: bool,
    pub(in crate::failover) why: AcquireError,
}

impl<T: ResourceType> World<T> {
    /// Checks the requests that have failed in the latest step.
    pub(in crate::failover) fn check_denials(&mut self) -> Result<(), Fault> {
        for denial in core::mem::take(&mut self.out.denials) {
            self.observe_faults();
            if self.has_ordinary_cause(&denial) {
                self.out.counts.coverage.on_applied(Check::Denials);
            } else if self.excuses_denial(&denial) {
                self.out.counts.coverage.on_excused(Check::Denials);
            } else {
                let Denial { caller, why, .. } = denial;
                return Err(Fault(format!(
                    "caller {caller:?} is denied without a cause: {why}"
                )));
            }
        }
        Ok(())
    }

    /// Returns `true` if the other callers or the plan's limits explain the denial.
    fn has_ordinary_cause(&self, denial: &Denial) -> bool {
        match denial.why {
            // A recall of cached credit takes a few round trips.
            AcquireError::Timeout { waited, .. } => {
                denial.is_bounded && (waited < PROPAGATION || self.has_rival(denial))
            }
            // So does the permission to lend a semaphore under one of its limits.
            AcquireError::Unavailable => {
                let is_brief = self.now.since(denial.since) < PROPAGATION;
                denial.is_bounded && is_brief && self.plan.has(Extra::TwoLimits)
            }
            AcquireError::Busy { .. } => {
                let has_cause = self.has_rival(denial)
                    || self.meets_class_change(denial)
                    || self.changes_class_beside_a_holder(denial);
                denial.is_bounded && has_cause
            }
            AcquireError::WouldDeadlock { .. } => self.has_rival(denial),
            AcquireError::Refused => self.plan.has(Extra::SmallLimits),
            _ => false,
        }
    }

    fn excuses_denial(&self, denial: &Denial) -> bool {
        let excuses = &self.excuses.resources[denial.resource];

        // A limit of a semaphore opens only after the roots of the other limits have answered.
        let is_troubled = (0..self.keys.len())
            .filter(|&other| other == denial.resource || self.are_siblings(other, denial.resource))
            .any(|other| denial.since <= self.excuses.resources[other].troubled_until);
        match &denial.why {
            AcquireError::Timeout { .. }
            | AcquireError::Busy { .. }
            | AcquireError::Unavailable => denial.is_bounded && is_troubled,
            AcquireError::WouldDeadlock { .. } => is_troubled,
            AcquireError::SessionLost(why) => {
                self.excuses_loss(denial.caller.0, denial.resource, denial.since, *why)
                    || self.has_lost_hold(denial.caller)
            }
            AcquireError::Refused | AcquireError::Mismatch { .. } => {
                let is_recent = |at: Time| denial.since <= at.after(PROPAGATION);
                excuses
                    .untyped_at
                    .is_some_and(|at| is_troubled || is_recent(at))
            }
            _ => false,
        }
    }

    /// Returns `true` if the caller has tried to convert a hold whose loss was already checked.
    fn has_lost_hold(&self, (index, number): (usize, usize)) -> bool {
        let live = self.processes[index].live.as_ref();
        let hold = live.and_then(|live| live.callers[number].hold());
        hold.is_some_and(|hold| hold.record.is_lost.get())
    }

    /// Returns `true` if another caller has just asked for a class, and may be collecting its group.
    fn meets_class_change(&self, denial: &Denial) -> bool {
        self.oracle.demands.0.iter().any(|demand| {
            demand.resource == denial.resource
                && demand.caller != denial.caller
                && !demand.classes.is_empty()
                && denial.since <= demand.since.after(PROPAGATION)
        })
    }

    /// Returns `true` if the request changes a class, and shares another part with a current holder.
    /// That holder's node can answer `Busy` for the shared part before it is asked for the group.
    fn changes_class_beside_a_holder(&self, denial: &Denial) -> bool {
        let demands = self.oracle.demands.0.iter();
        let mut same = demands.filter(|demand| demand.resource == denial.resource);
        let Some(own) = same.clone().rfind(|demand| demand.caller == denial.caller) else {
            return false;
        };

        let changes_class = (same.clone()).any(|other| other.classes.conflicts(own.classes));
        let shares_a_part = |other: &Demand<T::Credit>| {
            other.caller != own.caller
                && denial.since <= other.until
                && !other.credit.meet(&own.credit).is_empty()
        };
        changes_class && same.any(shares_a_part)
    }

    /// Returns `true` if the demands of all callers did not fit together while the request waited.
    fn has_rival(&self, denial: &Denial) -> bool {
        let capital = self.oracle.capital(denial.resource);

        let demands = self.oracle.demands.0.iter();
        let recent = demands.filter(|demand| denial.since <= demand.until.after(PROPAGATION));
        let (same, others): (Vec<_>, Vec<_>) =
            recent.partition(|demand| demand.resource == denial.resource);

        let total = same.iter().try_fold(T::Credit::empty(), |total, demand| {
            total.join(&demand.credit)
        });
        let has_other_class = |demand: &&Demand<_>| {
            same.iter()
                .any(|other| other.classes.conflicts(demand.classes))
        };
        let is_contended =
            total.is_none_or(|total| !capital.covers(&total)) || same.iter().any(has_other_class);

        (is_contended && same.iter().any(|demand| demand.caller != denial.caller))
            || others
                .iter()
                .any(|demand| self.are_siblings(demand.resource, denial.resource))
    }
}
