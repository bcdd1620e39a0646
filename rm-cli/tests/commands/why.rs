//! Tests of `rmctl why`, `tree`, `watch` and `wait` with real processes: which requests are
//! blocked, by which holders, and for how long.

use std::future::IntoFuture as _;
use std::process::Output;

use rm_net::Client;
use rm_test_support::cli::{Daemon, objects};
use rm_test_support::process::{Running, code, stderr, stdout};
use rustix::process::Signal;
use serde_json::Value;

mod amounts;
mod cycles;

fn count(value: &Value) -> usize {
    value.as_array().map_or(0, Vec::len)
}

/// Starts an `rmctl lock` that is expected to block.
fn asks(daemon: &Daemon, lock: &[&str]) -> Running {
    let mut args = vec!["lock"];
    args.extend_from_slice(lock);
    args.extend_from_slice(&["--", "true"]);
    Running::start(daemon.rmctl(&args))
}

/// A scenario in which a report job waits behind a writer, which waits for a reader.
struct WaitChain {
    daemon: Daemon,
    _parties: [Running; 3],
}

fn night() -> WaitChain {
    let daemon = Daemon::start();
    let why = ["--json", "why", "volumes/42"];
    let holder = daemon.hold(&["-s", "--label", "nightly", "volumes/42"], "read line");
    let writer = asks(&daemon, &["--label", "resize job 7", "volumes/42"]);
    daemon.until_object(&why, |told| count(&told["waits"]) == 1);
    let reader = asks(&daemon, &["-s", "--label", "report", "volumes/42"]);
    daemon.until_object(&why, |told| count(&told["waits"]) == 2);
    WaitChain {
        daemon,
        _parties: [holder, writer, reader],
    }
}

fn ok(output: &Output) -> String {
    assert_eq!(code(output), Some(0), "{}", stderr(output));
    stdout(output)
}

#[test]
fn why_shows_chain_from_newest_request_through_barrier_to_holder() {
    let night = night();
    let text = ok(&night.daemon.run(&["why", "volumes/42"]));
    let lines: Vec<_> = text.lines().collect();
    assert_eq!(lines[0], "volumes/42 (rw-lock): 2 requests waiting");
    assert!(lines[1].starts_with("nightly on "), "{text}");
    assert!(text.contains("asked to release it"), "{text}");
    let (_, queue) = text.split_once("queue, oldest first:\n").expect("a queue");
    assert!(queue.starts_with("1. resize job 7 on "), "{text}");
    assert!(queue.contains("\n2. report on "), "{text}");
    assert!(text.contains("let nightly on "), "{text}");
    assert!(text.contains("rmctl release --force --reason TEXT volumes/42"));

    let told = &objects(&night.daemon.run(&["--json", "why", "volumes/42"]))[0];
    assert_eq!(told["chain"], serde_json::json!([1, 0]));
    assert_eq!(told["waits"][1]["behind"], serde_json::json!([0]));
    assert_eq!(told["waits"][0]["holders"], serde_json::json!([0]));
    assert_eq!(told["holders"][0]["wanted_by"], serde_json::json!([0]));
    assert!(told["holders"][0]["asked_ms"].is_u64(), "{told}");
}

#[test]
fn why_for_selects_a_request_and_fails_if_none_matches() {
    let night = night();
    let told = &objects(
        &night
            .daemon
            .run(&["--json", "why", "--for", "resize", "volumes/42"]),
    )[0];
    assert_eq!(told["chain"], serde_json::json!([0]));
    let text = ok(&night.daemon.run(&["why", "--for", "report", "volumes/42"]));
    assert!(text.contains("waits behind resize job 7 on"), "{text}");
    assert!(text.contains("which waits for nightly on"), "{text}");

    let none = night.daemon.run(&["why", "--for", "unknown", "volumes/42"]);
    assert_eq!(code(&none), Some(1));
    assert!(stderr(&none).contains("omit --for"), "{}", stderr(&none));
}

#[test]
fn why_reports_holders_without_waiters_and_free_locks() {
    let daemon = Daemon::start();
    let _holder = daemon.hold(&["nightly"], "read line");
    let text = ok(&daemon.run(&["why", "nightly"]));
    assert!(text.contains("no waiters; it is held"), "{text}");
    assert!(text.contains("holds it to write"), "{text}");
    let output = daemon.run(&["why", "nigthly"]);
    assert!(ok(&output).contains("no holders, no waiters"));
    assert!(
        stderr(&output).contains("did you mean nightly?"),
        "{}",
        stderr(&output)
    );
}

