//! Tests of many simultaneous `try` requests for a semaphore.

use core::time::Duration;

use rm_core::policy::Policy;
use rm_core::testing::cluster::Cluster;
use rm_core::testing::explore::Tree;
use rm_types::{SemaphoreType, Units};

use crate::tries::{
    AGENT, FORMER_USER, LAYOUTS, Layout, TRIES, answer, cluster_of, granted, start_tries,
};

/// Creates a cluster in which the former user holds `held` of `limit` units, and caches the rest.
fn cluster(layout: Layout, limit: u64, held: u64) -> Cluster<SemaphoreType> {
    let mut cluster = cluster_of(&SemaphoreType::with_units(limit), layout);
    let hold = cluster.acquire(FORMER_USER, Units(limit));
    cluster.settle();
    match held {
        0 => cluster.release(hold),
        _ => cluster.reduce(hold, &Units(held)),
    }
    cluster
}

#[test]
fn tries_get_exactly_the_units_that_are_not_held() {
    for layout in LAYOUTS {
        for held in [0, 30, TRIES as u64] {
            let mut cluster = cluster(layout, TRIES as u64, held);
            let tries = start_tries(&mut cluster, layout, &Units(1));
            answer(&mut cluster, &tries);
            let free = TRIES - held as usize;
            assert_eq!(granted(&cluster, &tries), free, "{layout:?}, {held} held");
        }
    }
}

#[test]
fn tries_for_cached_units_send_few_messages() {
    for layout in LAYOUTS {
        let mut cluster = cluster(layout, TRIES as u64, 0);
        let tries = start_tries(&mut cluster, layout, &Units(1));
        let messages = answer(&mut cluster, &tries);

        // An agent asks all its holders after each of the creditor's grants, which double in size.
        let limit = 4 * TRIES * TRIES.ilog2() as usize;
        assert!(messages <= limit, "{layout:?}: {messages}");
    }
}

#[test]
fn try_that_begins_after_a_release_ignores_an_older_denial() {
    let mut cluster = Cluster::star(&SemaphoreType::with_units(10), 2);
    let hold = cluster.acquire(FORMER_USER, Units(10));
    cluster.settle();

    let early = cluster.try_acquire(0, Units(1));
    cluster.deliver(0, FORMER_USER);
    cluster.advance(Duration::from_millis(1));
    cluster.release(hold);

    let late = [0; 5].map(|node| cluster.try_acquire(node, Units(1)));
    cluster.settle();
    assert!(!cluster.waits(early));
    assert_eq!(granted(&cluster, &late), late.len());
}

#[test]
fn try_ignores_the_denial_of_a_relay_whose_client_caches_units() {
    let tree = Tree::star(2).with("cache", AGENT).with("client", AGENT);
    let mut cluster = Cluster::new(&SemaphoreType::with_units(10), tree, Policy::Exact);
    cluster.acquire(FORMER_USER, Units(2));
    let cached = cluster.acquire(AGENT + 1, Units(8));
    cluster.settle();
    cluster.release(cached);

    let below = cluster.try_acquire(AGENT + 2, Units(1));
    let at_root = [0; 4].map(|node| cluster.try_acquire(node, Units(1)));
    answer(&mut cluster, &[&at_root[..], &[below]].concat());
    assert_eq!(granted(&cluster, &at_root), at_root.len());
}

#[test]
fn try_behind_many_waiting_requests_gets_a_cached_unit() {
    for layout in LAYOUTS {
        let mut cluster = cluster(layout, 1_000, 0);
        let node = |index| match layout {
            Layout::OneClient => AGENT + 1,
            Layout::DirectClients | Layout::BehindAgent => AGENT + 1 + index,
        };
        for index in 0..TRIES - 1 {
            cluster.acquire(node(index), Units(1));
        }

        let tried = cluster.try_acquire(node(TRIES - 1), Units(1));
        answer(&mut cluster, &[tried]);
        assert!(cluster.holds(tried), "{layout:?}");
    }
}

#[test]
fn try_behind_many_blocked_requests_is_denied_before_its_time_limit() {
    let mut cluster = cluster(Layout::DirectClients, 1_000, 1_000);
    for index in 0..TRIES - 1 {
        cluster.acquire(AGENT + 1 + index, Units(1));
    }
    cluster.settle();

    let tried = cluster.try_acquire(AGENT + TRIES, Units(1));
    answer(&mut cluster, &[tried]);
    assert!(cluster.denial(tried).is_some());
}
