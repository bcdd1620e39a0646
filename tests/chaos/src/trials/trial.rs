//! One trial: a deployment, a fault at a chosen time, and the measurements.
//!
//! The trial's number selects the machine that fails, and the time from a member's heartbeat to
//! the fault. The machine matters because members try their etcd addresses in order, and propose
//! views in order. Within a trial, the [jobs] cover the phases of the lease renewals.
//!
//! The process prints one line when its servers run, and then one with its [`Outcome`].

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use super::casualty::Casualty;
use super::deployment::{CASUALTY, Deployment, JOBS, MACHINES, cut_off};
use super::etcd::{self, Heartbeats};
use super::jobs::{self, Jobs};
use super::rows::{EtcdRole, Failure, Row, Topology, row_parser};
use super::stall::{FreeNames, Observers};
use crate::faults::Way;

/// The times from a heartbeat to the fault. The first one delays the eviction most.
const PHASES: [Duration; 3] = [
    Duration::from_millis(20),
    Duration::from_millis(350),
    Duration::from_millis(700),
];
/// The same for the loss of etcd's leader. The earliest time is not always the worst, because the
/// election may then be over before the next heartbeat.
const LEADER_PHASES: [Duration; 3] = [
    Duration::from_millis(40),
    Duration::from_millis(130),
    Duration::from_millis(250),
];
/// The `RestartSec` of the packaged systemd unit.
const RESTART_DELAY: Duration = Duration::from_millis(100);
/// The interval between a member's heartbeats.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// How long to keep measuring after the fault. In this time, `rmctl` ends a job whose lease is no
/// longer renewed.
const AFTERMATH: Duration = Duration::from_secs(13);
/// The delay of a timer from which a trial's figures are discarded.
const LATENESS_MAX: Duration = Duration::from_millis(200);
/// The lifetimes of a member's processes in a crash loop, in milliseconds. Each trial multiplies
/// them by one of [`LIFETIME_FACTORS`], so that the member also dies after it has rejoined.
const LIFETIMES_MS: [u64; 4] = [300, 900, 500, 700];
const LIFETIME_FACTORS: [u64; 3] = [1, 3, 6];

/// The result of a trial.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outcome {
    pub(super) stall: Duration,
    pub(super) ended_directly: usize,
    pub(super) ended_behind_agents: usize,
}

impl Outcome {
    pub(super) const fn has_ended_jobs(&self) -> bool {
        self.ended_directly + self.ended_behind_agents > 0
    }

    fn encode(&self) -> String {
        let stall_ms = self.stall.as_millis();
        format!(
            "{stall_ms} {} {}",
            self.ended_directly, self.ended_behind_agents
        )
    }

    pub(super) fn decode(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        Some(Self {
            stall: Duration::from_millis(words.next()?.parse().ok()?),
            ended_directly: words.next()?.parse().ok()?,
            ended_behind_agents: words.next()?.parse().ok()?,
        })
    }
}

#[derive(Debug)]
struct Trial {
    deployment: Deployment,
    fault: Failure,
    number: usize,
    /// The index of the machine that fails.
    victim: usize,
    /// The time from a heartbeat to the fault.
    phase: Duration,
}

/// The arguments of a trial's process.
#[derive(Debug, clap::Args)]
pub(crate) struct Plan {
    #[arg(value_parser = row_parser())]
    row: &'static Row,
    number: usize,
    programs: PathBuf,
    logs: PathBuf,
}

/// Runs a trial, and prints its details to standard error.
pub(crate) async fn run(plan: Plan) -> Result<ExitCode, String> {
    let Plan { row, number, .. } = plan;
    let title = format!("{}-{number}", row.name);
    let logs = plan.logs.join(&title);
    let victim = number % MACHINES.len();
    let (etcd_leader, phases) = match row.fault {
        Failure::PowerLoss(EtcdRole::Leader) => (victim, LEADER_PHASES),
        _ => ((victim + 1) % MACHINES.len(), PHASES),
    };
    let mut trial = Trial {
        deployment: Deployment::start(plan.programs, logs, row.servers, etcd_leader).await?,
        fault: row.fault,
        number,
        victim,
        // Three trials cover every machine and every phase, and nine cover every pair.
        phase: phases[(number + number / MACHINES.len()) % phases.len()],
    };
    let measured = trial.measure(row.casualty).await;
    let (outcome, details) = measured.map_err(|cause| format!("{title}: {cause}"))?;
    eprintln!("{title}: {details}");
    println!("{}", outcome.encode());
    Ok(ExitCode::SUCCESS)
}

