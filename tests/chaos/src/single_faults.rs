//! The schedule of the first phase of a run, whose faults occur one at a time.
//!
//! The faults of the main [schedule](crate::schedule) overlap, so that phase rarely tests the
//! [survival](crate::survival) of holders. In this phase, every fault is one that holders must
//! survive. The only clients are the listeners, because the load of the others would starve the
//! servers, and starvation excuses a loss.
//!
//! A *round* has a brief fault of the agent or etcd, and then a fault of a server. In a cluster,
//! that fault outlasts a lease, and a crash loop follows.

use std::ops::Range;
use std::time::Duration;

use crate::faults::{Abilities, Fault, Kind, Way};
use crate::participant::{Coordinator, Group, Layout, Participant};
use crate::survival::ISOLATED_AFTERMATH;

/// The number of lease periods of faults that a run needs for each round.
const LEASES_PER_ROUND: u32 = 20;

// The following durations are in thousandths of a lease.

/// The length of a fault that holders survive by waiting.
const BRIEF: u32 = 120;
/// The length of a fault that holders survive only through a failover.
const LASTING: u32 = 1_100;
const CRASH_LOOP: u32 = 1_500;
/// The times for which a member in a crash loop is down and up. It is up long enough to register,
/// but not to serve.
const DOWN: u32 = 70;
const UP: Range<u32> = 40..90;
/// The time after the last fault, in which a lease that is no longer renewed ends.
const TAIL: u32 = 1_000;

/// The faults of the phase.
#[derive(Debug)]
pub(crate) struct SingleFaults {
    /// The faults, in the order in which they begin. A short run has none.
    pub(crate) faults: Vec<Fault>,
    pub(crate) length: Duration,
}

impl SingleFaults {
    /// Plans the phase for a run whose two fault phases together have the length `total`.
    pub(crate) fn plan(
        seed: u64,
        layout: &Layout,
        abilities: Abilities,
        lease: Duration,
        total: Duration,
    ) -> Self {
        let mut planner = SinglePlanner {
            random: fastrand::Rng::with_seed(seed),
            layout: *layout,
            lease,
            at: Duration::ZERO,
            faults: Vec::new(),
        };
        for _ in 0..total.as_nanos() / (lease * LEASES_PER_ROUND).as_nanos() {
            planner.add_round(abilities);
        }

        let end = |last: &Fault| last.end() + planner.time(TAIL);
        let length = planner.faults.last().map_or(Duration::ZERO, end);
        let faults = planner.faults;
        Self { faults, length }
    }
}

struct SinglePlanner {
    random: fastrand::Rng,
    layout: Layout,
    lease: Duration,
    /// The start of the next fault.
    at: Duration,
    faults: Vec<Fault>,
}

impl SinglePlanner {
    fn add_round(&mut self, abilities: Abilities) {
        use Group::{Agent, Etcd, Server};
        let mut brief = vec![Kind::Pause(Agent), Kind::Restart(Agent)];
        if abilities.any_link {
            brief.push(Kind::CutOff(Agent, Way::Both));
        }
        if self.layout.coordinator == Coordinator::Etcd {
            brief.push(Kind::Pause(Etcd));
        }
        let kind = self.choose(brief);
        let is_etcd = kind == Kind::Pause(Etcd);
        let target = if is_etcd {
            Participant::Etcd
        } else {
            Participant::Agent
        };
        self.add_isolated(kind, target, BRIEF);

        let mut servers = self.layout.of(Server);
        let server = self.choose(servers.clone());
        if servers.len() == 1 {
            return self.add_isolated(Kind::Kill(Server), server, BRIEF);
        }
        let kind = self.choose(vec![
            Kind::Kill(Server),
            Kind::Restart(Server),
            Kind::Pause(Server),
            Kind::CutOff(Server, Way::Both),
            Kind::CutApart(Server, Etcd, Way::Both),
        ]);
        self.add_isolated(kind, server, LASTING);

        // Only a member with a data directory can replace its previous process immediately.
        servers.retain(|server| server.has_disk());
        let server = self.choose(servers);
        self.add_crash_loop(server);
    }

    fn add_isolated(&mut self, kind: Kind, participant: Participant, lasts: u32) {
        self.add(kind, participant, lasts);
        self.at += self.time(ISOLATED_AFTERMATH);
    }

    fn add_crash_loop(&mut self, server: Participant) {
        let last_start = self.at + self.time(CRASH_LOOP - DOWN - UP.end);
        while self.at < last_start {
            self.add(Kind::Kill(Group::Server), server, DOWN);
            let up = self.random.u32(UP);
            self.at += self.time(up);
        }
        self.add_isolated(Kind::Kill(Group::Server), server, DOWN);
    }

    fn add(&mut self, kind: Kind, participant: Participant, lasts: u32) {
        let fault = Fault {
            at: self.at,
            lasts: self.time(lasts),
            kind,
            participant,
            other: matches!(kind, Kind::CutApart(..)).then_some(Participant::Etcd),
        };
        self.at = fault.end();
        self.faults.push(fault);
    }

    fn choose<T>(&mut self, choices: Vec<T>) -> T {
        self.random.choice(choices).expect("there is a choice")
    }

    fn time(&self, thousandths: u32) -> Duration {
        self.lease * thousandths / 1_000
    }
}
