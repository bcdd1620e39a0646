//! A test fixture with three cluster members and their etcd.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rm_core::id::ResourceKey;
use rm_core::inspect::{NodeState, StatusView};
use rm_core::view::View;
use rm_net::etcd::EtcdConfig;
use rm_net::testing::Etcd;
use rm_net::{Client, Node, NodeBuilder};
use rm_test_support::net::{RW, connect, until};
use tempfile::TempDir;

use super::incarnation::NodeIncarnation;

/// The initial members of every cluster.
pub(crate) const NAMES: [&str; 3] = ["a", "b", "c"];

/// A cluster whose members have one-letter names.
pub(crate) struct Trio {
    pub(crate) etcd: Etcd,
    pub(crate) members: BTreeMap<String, NodeIncarnation>,
    lease: Duration,
    /// The parent of the members' data directories, which persist across restarts.
    dir: TempDir,
}

impl Trio {
    /// Starts three members and waits until each is active in a view of all three. Returns `None`
    /// if etcd is not installed.
    pub(crate) async fn start(lease: Duration) -> Option<Self> {
        let mut trio = Self::empty(lease)?;
        for name in NAMES {
            trio.join(name).await;
        }
        trio.until_members().await;

        // A founding member grants locks while it still waits for reports, but refuses commands.
        let is_active = |name| trio.status(name).standing == NodeState::Active;
        until("all are active", || NAMES.into_iter().all(is_active)).await;
        Some(trio)
    }

    /// Starts an etcd without members. Returns `None` if etcd is not installed.
    pub(crate) fn empty(lease: Duration) -> Option<Self> {
        Some(Self {
            etcd: Etcd::start()?,
            members: BTreeMap::new(),
            lease,
            dir: tempfile::tempdir().expect("a directory"),
        })
    }

    pub(crate) fn config(&self) -> EtcdConfig {
        EtcdConfig::new("test", &self.etcd.endpoint()).expect("a configuration")
    }

    /// Starts a new member, or restarts one that was stopped.
    pub(crate) async fn join(&mut self, name: &str) {
        self.join_with(name, |builder| builder).await;
    }

    /// Starts a member with additional settings.
    pub(crate) async fn join_with(
        &mut self,
        name: &str,
        configure: impl FnOnce(NodeBuilder) -> NodeBuilder,
    ) {
        let builder = Node::builder().name(name).listen("127.0.0.1:0");
        let builder = builder.data_dir(self.dir.path().join(name));
        let builder = builder.etcd(self.config()).lease(self.lease);
        let incarnation = NodeIncarnation::start(configure(builder)).await;
        self.members.insert(name.to_owned(), incarnation);
    }

    /// Stops a member without notifying its peers.
    pub(crate) async fn kill(&mut self, name: &str) {
        let incarnation = self.members.remove(name).expect("the member is running");
        incarnation.kill().await;
    }

    pub(crate) fn node(&self, name: &str) -> &Node {
        &self.members[name].node
    }

    pub(crate) fn endpoint(&self, name: &str) -> String {
        self.members[name].endpoint()
    }

    pub(crate) fn status(&self, name: &str) -> StatusView {
        self.node(name).status()
    }

    /// Returns a status counter of the named member.
    pub(crate) fn counter(&self, name: &str, counter: &str) -> u64 {
        let counters = self.status(name).counters;
        let found = counters.iter().find(|(name, _)| name == counter);
        found.unwrap_or_else(|| panic!("no counter {counter}")).1
    }

    /// Connects a client that is configured with the address of only one member.
    pub(crate) async fn client(&self, name: &str, member: &str) -> Client {
        let client = connect(&self.endpoint(member), name).await;
        until("the client has the current view", || {
            client.domain().view() == self.node(member).domain().view()
        })
        .await;
        client
    }

    /// Waits until the view of each running member lists exactly the running members.
    pub(crate) async fn until_members(&self) {
        let names: Vec<_> = self.members.keys().map(String::as_str).collect();
        let sees_all = |member: &NodeIncarnation| {
            let is_member = matches!(
                member.node.status().standing,
                NodeState::Active | NodeState::Gathering
            );
            is_member && names_in(member.node.domain().view().as_ref()) == names.concat()
        };
        until("all views match the running members", || {
            self.members.values().all(sees_all)
        })
        .await;
    }

    /// Waits until the client's view lists exactly the running members.
    pub(crate) async fn until_known_to(&self, client: &Client) {
        let names: String = self.members.keys().map(String::as_str).collect();
        until("the client's view matches the running members", || {
            names_in(client.domain().view().as_ref()) == names
        })
        .await;
    }

    pub(crate) fn epoch(&self) -> u32 {
        let member = self.members.values().next().expect("a member is running");
        member.node.domain().view().map_or(0, |view| view.epoch())
    }

    /// Returns the member that is the root of `lock`.
    pub(crate) fn root_of(&self, lock: &str) -> String {
        let member = self.members.values().next().expect("a member is running");
        let view = member.node.domain().view().expect("the member has a view");
        root_in(&view, lock)
    }

    /// Returns the names of `count` locks whose root is `member`.
    pub(crate) fn locks_of(&self, member: &str, count: usize) -> Vec<String> {
        let names = (0..).map(|number| format!("lock/{number}"));
        let names = names.filter(|name| self.root_of(name) == member);
        names.take(count).collect()
    }

    /// Returns the name of a lock whose root is `member`.
    pub(crate) fn lock_of(&self, member: &str) -> String {
        self.locks_of(member, 1).remove(0)
    }
}

/// Returns the root of `lock` in `view`.
pub(crate) fn root_in(view: &View, lock: &str) -> String {
    let key = ResourceKey::new(lock.as_bytes()).expect("a name");
    let root = view
        .root(RW, &key)
        .expect("at least one member is not leaving");
    String::from_utf8_lossy(&root.name).into_owned()
}

fn names_in(view: Option<&Arc<View>>) -> String {
    let members = view.into_iter().flat_map(|view| view.members());
    members
        .map(|member| String::from_utf8_lossy(&member.name))
        .collect()
}
