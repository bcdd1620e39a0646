//! Example that uses semaphores to limit concurrent jobs and bytes in flight across a cluster.
//!
//! Ten workers share three slots. Each job also reserves its bytes from a quota. The bytes are
//! consumed in one task and refilled in another, so no guard needs to pass between the tasks. Run
//! it with `cargo run -p rm-types --example slots`.
//!
//! The example uses a single node without a network. The same code runs on any node or client that
//! has the type registered.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rm_types::{AcquireError, Semaphore, doc};
use tokio::task::JoinSet;

const SLOTS: u64 = 3;
const BYTES: u64 = 64 << 20;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let domain = doc::domain();
    let slots = Semaphore::new(&domain, "render/slots", SLOTS);
    let in_flight = Semaphore::new(&domain, "render/bytes", BYTES);
    let (running, most) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));

    let mut workers = JoinSet::new();
    for job in 1..=10_u64 {
        let (slots, in_flight) = (slots.clone(), in_flight.clone());
        let (running, most) = (Arc::clone(&running), Arc::clone(&most));
        workers.spawn(async move {
            let _slot = slots.acquire(1).label(format!("job {job}")).await?;
            most.fetch_max(
                1 + running.fetch_add(1, Ordering::Relaxed),
                Ordering::Relaxed,
            );
            in_flight.consume(job << 20).await?;
            tokio::time::sleep(Duration::from_millis(10)).await;
            running.fetch_sub(1, Ordering::Relaxed);
            Ok::<u64, AcquireError>(job << 20)
        });
    }
    let mut rendered = 0;
    while let Some(job) = workers.join_next().await {
        let bytes = job??;
        println!(
            "{bytes:>9} bytes rendered, {:>9} in flight",
            in_flight.consumed()
        );
        // The bytes have been sent, so jobs that wait for quota can proceed.
        in_flight.refill(bytes)?;
        rendered += bytes;
    }
    println!(
        "{rendered:>9} bytes in total, at most {} concurrent jobs",
        most.load(Ordering::Relaxed)
    );
    assert_eq!(most.load(Ordering::Relaxed), SLOTS);

    // Refilling more than was consumed is an error.
    println!("an extra refill: {}", in_flight.refill(1).unwrap_err());

    // A caller can also avoid waiting, or limit how long it waits.
    let all = slots.acquire(SLOTS).label("maintenance").await?;
    let busy = slots.try_acquire(1).await.unwrap_err();
    println!("try_acquire: {busy}");
    let timeout = Duration::from_millis(20);
    tokio::select! {
        permit = slots.acquire(1) => drop(permit?),
        () = tokio::time::sleep(timeout) => println!("acquire: gave up after {timeout:?}"),
    }
    drop(all);
    Ok(())
}