#[test]
fn holder_below_relay_is_shown_with_its_route_from_any_server() {
    let root = Daemon::start();
    let rack = Daemon::start_with(&["--creditor", &root.address, "--name", "rack"]);
    let _holder = rack.hold(&["--label", "deep", "x"], "read line");
    let _waits = asks(&root, &["--label", "above", "x"]);
    let _behind = asks(&rack, &["--label", "below", "x"]);
    for server in [&root, &rack] {
        let told = server.until_object(&["--json", "why", "x"], |told| count(&told["waits"]) == 2);
        assert_eq!(told["holders"][0]["label"], "deep", "{told}");
        assert_eq!(told["holders"][0]["via"], "rack", "{told}");
        let below = if told["waits"][0]["label"] == "below" {
            0
        } else {
            1
        };
        assert_eq!(told["waits"][below]["via"], "rack", "{told}");
    }
    let text = ok(&root.run(&["tree"]));
    let lines: Vec<_> = text.lines().collect();
    assert!(
        lines[2].starts_with("├─ rack ") || lines[2].starts_with("└─ rack "),
        "{text}"
    );
    assert!(lines[3].contains("─ "), "{text}");
    let branches = objects(&root.run(&["--json", "tree"]));
    let deep = branches.iter().find(|branch| branch["held"] == 1);
    assert_eq!(deep.expect("a holder")["above"][1], "rack");
}

#[test]
fn unresponsive_holder_does_not_hide_other_holders_below_its_relay() {
    let root = Daemon::start();
    let rack = Daemon::start_with(&["--creditor", &root.address, "--name", "rack"]);
    let silent = rack.hold(&["-s", "--label", "silent", "x"], "read line");
    let _deep = rack.hold(&["-s", "--label", "deep", "x"], "read line");
    let _waits = asks(&root, &["x"]);
    silent.signal(Signal::STOP);
    let told = root.until_object(&["--json", "why", "x"], |told| {
        let holders = told["holders"].as_array().into_iter().flatten();
        holders.clone().any(|holder| holder["kind"] == "silent")
            && holders.clone().any(|holder| holder["label"] == "deep")
    });
    let holders = told["holders"].as_array().expect("some");
    let relay = holders.iter().find(|holder| holder["node"] == "rack");
    assert!(relay.is_none(), "{told}");
    silent.signal(Signal::CONT);
}

#[test]
fn why_says_only_that_a_connected_holder_did_not_answer_in_time() {
    let daemon = Daemon::start();
    let holder = daemon.hold(&["x"], "read line");
    holder.signal(Signal::STOP);
    let _waits = asks(&daemon, &["x"]);
    let told = daemon.until_object(&["--json", "why", "x"], |told| count(&told["waits"]) == 1);
    assert_eq!(told["holders"][0]["kind"], "silent", "{told}");
    // The unresponsive holder is still connected and could renew its lease, so no expiry is
    // reported.
    assert!(told["holders"][0]["lease_left_ms"].is_null(), "{told}");
    let text = ok(&daemon.run(&["why", "x"]));
    assert!(text.contains("is busy, stopped or cut off"), "{text}");
    assert!(!text.contains("is unreachable"), "{text}");
    for text in [text, ok(&daemon.run(&["show", "x"]))] {
        assert!(
            text.contains("may hold it but did not answer in time"),
            "{text}"
        );
    }
    holder.signal(Signal::CONT);
}

#[test]
fn show_does_not_list_a_holder_as_a_cache() {
    let daemon = Daemon::start();
    let _holder = daemon.hold(&["x"], "read line");
    let shown = daemon.until_object(&["--json", "show", "x"], |shown| {
        let mut entries = shown["entries"].as_array().into_iter().flatten();
        entries.any(|entry| entry["kind"] == "holds")
    });
    assert_eq!(count(&shown["entries"]), 1, "{shown}");
    assert_eq!(shown["omitted_caches"], 0);
}

