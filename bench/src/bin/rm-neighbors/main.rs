//! The effect of heavy workloads on a [light client](light) of the same server.
//!
//! ```text
//! cargo xtask bench neighbors
//! rm-neighbors 10000             a hundredth of the load
//! ```
//!
//! The heavy clients share this process, and have the same short lease as the light client. Each of
//! them also holds one unrelated lock, which shows whether it kept its lease.

mod light;
mod workloads;

use std::time::{Duration, Instant};

use rm_bench::table;
use rm_net::Client;
use rm_rwlock::OwnedWriteGuard;

use self::light::LightClient;

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The default size, which is the number of locks in the listing. The other workloads scale with it.
const SIZE: usize = 1_000_000;

/// The short lease.
const LEASE: Duration = Duration::from_secs(2);

/// Number of locks that the light client holds.
const HELD: usize = 12;

/// The target for the light client's slowest acquire.
const SLOWEST_MAX: Duration = Duration::from_millis(100);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let mut args = std::env::args().skip(1);
    let size = match (args.next().as_deref(), args.next()) {
        (Some(light::COMMAND), Some(address)) => return light::run(&address, args).await,
        (Some(size), None) => size.parse().ok(),
        (None, _) => Some(SIZE),
        (Some(_), Some(_)) => None,
    };
    let Some(size @ 16..) = size else {
        return Err("usage: rm-neighbors [SIZE], with a size of at least 16".into());
    };

    table::print_header(
        "| Heavy workload | Duration | Light client: acquires | Slowest | Locks lost | Heavy clients: locks lost | Target |",
    );
    workloads::ranges(size / 10).await?;
    workloads::deadlocks(size.div_ceil(1_000)).await?;
    workloads::waiters(size.div_ceil(50)).await?;
    workloads::names(size).await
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
        let held = (0..HELD).map(|number| format!("held/{number}"));
        let mut neighbors = Self {
            light: LightClient::start(address, held)?,
            heavy: Vec::new(),
            guards: Vec::new(),
            row_start: Instant::now(),
        };
        for number in 0..count {
            let client = rm_bench::client::builder(address).lease(LEASE);
            let client = client.connect().await?;
            let lock = client.rw_lock(format!("unrelated/{number}"));
            neighbors.guards.push(lock.write_owned().await?);
            neighbors.heavy.push(client);
        }
        Ok(neighbors)
    }

    /// Prints the row for the work since the previous row.
    async fn row(&mut self, title: &str) -> Outcome {
        let seconds = self.row_start.elapsed().as_secs_f64();
        // A missed renewal costs a lock only when the lease ends.
        tokio::time::sleep(LEASE).await;
        let light = self.light.next_period()?;
        let lost = self.guards.extract_if(.., |it| !it.is_valid()).count();
        let target = table::target_status(light.lost + lost == 0 && light.slowest < SLOWEST_MAX);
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
