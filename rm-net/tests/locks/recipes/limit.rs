//! The recipe that changes a semaphore's limit at run time.

use std::error::Error;
use std::pin::pin;

use tokio::sync::watch;

const CAPACITY: u64 = 1_000_000;

/// Runs `job` within a limit of 1 to 1,000 jobs on all hosts.
pub(super) async fn run_limited(
    client: &rm_net::Client,
    mut limit: watch::Receiver<u64>,
    job: impl Future<Output = ()>,
) -> Result<(), Box<dyn Error>> {
    let slots = client.semaphore("imports", CAPACITY);
    let mut permit = loop {
        let share = CAPACITY / *limit.borrow_and_update();
        tokio::select! {
            permit = slots.acquire(share) => break permit?,
            Ok(()) = limit.changed() => {} // request the new share instead
        }
    };

    let mut job = pin!(job);
    loop {
        tokio::select! {
            () = &mut job => return Ok(()),
            Ok(()) = limit.changed() => {
                let share = CAPACITY / *limit.borrow_and_update();
                permit.release(permit.units().saturating_sub(share))?;
            }
        }
    }
}
