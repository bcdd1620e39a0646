//! Tests that a relay's trouble with one member affects only the holders of that member's locks.

use rm_net::Node;
use rm_test_support::net::{connect, within};
use rm_test_support::proxy::{Cable, Proxy};

use super::trio::Trio;
use super::{LEASE, write};

#[tokio::test(flavor = "multi_thread")]
async fn a_relay_that_is_cut_from_one_member_keeps_the_locks_of_the_others() {
    let Some(mut trio) = Trio::empty(LEASE) else {
        return;
    };
    for member in ["a", "b", "c"] {
        trio.join(member).await;
    }
    trio.until_members().await;
    // The relay's first session keeps using the endpoint through which it found the cluster.
    let proxy = Proxy::to(&trio.endpoint("a")).await;
    let relay = Node::builder().name("relay").listen("127.0.0.1:0");
    let relay = relay
        .creditor(&proxy.endpoint)
        .start()
        .await
        .expect("started");
    let endpoint = relay.local_addr().expect("it listens").to_string();
    let affected = connect(&endpoint, "affected").await;
    let other = connect(&endpoint, "other").await;
    let of_a = trio.locks_of("a", 2);
    let doomed = write(&affected, &of_a[0]).await;
    drop(write(&other, &of_a[1]).await);
    let kept = write(&other, &trio.lock_of("b")).await;

    proxy.set(Cable::Cut);
    let next = trio.node("b").rw_lock(&of_a[0]).write_owned();
    let _next = within("the relay's lease expires", next)
        .await
        .expect("granted");
    assert!(!doomed.is_valid());
    assert!(kept.is_valid());
}
