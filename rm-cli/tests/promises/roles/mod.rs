//! Tests of a group whose members are real processes.
//!
//! The random test prints `RM_SEED=n`, which reproduces the same sequence of faults.

mod member;
mod storage;

use std::collections::BTreeMap;
use std::time::Duration;

use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::cluster::{DaemonCluster, until_members};
use rm_test_support::process::{Running, code};
use rm_test_support::wait::wait_until;
use rustix::process::Signal;

use self::storage::Storage;

const SHARDS: usize = 24;
const MEMBERS: usize = 5;
const ROUNDS: usize = 4;
/// The lease of the members.
const LEASE: Duration = Duration::from_secs(3);

/// The member processes, and the storage that they write to.
struct Fleet {
    storage: Storage,
    /// The endpoints, which new members use in turn.
    endpoints: Vec<String>,
    members: BTreeMap<String, Running>,
    started: usize,
}

impl Fleet {
    fn new(endpoints: Vec<String>) -> Self {
        Self {
            storage: Storage::start(),
            endpoints,
            members: BTreeMap::new(),
            started: 0,
        }
    }

    fn add(&mut self) {
        let name = format!("m{}", self.started);
        let endpoint = &self.endpoints[self.started % self.endpoints.len()];
        let process = member::start(&name, endpoint, &self.storage.address);
        self.members.insert(name, process);
        self.started += 1;
    }

    /// Waits until all members list each other, and each shard is written by its only owner.
    fn settle(&self) {
        let names = Vec::from_iter(self.members.keys().map(String::as_str));
        self.storage.forget_activity();
        wait_until("the group settles", || self.storage.check_settled(&names));
    }
}

#[test]
#[expect(clippy::print_stderr, reason = "the seed reproduces a failure")]
fn shards_have_one_owner_while_members_stop_die_and_pause_during_a_failover() {
    let seed =
        std::env::var("RM_SEED").map_or_else(|_| fastrand::u64(..), |seed| seed.parse().unwrap());
    eprintln!("RM_SEED={seed}");
    let mut random = fastrand::Rng::with_seed(seed);

    let Some(mut cluster) = DaemonCluster::start(&["a", "b", "c"], &[]) else {
        return;
    };
    let agents = [0, 1].map(|index| {
        Agent::with(
            &cluster.servers[index],
            &["--name", &format!("agent{index}")],
        )
    });
    let mut endpoints = Vec::from_iter(agents.iter().map(|agent| agent.address.clone()));
    endpoints.push(cluster.endpoints());
    let mut fleet = Fleet::new(endpoints);
    (0..MEMBERS).for_each(|_| fleet.add());
    fleet.settle();

    let failover_round = random.usize(..ROUNDS);
    for round in 0..ROUNDS {
        if round == failover_round {
            cluster.servers[2].child.kill_and_wait();
        }

        let mut victims = Vec::from_iter(fleet.members.keys().cloned());
        random.shuffle(&mut victims);
        let mut stopped = fleet.members.remove(&victims[0]).expect("a member");
        stopped.close_stdin();
        fleet.add();
        drop(fleet.members.remove(&victims[1]));
        fleet.add();

        // The length of the pause is part of the fault. A long one outlasts the member's lease.
        let paused = &fleet.members[&victims[2]];
        paused.signal(Signal::STOP);
        std::thread::sleep(LEASE * random.u32(1..=5) / 3);
        paused.signal(Signal::CONT);

        assert!(stopped.end().success());
        fleet.settle();
    }
    until_members(&cluster.servers[0], 2);
    fleet.settle();
    fleet.storage.assert_exclusive();
}

#[test]
fn dead_watcher_does_not_delay_a_drain() {
    let Some(cluster) = DaemonCluster::start(&["a", "b", "c"], &["--lease=600s"]) else {
        return;
    };
    let storage = Storage::start();
    let watcher = member::start_watcher(&cluster.endpoints(), &storage.address);
    wait_until("the watcher knows the group", || {
        storage.has_list_of("watcher")
    });
    drop(watcher);

    let drained = cluster.servers[0].run(&["drain", "c", "--reason=test", "--timeout=100s"]);
    assert_eq!(code(&drained), Some(0), "{drained:?}");
}