#[test]
fn top_finds_a_request_that_waits_at_a_path_above_the_prefix() {
    let daemon = Daemon::start();
    let _holder = daemon.hold(&["--type=path", "users"], "read line");
    let _waits = asks(&daemon, &["--type=path", "users/ann"]);
    let top = |prefix| ["--json", "top", "--once", "--interval=50ms", prefix];
    daemon.until_object(&top("users/ann"), |top| {
        top["contended"][0]["name"] == "users"
    });

    let other = objects(&daemon.run(&top("users2"))).remove(0);
    assert_eq!(count(&other["contended"]), 0, "{other}");
}

#[test]
fn watch_reports_each_change_and_honors_until() {
    let daemon = Daemon::start();
    let args = ["--json", "watch", "--interval", "50ms", "x"];
    let watch = Running::start(daemon.rmctl(&args));
    let mut previous = Value::Null;
    let mut next_change = || {
        let text = watch.lines.next().expect("a line");
        let mut line: Value = serde_json::from_str(&text).expect("an object");
        line["at_ms"] = Value::Null;
        assert_ne!(line, previous, "nothing has changed");
        previous = line.clone();
        line
    };
    assert_eq!(next_change()["state"], "free");

    // A poll can also find the holder's credit before the holder uses it.
    let mut holder = daemon.hold(&["--label", "job", "x"], "read line");
    let is_held = |line: Value| line["state"] == "held" && line["holders"][0]["label"] == "job";
    while !is_held(next_change()) {}

    let _waits = asks(&daemon, &["x"]);
    assert_eq!(next_change()["state"], "wanted");
    let wanted = daemon.run(&["watch", "--until", "wanted", "x"]);
    assert!(
        ok(&wanted).contains("waits to write"),
        "{}",
        stdout(&wanted)
    );
    holder.close_stdin();
    while next_change()["state"] != "free" {}
}

#[test]
fn recently_started_server_does_not_report_lock_as_free() {
    let mut daemon = Daemon::start();
    let holder = daemon.hold(&["x"], "read line");
    holder.signal(Signal::STOP);
    daemon.kill_and_start_again();
    let late = daemon.run(&["wait", "-w", "0.1", "-E", "42", "x"]);
    assert_eq!(code(&late), Some(75), "{}", stdout(&late));
    assert!(stderr(&late).contains("just started"), "{}", stderr(&late));
    let why = ok(&daemon.run(&["why", "x"]));
    assert!(why.contains("no known holders"), "{why}");

    // After a second, another doubt names the absent client.
    let told = daemon.until_object(&["--json", "why", "x"], |told| count(&told["doubts"]) == 2);
    let doubt = told["doubts"][0].to_string();
    assert!(doubt.contains("just started"), "{told}");
    holder.signal(Signal::CONT);
}

#[test]
fn restarted_server_names_the_client_that_it_waits_for() {
    let mut daemon = Daemon::start();
    let holder = daemon.hold(&["x"], "read line");
    let shown = daemon.until_object(&["--json", "why", "x"], |told| count(&told["holders"]) == 1);
    let client = shown["holders"][0]["node"].as_str().expect("a name");
    holder.signal(Signal::STOP);
    daemon.kill_and_start_again();

    let is_awaited = |output: &Output| stderr(output).contains("not claimed their locks");
    let status = daemon.until_output(&["status"], is_awaited);
    assert!(stderr(&status).contains(client), "{status:?}");
}

#[test]
fn wait_exits_when_lock_is_free_without_acquiring_it() {
    let daemon = Daemon::start();
    assert!(ok(&daemon.run(&["wait", "x"])).contains("x is free"));
    let mut holder = daemon.hold(&["--label", "job", "x"], "read line");
    let late = daemon.run(&["wait", "-w", "0.1", "-E", "42", "x"]);
    assert_eq!(code(&late), Some(42));
    assert!(stderr(&late).contains("job on "), "{}", stderr(&late));
    let mut wait = Running::start(daemon.rmctl(&["--json", "wait", "--interval", "50ms", "x"]));
    holder.close_stdin();
    let line = wait.lines.next().expect("a line");
    assert!(line.contains("\"state\":\"free\""), "{line}");
    assert_eq!(wait.end().code(), Some(0));
}

