//! A cluster of `rmd` processes with a real etcd.

use rm_net::testing::Etcd;
use serde_json::Value;

use super::Daemon;

/// The members of a cluster and their etcd. All processes are killed on drop.
#[derive(Debug)]
pub struct DaemonCluster {
    /// The members, in the order in which they were started.
    pub servers: Vec<Daemon>,
    /// The cluster's coordinator.
    pub etcd: Etcd,
    /// The flags that all members share.
    flags: Vec<String>,
}

impl DaemonCluster {
    /// Starts a member with `flags` for each name, and waits until the cluster has formed. Returns
    /// `None` if etcd is not installed.
    pub fn start(names: &[&str], flags: &[&str]) -> Option<Self> {
        let mut cluster = Self {
            servers: Vec::new(),
            etcd: Etcd::start()?,
            flags: flags.iter().map(ToString::to_string).collect(),
        };

        for name in names {
            cluster.join(name);
        }
        cluster.until_formed();
        Some(cluster)
    }

    /// Starts another member, without waiting for it to join.
    pub fn join(&mut self, name: &str) {
        self.join_through(&self.etcd.endpoint(), name);
    }

    /// Like [`join`](Self::join), but the member reaches etcd at the address `etcd`.
    pub fn join_through(&mut self, etcd: &str, name: &str) {
        let flags = Vec::from_iter(self.flags.iter().map(String::as_str));
        self.servers.push(start_member(etcd, name, &flags));
    }

    /// Restarts the member at `index` under `name`, and waits until the cluster has formed.
    pub fn restart(&mut self, index: usize, name: &str) {
        let own = member_flags(&self.etcd.endpoint(), name);
        let flags = Vec::from_iter(own.iter().chain(&self.flags).map(String::as_str));
        self.servers[index].kill_and_start_again_with(&flags);
        self.until_formed();
    }

    /// Waits until each member is active and has all members in its view.
    pub fn until_formed(&self) {
        for server in &self.servers {
            until_members(server, self.servers.len());
        }
    }

    /// Returns the comma-separated addresses of the members.
    pub fn endpoints(&self) -> String {
        let addresses = self.servers.iter().map(|server| server.address.as_str());
        addresses.collect::<Vec<_>>().join(",")
    }
}

/// Starts a member that reaches etcd at the address `etcd`.
pub fn start_member(etcd: &str, name: &str, flags: &[&str]) -> Daemon {
    let [coordinator, name] = member_flags(etcd, name);
    Daemon::start_with(&[&[coordinator.as_str(), &name], flags].concat())
}

/// Waits until `server` is active in a view of `count` members, and returns that view.
#[track_caller]
pub fn until_members(server: &Daemon, count: usize) -> Value {
    server.until_object(&["--json", "members"], |view| {
        view["standing"] == "active" && view["members"].as_array().map(Vec::len) == Some(count)
    })
}

fn member_flags(etcd: &str, name: &str) -> [String; 2] {
    [
        format!("--coordinator=etcd={etcd}"),
        format!("--name={name}"),
    ]
}
