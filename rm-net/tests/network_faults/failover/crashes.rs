//! Tests in which a root server crashes. Its records of loans are lost, so its debtors report the
//! credit that they hold to the next root.

use rm_net::NodeBuilder;
use rm_rwlock::LostReason;
use rm_test_support::net::{POLL_INTERVAL, assert_no_panics, connect, now, until, within};
use rm_test_support::proxy::{Cable, Proxy};

use super::trio::Trio;
use super::{LEASE, assert_granted_in_order, granted, next, queue_writers, write};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn k14_a_client_keeps_its_locks_when_their_root_dies_and_the_next_token_is_larger() {
    let Some(mut trio) = Trio::start(LEASE).await else {
        return;
    };
    let (holder, other) = (trio.client("h", "a").await, trio.client("o", "b").await);
    let lock = trio.lock_of("c");
    let guard = write(&holder, &lock).await;
    let token = guard.fence();
    trio.kill("c").await;
    let waiting = next(&other, &lock);
    // Wait until all leases from the crashed root server have expired. After that, the lock is
    // valid only because its holder claimed it from the new root.
    let claimed = now().after(LEASE * 2);
    let watch = async {
        while now() < claimed {
            assert!(guard.is_valid(), "a lock was lost with its root");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    within("two lease periods pass", watch).await;
    assert!(!waiting.is_finished(), "two clients hold the lock");
    assert_eq!(guard.fence(), token);
    drop(guard);
    let (theirs, _) = granted(waiting).await;
    assert!(theirs.fence() > token);
    assert_no_panics();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn k13_lock_of_holder_that_died_with_its_root_is_granted_after_its_lease() {
    let Some(mut trio) = Trio::empty(LEASE) else {
        return;
    };
    let proxy = Proxy::bind().await.expect("a port");
    trio.join_with("b", |it| it.advertise(&proxy.endpoint))
        .await;
    proxy.lead_to(&trio.endpoint("b"));
    trio.join("c").await;
    trio.until_members().await;
    let other = trio.client("o", "b").await;
    let lock = trio.lock_of("c");
    // The debtor crashes together with its creditor, so both the lock's holder and the record of
    // its loan are lost.
    let held = trio.node("c").rw_lock(&lock).write_owned().await;
    let held = held.expect("free");
    let token = held.fence();
    // Stopping the runtime sends a final close, which a real crash does not.
    proxy.forget();
    proxy.set(Cable::Cut);
    trio.kill("c").await;
    proxy.set(Cable::Good);
    let killed = now();
    drop(held);
    let (theirs, at) = granted(next(&other, &lock)).await;
    assert!(theirs.fence() > token);
    // No node can know that the holder is dead, so the new root server must wait for the holder's
    // lease to expire. At least three quarters of that lease remained.
    assert!(
        at >= killed.after(LEASE / 2),
        "the lock was granted before the lease expired"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dlm_k2_waiters_keep_their_order_when_the_root_dies() {
    let Some(mut trio) = Trio::start(LEASE).await else {
        return;
    };
    let holder = trio.client("h", "a").await;
    let lock = trio.lock_of("c");
    let guard = write(&holder, &lock).await;
    let waiting = queue_writers(&trio, &lock).await;
    trio.kill("c").await;
    trio.until_members().await;
    let root = trio.root_of(&lock);
    until("all wait at the next root", || {
        trio.counter(&root, "waiting") == 3
    })
    .await;
    let last = guard.fence();
    assert!(guard.is_valid());
    drop(guard);
    assert_granted_in_order(last, waiting).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dlm_k8_an_upgrade_that_waits_when_the_root_dies_is_granted_by_the_next_one() {
    let Some(mut trio) = Trio::start(LEASE).await else {
        return;
    };
    let (one, other) = (trio.client("h", "a").await, trio.client("o", "b").await);
    let lock = trio.lock_of("c");
    let read = other.rw_lock(&lock).read_owned().await.expect("free");
    let upgradable = one.rw_lock(&lock).upgradable_read_owned().await;
    let upgrade = tokio::spawn(
        upgradable
            .expect("compatible with a reader")
            .upgrade()
            .into_future(),
    );
    until("the upgrade waits for the reader", || read.is_wanted()).await;
    trio.kill("c").await;
    trio.until_members().await;
    let root = trio.root_of(&lock);
    until("the upgrade waits at the next root", || {
        trio.counter(&root, "waiting") == 1
    })
    .await;
    assert!(!upgrade.is_finished(), "a writer overlaps with a reader");
    assert!(read.is_valid());
    drop(read);
    let upgraded = within("upgraded", upgrade).await.expect("no panic");
    assert!(upgraded.expect("granted").is_valid());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dlm_k11_member_that_restarts_before_eviction_is_a_new_incarnation() {
    // The membership lease is longer than this test's timeout.
    let Some(mut trio) = Trio::start(super::LONG).await else {
        return;
    };
    let holder = trio.client("h", "a").await;
    let lock = trio.lock_of("c");
    let guard = write(&holder, &lock).await;
    let token = guard.fence();
    let former = trio.epoch();
    trio.kill("c").await;
    trio.join("c").await;
    until("the view has the new incarnation", || trio.epoch() > former).await;
    trio.until_members().await;
    until("the client has the new view", || {
        holder.domain().view() == trio.node("a").domain().view()
    })
    .await;
    let other = trio.client("o", "c").await;
    assert_eq!(
        trio.root_of(&lock),
        "c",
        "the member should have its share again"
    );
    let waiting = next(&other, &lock);
    until("the new incarnation recalls the lock", || guard.is_wanted()).await;
    assert!(guard.is_valid());
    drop(guard);
    let (theirs, _) = granted(waiting).await;
    assert!(theirs.fence() > token);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_lock_is_lost_when_a_second_root_dies_during_recovery() {
    let Some(mut trio) = Trio::start(LEASE).await else {
        return;
    };
    let holder = trio.client("h", "a").await;
    let mut guards = Vec::new();
    for member in ["a", "b", "c"] {
        for lock in trio.locks_of(member, 5) {
            guards.push(write(&holder, &lock).await);
        }
    }
    trio.kill("c").await;
    trio.kill("b").await;
    trio.until_members().await;
    let claimed = now().after(LEASE * 2);
    let watch = async {
        while now() < claimed {
            assert!(guards.iter().all(|guard| guard.is_valid()));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    within("two lease periods pass", watch).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_whose_only_endpoint_died_uses_addresses_from_the_view() {
    let Some(mut trio) = Trio::start(LEASE).await else {
        return;
    };
    let client = trio.client("h", "c").await;
    let kept = trio.lock_of("a");
    let guard = write(&client, &kept).await;
    let lock = trio.lock_of("c");
    drop(write(&client, &lock).await);
    trio.kill("c").await;
    trio.until_known_to(&client).await;
    assert!(client.is_connected() && guard.is_valid());
    drop(write(&client, &lock).await);
    assert!(guard.is_valid());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_reaches_an_unlisted_member_that_restarts_alone() {
    let Some(mut trio) = Trio::empty(LEASE) else {
        return;
    };
    let proxy = Proxy::bind().await.expect("a port");
    let start_unlisted = async |trio: &mut Trio| {
        let advertise = |builder: NodeBuilder| builder.advertise(&proxy.endpoint);
        trio.join_with("c", advertise).await;
        proxy.lead_to(&trio.endpoint("c"));
        trio.until_members().await;
    };
    trio.join("a").await;
    start_unlisted(&mut trio).await;
    let client = trio.client("h", "a").await;
    let guard = write(&client, &trio.lock_of("c")).await;
    trio.kill("a").await;
    trio.until_known_to(&client).await;
    drop(guard);

    trio.kill("c").await;
    start_unlisted(&mut trio).await;

    assert!(write(&client, "x").await.is_valid());
}

/// The only member of a cluster is reached through the client's endpoint. After the cluster has
/// grown, that endpoint may lead to another member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_reaches_a_formerly_sole_member_at_its_advertised_address() {
    let Some(mut trio) = Trio::empty(LEASE) else {
        return;
    };
    trio.join("a").await;
    trio.until_members().await;
    let balancer = Proxy::to(&trio.endpoint("a")).await;
    let client = connect(&balancer.endpoint, "h").await;
    trio.kill("a").await;
    trio.join("c").await;
    balancer.lead_to(&trio.endpoint("c"));
    drop(write(&client, "x").await);

    trio.join("b").await;
    trio.until_members().await;
    trio.until_known_to(&client).await;
    balancer.lead_to(&trio.endpoint("b"));
    balancer.forget();

    let lock = client.rw_lock(trio.lock_of("c"));
    let is_granted = async { while lock.write().await.is_err() {} };
    within("the lock is granted", is_granted).await;
}

/// All members crash and restart. They lose all records of loans, but etcd keeps the epoch.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dlm_k1_tokens_increase_after_all_members_crash_together() {
    let Some(mut trio) = Trio::start(LEASE).await else {
        return;
    };
    let holder = trio.client("h", "a").await;
    let lock = trio.lock_of("c");
    let guard = write(&holder, &lock).await;
    let token = guard.fence();
    for name in super::trio::NAMES {
        trio.kill(name).await;
    }
    for name in super::trio::NAMES {
        trio.join(name).await;
    }
    trio.until_members().await;
    let other = connect(&trio.endpoint("b"), "o").await;
    let (theirs, at) = granted(next(&other, &lock)).await;
    // The holder did not know the address of any live member, so its lease expired.
    assert_eq!(
        within("the holder is notified", guard.lost()).await,
        LostReason::LeaseExpired
    );
    assert!(theirs.fence() > token && at <= now());
}

mod timed {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn dlm_k9_a_release_while_there_is_no_root_arrives_once_at_the_next_one() {
        let Some(mut trio) = Trio::start(LEASE).await else {
            return;
        };
        let (holder, other) = (trio.client("h", "a").await, trio.client("o", "b").await);
        let lock = trio.lock_of("c");
        let guard = write(&holder, &lock).await;
        let token = guard.fence();
        trio.kill("c").await;
        let killed = now();
        drop(guard);
        let (theirs, at) = granted(next(&other, &lock)).await;
        assert!(theirs.fence() > token);
        // The holder claimed the lock, and the new root recalled it immediately. The request waited
        // only for the dead member to leave the view, not for a lease to expire.
        assert!(at < killed.after(LEASE), "the request waited for a lease");
        drop(theirs);
        let again = write(&holder, &lock).await;
        assert!(
            again.is_valid(),
            "the credit should be complete and not duplicated"
        );
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn dlm_k10_locks_of_other_roots_are_unaffected_by_a_crash() {
        let Some(mut trio) = Trio::start(LEASE).await else {
            return;
        };
        let (one, other) = (trio.client("h", "a").await, trio.client("o", "b").await);
        let lock = trio.lock_of("a");
        drop(write(&one, &lock).await);
        trio.kill("c").await;
        let epoch = trio.epoch();
        let mut turns = 0;
        let take_turns = async {
            while trio.epoch() == epoch {
                let began = now();
                drop(write(&one, &lock).await);
                drop(write(&other, &lock).await);
                assert!(now() < began.after(LEASE / 15), "the request was delayed");
                turns += 1;
            }
        };
        within("the dead member is evicted", take_turns).await;
        assert!(turns > 0);
    }
}
