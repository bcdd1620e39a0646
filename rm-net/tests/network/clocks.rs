//! Tests that wrong wall clocks do not affect the order of requests. A scripted peer plays the node
//! whose clock differs from this machine's.

use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::id::Stamp;
use rm_core::message::Message;
use rm_node::clock::stamp_now;
use rm_protocol::session::packet::Body;
use rm_test_support::net::{Cluster, Raw, all, connect, item, until, want, welcome};
use tokio::net::TcpListener;

const LEASE: Duration = Duration::from_secs(600);
const MINUTE: u64 = 60_000_000_000;

/// Returns the timestamp of a client's first request to a server whose packets carry `stamp` and
/// `wall_nanos`.
async fn first_request(stamp: u64, wall_nanos: u64) -> u64 {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let endpoint = listener.local_addr().expect("bound").to_string();
    let client = tokio::spawn(async move {
        let client = connect(&endpoint, "client").await;
        client.rw_lock("x").write().await.is_ok()
    });
    let mut raw = Raw::over(listener.accept().await.expect("accepted").0);
    (raw.stamp, raw.wall_nanos) = (Stamp(stamp), wall_nanos);
    raw.hear().await.expect("a hello");
    raw.say(welcome(LEASE)).await;
    loop {
        match raw.hear().await.expect("a request before the end") {
            Body::Renew { sent, .. } | Body::RenewIdle { sent, .. } => {
                let length = LEASE;
                raw.say(Body::RenewAck { sent, length }).await;
            }
            Body::Data { items, .. } => {
                if let Some(Message::Want(want)) = items.first().map(|item| &item.message) {
                    client.abort();
                    return want.order.stamp.0;
                }
            }
            _ => {}
        }
    }
}

#[tokio::test]
async fn client_uses_the_servers_time_whatever_its_own_clock_says() {
    for minutes in [-120, -30, 30, 120] {
        let time = stamp_now().as_nanos();
        let time = time.saturating_add_signed(minutes * MINUTE as i64);
        let stamp = first_request(time, time).await;
        assert!((time..time + MINUTE).contains(&stamp), "{minutes} minutes");
    }
}

#[tokio::test]
async fn client_uses_its_own_clock_with_a_server_of_an_earlier_release() {
    let now = stamp_now().as_nanos();
    let stamp = first_request(now - 30 * MINUTE, 0).await;
    assert!((now..now + MINUTE).contains(&stamp));
}

#[tokio::test]
async fn waiter_with_a_future_timestamp_goes_ahead_of_later_requests() {
    let cluster = Cluster::start().await;
    let holder = cluster.client("holder").await;
    let guard = holder.rw_lock("x").write_owned().await.expect("free");
    let waiters = |count| {
        let server = &cluster.server;
        until("the request waits", move || {
            server.totals().waiting == count
        })
    };

    let mut future = cluster.session(b"future").await;
    future.stamp = Stamp(stamp_now().as_nanos() + 120 * MINUTE);
    let mut request = want(1, all());
    if let Message::Want(want) = &mut request {
        want.order.stamp = future.stamp;
    }
    future.items(1, vec![item(b"x", request)]).await;
    waiters(1).await;
    let later = cluster.client("later").await.rw_lock("x");
    // This client never releases the lock.
    let _later = tokio::spawn(async move { later.write_owned().await });
    waiters(2).await;

    drop(guard);
    let is_grant = |message: &Message<_>| matches!(message, Message::Grant(_)).then_some(());
    future.hear_item("the grant", is_grant).await;
}

#[tokio::test]
async fn largest_timestamp_of_a_client_does_not_stop_the_service_time() {
    let cluster = Cluster::start().await;
    let mut raw = cluster.session(b"end of time").await;
    raw.stamp = Stamp(u64::MAX);
    raw.items(1, vec![item(b"x", want(1, all()))]).await;
    raw.hear_item("the grant", |_| Some(())).await;
    let domain = cluster.server.domain();
    assert!(Driver::of(domain).current_stamp() < Driver::of(domain).current_stamp());
}
