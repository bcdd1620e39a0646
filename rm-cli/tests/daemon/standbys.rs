//! Tests of how metrics, the page and `rmctl` show standbys, leaders and groups.

use std::time::{Duration, Instant};

use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::http::{self, get};
use rm_test_support::cli::{Daemon, objects};
use rm_test_support::net::{Replica, connect, elect, until, until_balanced};
use rm_test_support::process::{Running, stdout};
use rm_test_support::wait::wait_until;
use rustix::process::Signal;

/// Waits until `rmctl show` lists a request with `label` among the waiters of `name`.
fn until_waiting(daemon: &Daemon, name: &str, label: &str) {
    daemon.until_output(&["show", name], |shown| stdout(shown).contains(label));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn standbys_and_watchers_are_not_reported_as_contention() {
    let (daemon, page) = http::daemon(&[]);
    let agent = Agent::of(&daemon);
    let direct = connect(&daemon.address, "direct").await;
    let term = elect(&direct, "x", "leader:80").await;

    let relayed = connect(&agent.address, "relayed").await;
    let role = relayed.role("x");
    let _watch = role.watch();
    let _standby = tokio::spawn(async move { role.campaign("standby:80").await });
    let _unit =
        Running::start(daemon.rmctl(&["lock", "--standby", "--label=unit:80", "x", "--", "true"]));
    until_waiting(&daemon, "x", "standby:80");
    until_waiting(&daemon, "x", "unit:80");
    until_waiting(&daemon, &format!("x/@alive/{}", term.fence()), "watcher");

    wait_until("no request counts as waiting", || {
        let metrics = get(&page, "/metrics").body;
        let is_zero = |name| metrics.contains(&format!("\n{name}{{type=\"rw-lock\"}} 0\n"));
        is_zero("rm_lock_oldest_wait_seconds") && is_zero("rm_lock_waiting")
    });
    let waits = get(&page, "/waits").json();
    assert_eq!(waits["waits"], serde_json::json!([]), "{waits}");
    assert_eq!(waits["contended"], serde_json::json!([]), "{waits}");
    let top = objects(&daemon.run(&["--json", "top", "--interval=50ms"])).remove(0);
    assert_eq!(top["contended"], serde_json::json!([]), "{top}");

    // An ordinary request for the same lock still counts.
    let _plain = Running::start(daemon.rmctl(&["lock", "--label=plain", "x", "--", "true"]));
    http::get_until(&page, "/waits", |answer| {
        answer.json()["waits"][0]["label"] == "plain"
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn top_leaves_standbys_out_of_the_queue_of_a_contended_lock() {
    let daemon = Daemon::start();
    let leader = connect(&daemon.address, "leader").await;
    let _term = elect(&leader, "x", "leader:80").await;
    let wait = |label: &str, flags: &[&str]| {
        let args = [&["lock", "--label", label], flags, &["x", "--", "true"]].concat();
        let waiter = Running::start(daemon.rmctl(&args));
        until_waiting(&daemon, "x", label);
        waiter
    };

    let _older = wait("older-standby", &["--standby"]);
    let before_plain = Instant::now();
    let _plain = wait("plain", &[]);
    let _newer = wait("newer-standby", &["--standby"]);

    let top = objects(&daemon.run(&["--json", "top", "--interval=50ms"])).remove(0);
    let lock = &top["contended"][0];
    assert_eq!(lock["waiting"], 1, "{top}");
    let longest = Duration::from_millis(lock["waited_ms"].as_u64().expect("a number"));
    assert!(longest <= before_plain.elapsed(), "{top}");
}

#[test]
fn standby_at_an_agent_hides_no_waiter() {
    let daemon = Daemon::start();
    let agent = Daemon::start_with(&["--creditor", &daemon.address]);
    let _holder = daemon.hold(&["x"], "read line");
    let _standby =
        Running::start(agent.rmctl(&["lock", "--standby", "--label=idle", "x", "--", "true"]));
    until_waiting(&daemon, "x", "idle");
    let _plain = Running::start(agent.rmctl(&["lock", "x", "--", "true"]));

    wait_until("top counts one waiter", || {
        let top = objects(&daemon.run(&["--json", "top", "--interval=50ms"])).remove(0);
        top["contended"][0]["waiting"] == 1
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn why_shows_the_owner_of_a_role_and_of_a_shard() {
    let daemon = Daemon::start();
    let client = connect(&daemon.address, "web-1").await;
    let _term = elect(&client, "x", "10.0.0.7:80").await;
    let replica = Replica::join(&client.group("g"), "10.0.0.7:80", 1);
    until_balanced(&[&replica], 1).await;

    for name in ["x", "g/@shard/0"] {
        daemon.until_output(&["why", name], |why| {
            stdout(why).contains("10.0.0.7:80") && stdout(why).contains("web-1")
        });
    }
}

#[test]
fn why_names_standbys_and_suggests_nothing_against_their_leader() {
    let daemon = Daemon::start();
    let _leader = daemon.hold(&["--standby", "--label=leader", "x"], "read line");
    let wait = |label: &str, flags: &[&str]| {
        let args = [&["lock", "--label", label], flags, &["x", "--", "true"]].concat();
        let waiter = Running::start(daemon.rmctl(&args));
        until_waiting(&daemon, "x", label);
        waiter
    };
    let why = || stdout(&daemon.run(&["why", "x"]));

    let standby = wait("second", &["--standby"]);
    let text = why();
    assert!(text.starts_with("x (rw-lock): no waiters"), "{text}");
    assert!(
        text.contains("standbys, oldest first:\n1. second on"),
        "{text}"
    );
    assert!(
        !text.contains("suggestions") && !text.contains("release"),
        "{text}"
    );

    let _plain = wait("plain", &[]);
    assert!(why().starts_with("x (rw-lock): 1 request waiting"));

    // The holder's own mark identifies a leader that has no standby.
    standby.signal(Signal::TERM);
    let text = stdout(&daemon.until_output(&["why", "x"], |why| {
        !stdout(why).contains("second") && stdout(why).contains("is a leader")
    }));
    assert!(
        !text.contains("stop it") && !text.contains("--force"),
        "{text}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn why_shows_the_members_of_a_group_and_their_shards() {
    let daemon = Daemon::start();
    let (first, second) = (
        connect(&daemon.address, "web-1").await,
        connect(&daemon.address, "web-2").await,
    );
    let mut leaving = first.group("g").join("a:80", 30);
    let flushing = leaving.next().await.unwrap().unwrap();
    drop(leaving);
    let staying = Replica::join(&second.group("g"), "b:80", 30);
    until("the other shards move", || staying.shards().len() == 29).await;

    let index = flushing.index();
    let expected = [
        "g (group): 1 member, 30 shards\nb:80 on web-2 owns 29 shards (".to_owned(),
        format!("a:80 on web-1 has left, and still owns shard {index}"),
    ];
    daemon.until_output(&["why", "g"], |why| {
        expected.iter().all(|text| stdout(why).contains(text))
    });
    let group = &objects(&daemon.run(&["--json", "why", "g"]))[0]["group"];
    assert_eq!(group["unowned"], serde_json::json!([]), "{group}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn why_tells_a_missing_owner_from_an_unknown_one() {
    let daemon = Daemon::start();
    let client = connect(&daemon.address, "web-1").await;
    let _seat = client.rw_lock("g/@seat/0").write_owned().await.unwrap();
    let _bell = client
        .rw_lock("g/@seat/0/@bell")
        .write_owned()
        .label("1 2 a")
        .await
        .unwrap();
    let frozen = Running::start(daemon.rmctl(&["hold", "g/@shard/1"]));
    frozen.lines.find("held").expect("granted");
    frozen.signal(Signal::STOP);

    let expected = "no owner: shard 0\nunknown owner: shard 1";
    daemon.until_output(&["why", "g"], |why| stdout(why).contains(expected));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn lists_have_one_row_for_a_group() {
    let (daemon, page) = http::daemon(&[]);
    let client = connect(&daemon.address, "web-1").await;
    let _term = elect(&client, "x", "a").await;
    let _package = client.rw_lock("npm/@scope/x").write_owned().await.unwrap();
    let replica = Replica::join(&client.group("g"), "a", 600);
    until_balanced(&[&replica], 600).await;

    let names =
        |rows: &[serde_json::Value]| Vec::from_iter(rows.iter().map(|row| row["name"].clone()));
    let listed = objects(&daemon.run(&["--json", "ls"]));
    assert_eq!(names(&listed), ["g", "npm/@scope/x", "x"]);
    assert_eq!(listed[0]["type"], "group");
    assert_eq!(
        objects(&daemon.run(&["--json", "ls", "g/@shard/"])).len(),
        600
    );

    let first = get(&page, "/resources?limit=1").json();
    assert_eq!(names(first["resources"].as_array().unwrap()), ["g"]);
    let rest = get(
        &page,
        &format!("/resources?after={}", first["next"].as_str().unwrap()),
    )
    .json();
    assert_eq!(
        names(rest["resources"].as_array().unwrap()),
        ["npm/@scope/x", "x"]
    );
}
