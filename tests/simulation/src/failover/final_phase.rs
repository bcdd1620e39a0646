//! The fault-free final phases of a simulation run. First the callers keep asking, and every request
//! must end. Then they stop, and all credit must return to the roots.

use core::time::Duration;

use rm_core::driver::Driver;
use rm_core::resource::ResourceType;
use rm_core::time::Time;

use super::Extra;
use super::callers::Caller;
use super::driver::Fault;
use super::incarnation::RegistrationSource;
use super::network::Arrival;
use super::plan::LEASE;
use super::process::{Input, Process};
use super::report::Check;
use super::world::World;

/// Maximum time after the last fault for all earlier requests to end, and all excuses to expire.
const HEALED: Duration = Duration::from_secs(60);
/// How long the callers keep asking after the last excuse has expired.
const CALM: Duration = Duration::from_secs(5);
/// The time allowed for the remaining credit to return to the roots.
const SETTLED: Duration = Duration::from_secs(5);

impl<T: ResourceType> World<T> {
    /// Lets the callers keep asking after the faults. Checks that the earlier requests end, and
    /// continues until the faults have excused nothing for a while.
    pub(super) fn stay_busy(&mut self) -> Result<(), Fault> {
        let healed = self.now;
        self.out.note(|| "all faults have ended".into());
        self.plan.calm_down();
        self.hurry();

        let has_recovered = |world: &Self| {
            world.excuses.end() < world.now && !world.waits_since(healed) && world.is_ready()
        };

        // A session that began during the faults can still overflow its small window.
        let mut last_fault = None;
        while last_fault < Some(self.last_overrun().max(healed)) {
            let since = last_fault.insert(self.last_overrun().max(healed));
            self.go_on(since.after(HEALED), has_recovered)?;
        }
        self.out.counts.longest_healing = self.now.since(healed);
        if !has_recovered(self) {
            return Err(Fault(self.describe_stuck_processes()));
        }

        self.out
            .note(|| "the faults excuse nothing any longer".into());
        self.out.counts.coverage.on_applied(Check::Progress);
        let end = self.now.after(CALM).max(self.overlaps_shown_at());
        self.go_on(end, |_| false)
    }

    /// Stops the callers, and checks that all requests end and all credit returns.
    pub(super) fn settle(&mut self) -> Result<(), Fault> {
        self.is_closing = true;
        self.hurry();
        self.go_on(self.now.after(LEASE), Self::is_quiet)?;
        if !self.is_quiet() {
            return Err(Fault(self.describe_stuck_processes()));
        }

        self.out.counts.coverage.on_applied(Check::Returns);
        self.return_all_credit()
    }

    fn last_overrun(&self) -> Time {
        let overruns = self
            .excuses
            .processes
            .iter()
            .filter_map(|process| process.overrun_at);
        overruns.max().unwrap_or(Time::ZERO)
    }

    /// Makes all holders release their locks.
    fn hurry(&mut self) {
        let lives = self
            .processes
            .iter_mut()
            .flat_map(|process| &mut process.live);
        for caller in lives.flat_map(|live| &mut live.callers) {
            caller.hurry(self.now);
        }
    }

    /// Returns `true` if a request that was made by `time` is still waiting.
    fn waits_since(&self, time: Time) -> bool {
        self.processes
            .iter()
            .flat_map(|process| &process.live)
            .flat_map(|live| &live.callers)
            .filter_map(Caller::waiting_since)
            .any(|since| since <= time)
    }

    /// Returns all unused credit, and checks that it reaches the roots.
    fn return_all_credit(&mut self) -> Result<(), Fault> {
        // The idle lease of a client that has crashed lasts for eight leases.
        let leases = if self.plan.has(Extra::IdleLeases) {
            9
        } else {
            3
        };
        self.go_on(self.now.after(LEASE * leases), Self::has_only_live_debtors)?;
        for process in &mut self.processes {
            if let Some(live) = &mut process.live {
                live.borrower.fake_host.set(process.clock, self.now);
                if let Some(client) = &live.borrower.relayed {
                    Driver::of(&client.domain).return_idle();
                    (live.borrower).hand_over(process.clock.read(self.now), &mut self.out)?;
                }
                live.handles.iter().for_each(|handle| handle.return_spare());
                live.borrower
                    .hand_over(process.clock.read(self.now), &mut self.out)?;
            }
            process.inbox.push_back(Input::Network(Arrival::Ask {
                from: process.index,
            }));
        }
        self.go_on(self.now.after(SETTLED), |_| false)?;

        // The borrower lists shrink after the returns.
        self.go_on(self.now.after(LEASE * leases), Self::is_known)?;
        if !self.is_known() {
            return Err(Fault("a lender is still waiting".into()));
        }
        self.check_all_returned()
    }

