//! Tests of leases under real faults: broken links, and paused or killed processes.
//!
//! Times are compared on the lease clock, which all processes on a machine share. The invariant is
//! that no client gets a lock while another client still considers it valid.

use std::future::IntoFuture as _;
use std::time::Duration;

use rm_core::credit::Classes;
use rm_core::id::LoanId;
use rm_core::lease::LeaseTerms;
use rm_core::message::{Claim, Message, Unclaimed};
use rm_core::time::Time;
use rm_net::{ClientBuilder, Node};
use rm_protocol::session::packet::Body;
use rm_rwlock::{LostReason, OwnedWriteGuard};
use rm_test_support::net::process::Process;
use rm_test_support::net::{
    Cluster, POLL_INTERVAL, Raw, SHORT_LEASE, assert_no_panics, background_reads, connect,
    connect_with, credit, defaults, hello, item, now, short_lease, until, within,
};
use rm_test_support::proxy::{Cable, Proxy};

use crate::failover::{granted, next, write};

/// A lease that exceeds every timeout, so a request that succeeds did not wait for its expiry.
const LONG: Duration = Duration::from_secs(600);

/// Timestamps recorded while a guard was being watched for its loss.
struct Loss {
    /// The latest deadline that the guard reported.
    deadline: Time,
    /// The last time at which the guard was observed to be valid.
    last_valid: Time,
}

