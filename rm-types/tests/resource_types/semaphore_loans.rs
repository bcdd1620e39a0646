//! Tests of how a semaphore's units move between nodes.

use rm_core::policy::Policy;
use rm_core::testing::cluster::Cluster;
use rm_core::testing::explore::Tree;
use rm_core::testing::fresh_seed;
use rm_core::testing::random::Random;
use rm_types::{SemaphoreType, Units};

fn cluster(units: u64, tree: Tree) -> Cluster<SemaphoreType> {
    Cluster::new(&SemaphoreType::with_units(units), tree, Policy::default())
}

/// Acquires and releases one unit, and returns the number of messages.
fn use_one_unit(cluster: &mut Cluster<SemaphoreType>, node: usize) -> usize {
    let request = cluster.acquire(node, Units(1));
    let messages = cluster.settle();
    cluster.release(request);
    messages + cluster.settle()
}

/// Delivers the next message of a random link. Returns `false` if no message is in flight.
fn deliver_any(cluster: &mut Cluster<SemaphoreType>, random: &mut Random) -> bool {
    let nodes = cluster.size();
    let links = (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to)));
    let links: Vec<_> = links
        .filter(|&(from, to)| cluster.in_flight(from, to) > 0)
        .collect();
    if links.is_empty() {
        return false;
    }

    let (from, to) = random.pick(&links);
    cluster.deliver(from, to);
    true
}

#[test]
fn only_user_leaves_most_units_at_the_server() {
    let mut cluster = cluster(100, Tree::star(1));
    use_one_unit(&mut cluster, 1);
    assert_eq!(cluster.ledgers(0).cached, Units(93));
}

#[test]
fn repeated_use_sends_no_message() {
    for units in [1, 4, 100] {
        let mut cluster = cluster(units, Tree::chain(2));
        use_one_unit(&mut cluster, 2);
        for _ in 0..20 {
            assert_eq!(use_one_unit(&mut cluster, 2), 0);
        }
    }
}

#[test]
fn try_request_waits_for_a_unit_that_an_older_one_does_not_need() {
    let mut cluster = cluster(2, Tree::star(2));
    use_one_unit(&mut cluster, 1);
    use_one_unit(&mut cluster, 2);

    let requests = [0; 3].map(|node| cluster.try_acquire(node, Units(1)));
    assert!(cluster.denial(requests[2]).is_some());
    cluster.settle();
    assert!(cluster.holds(requests[0]) && cluster.holds(requests[1]));
}

#[test]
fn concurrent_try_requests_get_all_free_units() {
    let seed = fresh_seed();
    println!("RM_SEED={seed}");
    let mut random = Random::new(seed);

    let mut cluster = cluster(6, Tree::star(3));
    for round in 0..200 {
        let mut requests = Vec::new();
        for _ in 0..6 {
            requests.push(cluster.try_acquire(random.index(cluster.size()), Units(1)));
            while random.percent(60) && deliver_any(&mut cluster, &mut random) {}
        }
        while deliver_any(&mut cluster, &mut random) {}

        for request in requests {
            assert!(cluster.holds(request), "round {round}");
            cluster.release(request);
        }
        cluster.settle();
    }
}
