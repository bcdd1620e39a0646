//! The wait for a lock after its holder is killed with `SIGKILL`.
//!
//! The holder is a second instance of this program. It is killed just after it has acquired the
//! lock, which is the worst case for a lease. All services with a lease use the same duration.
//!
//! With a state file, the successor connects after the kill, and the time to start its process is
//! not included. PostgreSQL frees a lock when the connection closes, even if its holder still runs.

use std::path::PathBuf;
use std::pin::pin;
use std::time::{Duration, Instant};

use rm_bench::{stats, table};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::etcd::Etcd;
use crate::helper::{Helper, Role};
use crate::machine::Machine;
use crate::ours::{self, Ours};
use crate::peer::{Mode, Peer, failed};
use crate::postgres::Postgres;
use crate::redis::Redis;
use crate::server::{Data, Product, Server};

/// The default lease of `rmd`.
const LEASE: Duration = Duration::from_secs(15);
const SHORT_LEASE: Duration = Duration::from_secs(2);
/// How long the waiter must stay blocked before the holder is killed.
const BLOCKED_FOR: Duration = Duration::from_millis(200);

/// A service, and the way in which the holder connects to it.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
enum Setup {
    Unix,
    Agent,
    Tcp,
    ShortLease,
    StateFile,
    Postgres,
    Redis,
    Etcd,
}

const SETUPS: [(Setup, Product, &str); 8] = [
    (Setup::Unix, Product::Rmd, "rm, Unix socket"),
    (Setup::Agent, Product::Rmd, "rm, behind an agent"),
    (
        Setup::StateFile,
        Product::Rmd,
        "rm, TCP, restart with a state file",
    ),
    (Setup::ShortLease, Product::Rmd, "rm, TCP, 2 s lease"),
    (Setup::Tcp, Product::Rmd, "rm, TCP, 15 s lease"),
    (Setup::Postgres, Product::Postgres, "PostgreSQL"),
    (Setup::Redis, Product::Redis, "Redis, 15 s TTL"),
    (Setup::Etcd, Product::Etcd, "etcd, 15 s lease"),
];

/// The description of a client that acquires one lock.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Locker {
    setup: Setup,
    port: u16,
    /// The directory of the Unix socket and the state file.
    dir: PathBuf,
    lock: String,
}

impl Locker {
    /// Connects, acquires the lock, and calls `held` before releasing it.
    async fn with_lock<T>(&self, held: impl FnOnce() -> T) -> Result<T, String> {
        let (port, address) = (self.port, format!("127.0.0.1:{}", self.port));
        let tcp = ours::builder(&address);
        let builder = match self.setup {
            Setup::Unix | Setup::Agent => ours::builder(&self.socket()),
            Setup::Tcp => tcp,
            Setup::ShortLease => tcp.lease(SHORT_LEASE),
            Setup::StateFile => tcp.state_file(self.dir.join(&self.lock)),
            Setup::Postgres => return self.on(Postgres::connect(port).await?, held).await,
            Setup::Redis => {
                return self
                    .on(Redis::connect(port).await?.with_ttl(LEASE), held)
                    .await;
            }
            Setup::Etcd => return self.on(Etcd::with_ttl(&address, LEASE).await?, held).await,
        };
        self.on(Ours::of(builder).await?, held).await
    }

    async fn on<T>(&self, peer: impl Peer, held: impl FnOnce() -> T) -> Result<T, String> {
        let lock = peer.lock(&self.lock);
        let guard = peer.acquire(&lock, Mode::Write).await?;
        let result = held();
        peer.release(guard).await.map(|()| result)
    }

    fn socket(&self) -> String {
        format!("unix:{}/socket", self.dir.display())
    }

    /// Starts a server, and waits until it grants a lock to this client.
    async fn start(&self, product: Product, flags: &[&str]) -> Result<Server, String> {
        let grants = async |server: &Server| {
            let port = server.port();
            Self {
                port,
                ..self.clone()
            }
            .with_lock(|| ())
            .await
        };
        Ok(Server::start(product, Data::Disk, flags, grants).await?.0)
    }

    /// Returns the same client, but without an agent.
    fn direct(&self) -> Self {
        let setup = if self.setup == Setup::Agent {
            Setup::Tcp
        } else {
            self.setup
        };
        Self {
            setup,
            ..self.clone()
        }
    }
}

/// Runs the holder, which keeps the lock until `held` returns.
pub(crate) async fn hold(locker: &Locker, held: impl FnOnce()) -> Result<(), String> {
    locker.with_lock(held).await
}

/// Measures `rmd` and the installed peers, or only the peers in `only` if it is not empty.
pub(crate) async fn run(only: &[Product], rounds: u32) -> Result<(), String> {
    let mut machine = Machine::inspect()?;
    table::print_header("| holder | version | shortest wait | median | longest |");
    for (setup, product, title) in SETUPS {
        if product != Product::Rmd && !only.is_empty() && !only.contains(&product) {
            continue;
        }
        if product.is_installed() {
            let cells = measure(setup, product, rounds)
                .await
                .map_err(failed(title))?;
            println!("{}", table::row(title, cells));
        } else {
            eprintln!("not installed: {title}. {}", product.install());
        }
    }
    machine.recheck()?;
    println!("\n{machine}");
    Ok(())
}

/// Returns the cells of one row.
async fn measure(setup: Setup, product: Product, rounds: u32) -> Result<Vec<String>, String> {
    let dir = tempfile::tempdir().map_err(failed("cannot create a directory"))?;
    let mut locker = Locker {
        setup,
        port: 0,
        dir: dir.path().into(),
        lock: "ready".into(),
    };
    let socket = locker.socket();
    let listen = ["--listen", &socket];
    let flags = if setup == Setup::Unix {
        &listen[..]
    } else {
        &[]
    };
    let server = locker.direct().start(product, flags).await?;
    let _agent = if setup == Setup::Agent {
        let flags = [
            "--agent",
            "--listen",
            &socket,
            "--creditor",
            &server.address(),
        ];
        Some(locker.start(product, &flags).await?)
    } else {
        None
    };
    locker.port = server.port();
    let mut waits = Vec::new();
    for round in 0..rounds {
        locker.lock = format!("crash-{round}");
        waits.push(wait_after_kill(&locker).await?);
    }
    waits.sort_unstable();
    let shown = [0, 50, 100].map(|percent| stats::percentile(&waits, percent));
    let shown = shown
        .into_iter()
        .flatten()
        .map(|wait| format!("{wait:.1?}"));
    Ok(std::iter::once(server.version()?).chain(shown).collect())
}

/// Starts a holder and kills it. Returns the time from the signal to the next grant.
async fn wait_after_kill(locker: &Locker) -> Result<Duration, String> {
    let (holder, ()) = Helper::start(&Role::Holder(locker.clone()))?;
    let waiter = locker.direct();
    let mut granted = pin!(waiter.with_lock(Instant::now));
    // A restarted service connects only after its predecessor has died.
    if locker.setup != Setup::StateFile
        && let Ok(early) = timeout(BLOCKED_FOR, &mut granted).await
    {
        return early.and(Err("the lock was granted while its holder was alive".into()));
    }
    let killed = Instant::now();
    drop(holder);
    let granted = timeout(4 * LEASE, granted).await;
    Ok(granted.map_err(failed("the lock was not granted"))?? - killed)
}
