//! Tests that a holder is notified of losing its lock when it cannot reach the lock's new root.
//!
//! In these tests, each holder has its own lock and does nothing but wait to be notified of its
//! loss. Any other call on the lock, such as `is_valid`, would trigger the notification as a side
//! effect.

use rm_core::id::{ResourceKey, TypeId};
use rm_core::resource::ResourceType as _;
use rm_core::time::Time;
use rm_core::view::View;
use rm_dlm::{DlmType, Mode};
use rm_net::{Client, Node};
use rm_rwlock::LostReason;
use rm_rwlock::all::LockSpec;
use rm_test_support::net::{RW, connect, now, until, within};
use rm_test_support::proxy::Proxy;
use rm_types::{ByteRangeType, SemaphoreType};
use tokio::task::JoinHandle;

use super::trio::Trio;
use super::{LEASE, granted, next, write};

/// A cluster in which new clients cannot reach the member `a`.
struct Partition {
    trio: Trio,
    /// A client that reaches every member.
    successor: Client,
    _proxy: Proxy,
}

impl Partition {
    async fn start() -> Option<Self> {
        let mut trio = Trio::empty(LEASE)?;
        let proxy = Proxy::to("").await;
        trio.join_with("a", |member| member.advertise(&proxy.endpoint))
            .await;
        proxy.lead_to(&trio.endpoint("a"));
        trio.join("b").await;
        trio.join("c").await;
        trio.until_members().await;
        let successor = trio.client("successor", "b").await;
        // Lock a resource on member `a` from the client and from each member. Each grant proves
        // that the requester is connected to `a`.
        let lock = trio.lock_of("a");
        drop(write(&successor, &lock).await);
        for member in ["a", "b", "c"] {
            let request = trio.node(member).rw_lock(&lock).write_owned();
            let guard = within("a member reaches `a`", request).await;
            drop(guard.expect("granted"));
        }
        // Established connections stay open, and new ones fail.
        proxy.lead_to("");
        Some(Self {
            trio,
            successor,
            _proxy: proxy,
        })
    }

    /// Returns a resource name whose root changes from member `c` to member `a` when `c` dies. The
    /// resource key is the name followed by `suffix`.
    fn moving(&self, type_id: TypeId, prefix: &str, suffix: &str) -> String {
        let before = self.trio.node("b").domain().view().expect("a view");
        let mut survivors = before.members().to_vec();
        survivors.retain(|member| member.name != b"c");
        let after = View::new(before.epoch() + 1, LEASE, survivors).expect("a view");
        let moves = |name: &String| {
            let key = ResourceKey::new(format!("{name}{suffix}").as_bytes()).expect("a name");
            let root = |view: &View| view.root(type_id, &key).expect("a root").name.clone();
            root(&before) == b"c" && root(&after) == b"a"
        };
        let mut names = (0..).map(|number| format!("{prefix}/{number}"));
        names.find(moves).expect("the names are endless")
    }

    /// Kills member `c`, and asserts that every holder is notified of losing its lock before the
    /// `successor` client gets `lock`.
    async fn assert_notified_first(mut self, lock: &str, holders: Vec<(&str, Notified)>) {
        self.trio.kill("c").await;
        let (_guard, granted_at) = granted(next(&self.successor, lock)).await;
        for (holder, notified) in holders {
            let notified_at = within(holder, notified).await.expect("no panic");
            assert!(notified_at < granted_at, "{holder} was notified too late");
        }
    }
}

/// A task that returns the time at which a holder was notified.
type Notified = JoinHandle<Time>;

fn notified(loss: impl Future<Output = LostReason> + Send + 'static) -> Notified {
    tokio::spawn(async move {
        assert_eq!(loss.await, LostReason::LeaseExpired);
        now()
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guards_of_every_type_report_the_loss_before_the_new_root_grants_the_lock() {
    let Some(cluster) = Partition::start().await else {
        return;
    };
    let holder = cluster.trio.client("holder", "b").await;
    let lock = cluster.moving(RW, "write", "");
    let writer = write(&holder, &lock).await;
    let reader = holder.rw_lock(cluster.moving(RW, "read", "")).read_owned();
    let reader = reader.await.expect("free");
    let all = holder.lock_all([LockSpec::write(cluster.moving(RW, "all", ""))]);
    let all = all.await.expect("free");
    let permit = holder.semaphore(cluster.moving(SemaphoreType::ID, "units", "#2"), 2);
    let permit = permit.acquire_owned(1).await.expect("free");
    let range = holder.byte_range(cluster.moving(ByteRangeType::ID, "range", ""));
    let range = range.write_owned(0..8).await.expect("free");
    let six = holder.dlm_lock(cluster.moving(DlmType::ID, "six", ""));
    let six = six.lock_owned(Mode::Ex).await.expect("free");
    let wanted = async move { reader.wanted().await.expect_err("no request waits") };
    let holders = vec![
        ("a writer", notified(async move { writer.lost().await })),
        ("a reader in `wanted`", notified(wanted)),
        ("a group", notified(async move { all.lost().await.why })),
        ("a permit", notified(async move { permit.lost().await })),
        ("a byte range", notified(async move { range.lost().await })),
        ("a six-mode lock", notified(async move { six.lost().await })),
    ];
    cluster.assert_notified_first(&lock, holders).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relay_and_its_client_report_the_loss_before_the_new_root_grants_the_lock() {
    let Some(cluster) = Partition::start().await else {
        return;
    };
    let relay = Node::builder().name("relay").listen("127.0.0.1:0");
    let relay = relay.creditor(cluster.trio.endpoint("b")).start().await;
    let relay = relay.expect("started");
    until("the relay has a view", || relay.domain().view().is_some()).await;
    let endpoint = relay
        .local_addr()
        .expect("the relay is listening")
        .to_string();
    let client = connect(&endpoint, "holder").await;
    let lock = cluster.moving(RW, "client", "");
    let remote = write(&client, &lock).await;
    let local = relay.rw_lock(cluster.moving(RW, "relay", "")).write_owned();
    let local = local.await.expect("free");
    let holders = vec![
        ("the client", notified(async move { remote.lost().await })),
        ("the relay", notified(async move { local.lost().await })),
    ];
    cluster.assert_notified_first(&lock, holders).await;
}
