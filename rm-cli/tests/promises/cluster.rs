//! Tests of the documented guarantees for clusters of real `rmd` processes that are paused, cut off
//! from etcd, or hit by two faults at the same time.

use std::time::{Duration, Instant};

use rm_core::id::ResourceKey;
use rm_net::Client;
use rm_net::testing::Etcd;
use rm_rwlock::{LostReason, OwnedWriteGuard};
use rm_test_support::cli::{Daemon, objects};
use rm_test_support::net::{RW, connect, until, within};
use rm_test_support::process::Running;
use rm_test_support::proxy::{Cable, Proxy};
use rustix::process::Signal;
use tokio::runtime::Runtime;

use crate::{SLACK, hold, joined, proxy_to, spawn_write, wait_until, write};

/// A lease that is long enough for a failover on a busy machine.
const LEASE: Duration = Duration::from_secs(10);

/// The members `a`, `b` and `c`, and two clients. Only `c` reaches etcd through a proxy.
struct ProcessCluster {
    members: Vec<Daemon>,
    holder: Client,
    rival: Client,
    etcd_link: Proxy,
    etcd: Etcd,
    runtime: Runtime,
}

fn start_member(name: &str, etcd: &str) -> Daemon {
    let (coordinator, lease) = (format!("etcd={etcd}"), format!("{}s", LEASE.as_secs()));
    Daemon::start_with(&[
        "--name",
        name,
        "--coordinator",
        &coordinator,
        "--lease",
        &lease,
    ])
}

/// Blocks until `server` is active in a view of `count` members.
fn wait_for_members(server: &Daemon, count: usize) {
    wait_until("the view has the expected members", || {
        objects(&server.run(&["--json", "members"]))
            .iter()
            .any(|view| {
                let members = view["members"].as_array().map_or(0, Vec::len);
                members == count && view["standing"] == "active"
            })
    });
}

impl ProcessCluster {
    /// Returns `None` if etcd is not installed.
    fn start() -> Option<Self> {
        let etcd = Etcd::start()?;
        let (etcd_link, runtime) = proxy_to(&etcd.endpoint());
        let members = vec![
            start_member("a", &etcd.endpoint()),
            start_member("b", &etcd.endpoint()),
            start_member("c", &etcd_link.endpoint),
        ];
        members
            .iter()
            .for_each(|member| wait_for_members(member, 3));
        let holder = runtime.block_on(connect(&members[0].address, "holder"));
        let rival = runtime.block_on(connect(&members[1].address, "rival"));
        let knows_all = || {
            holder
                .domain()
                .view()
                .is_some_and(|view| view.members().len() == 3)
        };
        runtime.block_on(until("the client has the view", knows_all));
        Some(Self {
            members,
            holder,
            rival,
            etcd_link,
            etcd,
            runtime,
        })
    }

    fn join(&mut self, name: &str) {
        self.members.push(start_member(name, &self.etcd.endpoint()));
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
        hold(&self.members[0], &names)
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
    let Some(cluster) = ProcessCluster::start() else {
        return;
    };
    cluster.assert_locks_survive(|cluster| {
        cluster.members[2].signal(Signal::STOP);
        wait_for_members(&cluster.members[0], 2);
        cluster.members[2].signal(Signal::CONT);
        wait_for_members(&cluster.members[0], 3);
    });
}

#[test]
fn locks_survive_a_root_that_cannot_reach_etcd() {
    let Some(cluster) = ProcessCluster::start() else {
        return;
    };
    cluster.assert_locks_survive(|cluster| {
        cluster.etcd_link.set(Cable::Held);
        wait_for_members(&cluster.members[0], 2);
    });
}

#[test]
fn locks_survive_a_root_that_dies_while_two_members_join() {
    let Some(cluster) = ProcessCluster::start() else {
        return;
    };
    cluster.assert_locks_survive(|cluster| {
        cluster.members[2].signal(Signal::KILL);
        cluster.join("d");
        cluster.join("e");
        wait_for_members(&cluster.members[0], 4);
    });
}

#[test]
fn a_client_that_pauses_while_its_root_dies_blocks_others_for_a_bounded_time_and_loses() {
    let Some(cluster) = ProcessCluster::start() else {
        return;
    };
    let names = cluster.locks_of_c(1);
    let mut paused = cluster.hold_in_process(&names);

    paused.signal(Signal::STOP);
    cluster.members[2].signal(Signal::KILL);
    let start = Instant::now();
    let guards = cluster.write_all(&cluster.rival, &names);
    let (waited, membership) = (start.elapsed(), LEASE * 4 / 15);
    // Installing the new view, which excludes the killed member, can take another second.
    let bound = (membership + LEASE).mul_f64(1.02) + Duration::from_secs(1) + SLACK;
    assert!((LEASE / 2..bound).contains(&waited), "{waited:?}");
    paused.signal(Signal::CONT);
    assert_eq!(paused.end().code(), Some(113));
    assert!(guards[0].is_valid());
}

#[test]
fn a_member_that_joins_waits_for_the_lease_of_an_unresponsive_client() {
    let Some(mut cluster) = ProcessCluster::start() else {
        return;
    };
    let names = cluster.locks_of_c(40);
    let paused = cluster.hold_in_process(&names);

    paused.signal(Signal::STOP);
    let start = Instant::now();
    cluster.join("d");
    wait_for_members(&cluster.members[0], 4);
    wait_until("the client has the new view", || {
        cluster.locks_of_c(40) != names
    });
    let unmoved = cluster.locks_of_c(40);
    let moved = names.iter().find(|name| !unmoved.contains(name));
    let request = write(&cluster.rival, moved.expect("a lock has moved"));
    drop(cluster.runtime.block_on(request));
    assert!(start.elapsed() > LEASE / 2, "{:?}", start.elapsed());
}

#[test]
fn locks_are_granted_again_after_a_root_and_a_client_die_during_an_etcd_outage() {
    let Some(mut cluster) = ProcessCluster::start() else {
        return;
    };
    let names = cluster.locks_of_c(2);
    let guard = cluster.write_all(&cluster.holder, &names[..1]).remove(0);
    let killed = cluster.hold_in_process(&names[1..]);

    cluster.etcd.kill();
    cluster.members[2].signal(Signal::KILL);
    drop(killed);
    let reason = cluster.runtime.block_on(within("the loss", guard.lost()));
    assert_eq!(reason, LostReason::LeaseExpired);
    cluster.etcd.start_again();
    assert!(cluster.write_all(&cluster.rival, &names)[0].fence() > guard.fence());
}
