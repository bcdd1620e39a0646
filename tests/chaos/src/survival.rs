//! Checks that a single fault costs no healthy holder its lock.
//!
//! The rule follows "Single faults" in docs/reference/faults.md. A command that `rmctl lock`
//! ends counts as a loss.
//!
//! * A fault *counts* from its start until its effects can no longer end a lease. Faults of other
//!   clients and wall-clock jumps never count, and faults of the agent count only for its clients.
//! * A fault is *single* while no other fault counts. Repetitions, as in a crash loop, are one
//!   fault. [`Survival::is_survivable`] lists the single faults that holders must survive.
//! * A holder is *healthy* if it has no fault itself, has the servers' lease, and the machine did
//!   not [starve](crate::starvation) it, its agent, a server or etcd.
//!
//! A loss without any fault is a violation too. So is a run that had a phase of single faults, but
//! in which no direct holder or no holder behind the agent was exposed to one.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::faults::{Fault, Kind};
use crate::history::{End, Hold, Turn};
use crate::participant::{Group, Layout, Participant};
use crate::record::Nanos;
use crate::report::Judgment;
use crate::starvation::{self, Sample};

// The following durations are in thousandths of a lease.

/// How long a survivable fault counts after its end, if it did not follow or overlap another fault.
pub(crate) const ISOLATED_AFTERMATH: u32 = 1_500;
/// How long any other fault counts after its end.
const AFTERMATH: u32 = 3_000;
/// The longest interruption that holders must wait out. Agents promise half a lease, and TCP's
/// retransmission timer can double an interruption.
const INTERRUPTION_MAX: u32 = 250;
/// The longest outage of etcd that has no effect, which is 0.73 of the membership lease.
const ETCD_OUTAGE_MAX: u32 = 194;
/// The delay within one lease from which a process is starved. This is the time that a failover
/// leaves before `rmctl lock` ends its command.
const DELAY_MAX: u32 = 200;
const LEASE: u32 = 1_000;

/// A fault with the times at which it really began and ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Injected {
    pub(crate) fault: Fault,
    pub(crate) began: Nanos,
    pub(crate) ended: Nanos,
}

/// The facts about a run that the rule needs.
#[derive(Debug)]
pub(crate) struct Survival<'a> {
    pub(crate) layout: Layout,
    pub(crate) lease: Duration,
    pub(crate) faults: &'a [Injected],
    pub(crate) samples: &'a [Sample],
    /// The time at which the run began to stop its processes.
    pub(crate) ended: Nanos,
    pub(crate) has_single_fault_phase: bool,
}

/// A fault that concerns a holder, and the time during which it counts.
struct Counted<'a> {
    injected: &'a Injected,
    during: RangeInclusive<Nanos>,
}

/// The faults that count for a holder during some time.
enum Situation<'a> {
    NoFault,
    Survivable(&'a Injected),
    /// Several faults, or one that may cost the holder its lock.
    Unprotected,
}

impl<'a> Survival<'a> {
    /// Adds the violations and the numbers of checked holds to `judgment`.
    pub(crate) fn judge(&self, turns: &[Turn], judgment: &mut Judgment) {
        let (mut direct, mut behind_agent, mut starved) = (0, 0, 0);
        let mut holders = self.layout.of(Group::Client);
        holders.retain(|holder| !holder.has_short_lease());
        for holder in holders {
            let (name, faults) = (holder.to_string(), self.counted_for(holder));
            let exposed = if holder.uses_agent() {
                &mut behind_agent
            } else {
                &mut direct
            };
            for turn in turns.iter().filter(|turn| turn.client() == name) {
                let Some(hold) = turn.hold() else { continue };
                *exposed += u64::from(self.has_outlasted_a_single_fault(hold, &faults));

                let End::Lost { at, cause } = &hold.end else {
                    continue;
                };

                // If the lease recovers, a command that ignores SIGTERM can outlast the fault.
                let at = hold.signaled.unwrap_or(*at);
                let from = turn.held_until().unwrap_or(at).min(at);
                let circumstance = match self.situation(&faults, from, at) {
                    Situation::Unprotected => continue,
                    _ if at >= self.ended => continue,
                    Situation::NoFault => "without any fault".to_owned(),
                    Situation::Survivable(single) => {
                        format!(
                            "after the single fault `{}`",
                            single.fault.to_string().trim()
                        )
                    }
                };
                let delay = self.delay(holder, from, at);
                if delay >= self.time(DELAY_MAX) {
                    starved += 1;
                    continue;
                }
                judgment.violations.push(format!(
                    "{}: a healthy holder lost its lock ({cause}) {circumstance}; the machine \
                     caused a delay of only {:.0?}",
                    turn.describe(),
                    Duration::from_nanos(delay)
                ));
            }
        }

        for (cases, count) in [
            ("direct holds that outlasted a single fault", direct),
            (
                "holds behind the agent that outlasted a single fault",
                behind_agent,
            ),
        ] {
            judgment.checked.insert(cases, count);
            if count == 0 && self.has_single_fault_phase {
                judgment.violations.push(format!("the run had no {cases}"));
            }
        }
        judgment
            .checked
            .insert("losses that starvation excused", starved);
    }

