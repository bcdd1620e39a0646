//! A workload in which one writer competes with readers that reacquire the lock immediately after
//! releasing it.
//!
//! A wait longer than [`STARVATION_TIMEOUT`] counts as starvation. The readers then stop so that
//! the writer's request completes, because the recipes cannot cancel it cleanly.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{Round, Sample};
use crate::exclusion::ExclusionChecker;
use crate::peer::{Mode, Peer};

/// How long a reader holds the lock.
const HOLD: Duration = Duration::from_millis(1);
/// Pause between the writer's requests.
const PAUSE: Duration = Duration::from_millis(10);
/// A wait longer than this counts as starvation.
const STARVATION_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
struct Stop(AtomicBool);

impl Stop {
    fn is_set(&self) -> bool {
        // Relaxed is enough, because the flag publishes no other data.
        self.0.load(Ordering::Relaxed)
    }

    fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

pub(super) async fn run<P: Peer>(
    readers: &[Arc<P>],
    writer: &Arc<P>,
    round: Round,
) -> Result<Sample, String> {
    let checker = Arc::new(ExclusionChecker::new(1));
    let stop = Arc::new(Stop::default());
    let mut tasks = JoinSet::new();
    for reader in readers {
        tasks.spawn(read(
            Arc::clone(reader),
            Arc::clone(&checker),
            Arc::clone(&stop),
        ));
    }
    let sample = write(writer, &checker, &stop, round.duration).await;
    stop.set();
    while let Some(ended) = tasks.join_next().await {
        ended.map_err(|error| error.to_string())??;
    }
    sample
}

async fn read<P: Peer>(
    client: Arc<P>,
    checker: Arc<ExclusionChecker>,
    stop: Arc<Stop>,
) -> Result<(), String> {
    let lock = client.lock("starve");
    while !stop.is_set() {
        let guard = client.acquire(&lock, Mode::Read).await?;
        checker.enter(0, Mode::Read)?;
        sleep(HOLD).await;
        checker.leave(0, Mode::Read);
        client.release(guard).await?;
    }
    Ok(())
}

async fn write<P: Peer>(
    client: &Arc<P>,
    checker: &Arc<ExclusionChecker>,
    stop: &Stop,
    duration: Duration,
) -> Result<Sample, String> {
    let mut sample = Sample::default();
    let began = Instant::now();
    while began.elapsed() < duration && !stop.is_set() {
        sleep(PAUSE).await;
        let mut once = tokio::spawn(write_once(Arc::clone(client), Arc::clone(checker)));
        let ended = match timeout(STARVATION_TIMEOUT, &mut once).await {
            Ok(ended) => ended,
            Err(_) => {
                sample.starved += 1;
                stop.set();
                once.await
            }
        };
        let waited = ended.map_err(|error| error.to_string())??;
        sample.waits.push(waited);
        sample.latencies.record(waited);
        sample.operations += 1;
    }
    Ok(sample)
}

/// Acquires and releases the write lock. Returns the wait time.
async fn write_once<P: Peer>(
    client: Arc<P>,
    checker: Arc<ExclusionChecker>,
) -> Result<Duration, String> {
    let lock = client.lock("starve");
    let asked = Instant::now();
    let guard = client.acquire(&lock, Mode::Write).await?;
    let waited = asked.elapsed();
    checker.enter(0, Mode::Write)?;
    checker.leave(0, Mode::Write);
    client.release(guard).await?;
    Ok(waited)
}
