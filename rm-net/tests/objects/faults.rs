//! Tests of object server faults: copied and deleted databases, failing disks, addresses that belong
//! to another server, and unsupported clients.

use std::future::IntoFuture as _;
use std::time::Duration;

use rm_net::objects::{CommitError, TransactionOutcome};
use rm_net::{Client, Node};
use rm_protocol::session::packet::{Body, Hello, RefuseCode, Release};
use rm_test_support::net::{Raw, connect, hello, until_async};
use rm_test_support::proxy::Cable;

use crate::servers::{ObjectServers, Proxied, address, block_database_writes};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_on_a_copy_of_another_servers_directory_joins_no_transaction() {
    let mut servers = ObjectServers::start().await;
    servers.stop("n2").await;
    let dir = servers.dir.path().to_owned();
    for file in ["objects.db", "objects.db-wal"] {
        let copied = std::fs::copy(dir.join("n1").join(file), dir.join("n2").join(file));
        assert!(copied.is_ok() || file.ends_with("-wal"), "{copied:?}");
    }
    let copy = Node::builder().name("n2").listen(address(&dir, "n2"));
    let copy = copy
        .wait_if_empty(false)
        .data_dir(dir.join("n2"))
        .renamed_from("n1");
    let _copy = copy.start().await.expect("started");
    let client = servers.client().await;
    let [ann, ben] = ["n1:ann", "n2:ben"].map(|name| client.object(name).expect("a name"));
    let both = client.transaction().put(&ann, b"1").put(&ben, b"2");
    let refused = both.timeout(Duration::from_millis(500)).await;
    assert!(
        matches!(refused, Err(CommitError::Unavailable { .. })),
        "{refused:?}"
    );
    let seen = client
        .snapshot([&ann])
        .await
        .expect("n1 still works on its own");
    assert_eq!(seen[0].version, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_waiting_for_an_unavailable_server_share_one_connection() {
    let mut servers = ObjectServers::start().await;
    let client = servers.client().await;
    servers.stop("n2").await;
    let mut waiting = tokio::task::JoinSet::new();
    for number in 0..50 {
        let [here, there] =
            ["n1", "n2"].map(|node| client.object(&format!("{node}:{number}")).expect("a name"));
        let both = client.transaction().put(&here, b"1").put(&there, b"2");
        waiting.spawn(both.timeout(Duration::from_secs(30)).into_future());
    }
    servers.start_one("n2").await;
    for done in waiting.join_all().await {
        done.expect("committed");
    }
    // Expect the listening socket of `n2`, plus the connections that it accepted from the other
    // object server and from the client.
    let sockets = std::fs::read_to_string("/proc/net/unix").expect("Linux lists its Unix sockets");
    let path = servers.dir.path().join("n2.sock").display().to_string();
    let open = sockets.lines().filter(|line| line.ends_with(&path)).count();
    assert!((2..=4).contains(&open), "{open} sockets");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_with_failing_disk_never_denies_a_commit() {
    let servers = ObjectServers::start().await;
    let client = servers.client().await;
    let own = client.object("n1:own").expect("a name");
    let put = client.transaction().put(&own, b"1").await;
    let id = put.expect("committed").id;
    let _jam = block_database_writes(servers.dir.path(), "n1");
    let other = client.transaction().put(&own, b"2").await;
    other.expect_err("the disk rejects writes");
    assert_ne!(
        client.outcome(id).await,
        Ok(TransactionOutcome::NotDone),
        "the transaction was committed"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_waiting_for_one_server_do_not_block_others() {
    let mut servers = ObjectServers::start().await;
    let client = servers.client().await;
    servers.stop("n2").await;
    let mut waiting = Vec::new();
    for number in 0..5_000 {
        let [a, b] = ["n1:a", "n2:b"].map(|name| client.object(&format!("{name}{number}")));
        let (a, b) = (a.expect("a name"), b.expect("a name"));
        let put = client.transaction().put(&a, b"1").put(&b, b"1");
        waiting.push(tokio::spawn(
            put.timeout(Duration::from_secs(60)).into_future(),
        ));
    }
    let own = client.object("n1:own").expect("a name");
    for _ in 0..100 {
        let put = client.transaction().put(&own, b"1").await;
        put.expect("the transaction has no conflict");
    }
    waiting.iter().for_each(tokio::task::JoinHandle::abort);
    let put = client.transaction().put(&own, b"1").await;
    put.expect("the transaction has no conflict");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renamed_server_no_longer_serves_its_former_name() {
    let mut servers = ObjectServers::start().await;
    let client = servers.client().await;
    let [one, new, old] =
        ["n1:one", "n9:new", "n2:old"].map(|name| client.object(name).expect("a name"));
    let first = client.transaction().put(&one, b"1").put(&old, b"1").await;
    first.expect("both servers are running");

    servers.stop("n2").await;
    let dir = servers.dir.path().to_owned();
    let renamed = Node::builder().name("n9").listen(address(&dir, "n2"));
    let renamed = renamed
        .wait_if_empty(false)
        .data_dir(dir.join("n2"))
        .renamed_from("n2")
        .object_server("n1", address(&dir, "n1"));
    let _renamed = renamed.start().await.expect("started");
    let is_known = async || {
        client
            .transaction()
            .put(&one, b"2")
            .put(&new, b"2")
            .await
            .is_ok()
    };
    until_async("the new name is known", is_known).await;
    let both = client.transaction().put(&new, b"3").put(&old, b"3");
    let both = both.timeout(Duration::from_secs(1)).await;
    assert!(
        matches!(both, Err(CommitError::Unavailable { .. })),
        "{both:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transaction_reported_as_not_done_cannot_commit_after_a_restart() {
    let mut servers = ObjectServers::start().await;
    let client = servers.client().await;
    let own = client.object("n1:own").expect("a name");
    let late = client.transaction().put(&own, b"1");
    assert_eq!(
        client.outcome(late.id()).await,
        Ok(TransactionOutcome::NotDone)
    );
    servers.stop("n1").await;
    servers.start_one("n1").await;
    let refused = late.await;
    assert!(
        refused.is_err(),
        "the transaction was already reported as not done: {refused:?}"
    );
    let next = client.transaction().put(&own, b"2").await;
    next.expect("a new transaction commits");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_server_at_a_peer_address_is_named_in_the_error() {
    let dir = tempfile::tempdir().expect("a directory");
    let at = |name: &str| address(dir.path(), name);
    let builder = |name: &str| {
        let builder = Node::builder().name(name).listen(at(name));
        builder
            .wait_if_empty(false)
            .data_dir(dir.path().join(name))
            .objects()
    };
    let exchanged = builder("n1").object_server("n2", at("n3"));
    let exchanged = exchanged.object_server("n3", at("n2"));
    let _n1 = exchanged.start().await.expect("started");
    let _n2 = builder("n2").start().await.expect("started");
    let _n3 = builder("n3").start().await.expect("started");
    let client = connect(&at("n1"), "client").await;
    let [own, other] = ["n1:own", "n2:other"].map(|name| client.object(name).expect("a name"));
    let both = client.transaction().put(&own, b"1").put(&other, b"1").await;
    let Err(CommitError::Unavailable { text, .. }) = &both else {
        panic!("{both:?}");
    };
    assert!(text.contains("is 'n3', not 'n2'"), "{text}");
    let alone = client.transaction().put(&own, b"2").await;
    alone.expect("the other servers are not needed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_with_deleted_database_reports_it_and_rejects_writes() {
    let servers = ObjectServers::start().await;
    let client = servers.client().await;
    let own = client.object("n1:own").expect("a name");
    let first = client.transaction().put(&own, b"1").await;
    first.expect("committed");
    let file = servers.dir.path().join("n1").join("objects.db");
    std::fs::remove_file(file).expect("the database exists");
    let lost = client.transaction().put(&own, b"2").await;
    let Err(CommitError::Unavailable { text, .. }) = &lost else {
        panic!("{lost:?}");
    };
    assert!(text.contains("is gone or was replaced"), "{text}");
}

#[tokio::test]
async fn snapshot_from_an_unresponsive_server_is_unavailable() {
    let server = Proxied::start().await;
    let client = Client::connect(&server.proxy.endpoint).await;
    let client = client.expect("connected");
    let object = client.object("n1:a").expect("a name");
    client.snapshot([&object]).await.expect("read");
    server.proxy.set(Cable::Held);
    let read = client.snapshot([&object]);
    let read = read.timeout(Duration::from_millis(20)).await;
    assert!(
        matches!(read, Err(CommitError::Unavailable { .. })),
        "{read:?}"
    );
}

#[tokio::test]
async fn older_client_is_refused_with_the_upgrade_step() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = Node::builder()
        .name("n1")
        .listen("127.0.0.1:0")
        .data_dir(dir.path())
        .objects();
    let server = server.start().await.expect("started");
    let mut client = Raw::connect(&server.local_addr().expect("it listens").to_string()).await;
    let hello = Hello {
        release: Release::default(),
        ..hello(b"objects@old")
    };
    client.say(Body::Hello(hello)).await;

    let (code, text) = client.refusal().await;
    assert_eq!(code, RefuseCode::Version);
    assert!(text.contains("upgrade it to 0.2.0"), "{text}");
}
