//! The workloads, which are identical for every service.
//!
//! All clients of a workload run concurrently in this process, except in [`processes`]. Each has
//! its own session and, unless noted, one task. The results are the time for one acquire and
//! release, with an empty critical section, and the distribution of the acquire latency.
//!
//! The time is a mean. Local operations mix with ones that involve other nodes, and a median would
//! reflect only one kind.
//!
//! After each iteration, a task yields if its cooperative scheduling budget is exhausted, as it
//! would in a real program. Otherwise a loop of local acquires would monopolize its thread.

mod fresh;
mod hold;
mod latency;
mod picks;
pub(crate) mod processes;
mod starve;
mod timer;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use tokio::sync::Barrier;
use tokio::task::JoinSet;
use tokio::task::coop::consume_budget;

use self::picks::{Mix, Pick};
use self::timer::{Lap, LoopTimer};
use crate::exclusion::ExclusionChecker;
use crate::peer::{Mode, Modes, Peer};

pub(crate) use self::fresh::first_use;
pub(crate) use self::hold::hold;
pub(crate) use self::latency::Latencies;

/// Number of clients that the largest workload needs.
pub(crate) const CLIENTS: usize = 9;

/// A benchmark workload. The variants are in the order of the result table's rows.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Workload {
    /// Four clients, 1,000 Zipf-distributed locks (exponent 0.99), 95% reads
    Zipf,
    /// Eight clients, one lock, 90% reads
    Hot,
    /// Two clients repeatedly acquire the same write lock; time per handover
    PingPong,
    /// Like ping-pong, but each client is a separate process
    PingPongProcesses,
    /// A writer's wait while eight readers repeatedly hold the lock for 1 ms
    Starve,
    /// One client acquires previously unused write locks sequentially
    FirstUse,
    /// One client acquires previously unused write locks, 64 at a time
    FirstUseMany,
    /// One client sequentially acquires write locks last used by another client
    Elsewhere,
}

/// The result of one round of a workload.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sample {
    /// The time for one acquire and release, or the median wait, in nanoseconds.
    pub(crate) nanos: f64,
    pub(crate) operations: u64,
    /// Combined server and client CPU time for the round, if it was measured.
    pub(crate) cpu_time: Option<Duration>,
    pub(crate) latencies: Latencies,
    /// The individual wait times, if the workload records them.
    pub(crate) waits: Vec<Duration>,
    /// Number of waits that exceeded the starvation timeout.
    pub(crate) starved: u64,
}

/// The parameters of one round: its duration, a unique number and the random seed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Round {
    pub(crate) duration: Duration,
    pub(crate) number: u64,
    pub(crate) seed: u64,
}

impl Round {
    /// Returns the round's duration divided by `count`, in nanoseconds.
    fn nanos_per(self, count: u64) -> f64 {
        self.duration.as_nanos() as f64 / count.max(1) as f64
    }
}

impl Workload {
    /// Returns the title of the workload's table row.
    pub(crate) const fn title(self) -> &'static str {
        match self {
            Self::Zipf => "Zipf over 1,000 locks, 4 clients, 95/5",
            Self::Hot => "one hot lock, 8 clients, 90/10",
            Self::PingPong => "two writers in turn, each change",
            Self::PingPongProcesses => "two processes in turn, each change",
            Self::Starve => "a writer's wait under 8 readers",
            Self::FirstUse => "first use, one by one",
            Self::FirstUseMany => "first use, 64 at a time",
            Self::Elsewhere => "last used by another client",
        }
    }

    /// Returns `true` if a lock that supports `modes` can run this workload.
    pub(crate) fn suits(self, modes: Modes) -> bool {
        modes == Modes::ReadAndWrite || !matches!(self, Self::Zipf | Self::Hot | Self::Starve)
    }

    /// Runs one round of the workload on connected clients.
    ///
    /// # Errors
    ///
    /// Fails if mutual exclusion was violated or the service returned an error, or if the workload
    /// needs new clients.
    pub(crate) async fn run<P: Peer>(
        self,
        clients: &[Arc<P>],
        round: Round,
    ) -> Result<Sample, String> {
        let zipf = Mix {
            locks: 1_000,
            skew: 0.99,
            writes: 5,
        };
        let hot = Mix {
            locks: 1,
            skew: 0.0,
            writes: 10,
        };
        match self {
            Self::Zipf => crowd(&clients[..4], "zipf", |seed| zipf.draw(seed), round).await,
            Self::Hot => crowd(&clients[..8], "hot", |seed| hot.draw(seed), round).await,
            Self::PingPong => ping_pong(&clients[..2], round).await,
            Self::Starve => starve::run(&clients[..8], &clients[8], round).await,
            Self::FirstUse => first_use(&clients[..1], 1, round).await,
            Self::FirstUseMany => first_use(&clients[..1], 64, round).await,
            Self::Elsewhere => fresh::elsewhere(&clients[0], &clients[1], round).await,
            Self::PingPongProcesses => Err("the workload needs new clients".into()),
        }
    }
}

