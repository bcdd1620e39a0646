//! Tests of counters in a cluster during rolling restarts and orderly shutdowns.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rm_net::dlm::CounterError;
use rm_net::{Client, Node};
use rm_test_support::net::{TIMEOUT, within};

use super::LONG;
use super::trio::Trio;

const COUNTERS: u32 = 12;

async fn stop(trio: &mut Trio, name: &str) {
    assert!(trio.node(name).drain(TIMEOUT).await, "{name} left");
    trio.node(name).stop().await;
    trio.kill(name).await;
}

/// Adds 1 to each of several counters whose names start with `prefix`. A result of `None` means
/// that the counter's value is possibly stale.
async fn add_to_all(client: &Client, prefix: &str) -> Vec<Option<u128>> {
    let mut sums = Vec::new();
    for number in 0..COUNTERS {
        let counter = client.counter(format!("{prefix}/{number}"));
        sums.push(match within("the sum", counter.add(1)).await {
            Ok(sum) => Some(sum),
            Err(CounterError::Doubtful { .. }) => None,
            Err(error) => panic!("{error}"),
        });
    }
    sums
}

fn all(sum: Option<u128>) -> Vec<Option<u128>> {
    vec![sum; COUNTERS as usize]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn contended_counters_survive_a_drain_and_a_join() {
    let Some(mut trio) = Trio::start(LONG).await else {
        return;
    };
    let is_over = Arc::new(AtomicBool::new(false));
    let mut tasks = Vec::new();
    let clients = [trio.client("x", "a").await, trio.client("y", "b").await];
    for (client, number) in clients.iter().flat_map(|it| (0..6).map(move |n| (it, n))) {
        let (counter, is_over) = (client.counter(format!("{number}")), Arc::clone(&is_over));
        tasks.push(tokio::spawn(async move {
            let mut count = 0;
            while !is_over.load(Ordering::SeqCst) {
                counter.add(1).await.expect("not in doubt");
                counter.flush().await.expect("confirmed");
                count += 1;
            }
            count
        }));
    }
    stop(&mut trio, "c").await;
    trio.join("c").await;
    trio.until_members().await;
    is_over.store(true, Ordering::SeqCst);
    let (mut added, mut counted) = (0, 0);
    for task in tasks {
        added += within("the load ends", task).await.expect("no panic");
    }
    for number in 0..6 {
        let counter = clients[0].counter(format!("{number}"));
        counted += counter.current().await.expect("not in doubt");
    }
    assert_eq!(counted, added);
    assert_eq!(add_to_all(&clients[0], "new").await, all(Some(1)));
}

/// Starts the members "a" and "b", adds 1 to some counters, and stops "a", then "b".
async fn count_and_stop_all() -> Option<Trio> {
    let mut trio = Trio::empty(LONG)?;
    trio.join("a").await;
    trio.join("b").await;
    trio.until_members().await;
    // The client still caches the counters when the cluster stops.
    let client = trio.client("x", "b").await;
    assert_eq!(add_to_all(&client, "orders").await, all(Some(1)));
    stop(&mut trio, "a").await;
    trio.until_members().await;
    stop(&mut trio, "b").await;
    Some(trio)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn orderly_cluster_shutdown_keeps_counters() {
    let Some(mut trio) = count_and_stop_all().await else {
        return;
    };
    trio.join("b").await;
    trio.join("a").await;
    trio.until_members().await;
    let client = trio.client("y", "a").await;
    assert_eq!(add_to_all(&client, "orders").await, all(Some(2)));
    assert_eq!(add_to_all(&client, "new").await, all(Some(1)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_of_the_lease_keep_counters() {
    let Some(mut trio) = count_and_stop_all().await else {
        return;
    };
    let (config, shorter) = (trio.config(), 2 * LONG - Duration::from_millis(300));
    assert_eq!(config.change_lease(2 * LONG).await.ok(), Some(LONG));
    let start = Instant::now();
    assert_eq!(config.change_lease(shorter).await.ok(), Some(2 * LONG));
    assert!(
        start.elapsed() >= 2 * LONG - shorter,
        "the old lease may be valid"
    );
    for name in ["b", "a"] {
        trio.join_with(name, |member| member.lease(shorter)).await;
    }
    trio.until_members().await;
    let client = trio.client("y", "a").await;
    assert_eq!(add_to_all(&client, "orders").await, all(Some(2)));
    assert_eq!(add_to_all(&client, "new").await, all(Some(1)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn saved_counters_are_discarded_if_the_cluster_ran_without_their_member() {
    let Some(mut trio) = count_and_stop_all().await else {
        return;
    };
    trio.join("a").await;
    trio.until_members().await;
    stop(&mut trio, "a").await;
    trio.join("b").await;
    trio.until_members().await;
    // The member has no saved state that it can use, so it waits for one lease period and then
    // treats every counter as possibly stale.
    let client = trio.client("y", "b").await;
    let counter = client
        .counter("orders/0")
        .timeout(Duration::from_millis(300));
    let outcome = counter.add(1).await;
    assert!(
        matches!(outcome, Err(CounterError::Acquire(_))),
        "{outcome:?}"
    );
    assert!(trio.status("b").grace > LONG / 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_is_founded_on_a_standalone_directory_continues_its_counters() {
    let Some(mut trio) = Trio::empty(LONG) else {
        return;
    };
    let dir = tempfile::tempdir().expect("a directory");
    let server = Node::builder().name("a").listen("127.0.0.1:0");
    let server = server.data_dir(dir.path()).start().await.expect("started");
    server.counter("orders").set(41).await.expect("granted");
    server.stop().await;
    trio.join_with("a", |member| member.data_dir(dir.path()))
        .await;
    trio.until_members().await;
    let sum = within("the sum", trio.node("a").counter("orders").add(1)).await;
    assert_eq!(sum.ok(), Some(42));
}
