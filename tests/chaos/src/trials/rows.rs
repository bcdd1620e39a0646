//! The failures that the trials inject, and their targets.

use std::time::Duration;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};

use super::casualty::{self, Casualty};

/// One kind of failure.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub(super) name: &'static str,
    pub(super) failure: &'static str,
    pub(super) target: &'static str,
    /// The default number of timings.
    pub(super) trials: u16,
    pub(super) fault: Failure,
    pub(super) casualty: Option<Casualty>,
    pub(super) servers: Topology,
}

/// The fault that a trial injects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// A machine stops sending packets, and its processes end. Its etcd has the given role.
    PowerLoss(EtcdRole),
    /// A member is killed and stays down.
    Crash,
    /// A member is killed, and starts again after the restart delay.
    Restart,
    /// A member is killed soon after each restart, for [`CRASH_LOOP`].
    CrashLoop,
    /// Each sync of each etcd server takes this time, for [`SLOW_PERIOD`].
    SlowSyncs(Duration),
    /// The host of the jobs and their agents loses the network, for [`OUTAGE`].
    Outage,
}

/// The role of an etcd server in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EtcdRole {
    Follower,
    Leader,
}

/// The servers of a trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Topology {
    /// Three machines, each with a member and an etcd server.
    Cluster,
    /// One standalone server that listens on two addresses.
    TwoAddresses,
}

pub(super) const CRASH_LOOP: Duration = Duration::from_secs(40);
pub(super) const SLOW_PERIOD: Duration = Duration::from_secs(25);
pub(super) const OUTAGE: Duration = Duration::from_secs(2);
/// The longest sync that holders must survive. A write can wait for about six syncs in turn.
const SYNC_MAX: Duration = Duration::from_millis(500);
/// A number of locks that includes some of each member.
const FEW: usize = 12;
const MANY: usize = 100_000;

/// The control for the failures of a machine.
const MACHINE: Row = Row {
    name: "machine",
    failure: "A machine dies without a client",
    target: "Control",
    trials: 3,
    fault: Failure::PowerLoss(EtcdRole::Follower),
    casualty: None,
    servers: Topology::Cluster,
};

/// The control for the crashes that follow the failure of a client.
const RESTART: Row = Row {
    name: "restart",
    failure: "`rmd` crashes, and systemd restarts it",
    target: "1 s",
    fault: Failure::Restart,
    ..MACHINE
};

pub(super) static ROWS: [Row; 15] = [
    MACHINE,
    Row {
        name: "machine-client",
        failure: "A machine dies with a client that holds a few locks",
        target: "As `machine`",
        trials: 2,
        casualty: Some(Casualty::Client(FEW)),
        ..MACHINE
    },
    Row {
        name: "machine-agent",
        failure: "A machine dies with an agent",
        target: "As `machine`",
        trials: 2,
        casualty: Some(Casualty::Agent(FEW)),
        ..MACHINE
    },
    Row {
        name: "machine-volumes",
        failure: "A machine dies with a client that holds 100,000 locks",
        target: "As `machine`",
        trials: 1,
        casualty: Some(Casualty::Client(MANY)),
        ..MACHINE
    },
    Row {
        name: "etcd-leader",
        failure: "A machine dies with etcd's leader",
        target: "6 s",
        trials: 9,
        fault: Failure::PowerLoss(EtcdRole::Leader),
        ..MACHINE
    },
    RESTART,
    Row {
        name: "killed-client",
        failure: "`rmd` crashes after a client with a few locks was killed",
        target: "As `restart`",
        trials: 2,
        casualty: Some(Casualty::Killed(FEW)),
        ..RESTART
    },
    Row {
        name: "killed-empty-client",
        failure: "`rmd` crashes after a client without locks was killed",
        target: "As `restart`",
        trials: 1,
        casualty: Some(Casualty::Killed(0)),
        ..RESTART
    },
    Row {
        name: "idle-client",
        failure: "`rmd` crashes more than a lease after an idle client's host died",
        target: "As `restart`",
        trials: 1,
        casualty: Some(Casualty::Idle),
        ..RESTART
    },
    Row {
        name: "member-down",
        failure: "A member crashes and stays down",
        fault: Failure::Crash,
        ..MACHINE
    },
    Row {
        name: "crash-loop",
        failure: "A member is in a crash loop for 40 s",
        target: "As `member-down`",
        trials: 2,
        fault: Failure::CrashLoop,
        ..MACHINE
    },
    Row {
        name: "slow-etcd",
        failure: "etcd's syncs take 0.5 s, and its writes up to about 3 s",
        target: "No job is ended",
        trials: 1,
        fault: Failure::SlowSyncs(SYNC_MAX),
        ..MACHINE
    },
    Row {
        name: "slower-etcd",
        failure: "etcd's syncs take 1 s",
        target: "None without member promises",
        trials: 1,
        fault: Failure::SlowSyncs(Duration::from_secs(1)),
        ..MACHINE
    },
    Row {
        name: "agent-outage",
        failure: "An agent of a cluster loses the network for 2 s",
        target: "No job is ended",
        trials: 2,
        fault: Failure::Outage,
        ..MACHINE
    },
    Row {
        name: "two-addresses",
        failure: "An agent with two addresses of one server loses the network for 2 s",
        target: "No job is ended",
        trials: 2,
        fault: Failure::Outage,
        casualty: None,
        servers: Topology::TwoAddresses,
    },
];

/// Returns a parser for the name of a row.
pub(crate) fn row_parser() -> impl TypedValueParser<Value = &'static Row> {
    let names = ROWS
        .iter()
        .map(|row| PossibleValue::new(row.name).help(row.failure));
    PossibleValuesParser::new(names).map(|name| {
        let row = ROWS.iter().find(|row| row.name == name);
        row.expect("the parser accepts only the names of rows")
    })
}

impl Row {
    /// Returns `true` if the run fails when this failure ends a healthy job.
    pub(super) fn must_keep_locks(&self) -> bool {
        !matches!(self.fault, Failure::SlowSyncs(sync) if sync > SYNC_MAX)
    }

    /// Returns `true` if a trial keeps the CPUs so busy that no other may run.
    pub(super) fn runs_alone(&self) -> bool {
        self.casualty == Some(Casualty::Client(MANY))
    }

    /// Returns the time by which a trial is longer than the shortest one.
    pub(super) fn duration(&self) -> Duration {
        match self.casualty {
            Some(Casualty::Idle) => casualty::IDLE_AFTER + casualty::DEAD_FOR,
            _ => self.fault.duration(),
        }
    }
}

impl Failure {
    /// Returns how long the fault keeps acting after it has begun.
    pub(super) const fn duration(self) -> Duration {
        match self {
            Self::PowerLoss(_) | Self::Crash | Self::Restart => Duration::ZERO,
            Self::CrashLoop => CRASH_LOOP,
            Self::SlowSyncs(_) => SLOW_PERIOD,
            Self::Outage => OUTAGE,
        }
    }
}
