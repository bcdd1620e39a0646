//! Tests of the documented time limits that depend on the lease duration, using a single server.

use std::time::{Duration, Instant};

use rm_rwlock::{AcquireError, LostReason};
use rm_test_support::cli::Daemon;
use rm_test_support::net::{
    Cluster, POLL_INTERVAL, connect_with, long_cache, short_lease, until, within,
};
use rm_test_support::process::code;
use rm_test_support::proxy::{Cable, Proxy};
use rustix::process::Signal;

use crate::{SLACK, hold, joined, spawn_write, write};

const LEASE: Duration = Duration::from_secs(3);

/// The fixed safety margin that client and server each add to their allowance for clock drift.
const MARGIN: Duration = Duration::from_millis(20);

#[tokio::test]
async fn requests_wait_and_tries_fail_while_the_server_is_unreachable() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let client = connect_with(&proxy.endpoint, "a", short_lease).await;
    let guard = write(&client, "held").await;

    proxy.set(Cable::Cut);
    until("the client notices", || !client.is_connected()).await;
    let request = spawn_write(&client, "x");
    within("the lease expires", guard.lost()).await;
    let lock = client.rw_lock("y");
    let becomes_unavailable = async {
        // The session ends shortly after the guard's deadline.
        while !matches!(lock.try_write().await, Err(AcquireError::Unavailable)) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    within("a try reports the outage", becomes_unavailable).await;
    assert!(!request.is_finished());

    proxy.set(Cable::Good);
    assert!(joined(request).await.is_valid());
}

#[tokio::test]
async fn a_server_that_pauses_for_longer_than_the_lease_serves_its_clients_again() {
    let server = Daemon::start();
    let client = connect_with(&server.address, "a", short_lease).await;
    let guard = write(&client, "x").await;

    server.signal(Signal::STOP);
    let reason = within("the lease expires", guard.lost()).await;
    server.signal(Signal::CONT);
    assert_eq!(reason, LostReason::LeaseExpired);
    assert!(write(&client, "x").await.fence() > guard.fence());
    assert!(!guard.is_valid());
}

#[test]
fn a_client_that_pauses_for_less_than_the_lease_keeps_its_lock() {
    let server = Daemon::start();
    let mut holder = hold(&server, &["x"]);

    holder.signal(Signal::STOP);
    let rival = server.run(&["lock", "-w", "1", "x", "--", "true"]);
    holder.signal(Signal::CONT);
    assert_eq!(code(&rival), Some(1));
    holder.close_stdin();
    assert_eq!(holder.end().code(), Some(0));
}

mod timed {
    use super::*;

    #[tokio::test]
    async fn connected_client_renews_and_validity_stays_below_a_full_lease() {
        let cluster = Cluster::with_lease(LEASE).await;
        let guard = write(&cluster.client("a").await, "x").await;
        let (mut previous, mut renewals) = (Duration::MAX, 0);
        let start = Instant::now();
        while start.elapsed() < LEASE * 3 / 2 {
            let left = guard.valid_for().expect("the guard has a lease");
            assert!(left <= LEASE.mul_f64(0.98) - MARGIN, "valid for {left:?}");
            renewals += u32::from(left > previous);
            previous = left;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        // Six renewals are due. A busy machine may delay some of them.
        assert!((4..=7).contains(&renewals), "{renewals} renewals");
    }

    #[tokio::test]
    async fn a_client_that_is_cut_off_blocks_others_for_one_lease_at_most() {
        let cluster = Cluster::with_lease(LEASE).await;
        let proxy = Proxy::to(&cluster.endpoint).await;
        let holder = connect_with(&proxy.endpoint, "holder", long_cache).await;
        let other = cluster.client("other").await;
        let guard = write(&holder, "held").await;
        drop(write(&holder, "cached").await);

        proxy.set(Cable::Held);
        let start = Instant::now();
        let _both = (write(&other, "held").await, write(&other, "cached").await);
        let waited = start.elapsed();
        assert!(waited < LEASE.mul_f64(1.02) + MARGIN + SLACK, "{waited:?}");
        assert_eq!(guard.release().await, Err(LostReason::LeaseExpired));
        assert!(holder.rw_lock("cached").try_read_cached().is_none());
    }
}
