//! Tests of servers that violate the protocol. The client must report a clear error promptly and
//! must not panic.

use std::time::Duration;

use rm_core::credit::Opaque;
use rm_core::message::{Message, Want};
use rm_net::{Client, ConnectError};
use rm_protocol::session::packet::{Body, RefuseCode};
use rm_test_support::net::{
    Raw, TIMEOUT, all, assert_no_panics, count_panics, credit, grant, item, text, until, welcome,
    within,
};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;

const LEASE: Duration = Duration::from_secs(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts a scripted server. For each connection, it reads the hello and then calls `f` to respond.
async fn server<F>(f: impl Fn(Raw) -> F + Send + 'static) -> String
where
    F: Future<Output = Raw> + Send + 'static,
{
    count_panics();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let endpoint = listener.local_addr().expect("bound").to_string();
    tokio::spawn(async move {
        let mut open = Vec::new();
        loop {
            let (stream, _) = listener.accept().await.expect("accepted");
            let mut raw = Raw::over(stream);
            if matches!(raw.hear().await, Some(Body::Hello(_))) {
                open.push(f(raw).await);
            }
        }
    });
    endpoint
}

/// Acts as a well-behaved server until a want arrives, and returns the want.
async fn wanted(raw: &mut Raw) -> Want<Opaque> {
    raw.say(welcome(LEASE)).await;
    loop {
        match raw.hear().await.expect("a want before the end") {
            Body::Renew { sent, .. } => {
                let length = LEASE;
                raw.say(Body::RenewAck { sent, length }).await;
            }
            Body::Data { items, .. } => {
                let mut messages = items.into_iter().map(|item| item.message);
                if let Some(Message::Want(want)) = messages.next() {
                    return want;
                }
            }
            _ => {}
        }
    }
}

async fn failure(endpoint: &str) -> String {
    let client = Client::builder()
        .endpoint(endpoint)
        .connect_timeout(CONNECT_TIMEOUT);
    let error = text(within("an error", client.connect()).await);
    assert!(error.contains(endpoint), "{error}");
    assert_no_panics();
    error
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_is_reported_as_a_protocol_violation() {
    let endpoint = server(async |mut raw: Raw| {
        raw.bytes(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
        raw
    })
    .await;
    let error = failure(&endpoint).await;
    assert!(error.contains("violated the protocol"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn version_mismatch_is_reported_with_advice() {
    let endpoint = server(async |mut raw: Raw| {
        if let Body::Welcome(mut welcome) = welcome(LEASE) {
            welcome.version = 99;
            raw.say(Body::Welcome(welcome)).await;
        }
        raw
    })
    .await;
    let error = failure(&endpoint).await;
    assert!(error.contains("99") && error.contains("upgrade"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusal_is_reported_immediately() {
    let endpoint = server(async |mut raw: Raw| {
        let (code, text) = (RefuseCode::Denied, "you are not on the list".into());
        raw.say(Body::Refuse { code, text }).await;
        raw
    })
    .await;
    let client = Client::builder()
        .endpoint(&endpoint)
        .connect_timeout(2 * TIMEOUT);
    let refused = within("an error", client.connect()).await;
    let Err(ConnectError::Refused { code, text, .. }) = refused else {
        panic!("not refused: {refused:?}");
    };
    assert_eq!(
        (code, &*text),
        (RefuseCode::Denied, "you are not on the list")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn next_endpoint_is_tried_after_a_refusal() {
    let unwilling = server(async |mut raw: Raw| {
        let (code, text) = (RefuseCode::Stopping, "not here".into());
        raw.say(Body::Refuse { code, text }).await;
        raw
    })
    .await;
    let good = rm_test_support::net::Cluster::with_lease(LEASE).await;
    let both = Client::builder().endpoint(&unwilling);
    let both = both.endpoint(&good.endpoint).connect_timeout(TIMEOUT);
    let client = both.connect().await.expect("the second endpoint works");
    drop(client.rw_lock("x").write().await.expect("granted"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_short_and_too_long_leases_are_rejected() {
    for (lease, what) in [(1_000, "too short"), (86_400_000_000_000, "too long")] {
        let endpoint = server(move |mut raw: Raw| async move {
            raw.say(welcome(Duration::from_nanos(lease))).await;
            raw
        })
        .await;
        let error = failure(&endpoint).await;
        assert!(error.contains(what), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connecting_to_an_unresponsive_server_times_out() {
    let endpoint = server(async |raw: Raw| raw).await;
    let error = failure(&endpoint).await;
    assert!(error.contains("no server answers"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connecting_times_out_if_no_renewal_is_answered_despite_a_long_lease() {
    let endpoint = server(async |mut raw: Raw| {
        raw.say(welcome(Duration::from_secs(3_600))).await;
        raw
    })
    .await;
    let client = Client::builder()
        .endpoint(&endpoint)
        .connect_timeout(Duration::from_secs(5));
    let error = text(within("an error", client.connect()).await);
    assert!(error.contains("did not answer in time"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn next_endpoint_is_tried_if_no_renewal_is_answered() {
    let mute = server(async |mut raw: Raw| {
        raw.say(welcome(Duration::from_secs(3_600))).await;
        raw
    })
    .await;
    let good = rm_test_support::net::Cluster::with_lease(LEASE).await;
    let client = Client::builder().endpoint(&mute).endpoint(&good.endpoint);
    let client = client.connect_timeout(Duration::from_secs(20));
    let client = client.connect().await;
    let client = client.expect("the second endpoint works");
    drop(client.rw_lock("x").write().await.expect("granted"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grant_above_the_capital_is_rejected() {
    let endpoint = server(async |mut raw: Raw| {
        let want = wanted(&mut raw).await;
        let more = credit(u64::MAX, 7);
        raw.items(1, vec![item(b"x", grant(&want, more, 2, 100))])
            .await;
        raw
    })
    .await;
    let client = Client::connect(&endpoint).await.expect("connected");
    let lock = client.rw_lock("x");
    let timeout = Duration::from_secs(1);
    lock.read().timeout(timeout).await.expect_err("no credit");
    assert_no_panics();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn maximum_fencing_counter_is_handled_safely() {
    let endpoint = server(async |mut raw: Raw| {
        let want = wanted(&mut raw).await;
        let message = grant(&want, all(), u64::MAX, u64::MAX);
        raw.items(1, vec![item(b"x", message)]).await;
        raw
    })
    .await;
    let client = Client::connect(&endpoint).await.expect("connected");
    let lock = client.rw_lock("x");
    let timeout = Duration::from_millis(500);
    // The server sent the maximum fencing counter, so no fencing token is left for a writer.
    lock.write()
        .timeout(timeout)
        .await
        .expect_err("no token is left");
    let guard = lock.read().await.expect("a reader needs no new token");
    assert!(guard.is_valid());
    assert_no_panics();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guard_stays_valid_until_its_deadline_after_a_protocol_violation() {
    let endpoint = server(async |mut raw: Raw| {
        let want = wanted(&mut raw).await;
        let message = grant(&want, all(), 2, 100);
        raw.items(1, vec![item(b"x", message)]).await;
        raw.bytes(&[0; 64]).await;
        raw
    })
    .await;
    let client = Client::connect(&endpoint).await.expect("connected");
    let lock = client.rw_lock("x");
    let guard = lock.write().await.expect("granted");
    until("the connection is closed", || !client.is_connected()).await;
    assert!(guard.is_valid(), "the lease should still be valid");
    within("the guard is lost", guard.lost()).await;
    assert!(!guard.is_valid());
    assert_no_panics();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_that_keeps_sending_does_not_delay_the_loss_notification() {
    count_panics();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let endpoint = listener.local_addr().expect("bound").to_string();
    let (held, is_held) = tokio::sync::oneshot::channel();
    tokio::spawn(async move {
        let mut raw = Raw::over(listener.accept().await.expect("accepted").0);
        let want = wanted(&mut raw).await;
        let granted = item(b"x", grant(&want, all(), 2, 100));
        raw.items(1, vec![granted]).await;
        is_held.await.expect("the client holds the lock");
        // The client sends its final message and then reads until the server closes the connection.
        while raw.stream.write_all(b"garbage!").await.is_ok() {
            tokio::time::sleep(LEASE / 20).await;
        }
    });
    let client = Client::connect(&endpoint).await.expect("connected");
    let guard = client.rw_lock("x").write_owned().await.expect("granted");
    held.send(()).expect("the server waits");
    let reason = tokio::time::timeout(LEASE * 3, guard.lost()).await;
    assert_eq!(reason, Ok(rm_rwlock::LostReason::LeaseExpired));
}
