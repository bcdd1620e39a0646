//! Tests of clusters whose etcd restarts without its data, and of members that run on a copied data
//! directory.
//!
//! A restarted member listens on a new port, so a client that held a lock before the restart cannot
//! reach the member to claim the lock.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rm_core::inspect::NodeState;
use rm_core::time::Time;
use rm_net::etcd::EtcdConfig;
use rm_net::testing::Etcd;
use rm_net::{Client, Node, StartError};
use rm_rwlock::OwnedWriteGuard;
use rm_test_support::cli::http;
use rm_test_support::net::{POLL_INTERVAL, connect, now, until, within};

use super::incarnation::NodeIncarnation;
use super::trio::{NAMES, Trio};
use super::{LEASE, granted, next, write};

/// The lease that members grant after etcd has lost its data. It is shorter than [`LEASE`], but the
/// members must still wait for the old, longer leases to expire.
const SHORTER: Duration = Duration::from_secs(2);

async fn start(etcd: &Etcd, name: &str, dir: &Path, lease: Duration) -> NodeIncarnation {
    let config = EtcdConfig::new("test", &etcd.endpoint()).expect("a configuration");
    let builder = Node::builder().name(name).listen("127.0.0.1:0");
    NodeIncarnation::start(builder.data_dir(dir).etcd(config).lease(lease)).await
}

async fn until_member(member: &NodeIncarnation) {
    until("the node is a member", || {
        let node_state = member.node.status().standing;
        matches!(node_state, NodeState::Active | NodeState::Gathering)
    })
    .await;
}

/// A lock that was granted before etcd lost all records of the cluster.
struct OldHold {
    guard: OwnedWriteGuard,
    /// The time until which the holder may use the lock.
    deadline: Time,
    _client: Client,
}

impl OldHold {
    /// Takes a lock from member "a" in `dir`, then kills the member and wipes etcd.
    async fn take(etcd: &mut Etcd, dir: &Path) -> Self {
        let member = start(etcd, "a", dir, LEASE).await;
        until_member(&member).await;
        let client = connect(&member.endpoint(), "old").await;
        let guard = write(&client, "x").await;
        member.kill().await;
        let deadline = now().after(guard.valid_for().expect("the guard has a lease"));
        etcd.kill();
        etcd.wipe();
        etcd.start_again();
        Self {
            guard,
            deadline,
            _client: client,
        }
    }

    async fn assert_waited_out_by(&self, member: &NodeIncarnation) {
        until_member(member).await;
        let client = connect(&member.endpoint(), "new").await;
        let (guard, at) = granted(next(&client, "x")).await;
        assert!(at >= self.deadline, "two clients held the lock");
        assert!(guard.fence() > self.guard.fence(), "the token did not rise");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_on_a_copy_of_a_data_directory_does_not_evict_the_original() {
    let Some(etcd) = Etcd::start() else {
        return;
    };
    let [dir, copy] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    // A longer lease could delay a wrong eviction beyond the end of the test.
    let lease = 5 * LEASE;
    let original = start(&etcd, "a", dir.path(), lease).await;
    until_member(&original).await;
    let registration = dir.path().join("member.json");
    until("the member has saved its registration", || {
        registration.exists()
    })
    .await;
    for entry in fs::read_dir(dir.path()).expect("readable") {
        let entry = entry.expect("readable");
        fs::copy(entry.path(), copy.path().join(entry.file_name())).expect("copied");
    }
    let second = start(&etcd, "a", copy.path(), lease).await;
    until("the member has a view", || {
        second.node.domain().view().is_some()
    })
    .await;
    let view = original.node.domain().view();
    // Suppose that a node on the copied data directory were taken as proof that the original member
    // is dead. That member would be evicted in about a second, so watch for longer.
    let end = now().after(Duration::from_secs(3));
    while now() < end {
        assert_eq!(
            second.node.domain().view(),
            view,
            "the original was evicted"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Makes every write of `cluster.json` fail until the returned directory is removed.
fn block_cluster_file(dir: &Path) -> PathBuf {
    let staged = dir.join("cluster.json.new");
    if staged.exists() {
        fs::remove_file(&staged).expect("removed");
    }
    fs::create_dir(&staged).expect("created");
    staged
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_member_does_not_start_on_a_directory_that_cannot_be_written() {
    let Some(etcd) = Etcd::start() else {
        return;
    };
    let dir = tempfile::tempdir().expect("a directory");
    block_cluster_file(dir.path());
    let config = EtcdConfig::new("test", &etcd.endpoint()).expect("a configuration");
    let builder = Node::builder().listen("127.0.0.1:0").data_dir(dir.path());
    let started = builder.etcd(config).start().await;
    assert!(matches!(started, Err(StartError::DataDir { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_member_grants_nothing_until_its_directory_records_the_cluster() {
    let Some(mut etcd) = Etcd::start() else {
        return;
    };
    let dir = tempfile::tempdir().expect("a directory");
    // An etcd that is killed before its first election may never serve again.
    drop(etcd.ctl(&["--command-timeout=60s", "get", "ready"]));
    etcd.kill();
    let member = start(&etcd, "a", dir.path(), LEASE).await;
    let blocker = block_cluster_file(dir.path());
    etcd.start_again();
    until("the member has a view", || {
        member.node.domain().view().is_some()
    })
    .await;
    let lock = member.node.rw_lock("x");
    let early = lock.write().timeout(Duration::from_secs(2)).await;
    assert!(early.is_err(), "granted without a record");
    fs::remove_dir(blocker).expect("removed");
    assert!(within("the lock is granted", lock.write()).await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_with_high_registration_numbers_rejoin_an_empty_etcd() {
    let Some(mut trio) = Trio::empty(LEASE) else {
        return;
    };

    // The members alone cannot give an empty etcd that many revisions before the test times out.
    let (address, put) = (trio.etcd.endpoint(), r#"{"key": "aw==", "value": "dg=="}"#);
    for _ in 0..2_000 {
        let is_stored = || http::request(&address, "POST", "/v3/kv/put", "", put).status == 200;
        until("etcd stores a key", is_stored).await;
    }

    for name in NAMES {
        trio.join(name).await;
    }
    trio.until_members().await;
    let old_epoch = trio.epoch();

    trio.etcd.kill();
    trio.etcd.wipe();
    trio.etcd.start_again();
    until("the cluster is reset", || trio.epoch() > old_epoch).await;
    trio.until_members().await;
}

mod timed {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_member_that_restarts_twice_on_an_empty_etcd_waits_out_the_old_lease() {
        let Some(mut etcd) = Etcd::start() else {
            return;
        };
        let dir = tempfile::tempdir().expect("a directory");
        let old = OldHold::take(&mut etcd, dir.path()).await;
        let member = start(&etcd, "a", dir.path(), SHORTER).await;
        until("the member has a view", || {
            member.node.domain().view().is_some()
        })
        .await;
        member.kill().await;
        let member = start(&etcd, "a", dir.path(), SHORTER).await;
        old.assert_waited_out_by(&member).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_old_member_makes_a_cluster_that_a_new_member_founded_wait_out_the_old_lease() {
        let Some(mut etcd) = Etcd::start() else {
            return;
        };
        let dir = tempfile::tempdir().expect("a directory");
        let old = OldHold::take(&mut etcd, &dir.path().join("a")).await;
        let founder = start(&etcd, "n", &dir.path().join("n"), SHORTER).await;
        until_member(&founder).await;
        let member = start(&etcd, "a", &dir.path().join("a"), SHORTER).await;
        old.assert_waited_out_by(&member).await;
    }
}
