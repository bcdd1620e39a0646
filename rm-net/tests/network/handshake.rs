//! Tests of the renewal and the requests that a client sends with its hello.

use std::sync::Arc;
use std::time::Duration;

use rm_core::id::ResourceKey;
use rm_core::message::Message;
use rm_core::view::{Member, MemberState, View};
use rm_net::{Client, ClientBuilder, Node};
use rm_protocol::session::packet::{Body, Hello, RefuseCode, Release};
use rm_test_support::net::{Cluster, RW, Raw, all, grant, hello, item, until, welcome, within};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

const LEASE: Duration = Duration::from_secs(600);

/// Starts connecting a client, and returns the other end of its connection.
async fn intercept(builder: ClientBuilder) -> (JoinHandle<Client>, Raw) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let builder = builder.endpoint(listener.local_addr().expect("bound").to_string());
    let client = tokio::spawn(async { builder.connect().await.expect("connected") });
    (
        client,
        Raw::over(listener.accept().await.expect("accepted").0),
    )
}

/// Acquires a prefetched lock over a link that passes only the client's first packet.
async fn assert_one_packet_suffices(endpoint: &str) {
    let (client, mut near) = intercept(Client::builder().prefetch_write("x")).await;
    let mut far = Raw::connect(endpoint).await;
    far.say(near.hear().await.expect("a hello")).await;
    tokio::spawn(async move { tokio::io::copy(&mut far.stream, &mut near.stream).await });
    let lock = client.await.expect("no panic").rw_lock("x");
    assert!(
        within("the grant", lock.write().into_future())
            .await
            .is_ok_and(|it| it.is_valid())
    );
}

#[tokio::test]
async fn server_grants_a_prefetched_lock_in_one_round_trip() {
    let cluster = Cluster::start().await;
    assert_one_packet_suffices(&cluster.endpoint).await;
}

#[tokio::test]
async fn relay_grants_a_prefetched_lock_in_one_round_trip() {
    let cluster = Cluster::start().await;
    let relay = Node::builder().name("relay").listen("127.0.0.1:0");
    let relay = relay
        .creditor(&cluster.endpoint)
        .start()
        .await
        .expect("started");
    drop(relay.rw_lock("other").write().await.expect("free"));
    assert_one_packet_suffices(&relay.local_addr().expect("it listens").to_string()).await;
}

#[tokio::test]
async fn client_and_server_state_their_release() {
    let cluster = Cluster::start().await;
    let (_client, mut near) = intercept(Client::builder()).await;
    let hello = near.hear().await.expect("a hello");
    assert!(matches!(&hello, Body::Hello(it) if it.release == Release::CURRENT));

    let mut far = Raw::connect(&cluster.endpoint).await;
    far.say(hello).await;
    let release = far.hear_until("the welcome", |body| match body {
        Body::Welcome(welcome) => Some(welcome.release),
        _ => None,
    });
    assert_eq!(release.await, Release::CURRENT);
}

#[tokio::test]
async fn older_client_is_refused_with_the_upgrade_step() {
    let cluster = Cluster::start().await;
    let mut client = Raw::connect(&cluster.endpoint).await;
    let hello = Hello {
        release: Release::default(),
        ..hello(b"old")
    };
    client.say(Body::Hello(hello)).await;

    let (code, text) = client.refusal().await;
    assert_eq!(code, RefuseCode::Version);
    assert!(text.contains("upgrade it to 0.2.0"), "{text}");
}

#[tokio::test]
async fn server_that_ignores_early_data_receives_it_again() {
    let (client, mut server) = intercept(Client::builder().prefetch_write("x")).await;
    server.hear().await.expect("a hello");
    server.say(welcome(LEASE)).await;
    let Some(Body::Renew { sent, .. }) = server.hear().await else {
        panic!("a renewal must follow the welcome");
    };
    server
        .say(Body::RenewAck {
            sent,
            length: LEASE,
        })
        .await;
    let granted = server.hear_item("the request", |message| match message {
        Message::Want(want) => Some(grant(want, all(), 2, 1_000)),
        _ => None,
    });
    let granted = granted.await;
    server.items(1, vec![item(b"x", granted)]).await;
    let lock = client.await.expect("no panic").rw_lock("x");
    until("the credit is cached", || lock.try_write_cached().is_some()).await;
}

