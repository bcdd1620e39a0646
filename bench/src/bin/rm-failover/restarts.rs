//! Measures rolling restarts of a cluster whose clients cache many locks, with the default lease.
//!
//! Each member gets SIGTERM and starts again. The next one follows as soon as all members grant
//! locks. Meanwhile, other clients hold locks, and a probe requests free locks one after another.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rm_bench::servers::{self, NAMES, Servers};
use rm_bench::{client, table};
use rm_net::Client;
use tokio::task::JoinSet;

use crate::many_locks::take;

pub(crate) const LEASE: Duration = Duration::from_secs(15);
const HOLDERS: usize = 24;
/// Enough for each holder to depend on every member.
const LOCKS_PER_HOLDER: usize = 16;
const CACHING_CLIENTS: usize = 10;
const CACHE_TIME: Duration = Duration::from_secs(86_400);
const PROBE_INTERVAL: Duration = Duration::from_millis(50);

/// Prints one row for each restart.
pub(crate) async fn run(rmd: &Path, cached: usize, rounds: usize) -> Result<(), String> {
    let mut servers = Servers::start_from(rmd, LEASE)?;

    // The caching clients stand for other hosts, so only they use the background thread.
    let independent = || client::builder(servers.address()).without_thread();
    let prober = servers::connect_to_all(independent, NAMES.len()).await?;

    let mut caches = Vec::new();
    for _ in 0..CACHING_CLIENTS {
        let builder = || client::builder(servers.address()).cache_for(CACHE_TIME);
        caches.push(servers::connect_to_all(builder, NAMES.len()).await?);
    }

    let mut holders = Vec::new();
    for number in 0..HOLDERS {
        let name = servers::name("holder", number).leak();
        let holder = servers::connect_to_all(independent, NAMES.len()).await?;
        holders.push((take(&holder, name, LOCKS_PER_HOLDER).await?, holder));
    }

    table::print_header("| member | restart | longest wait | holders with a loss |");
    for step in 0..rounds * NAMES.len() {
        fill(&caches, cached).await?;

        let (index, started) = (step % NAMES.len(), Instant::now());
        let is_done = AtomicBool::new(false);
        let restarted = async {
            restart(&mut servers, &prober, step).await?;
            is_done.store(true, Ordering::Relaxed);
            Ok(())
        };
        let ((), longest) = tokio::try_join!(restarted, probe(&prober, step, &is_done))?;

        let guards = holders.iter().map(|(guards, _)| guards);
        let losers = guards
            .filter(|guards| guards.iter().any(|guard| !guard.is_valid()))
            .count();
        let (member, took) = (NAMES[index], started.elapsed());
        println!("| {member} | {took:.1?} | {longest:.1?} | {losers} |");
    }
    Ok(())
}

/// Makes the clients cache this number of `locks` in total, even if they have lost some.
async fn fill(caches: &[Client], locks: usize) -> Result<(), String> {
    let mut tasks = JoinSet::new();
    for (number, cache) in caches.iter().cloned().enumerate() {
        let (kind, share) = (&*servers::name("idle", number).leak(), locks / caches.len());
        tasks.spawn(async move { take(&cache, kind, share).await.map(drop) });
    }
    tasks.join_all().await.into_iter().collect()
}

/// Restarts one member, and waits until each member has granted a lock in the resulting view.
pub(crate) async fn restart(
    servers: &mut Servers,
    prober: &Client,
    step: usize,
) -> Result<(), String> {
    let before = prober.domain().view().ok_or("the prober has no view")?;
    servers.restart(step % NAMES.len()).await?;

    let has_rejoined = || {
        let view = prober.domain().view();
        view.is_some_and(|view| view.members().iter().any(|member| !before.has(member.id())))
    };
    while !has_rejoined() {
        tokio::time::sleep(PROBE_INTERVAL).await;
    }

    let kind = &*servers::name("ready", step).leak();
    for member in NAMES {
        for name in servers::names_of(prober, member, kind, 0..).take(1) {
            lock_once(prober, name).await?;
        }
    }
    Ok(())
}

/// Requests new locks until the restart is done, and returns the longest wait.
async fn probe(prober: &Client, step: usize, is_done: &AtomicBool) -> Result<Duration, String> {
    let mut longest = Duration::ZERO;
    for number in (0..u64::MAX).take_while(|_| !is_done.load(Ordering::Relaxed)) {
        let started = Instant::now();
        lock_once(prober, format!("free/{step}/{number}")).await?;
        longest = longest.max(started.elapsed());
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
    Ok(longest)
}

async fn lock_once(client: &Client, name: String) -> Result<(), String> {
    let guard = client.rw_lock(name).write_owned().await;
    guard.map(drop).map_err(|error| error.to_string())
}
