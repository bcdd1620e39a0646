//! The benchmark's contestants. Each consists of a recipe (a way to build a lock on a service), a
//! server and clients. The [`Contestant`] trait lets one loop run them all.

use std::fmt;
use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use crate::ALLOCATOR;
use crate::etcd::{Etcd, EtcdExclusive};
use crate::ours::Ours;
use crate::peer::{Modes, Peer};
use crate::postgres::Postgres;
use crate::redis::{Redis, RedisExclusive};
use crate::server::{Data, Product, Server};
use crate::workload::{CLIENTS, Round, Sample, Workload, hold};
use crate::zookeeper::ZooKeeper;

/// Interval between measurements of the memory that a client retains. The measurement is repeated
/// while the memory is still shrinking, because our client compacts idle locks gradually.
const SETTLE: Duration = Duration::from_secs(2);
/// Maximum number of times to repeat the measurement of a client's retained memory.
const SETTLING: u32 = 20;

/// A way to build a lock on one of the compared services. The variants are in the order of the
/// result table's columns.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Recipe {
    Ours,
    OursWithoutThread,
    Etcd,
    EtcdInMemory,
    EtcdExclusive,
    Redis,
    RedisExclusive,
    ZooKeeper,
    ZooKeeperInMemory,
    Postgres,
}

impl Recipe {
    pub(crate) const ALL: [Self; 10] = [
        Self::Ours,
        Self::OursWithoutThread,
        Self::Etcd,
        Self::EtcdInMemory,
        Self::EtcdExclusive,
        Self::Redis,
        Self::RedisExclusive,
        Self::ZooKeeper,
        Self::ZooKeeperInMemory,
        Self::Postgres,
    ];

    pub(crate) const fn product(self) -> Product {
        match self {
            Self::Ours | Self::OursWithoutThread => Product::Rmd,
            Self::Etcd | Self::EtcdInMemory | Self::EtcdExclusive => Product::Etcd,
            Self::Redis | Self::RedisExclusive => Product::Redis,
            Self::ZooKeeper | Self::ZooKeeperInMemory => Product::Zookeeper,
            Self::Postgres => Product::Postgres,
        }
    }

    /// Returns the title of the recipe's column in the result table.
    pub(crate) const fn title(self) -> &'static str {
        match self {
            Self::Ours => "ours",
            Self::OursWithoutThread => "ours, without thread",
            Self::Etcd => "etcd",
            Self::EtcdInMemory => "etcd, in memory",
            Self::EtcdExclusive => "etcd mutex, in memory",
            Self::Redis => "Redis",
            Self::RedisExclusive => "Redis SET NX",
            Self::ZooKeeper => "ZooKeeper",
            Self::ZooKeeperInMemory => "ZooKeeper, in memory",
            Self::Postgres => "PostgreSQL",
        }
    }

    /// Returns where the recipe's server stores its files.
    const fn data(self) -> Data {
        match self {
            Self::EtcdInMemory | Self::EtcdExclusive | Self::ZooKeeperInMemory => Data::Memory,
            Self::Ours
            | Self::OursWithoutThread
            | Self::Etcd
            | Self::Redis
            | Self::RedisExclusive => Data::Disk,
            Self::ZooKeeper | Self::Postgres => Data::Disk,
        }
    }

    pub(crate) const fn modes(self) -> Modes {
        match self {
            Self::EtcdExclusive | Self::RedisExclusive => Modes::WriteOnly,
            Self::Ours
            | Self::OursWithoutThread
            | Self::Etcd
            | Self::EtcdInMemory
            | Self::Redis => Modes::ReadAndWrite,
            Self::ZooKeeper | Self::ZooKeeperInMemory | Self::Postgres => Modes::ReadAndWrite,
        }
    }

    /// Starts a server and connects clients to it.
    pub(crate) async fn enter(self) -> Result<Box<dyn Contestant>, String> {
        match self {
            Self::Ours => enter(self, async |server| Ours::connect(&server.address()).await).await,
            Self::OursWithoutThread => {
                enter(self, async |server| {
                    Ours::without_thread(&server.address()).await
                })
                .await
            }
            Self::Etcd | Self::EtcdInMemory => {
                enter(self, async |server| Etcd::connect(&server.address()).await).await
            }
            Self::EtcdExclusive => {
                let connect =
                    async |server: &Server| EtcdExclusive::connect(&server.address()).await;
                enter(self, connect).await
            }
            Self::Redis => enter(self, async |server| Redis::connect(server.port()).await).await,
            Self::RedisExclusive => {
                enter(self, async |server| {
                    RedisExclusive::connect(server.port()).await
                })
                .await
            }
            Self::ZooKeeper | Self::ZooKeeperInMemory => {
                enter(self, async |server| {
                    ZooKeeper::connect(&server.address()).await
                })
                .await
            }
            Self::Postgres => {
                enter(self, async |server| Postgres::connect(server.port()).await).await
            }
        }
    }
}

