//! Tests that a client learns whether to cache locks that it uses once.

use std::time::Duration;

use rm_core::policy::Decision;
use rm_net::{Client, Node};
use rm_test_support::net::{Cluster, connect, long_cache};

const LOCKS: u64 = 200;

async fn use_lock(client: &Client, name: &str) {
    drop(client.rw_lock(name).write().await.expect("free"));
}

/// Returns a client that has used each of many locks `uses` times before another client took it.
async fn after_handovers(uses: usize) -> (Cluster, Client) {
    let cluster = Cluster::start().await;
    let first = cluster.client_with("first", long_cache).await;
    let second = cluster.client("second").await;
    for name in (0..LOCKS).map(|number| format!("order/{number}")) {
        for _ in 0..uses {
            use_lock(&first, &name).await;
        }
        use_lock(&second, &name).await;
    }
    second.close().await;
    (cluster, first)
}

#[tokio::test]
async fn credit_is_returned_without_a_recall_once_caching_has_proved_useless() {
    let (cluster, client) = after_handovers(1).await;
    use_lock(&client, "new").await;
    cluster
        .until("no loan remains", |server| {
            server.domain().totals().loans == 0
        })
        .await;
}

#[tokio::test]
async fn cached_locks_that_nobody_needs_do_not_delay_that_decision() {
    let cluster = Cluster::start().await;
    let first = cluster.client_with("first", long_cache).await;
    let second = cluster.client("second").await;
    for number in 0..LOCKS {
        use_lock(&first, &format!("private/{number}")).await;
    }
    for name in (0..LOCKS).map(|number| format!("order/{number}")) {
        use_lock(&first, &name).await;
        use_lock(&second, &name).await;
    }
    // A recall can also cross a return, so count only recalls of credit that was still cached.
    let recalls = first.totals().decisions.count(Decision::RecalledUnused);
    assert!(recalls < LOCKS / 4, "{recalls}");
}

#[tokio::test]
async fn second_use_of_a_returned_lock_is_cached() {
    let (_cluster, client) = after_handovers(1).await;
    for _ in 0..10 {
        use_lock(&client, "new").await;
    }
    assert_eq!(client.totals().asked_acquires, LOCKS + 2);
}

#[tokio::test]
async fn locks_that_are_reused_need_no_extra_request() {
    let (_cluster, client) = after_handovers(2).await;
    assert_eq!(client.totals().asked_acquires, LOCKS);
}

#[tokio::test]
async fn tokens_increase_across_returns_that_evict_the_lock() {
    let cluster = Cluster::start().await;
    let mut tokens = Vec::new();
    for _ in 0..3 {
        let client = cluster
            .client_with("client", |builder| builder.cache_for(Duration::ZERO))
            .await;
        tokens.push(client.rw_lock("x").write().await.expect("free").fence());
        client.close().await;
    }
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}

#[tokio::test]
async fn relay_keeps_only_the_locks_that_recur() {
    let cluster = Cluster::start().await;
    let relay = Node::builder().name("relay").listen("127.0.0.1:0");
    let relay = relay
        .creditor(&cluster.endpoint)
        .start()
        .await
        .expect("started");
    let endpoint = relay.local_addr().expect("it listens").to_string();
    let run_job = async |lock| {
        let job = connect(&endpoint, "job").await;
        use_lock(&job, lock).await;
        job.close().await;
    };

    for lock in ["recurring", "recurring", "once"] {
        run_job(lock).await;
    }
    let has_one_loan = |server: &Node| server.domain().totals().loans == 1;
    cluster.until("one lock has returned", has_one_loan).await;

    run_job("recurring").await;
    assert!(has_one_loan(&cluster.server));
}