    /// Returns the faults that concern `holder`.
    fn counted_for(&self, holder: Participant) -> Vec<Counted<'a>> {
        let path = self.path(holder);
        let concerns = |injected: &&Injected| {
            let Fault {
                kind, participant, ..
            } = injected.fault;
            path.contains(&participant) && !matches!(kind, Kind::WallClock(..))
        };
        let relevant = || self.faults.iter().filter(concerns);
        let count = |injected: &'a Injected| {
            let Injected { began, ended, .. } = *injected;
            let is_close = |other: &Injected| {
                let is_concurrent = other.began <= ended && began <= other.ended + self.time(LEASE);
                is_concurrent && !other.repeats(injected)
            };
            let is_isolated = self.is_survivable(injected) && !relevant().any(is_close);
            let aftermath = if is_isolated {
                ISOLATED_AFTERMATH
            } else {
                AFTERMATH
            };
            let during = began..=ended + self.time(aftermath);
            Counted { injected, during }
        };
        relevant().map(count).collect()
    }

    /// Returns the processes on which the leases of `holder` depend.
    fn path(&self, holder: Participant) -> Vec<Participant> {
        let mut path = [Group::Server, Group::Etcd]
            .map(|group| self.layout.of(group))
            .concat();
        path.push(holder);
        path.extend(holder.uses_agent().then_some(Participant::Agent));
        path
    }

    fn situation(&self, faults: &[Counted<'a>], from: Nanos, until: Nanos) -> Situation<'a> {
        let mut situation = Situation::NoFault;
        for Counted { injected, during } in faults {
            if until < *during.start() || *during.end() < from {
                continue;
            }
            situation = match situation {
                _ if !self.is_survivable(injected) => Situation::Unprotected,
                Situation::NoFault => Situation::Survivable(injected),
                Situation::Survivable(first) if first.repeats(injected) && self.is_cluster() => {
                    Situation::Survivable(first)
                }
                Situation::Survivable(_) | Situation::Unprotected => Situation::Unprotected,
            };
        }
        situation
    }

    /// Returns `true` if the failure model promises that this fault alone costs no lock.
    fn is_survivable(&self, injected: &Injected) -> bool {
        let Injected {
            fault,
            began,
            ended,
        } = *injected;
        let is_brief = ended - began <= self.time(INTERRUPTION_MAX);
        match (fault.participant.group(), fault.kind) {
            (Group::Client, _) | (_, Kind::Slow(_)) => false,
            (Group::Server, _) if self.is_cluster() => true,
            (Group::Server, Kind::Kill(_))
            | (Group::Server | Group::Agent, Kind::Pause(_) | Kind::CutOff(..))
            | (Group::Agent, Kind::CutApart(..)) => is_brief,
            // The agent keeps serving until it exits, and the harness waits for that exit.
            (Group::Agent, Kind::Restart(_)) => {
                fault.lasts <= self.lease * INTERRUPTION_MAX / LEASE
            }
            (Group::Etcd, Kind::Pause(_)) => ended - began <= self.time(ETCD_OUTAGE_MAX),
            (Group::Server | Group::Agent | Group::Etcd, _) => false,
        }
    }

    /// Returns `true` if `hold` lasted for a whole lease from the start of a survivable single
    /// fault, so that its lease must have been renewed after that start.
    fn has_outlasted_a_single_fault(&self, hold: &Hold, faults: &[Counted<'a>]) -> bool {
        let End::Released(released) = hold.end else {
            return false;
        };
        faults.iter().any(|Counted { injected, .. }| {
            let (from, until) = (injected.began, injected.began + self.time(LEASE));
            let is_spanned = hold.granted < from && until <= released;
            // The previous fault may count until just after this one has begun.
            is_spanned
                && matches!(
                    self.situation(faults, from.midpoint(until), until),
                    Situation::Survivable(_)
                )
        })
    }

    /// Returns the delay that may have caused a loss between `from` and `until`.
    fn delay(&self, holder: Participant, from: Nanos, until: Nanos) -> Nanos {
        let lease_start = from.saturating_sub(self.time(LEASE));
        nanos(starvation::delay(
            self.samples,
            &self.path(holder),
            lease_start,
            until,
        ))
    }

    const fn is_cluster(&self) -> bool {
        self.layout.servers > 1
    }

    fn time(&self, thousandths: u32) -> Nanos {
        nanos(self.lease * thousandths / LEASE)
    }
}

impl Injected {
    /// Returns `true` if both are the same fault of the same process or link.
    fn repeats(&self, other: &Self) -> bool {
        let identity = |fault: Fault| (fault.kind, fault.participant, fault.other);
        let is_this_one = std::ptr::eq(self, other);
        let is_of_server = self.fault.participant.group() == Group::Server;
        is_this_one || (is_of_server && identity(self.fault) == identity(other.fault))
    }
}

fn nanos(duration: Duration) -> Nanos {
    Nanos::try_from(duration.as_nanos()).unwrap_or(Nanos::MAX)
}

#[cfg(test)]
mod tests;
