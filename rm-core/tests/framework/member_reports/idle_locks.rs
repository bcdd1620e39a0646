//! Tests of the locks whose loans end during a grace period.

use rm_core::driver::Driver;
use rm_core::id::ResourceKey;
use rm_core::message::{Claim, Message};
use rm_core::runtime::DomainSettings;

use super::LEASE;
use super::cluster::{CLIENT, Cluster, OTHER_CLIENT, want};

const LOCKS: usize = 100;

/// A cluster in which member 1 has reclaimed many loans of locks that it withholds for an absent
/// client.
struct Reclaimed {
    cluster: Cluster,
    /// Each lock, with the highest token that its debtor may have issued.
    locks: Vec<(ResourceKey, u64)>,
}

impl Reclaimed {
    fn during_grace() -> Self {
        let mut cluster = Cluster::new();
        cluster.change_to(&[0, 1]);
        let mut keys = cluster.names_at(0, "cached/", 2 * LOCKS);
        let absent = cluster.connect(0, CLIENT);
        for key in keys.split_off(LOCKS) {
            cluster.borrow(absent, &key);
        }

        let former = cluster.connect(0, OTHER_CLIENT);
        let grants = Vec::from_iter(keys.iter().map(|key| cluster.borrow(former, key)));
        cluster.change_to(&[1]);

        let (session, mut locks) = (cluster.connect(1, OTHER_CLIENT), Vec::new());
        for (key, grant) in keys.into_iter().zip(grants) {
            let mut claim = want(key.clone());
            claim.message = Message::Claim(Claim {
                epoch: cluster.view.epoch(),
                loan: grant.loan,
                amount: grant.delta,
                fence: grant.fence,
                value: None,
                classes: grant.classes,
            });
            cluster.send(session, claim);

            let mut answers = cluster.network.take_for(session.peer).into_iter();
            let limit = answers.find_map(|answer| match answer.message {
                Message::Claimed(claimed) => Some(claimed.limit),
                _ => None,
            });
            locks.push((key, limit.expect("the claim is confirmed")));
        }
        Driver::of(cluster.domain(1)).on_debtor_down(session.peer);
        Self { cluster, locks }
    }

    fn after_grace() -> Self {
        let mut reclaimed = Self::during_grace();
        reclaimed.cluster.pass(LEASE * 11 / 10);
        for _ in 0..3 {
            Driver::of(reclaimed.cluster.domain(1)).sweep();
        }
        reclaimed
    }
}

#[test]
fn withheld_locks_stay_compact_during_the_grace_period() {
    let Reclaimed { cluster, .. } = Reclaimed::during_grace();
    let root = cluster.domain(1);
    Driver::of(root).sweep();
    assert_eq!(
        (
            Driver::of(root).resource_count(),
            Driver::of(root).live_count()
        ),
        (LOCKS as u64, 0)
    );
}

#[test]
fn reclaimed_locks_are_evicted_after_the_grace_period() {
    let Reclaimed { cluster, .. } = Reclaimed::after_grace();
    assert_eq!(Driver::of(cluster.domain(1)).resource_count(), 0);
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

#[test]
fn returned_locks_make_room_for_new_names_during_the_grace_period() {
    let limits: [fn(&mut DomainSettings); 2] = [
        |settings| settings.resources_max = LOCKS / 4,
        |settings| settings.debtor_resources_max = LOCKS / 4,
    ];
    for limit in limits {
        let mut cluster = Cluster::with(limit);
        cluster.change_to(&[0, 1]);
        let held = cluster.name_at(0, "held/");
        cluster.borrow(cluster.connect(0, CLIENT), &held);
        cluster.change_to(&[1]);

        let session = cluster.connect(1, OTHER_CLIENT);
        for key in cluster.names_at(1, "new/", LOCKS) {
            let grant = cluster.borrow(session, &key);
            cluster.give_back(session, &key, grant);
        }
        assert!(!cluster.is_free(&held));
    }
}