#[test]
fn wait_with_a_read_or_write_mode_considers_all_types() {
    let daemon = Daemon::start();
    let _reader = daemon.hold(&["-s", "x"], "read line");
    let _job = daemon.hold(&["--permits=2", "y"], "read line");
    let wait = |(mode, name)| code(&daemon.run(&["wait", "-w0", "--mode", mode, name]));
    let cases = [("read", "x"), ("write", "x"), ("read", "y"), ("ex", "x")];
    assert_eq!(cases.map(wait), [0, 1, 1, 0].map(Some));
}

#[test]
fn show_rejects_a_misspelled_type() {
    let daemon = Daemon::start();
    let _holder = daemon.hold(&["x"], "read line");
    let output = daemon.run(&["show", "--type=rwlock", "x"]);
    assert_eq!(code(&output), Some(64), "{output:?}");
    assert!(stderr(&output).contains("--type rw-lock x"), "{output:?}");
}

#[test]
fn nodes_with_the_same_name_are_told_apart() {
    let daemon = Daemon::start();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let clients = ["x", "y", "x", "y"].map(|lock| {
        let builder = Client::builder().endpoint(&daemon.address).name("twin");
        let client = runtime.block_on(builder.connect()).expect("connected");
        (client.rw_lock(lock).write_owned().into_future(), client)
    });
    let [(hold_x, _a), (hold_y, _b), (wait_x, _c), (wait_y, _d)] = clients;
    let _held = [hold_x, hold_y].map(|hold| runtime.block_on(hold).expect("free"));
    let _waits = [wait_x, wait_y].map(|wait| runtime.spawn(wait));
    let is_blocked = |told: &Value| count(&told["waits"][0]["holders"]) == 1;
    daemon.until_object(&["--json", "why", "y"], is_blocked);
    let told = daemon.until_object(&["--json", "why", "x"], is_blocked);
    assert_eq!(count(&told["paths"]), 0, "{told}");
    let tree = objects(&daemon.run(&["--json", "tree"]));
    let twins = tree.iter().filter(|branch| branch["node"] == "twin");
    assert_eq!(twins.count(), 4, "{tree:?}");
}

#[test]
fn relays_with_the_same_name_keep_their_own_clients() {
    let daemon = Daemon::start();
    let agents =
        [(); 2].map(|()| rm_test_support::cli::agent::Agent::with(&daemon, &["--name", "twin"]));
    let _holders = agents.each_ref().map(|agent| {
        let lock = ["lock", "-s", "x", "--", "sh", "-c", "echo in; exec cat"];
        let holder = Running::start(agent.rmctl(&lock));
        holder.lines.next().expect("the lock is held");
        holder
    });
    let tree = objects(&daemon.run(&["--json", "tree"]));
    let depths: Vec<_> = tree.iter().map(|row| count(&row["above"])).collect();
    assert_eq!(depths, [0, 1, 2, 1, 2], "{tree:?}");
}

#[test]
fn advice_revokes_only_the_path_that_blocks_an_ancestor() {
    let daemon = Daemon::start();
    let _ann = daemon.hold(&["--type=path", "users/ann"], "read line");
    let _bob = daemon.hold(&["--type=path", "-s", "users/bob"], "read line");
    let _reader = asks(&daemon, &["--type=path", "-s", "users"]);

    let command = "revoke the path: rmctl release --force --type path --reason TEXT users/ann";
    let why = daemon.until_output(&["why", "users"], |why| stdout(why).contains(command));
    assert_eq!(stdout(&why).matches("rmctl release").count(), 1);
}

#[test]
fn waiting_time_survives_a_restart_of_the_server() {
    let mut daemon = Daemon::start();
    let _holder = daemon.hold(&["x"], "read line");
    let _waiter = asks(&daemon, &["x"]);
    let waited = |why: &Value| why["waits"][0]["waited_ms"].as_u64();
    let why = ["--json", "why", "x"];
    let before = waited(&daemon.until_object(&why, |why| waited(why) > Some(2_000)));

    let address = daemon.address.clone();
    daemon.kill_and_start_again_with(&["--listen", &address]);
    let is_complete = |why: &Value| waited(why).is_some() && why["holders"][0]["kind"] == "holds";
    assert!(waited(&daemon.until_object(&why, is_complete)) >= before);
}
