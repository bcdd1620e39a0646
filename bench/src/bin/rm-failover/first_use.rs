//! Compares the median first use of a lock between two builds of `rmd`.
//!
//! Each build runs a cluster of three members. The clusters take turns at short batches of
//! requests, so a change in the machine's load affects both alike.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::Path;
use std::time::{Duration, Instant};

use rm_bench::servers::{self, Servers};
use rm_bench::{client, stats, table};
use rm_net::Client;

const LEASE: Duration = Duration::from_secs(15);
/// Number of batches for each build and workload.
const BATCHES: usize = 100;

#[derive(Clone, Copy, Debug)]
enum Workload {
    /// A long-lived client uses names under one prefix.
    OnePrefix,
    /// A long-lived client uses names that have no common prefix.
    Unrelated,
    /// A client connects and takes one lock.
    NewClient,
}

/// Prints the medians of both builds for each workload.
pub(crate) async fn run(rmd: &Path, baseline: &Path) -> Result<(), String> {
    let clusters = [
        Servers::start_from(rmd, LEASE)?,
        Servers::start_from(baseline, LEASE)?,
    ];
    table::print_header("| First use, median | This build | Baseline | Ratio |");
    for (workload, title, batch_size) in [
        (Workload::OnePrefix, "Names under one prefix", 50),
        (Workload::Unrelated, "Unrelated names", 50),
        (
            Workload::NewClient,
            "A new client, including its connection",
            3,
        ),
    ] {
        let clients = [
            clusters[0].client("user").await?,
            clusters[1].client("user").await?,
        ];
        let mut samples = [Vec::new(), Vec::new()];
        for batch in 0..BATCHES {
            // The order alternates, because the second cluster may find warmer caches.
            for side in [batch % 2, 1 - batch % 2] {
                for number in batch * batch_size..(batch + 1) * batch_size {
                    let took = workload.time(&clusters[side], &clients[side], number);
                    samples[side].push(took.await?);
                }
            }
        }
        for client in clients {
            client.close().await;
        }

        let [ours, theirs] = samples.map(stats::median_duration);
        let ratio = ours.div_duration_f64(theirs);
        println!("| {title} | {ours:.1?} | {theirs:.1?} | {ratio:.2} |");
    }
    Ok(())
}

impl Workload {
    /// Returns the time that this workload takes to acquire its lock with this `number`.
    async fn time(
        self,
        cluster: &Servers,
        user: &Client,
        number: usize,
    ) -> Result<Duration, String> {
        match self {
            Self::OnePrefix => acquire(user, servers::name("volumes", number)).await,
            Self::Unrelated => {
                let mut hasher = DefaultHasher::new();
                number.hash(&mut hasher);
                acquire(user, format!("{:016x}", hasher.finish())).await
            }
            Self::NewClient => {
                let began = Instant::now();
                let client = client::connect(cluster.address()).await;
                let client = client.map_err(|error| format!("cannot connect: {error}"))?;
                let took =
                    began.elapsed() + acquire(&client, servers::name("jobs", number)).await?;
                client.close().await;
                Ok(took)
            }
        }
    }
}

async fn acquire(client: &Client, name: String) -> Result<Duration, String> {
    let began = Instant::now();
    let lock = client.rw_lock(&name);
    let guard = lock.write().await;
    let _guard = guard.map_err(|error| format!("cannot lock {name}: {error}"))?;
    Ok(began.elapsed())
}
