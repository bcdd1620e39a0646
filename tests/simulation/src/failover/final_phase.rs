//! The fault-free final phase of a simulation run, in which all waiting requests must be granted
//! and all credit must return to the roots.

use core::time::Duration;

use rm_core::driver::Driver;
use rm_core::resource::ResourceType;

use super::Extra;
use super::callers::Caller;
use super::driver::Fault;
use super::incarnation::RegistrationSource;
use super::network::Arrival;
use super::plan::LEASE;
use super::process::Input;
use super::world::World;

/// Maximum time after the last fault for all requests to be granted.
pub(super) const HEALED: Duration = Duration::from_secs(60);
/// Maximum number of attempts to return all credit to the roots. An attempt can fail if a recently
/// evicted member rejoins in the middle of it.
const RETURN_ATTEMPTS_MAX: usize = 3;
/// The time allowed for the remaining credit to return to the roots.
const SETTLED: Duration = Duration::from_secs(5);

impl<T: ResourceType> World<T> {
    /// Runs the final phase and checks that the cluster recovers after all faults have ended.
    pub(super) fn settle(&mut self) -> Result<(), Fault> {
        let healed = self.now;
        self.out.note(|| "all faults have ended".into());
        self.is_closing = true;
        for process in &mut self.processes {
            if let Some(live) = &mut process.live {
                live.callers.iter_mut().for_each(|it| it.hurry(healed));
                live.borrower.backlog.end();
                if let Some(lending) = &mut live.lending {
                    lending.backlog.end();
                }
            }
        }
        self.go_on(healed.after(HEALED), |world| world.is_quiet())?;
        let waited = self.now.since(healed);
        self.out.counts.longest_healing = waited;
        if !self.is_quiet() {
            return Err(Fault(self.describe_stuck_processes()));
        }
        self.go_on(self.now.after(LEASE * 2), Self::has_no_backlog)?;
        let mut is_returned = Ok(());
        for _ in 0..RETURN_ATTEMPTS_MAX {
            is_returned = self.return_all_credit();
            if is_returned.is_ok() {
                break;
            }
        }
        is_returned
    }

    /// Waits one lease duration, so that loans unknown to the current roots expire. Then returns
    /// all unused credit and checks that it reaches the roots.
    fn return_all_credit(&mut self) -> Result<(), Fault> {
        // The idle lease of a client that has crashed lasts for eight leases.
        let leases = if self.plan.has(Extra::IdleLeases) {
            9
        } else {
            3
        };
        self.go_on(self.now.after(LEASE * leases), Self::is_known)?;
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
        if !self.is_known() {
            return Err(Fault("a lender is still waiting".into()));
        }
        self.check_all_returned()
    }

    /// Returns `true` if no borrower's claims are delayed any longer.
    fn has_no_backlog(&self) -> bool {
        let mut lives = self.processes.iter().flat_map(|process| &process.live);
        lives.all(|live| !live.borrower.fake_host.is_congested())
    }

    /// Returns `true` if all callers are idle and every member is ready to lend.
    fn is_quiet(&self) -> bool {
        self.processes.iter().all(|process| {
            let Some(live) = &process.live else {
                return false;
            };
            let is_idle = live.callers.iter().all(Caller::is_idle);
            let is_active = |it: &super::driver::Lending| it.lender.is_active();
            let lends = match live.seat {
                RegistrationSource::Client => true,
                RegistrationSource::Exclusive | RegistrationSource::Coordinated(_) => {
                    live.lending.as_ref().is_some_and(is_active)
                }
            };
            is_idle && lends && live.borrower.is_settled()
        })
    }

    /// Returns `true` if every member has sent its handover report to all other members and is no
    /// longer waiting for unknown loans to expire.
    fn is_known(&self) -> bool {
        let lives = self.processes.iter().flat_map(|process| &process.live);
        let mut lendings = lives.filter_map(|live| live.lending.as_ref());
        let borrowers = self.processes.len();
        lendings.all(|lending| {
            // Once the sessions of dead processes have ended, each member has exactly one debtor
            // per process.
            lending.lender.next_tick().is_none() && lending.debtors() == borrowers
        })
    }

    fn describe_stuck_processes(&self) -> String {
        use core::fmt::Write as _;
        let leases = HEALED.as_secs_f64() / LEASE.as_secs_f64();
        let mut words = format!("{leases:.1} leases after the last fault ended:");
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
