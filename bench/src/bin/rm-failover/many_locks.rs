//! Measures the failover of a member whose clients hold many locks.
//!
//! For each lock count, a client holds that many read locks and a member is killed. The benchmark
//! measures the time until requests for that member's locks are served again.

use std::path::Path;
use std::time::{Duration, Instant};

use rm_bench::servers::{self, Servers, VICTIM};
use rm_bench::table;
use rm_net::Client;
use rm_rwlock::OwnedReadGuard;
use tokio::task::JoinSet;

use crate::probes::{self, CachedUse, Turns};

/// Number of probe requests of each kind for the locks that the killed member managed.
const PROBES: usize = 100;
/// Number of tasks that acquire the initial locks.
const TAKERS: usize = 64;
/// How long to measure etcd's load and cached reads before killing the member.
const CALM: Duration = Duration::from_secs(8);

/// The options of this benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct ManyLocksOptions {
    /// Numbers of locks in use; one run for each
    #[arg(long, value_delimiter = ',', default_values_t = [1_000, 10_000, 100_000])]
    locks: Vec<usize>,
    /// Client lease in seconds. The member lease is 4/15 of this value
    #[arg(long, default_value_t = 15)]
    #[arg(value_parser = clap::value_parser!(u64).range(3..=3_600))]
    lease: u64,
}

/// Prints one row for each lock count.
pub(crate) async fn run(rmd: &Path, options: &ManyLocksOptions) -> Result<(), String> {
    let lease = Duration::from_secs(options.lease);
    table::print_header(
        "| locks in use | lost | cached read before, after | view | claimed | unclaimed | of others | etcd: idle, in use, after |",
    );
    for &locks in &options.locks {
        println!("{}", row(rmd, locks, lease).await?);
    }
    Ok(())
}

async fn row(rmd: &Path, locks: usize, lease: Duration) -> Result<String, String> {
    let mut servers = Servers::start_from(rmd, lease)?;
    let holder = servers.client("holder").await?;
    let prober = servers.client("prober").await?;
    let untrusted = servers.client("newcomer").await?;
    let idle = servers.load_while(tokio::time::sleep(CALM)).await;
    let guards = take(&holder, "lock", locks).await?;
    // Take a sample of the locks that the victim manages. Other clients request half of the sample,
    // and the holder reads the other half from its cache.
    let dead = servers::names_of(&holder, VICTIM, "lock", 0..locks);
    let (asked, used): (Vec<_>, Vec<_>) = sample(dead).partition(|(index, _)| index % 2 == 0);
    let use_of_cached = CachedUse::start(&holder, used.iter().map(|(_, name)| name));
    let in_use = servers.load_while(tokio::time::sleep(CALM)).await;
    let fresh = servers::names_of(&holder, VICTIM, "fresh", 0..);
    let fresh: Vec<_> = fresh.take(PROBES).collect();
    let others = servers::names_of(&holder, "a", "other", 0..);
    let others = others.take(PROBES).collect();

    let calm = use_of_cached.mark();
    let turns = Turns::start([prober.clone(), untrusted.clone()], others);
    servers.kill(VICTIM);
    let killed = Instant::now();
    let asked = asked.into_iter().map(|(_, name)| name);
    let mut measured = None;
    let served = async {
        measured = Some(tokio::join!(
            probes::view_without(&holder, VICTIM, killed),
            probes::reads(&prober, asked, killed),
            probes::writes(&untrusted, fresh, killed),
        ));
    };
    let after = servers.load_while(served).await;
    let (view, claimed, unclaimed) = measured.expect("all probes completed");
    let (claimed, unclaimed) = (claimed?, unclaimed?);
    let others = turns.end().await?;
    let since = use_of_cached.end();
    let lost = guards.iter().filter(|guard| !guard.is_valid()).count();
    drop(guards);
    Ok(format!(
        "| {locks} | {lost} | {calm}, {since} | {view:.2?} | {claimed} | {unclaimed} | {others} | {idle:.1}, {in_use:.1}, {after:.1} |"
    ))
}

/// Selects an evenly spaced sample of `names` to probe.
fn sample(names: impl Iterator<Item = String>) -> impl Iterator<Item = (usize, String)> {
    let names: Vec<_> = names.collect();
    let step = (names.len() / (2 * PROBES)).max(1);
    let every = names.into_iter().step_by(step);
    every.take(2 * PROBES).enumerate()
}

/// Acquires `locks` read locks whose names begin with `kind`, and returns their guards.
pub(crate) async fn take(
    client: &Client,
    kind: &'static str,
    locks: usize,
) -> Result<Vec<OwnedReadGuard>, String> {
    let mut takers = JoinSet::new();
    for taker in 0..TAKERS {
        let client = client.clone();
        takers.spawn(async move {
            let mut guards = Vec::new();
            for number in (taker..locks).step_by(TAKERS) {
                let lock = client.rw_lock(servers::name(kind, number));
                guards.push(lock.read_owned().await.map_err(|error| error.to_string())?);
            }
            Ok::<_, String>(guards)
        });
    }
    let mut guards = Vec::with_capacity(locks);
    while let Some(taken) = takers.join_next().await {
        guards.append(&mut taken.map_err(|error| error.to_string())??);
    }
    Ok(guards)
}
