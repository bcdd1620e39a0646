//! Measures the *stall*: the longest wait for a lock that no failed client could have held.
//!
//! From the moment of the fault, two long-lived clients keep requesting unused write locks of every
//! server. One connects directly, and the other through an agent. A new `rmctl lock` process also
//! requests such locks at that moment, and its wait includes the start of the process.

use std::time::Duration;

use rm_core::id::ResourceKey;
use rm_core::resource::ResourceType as _;
use rm_net::Client;
use rm_rwlock::RwLockType;
use tokio::process::Command;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::deployment::{Deployment, OBSERVER, connect};
use super::{failed, lines_of, next_line};

/// The interval between two sets of requests. The clients take turns, which keeps the load low.
const REQUEST_INTERVAL: Duration = Duration::from_millis(500);
/// The pause before a failed request is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// A timeout that no request should reach.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The number of unused names of each server, which suffices for the longest trial.
const NAMES_PER_SERVER: usize = 150;
/// The first number in an unused name. The locks of a failed client have lower numbers.
const FIRST_NUMBER: usize = 1_000_000;

/// A supply of unused lock names for each server.
#[derive(Debug)]
pub(super) struct FreeNames(Vec<Vec<String>>);

impl FreeNames {
    /// Finds names under `prefix`, according to the view of the direct `client`.
    pub(super) fn new(client: &Client, prefix: &'static str) -> Self {
        let view = client.domain().view().expect("the client has a view");
        let names = view.members().iter().map(|member| {
            let is_root = |name: &String| {
                let key = ResourceKey::new(name.as_bytes()).expect("the name is short");
                view.root(RwLockType::ID, &key) == Some(member)
            };
            let names = (FIRST_NUMBER..).map(|number| format!("{prefix}/{number}"));
            names.filter(is_root).take(NAMES_PER_SERVER).collect()
        });
        Self(names.collect())
    }

    /// Returns one unused name of each server.
    pub(super) fn next_set(&mut self) -> Vec<String> {
        let take = |names: &mut Vec<String>| names.pop().expect("the supply is large enough");
        self.0.iter_mut().map(take).collect()
    }
}

/// The clients that measure the stall.
#[derive(Debug)]
pub(super) struct Observers {
    pub(super) direct: Client,
    behind_agent: Client,
    names: FreeNames,
}

/// The longest wait of each kind of client.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stalls {
    pub(super) direct: Duration,
    pub(super) behind_agent: Duration,
    pub(super) new_process: Duration,
    /// The longest delay of a timer, which shows how busy the machine was.
    pub(super) timer: Duration,
}

impl Observers {
    /// Connects the clients, and waits until every server grants locks under `prefix` to both.
    pub(super) async fn connect(
        deployment: &mut Deployment,
        prefix: &'static str,
    ) -> Result<Self, String> {
        let members = deployment.server_count();
        let direct = connect(&deployment.endpoints(), "observer", members).await?;
        let endpoint = deployment.start_agent(OBSERVER, "observer-agent").await?;
        let behind_agent = connect(&endpoint, "observer", members).await?;

        let mut names = FreeNames::new(&direct, prefix);
        for client in [&direct, &behind_agent] {
            for name in names.next_set() {
                time_grant(client.clone(), name).await?;
            }
        }
        Ok(Self {
            direct,
            behind_agent,
            names,
        })
    }

    /// Builds the `rmctl` command for [`measure`](Self::measure).
    pub(super) fn new_process(&mut self, deployment: &Deployment) -> Result<Command, String> {
        let (endpoints, names) = (deployment.endpoints(), self.names.next_set());
        let mut command = deployment.rmctl_lock(OBSERVER, &endpoints, &names, "rmctl")?;
        command.arg("echo");
        Ok(command)
    }

    /// Requests locks for `duration`, and waits until all have been granted.
    pub(super) async fn measure(
        &mut self,
        new_process: Command,
        duration: Duration,
    ) -> Result<Stalls, String> {
        let new_process = tokio::spawn(time_process(new_process));
        let mut requests = [JoinSet::new(), JoinSet::new()];
        let clients = [&self.direct, &self.behind_agent];
        let (began, mut timer) = (Instant::now(), Duration::ZERO);
        // Both clients send their first requests immediately, because those usually wait longest.
        let offsets = (0..).map(|step| REQUEST_INTERVAL * step);
        let offsets = std::iter::once(Duration::ZERO).chain(offsets);
        for (turn, offset) in offsets.take_while(|&offset| offset < duration).enumerate() {
            sleep_until(began + offset).await;
            timer = timer.max((began + offset).elapsed());
            for name in self.names.next_set() {
                requests[turn % 2].spawn(time_grant(clients[turn % 2].clone(), name));
            }
        }

        let [direct, behind_agent] = requests;
        Ok(Stalls {
            direct: longest(direct).await?,
            behind_agent: longest(behind_agent).await?,
            new_process: new_process.await.map_err(failed("time rmctl"))??,
            timer,
        })
    }
}

async fn longest(requests: JoinSet<Result<Duration, String>>) -> Result<Duration, String> {
    let mut waits = requests.join_all().await.into_iter();
    waits.try_fold(Duration::ZERO, |longest, wait| Ok(longest.max(wait?)))
}

/// Returns the time until a lock is granted. A request that fails is repeated, as a user would.
async fn time_grant(client: Client, name: String) -> Result<Duration, String> {
    let (began, lock) = (Instant::now(), client.rw_lock(&name));
    let granted = timeout(TIMEOUT, async {
        while lock.write().await.is_err() {
            sleep(RETRY_PAUSE).await;
        }
    });
    match granted.await {
        Ok(()) => Ok(began.elapsed()),
        Err(_) => Err(format!(
            "the free lock {name} was not granted within {TIMEOUT:?}"
        )),
    }
}

/// Returns the time until the command under `rmctl lock` prints a line. A process that fails is
/// started again.
async fn time_process(mut command: Command) -> Result<Duration, String> {
    let began = Instant::now();
    while began.elapsed() < TIMEOUT {
        let mut rmctl = command.spawn().map_err(failed("start rmctl"))?;
        if next_line(&mut lines_of(&mut rmctl)).await.is_some() {
            let waited = began.elapsed();
            // If `rmctl` were killed here, it would be one more failed client.
            tokio::spawn(async move { rmctl.wait().await });
            return Ok(waited);
        }
        sleep(RETRY_PAUSE).await;
    }
    Err(format!("rmctl got no free locks within {TIMEOUT:?}"))
}
