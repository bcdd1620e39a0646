//! Tests that written values reach the server, for each way in which the writer can exit.
//!
//! After a writer exits cleanly, the server must have every value that it wrote, and none may be
//! marked as possibly stale.

use std::time::Duration;

use rm_net::{Client, ClientBuilder, Node};
use rm_test_support::net::process::{self, Process};
use rm_test_support::net::{
    Cluster, POLL_INTERVAL, assert_no_panics, connect_with, long_cache, until, within,
};
use rm_test_support::proxy::{Cable, Proxy};
use tokio::task::JoinSet;

/// A lease that outlasts every test, so that no credit is reclaimed through lease expiry.
const LONG: Duration = Duration::from_secs(600);
/// How many values the tests write. The second count is far more than can be in flight at one time.
const COUNTS: [usize; 2] = [200, 20_000];

/// Writes a distinct value to each of `count` locks.
async fn write(client: &Client, count: usize) {
    process::write_values(client, count).await;
}

/// Returns the number of written values that the server has and does not mark as possibly stale.
async fn sure(server: &Node, count: usize) -> usize {
    let mut reads = JoinSet::new();
    for n in 0..count {
        let lock = server.rw_lock(format!("v/{n}"));
        reads.spawn(async move {
            let guard = lock.read().await.expect("granted");
            let value = guard.value().expect("the lock is held");
            value
                .is_some_and(|value| !value.may_be_stale() && *value.bytes == *process::value_of(n))
        });
    }
    let read = tokio::time::timeout(process::MANY, reads.join_all()).await;
    let read = read.expect("the server acquires all locks");
    read.into_iter().filter(|is_sure| *is_sure).count()
}

async fn no_session_is_left(server: &Node) {
    let is_left = async {
        while server.status().sessions > 0 {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let gone = tokio::time::timeout(process::MANY, is_left).await;
    gone.expect("all clients disconnect");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_survive_closing_the_client() {
    for count in COUNTS {
        let cluster = Cluster::start().await;
        let client = cluster.client_with("writer", long_cache).await;
        write(&client, count).await;
        client.close().await;
        assert_eq!(sure(&cluster.server, count).await, count);
    }
    assert_no_panics();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_survive_dropping_the_client() {
    for count in COUNTS {
        let cluster = Cluster::start().await;
        let client = cluster.client_with("writer", long_cache).await;
        write(&client, count).await;
        drop(client);
        no_session_is_left(&cluster.server).await;
        assert_eq!(sure(&cluster.server, count).await, count);
    }
    assert_no_panics();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_survive_a_graceful_client_shutdown() {
    for count in COUNTS {
        let cluster = Cluster::start().await;
        let client = cluster.client_with("writer", long_cache).await;
        write(&client, count).await;
        assert!(client.shut_down_gracefully(LONG).await.is_complete);
        assert_eq!(sure(&cluster.server, count).await, count);
    }
    assert_no_panics();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_survive_stopping_a_relay() {
    for count in COUNTS {
        let cluster = Cluster::start().await;
        let relay = Node::builder()
            .name("relay")
            .listen("127.0.0.1:0")
            .creditor(&cluster.endpoint)
            .lease(LONG);
        let relay = relay.start().await.expect("started");
        until("the relay is connected", || relay.is_connected()).await;
        let below = relay
            .local_addr()
            .expect("the relay is listening")
            .to_string();
        let client = connect_with(&below, "writer", long_cache).await;
        write(&client, count).await;
        client.close().await;
        no_session_is_left(&relay).await;
        relay.stop().await;
        no_session_is_left(&cluster.server).await;
        assert_eq!(sure(&cluster.server, count).await, count);
    }
    assert_no_panics();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_survive_a_runtime_that_shuts_down_before_its_client() {
    let cluster = Cluster::start().await;
    let count = COUNTS[0];
    let endpoint = cluster.endpoint.clone();
    let ended = tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let client = runtime.block_on(async {
            let client = connect_with(&endpoint, "client", ClientBuilder::without_thread).await;
            write(&client, count).await;
            client
        });
        drop(runtime);
        client
    });
    let client = within("the runtime has ended", ended).await;
    no_session_is_left(&cluster.server).await;
    assert_eq!(sure(&cluster.server, count).await, count);
    drop(client);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_survive_process_exit() {
    // If the client is dropped without being closed, the process exits without waiting for the
    // client to finish sending. Only data that fits in the socket buffers then reaches the server.
    for (count, closes) in [(COUNTS[0], false), (COUNTS[0], true), (COUNTS[1], true)] {
        let cluster = Cluster::start().await;
        let mut writer = Process::writer(&cluster.endpoint, count, closes);
        writer.ended_within(process::MANY).await;
        no_session_is_left(&cluster.server).await;
        assert_eq!(sure(&cluster.server, count).await, count);
    }
    assert_no_panics();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn process_that_exits_right_after_its_last_use_leaves_no_lock_behind() {
    let cluster = Cluster::start().await;
    for _ in 0..50 {
        let mut passer_by = Process::passer_by(&cluster.endpoint);
        passer_by.ended_within(process::MANY).await;
        no_session_is_left(&cluster.server).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_survive_closing_the_client_while_disconnected() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let client = connect_with(&proxy.endpoint, "writer", long_cache).await;
    let count = COUNTS[0];
    write(&client, count).await;
    proxy.set(Cable::Cut);
    until("the client detects the disconnect", || {
        !client.is_connected()
    })
    .await;
    let repair = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        proxy.set(Cable::Good);
    };
    tokio::join!(client.close(), repair);
    no_session_is_left(&cluster.server).await;
    assert_eq!(sure(&cluster.server, count).await, count);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_survive_closing_the_client_while_the_link_is_stalled() {
    // Enough values to overflow the socket buffers, but fewer than the maximum that the client
    // sends when it disconnects.
    const COUNT: usize = 270;
    let value = |n: usize| vec![n as u8; 60_000];
    let cluster = Cluster::with(|builder| builder.value_bytes_max(60_000)).await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let client = Client::builder().name("writer").endpoint(&proxy.endpoint);
    let client = client.value_bytes_max(60_000).connect().await;
    let client = client.expect("connected");
    for n in 0..COUNT {
        let guard = client.rw_lock(format!("v/{n}")).write_owned().await;
        let guard = guard.expect("granted");
        guard.set_value(value(n)).expect("the lock is held");
    }
    proxy.set(Cable::Held);
    let pause = async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        proxy.set(Cable::Good);
    };
    tokio::join!(client.close(), pause);
    no_session_is_left(&cluster.server).await;
    let mut sure = 0;
    for n in 0..COUNT {
        let lock = cluster.server.rw_lock(format!("v/{n}"));
        let guard = lock.read().await.expect("granted");
        let found = guard.value().expect("the lock is held");
        let is_sure = found.is_some_and(|found| !found.may_be_stale() && *found.bytes == *value(n));
        sure += usize::from(is_sure);
    }
    assert_eq!(sure, COUNT);
}
