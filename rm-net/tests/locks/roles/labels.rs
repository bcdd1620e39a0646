//! A request's label reaches the holders that block it, and the requests that it blocks.

use rm_net::{AcquireError, Client};
use rm_test_support::net::{Cluster, connect, until_async, within};

use super::relay_of;

/// Waits until the `Busy` error of a read names `label`. A slow holder is reported without one.
async fn until_busy_with(client: &Client, label: &str) {
    until_async("the error names the label", || async {
        match client.rw_lock("x").try_read_owned().await {
            Err(AcquireError::Busy { holders }) => holders.iter().any(|it| it.label == label),
            Err(AcquireError::Unavailable) => false,
            other => panic!("{other:?}"),
        }
    })
    .await;
}

/// Checks the label of a waiting writer and of a holder. Each argument is a client's endpoint.
async fn assert_labels_arrive(readers: &str, writer: &str, latecomer: &str) {
    let label = "é \"x\"\n".repeat(18) + "ab";
    assert_eq!(label.len(), 128);

    // An error lists at most eight blockers, and these readers must not crowd out the writer.
    let mut guards = Vec::new();
    for number in 0..10 {
        let reader = connect(readers, &format!("reader{number}")).await;
        guards.push(reader.rw_lock("x").read_owned().await.unwrap());
    }

    let lock = connect(writer, "writer").await.rw_lock("x");
    let writing = tokio::spawn(lock.write_owned().label(&label));
    for guard in &guards {
        assert_eq!(
            within("a waiter", guard.wanted()).await.unwrap().label,
            label
        );
    }
    let latecomer = connect(latecomer, "latecomer").await;
    until_busy_with(&latecomer, &label).await;

    drop(guards);
    let _guard = within("the grant", writing).await.unwrap().unwrap();
    until_busy_with(&latecomer, &label).await;
}

#[tokio::test]
async fn labels_reach_wanted_and_busy() {
    let cluster = Cluster::start().await;
    assert_labels_arrive(&cluster.endpoint, &cluster.endpoint, &cluster.endpoint).await;
}

#[tokio::test]
async fn labels_reach_wanted_and_busy_behind_agents() {
    for [readers, writer, latecomer] in [[0, 0, 0], [0, 0, 1], [0, 1, 0], [1, 0, 0], [0, 1, 2]] {
        let cluster = Cluster::start().await;
        let mut agents = Vec::new();
        for name in ["a", "b", "c"] {
            agents.push(relay_of(&cluster.endpoint, name).await);
        }
        assert_labels_arrive(&agents[readers].1, &agents[writer].1, &agents[latecomer].1).await;
    }
}
