//! Tests of request batching in the client. Requests that the client makes right after it receives
//! a batch of grants are sent in one packet. Other requests are sent immediately.

use std::time::Duration;

use futures_util::FutureExt as _;
use rm_core::inspect::Query;
use rm_core::item::Item;
use rm_core::message::Message;
use rm_net::Client;
use rm_protocol::session::packet::Body;
use rm_test_support::net::{Raw, all, grant, item, welcome};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

const LEASE: Duration = Duration::from_secs(600);

/// Returns a client and the raw connection on which the test acts as its server. The client runs on
/// the test's thread, so that its tasks are scheduled in a known order.
async fn connected() -> (Client, Raw) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let endpoint = listener.local_addr().expect("bound").to_string();
    let client = Client::builder().endpoint(&endpoint).without_thread();
    let server = async {
        let mut raw = Raw::over(listener.accept().await.expect("accepted").0);
        assert!(matches!(raw.hear().await, Some(Body::Hello(_))));
        raw.say(welcome(LEASE)).await;
        let renewal = raw.hear_until("a renewal", |body| match body {
            Body::Renew { sent, .. } => Some(sent),
            _ => None,
        });
        let (sent, length) = (renewal.await, LEASE);
        raw.say(Body::RenewAck { sent, length }).await;
        raw
    };
    let (client, raw) = tokio::join!(client.connect(), server);
    (client.expect("connected"), raw)
}

/// Returns the items of the next non-empty packet.
async fn next_items(raw: &mut Raw) -> Vec<Item> {
    let items = raw.hear_until("items", |body| match body {
        Body::Data { items, .. } if !items.is_empty() => Some(items),
        _ => None,
    });
    items.await
}

/// Builds a packet that grants and acknowledges the client's next `count` requests. `answered` is
/// the number of requests that were granted earlier.
async fn grants(raw: &mut Raw, answered: usize, count: usize) -> Body {
    let mut items = Vec::new();
    while items.len() < count {
        for asked in next_items(raw).await {
            let Message::Want(want) = &asked.message else {
                panic!("expected a want: {asked:?}");
            };
            items.push(item(asked.key.as_bytes(), grant(want, all(), 2, 1 << 30)));
        }
    }
    let (ack, first) = ((answered + count) as u64, answered as u64 + 1);
    Body::Data { ack, first, items }
}

/// For each count in `packets`, sends the client a packet with that many grants, followed by `then`
/// if it is set. Then makes two requests, and returns how many of them are in the client's next
/// packet.
async fn first_packet_after(packets: &[usize], then: Option<Body>) -> usize {
    let (client, mut raw) = connected().await;
    let mut answered = 0;
    for &count in packets {
        let mut tasks = JoinSet::new();
        for number in answered..answered + count {
            let lock = client.rw_lock(format!("earlier/{number}"));
            tasks.spawn(async move { drop(lock.write().await.expect("granted")) });
        }
        let grants = grants(&mut raw, answered, count).await;
        let packets = [grants].into_iter().chain(then.clone());
        let bytes: Vec<u8> = packets.flat_map(|body| raw.packet(body)).collect();
        raw.bytes(&bytes).await;
        tasks.join_all().await;
        answered += count;
    }
    if then.is_some() {
        // The session may have yielded before that packet. It answers a query after the packet.
        let (id, query) = (1, Query::Status);
        raw.say(Body::Inspect { id, query }).await;
        let is_answer = |body| matches!(body, Body::Inspected { .. }).then_some(());
        raw.hear_until("the answer", is_answer).await;
    }
    let locks = ["a", "b"].map(|name| client.rw_lock(name));
    let mut requests = locks
        .each_ref()
        .map(|lock| Box::pin(lock.write().into_future()));
    for request in &mut requests {
        assert!(request.now_or_never().is_none(), "nothing is cached");
    }
    next_items(&mut raw).await.len()
}

#[tokio::test]
async fn requests_after_a_batch_of_grants_share_a_packet() {
    assert_eq!(first_packet_after(&[32], None).await, 2);
}

#[tokio::test]
async fn request_after_a_single_grant_is_sent_immediately() {
    assert_eq!(first_packet_after(&[32, 1], None).await, 1);
}

#[tokio::test]
async fn request_after_a_renewal_ack_is_sent_immediately() {
    let (sent, length) = (0, LEASE);
    let answer = Body::RenewAck { sent, length };
    assert_eq!(first_packet_after(&[32], Some(answer)).await, 1);
}
