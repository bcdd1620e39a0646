//! Tests of the connections that `rmctl lock` opens to a cluster.
//!
//! Each member advertises a proxy, which counts the connections to that member.

use rm_net::testing::Etcd;
use rm_test_support::cli::{Daemon, rmctl};
use rm_test_support::process::{Running, code, finish, stderr};
use rm_test_support::proxy::Proxy;
use tokio::runtime::Runtime;

use crate::other_services::{LONG, is_active, member, until};

const MEMBERS: [&str; 4] = ["a", "b", "c", "d"];

/// A cluster whose members are behind proxies.
struct ProxiedCluster {
    proxies: [Proxy; MEMBERS.len()],
    _members: Vec<Daemon>,
    _etcd: Etcd,
    _runtime: Runtime,
}

impl ProxiedCluster {
    fn start() -> Option<Self> {
        let etcd = Etcd::start()?;
        let runtime = Runtime::new().expect("a runtime");
        let proxies = MEMBERS.map(|_| runtime.block_on(Proxy::bind()).expect("a port"));

        let mut members = Vec::new();
        for (name, proxy) in MEMBERS.iter().zip(&proxies) {
            let server = member(&etcd, name, LONG, &["--advertise", &proxy.endpoint]);
            proxy.lead_to(&server.address);
            members.push(server);
            until("all members are active", || {
                let has_joined = |server| is_active(&runtime, server, members.len());
                members.iter().all(has_joined)
            });
        }

        Some(Self {
            proxies,
            _members: members,
            _etcd: etcd,
            _runtime: runtime,
        })
    }

    fn connections(&self) -> u64 {
        self.proxies.iter().map(Proxy::connections).sum()
    }

    /// Returns the connections of a short job. A client that starts slowly opens more, so this is
    /// the minimum of several runs.
    fn connections_of_a_job(&self, endpoints: &str) -> u64 {
        let counts = (0..5).map(|_| {
            let before = self.connections();
            let output = finish(rmctl(&[
                "--endpoints",
                endpoints,
                "lock",
                "x",
                "--",
                "true",
            ]));
            assert_eq!(code(&output), Some(0), "{}", stderr(&output));
            self.connections() - before
        });
        counts.min().expect("there are runs")
    }
}

#[test]
fn short_job_opens_one_connection_for_each_endpoint() {
    let Some(cluster) = ProxiedCluster::start() else {
        return;
    };
    let endpoints = cluster.proxies.each_ref().map(|proxy| &*proxy.endpoint);

    let connections = cluster.connections_of_a_job(&endpoints.join(","));
    assert_eq!(connections, MEMBERS.len() as u64);
}

#[test]
fn short_job_with_one_endpoint_connects_to_two_members() {
    let Some(cluster) = ProxiedCluster::start() else {
        return;
    };

    // One of these endpoints is the lock's root.
    for proxy in &cluster.proxies {
        assert_eq!(cluster.connections_of_a_job(&proxy.endpoint), 2);
    }
}

#[test]
fn long_job_connects_to_every_member() {
    let Some(cluster) = ProxiedCluster::start() else {
        return;
    };
    let counts = cluster.proxies.each_ref().map(Proxy::connections);

    let endpoint = &cluster.proxies[0].endpoint;
    let _job = Running::start(rmctl(&["--endpoints", endpoint, "lock", "x", "--", "cat"]));
    for (proxy, before) in cluster.proxies.iter().zip(counts) {
        until("the job has connected", || proxy.connections() > before);
    }
}
