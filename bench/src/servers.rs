//! Three `rmd` processes and the etcd that coordinates them. All are stopped on drop.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rm_core::id::{ResourceKey, TypeId};
use rm_core::view::View;
use rm_net::testing::Etcd;
use rm_net::{Client, ClientBuilder};
use rm_test_support::process::Listening;
use rustix::process::Signal;

/// The member that is killed.
pub const VICTIM: &str = "c";
/// The names of the members.
pub const NAMES: [&str; 3] = ["a", "b", VICTIM];
/// The name of the cluster.
const CLUSTER: &str = "bench";
/// The resource type ID of read-write locks.
const RW: TypeId = TypeId(1);
/// Timeout for cluster formation.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A cluster of three members.
#[derive(Debug)]
pub struct Servers {
    etcd: Etcd,
    rmd: PathBuf,
    lease: Duration,
    /// The members, in the order of [`NAMES`].
    members: Vec<Listening>,
}

impl Servers {
    /// Starts etcd and the members, which run the program at the path `rmd`.
    ///
    /// # Errors
    ///
    /// Fails if etcd is not installed or `rmd` does not start.
    pub fn start_from(rmd: &Path, lease: Duration) -> Result<Self, String> {
        let etcd = Etcd::start().ok_or("this benchmark requires etcd")?;
        let start = |name| start_member(rmd, name, &etcd.endpoint(), lease);
        let members = NAMES.into_iter().map(start).collect::<Result<_, _>>()?;
        Ok(Self {
            etcd,
            rmd: rmd.into(),
            lease,
            members,
        })
    }

    /// Returns the address of a member other than [`VICTIM`].
    pub fn address(&self) -> &str {
        &self.members[0].address
    }

    /// Returns the members, in the order of [`NAMES`].
    pub fn members(&self) -> &[Listening] {
        &self.members
    }

    /// Connects a client and waits until its view of the cluster contains all members.
    ///
    /// # Errors
    ///
    /// Fails if the members do not form a cluster in time.
    pub async fn client(&self, name: &str) -> Result<Client, String> {
        let builder = || crate::client::builder(self.address()).name(name);
        connect_to_all(builder, NAMES.len()).await
    }

    /// Kills a member with `SIGKILL`.
    pub fn kill(&mut self, name: &str) {
        let index = NAMES.iter().position(|&member| member == name);
        let member = &mut self.members[index.expect("the name of a member")];
        member.child.kill_and_wait();
    }

    /// Stops the member at `index` with `SIGTERM`, and starts it again.
    ///
    /// # Errors
    ///
    /// Fails if `rmd` does not start.
    pub async fn restart(&mut self, index: usize) -> Result<(), String> {
        let member = &mut self.members[index];
        member.child.signal(Signal::TERM);
        while matches!(member.child.try_wait(), Ok(None)) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        *member = start_member(&self.rmd, NAMES[index], &self.etcd.endpoint(), self.lease)?;
        Ok(())
    }

    /// Returns etcd's request rate per second while `work` runs.
    pub async fn load_while(&self, work: impl Future<Output = ()>) -> f64 {
        let answered = || self.etcd.metric("grpc_server_handled_total");
        let (before, began) = (answered(), Instant::now());
        work.await;
        (answered() - before) / began.elapsed().as_secs_f64()
    }
}

/// Connects a client and waits until its view of the cluster has this number of `members`.
///
/// # Errors
///
/// Fails if the members do not form a cluster in time.
pub async fn connect_to_all(
    builder: impl Fn() -> ClientBuilder,
    members: usize,
) -> Result<Client, String> {
    let began = Instant::now();
    loop {
        let client = builder().connect().await;
        if let Ok(client) = &client {
            while began.elapsed() < TIMEOUT {
                let view = client.domain().view();
                if view.is_some_and(|view| view.members().len() == members) {
                    return Ok(client.clone());
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        if began.elapsed() >= TIMEOUT {
            let why = client.err().map(|error| error.to_string());
            return Err(why.unwrap_or_else(|| "the members did not form a cluster".into()));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn start_member(rmd: &Path, name: &str, etcd: &str, lease: Duration) -> Result<Listening, String> {
    let mut command = Command::new(rmd);
    command
        .args(["--json", "--log", "off", "--name", name])
        .args(["--listen", "127.0.0.1:0"])
        .args(["--lease", &format!("{}ms", lease.as_millis())])
        .args(["--coordinator", &format!("etcd={etcd}")])
        .args(["--cluster", CLUSTER])
        .stdin(Stdio::null());
    Listening::start(&mut command)
}

/// Builds a lock name.
pub fn name(kind: &str, number: usize) -> String {
    format!("{kind}/{number}")
}

/// Returns the names of the locks that `member` manages as their root, according to the client's
/// current view of the cluster.
pub fn names_of(
    client: &Client,
    member: &str,
    kind: &'static str,
    numbers: impl Iterator<Item = usize>,
) -> impl Iterator<Item = String> {
    let view = client.domain().view().expect("the client has a view");
    let member = member.to_owned();
    let names = numbers.map(move |number| name(kind, number));
    names.filter(move |name| root_in(&view, name) == member.as_bytes())
}

fn root_in<'v>(view: &'v View, lock: &str) -> &'v [u8] {
    let key = ResourceKey::new(lock.as_bytes()).expect("a short name");
    view.root(RW, &key).map_or(&[], |member| &member.name)
}
