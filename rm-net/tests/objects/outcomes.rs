//! Tests of the reported outcome of an object transaction, and of a transaction's `add` operation.

use std::future::IntoFuture as _;
use std::time::Duration;

use rm_core::access::{Action, Rule, Rules};
use rm_net::Client;
use rm_net::objects::{CommitError, Object, TransactionOutcome};
use rm_test_support::net::{connect, until_async};
use rm_test_support::proxy::Cable;
use tokio::task::JoinSet;

use crate::servers::{ObjectServers, Proxied};

/// Connects through the proxy, and then stops all answers from reaching the client.
async fn deaf_client(server: &Proxied, object: &Object) -> Client {
    let client = connect(&server.proxy.endpoint, "client").await;
    client.snapshot([object]).await.expect("read");
    server.proxy.set(Cable::Deaf);
    client
}

/// Waits until `object` exists, then breaks the client's connection so that it retries.
async fn lose_answer(server: &Proxied, object: &Object, meanwhile: impl FnOnce()) {
    let direct = connect(&server.direct, "direct").await;
    let exists = async || direct.snapshot([object]).await.expect("read")[0].version > 0;
    until_async("the transaction was committed", exists).await;
    meanwhile();
    server.proxy.set(Cable::Cut);
    let probe = Client::builder().endpoint(&server.proxy.endpoint);
    let probe = probe
        .connect_timeout(Duration::from_millis(200))
        .connect()
        .await;
    probe.expect_err("the proxy has closed its connections");
    server.proxy.set(Cable::Good);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_that_the_rules_refuse_does_not_deny_the_commit() {
    let server = Proxied::start().await;
    let object: Object = "n1:x".parse().expect("a name");
    let client = deaf_client(&server, &object).await;
    let put = client.transaction().put(&object, b"1");
    let put = tokio::spawn(put.timeout(Duration::from_secs(60)).into_future());
    let read_only = vec![Rule::new(["*"], [Action::Read]).expect("a rule")];
    let read_only = Rules::new(read_only, Vec::new()).expect("rules");
    lose_answer(&server, &object, || server.node.set_rules(read_only)).await;
    let ended = put.await.expect("no panic");
    assert!(
        matches!(ended, Ok(_) | Err(CommitError::Unknown { .. })),
        "{ended:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_addition_whose_answer_is_lost_is_applied_once_and_returns_its_sum() {
    let server = Proxied::start().await;
    let object: Object = "n1:x".parse().expect("a name");
    let client = deaf_client(&server, &object).await;
    let add = client.transaction().add(&object, 5);
    let add = tokio::spawn(add.timeout(Duration::from_secs(60)).commit_with_sums());
    lose_answer(&server, &object, || ()).await;
    let (_, sums) = add.await.expect("no panic").expect("committed");
    let stored = client.snapshot([&object]).await.expect("read");
    assert_eq!(
        (sums[&object], stored[0].value.as_deref()),
        (5, Some(&b"5"[..]))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_hundred_concurrent_additions_need_five_hundred_transactions() {
    let servers = ObjectServers::start().await;
    let client = servers.client().await;
    let object = client.object("n2:x").expect("a name");
    let add = |_| {
        let add = client.transaction().add(&object, 1);
        add.timeout(Duration::from_secs(60)).commit_with_sums()
    };
    let added = (0..500).map(add).collect::<JoinSet<_>>().join_all().await;
    let mut sums: Vec<_> = added
        .into_iter()
        .map(|added| added.expect("committed").1[&object])
        .collect();
    sums.sort_unstable();
    assert_eq!(sums, (1..=500).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_participant_remembers_a_commit_after_later_transactions() {
    let mut servers = ObjectServers::start().await;
    let client = servers.client().await;
    let [here, there] = ["n1:x", "n2:x"].map(|name| client.object(name).expect("a name"));
    let put = || client.transaction().put(&here, b"1").put(&there, b"1");
    let first = put().await.expect("committed");
    for _ in 0..3 {
        put().await.expect("committed");
    }
    client.snapshot([&there]).await.expect("applied");
    servers.stop("n1").await;
    let outcome = client.outcome_at("n2", first.id).await;
    assert_eq!(outcome, Ok(TransactionOutcome::Committed(first.version)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_uninvolved_server_does_not_deny_a_commit() {
    let servers = ObjectServers::start().await;
    let client = servers.client().await;
    let object = client.object("n1:x").expect("a name");
    let committed = client
        .transaction()
        .put(&object, b"1")
        .await
        .expect("committed");
    let outcome = client.outcome_at("n2", committed.id).await;
    assert_eq!(
        outcome,
        Ok(TransactionOutcome::Committed(committed.version))
    );
}
