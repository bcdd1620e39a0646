//! Tests of the locks whose loans end during a grace period, in which a root evicts nothing.

use rm_core::id::ResourceKey;

use super::LEASE;
use super::cluster::{CLIENT, Cluster, OTHER_CLIENT};

const LOCKS: usize = 100;

/// A cluster in which member 1 has reclaimed many loans while it waits for an absent client.
struct Reclaimed {
    cluster: Cluster,
    /// Each lock, with the highest token that its debtor may have issued.
    locks: Vec<(ResourceKey, u64)>,
}

impl Reclaimed {
    fn during_grace() -> Self {
        let mut cluster = Cluster::of_three();
        let keys = cluster.names_at(1, "cached/", LOCKS);
        let held = cluster.name_at(0, "held/");
        cluster.borrow(cluster.connect(0, CLIENT), &held);
        cluster.change_to(&[1, 2]);

        let session = cluster.connect(1, OTHER_CLIENT);
        let borrow = |key: &ResourceKey| (key.clone(), cluster.borrow(session, key).limit);
        let locks = keys.iter().map(borrow).collect();
        cluster.domain(1).take_back(session.peer);
        Self { cluster, locks }
    }

    fn after_grace() -> Self {
        let mut reclaimed = Self::during_grace();
        reclaimed.cluster.pass(LEASE * 11 / 10);
        for _ in 0..3 {
            reclaimed.cluster.domain(1).sweep();
        }
        reclaimed
    }
}

#[test]
fn reclaimed_locks_stay_compact_during_the_grace_period() {
    let Reclaimed { cluster, .. } = Reclaimed::during_grace();
    let root = cluster.domain(1);
    root.sweep();
    assert_eq!(
        (root.resource_count(), root.live_count()),
        (LOCKS as u64, 0)
    );
}

#[test]
fn reclaimed_locks_are_evicted_after_the_grace_period() {
    let Reclaimed { cluster, .. } = Reclaimed::after_grace();
    assert_eq!(cluster.domain(1).resource_count(), 0);
}

#[test]
fn tokens_of_reclaimed_locks_keep_rising() {
    for Reclaimed { mut cluster, locks } in [Reclaimed::during_grace(), Reclaimed::after_grace()] {
        let session = cluster.connect(1, OTHER_CLIENT);
        for (key, limit) in locks {
            assert!(cluster.borrow(session, &key).fence >= limit, "{key}");
        }
    }
}
