//! Measures how a group settles.
//!
//! A time runs from the command to the last event, after which every member lists all members and
//! every shard has one owner. A start or a join includes the connection to the server. A shard moves
//! whenever a member acquires it.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rm_bench::client::connect;
use rm_bench::line_socket::Measured;
use rm_bench::servers::{NAMES, Servers, VICTIM, connect_to_all};
use rm_bench::stats::median_duration;
use rm_bench::table::target_status;
use rm_core::lease::LEASE_DEFAULT;
use rm_test_support::proxy::Proxy;
use tokio::runtime::Runtime;

use crate::workers::{QUIET_TIME, Workers};
use crate::{Options, rmd, start_server};

/// Prints a row with the median and the maximum of `times`. The maximum must reach the target.
pub(crate) fn print_times(case: &str, times: Vec<Duration>, target: Duration) {
    let max = times.iter().copied().max().unwrap_or_default();
    let (median, status) = (median_duration(times), target_status(max <= target));
    let [median, max, target] = [median, max, target].map(|time| time.as_millis());
    println!("| {case} | {median} ms, at most {max} ms | {target} ms | {status} |");
}

/// Waits until `members` members have divided the shards.
fn settle(
    workers: &mut Workers,
    start: Instant,
    members: usize,
    shards: usize,
) -> Measured<Duration> {
    workers.settle(start, |workers| {
        let distinct = BTreeSet::from_iter(workers.owned.iter().map(|(_, shard)| shard));
        (distinct.len(), workers.owned.len()) == (shards, shards)
            && workers.all_see(members, &members.to_string())
    })
}

/// Starts all members together. Returns them, and the time that they took to settle.
fn start_group(options: &Options, endpoint: &str) -> Measured<(Workers, Duration)> {
    let mut workers = Workers::start()?;
    let (start, arguments) = (Instant::now(), format!("{endpoint} {}", options.shards));
    for number in 0..options.members {
        workers.add("join", &format!("m{number}"), &arguments)?;
    }

    let time = settle(&mut workers, start, options.members.into(), options.shards)?;
    Ok((workers, time))
}

pub(crate) fn measure_with_one_server(options: &Options) -> Measured<()> {
    let mut times = Vec::new();
    for _ in 0..options.rounds {
        let dir = tempfile::tempdir()?;
        let server = start_server("127.0.0.1:0", dir.path())?;
        times.push(start_group(options, &server.address)?.1);
    }
    print_times("All members start together", times, Duration::from_secs(5));

    let dir = tempfile::tempdir()?;
    let mut server = start_server("127.0.0.1:0", dir.path())?;
    let (mut workers, _) = start_group(options, &server.address)?;
    measure_changes(options, &mut workers, &server.address)?;
    measure_idle_traffic(options, &mut workers, &server.address)?;

    server.child.kill_and_wait();
    let _server = start_server(&server.address, dir.path())?;
    count_moves("The server crashes and restarts", options, &mut workers)
}

fn measure_changes(options: &Options, workers: &mut Workers, endpoint: &str) -> Measured<()> {
    let (members, shards) = (usize::from(options.members), options.shards);
    let (mut joins, mut leaves) = (Vec::new(), Vec::new());
    for round in 0..options.rounds {
        let (name, start) = (format!("extra{round}"), Instant::now());
        workers.add("join", &name, &format!("{endpoint} {shards}"))?;
        joins.push(settle(workers, start, members + 1, shards)?);

        let start = Instant::now();
        workers.stop(&name)?;
        leaves.push(settle(workers, start, members, shards)?);
    }

    print_times("A member joins", joins, Duration::from_secs(1));
    print_times("A member leaves gracefully", leaves, Duration::from_secs(1));
    Ok(())
}

/// Counts the packets of a member during one lease, and those of a client that sends only renewals.
/// That client waits for a lock, because a client with a waiting request renews more often.
fn measure_idle_traffic(options: &Options, workers: &mut Workers, endpoint: &str) -> Measured<()> {
    let (members, shards) = (usize::from(options.members), options.shards);
    let runtime = Runtime::new()?;
    let proxies = [(); 2].map(|()| runtime.block_on(Proxy::to(endpoint)));
    let holder = runtime.block_on(connect(endpoint))?;
    let waiter = runtime.block_on(connect(&proxies[1].endpoint))?;
    let _guard = holder.rw_lock("plain").write_owned().blocking()?;
    runtime.spawn(waiter.rw_lock("plain").write_owned());
    workers.add("join", "idle", &format!("{} {shards}", proxies[0].endpoint))?;
    settle(workers, Instant::now(), members + 1, shards)?;

    // Credit that was used only once is returned meanwhile.
    sleep(5 * QUIET_TIME);
    let before = proxies.each_ref().map(Proxy::chunks);
    sleep(LEASE_DEFAULT);
    let [member, plain] = [0, 1].map(|index| proxies[index].chunks() - before[index]);

    // The period can include one more renewal and its answer.
    let status = target_status(member <= plain + 2);
    println!(
        "| Packets of an idle member per lease | {member} | {plain}, as for one waiting request | {status} |"
    );
    workers.stop("idle")?;
    settle(workers, Instant::now(), members, shards).map(drop)
}

pub(crate) fn measure_failover(options: &Options) -> Measured<()> {
    let mut servers = Servers::start_from(&rmd(), LEASE_DEFAULT)?;
    let builder = || rm_bench::client::builder(servers.address());
    Runtime::new()?.block_on(connect_to_all(builder, NAMES.len()))?;
    let (mut workers, _) = start_group(options, servers.address())?;

    servers.kill(VICTIM);
    count_moves("One of three servers dies", options, &mut workers)
}

/// Prints the number of shards that move until all earlier leases have expired.
fn count_moves(case: &str, options: &Options, workers: &mut Workers) -> Measured<()> {
    workers.acquisitions.clear();
    sleep(LEASE_DEFAULT + 5 * QUIET_TIME);
    settle(
        workers,
        Instant::now(),
        options.members.into(),
        options.shards,
    )?;

    let moves = workers.acquisitions.len();
    println!(
        "| {case} | {moves} shards move | 0 | {} |",
        target_status(moves == 0)
    );
    Ok(())
}
