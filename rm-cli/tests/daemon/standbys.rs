//! Tests of how metrics, the page and `rmctl` show the waiting requests of roles and groups.

use std::time::{Duration, Instant};

use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::http::{self, get};
use rm_test_support::cli::{Daemon, objects};
use rm_test_support::net::{Replica, connect, elect, until_balanced};
use rm_test_support::process::{Running, stdout};
use rm_test_support::wait::wait_until;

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