/// The context that all tasks of a round share.
#[derive(Debug)]
struct Stage {
    checker: ExclusionChecker,
    start: Barrier,
    duration: Duration,
    /// The last client that held the write lock.
    last: AtomicUsize,
}

impl Stage {
    fn new(locks: usize, tasks: usize, duration: Duration) -> Self {
        Self {
            checker: ExclusionChecker::new(locks),
            start: Barrier::new(tasks),
            duration,
            last: AtomicUsize::new(usize::MAX),
        }
    }
}

/// Runs clients that each acquire a random sequence of locks until the round ends.
async fn crowd<P: Peer>(
    clients: &[Arc<P>],
    kind: &str,
    draw: impl Fn(u64) -> Vec<Pick>,
    round: Round,
) -> Result<Sample, String> {
    // Replaying a short sequence would favor a cache, because most locks would never be written.
    let mut seeds = fastrand::Rng::with_seed(round.seed ^ round.number.rotate_left(32));
    let picks: Vec<_> = clients.iter().map(|_| draw(seeds.u64(..))).collect();
    let drawn = picks.iter().flatten();
    let locks = drawn.map(|pick| pick.lock).max().map_or(0, |last| last + 1);
    let stage = Arc::new(Stage::new(locks, clients.len(), round.duration));
    let mut tasks = JoinSet::new();
    for (client, picks) in clients.iter().zip(picks) {
        let names = (0..locks).map(|lock| client.lock(&format!("{kind}-{lock}")));
        let names = names.collect();
        tasks.spawn(visit(Arc::clone(client), names, picks, Arc::clone(&stage)));
    }
    average(tasks).await
}

/// Runs one client's sequence, and records the latencies.
async fn visit<P: Peer>(
    client: Arc<P>,
    locks: Vec<P::Lock>,
    picks: Vec<Pick>,
    stage: Arc<Stage>,
) -> Result<(Lap, Latencies), String> {
    let mut latencies = Latencies::default();
    stage.start.wait().await;
    let mut timer = LoopTimer::new(stage.duration);
    for &Pick { lock, mode } in picks.iter().cycle() {
        let asked = Instant::now();
        let guard = client.acquire(&locks[lock], mode).await?;
        latencies.record(asked.elapsed());
        stage.checker.enter(lock, mode)?;
        stage.checker.leave(lock, mode);
        client.release(guard).await?;
        if let Some(lap) = timer.turned() {
            return Ok((lap, latencies));
        }
        consume_budget().await;
    }
    Err("a client has an empty lock sequence".into())
}

/// Runs two writers and measures the time per handover between them. Only an acquire that changes
/// the holder counts toward the latencies.
async fn ping_pong<P: Peer>(clients: &[Arc<P>], round: Round) -> Result<Sample, String> {
    let stage = Arc::new(Stage::new(1, clients.len(), round.duration));
    let mut tasks = JoinSet::new();
    for (number, client) in clients.iter().enumerate() {
        let (client, stage) = (Arc::clone(client), Arc::clone(&stage));
        tasks.spawn(async move {
            let lock = client.lock("ping-pong");
            let mut latencies = Latencies::default();
            stage.start.wait().await;
            let mut timer = LoopTimer::new(stage.duration);
            loop {
                let asked = Instant::now();
                let guard = client.acquire(&lock, Mode::Write).await?;
                stage.checker.enter(0, Mode::Write)?;
                // The lock orders these accesses.
                if stage.last.swap(number, Ordering::Relaxed) != number {
                    latencies.record(asked.elapsed());
                }
                stage.checker.leave(0, Mode::Write);
                client.release(guard).await?;
                if let Some(lap) = timer.turned() {
                    return Ok((lap, latencies));
                }
                consume_budget().await;
            }
        });
    }
    let sample = average(tasks).await?;
    // Divide the length of the round, because all tasks ran for the whole round.
    let nanos = round.nanos_per(sample.latencies.count());
    Ok(Sample { nanos, ..sample })
}

/// Joins the tasks and returns the mean time per operation.
async fn average(mut tasks: JoinSet<Result<(Lap, Latencies), String>>) -> Result<Sample, String> {
    let mut all = Lap::default();
    let mut latencies = Latencies::default();
    while let Some(ended) = tasks.join_next().await {
        let (lap, recorded) = ended.map_err(|error| error.to_string())??;
        latencies.merge(&recorded);
        all.turns += lap.turns;
        all.took += lap.took;
    }
    Ok(Sample {
        nanos: all.took.as_nanos() as f64 / all.turns.max(1) as f64,
        operations: all.turns,
        latencies,
        ..Sample::default()
    })
}
