//! Tests of the connections that `rmctl lock` opens to a cluster.
//!
//! Each member advertises a proxy, which counts the connections to that member.

use rm_net::testing::Etcd;
use rm_test_support::cli::{Daemon, rmctl};
use rm_test_support::process::{Running, code, finish, stderr};
use rm_test_support::proxy::Proxy;
use rm_test_support::wait::wait_until;
use tokio::runtime::Runtime;

use crate::other_services::{LONG, is_active, member};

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
        Self::advertising("127.0.0.1")
    }

    fn advertising(host: &str) -> Option<Self> {
        let etcd = Etcd::start()?;
        let runtime = Runtime::new().expect("a runtime");
        let proxies = MEMBERS.map(|_| runtime.block_on(Proxy::bind()).expect("a port"));

        let mut members = Vec::new();
        for (name, proxy) in MEMBERS.iter().zip(&proxies) {
            let address = proxy.endpoint.replace("127.0.0.1", host);
            let server = member(&etcd, name, LONG, &["--advertise", &address]);
            proxy.lead_to(&server.address);
            members.push(server);
            wait_until("all members are active", || {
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
        wait_until("the job has connected", || proxy.connections() > before);
    }
}

#[cfg(target_os = "linux")]
#[test]
#[expect(clippy::print_stderr, reason = "a skipped test prints a notice")]
fn job_connects_to_every_member_if_names_fail_after_its_start() {
    use rm_test_support::cli::RMCTL;
    use rm_test_support::process::program;

    // The job has its own hosts file. Its command waits for the lookups that have begun, and then
    // maps the name to an address without a listener.
    const SCRIPT: &str = r#"
        echo 127.0.0.1 localhost >"$1"
        mount --bind "$1" /etc/hosts
        exec "$2" --endpoints "$3" lock x -c "
            while grep -qs rm-resolve /proc/$$/task/*/comm; do :; done
            echo 127.0.0.9 localhost >'$1'
            cat"
    "#;
    let isolated = |script: &str| {
        let mut command = program("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-ec", script, "sh"]);
        command
    };
    if !finish(isolated("true")).status.success() {
        return eprintln!("skipped: this user cannot create namespaces");
    }
    let Some(cluster) = ProxiedCluster::advertising("localhost") else {
        return;
    };
    let counts = cluster.proxies.each_ref().map(Proxy::connections);

    let hosts = tempfile::NamedTempFile::new().expect("a file");
    let mut job = isolated(SCRIPT);
    job.arg(hosts.path()).arg(&*RMCTL);
    job.arg(&cluster.proxies[0].endpoint);
    let _job = Running::start(job);
    for (proxy, before) in cluster.proxies.iter().zip(counts) {
        wait_until("the job has connected", || proxy.connections() > before);
    }
}