/// The memory used by `locks` held locks, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Footprint {
    pub(crate) locks: usize,
    pub(crate) server: u64,
    pub(crate) client: u64,
    /// Memory that the client retains after releasing all locks. Our client caches released locks.
    pub(crate) kept: u64,
}

impl Footprint {
    pub(crate) fn server_each(self) -> f64 {
        self.server as f64 / self.locks as f64
    }

    pub(crate) fn client_each(self) -> f64 {
        self.client as f64 / self.locks as f64
    }

    pub(crate) fn kept_each(self) -> f64 {
        self.kept as f64 / self.locks as f64
    }
}

type Turn<'a, T> = Pin<Box<dyn Future<Output = Result<T, String>> + 'a>>;

/// A lock implementation under test, with its running server and connected clients.
pub(crate) trait Contestant: fmt::Debug {
    fn recipe(&self) -> Recipe;

    fn server(&self) -> &Server;

    /// Runs one round of a workload that the recipe supports.
    fn run(&self, workload: Workload, round: Round) -> Turn<'_, Sample>;

    /// Acquires `locks` locks and measures the memory that they use.
    fn hold(&self, locks: usize) -> Turn<'_, Footprint>;
}

#[derive(Debug)]
struct Entrant<P> {
    recipe: Recipe,
    // Declared before `server`, so that the clients disconnect before the server stops.
    clients: Vec<Arc<P>>,
    server: Server,
}

async fn enter<P: Peer>(
    recipe: Recipe,
    connect: impl AsyncFn(&Server) -> Result<P, String>,
) -> Result<Box<dyn Contestant>, String> {
    let (server, first) = Server::start(recipe.product(), recipe.data(), &[], &connect).await?;
    let mut clients = vec![Arc::new(first)];
    while clients.len() < CLIENTS {
        clients.push(Arc::new(connect(&server).await?));
    }
    Ok(Box::new(Entrant {
        recipe,
        clients,
        server,
    }))
}

impl<P: Peer> Contestant for Entrant<P> {
    fn recipe(&self) -> Recipe {
        self.recipe
    }

    fn server(&self) -> &Server {
        &self.server
    }

    fn run(&self, workload: Workload, round: Round) -> Turn<'_, Sample> {
        Box::pin(async move {
            let before = self.server.cpu_time();
            let mut sample = workload.run(&self.clients, round).await?;
            sample.cpu_time = self.server.cpu_time().saturating_sub(before);
            Ok(sample)
        })
    }

    fn hold(&self, locks: usize) -> Turn<'_, Footprint> {
        Box::pin(async move {
            let server = self.server.memory()?;
            let before = ALLOCATOR.allocated();
            let more = || ALLOCATOR.allocated().saturating_sub(before) as u64;
            let (server, client) = hold(&*self.clients[0], locks, || {
                Ok((self.server.memory()?.saturating_sub(server), more()))
            })
            .await?;
            let mut kept = more();
            for _ in 0..SETTLING {
                tokio::time::sleep(SETTLE).await;
                let now = more();
                if mem::replace(&mut kept, now) <= now {
                    break;
                }
            }
            Ok(Footprint {
                locks,
                server,
                client,
                kept,
            })
        })
    }
}
