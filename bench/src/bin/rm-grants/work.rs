//! The workloads that clients run against the server.

use std::time::{Duration, Instant};

use rm_bench::baseline::process_cpu_time;
use rm_net::Client;
use tokio::runtime::Runtime;

use crate::server::{Server, Side, pin_to_cpus};

/// Number of concurrent tasks per client.
const TASKS: u64 = 256;
/// Number of clients, each with its own connection.
const CLIENTS: u64 = 2;

/// A workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    /// Many concurrent tasks each acquire read locks that were never used before.
    Batched,
    /// Two clients pass many write locks back and forth concurrently.
    HandOversBatched,
    /// One task acquires read locks that were never used before, one after another.
    Single,
    /// Two clients pass one write lock back and forth.
    HandOvers,
}

/// The result of a round.
pub(crate) struct Round {
    pub(crate) operations: u64,
    /// The server's CPU time.
    pub(crate) server: Duration,
    /// This process's CPU time.
    pub(crate) client: Duration,
    pub(crate) wall: Duration,
}

/// Builds the clients' runtime.
pub(crate) fn runtime() -> Runtime {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .on_thread_start(|| drop(pin_to_cpus(Side::Clients)))
        .enable_all()
        .build()
        .expect("a runtime")
}

impl Work {
    pub(crate) const ALL: [Self; 4] = [
        Self::Batched,
        Self::HandOversBatched,
        Self::Single,
        Self::HandOvers,
    ];

    pub(crate) const fn words(self) -> &'static str {
        match self {
            Self::Batched => "first reads of locks, 512 concurrently by 2 clients",
            Self::HandOversBatched => "writes taken from another client, 256 concurrently",
            Self::Single => "first reads of locks, one after the other",
            Self::HandOvers => "writes taken from another client, one after the other",
        }
    }

    /// Returns the number of operations per round.
    pub(crate) const fn operations(self) -> u64 {
        match self {
            Self::Batched => 102_400,
            Self::HandOversBatched => 51_200,
            Self::Single | Self::HandOvers => 5_000,
        }
    }

    /// Runs one round of at least this many `operations`, and stops the server.
    ///
    /// # Errors
    ///
    /// Fails if the server dies or an acquire fails.
    pub(crate) async fn run(self, server: &mut Server, operations: u64) -> Result<Round, String> {
        let mut clients = Vec::new();
        for _ in 0..CLIENTS {
            // Connect in a task, so that the library's thread inherits the clients' CPU affinity
            // and stays off the server's CPU.
            let address = server.address.clone();
            let client = tokio::spawn(async move { rm_bench::client::connect(&address).await });
            let client = client.await.map_err(|error| error.to_string())?;
            clients.push(client.map_err(|error| format!("cannot connect: {error}"))?);
        }
        // Warm up to exclude one-time costs.
        self.play(&clients, "before", self.operations() / 20)
            .await?;
        let (before, mine, start) = (server.cpu_time()?, process_cpu_time(), Instant::now());
        let done = self.play(&clients, "measured", operations).await?;
        let round = Round {
            operations: done,
            wall: start.elapsed(),
            client: process_cpu_time() - mine,
            server: server.cpu_time()? - before,
        };
        // Stop the server first, so that it does not process the disconnects.
        server.end();
        Ok(round)
    }

    /// Runs the workload and returns the number of completed operations.
    async fn play(self, clients: &[Client], run: &str, operations: u64) -> Result<u64, String> {
        match self {
            Self::Batched => {
                let tasks = CLIENTS * TASKS;
                let each = operations.div_ceil(tasks);
                let read = |task: u64| {
                    let client = clients[(task % CLIENTS) as usize].clone();
                    let prefix = format!("{run}/{task}");
                    tokio::spawn(read_fresh(client, prefix, each))
                };
                all((0..tasks).map(read).collect()).await?;
                Ok(each * tasks)
            }
            Self::HandOversBatched => {
                let each = operations.div_ceil(TASKS);
                let pass = |task: u64| {
                    let clients = clients.to_vec();
                    tokio::spawn(pass_on(clients, format!("{run}/{task}"), each))
                };
                all((0..TASKS).map(pass).collect()).await?;
                Ok(each * TASKS)
            }
            Self::Single => {
                read_fresh(clients[0].clone(), run.into(), operations).await?;
                Ok(operations)
            }
            Self::HandOvers => {
                pass_on(clients.to_vec(), run.into(), operations).await?;
                Ok(operations)
            }
        }
    }
}

async fn all(tasks: Vec<tokio::task::JoinHandle<Result<(), String>>>) -> Result<(), String> {
    for task in tasks {
        task.await.map_err(|error| error.to_string())??;
    }
    Ok(())
}

/// Acquires and releases `count` read locks that were never used before.
async fn read_fresh(client: Client, prefix: String, count: u64) -> Result<(), String> {
    for number in 0..count {
        let lock = client.rw_lock(format!("{prefix}/{number}"));
        drop(lock.read().await.map_err(|error| error.to_string())?);
    }
    Ok(())
}

/// Acquires one write lock `count` times, alternating between the clients.
async fn pass_on(clients: Vec<Client>, name: String, count: u64) -> Result<(), String> {
    let locks: Vec<_> = clients.iter().map(|client| client.rw_lock(&name)).collect();
    for (_, lock) in (0..count).zip(locks.iter().cycle()) {
        drop(lock.write().await.map_err(|error| error.to_string())?);
    }
    Ok(())
}
