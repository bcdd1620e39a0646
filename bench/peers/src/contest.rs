//! The benchmark's contestants. Each consists of a recipe (a way to build a lock on a service), a
//! server and clients.

use std::mem;
use std::time::Duration;

use rm_bench::baseline::process_cpu_time;
use serde::{Deserialize, Serialize};

use crate::ALLOCATOR;
use crate::clients::{Clients, connect};
use crate::distkit::Distkit;
use crate::etcd::{Etcd, EtcdExclusive};
use crate::helper::{Helper, Role};
use crate::ours::Ours;
use crate::peer::Modes;
use crate::postgres::Postgres;
use crate::redis::{Redis, RedisExclusive};
use crate::server::{Data, Product, Server};
use crate::setting::Link;
use crate::workload::processes::Counter;
use crate::workload::{CLIENTS, Round, Sample, Workload};

/// Interval between measurements of the memory that a client retains. The measurement is repeated
/// while the memory is still shrinking, because our client compacts idle locks gradually.
const SETTLE: Duration = Duration::from_secs(2);
/// Maximum number of times to repeat the measurement of a client's retained memory.
const SETTLING: u32 = 20;

/// A way to build a lock on one of the compared services. The variants are in the order of the
/// result table's columns.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) enum Recipe {
    Ours,
    Etcd,
    EtcdInMemory,
    EtcdExclusive,
    Redis,
    RedisExclusive,
    Distkit,
    Postgres,
}

impl Recipe {
    pub(crate) const ALL: [Self; 8] = [
        Self::Ours,
        Self::Etcd,
        Self::EtcdInMemory,
        Self::EtcdExclusive,
        Self::Redis,
        Self::RedisExclusive,
        Self::Distkit,
        Self::Postgres,
    ];

    pub(crate) const fn product(self) -> Product {
        match self {
            Self::Ours => Product::Rmd,
            Self::Etcd | Self::EtcdInMemory | Self::EtcdExclusive => Product::Etcd,
            Self::Redis | Self::RedisExclusive | Self::Distkit => Product::Redis,
            Self::Postgres => Product::Postgres,
        }
    }

    /// Returns the title of the recipe's column in the result table.
    pub(crate) const fn title(self) -> &'static str {
        match self {
            Self::Ours => "ours",
            Self::Etcd => "etcd",
            Self::EtcdInMemory => "etcd, in memory",
            Self::EtcdExclusive => "etcd mutex, in memory",
            Self::Redis => "Redis",
            Self::RedisExclusive => "Redis SET NX",
            Self::Distkit => "distkit on Redis",
            Self::Postgres => "PostgreSQL",
        }
    }

    /// Returns where the recipe's server stores its files.
    const fn data(self) -> Data {
        match self {
            Self::EtcdInMemory | Self::EtcdExclusive => Data::Memory,
            Self::Ours
            | Self::Etcd
            | Self::Redis
            | Self::RedisExclusive
            | Self::Distkit
            | Self::Postgres => Data::Disk,
        }
    }

    const fn modes(self) -> Modes {
        match self {
            Self::EtcdExclusive | Self::RedisExclusive => Modes::WriteOnly,
            Self::Ours
            | Self::Etcd
            | Self::EtcdInMemory
            | Self::Redis
            | Self::Distkit
            | Self::Postgres => Modes::ReadAndWrite,
        }
    }

    /// Returns `true` if the recipe takes part in `workload`.
    pub(crate) fn supports(self, workload: Workload) -> bool {
        workload.suits(self.modes())
    }

    /// Connects `count` clients to a loopback port.
    pub(crate) async fn connect(self, port: u16, count: usize) -> Result<Box<dyn Clients>, String> {
        let address = &format!("127.0.0.1:{port}");
        match self {
            Self::Ours => connect(count, || Ours::connect(address)).await,
            Self::Etcd | Self::EtcdInMemory => connect(count, || Etcd::connect(address)).await,
            Self::EtcdExclusive => connect(count, || EtcdExclusive::connect(address)).await,
            Self::Redis => connect(count, || Redis::connect(port)).await,
            Self::RedisExclusive => connect(count, || RedisExclusive::connect(port)).await,
            Self::Distkit => connect(count, || Distkit::connect(port)).await,
            Self::Postgres => connect(count, || Postgres::connect(port)).await,
        }
    }

    /// Starts a server and connects clients to it over `link`.
    pub(crate) async fn enter(self, link: Link) -> Result<Contestant, String> {
        let connect = async |server: &Server| {
            let (proxy, port) = link.open(server.port())?;
            Ok((self.connect(port, CLIENTS).await?, proxy, port))
        };
        let (server, (clients, _proxy, port)) =
            Server::start(self.product(), self.data(), &[], connect).await?;
        Ok(Contestant {
            recipe: self,
            clients,
            port,
            _proxy,
            server,
        })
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

/// A lock implementation under test, with its running server and connected clients.
#[derive(Debug)]
pub(crate) struct Contestant {
    pub(crate) recipe: Recipe,
    // Declared before the proxy and the server, so that the clients disconnect first.
    clients: Box<dyn Clients>,
    /// The port to which clients connect.
    port: u16,
    _proxy: Option<Helper>,
    pub(crate) server: Server,
}

impl Contestant {
    /// Runs one round of a workload that the recipe supports.
    pub(crate) async fn run(&self, workload: Workload, round: Round) -> Result<Sample, String> {
        if workload == Workload::PingPongProcesses {
            return self.ping_pong_processes(round);
        }
        // In this order, the cost of reading the server's time is not charged to the clients.
        let before = self.server.cpu_time() + process_cpu_time();
        let mut sample = self.clients.run(workload, round).await?;
        sample.cpu_time = (process_cpu_time() + self.server.cpu_time()).checked_sub(before);
        Ok(sample)
    }

    fn ping_pong_processes(&self, round: Round) -> Result<Sample, String> {
        let counter = Counter::new(round)?;
        let role = Role::Writer {
            recipe: self.recipe,
            port: self.port,
            writer: counter.writer(),
        };
        let (mut one, ()) = Helper::start(&role)?;
        let (mut other, ()) = Helper::start(&role)?;
        one.resume()?;
        other.resume()?;
        counter.sample(&[one.receive()?, other.receive()?])
    }

    /// Acquires `locks` locks and measures the memory that they use.
    pub(crate) async fn hold(&self, locks: usize) -> Result<Footprint, String> {
        let server = self.server.memory()?;
        let before = ALLOCATOR.allocated();
        let more = || ALLOCATOR.allocated().saturating_sub(before) as u64;
        let measure = || Ok((self.server.memory()?.saturating_sub(server), more()));
        let (server, client) = self.clients.hold(locks, &measure).await?;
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
    }
}
