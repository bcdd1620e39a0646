//! The effect of heavy workloads on a [light client](light) of the same server.
//!
//! The heavy clients share this process. They have the same short lease as the light client, except
//! in the failover. Each of them also holds one unrelated lock, which shows whether it kept its
//! lease.

pub(crate) mod light;
mod workloads;

use std::time::{Duration, Instant};

use rm_bench::table;
use rm_net::Client;
use rm_rwlock::OwnedWriteGuard;

use self::light::LightClient;
use crate::fixture::Outcome;

/// The default size, which is the number of locks in the listing. The other workloads scale with it.
pub(crate) const SIZE: usize = 1_000_000;

/// The names of the workloads.
pub(crate) const WORKLOADS: [&str; 5] = ["ranges", "deadlocks", "waiters", "names", "failover"];

/// The short lease.
const LEASE: Duration = Duration::from_secs(2);

/// Number of locks that the light client holds.
const HELD: usize = 12;

/// The target for the light client's slowest acquire, except in a failover.
const SLOWEST_MAX: Duration = Duration::from_millis(100);

pub(crate) async fn run(size: usize, workloads: &[&str]) -> Outcome {
    table::print_header(
        "| Heavy workload | Duration | Light client: acquires | Slowest | Locks lost | Heavy clients: locks lost | Target |",
    );
    for &name in workloads {
        match name {
            "ranges" => workloads::ranges(size / 10).await?,
            "deadlocks" => workloads::deadlocks(size.div_ceil(1_000)).await?,
            "waiters" => workloads::waiters(size.div_ceil(50)).await?,
            "names" => workloads::names(size).await?,
            _ => workloads::failover(size / 4).await?,
        }
    }
    Ok(())
}

/// The light client and the heavy clients of one server.
struct Neighbors {
    light: LightClient,
    heavy: Vec<Client>,
    /// The unrelated locks of the heavy clients.
    guards: Vec<OwnedWriteGuard>,
    row_start: Instant,
}

impl Neighbors {
    /// Connects the light client and `count` heavy clients.
    async fn start(address: &str, count: usize) -> Outcome<Self> {
        let mut neighbors = Self::with_held(address, (0..).map(|number| format!("held/{number}")))?;
        for number in 0..count {
            let client = rm_bench::client::builder(address).lease(LEASE);
            let client = client.connect().await?;
            let lock = client.rw_lock(format!("unrelated/{number}"));
            neighbors.guards.push(lock.write_owned().await?);
            neighbors.heavy.push(client);
        }
        Ok(neighbors)
    }

    /// Connects only the light client, which holds the first of `names`.
    fn with_held(address: &str, names: impl Iterator<Item = String>) -> Outcome<Self> {
        Ok(Self {
            light: LightClient::start(address, names.take(HELD))?,
            heavy: Vec::new(),
            guards: Vec::new(),
            row_start: Instant::now(),
        })
    }

    /// Prints the row for the work since the previous row.
    async fn row(&mut self, title: &str) -> Outcome {
        self.row_with_target(title, SLOWEST_MAX).await
    }

    async fn row_with_target(&mut self, title: &str, slowest_max: Duration) -> Outcome {
        let seconds = self.row_start.elapsed().as_secs_f64();
        // A missed renewal costs a lock only when the lease ends.
        tokio::time::sleep(LEASE).await;
        let light = self.light.next_period()?;
        let lost = self.guards.extract_if(.., |it| !it.is_valid()).count();
        let target = table::target_status(light.lost + lost == 0 && light.slowest < slowest_max);
        println!(
            "| {title} | {seconds:.1} s | {} | {:.1} ms | {} | {lost} | {target} |",
            light.acquires,
            light.slowest.as_secs_f64() * 1e3,
            light.lost,
        );
        self.row_start = Instant::now();
        Ok(())
    }

    async fn close_heavy(&mut self) {
        self.guards.clear();
        for client in self.heavy.drain(..) {
            client.close().await;
        }
    }
}
