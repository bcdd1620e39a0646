//! Tests of an agent that continues the sessions of its predecessor.

use core::time::Duration;

use rm_net::Node;
use rm_node::internal::HandoverExt as _;
use rm_test_support::net::{Cluster, connect, text, until_async, within};

#[tokio::test]
async fn timeout_names_a_holder_from_before_the_restart() {
    let cluster = Cluster::start().await;
    let dir = tempfile::tempdir().expect("a directory");
    let socket = format!("unix:{}/agent", dir.path().display());
    let start_agent = || {
        let builder = Node::builder().name("agent").listen(&socket);
        builder.creditor(&cluster.endpoint).start()
    };

    let agent = start_agent().await.expect("started");
    let holder = connect(&socket, "holder").await;
    let request = holder.rw_lock("x").write_owned().label("backup");
    let guard = request.await.expect("free");

    // The predecessor releases its socket shortly after it has saved the sessions.
    agent.hand_over(None).await.expect("saved");
    let _successor = within("the successor starts", async {
        loop {
            match start_agent().await {
                Ok(successor) => break successor,
                Err(_) => tokio::task::yield_now().await,
            }
        }
    })
    .await;

    // A timeout can precede the holder's reconnection or its report.
    let waiter = cluster.client("waiter").await;
    until_async("a timeout names the holder's label", async || {
        let request = waiter.rw_lock("x").write_owned();
        text(request.timeout(Duration::from_millis(200)).await).contains("backup")
    })
    .await;
    assert!(guard.is_valid());
}