    /// Returns `true` if all callers are idle and every member is ready to lend.
    fn is_quiet(&self) -> bool {
        let lives = self.processes.iter().flat_map(|process| &process.live);
        lives.flat_map(|live| &live.callers).all(Caller::is_idle) && self.is_ready()
    }

    /// Returns `true` if every member is ready to lend, and every process has its sessions.
    fn is_ready(&self) -> bool {
        self.processes.iter().all(|process| {
            let Some(live) = &process.live else {
                return false;
            };
            let is_active = |it: &super::driver::Lending| it.lender.is_active();
            let lends = match live.seat {
                RegistrationSource::Client => true,
                RegistrationSource::Exclusive | RegistrationSource::Coordinated(_) => {
                    live.lending.as_ref().is_some_and(is_active)
                }
            };
            lends && live.borrower.is_settled()
        })
    }

    /// Returns `true` if the sessions of all dead processes have ended.
    fn has_only_live_debtors(&self) -> bool {
        let mut lendings = self.processes.iter().filter_map(Process::lending);
        lendings.all(|lending| lending.debtors() == self.processes.len())
    }

    /// Returns `true` if no member has anything left to report or to wait for.
    fn is_known(&self) -> bool {
        let mut lendings = self.processes.iter().filter_map(Process::lending);
        self.has_only_live_debtors() && lendings.all(|lending| lending.lender.next_tick().is_none())
    }

    fn describe_stuck_processes(&self) -> String {
        use core::fmt::Write as _;
        let mut words = String::from("the cluster does not recover:");
        if self.now <= self.excuses.end() {
            words.push_str(" a resource is still troubled;");
        }
        for process in &self.processes {
            let name = process.name.escape_ascii();
            let Some(live) = &process.live else {
                continue;
            };
            for (number, caller) in live.callers.iter().enumerate() {
                if let Caller::Asking(asking) = caller {
                    let _ = write!(
                        words,
                        " caller ({}, {number}) waits for {} since {};",
                        process.index, asking.resource, asking.since
                    );
                } else if let Some(hold) = caller.hold() {
                    let (index, resource) = (process.index, hold.record.resource);
                    let _ = write!(words, " caller ({index}, {number}) still holds {resource};");
                }
            }
            if !live.borrower.is_settled() {
                let _ = write!(words, " {name} is missing a session;");
            }
            if let Some(lending) = &live.lending {
                let missing: Vec<_> = lending.lender.missing().collect();
                if !lending.lender.is_active() {
                    let _ = write!(
                        words,
                        " {name} is not active and is waiting for {missing:?};"
                    );
                }
            }
        }
        words
    }

    /// Checks that all credit is back at the roots, and that no loan is left unclaimed or
    /// unconfirmed after a change of root.
    fn check_all_returned(&self) -> Result<(), Fault> {
        for (index, key) in self.keys.iter().enumerate() {
            let mut found = 0;
            for process in &self.processes {
                let Some(live) = &process.live else {
                    continue;
                };
                let name = process.name.escape_ascii();
                if live.handles[index].with_owner(|owner| owner.has_claim()) {
                    return Err(Fault(format!("{name} has an orphan of {index}")));
                }
                let Some(lending) = &live.lending else {
                    continue;
                };
                let view = lending.view().and_then(|view| view.root_id(T::ID, key));
                if view != Some(lending.lender.id()) {
                    continue;
                }
                found += 1;
                let root = match lending.domain.resource::<T>(key) {
                    Ok(root) => root,
                    // Only a resource without a ledger can be refused, and it has no loans.
                    Err(_) if self.plan.has(Extra::SmallLimits) => continue,
                    Err(why) => return Err(Fault(format!("{name}: {why}"))),
                };
                let what = root.with_owner(|owner| {
                    let is_returned = owner.cached() == self.oracle.capital(index);
                    (!is_returned || owner.is_inactive()).then(|| {
                        let loans: Vec<_> = owner.loans().collect();
                        format!(
                            "resource {index}: {:?} at its root {name}, {loans:?} lent; \
                             unresponsive: {}",
                            owner.cached(),
                            owner.is_inactive()
                        )
                    })
                });
                if let Some(what) = what {
                    return Err(Fault(what));
                }
            }
            if found != 1 {
                return Err(Fault(format!("{index} has {found} roots")));
            }
        }
        Ok(())
    }
}
