//! Tests of the documented guarantees for clusters of real `rmd` processes that are paused, cut off
//! from etcd, or hit by two faults at the same time.

use std::time::{Duration, Instant};

use rm_core::id::ResourceKey;
use rm_net::Client;
use rm_rwlock::{LostReason, OwnedWriteGuard};
use rm_test_support::cli::cluster::{DaemonCluster, until_members};
use rm_test_support::net::{RW, background_reads, connect, connect_with, until, within};
use rm_test_support::process::Running;
use rm_test_support::proxy::{Cable, Proxy};
use rm_test_support::wait::wait_until;
use rustix::process::Signal;
use tokio::runtime::Runtime;

use crate::{SLACK, hold, joined, proxy_to, spawn_write, write};

/// The default lease.
const LEASE: Duration = Duration::from_secs(15);

/// The members `a`, `b` and `c`, and two clients. Only `c` reaches etcd through a proxy.
struct Scenario {
    cluster: DaemonCluster,
    holder: Client,
    rival: Client,
    etcd_link: Proxy,
    runtime: Runtime,
}

impl Scenario {
    /// Returns `None` if etcd is not installed.
    fn start() -> Option<Self> {
        let lease = format!("{}s", LEASE.as_secs());
        let mut cluster = DaemonCluster::start(&["a", "b"], &["--lease", &lease])?;
        let (etcd_link, runtime) = proxy_to(&cluster.etcd.endpoint());
        cluster.join_through(&etcd_link.endpoint, "c");
        cluster.until_formed();

        let holder = runtime.block_on(connect(&cluster.servers[0].address, "holder"));
        let rival = runtime.block_on(connect_with(
            &cluster.servers[1].address,
            "rival",
            background_reads,
        ));
        let knows_all = || {
            holder
                .domain()
                .view()
                .is_some_and(|view| view.members().len() == 3)
        };
        runtime.block_on(until("the client has the view", knows_all));
        Some(Self {
            cluster,
            holder,
            rival,
            etcd_link,
            runtime,
        })
    }

    /// Returns the names of `count` locks that member `c` manages.
    fn locks_of_c(&self, count: usize) -> Vec<String> {
        let view = self.holder.domain().view().expect("the client has a view");
        let is_at_c = |name: &String| {
            let key = ResourceKey::new(name.as_bytes()).expect("a valid name");
            view.root(RW, &key).is_some_and(|root| *root.name == *b"c")
        };
        let names = (0..).map(|number| format!("lock/{number}"));
        names.filter(is_at_c).take(count).collect()
    }

    /// Starts a process that holds `names`.
    fn hold_in_process(&self, names: &[String]) -> Running {
        let names: Vec<_> = names.iter().map(String::as_str).collect();
        hold(&self.cluster.servers[0], &names)
    }

    fn write_all(&self, client: &Client, names: &[String]) -> Vec<OwnedWriteGuard> {
        let guards = names
            .iter()
            .map(|name| self.runtime.block_on(write(client, name)));
        guards.collect()
    }

    /// Asserts that locks managed by member `c` stay held during and after `fault`. A competing
    /// client must get them only after they are released, and with larger fencing tokens.
    fn assert_locks_survive(mut self, fault: impl FnOnce(&mut Self)) {
        let names = self.locks_of_c(20);
        let guards = self.write_all(&self.holder, &names);
        let start = Instant::now();
        fault(&mut self);
        self.runtime.block_on(async {
            let requests = names.iter().map(|name| spawn_write(&self.rival, name));
            let requests: Vec<_> = requests.collect();
            let are_wanted = || {
                let lost = guards.iter().filter(|guard| !guard.is_valid()).count();
                assert_eq!(lost, 0, "locks were lost after {:?}", start.elapsed());
                guards.iter().all(OwnedWriteGuard::is_wanted)
            };
            until("the roots recall the locks", are_wanted).await;
            until("the leases from before the fault end", || {
                start.elapsed() > LEASE
            })
            .await;
            for (guard, request) in guards.into_iter().zip(requests) {
                assert!(!request.is_finished(), "two clients hold one lock");
                let token = guard.fence();
                assert_eq!(guard.release().await, Ok(()));
                assert!(joined(request).await.fence() > token);
            }
        });
    }
}

