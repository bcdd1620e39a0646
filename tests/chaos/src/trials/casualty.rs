//! The client that fails together with a server, or before it. Its locks are under `volumes/`.

use std::process::ExitCode;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;

use super::deployment::{CASUALTY, Deployment, MACHINES, connect};
use super::failed;
use crate::process::this_program;

/// The time after which a client without credit has an idle lease.
pub(super) const IDLE_AFTER: Duration = Duration::from_secs(40);
/// The minimum time from the death of an idle client to the fault. It exceeds a lease.
pub(super) const DEAD_FOR: Duration = Duration::from_secs(16);
/// The time in which the client must take its locks, even in a debug build.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// Number of concurrent requests.
const BATCH: usize = 64;
const READY: &str = "held";
const PREFIX: &str = "volumes";
/// Maximum number of locks with which a failed client may delay no other lock at all.
const FEW_MAX: usize = 24;

/// A client that fails, with the number of its locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Casualty {
    /// A direct client on the machine that dies.
    Client(usize),
    /// A client and its agent on the machine that dies.
    Agent(usize),
    /// A client that is killed just before the fault.
    Killed(usize),
    /// A client with an idle lease, whose host dies long before the fault.
    Idle,
}

impl Casualty {
    /// Starts the client, and waits until it holds its locks. `victim` is the machine that fails.
    pub(super) async fn start(
        self,
        deployment: &mut Deployment,
        victim: usize,
    ) -> Result<(), String> {
        let host = match self {
            Self::Client(_) | Self::Agent(_) => MACHINES[victim],
            Self::Killed(_) | Self::Idle => CASUALTY,
        };
        let mut endpoints = deployment.endpoints();
        if let Self::Agent(_) = self {
            endpoints = deployment.start_agent(host, "casualty-agent").await?;
        }

        let mut command = deployment.command(host, this_program()?, "casualty")?;
        command.args(["casualty", &endpoints, &self.locks().to_string()]);
        let client = deployment.spawn(host, "casualty", command, READY)?;
        let ready = client.ready(START_TIMEOUT).await;
        ready.map(drop).map_err(failed("start a client"))
    }

    /// Runs the part of the client's failure that must happen long before the fault.
    pub(super) async fn prepare(self, deployment: &mut Deployment) -> Result<(), String> {
        if self == Self::Idle {
            sleep(IDLE_AFTER).await;
            deployment.power_off(CASUALTY).await?;
            sleep(DEAD_FOR).await;
        }
        Ok(())
    }

    /// Returns the closest prefix under which this client must delay no unused name.
    pub(super) const fn unaffected_prefix(self) -> &'static str {
        if self.locks() <= FEW_MAX {
            PREFIX
        } else {
            "billing"
        }
    }

    const fn locks(self) -> usize {
        match self {
            Self::Client(locks) | Self::Agent(locks) | Self::Killed(locks) => locks,
            Self::Idle => 0,
        }
    }
}

/// Runs the client's process: takes `count` locks, prints a line, and waits to be killed.
pub(crate) async fn hold(endpoints: &str, count: usize) -> Result<ExitCode, String> {
    let client = connect(endpoints, "casualty", MACHINES.len()).await?;
    let mut guards = Vec::new();
    while guards.len() < count {
        let requests = (guards.len()..count).take(BATCH).map(|number| {
            let lock = client.rw_lock(format!("{PREFIX}/{number}"));
            lock.read_owned().into_future()
        });
        for guard in JoinSet::from_iter(requests).join_all().await {
            guards.push(guard.map_err(failed("take a lock"))?);
        }
    }

    println!("{READY}");
    std::future::pending().await
}
