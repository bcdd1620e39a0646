//! Tests of roles and groups while servers restart, die or become unreachable.

use std::collections::BTreeMap;

use rm_net::{AcquireError, Client, Node, Observed};
use rm_test_support::net::{
    Replica, connect, connect_with, elect, until_async, until_balanced, until_leader,
    until_observed, within,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::incarnation::NodeIncarnation;
use super::{Duration, LEASE, LONG, Trio, write};

const SHARDS: usize = 24;

/// Starts two members, and waits until no further shard will move.
async fn settled_pair(clients: &[Client; 2]) -> [Replica; 2] {
    let first = Replica::join(&clients[0].group("g"), "first", SHARDS);
    until_balanced(&[&first], SHARDS).await;
    let second = Replica::join(&clients[1].group("g"), "second", SHARDS);
    until_balanced(&[&first, &second], SHARDS).await;
    [first, second]
}

/// Waits until both members work with the current servers, and compares their shards with `before`.
async fn assert_no_shard_moved(
    clients: &[Client; 2],
    replicas: [Replica; 2],
    before: [BTreeMap<usize, u64>; 2],
) {
    for client in clients {
        let has_both =
            |state: &_| matches!(state, Observed::<Vec<_>>::Known(all) if all.len() == 2);
        until_observed(&mut client.group("g").watch(), has_both).await;
    }
    assert_eq!(replicas.each_ref().map(Replica::shards), before);

    // The view of the remaining member must still follow changes.
    let [first, second] = replicas;
    drop(second);
    until_balanced(&[&first], SHARDS).await;
    let after = first.shards();
    assert!(
        before[0]
            .iter()
            .all(|(index, token)| after[index] == *token)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_restart_moves_no_shard() {
    for is_crash in [true, false] {
        let dir = tempfile::tempdir().expect("a directory");
        let serve = |address: &str| {
            let builder = Node::builder().name("server").lease(LONG).listen(address);
            NodeIncarnation::start(builder.wait_if_empty(false).data_dir(dir.path()))
        };
        let server = serve("127.0.0.1:0").await;
        let address = server.endpoint();
        let clients = [connect(&address, "x").await, connect(&address, "y").await];
        let replicas = settled_pair(&clients).await;
        let before = replicas.each_ref().map(Replica::shards);

        if !is_crash {
            server.node.stop().await;
        }
        server.kill().await;
        let _server = serve(&address).await;
        assert_no_shard_moved(&clients, replicas, before).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn death_of_a_cluster_member_moves_no_shard() {
    let Some(mut trio) = Trio::start(LEASE).await else {
        return;
    };
    let clients = [trio.client("x", "a").await, trio.client("y", "b").await];
    let replicas = settled_pair(&clients).await;
    let before = replicas.each_ref().map(Replica::shards);

    trio.kill("c").await;
    trio.until_members().await;
    assert_no_shard_moved(&clients, replicas, before).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn labels_reach_wanted_and_busy_after_a_failover() {
    let Some(mut trio) = Trio::start(LEASE).await else {
        return;
    };
    let [held, wanted] = <[String; 2]>::try_from(trio.locks_of("c", 2)).expect("two names");
    let agent = Node::builder().name("agent").listen("127.0.0.1:0");
    let agent = agent.creditor(trio.endpoint("a")).start().await.unwrap();
    let reader = connect(&agent.addresses()[0].to_string(), "reader").await;
    let writer = trio.client("writer", "b").await;
    let _holder = writer.rw_lock(&held).write_owned().label("holds").await;
    let guard = reader.rw_lock(&wanted).read_owned().await.unwrap();

    trio.kill("c").await;
    let _waiting = tokio::spawn(writer.rw_lock(&wanted).write_owned().label("waits"));
    assert_eq!(
        within("a waiter", guard.wanted()).await.unwrap().label,
        "waits"
    );

    for client in [reader, trio.client("late", "a").await] {
        for (name, label) in [(&held, "holds"), (&wanted, "waits")] {
            until_async("the error names the label", || async {
                let tried = client.rw_lock(name).try_read_owned().await;
                matches!(tried, Err(AcquireError::Busy { holders }) if holders.iter().any(|it| it.label == label))
            })
            .await;
        }
    }
}

/// Forwards connections to `server`, except those of the client `victim` while `is_cut` is set.
async fn forward(listener: TcpListener, server: String, is_cut: watch::Receiver<bool>) {
    while let Ok((mut near, _)) = listener.accept().await {
        let (server, mut is_cut) = (server.clone(), is_cut.clone());
        tokio::spawn(async move {
            // The first packet contains the client's name.
            let mut hello = Vec::with_capacity(4_096);
            near.read_buf(&mut hello).await?;
            let is_victim = hello.windows(6).any(|bytes| bytes == b"victim");

            let mut far = TcpStream::connect(server).await?;
            far.set_nodelay(true).and(near.set_nodelay(true))?;
            let copy = async {
                far.write_all(&hello).await?;
                copy_bidirectional(&mut near, &mut far).await.map(drop)
            };
            tokio::select! {
                biased;
                _ = is_cut.wait_for(|&is_cut| is_cut), if is_victim => Ok(()),
                copied = copy => copied,
            }
        });
    }
}

/// Starts a cluster, and returns it with a client and a switch for that client's link to `d`.
async fn cluster_with_victim() -> Option<(Trio, Client, watch::Sender<bool>)> {
    let mut trio = Trio::start(LEASE).await?;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let advertised = listener.local_addr().expect("an address").to_string();
    trio.join_with("d", |builder| builder.advertise(advertised))
        .await;
    let (cut, is_cut) = watch::channel(false);
    tokio::spawn(forward(listener, trio.endpoint("d"), is_cut));
    trio.until_members().await;

    let lease = Duration::from_secs(3);
    let victim = connect_with(&trio.endpoint("a"), "victim", |it| it.lease(lease)).await;
    trio.until_known_to(&victim).await;
    Some((trio, victim, cut))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_cannot_reach_one_server_leaves_until_it_can() {
    let Some((trio, victim, cut)) = cluster_with_victim().await else {
        return;
    };
    let [healthy, cut_off] = settled_pair(&[trio.client("x", "a").await, victim]).await;

    cut.send_replace(true);
    until_balanced(&[&healthy], SHARDS).await;
    cut.send_replace(false);
    until_balanced(&[&healthy, &cut_off], SHARDS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_behind_an_agent_that_cannot_reach_one_server_costs_no_lock() {
    let Some((trio, _, cut)) = cluster_with_victim().await else {
        return;
    };
    let agent = Node::builder().name("victim-agent").listen("127.0.0.1:0");
    let agent = agent.creditor(trio.endpoint("a")).start().await.unwrap();
    let behind = agent.addresses()[0].to_string();
    let (watcher, witness) = (connect(&behind, "x").await, connect(&behind, "y").await);
    let kept = write(&watcher, &trio.locks_of("a", 1)[0]).await;
    let doomed = write(&witness, &trio.locks_of("d", 1)[0]).await;
    let mut watch = watcher.group("g").watch();
    until_observed(&mut watch, |state| *state != Observed::Unknown).await;

    cut.send_replace(true);
    until_observed(&mut watch, |state| *state == Observed::Unknown).await;
    within("the agent's lease at d ends", doomed.lost()).await;

    cut.send_replace(false);
    until_observed(&mut watch, |state| *state != Observed::Unknown).await;
    assert!(kept.is_valid());
}

/// Returns the name of a role of whose locks `d` is the root of only the one with `suffix`.
fn role_with_one_lock_at_d(trio: &Trio, suffix: &str) -> String {
    let is_suitable = |role: &String| {
        let is_placed = |it| (trio.root_of(&format!("{role}{it}")) == "d") == (it == suffix);
        ["", "/@bell", "/@watch", "/@alive/1"]
            .into_iter()
            .all(is_placed)
    };
    let mut names = (0..).map(|number| format!("role{number}"));
    names.find(is_suitable).expect("an endless list")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_that_cannot_announce_itself_is_revoked() {
    let Some((trio, victim, cut)) = cluster_with_victim().await else {
        return;
    };
    cut.send_replace(true);

    let term = elect(&victim, &role_with_one_lock_at_d(&trio, "/@bell"), "a").await;
    within("the revocation", term.revoked()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watcher_that_cannot_reach_one_server_reports_an_unknown_state() {
    let Some((trio, victim, cut)) = cluster_with_victim().await else {
        return;
    };

    // Announce a leader with a fixed token, which determines the root of its presence lock.
    let role = role_with_one_lock_at_d(&trio, "/@alive/1");
    let leader = trio.client("leader", "a").await;
    let _presence = write(&leader, &format!("{role}/@alive/1")).await;
    let bell = leader.rw_lock(format!("{role}/@bell"));
    let _bell = bell.write().label("1 0 a").await.unwrap();
    let mut watch = victim.role(role).watch();
    until_leader(&mut watch, Some("a")).await;

    cut.send_replace(true);
    until_observed(&mut watch, |state| *state == Observed::Unknown).await;
    cut.send_replace(false);
    until_leader(&mut watch, Some("a")).await;
}
