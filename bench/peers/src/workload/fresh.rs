//! Workloads in which a client acquires locks for the first time, so that its cache does not help.
//!
//! No lock is requested concurrently here, so mutual exclusion is not checked.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::task::coop::consume_budget;

use super::timer::LoopTimer;
use super::{Latencies, Round, Sample, average};
use crate::peer::{Mode, Peer};

/// Number of locks per batch. The first client uses each lock of a batch, and then the second
/// client is timed while it acquires the same locks.
const BATCH_SIZE: u64 = 32;

/// Acquires previously unused locks from `at_a_time` concurrent tasks, which share `clients`.
pub(crate) async fn first_use<P: Peer>(
    clients: &[Arc<P>],
    at_a_time: usize,
    round: Round,
) -> Result<Sample, String> {
    let mut tasks = JoinSet::new();
    for (task, client) in (0..at_a_time).zip(clients.iter().cycle()) {
        let client = Arc::clone(client);
        tasks.spawn(async move {
            let mut latencies = Latencies::default();
            let mut timer = LoopTimer::new(round.duration);
            for number in 0_u64.. {
                let lock = client.lock(&format!(
                    "first{at_a_time}-{}-{task}-{number}",
                    round.number
                ));
                latencies.record(use_once(&*client, &lock).await?);
                if let Some(lap) = timer.turned() {
                    return Ok((lap, latencies));
                }
                consume_budget().await;
            }
            Err("lock numbers exhausted".into())
        });
    }
    let mut sample = average(tasks).await?;
    // Report the time per operation of all clients together, not of each task.
    sample.nanos /= at_a_time as f64;
    Ok(sample)
}

/// Measures how long the client `other` takes to acquire locks that the client `one` used last.
pub(super) async fn elsewhere<P: Peer>(
    one: &Arc<P>,
    other: &Arc<P>,
    round: Round,
) -> Result<Sample, String> {
    let (one, other) = (Arc::clone(one), Arc::clone(other));
    let run = async move {
        let mut sample = Sample::default();
        let mut took = Duration::ZERO;
        let mut name = 0..;
        while took < round.duration {
            let names: Vec<u64> = name.by_ref().take(BATCH_SIZE as usize).collect();
            let named = |number: &u64| format!("elsewhere-{}-{number}", round.number);
            let names: Vec<_> = names.iter().map(named).collect();
            for name in &names {
                use_once(&*one, &one.lock(name)).await?;
            }
            let began = Instant::now();
            for name in &names {
                let latency = use_once(&*other, &other.lock(name)).await?;
                sample.latencies.record(latency);
            }
            took += began.elapsed();
            sample.operations += BATCH_SIZE;
        }
        sample.nanos = took.as_nanos() as f64 / sample.operations as f64;
        Ok(sample)
    };
    tokio::spawn(run).await.map_err(|error| error.to_string())?
}

/// Acquires and releases a write lock, and returns the acquire latency.
async fn use_once<P: Peer>(client: &P, lock: &P::Lock) -> Result<Duration, String> {
    let asked = Instant::now();
    let guard = client.acquire(lock, Mode::Write).await?;
    let latency = asked.elapsed();
    client.release(guard).await.map(|()| latency)
}