impl Trial {
    async fn measure(&mut self, casualty: Option<Casualty>) -> Result<(Outcome, String), String> {
        let prefix = casualty.map_or("billing", Casualty::unaffected_prefix);
        let mut observers = Observers::connect(&mut self.deployment, prefix).await?;
        if let Some(casualty) = casualty {
            casualty.start(&mut self.deployment, self.victim).await?;
        }
        println!("started");
        if let Some(casualty) = casualty {
            casualty.prepare(&mut self.deployment).await?;
        }

        let new_process = observers.new_process(&self.deployment)?;
        let names = FreeNames::new(&observers.direct, "jobs");
        let (mut jobs, fault_time) = self.await_fault_time(names).await?;
        self.begin_fault().await?;
        let lateness = fault_time.elapsed();

        let duration = self.fault.duration() + AFTERMATH;
        let (remark, stalls) = tokio::try_join!(
            self.continue_fault(),
            observers.measure(new_process, duration)
        )?;
        let (ended_directly, ended_behind_agents) = jobs.count_ended().await;

        // A busy machine shifts the fault, and delays the servers too.
        let lateness = lateness.max(stalls.timer);
        if lateness > LATENESS_MAX {
            return Err(format!(
                "the machine delayed the trial by {lateness:.1?}; stop other programs, or lower \
                 --concurrency"
            ));
        }

        let outcome = Outcome {
            stall: stalls
                .direct
                .max(stalls.behind_agent)
                .max(stalls.new_process),
            ended_directly,
            ended_behind_agents,
        };
        let details = format!(
            "stall {:.2?} direct, {:.2?} behind an agent, {:.2?} for a new rmctl; ended \
             {ended_directly} direct jobs, {ended_behind_agents} behind agents; {remark}, \
             {:?} after a heartbeat; timers up to {lateness:.0?} late",
            stalls.direct, stalls.behind_agent, stalls.new_process, self.phase,
        );
        Ok((outcome, details))
    }

    /// Starts the jobs, and waits until the fault is due. Also returns that time.
    async fn await_fault_time(&mut self, mut names: FreeNames) -> Result<(Jobs, Instant), String> {
        if self.deployment.topology == Topology::TwoAddresses {
            let fault_time = Instant::now() + jobs::LEAD;
            let jobs = Jobs::start(&mut self.deployment, &mut names, fault_time).await?;
            sleep_until(fault_time).await;
            return Ok((jobs, fault_time));
        }

        // The jobs start relative to a predicted heartbeat, but the fault follows the real one.
        let (mut heartbeats, first) = self.watch_heartbeats().await?;
        let intervals = jobs::LEAD.div_duration_f64(HEARTBEAT_INTERVAL).ceil();
        let predicted = first + HEARTBEAT_INTERVAL.mul_f64(intervals);
        let (jobs, heartbeat) = tokio::try_join!(
            Jobs::start(&mut self.deployment, &mut names, predicted + self.phase),
            heartbeats.first_after(predicted - HEARTBEAT_INTERVAL / 2),
        )?;
        sleep_until(heartbeat + self.phase).await;
        Ok((jobs, heartbeat + self.phase))
    }