#[test]
fn locks_survive_a_root_that_pauses_until_it_is_evicted_and_then_rejoins() {
    let Some(scenario) = Scenario::start() else {
        return;
    };
    scenario.assert_locks_survive(|scenario| {
        scenario.cluster.servers[2].signal(Signal::STOP);
        until_members(&scenario.cluster.servers[0], 2);
        scenario.cluster.servers[2].signal(Signal::CONT);
        until_members(&scenario.cluster.servers[0], 3);
    });
}

#[test]
fn locks_survive_a_root_that_cannot_reach_etcd() {
    let Some(scenario) = Scenario::start() else {
        return;
    };
    scenario.assert_locks_survive(|scenario| {
        scenario.etcd_link.set(Cable::Held);
        until_members(&scenario.cluster.servers[0], 2);
    });
}

#[test]
fn locks_survive_a_root_that_dies_while_two_members_join() {
    let Some(scenario) = Scenario::start() else {
        return;
    };
    scenario.assert_locks_survive(|scenario| {
        scenario.cluster.servers[2].signal(Signal::KILL);
        scenario.cluster.join("d");
        scenario.cluster.join("e");
        until_members(&scenario.cluster.servers[0], 4);
    });
}

#[test]
fn a_member_that_joins_waits_for_the_lease_of_an_unresponsive_client() {
    let Some(mut scenario) = Scenario::start() else {
        return;
    };
    let names = scenario.locks_of_c(40);
    let paused = scenario.hold_in_process(&names);

    paused.signal(Signal::STOP);
    let start = Instant::now();
    scenario.cluster.join("d");
    until_members(&scenario.cluster.servers[0], 4);
    wait_until("the client has the new view", || {
        scenario.locks_of_c(40) != names
    });
    let unmoved = scenario.locks_of_c(40);
    let moved = names.iter().find(|name| !unmoved.contains(name));
    let request = write(&scenario.rival, moved.expect("a lock has moved"));
    drop(scenario.runtime.block_on(request));
    assert!(start.elapsed() > LEASE / 2, "{:?}", start.elapsed());
}

#[test]
fn locks_are_granted_again_after_a_root_and_a_client_die_during_an_etcd_outage() {
    let Some(mut scenario) = Scenario::start() else {
        return;
    };
    let names = scenario.locks_of_c(2);
    let guard = scenario.write_all(&scenario.holder, &names[..1]).remove(0);
    let killed = scenario.hold_in_process(&names[1..]);

    scenario.cluster.etcd.kill();
    scenario.cluster.servers[2].signal(Signal::KILL);
    drop(killed);
    let reason = scenario.runtime.block_on(within("the loss", guard.lost()));
    assert_eq!(reason, LostReason::LeaseExpired);
    scenario.cluster.etcd.start_again();
    assert!(scenario.write_all(&scenario.rival, &names)[0].fence() > guard.fence());
}

mod timed {
    use super::*;

    #[test]
    fn a_client_that_pauses_while_its_root_dies_blocks_others_for_a_bounded_time_and_loses() {
        let Some(scenario) = Scenario::start() else {
            return;
        };
        let names = scenario.locks_of_c(1);
        let mut paused = scenario.hold_in_process(&names);

        paused.signal(Signal::STOP);
        scenario.cluster.servers[2].signal(Signal::KILL);
        let start = Instant::now();
        let guards = scenario.write_all(&scenario.rival, &names);
        let (waited, membership) = (start.elapsed(), LEASE * 4 / 15);
        // Installing the new view, which excludes the killed member, can take another second.
        let bound = (membership + LEASE).mul_f64(1.02) + Duration::from_secs(1) + SLACK;
        assert!((LEASE / 2..bound).contains(&waited), "{waited:?}");
        paused.signal(Signal::CONT);
        assert_eq!(paused.end().code(), Some(113));
        assert!(guards[0].is_valid());
    }
}
