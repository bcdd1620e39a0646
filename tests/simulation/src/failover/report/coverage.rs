//! The share of schedules in which each check has applied.

use core::fmt;
use std::collections::BTreeMap;

/// An invariant of the simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Check {
    /// Two holds do not conflict.
    Exclusion,
    /// Two holds of a semaphore have the same limit.
    OneLimit,
    /// A token exceeds those of earlier conflicting holds.
    Tokens,
    /// A holder reads the latest value.
    Values,
    /// A hold stays valid.
    LostHolds,
    /// A hold stays valid although its root has crashed.
    HoldsInCrashes,
    /// A root confirms the claim of a valid loan.
    Claims,
    /// No debtor uses a closed loan for longer than the operator was told.
    ClosedLoans,
    /// The holds that an operator has revoked end by the time that the operator was told.
    RevokedHolds,
    /// A request fails only for a cause.
    Denials,
    /// No newer request overtakes the oldest one.
    Places,
    /// The oldest request keeps its place through a drain, a join or a clean restart.
    PlacesInMoves,
    /// A root withholds credit only for processes that have yet to claim.
    Waits,
    /// Members activate a view and record their grants promptly.
    Promptness,
    /// A relay and its client stop sending.
    Livelock,
    /// Every request ends while the callers keep asking.
    Progress,
    /// All credit returns to the roots.
    Returns,
}

/// The number of schedules in which a check has applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Uses {
    applied: u64,
    /// The schedules in which no fault had to excuse a violation.
    unexcused: u64,
}

/// The checks of one or more schedules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    schedules: u64,
    /// The number of schedules in which a member has crashed.
    with_crash: u64,
    checks: BTreeMap<Check, Uses>,
}

impl Coverage {
    /// Starts the coverage of one schedule.
    pub(in crate::failover) const fn begin(&mut self) {
        self.schedules = 1;
    }

    pub(in crate::failover) const fn on_crash(&mut self) {
        self.with_crash = 1;
    }

    pub(in crate::failover) fn on_applied(&mut self, check: Check) {
        self.checks.entry(check).or_insert(Uses {
            applied: 1,
            unexcused: 1,
        });
    }

    /// Records that `check` would have failed without an excuse.
    pub(in crate::failover) fn on_excused(&mut self, check: Check) {
        let uses = Uses {
            applied: 1,
            unexcused: 0,
        };
        self.checks.insert(check, uses);
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.schedules += other.schedules;
        self.with_crash += other.with_crash;
        for (&check, &added) in &other.checks {
            self.checks
                .entry(check)
                .and_modify(|uses| {
                    uses.applied += added.applied;
                    uses.unexcused += added.unexcused;
                })
                .or_insert(added);
        }
    }

    /// Returns the percentage of schedules in which `check` has applied and needed no excuse.
    /// For [`Check::HoldsInCrashes`], only the schedules with a crash count.
    #[must_use]
    pub fn unexcused_percent(&self, check: Check) -> u64 {
        let uses = self.checks.get(&check);
        uses.map_or(0, |uses| self.percent(check, uses.unexcused))
    }

    fn percent(&self, check: Check, count: u64) -> u64 {
        let total = match check {
            Check::HoldsInCrashes => self.with_crash,
            _ => self.schedules,
        };
        100 * count / total.max(1)
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "  check            applied  without an excuse")?;
        for (&check, uses) in &self.checks {
            let name = format!("{check:?}");
            let applied = self.percent(check, uses.applied);
            let unexcused = self.percent(check, uses.unexcused);
            write!(f, "  {name:<16} {applied:>6}%  {unexcused:>16}%")?;
            match check {
                Check::HoldsInCrashes => writeln!(f, " of {} with a crash", self.with_crash)?,
                _ => writeln!(f)?,
            }
        }
        Ok(())
    }
}
