//! Tests mutual exclusion, sharing, handover and release for each recipe against its real server.
//!
//! If a server is not installed, its test prints a notice and passes, so neither developers nor CI
//! need all of them.

use std::sync::Arc;
use std::time::Duration;

use rm_net::Node;

use crate::contest::Recipe;
use crate::ours::Ours;
use crate::peer::{Mode, Peer};
use crate::setting::Link;
use crate::workload::processes::Counter;
use crate::workload::{CLIENTS, Round, Workload};
use clap::ValueEnum as _;

/// A benchmark round that is short but still exercises every way of passing a lock between clients.
const ROUND: Round = Round {
    duration: Duration::from_millis(100),
    number: 0,
    seed: 1,
};

async fn all_workloads(recipe: Recipe) {
    let product = recipe.product();
    if !product.is_installed() {
        eprintln!(
            "skipped: {product:?} is not installed: {}",
            product.install()
        );
        return;
    }
    let contestant = recipe.enter(Link::Direct).await.expect("the server starts");
    for &workload in Workload::value_variants() {
        // The test binary cannot run as a helper process.
        if recipe.supports(workload) && workload != Workload::PingPongProcesses {
            let sample = contestant.run(workload, ROUND).await;
            let sample = sample.unwrap_or_else(|why| panic!("{}: {why}", workload.title()));
            assert!(sample.operations > 0, "{}", workload.title());
        }
    }
    let footprint = contestant
        .hold(1_000)
        .await
        .expect("the client acquires all locks");
    // Do not check the byte counts, because other tests allocate in this process too.
    assert_eq!(footprint.locks, 1_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_rw_lock_passes_all_workloads() {
    all_workloads(Recipe::EtcdInMemory).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_mutex_passes_all_workloads() {
    all_workloads(Recipe::EtcdExclusive).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_rw_lock_passes_all_workloads() {
    all_workloads(Recipe::Redis).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_exclusive_lock_passes_all_workloads() {
    all_workloads(Recipe::RedisExclusive).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn distkit_rw_lock_passes_all_workloads() {
    all_workloads(Recipe::Distkit).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_advisory_locks_pass_all_workloads() {
    all_workloads(Recipe::Postgres).await;
}

/// Uses an in-process server, which is enough to test the client code. Other crates test the
/// daemon.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn our_lock_passes_all_workloads() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = Node::builder().listen("127.0.0.1:0").data_dir(dir.path());
    let server = server.start().await.expect("the server starts");
    let address = server
        .local_addr()
        .expect("the server is listening")
        .to_string();
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        clients.push(Arc::new(Ours::connect(&address).await.expect("connected")));
    }
    for &workload in Workload::value_variants() {
        if workload == Workload::PingPongProcesses {
            continue;
        }
        let sample = workload.run(&clients, ROUND).await;
        let sample = sample.unwrap_or_else(|why| panic!("{}: {why}", workload.title()));
        assert!(sample.operations > 0, "{}", workload.title());
    }
    let counter = Counter::new(ROUND).expect("a file");
    let write = |client: usize| counter.writer().run(Arc::clone(&clients[client]));
    let (one, other) = tokio::try_join!(write(0), write(1)).expect("both writers finish");
    let sample = counter.sample(&[one, other]).expect("no lost increment");
    assert!(sample.latencies.count() >= 2);
    server.stop().await;
}

/// A broken lock that provides no mutual exclusion.
#[derive(Debug)]
struct Broken;

impl Peer for Broken {
    type Lock = ();
    type Guard<'l> = ();

    fn lock(&self, _: &str) {}

    async fn acquire(&self, (): &(), _: Mode) -> Result<(), String> {
        Ok(())
    }

    async fn release(&self, (): Self::Guard<'_>) -> Result<(), String> {
        // Yield so that two holders overlap even on a single CPU.
        tokio::task::yield_now().await;
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broken_lock_is_detected() {
    let clients: Vec<_> = (0..CLIENTS).map(|_| Arc::new(Broken)).collect();
    let found = Workload::Starve.run(&clients, ROUND).await;
    let why = found.expect_err("the writer overlaps with readers");
    assert!(why.contains("exclusion violated"), "{why}");
}

#[tokio::test]
async fn reacquiring_a_lock_is_not_a_handover() {
    let counter = Counter::new(ROUND).expect("a file");
    let writes = counter
        .writer()
        .run(Arc::new(Broken))
        .await
        .expect("the writer finishes");
    let sample = counter.sample(&[writes]).expect("no lost increment");
    assert_eq!(sample.latencies.count(), 1);
}

#[tokio::test]
async fn lost_increments_are_detected() {
    let [written, unchanged] = [ROUND; 2].map(|it| Counter::new(it).expect("a file"));
    let writes = written
        .writer()
        .run(Arc::new(Broken))
        .await
        .expect("the writer finishes");
    let why = unchanged
        .sample(&[writes])
        .expect_err("the counter is zero");
    assert!(why.contains("exclusion violated"), "{why}");
}
