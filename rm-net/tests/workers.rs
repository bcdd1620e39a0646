//! A test of the server's workers: those that have no work stay asleep.
//!
//! The test is alone in its program, since all nodes of a process share their workers.

#![cfg(target_os = "linux")]

mod common;

use std::fs;
use std::time::Duration;

use common::Cluster;

const REQUESTS: u64 = 1_000;

/// The number of times that the server's workers have gone to sleep.
fn sleeps() -> u64 {
    let threads = fs::read_dir("/proc/self/task").expect("this process");
    let status = |thread: fs::DirEntry| fs::read_to_string(thread.path().join("status")).ok();
    let all = threads.flatten().filter_map(status);
    let workers = all.filter(|status| status.starts_with("Name:\trm-serve\n"));
    let counts: Vec<u64> = workers
        .map(|status| {
            let mut lines = status.lines();
            let count = lines.find_map(|line| line.strip_prefix("voluntary_ctxt_switches:\t"));
            count.expect("counted").parse().expect("a number")
        })
        .collect();
    assert!(!counts.is_empty(), "no thread is named `rm-serve`");
    counts.iter().sum()
}

#[tokio::test]
async fn a_request_that_comes_alone_wakes_one_worker() {
    // A worker that polls would hide the wake-up of a second.
    rm_net::set_busy_poll(false);
    let cluster = Cluster::new(Duration::from_secs(60)).await;
    let client = cluster.client("a").await;
    let before = sleeps();
    for number in 0..REQUESTS {
        let lock = client.rw_lock(format!("new/{number}"));
        drop(lock.write().await.expect("free"));
    }
    let sleeps = sleeps().saturating_sub(before);
    // Timers have their share. A second worker for each request would double the number.
    assert!(
        sleeps < REQUESTS * 5 / 4,
        "{sleeps} sleeps for {REQUESTS} requests"
    );
}