    /// Watches the heartbeats that determine the time of the fault, and returns the time of one.
    async fn watch_heartbeats(&self) -> Result<(Heartbeats, Instant), String> {
        let watch = async |distance: usize| {
            let machine = (self.victim + distance) % MACHINES.len();
            let mut heartbeats = Heartbeats::watch(&self.deployment, machine)?;
            let first = heartbeats.first_after(Instant::now()).await?;
            Ok::<_, String>((heartbeats, first))
        };
        if self.fault != Failure::PowerLoss(EtcdRole::Leader) {
            return watch(0).await;
        }

        // The survivors notice the loss of etcd's leader at their next heartbeats. The worst time
        // is therefore the start of the longer pause between their heartbeats.
        let (one, other) = tokio::try_join!(watch(1), watch(2))?;
        let (earlier, later) = if one.1 < other.1 {
            (one, other)
        } else {
            (other, one)
        };
        let pause = (later.1 - earlier.1)
            .div_duration_f64(HEARTBEAT_INTERVAL)
            .fract();
        let (mut heartbeats, _) = if pause < 0.5 { later } else { earlier };
        // The time of the earlier heartbeat may be too far in the past to start the jobs.
        let first = heartbeats
            .first_after(Instant::now() + HEARTBEAT_INTERVAL / 10)
            .await?;
        Ok((heartbeats, first))
    }

    /// Injects the part of the fault that must precede the first request.
    async fn begin_fault(&mut self) -> Result<(), String> {
        let deployment = &mut self.deployment;
        deployment.kill_processes(CASUALTY);
        match self.fault {
            Failure::PowerLoss(_) => deployment.power_off(MACHINES[self.victim]).await,
            Failure::Crash | Failure::Restart | Failure::CrashLoop => {
                deployment.kill_server(self.victim).await;
                Ok(())
            }
            Failure::SlowSyncs(_) => Ok(()),
            Failure::Outage => deployment.network.begin(&cut_off(JOBS, Way::Both)).await,
        }
    }

    /// Injects the rest of the fault, and describes the variant that this trial has used.
    async fn continue_fault(&mut self) -> Result<String, String> {
        let end = Instant::now() + self.fault.duration();
        let member = format!("member {}", MACHINES[self.victim]);
        match self.fault {
            Failure::PowerLoss(_) | Failure::Crash => Ok(member),
            Failure::Restart => {
                sleep(RESTART_DELAY).await;
                self.deployment.start_server(self.victim)?;
                Ok(member)
            }
            Failure::CrashLoop => {
                let factor = LIFETIME_FACTORS[self.number % LIFETIME_FACTORS.len()];
                let mut lifetimes = LIFETIMES_MS.iter().cycle();
                while let Some(lifetime_ms) = lifetimes.next()
                    && Instant::now() < end
                {
                    sleep(RESTART_DELAY).await;
                    self.deployment.start_server(self.victim)?;
                    sleep_until(
                        end.min(Instant::now() + Duration::from_millis(lifetime_ms * factor)),
                    )
                    .await;
                    self.deployment.kill_server(self.victim).await;
                }
                Ok(format!(
                    "{member} with {factor} times the shortest lifetimes"
                ))
            }
            Failure::SlowSyncs(delay) => {
                let _tracers = etcd::delay_syncs(&self.deployment, delay)?;
                let slowest = etcd::slowest_write(&self.deployment, end).await?;
                if slowest < delay {
                    return Err(
                        "cannot delay etcd's syncs; install strace and permit ptrace".into(),
                    );
                }
                sleep_until(end).await;
                Ok(format!("writes of up to {slowest:.1?}"))
            }
            // A host learns of some outages through errors, and of others not at all.
            Failure::Outage => {
                let aborts = self.number.is_multiple_of(2);
                if aborts {
                    self.deployment.abort_connections(JOBS).await?;
                }
                sleep_until(end).await;
                self.deployment
                    .network
                    .end(&cut_off(JOBS, Way::Both))
                    .await?;
                Ok(if aborts {
                    "connections aborted"
                } else {
                    "connections kept"
                }
                .into())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restart_delay_is_that_of_the_packaged_unit() {
        let unit = include_str!("../../../../packaging/systemd/rmd.service");
        assert!(unit.contains(&format!("\nRestartSec={RESTART_DELAY:?}\n")));
    }
}
