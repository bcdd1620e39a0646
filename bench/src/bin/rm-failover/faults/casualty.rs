//! The client that fails together with a server, or before it. Its locks are under `volumes/`.

use std::time::Duration;

use rm_bench::servers::NAMES;
use tokio::time::sleep;

use super::deployment::{Deployment, Host, connect};
use super::{failed, lines_of, next_line, this_program};
use crate::many_locks::take;

/// The time after which a client without credit has an idle lease.
pub(super) const IDLE_AFTER: Duration = Duration::from_secs(40);
/// The minimum time from the death of an idle client to the fault. It exceeds a lease.
pub(super) const DEAD_FOR: Duration = Duration::from_secs(16);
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
            Self::Client(_) | Self::Agent(_) => Host::Machine(victim),
            Self::Killed(_) | Self::Idle => Host::Casualty,
        };
        let mut endpoints = deployment.endpoints();
        if let Self::Agent(_) = self {
            let agent;
            (agent, endpoints) = deployment.start_agent(host, "casualty-agent").await?;
            deployment.keep(host, agent);
        }

        let mut command = deployment.command(host, this_program()?, "casualty")?;
        command.args(["client", &endpoints, &self.locks().to_string()]);
        let mut client = command.spawn().map_err(failed("start a client"))?;
        let holds = next_line(&mut lines_of(&mut client)).await;
        holds.ok_or("a client did not get its locks; pass --logs to see the cause")?;
        deployment.keep(host, client);
        Ok(())
    }

    /// Runs the part of the client's failure that must happen long before the fault.
    pub(super) async fn prepare(self, deployment: &mut Deployment) -> Result<(), String> {
        if self == Self::Idle {
            sleep(IDLE_AFTER).await;
            deployment.power_off(Host::Casualty).await?;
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

/// Runs the client's process: takes `count` locks, prints a line, and waits for the end of input.
pub(crate) async fn hold(endpoints: &str, count: usize) -> Result<(), String> {
    let client = connect(endpoints, "casualty", NAMES.len()).await?;
    let _guards = take(&client, PREFIX, count).await?;
    println!("held");
    let input = tokio::task::spawn_blocking(|| std::io::stdin().lines().count());
    input.await.map(drop).map_err(failed("read standard input"))
}
