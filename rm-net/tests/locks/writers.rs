//! Observation of a lock's writer.

use rm_net::{AcquireError, Node};
use rm_test_support::net::{Cluster, connect, within};

async fn relay_of(cluster: &Cluster, name: &str) -> (Node, String) {
    let builder = Node::builder().name(name).listen("127.0.0.1:0");
    let relay = builder.creditor(&cluster.endpoint).start().await.unwrap();
    let address = relay.addresses()[0].to_string();
    (relay, address)
}

#[tokio::test]
async fn cached_or_shared_lock_has_no_writer() {
    let cluster = Cluster::start().await;
    let (lock, observer) = (
        cluster.client("a").await.rw_lock("x"),
        cluster.client("b").await,
    );
    assert_eq!(observer.rw_lock("x").writer().await, Ok(None));
    drop(lock.write().await.unwrap());
    assert_eq!(observer.rw_lock("x").writer().await, Ok(None));
    let _reader = lock.read().await.unwrap();
    assert_eq!(observer.rw_lock("x").writer().await, Ok(None));
}

#[tokio::test]
async fn writer_on_the_fast_path_is_seen_by_clients_and_by_the_server() {
    let cluster = Cluster::start().await;
    let lock = cluster.client("a").await.rw_lock("x");
    drop(lock.write().await.unwrap());
    let guard = lock.write().await.unwrap();
    for observed in [
        cluster.client("b").await.rw_lock("x"),
        cluster.server.rw_lock("x"),
        lock.clone(),
    ] {
        let writer = observed.writer().await.unwrap().unwrap();
        assert_eq!((&*writer.node, writer.fence), ("a", guard.fence()));
    }
}

#[tokio::test]
async fn follower_behind_a_relay_sees_each_leader_behind_another() {
    let cluster = Cluster::start().await;
    let near = relay_of(&cluster, "near").await;
    let far = relay_of(&cluster, "far").await;
    let followed = connect(&near.1, "follower").await.rw_lock("x");
    let (lock, mut known) = (connect(&far.1, "leader").await.rw_lock("x"), None);
    for label in ["first", "second"] {
        let campaign = async { lock.write().label(label).await.unwrap() };
        let both = async { tokio::join!(followed.writer_changed(known.as_ref()), campaign) };
        let (writer, guard) = within("a leader", both).await;
        let writer = writer.unwrap().unwrap();
        assert_eq!((&*writer.label, writer.fence), (label, guard.fence()));
        drop(guard);
        known = within("no leader", followed.writer_changed(Some(&writer)))
            .await
            .unwrap();
        assert_eq!(known, None);
    }
}

#[tokio::test]
async fn stopped_server_is_not_reported_as_no_writer() {
    let cluster = Cluster::start().await;
    let (_relay, address) = relay_of(&cluster, "relay").await;
    let locks = [cluster.client("a").await, connect(&address, "b").await].map(|it| it.rw_lock("x"));
    let _guard = locks[0].write().await.unwrap();
    cluster.server.stop().await;
    for lock in &locks {
        assert_eq!(lock.writer().await, Err(AcquireError::Unavailable));
    }
}

#[tokio::test]
async fn in_process_node_reports_its_own_writer() {
    let lock = Node::in_process().rw_lock("x");
    let _guard = lock.write().label("me").await.unwrap();
    assert_eq!(lock.writer().await.unwrap().unwrap().label, "me");
}
