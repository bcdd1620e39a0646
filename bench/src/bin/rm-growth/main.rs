//! Measures how cost grows with load, through real clients and an `rmd` process.
//!
//! ```text
//! cargo xtask bench growth      runs every workload, after those of `rm-bench growth`
//! rm-growth ranges 10000        runs one workload, optionally at another size
//! cargo xtask bench neighbors   measures a light client while other clients are busy
//! rm-growth neighbors 10000     does the same with a hundredth of the load
//! ```
//!
//! | Name | Workload | Result |
//! |---|---|---|
//! | `waiters` | 250 and 4,000 readers, writers or both wait for one lock on one client. The run fails if another client loses its 2 s lease. | CPU time per request, cancellation and grant |
//! | `ranges` | One or 100 clients hold 10,000 and 100,000 disjoint or overlapping byte ranges of one lock. Then 256 and 1,024 different ranges wait, under a 2 s lease. | CPU time per range |
//! | `orphans` | A process adopts 10,000 and 100,000 orphaned DLM locks. | CPU time per lock |
//! | `deadlocks` | Transfers between accounts, one long cycle, 1,000 concurrent cycles, and the same lock twice | Elapsed time |
//! | `memory` | Clients use a million names and then close. | The share of the server's memory that is returned |

mod deadlocks;
mod fixture;
mod memory;
mod neighbors;
mod orphans;
mod ranges;
mod waiters;

use std::process::ExitCode;

use self::fixture::Outcome;

/// The workloads, each with its largest size.
const WORKLOADS: [(&str, usize); 5] = [
    ("waiters", 4_000),
    ("ranges", 100_000),
    ("orphans", 100_000),
    ("deadlocks", 1_000),
    ("memory", 1_000_000),
];

const USAGE: &str = "usage: rm-growth [waiters|ranges|orphans|deadlocks|memory [SIZE]]
       rm-growth neighbors [SIZE [ranges|deadlocks|waiters|names|failover]]";

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run() -> Outcome {
    let mut args = std::env::args().skip(1);
    let (only, size) = (args.next(), args.next());
    if let (Some(neighbors::light::COMMAND), Some(address)) = (only.as_deref(), &size) {
        return neighbors::light::run(address, args).await;
    }
    let size = size.map(|it| it.parse().ok().filter(|&size| size >= 16).ok_or(USAGE));
    let size = size.transpose()?;
    if only.as_deref() == Some("neighbors") {
        let mut workloads = neighbors::WORKLOADS.to_vec();
        if let Some(only) = args.next() {
            workloads.retain(|name| *name == only);
            workloads.first().ok_or(USAGE)?;
        }
        return neighbors::run(size.unwrap_or(neighbors::SIZE), &workloads).await;
    }
    let mut workloads = WORKLOADS.to_vec();
    workloads.retain(|(name, _)| only.as_ref().is_none_or(|only| only == name));
    if workloads.is_empty() {
        return Err(USAGE.into());
    }
    for (name, default) in workloads {
        let size = size.unwrap_or(default);
        println!();
        match name {
            "waiters" => waiters::run(size).await?,
            "ranges" => ranges::run(size).await?,
            "orphans" => orphans::run(size).await?,
            "deadlocks" => deadlocks::run(size).await?,
            _ => memory::run(size).await?,
        }
    }
    Ok(())
}