/// Starts a client of two members, which prefetches a lock of the second member. Returns `true` if
/// the prefetch arrives on a connection that the client opened before it had a view.
async fn prefetches_at_root_over_early_connection() -> bool {
    let root = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let first = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let member = |name: &[u8], reg, listener: &TcpListener| Member {
        name: name.to_vec(),
        reg,
        address: listener.local_addr().expect("bound").to_string(),
        state: MemberState::Full,
        weight: 1,
    };
    let members = vec![member(b"false", 1, &first), member(b"root", 2, &root)];
    let addresses = members.iter().map(|member| &member.address);
    let builder = addresses.fold(Client::builder(), ClientBuilder::endpoint);

    let view = View::new(1, LEASE, members).expect("a valid view");
    let mut keys = (1..=u8::MAX).map(|byte| ResourceKey::new(&[byte]).expect("a name"));
    let key = keys.find(|key| view.root(RW, key).is_some_and(|member| member.reg == 2));
    let key = key.expect("the second member is the root of some lock");
    let client = tokio::spawn(builder.prefetch_write(key.as_bytes()).connect());

    let mut early = Raw::over(root.accept().await.expect("accepted").0);
    let mut server = Raw::over(first.accept().await.expect("accepted").0);
    server.hear().await.expect("a hello");
    server.say(welcome(LEASE)).await;
    server.say(Body::View(Arc::new(view))).await;

    let heard = early.hear().await;
    client.abort();
    let Some(Body::Hello(hello)) = heard else {
        return false;
    };
    let early_data = hello.options.early;
    early_data.is_some_and(|data| data.items.iter().any(|item| item.key == key))
}

#[tokio::test]
async fn prefetch_reaches_its_root_over_an_early_connection() {
    // On a busy machine, an early connection may expire before it is used.
    let attempts = async { while !prefetches_at_root_over_early_connection().await {} };
    within("the root receives the prefetch", attempts).await;
}

#[tokio::test]
async fn new_relay_with_a_client_skips_silent_endpoints() {
    let cluster = Cluster::start().await;
    let silent = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let silent = silent.local_addr().expect("bound").to_string();

    // Trying these endpoints in turn would take longer than the test waits.
    let relay = Node::builder().name("relay").listen("127.0.0.1:0");
    let relay = (0..72).fold(relay, |relay, _| relay.creditor(&silent));
    let relay = relay.creditor(&cluster.endpoint).start().await;
    let relay = relay.expect("started");

    let mut client = Raw::connect(&relay.addresses()[0].to_string()).await;
    client.say(Body::Hello(hello(b"web-1"))).await;
    until("the relay has connected", || relay.is_connected()).await;
}

#[tokio::test]
async fn prefetch_of_a_held_lock_leaves_no_waiter() {
    let cluster = Cluster::start().await;
    let holder = cluster.client("holder").await;
    let _guard = holder.rw_lock("x").write_owned().await.expect("free");
    let builder = Client::builder().endpoint(&cluster.endpoint);
    let client = builder
        .prefetch_write("x")
        .connect()
        .await
        .expect("connected");
    assert!(client.rw_lock("x").try_write().await.is_err());
    assert_eq!(cluster.server.domain().totals().waiting, 0);
}

#[tokio::test]
async fn client_that_gives_up_withdraws_its_prefetch() {
    let cluster = Cluster::start().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let builder = Client::builder().endpoint(listener.local_addr().expect("bound").to_string());
    let builder = builder.connect_timeout(Duration::from_secs(2));
    let client = tokio::spawn(builder.prefetch_write("x").connect());

    // TCP sends nothing after a hello that is never acknowledged.
    let mut near = Raw::over(listener.accept().await.expect("accepted").0);
    let mut far = Raw::connect(&cluster.endpoint).await;
    far.say(near.hear().await.expect("a hello")).await;
    let has_loans = |count| move |server: &Node| server.totals().loans == count;
    cluster.until("the credit is lent", has_loans(1)).await;
    assert!(client.await.expect("no panic").is_err());

    let accepted = within("a second connection", listener.accept()).await;
    let mut near = accepted.expect("accepted").0;
    let mut far = Raw::connect(&cluster.endpoint).await;
    let copied = tokio::io::copy(&mut near, &mut far.stream).await;
    copied.expect("copied");
    cluster.until("the credit is reclaimed", has_loans(0)).await;
}

#[tokio::test]
async fn longest_names_do_not_overflow_the_hello() {
    let cluster = Cluster::start().await;
    let builder = Client::builder()
        .endpoint(&cluster.endpoint)
        .name("n".repeat(255));
    let builder = (0..20).fold(builder, |builder, n| builder.prefetch_read([n; 255]));
    let _client = builder.connect().await.expect("connected");
    cluster
        .until("eight loans", |server| server.domain().totals().loans == 8)
        .await;
}

#[tokio::test]
async fn timestamp_far_ahead_does_not_keep_a_client_from_reconnecting() {
    let cluster = Cluster::start().await;
    let mut reg = 0;
    for (session, lead) in [(1, 0), (2, 7 * 24 * 3_600 * 1_000_000_000)] {
        let mut client = Raw::connect(&cluster.endpoint).await;
        client.stamp.0 += lead;
        let hello = hello(b"web-1");
        client
            .say(Body::Hello(Hello {
                session,
                reg,
                ..hello
            }))
            .await;
        match client.hear().await {
            Some(Body::Welcome(welcome)) => reg = welcome.reg,
            other => panic!("session {session}: {other:?}"),
        }
    }
}
