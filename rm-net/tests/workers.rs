//! Tests of the server's workers: as many run as have work.
//!
//! All nodes of a process share their workers, so these tests have a program of their own, and take turns. With one processor there is one
//! worker, and nothing to find.

#![cfg(target_os = "linux")]

use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::join_all;
use rm_net::Client;
use rm_test_support::net::Cluster;
use tokio::sync::Mutex;

const LEASE: Duration = Duration::from_secs(60);

static TURN: Mutex<()> = Mutex::const_new(());

/// Returns a figure of each worker, which `figure` finds in that file of the thread's folder.
fn of_each_worker(file: &str, figure: impl Fn(&str) -> Option<u64>) -> Vec<u64> {
    let threads = fs::read_dir("/proc/self/task").expect("this process");
    let is_worker = |folder: &PathBuf| {
        fs::read_to_string(folder.join("comm")).is_ok_and(|name| name == "rm-serve\n")
    };
    let workers = threads
        .flatten()
        .map(|thread| thread.path())
        .filter(is_worker);
    // A thread for the disk has the same name, and may have ended.
    let texts = workers.filter_map(|folder| fs::read_to_string(folder.join(file)).ok());
    let figures: Vec<_> = texts.map(|text| figure(&text).expect(file)).collect();
    assert!(!figures.is_empty(), "no thread is named `rm-serve`");
    figures
}

/// The number of times that the workers have gone to sleep.
fn sleeps() -> u64 {
    let sleeps = of_each_worker("status", |status| {
        let (_, rest) = status.split_once("\nvoluntary_ctxt_switches:")?;
        rest.split_whitespace().next()?.parse().ok()
    });
    sleeps.iter().sum()
}

/// The processor time of each worker, in ticks of 10 ms.
fn ticks() -> Vec<u64> {
    of_each_worker("stat", |stat| {
        let (_, rest) = stat.rsplit_once(") ")?;
        let in_program_and_kernel = rest.split(' ').skip(11).take(2);
        in_program_and_kernel
            .map(|ticks| ticks.parse::<u64>().ok())
            .sum()
    })
}

/// Takes locks that nobody has used, one after the other.
async fn take_new(client: &Client, prefix: usize, numbers: Range<u64>) {
    for number in numbers {
        let lock = client.rw_lock(format!("{prefix}/{number}"));
        drop(lock.write().await.expect("free"));
    }
}

#[tokio::test]
async fn a_request_that_comes_alone_wakes_one_worker() {
    const REQUESTS: u64 = 1_000;
    let _turn = TURN.lock().await;
    // A worker that polls would hide the wake-up of a second.
    rm_net::set_busy_poll(false);
    let cluster = Cluster::new(LEASE).await;
    let client = cluster.client("a").await;
    let before = sleeps();
    take_new(&client, 0, 0..REQUESTS).await;
    let sleeps = sleeps().saturating_sub(before);
    // Timers have their share. A second worker for each request would double the number.
    assert!(
        sleeps < REQUESTS * 5 / 4,
        "{sleeps} sleeps for {REQUESTS} requests"
    );
}

#[tokio::test]
async fn many_clients_are_served_by_several_workers() {
    const CLIENTS: usize = 16;
    const ROUND: u64 = 50;
    /// The processor time from which a worker counts as working.
    const TICKS_MIN: u64 = 5;
    /// Far more than it takes two workers to get there.
    const ROUNDS_MAX: u64 = 200;
    let _turn = TURN.lock().await;
    rm_net::set_busy_poll(true);
    let cluster = Cluster::new(LEASE).await;
    let names: Vec<_> = (0..CLIENTS).map(|number| format!("c{number}")).collect();
    let clients = join_all(names.iter().map(|name| cluster.client(name))).await;
    let wanted = std::thread::available_parallelism().map_or(1, |count| count.get().min(2));
    let before = ticks();
    let mut used = Vec::new();
    for round in 0..ROUNDS_MAX {
        let numbers = round * ROUND..(round + 1) * ROUND;
        let clients = clients.iter().enumerate();
        join_all(clients.map(|(prefix, client)| take_new(client, prefix, numbers.clone()))).await;
        let now = ticks();
        used = now
            .iter()
            .zip(&before)
            .map(|(now, before)| now.saturating_sub(*before))
            .collect();
        if used.iter().filter(|&&ticks| ticks >= TICKS_MIN).count() >= wanted {
            return;
        }
    }
    panic!("too few workers work; ticks of each: {used:?}");
}
