//! Tests of objects and transactions over real sockets and disks: stopped object servers, canceled
//! clients, and the errors that are reported.
#![cfg(feature = "objects")]

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use self::servers::{ObjectServers, address, block_database_writes};
use rm_net::objects::operation::BeginError;
use rm_net::objects::{Change, CommitError, Participant, Rejected};
use rm_net::{ClientBuilder, Node};
use rm_test_support::net::{connect, connect_with};

mod faults;
mod fencing;
mod outcomes;
mod servers;
mod write_ahead_log;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn objects_on_two_servers_change_atomically_and_survive_a_restart() {
    let mut servers = ObjectServers::start().await;
    let client = servers.client().await;
    let [ann, ben] = ["n1:ann", "n2:ben"].map(|name| client.object(name).expect("a name"));
    let put = client.transaction().put(&ann, b"70").put(&ben, b"130");
    let committed = put.await.expect("committed");

    for name in ["n1", "n2"] {
        servers.stop(name).await;
        servers.start_one(name).await;
    }
    let seen = client.snapshot([&ann, &ben]).await.expect("read");
    let values: Vec<_> = seen.iter().map(|seen| seen.value.as_deref()).collect();
    assert_eq!(values, [Some(&b"70"[..]), Some(&b"130"[..])]);
    assert!(seen.iter().all(|seen| seen.version == committed.version));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn version_mismatch_changes_nothing_on_any_server() {
    let servers = ObjectServers::start().await;
    let client = servers.client().await;
    let [ann, ben] = ["n1:ann", "n2:ben"].map(|name| client.object(name).expect("a name"));
    let first = client
        .transaction()
        .put(&ben, b"1")
        .await
        .expect("committed");

    let late = client.transaction().put(&ann, b"2").expect(&ben, 0).await;
    let changed = CommitError::Changed {
        object: ben.clone(),
        version: first.version,
    };
    assert_eq!(late, Err(changed));
    let seen = client.snapshot([&ann]).await.expect("read");
    assert_eq!((seen[0].version, &seen[0].value), (0, &None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_transfers_in_both_directions_conserve_money() {
    const MOVERS: usize = 8;
    const MOVES: usize = 25;
    let servers = ObjectServers::start().await;
    let client = servers.client().await;
    let [ann, ben] = ["n1:ann", "n2:ben"].map(|name| client.object(name).expect("a name"));
    let open = client.transaction().put(&ann, b"1000").put(&ben, b"1000");
    open.await.expect("committed");
    let number = |value: &Option<Vec<u8>>| -> i64 {
        let text = value
            .clone()
            .and_then(|value| String::from_utf8(value).ok());
        text.and_then(|text| text.parse().ok()).expect("a number")
    };
    let mut movers = tokio::task::JoinSet::new();
    for mover in 0..MOVERS {
        let (client, ann, ben) = (client.clone(), ann.clone(), ben.clone());
        movers.spawn(async move {
            let (from, to) = if mover % 2 == 0 {
                (ann, ben)
            } else {
                (ben, ann)
            };
            let mut moved = 0;
            while moved < MOVES {
                let seen = client.snapshot([&from, &to]).await.expect("read");
                let [from_has, to_has] = [0, 1].map(|at: usize| number(&seen[at].value));
                let change = client
                    .transaction()
                    .expect(&from, seen[0].version)
                    .expect(&to, seen[1].version);
                let change = change
                    .put(&from, (from_has - 1).to_string())
                    .put(&to, (to_has + 1).to_string());
                match change.await {
                    Ok(_) => moved += 1,
                    Err(CommitError::Changed { .. }) => {}
                    Err(error) => panic!("{error}"),
                }
            }
        });
    }
    let moved = tokio::time::timeout(Duration::from_secs(120), movers.join_all()).await;
    moved.expect("all transfers finish");
    let seen = client.snapshot([&ann, &ben]).await.expect("read");
    let [ann, ben] = [0, 1].map(|at: usize| number(&seen[at].value));
    assert_eq!((ann, ben), (1000, 1000));
}

/// The maximum size of a value in bytes.
const VALUE: usize = 262_144;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn maximum_size_transaction_commits_and_larger_one_is_rejected() {
    let servers = ObjectServers::start().await;
    let client = servers.client().await;
    let object = |node: &str, number: usize| {
        let key = format!("{node}:{number:0>252}");
        client.object(&key).expect("a name")
    };
    let value = |number: u8| vec![number; VALUE - 252];
    // Each object server gets two values, which together reach the size limit for a transaction at
    // one server.
    let all = [("n1", 0), ("n1", 1), ("n2", 0), ("n2", 1)].map(|(node, n)| object(node, n));
    let fill = |number| {
        let all = all.iter();
        all.fold(client.transaction(), |fill, object| {
            fill.put(object, value(number))
        })
    };
    fill(1).await.expect("committed");
    let ann = client.object("n1:ann").expect("a name");
    let many = (0..1_025).map(|number| client.object(&format!("n2:{number}")).expect("a name"));
    let servers = (0..65).map(|number| client.object(&format!("h{number}:x")).expect("a name"));
    let too_large = [
        (fill(2).put(&ann, b"1"), "524288"),
        (client.transaction().put(&ann, vec![0; VALUE + 1]), "262144"),
        (
            many.fold(fill(2), |put, object| put.put(&object, b"")),
            "1024",
        ),
        (
            servers.fold(fill(2), |put, object| put.put(&object, b"")),
            "64",
        ),
    ];
    for (change, limit) in too_large {
        let refused = change.await;
        let Err(CommitError::Invalid { text }) = refused else {
            panic!("{refused:?}");
        };
        assert!(text.contains(limit), "{text}");
    }
    let seen = client.snapshot(&all).await.expect("read");
    assert!(seen.iter().all(|seen| seen.value == Some(value(1))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_larger_than_one_response_is_rejected_with_the_limit() {
    let servers = ObjectServers::start().await;
    let client = servers.client().await;
    let all = (0..129).map(|number| client.object(&format!("n1:{number}")).expect("a name"));
    let all: Vec<_> = all.collect();
    for object in &all {
        let put = client.transaction().put(object, vec![0; VALUE]);
        put.await.expect("committed");
    }
    let seen = client
        .snapshot(&all[1..])
        .await
        .expect("the read fits in one response");
    assert_eq!(seen.len(), 128);
    let refused = client.snapshot(&all).await;
    let Err(CommitError::Invalid { text }) = refused else {
        panic!("the read should be rejected");
    };
    assert!(text.contains("33554432"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unavailable_server_is_named_and_nothing_changes() {
    let mut servers = ObjectServers::start().await;
    let client = servers.client().await;
    let [ann, ben] = ["n1:ann", "n2:ben"].map(|name| client.object(name).expect("a name"));
    servers.stop("n2").await;
    let change = client.transaction().put(&ann, b"1").put(&ben, b"2");
    let change = change.timeout(Duration::from_millis(300)).await;
    let Err(CommitError::Unavailable { text }) = change else {
        panic!("{change:?}");
    };
    assert!(text.contains("'n2'"), "{text}");
    let seen = client.snapshot([&ann]).await.expect("read");
    assert_eq!(seen[0].version, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_lock_holder_changes_nothing() {
    let servers = ObjectServers::start().await;
    let client = servers.client().await;
    let ann = client.object("n1:ann").expect("a name");
    let change = |token| {
        client
            .transaction()
            .put(&ann, b"x")
            .under("volumes/42", token)
    };
    change(7).await.expect("committed");
    change(7).await.expect("the same token can be reused");
    change(9).await.expect("committed");
    let late = change(7).await;
    assert!(
        matches!(late, Err(CommitError::Fenced { mark: 9, .. })),
        "{late:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_without_objects_suggests_the_flag() {
    let dir = tempfile::tempdir().expect("a directory");
    let endpoint = address(dir.path(), "s");
    let node = Node::builder()
        .listen(&*endpoint)
        .wait_if_empty(false)
        .data_dir(dir.path().join("d"));
    let _node = node.start().await.expect("started");
    let client = connect(&endpoint, "client").await;
    let ann = client.object("n1:ann").expect("a name");
    let change = client
        .transaction()
        .put(&ann, b"1")
        .timeout(Duration::from_millis(200));
    let error = change
        .await
        .expect_err("the server is not an object server");
    assert!(error.to_string().contains("--objects"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conflicting_operation_fails_immediately_and_names_the_running_one() {
    let servers = ObjectServers::start().await;
    let client = servers.client().await;
    let first = client
        .operation("set option")
        .exclusive("vol/v0")
        .journal("n1");
    let first = first.await.expect("no operation is running");
    first
        .phase("commit")
        .await
        .expect("the operation holds the volume");

    let other = servers.client().await;
    let second = other
        .operation("delete volume")
        .exclusive("vol/v0")
        .shared("cluster");
    let busy = second
        .journal("n1")
        .await
        .expect_err("another operation is running");
    let text = busy.to_string();
    assert!(text.contains("vol/v0 is in use by 'set option'"), "{text}");
    assert!(text.contains("phase commit"), "{text}");

    first
        .finish()
        .await
        .expect("the operation held the volume until the end");
    let third = other
        .operation("delete volume")
        .exclusive("vol/v0")
        .journal("n1");
    third
        .await
        .expect("the first operation has finished")
        .finish()
        .await
        .expect("finished");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_operation_must_be_acknowledged_before_the_next_begins() {
    let servers = ObjectServers::start().await;
    let client = servers.client().await;
    let begin = || client.operation("create").exclusive("vol/v0").journal("n2");
    let dead = begin().await.expect("no operation is running");
    dead.phase("half done")
        .await
        .expect("the operation holds the volume");
    let id = dead.id();
    drop(dead);

    let left = begin()
        .await
        .expect_err("the journal has an unfinished operation");
    assert!(
        matches!(&left, BeginError::LeftBehind { id: of, phase, .. } if *of == id && phase == "half done"),
        "{left}"
    );
    let next = begin()
        .after(id)
        .await
        .expect("the unfinished operation is acknowledged");
    next.finish().await.expect("finished");
    begin()
        .await
        .expect("the journal is empty")
        .finish()
        .await
        .expect("finished");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_operation_changes_nothing_and_blocks_no_other() {
    let servers = ObjectServers::start().await;
    let client = servers.client().await;
    let volume = client.object("n1:volumes/v0").expect("a name");
    let short = client
        .operation("slow")
        .exclusive("vol/v0")
        .limit(Duration::from_millis(50));
    let short = short.await.expect("no operation is running");
    let tokens = short.tokens();
    short.over().await;
    let late = client
        .transaction()
        .put(&volume, b"slow")
        .under_operation(&short)
        .await;
    assert!(matches!(late, Err(CommitError::Fenced { .. })), "{late:?}");

    let next = client
        .operation("next")
        .exclusive("vol/v0")
        .await
        .expect("the entity is free");
    let put = client
        .transaction()
        .put(&volume, b"next")
        .under_operation(&next);
    put.await.expect("committed");
    // A caller that keeps writing after its time limit has passed is rejected, because its fencing
    // token is stale.
    let late = tokens.into_iter().fold(
        client.transaction().put(&volume, b"slow"),
        |late, (name, token)| late.under(name, token),
    );
    let late = late.await;
    assert!(matches!(late, Err(CommitError::Fenced { .. })), "{late:?}");
    next.finish().await.expect("finished");
}

/// Custom storage that rejects the value `bad`, and fails the first `failures` writes.
#[derive(Clone, Default)]
struct FlakyStorage {
    has: Arc<Mutex<BTreeMap<Vec<u8>, Vec<u8>>>>,
    failures: Arc<AtomicUsize>,
}

impl Participant for FlakyStorage {
    fn check(&self, changes: &[Change<'_>]) -> Result<(), Rejected> {
        let is_bad = |change: &Change<'_>| change.value == Some(b"bad");
        match changes.iter().any(is_bad) {
            true => Err(Rejected("the shelf takes nothing bad".into())),
            false => Ok(()),
        }
    }

    fn apply(&self, changes: &[Change<'_>]) -> io::Result<()> {
        let less = |left: usize| left.checked_sub(1);
        if self
            .failures
            .fetch_update(Ordering::SeqCst, Ordering::SeqCst, less)
            .is_ok()
        {
            return Err(io::Error::other("not now"));
        }
        let mut has = self.has.lock().expect("not poisoned");
        for change in changes {
            match change.value {
                Some(value) => drop(has.insert(change.key.into(), value.into())),
                None => drop(has.remove(change.key)),
            }
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn custom_participant_applies_changes_and_can_abort_the_transaction() {
    let dir = tempfile::tempdir().expect("a directory");
    let shelf = FlakyStorage::default();
    shelf.failures.store(2, Ordering::SeqCst);
    let builder = |name: &str, other: &str| {
        let builder = Node::builder().name(name).listen(address(dir.path(), name));
        let builder = builder.wait_if_empty(false).data_dir(dir.path().join(name));
        builder.object_server(other, address(dir.path(), other))
    };
    let n1 = builder("n1", "n2").start().await.expect("started");
    let n2 = builder("n2", "n1").participant("shelf/", shelf.clone());
    let n2 = n2.start().await.expect("started");
    let client = connect(&address(dir.path(), "n1"), "client").await;
    let [index, ledger] =
        ["n1:index", "n2:shelf/item"].map(|name| client.object(name).expect("a name"));

    let bad = client
        .transaction()
        .put(&index, b"1")
        .put(&ledger, b"bad")
        .await;
    let Err(CommitError::Rejected { text }) = bad else {
        panic!("{bad:?}");
    };
    assert_eq!(text, "the shelf takes nothing bad");
    let good = client.transaction().put(&index, b"1").put(&ledger, b"good");
    good.await.expect("committed");
    // A read waits until the committed change has been applied to the storage, although the first
    // attempts to apply it fail.
    let seen = client.snapshot([&index, &ledger]).await.expect("read");
    assert!(seen.iter().all(|seen| seen.version > 0));
    let has = shelf.has.lock().expect("not poisoned").clone();
    assert_eq!(
        has,
        BTreeMap::from([(b"shelf/item".to_vec(), b"good".to_vec())])
    );
    n1.stop().await;
    n2.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn participant_applies_committed_change_despite_server_disk_failure() {
    let dir = tempfile::tempdir().expect("a directory");
    let shelf = FlakyStorage::default();
    shelf.failures.store(1, Ordering::SeqCst);
    let builder = Node::builder().name("n1").listen(address(dir.path(), "n1"));
    let builder = builder.wait_if_empty(false).data_dir(dir.path().join("n1"));
    let builder = builder.participant("shelf/", shelf.clone());
    let node = builder.start().await.expect("started");
    let client = connect(&address(dir.path(), "n1"), "client").await;
    let [own, ledger] =
        ["n1:own", "n1:shelf/item"].map(|name| client.object(name).expect("a name"));
    client
        .transaction()
        .put(&ledger, b"good")
        .await
        .expect("committed");
    // The committed change has not been applied to the custom storage yet. A disk failure now makes
    // the object server reload its state from disk.
    let jammed = block_database_writes(dir.path(), "n1");
    let refused = client.transaction().put(&own, b"1").await;
    refused.expect_err("the disk rejects writes");
    drop(jammed);
    let seen = client.snapshot([&ledger]).await.expect("read");
    assert_eq!(seen[0].value.as_deref(), Some(&b"good"[..]));
    let has = shelf.has.lock().expect("not poisoned").clone();
    assert_eq!(
        has,
        BTreeMap::from([(b"shelf/item".to_vec(), b"good".to_vec())])
    );
    node.stop().await;
}

#[tokio::test]
async fn an_operation_is_over_as_soon_as_a_lock_is_lost() {
    let servers = ObjectServers::start().await;
    let client = connect_with(
        &address(servers.dir.path(), "n1"),
        "client",
        ClientBuilder::without_thread,
    )
    .await;
    let operation = client.operation("work").exclusive("vol/v0").await;
    let operation = operation.expect("the entity is free");
    // The client's tasks run on this thread, so yielding lets them run, and no sleep is needed.
    let is_over = async || {
        for _ in 0..16 {
            tokio::task::yield_now().await;
        }
        futures_util::FutureExt::now_or_never(operation.over()).is_some()
    };
    assert!(!is_over().await);
    client.domain().shut_down();
    assert!(is_over().await);
}