/// Polls a guard until it is lost.
async fn watch(guard: &OwnedWriteGuard) -> Loss {
    let mut loss = Loss {
        deadline: Time::ZERO,
        last_valid: Time::ZERO,
    };
    let lost = async {
        loop {
            // Read the clock before checking the guard, so that the guard was certainly valid at
            // that time.
            let at = now();
            let left = guard.valid_for().expect("leased");
            if left.is_zero() {
                return;
            }
            loss.last_valid = at;
            loss.deadline = loss.deadline.max(at.after(left));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    within("the guard is lost", lost).await;
    assert!(!guard.is_valid());
    loss
}

/// Disrupts a holder's link while a client with a working link waits for the lock.
async fn a_holder_is_cut_off(cable: Cable) {
    tokio::join!(cut_off(cable, defaults), cut_off(cable, background_reads));
}

async fn cut_off(cable: Cable, read_path: fn(ClientBuilder) -> ClientBuilder) {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let b = cluster.client("b").await;
    let a = connect_with(&proxy.endpoint, "a", |builder| {
        short_lease(read_path(builder))
    })
    .await;
    let guard = a.rw_lock("x").write_owned().await.expect("free");
    let waiting = next(&b, "x");
    cluster
        .until("the other client waits", |server| {
            server.totals().waiting == 1
        })
        .await;
    let cut = now();
    proxy.set(cable);
    let loss = watch(&guard).await;
    let why = within("the holder is notified", guard.lost()).await;
    assert_eq!(why, LostReason::LeaseExpired);
    // The lease is renewed after each quarter of its duration, so at least three quarters remain
    // when the link is cut. Assert only half, to allow for a busy machine.
    assert!(loss.deadline >= cut.after(SHORT_LEASE / 2));
    let (theirs, granted_at) = granted(waiting).await;
    assert!(loss.last_valid < granted_at, "two clients held the lock");
    if cable != Cable::Deaf {
        // The holder could not report the loss, so the server waited a full lease period from the
        // time it received the last renewal. The holder measured its own lease from an earlier
        // time, when it sent that renewal.
        let since_sent = LeaseTerms::wait(SHORT_LEASE) - LeaseTerms::local_validity(SHORT_LEASE);
        assert!(granted_at >= loss.deadline.after(since_sent));
    }
    assert!(theirs.fence() > guard.fence());
    drop(theirs);
    proxy.set(Cable::Good);
    until("the client reconnects", || a.is_connected()).await;
    assert!(!guard.is_valid(), "a lost guard must stay lost");
    assert_eq!(guard.valid_for(), Some(Duration::ZERO));
    let again = a.rw_lock("x").write_owned();
    let again = within("the client can lock again", again.into_future()).await;
    assert!(again.expect("granted").fence() > guard.fence());
    assert_no_panics();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_holder_loses_the_lock_before_the_waiter_gets_it() {
    a_holder_is_cut_off(Cable::Held).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disconnected_holder_loses_the_lock_before_the_waiter_gets_it() {
    a_holder_is_cut_off(Cable::Cut).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_that_cannot_send_loses_the_lock_before_the_waiter_gets_it() {
    a_holder_is_cut_off(Cable::Mute).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_that_cannot_receive_loses_the_lock_before_the_waiter_gets_it() {
    a_holder_is_cut_off(Cable::Deaf).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_without_holds_reconnects_immediately() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let client = connect(&proxy.endpoint, "a").await;
    let lock = client.rw_lock("x");
    let before = lock.write().await.expect("free").fence();
    proxy.set(Cable::Cut);
    until("the client detects the disconnect", || {
        !client.is_connected()
    })
    .await;
    proxy.set(Cable::Good);
    until("the client reconnects", || client.is_connected()).await;
    let write = within("the client can lock again", lock.write().into_future());
    assert!(write.await.expect("granted").fence() > before);
    // If reconnecting takes a while, the client opens an extra connection to request a view.
    assert!((2..=3).contains(&proxy.connections()));
    assert_eq!(
        cluster.server.status().sessions,
        1,
        "the old session should have ended"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_waits_survives_a_new_connection() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let a = cluster.client("a").await;
    let b = connect(&proxy.endpoint, "b").await;
    let guard = a.rw_lock("x").write_owned().await.expect("free");
    let waiting = next(&b, "x");
    let waits = |server: &Node| server.totals().waiting == 1;
    cluster.until("the request waits", waits).await;
    proxy.set(Cable::Cut);
    until("the client detects the disconnect", || !b.is_connected()).await;
    proxy.set(Cable::Good);
    until("the client reconnects", || b.is_connected()).await;
    cluster.until("the request waits again", waits).await;
    assert!(!waiting.is_finished());
    drop(guard);
    let (theirs, _) = granted(waiting).await;
    assert!(theirs.is_valid());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_increase_across_reconnects() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let client = connect(&proxy.endpoint, "a").await;
    let lock = client.rw_lock("x");
    let mut last = 0;
    for connections in 1..=5 {
        until("the client is connected", || client.is_connected()).await;
        let fence = within("granted", lock.write().into_future()).await;
        let fence = fence.expect("granted").fence();
        assert!(fence > last, "{fence} after {last}");
        last = fence;
        // There may be more connections, because the client may have retried while the link was
        // cut.
        assert!(proxy.connections() >= connections);
        proxy.set(Cable::Cut);
        until("the client detects the disconnect", || {
            !client.is_connected()
        })
        .await;
        proxy.set(Cable::Good);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guard_stays_valid_until_its_deadline_after_the_server_stops() {
    let cluster = Cluster::start().await;
    let client = cluster.client_with("a", short_lease).await;
    let guard = client.rw_lock("x").write_owned().await.expect("free");
    let report = cluster.server.stop().await;
    assert_eq!((report.is_clean, report.loans), (false, 1));
    until("the client detects the disconnect", || {
        !client.is_connected()
    })
    .await;
    assert!(
        guard.is_valid(),
        "the guard should stay valid until its deadline"
    );
    let loss = watch(&guard).await;
    assert!(loss.last_valid < loss.deadline);
    assert_eq!(guard.lost().await, LostReason::LeaseExpired);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_clean_stop_the_next_server_does_not_wait() {
    let cluster = Cluster::start().await;
    let client = cluster.client("a").await;
    drop(client.rw_lock("x").write().await.expect("free"));
    client.close().await;
    cluster
        .until("the session ends", |server| server.status().sessions == 0)
        .await;
    assert!(cluster.server.stop().await.is_clean);
    let next = Node::builder().listen("127.0.0.1:0").lease(LONG);
    let next = next.data_dir(cluster.dir.path()).start().await;
    let next = next.expect("started");
    assert_eq!(next.status().grace, Duration::ZERO);
    let write = next.rw_lock("x").write_owned().into_future();
    assert!(within("the lock is granted", write).await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_with_a_session_open_is_not_clean_and_the_next_server_waits() {
    let cluster = Cluster::start().await;
    let _client = cluster.client("a").await;
    assert!(!cluster.server.stop().await.is_clean);
    let next = Node::builder().listen("127.0.0.1:0").lease(LONG);
    let next = next.data_dir(cluster.dir.path()).start().await;
    assert!(next.expect("started").status().grace > Duration::ZERO);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_paused_beyond_its_lease_resumes_without_the_lock() {
    let cluster = Cluster::start().await;
    let mut holder = Process::holder(&cluster.endpoint);
    let fence: u64 = holder.heard("held").await;
    holder.signal(rustix::process::Signal::STOP);
    let client = cluster.client("b").await;
    let (guard, granted_at) = granted(next(&client, "x")).await;
    assert!(guard.fence() > fence);
    holder.signal(rustix::process::Signal::CONT);
    let last_valid: u64 = holder.heard("lost").await;
    assert!(
        last_valid < granted_at.as_nanos(),
        "two clients held the lock"
    );
    assert!(guard.is_valid());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_of_killed_holder_is_free_after_its_lease() {
    let cluster = Cluster::start().await;
    let mut holder = Process::holder(&cluster.endpoint);
    let fence: u64 = holder.heard("held").await;
    let client = cluster.client("b").await;
    let waiting = next(&client, "x");
    let killed = now();
    holder.signal(rustix::process::Signal::KILL);
    let (guard, granted_at) = granted(waiting).await;
    assert!(guard.fence() > fence);
    assert!(
        granted_at >= killed.after(SHORT_LEASE / 2),
        "granted while most of the holder's lease was left"
    );
}

/// Returns `true` if the last entry in a server's borrower list is a removal.
fn last_borrower_change_is_removal(dir: &std::path::Path) -> bool {
    let list = std::fs::read_to_string(dir.join("borrowers"));
    list.is_ok_and(|list| {
        let last = list.lines().last();
        last.is_some_and(|last| last.starts_with('-'))
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crashed_server_grants_again_once_all_borrowers_have_claimed() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut first = Process::server(dir.path(), LONG);
    let endpoint: String = first.heard("listens").await;
    let proxy = Proxy::to(&endpoint).await;
    let client = connect(&proxy.endpoint, "a").await;
    let guard = client.rw_lock("x").write_owned().await.expect("free");
    // This client disconnects cleanly, so the restarted server must not wait for it.
    connect(&endpoint, "b").await.close().await;
    until("the client is removed from the borrower list", || {
        last_borrower_change_is_removal(dir.path())
    })
    .await;
    first.signal(rustix::process::Signal::KILL);
    first.ended().await;

    let mut second = Process::server(dir.path(), LONG);
    let endpoint: String = second.heard("listens").await;
    let grace: u64 = second.heard("grace").await;
    assert!(grace > 0);
    let other = connect(&endpoint, "c").await;
    let lock = other.rw_lock("y");
    let write = async { lock.write().await.expect("granted") };
    tokio::pin!(write);
    let early = tokio::time::timeout(Duration::from_millis(500), &mut write);
    assert!(early.await.is_err(), "the holder may still have the lock");
    proxy.lead_to(&endpoint);
    drop(within("the holder has claimed its credit", write).await);
    assert!(guard.is_valid());
    let theirs = next(&other, "x");
    until("the lock is recalled", || guard.is_wanted()).await;
    drop(guard);
    drop(granted(theirs).await);
}

/// Connects as the node `name` and claims part of the credit of the lock `x`. Returns the reason if
/// the claim is rejected.
async fn claim_share(endpoint: &str, name: &[u8]) -> Result<(), Unclaimed> {
    let mut raw = Raw::connect(endpoint).await;
    raw.say(Body::Hello(hello(name))).await;
    let epoch = raw.hear_until("the view", |body| match body {
        Body::View(view) => Some(view.epoch()),
        _ => None,
    });
    let epoch = epoch.await;
    raw.say(Body::Renew { sent: 1, heard: 0 }).await;
    let claim = Message::Claim(Claim {
        epoch,
        loan: LoanId {
            epoch: epoch - 1,
            counter: 1,
        },
        amount: credit(1, 0),
        fence: 0,
        value: None,
        classes: Classes::NONE,
    });
    raw.items(1, vec![item(b"x", claim)]).await;
    let answer = raw.hear_item("an answer", |message| match message {
        Message::Claimed(_) => Some(Ok(())),
        Message::Unclaimed { why, .. } => Some(Err(*why)),
        _ => None,
    });
    answer.await
}

/// After a failover, the new root server does not wait for operator sessions. An operator must
/// therefore never get credit, not even by claiming it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claim_is_refused_for_an_operator_but_confirmed_for_others() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut first = Process::server(dir.path(), LONG);
    let endpoint: String = first.heard("listens").await;
    let _never_claims = connect(&endpoint, "a").await;
    first.signal(rustix::process::Signal::KILL);
    first.ended().await;
    let mut second = Process::server(dir.path(), LONG);
    let endpoint: String = second.heard("listens").await;
    let of_operator = claim_share(&endpoint, b"operator@x").await;
    assert_eq!(of_operator, Err(Unclaimed::Refused));
    assert_eq!(claim_share(&endpoint, b"other").await, Ok(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crashed_server_without_borrowers_grants_immediately() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut first = Process::server(dir.path(), LONG);
    let endpoint: String = first.heard("listens").await;
    let client = connect(&endpoint, "a").await;
    drop(client.rw_lock("x").write().await.expect("free"));
    client.close().await;
    until("the client is removed from the borrower list", || {
        last_borrower_change_is_removal(dir.path())
    })
    .await;
    first.signal(rustix::process::Signal::KILL);
    first.ended().await;
    let mut second = Process::server(dir.path(), LONG);
    let endpoint: String = second.heard("listens").await;
    drop(write(&connect(&endpoint, "c").await, "x").await);
}

mod timed {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn outage_shorter_than_the_lease_has_no_effect() {
        let cluster = Cluster::with_lease(SHORT_LEASE).await;
        let proxy = Proxy::to(&cluster.endpoint).await;
        let client = connect(&proxy.endpoint, "a").await;
        let guard = client.rw_lock("x").write_owned().await.expect("free");
        proxy.set(Cable::Held);
        let third = now().after(SHORT_LEASE / 3);
        until("a third of a lease", || now() >= third).await;
        proxy.set(Cable::Good);
        let later = now().after(SHORT_LEASE);
        until("a whole lease", || now() >= later).await;
        assert!(guard.is_valid());
        assert_eq!(proxy.connections(), 1);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn holder_reconnects_to_restarted_server_within_a_second() {
        let cluster = Cluster::start().await;
        let client = cluster.client("a").await;
        let guard = client.rw_lock("x").write_owned().await.expect("free");
        cluster.server.stop().await;
        until("the client detects the disconnect", || {
            !client.is_connected()
        })
        .await;
        let next = Node::builder().listen(&*cluster.endpoint).lease(LONG);
        let next = next
            .wait_if_empty(false)
            .data_dir(cluster.dir.path())
            .start()
            .await;
        let next = next.expect("started");
        let back = async {
            while !client.is_connected() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let back = tokio::time::timeout(Duration::from_secs(1), back).await;
        assert!(back.is_ok() && guard.is_valid());
        drop(next);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn server_restarted_after_a_crash_waits_for_earlier_leases() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut first = Process::server(dir.path(), SHORT_LEASE);
        let endpoint: String = first.heard("listens").await;
        let client = connect(&endpoint, "a").await;
        let guard = client.rw_lock("x").write_owned().await.expect("free");
        first.signal(rustix::process::Signal::KILL);
        first.ended().await;

        let mut second = Process::server(dir.path(), SHORT_LEASE);
        let endpoint: String = second.heard("listens").await;
        let grace: u64 = second.heard("grace").await;
        assert!(grace > 0 && u128::from(grace) <= LeaseTerms::wait(SHORT_LEASE).as_millis());
        let waiting = next(&connect(&endpoint, "b").await, "x");
        let loss = watch(&guard).await;
        let (theirs, granted_at) = granted(waiting).await;
        assert!(loss.last_valid < granted_at, "two clients held the lock");
        assert!(theirs.fence() > guard.fence());
    }
}
