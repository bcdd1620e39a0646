//! Tests of sessions that outlive their connections: brief link failures, middleboxes that drop
//! connection state, and peers that abuse session resumption. No lock may be lost, and no credit
//! may be lost or duplicated.

use std::future::IntoFuture as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use rm_core::message::Message;
use rm_net::Client;
use rm_protocol::session::packet::{Body, Hello};
use rm_rwlock::RwLock;
use rm_test_support::net::{
    Cluster, POLL_INTERVAL, Raw, all, assert_no_panics, background_reads, connect, connect_with,
    defaults, hello, item, long_cache, now, until, want, within,
};
use rm_test_support::proxy::{Cable, Proxy};

const SHORT: Duration = Duration::from_secs(2);

/// Breaks the link, and restores it once the client has noticed.
async fn break_off(proxy: &Proxy, client: &Client) {
    proxy.set(Cable::Cut);
    until("the client detects the disconnect", || {
        !client.is_connected()
    })
    .await;
    proxy.set(Cable::Good);
    until("the client reconnects", || client.is_connected()).await;
}

/// The current use of a lock, as recorded by its holders.
#[derive(Default)]
struct Usage {
    /// The number of readers. A writer counts as -1,000.
    holders: AtomicI64,
    fence: AtomicU64,
}

impl Usage {
    /// Takes read and write locks until `is_over` is set. Returns the number of acquisitions.
    async fn work(self: Arc<Self>, lock: RwLock, is_over: Arc<AtomicBool>) -> u64 {
        let mut turns = 0;
        while !is_over.load(Ordering::SeqCst) {
            turns += 1;
            if turns % 3 == 0 {
                let guard = lock.write().await.expect("granted");
                let before = self.holders.fetch_sub(1_000, Ordering::SeqCst);
                assert_eq!(before, 0, "a writer must be exclusive");
                let former = self.fence.swap(guard.fence(), Ordering::SeqCst);
                assert!(guard.fence() > former, "fencing tokens must increase");
                tokio::task::yield_now().await;
                assert!(guard.is_valid(), "a hold was lost");
                self.holders.fetch_add(1_000, Ordering::SeqCst);
            } else {
                let guard = lock.read().await.expect("granted");
                let before = self.holders.fetch_add(1, Ordering::SeqCst);
                assert!(before >= 0, "a reader overlaps with a writer");
                tokio::task::yield_now().await;
                assert!(guard.is_valid(), "a hold was lost");
                self.holders.fetch_sub(1, Ordering::SeqCst);
            }
        }
        turns
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_hello_costs_no_lock() {
    let cluster = Cluster::with(|node| node.hello_timeout(Duration::from_secs(1))).await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let client = connect(&proxy.endpoint, "late").await;
    let guard = client.rw_lock("x").write_owned().await.expect("free");

    // The server gives up on the first attempts to resume the session.
    proxy.set(Cable::Cut);
    until("the client disconnects", || !client.is_connected()).await;
    proxy.set(Cable::Mute);
    until("the client retries", || proxy.connections() > 4).await;

    proxy.set(Cable::Good);
    until("the client reconnects", || client.is_connected()).await;
    assert_eq!(guard.release().await, Ok(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn link_failures_under_load_lose_no_lock_and_no_credit() {
    let cluster = Cluster::start().await;
    let mut clients = Vec::new();
    let read_paths = [defaults, background_reads, defaults];
    for (name, read_path) in ["a", "b", "c"].into_iter().zip(read_paths) {
        let proxy = Proxy::to(&cluster.endpoint).await;
        let client = connect_with(&proxy.endpoint, name, |builder| {
            long_cache(read_path(builder))
        })
        .await;
        clients.push((proxy, client));
    }
    let mut guards = Vec::new();
    let (mut tasks, is_over) = (Vec::new(), Arc::<AtomicBool>::default());
    let locks = 3;
    for n in 0..locks {
        let usage = Arc::new(Usage::default());
        for (_, client) in &clients {
            let lock = client.rw_lock(format!("shared/{n}"));
            let work = Arc::clone(&usage).work(lock, Arc::clone(&is_over));
            tasks.push(tokio::spawn(work));
        }
    }
    for (_, client) in &clients {
        let own = client.rw_lock(format!("own/{}", client.name()));
        guards.push(own.write_owned().await.expect("free"));
    }
    let rounds = 15;
    for _ in 0..rounds {
        for (proxy, client) in &clients {
            break_off(proxy, client).await;
        }
    }
    is_over.store(true, Ordering::SeqCst);
    for task in tasks {
        let turns = within("all requests are granted", task).await;
        assert!(turns.expect("no violation") > 0);
    }
    assert!(
        guards.iter().all(|guard| guard.is_valid()),
        "a lock was lost"
    );
    drop(guards);
    // All loans come back without any lease expiring, which shows that no credit was lost or
    // duplicated in transit.
    for (proxy, client) in &clients {
        // Each break causes one reconnect, plus one connection to request a view if reconnecting
        // takes a while.
        assert!((1 + rounds..=1 + 2 * rounds).contains(&proxy.connections()));
        for n in 0..locks {
            let lock = client.rw_lock(format!("shared/{n}"));
            lock.resource().expect("a name").return_spare();
        }
        let own = client.rw_lock(format!("own/{}", client.name()));
        own.resource().expect("a name").return_spare();
    }
    cluster
        .until("all credit is returned", |server| {
            server.totals().loans == 0
        })
        .await;
    let sessions = cluster.server.status().sessions;
    assert_eq!(
        sessions, 3,
        "each client should still have its original session"
    );
    for (_, client) in &clients {
        client.close().await;
    }
    cluster.assert_nothing_is_left().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_and_releases_made_while_disconnected_are_sent_after_reconnect() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let a = connect(&proxy.endpoint, "a").await;
    let b = cluster.client("b").await;
    let guard = a.rw_lock("x").write_owned().await.expect("free");
    let theirs = tokio::spawn(b.rw_lock("x").write_owned().into_future());
    cluster
        .until("the request waits", |server| server.totals().waiting == 1)
        .await;
    proxy.set(Cable::Cut);
    until("the client detects the disconnect", || !a.is_connected()).await;
    drop(guard);
    let ours = tokio::spawn(a.rw_lock("y").write_owned().into_future());
    let cancelled = a.rw_lock("z");
    let short = Duration::from_millis(20);
    cancelled.write().timeout(short).await.expect_err("cut off");
    proxy.set(Cable::Good);
    let theirs = within("b gets the released lock", theirs)
        .await
        .expect("no panic");
    assert!(theirs.expect("granted").is_valid());
    let ours = within("a gets the requested lock", ours)
        .await
        .expect("no panic");
    assert!(ours.expect("granted").is_valid());
    // No credit is reserved for the request that timed out.
    let lock = b.rw_lock("z");
    let free = within("the lock is free", lock.write().into_future()).await;
    drop(free.expect("granted"));
    assert_no_panics();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_holder_keeps_its_lock_despite_many_recalls() {
    let cluster = Cluster::with(|builder| builder.window_items(256)).await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let a = connect(&proxy.endpoint, "a").await;
    let b = cluster.client("b").await;
    let guard = a.rw_lock("x").write_owned().await.expect("free");
    proxy.set(Cable::Held);
    // Each request makes the server send the holder two updates to its recall, one when the request
    // arrives and one when it is withdrawn.
    let lock = b.rw_lock("x");
    for _ in 0..300 {
        let short = Duration::from_millis(1);
        lock.write()
            .timeout(short)
            .await
            .expect_err("the lock is held");
    }
    proxy.set(Cable::Good);
    let last = tokio::spawn(b.rw_lock("x").write_owned().into_future());
    let told = within("the latest recall arrives", guard.wanted()).await;
    told.expect("the lock is held");
    assert!(guard.is_valid());
    drop(guard);
    let last = within("the lock is granted", last).await.expect("no panic");
    assert!(last.expect("granted").is_valid());
    assert_eq!(
        proxy.connections(),
        1,
        "the original connection should still be open"
    );
    assert_no_panics();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_without_holds_fails_over_to_another_server() {
    let (first, second) = (Cluster::start().await, Cluster::start().await);
    let proxy = Proxy::to(&first.endpoint).await;
    // A client refuses two standalone servers that respond at the same time.
    let standby = Proxy::to(&second.endpoint).await;
    standby.set(Cable::Cut);
    let client = Client::builder()
        .endpoint(&proxy.endpoint)
        .endpoint(&standby.endpoint);
    let client = client.connect().await.expect("connected");
    drop(client.rw_lock("x").write().await.expect("free"));
    proxy.set(Cable::Cut);
    standby.set(Cable::Good);
    second
        .until("the client connects to the second server", |server| {
            server.status().sessions == 1
        })
        .await;
    let lock = client.rw_lock("x");
    let granted = within("the lock is granted", lock.write().into_future()).await;
    drop(granted.expect("granted"));
    assert_no_panics();
}

/// Tests in which the test acts as the debtor by sending raw protocol messages.
mod hostile {
    use super::*;

    /// Opens a session that borrows all credit of `x`. Returns the connection and the hello message
    /// that resumes the session.
    async fn lent(cluster: &Cluster) -> (Raw, Hello) {
        let mut again = hello(b"by hand");
        let mut raw = cluster.raw().await;
        raw.say(Body::Hello(again.clone())).await;
        let Some(Body::Welcome(welcome)) = raw.hear().await else {
            panic!("expected a welcome");
        };
        again.reg = welcome.reg;
        raw.say(Body::Renew { sent: 1, heard: 0 }).await;
        raw.items(1, vec![item(b"x", want(1, all()))]).await;
        raw.hear_item("a grant", |message| {
            matches!(message, Message::Grant(_)).then_some(())
        })
        .await;
        (raw, again)
    }

    async fn first_answer(cluster: &Cluster, hello: &Hello) -> Option<Body> {
        let mut raw = cluster.raw().await;
        raw.say(Body::Hello(hello.clone())).await;
        raw.hear().await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn new_connection_replaces_the_old_and_receives_unacknowledged_items() {
        let cluster = Cluster::start().await;
        let (mut former, again) = lent(&cluster).await;
        let mut later = cluster.raw().await;
        later.say(Body::Hello(again.clone())).await;
        let welcome = later.hear().await;
        let Some(Body::Welcome(welcome)) = welcome else {
            panic!("expected a welcome: {welcome:?}");
        };
        assert_eq!(welcome.next_expected, 2);
        former.end().await;
        later
            .hear_item("the grant again", |message| {
                matches!(message, Message::Grant(_)).then_some(())
            })
            .await;
        let reason = "done".into();
        later
            .say(Body::Bye {
                reason,
                is_final: false,
            })
            .await;
        cluster.assert_nothing_is_left().await;
    }

    mod timed {
        use super::*;

        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn mismatched_hello_does_not_end_the_session() {
            let cluster = Cluster::with_lease(SHORT).await;
            let (mut raw, good) = lent(&cluster).await;
            let (mut beyond, mut boot, mut older) = (good.clone(), good.clone(), good.clone());
            beyond.next_expected = u64::MAX;
            // Build a hello message from a different process, with a ticket (proof of identity)
            // that is valid for that process.
            let another = hello(b"by hand");
            (boot.boot, boot.ticket) = (another.boot, another.ticket);
            boot.next_expected = 2;
            older.session += 1;
            older.next_expected = 2;
            for bad in [beyond, boot, older] {
                let answer = first_answer(&cluster, &bad).await;
                assert!(matches!(answer, Some(Body::Gone { .. })), "{answer:?}");
            }
            // The rejected attempts to resume the session have not displaced its original
            // connection.
            raw.say(Body::Renew { sent: 2, heard: 1 }).await;
            raw.hear_until("an answer", |body| match body {
                Body::RenewAck { sent: 2, .. } => Some(()),
                _ => None,
            })
            .await;
            drop(raw);
            cluster.assert_nothing_is_left().await;
        }

        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn protocol_violator_cannot_resume_and_its_lease_is_waited_out() {
            let cluster = Cluster::with_lease(SHORT).await;
            let (mut raw, good) = lent(&cluster).await;
            raw.items(9, vec![item(b"x", want(2, all()))]).await;
            raw.refusal().await;
            let answer = first_answer(&cluster, &good).await;
            assert!(matches!(answer, Some(Body::Gone { .. })), "{answer:?}");
            assert_eq!(cluster.server.status().sessions, 1);
            cluster.assert_nothing_is_left().await;
        }

        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn constant_reconnects_neither_disturb_others_nor_renew_the_lease() {
            rm_test_support::net::undisturbed(async |cluster| {
                let (raw, again) = lent(cluster).await;
                let other = cluster.client("other").await;
                let lock = other.rw_lock("x");
                let next = tokio::spawn(lock.write_owned().into_future());
                // Reconnect as fast as possible, for longer than the lease.
                let mut open = vec![raw];
                let mut times = 0;
                while !next.is_finished() {
                    let mut raw = cluster.raw().await;
                    raw.say(Body::Hello(again.clone())).await;
                    open.push(raw);
                    times += 1;
                    if open.len() > 64 {
                        open.clear();
                    }
                }
                assert!(times > 100, "{times}");
                let guard = within("the lock is free after the lease", next).await;
                assert!(guard.expect("no panic").expect("granted").is_valid());
                drop(open);
                other.close().await;
            })
            .await;
        }
    }
}

mod timed {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn connection_dropped_by_a_middlebox_is_replaced_before_the_lease_expires() {
        let cluster = Cluster::with_lease(SHORT).await;
        let proxy = Proxy::to(&cluster.endpoint).await;
        let client = connect(&proxy.endpoint, "a").await;
        let guard = client.rw_lock("x").write_owned().await.expect("free");
        proxy.forget();
        let later = now().after(SHORT * 2);
        until("two leases have passed", || now() >= later).await;
        assert!(guard.is_valid());
        assert!((2..=3).contains(&proxy.connections()));
        assert_no_panics();
    }

    /// The server has lost its state. The client asks to resume its session, and the server answers
    /// that the session is unknown.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn holder_keeps_its_lock_until_the_deadline_if_server_forgot_the_session() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
            .await
            .expect("a port");
        let endpoint = listener.local_addr().expect("bound").to_string();
        let server = tokio::spawn(async move {
            let accept = async || Raw::over(listener.accept().await.expect("accepted").0);
            let mut raw = accept().await;
            raw.hear().await;
            raw.say(rm_test_support::net::welcome(SHORT)).await;
            let mut granted = false;
            while !granted {
                match raw.hear().await.expect("a want") {
                    Body::Renew { sent, .. } => {
                        let length = SHORT;
                        raw.say(Body::RenewAck { sent, length }).await;
                    }
                    Body::Data { items, .. } => {
                        if let Some(Message::Want(want)) = items.first().map(|item| &item.message) {
                            let grant = rm_test_support::net::grant(want, all(), 2, 100);
                            raw.items(1, vec![item(b"x", grant)]).await;
                            granted = true;
                        }
                    }
                    _ => {}
                }
            }
            // Wait until the client has received the grant.
            raw.hear_until("an acknowledgement", |body| match body {
                Body::Data { ack: 1, .. } => Some(()),
                _ => None,
            })
            .await;
            drop(raw);
            // The client asks again while it holds the lock, and then opens a new session.
            let mut first = None;
            loop {
                let mut raw = accept().await;
                let Some(Body::Hello(next)) = raw.hear().await else {
                    // The client gave up during this attempt.
                    continue;
                };
                let hello = first.get_or_insert_with(|| next.clone());
                if next.session != hello.session {
                    break (hello.clone(), next);
                }
                let reason = "a new life".into();
                raw.say(Body::Gone { reason }).await;
                raw.end().await;
            }
        });
        let client = connect(&endpoint, "client").await;
        let lock = client.rw_lock("x");
        let guard = lock.write().await.expect("granted");
        let mut last_valid = now();
        let started = last_valid;
        while guard.is_valid() {
            last_valid = now();
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        assert!(last_valid.since(started) > SHORT / 2, "lost too early");
        let (again, next) = within("the next session", server).await.expect("no panic");
        assert_eq!((again.session, again.reg, again.next_expected), (1, 1, 2));
        assert_eq!((next.session, next.reg, next.next_expected), (2, 0, 1));
        assert_no_panics();
    }
}
