//! The server's memory after many lock names are no longer used.

use std::time::Duration;

use rm_bench::table;
use tokio::task::JoinSet;

use crate::fixture::{Fixture, Outcome};

/// Number of concurrent requests.
const TASKS: usize = 256;

/// Number of resources that the server is assumed to evict per second.
const EVICTION_RATE: usize = 16_000;

pub(crate) async fn run(size: usize) -> Outcome {
    table::print_header("| Server memory above the start | Peak | Afterward | Returned |");
    // Holding the locks guarantees that all names exist at the same time.
    for (name, holds) in [("used once", false), ("held together", true)] {
        let (peak, left) = measure(size, holds).await?;
        let returned = 100.0 * (1.0 - left / peak);
        println!("| {size} names, {name} | {peak:.1} MB | {left:.1} MB | {returned:.0}% |");
    }
    Ok(())
}

/// Returns the peak and the final growth of the server's memory, in megabytes.
async fn measure(count: usize, holds: bool) -> Outcome<(f64, f64)> {
    let mut fixture = Fixture::start(4, "15s").await?;
    fixture.begin().await?;
    let start = fixture.server.heap_bytes();
    let tasks = (0..TASKS).map(|task| {
        let client = fixture.clients[task % 4].clone();
        async move {
            let mut guards = Vec::new();
            for index in (task..count).step_by(TASKS) {
                let guard = client
                    .rw_lock(format!("orders/{index:08}"))
                    .write_owned()
                    .await?;
                guards.extend(holds.then_some(guard));
            }
            Outcome::Ok(guards)
        }
    });
    for guards in tasks.collect::<JoinSet<_>>().join_all().await {
        guards?;
    }
    let growth = || fixture.server.heap_bytes().saturating_sub(start) as f64 / 1e6;
    let mut peak = growth();
    for client in &fixture.clients {
        client.close().await;
    }
    for _ in 0..10 + count / EVICTION_RATE {
        peak = peak.max(growth());
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Ok((peak, growth()))
}
