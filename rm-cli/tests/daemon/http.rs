//! Tests of the HTTP interface of `rmd` with a real daemon and real sockets: the pages that it
//! serves and the requests that it rejects.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use rm_test_support::cli::http::{self, get, request, send};
use rm_test_support::cli::{Daemon, objects};
use rm_test_support::process::{Lines, Running, code, pid, stderr};
use rustix::process::{Resource, Rlimit, Signal, prlimit};
use serde_json::Value;

fn keys(object: &Value) -> BTreeSet<String> {
    object
        .as_object()
        .expect("an object")
        .keys()
        .cloned()
        .collect()
}

#[test]
fn page_is_self_contained_and_runs_only_its_own_script() {
    let (_daemon, page) = http::daemon(&[]);
    let html = get(&page, "/");
    assert_eq!(html.status, 200);
    assert!(
        html.head.contains("content-type: text/html"),
        "{}",
        html.head
    );
    for part in ["page.js", "page.css", "icon.svg"] {
        assert!(html.body.contains(&format!("\"{part}\"")), "{part}");
        let part = get(&page, &format!("/{part}"));
        assert_eq!(part.status, 200);
        assert!(
            part.head
                .contains("content-security-policy: default-src 'none'")
        );
    }
    // The page has no inline scripts and loads no external resources.
    assert!(!html.body.contains("http://") && !html.body.contains("https://"));
    assert!(!html.body.contains("<script>") && !html.body.contains("onclick"));
}

#[test]
fn status_matches_rmctl_status_plus_members() {
    let (daemon, page) = http::daemon(&["--name", "n1"]);
    let status = get(&page, "/status").json();
    let printed = objects(&daemon.run(&["status", "--json"])).remove(0);
    let members = objects(&daemon.run(&["members", "--json"])).remove(0);
    let more = ["cluster", "lost_members", "ready", "reasons"].map(String::from);
    let expected: BTreeSet<_> = keys(&printed).into_iter().chain(more).collect();
    assert_eq!(keys(&status), expected);
    assert_eq!(keys(&status["cluster"]), keys(&members));
    assert_eq!(status["name"], "n1");
    assert_eq!(status["cluster"]["members"][0]["name"], "n1");
}

#[test]
fn resource_shows_holders_waiters_and_blockers() {
    let (daemon, page) = http::daemon(&[]);
    let _holder = daemon.hold(&["--label", "backup", "a b"], "sleep 600");
    let mut waiter = daemon.rmctl(&["lock", "--label", "resize", "a b", "--", "true"]);
    let _waiter = Running::start({
        waiter.env("RUST_LOG", "off");
        waiter
    });
    let path = "/resource?type=1&name=a%20b";

    // The waiter's prefetch has no label, and can be at the front for a moment.
    let waits = |answer: &http::Answer| {
        answer.status == 200 && {
            let shown = answer.json();
            let front = shown["fronts"][0]["entry"].as_u64();
            front.is_some_and(|place| shown["entries"][place as usize]["label"] != "")
        }
    };
    let shown = http::get_until(&page, path, waits).json();
    let entry =
        |place: &Value| &shown["entries"][usize::try_from(place.as_u64().unwrap()).unwrap()];
    let front = &shown["fronts"][0];
    assert_eq!(entry(&front["entry"])["label"], "resize");
    assert_eq!(entry(&front["behind"][0])["label"], "backup");
    assert_eq!(entry(&front["behind"][0])["kind"], "holds");
}

#[test]
fn waits_are_sorted_longest_first_and_explained() {
    let (daemon, page) = http::daemon(&[]);
    let _holder = daemon.hold(&["--label", "backup", "a"], "exec sleep 600");
    let count = |count: usize| {
        move |answer: &http::Answer| {
            answer.json()["waits"]
                .as_array()
                .is_some_and(|all| all.len() == count)
        }
    };
    let waiter =
        |label| Running::start(daemon.rmctl(&["lock", "--label", label, "a", "--", "true"]));
    let _first = waiter("first");
    http::get_until(&page, "/waits", count(1));
    let _second = waiter("second");
    let waits = http::get_until(&page, "/waits", count(2)).json();
    let labels = [0, 1].map(|place| waits["waits"][place]["label"].clone());
    assert_eq!(labels, ["first", "second"]);
    assert_eq!(get(&page, "/waits?limit=1").json()["omitted"], 1);
    let why = get(&page, "/why?type=1&name=a").json();
    let printed = objects(&daemon.run(&["why", "a", "--json"])).remove(0);
    assert!(keys(&printed).is_subset(&keys(&why)));
    let chain = why["chain_text"].as_str().unwrap();
    let places =
        ["second on", "behind first on", "waits for backup on"].map(|part| chain.find(part));
    assert!(places[0].is_some() && places.is_sorted(), "{chain}");
    assert!(
        get(&page, "/waits?prefix=b").json()["waits"]
            .as_array()
            .unwrap()
            .is_empty()
    );
}

#[test]
fn resource_list_paginates_and_accepts_binary_names() {
    let (daemon, page) = http::daemon(&[]);
    let names = ["x1", "x2", "x3", "y"];
    let _holds: Vec<_> = names.map(|name| daemon.hold(&[name], "sleep 600")).into();
    let first = get(&page, "/resources?prefix=x&limit=2").json();
    assert_eq!(first["resources"].as_array().unwrap().len(), 2);
    let next = first["next"].as_str().unwrap();
    let second = get(
        &page,
        &format!("/resources?prefix=%78&limit=2&after={next}"),
    )
    .json();
    assert_eq!(second["resources"][0]["name"], "x3");
    assert_eq!(second["next"], Value::Null);
    assert_eq!(get(&page, "/resource?type=1&name=%ff%00").status, 404);
}

#[test]
fn metrics_use_the_prometheus_text_format() {
    let (daemon, page) = http::daemon(&["--lease", "9m"]);
    let _holder = daemon.hold(&["a"], "sleep 600");
    let answer = get(&page, "/metrics");
    assert!(
        answer
            .head
            .contains("content-type: text/plain; version=0.0.4")
    );
    for line in answer
        .body
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let (name, value) = line.rsplit_once(' ').expect("a name and a value");
        assert!(value.parse::<f64>().is_ok(), "{line}");
        assert!(
            name.starts_with("rm") || name.starts_with("process_"),
            "{line}"
        );
        assert!(
            !name.contains("\"a\""),
            "resource names must not be labels: {line}"
        );
    }
    for line in [
        "rmd_lease_seconds 540",
        "rmd_ready 1",
        "rm_loans{type=\"rw-lock\"} 1",
        "rmd_standing{standing=\"active\"} 1",
    ] {
        assert!(
            answer.body.lines().any(|other| other == line),
            "{line}: {}",
            answer.body
        );
    }
}

#[test]
fn server_is_live_but_not_ready_during_grace_period() {
    let (mut daemon, page) = http::daemon(&[]);
    assert_eq!(get(&page, "/readyz").status, 200);
    let _holder = daemon.hold(&["a"], "sleep 600");
    daemon.kill_and_start_again_with(&["--http", "127.0.0.1:0"]);
    let page = http::page(&daemon);
    let answer = get(&page, "/readyz");
    assert_eq!(answer.status, 503);
    let reason = answer.json()["reasons"][0].as_str().unwrap().to_owned();
    assert!(reason.contains("may be in use for another"), "{reason}");
    assert_eq!(get(&page, "/healthz").status, 200);
}

#[test]
fn draining_server_is_not_ready_and_second_signal_stops_it() {
    let (mut daemon, page) = http::daemon(&["--drain-timeout", "1h"]);
    let _holder = daemon.hold(&["a"], "sleep 600");
    daemon.signal(Signal::TERM);
    let answer = http::get_until(&page, "/readyz", |answer| answer.status == 503);
    assert!(answer.body.contains("is shutting down"), "{}", answer.body);
    daemon.signal(Signal::TERM);
    let stopped: Value = serde_json::from_str(&daemon.line().expect("the server stops")).unwrap();
    assert_eq!(stopped["event"], "stopped");
    assert!(daemon.child.wait().expect("ended").success());
}

#[test]
fn near_file_limit_clients_are_refused_but_operators_are_admitted() {
    let mut daemon = Daemon::start_with_stderr(&["--http", "127.0.0.1:0"]);
    let page = http::page(&daemon);
    let log = Lines::of(daemon.child.stderr.take().expect("piped"));
    assert_eq!(request(&page, "PUT", "/log", "", "warn").status, 200);
    let few = Rlimit {
        current: Some(64),
        maximum: Some(64),
    };
    prlimit(Some(pid(&daemon.child)), Resource::Nofile, few)
        .expect("the server is our child process");
    let mut holders = Vec::new();
    let refused = loop {
        let name = format!("x{}", holders.len());
        let command = ["lock", &name, "--", "sh", "-c", "echo in; read line"];
        let holder = Running::start(daemon.rmctl(&command));
        match holder.lines.next() {
            Some(_) => holders.push(holder),
            None => break holder.errors.next().expect("an error message"),
        }
        assert!(holders.len() < 64, "each client uses a file descriptor");
    };
    assert!(refused.contains("may open 64 files"), "{refused}");
    assert!(log.find("session refused: too many open files").is_some());
    let status = daemon.run(&["status"]);
    assert_eq!(code(&status), Some(0), "{}", stderr(&status));
    let ready = get(&page, "/readyz");
    assert_eq!(ready.status, 503);
    assert!(
        ready.body.contains("new clients are refused"),
        "{}",
        ready.body
    );
}

#[test]
fn anonymous_changes_are_forbidden_when_rules_are_configured() {
    let dir = tempfile::tempdir().expect("a directory");
    let rules = dir.path().join("rules.toml");
    std::fs::write(&rules, "[[allow]]\nwho = [\"*\"]\nwhat = [\"inspect\"]\n").expect("written");
    let rules = rules.to_str().expect("text");
    let (_daemon, page) = http::daemon(&["--rules", rules]);
    assert_eq!(request(&page, "PUT", "/log", "", "info").status, 403);
    assert_eq!(get(&page, "/log").body, "off\n");
}

#[test]
fn log_filter_changes_at_run_time_and_invalid_filter_is_rejected() {
    let (_daemon, page) = http::daemon(&[]);
    assert_eq!(get(&page, "/log").body, "off\n");
    let changed = request(&page, "PUT", "/log", "", "rm_net=debug,info");
    assert_eq!(
        (changed.status, &*changed.body),
        (200, "rm_net=debug,info\n")
    );
    let refused = request(&page, "PUT", "/log", "", "rm_net=loud");
    assert_eq!(refused.status, 400);
    assert!(refused.json()["hint"].is_string());
    assert_eq!(get(&page, "/log").body, "rm_net=debug,info\n");
}

#[test]
fn foreign_web_pages_cannot_read_or_modify() {
    let (_daemon, page) = http::daemon(&[]);
    // DNS rebinding: a foreign host name that resolves to this server.
    let rebound = request(&page, "GET", "/status", "Host: evil.example\r\n", "");
    assert_eq!(rebound.status, 421);
    let forged = request(
        &page,
        "PUT",
        "/log",
        "Origin: http://evil.example\r\n",
        "off",
    );
    assert_eq!(forged.status, 403);
    assert_eq!(get(&page, "/log").body, "off\n", "the filter is unchanged");
    let answer = request(
        &page,
        "GET",
        "/status",
        "Origin: http://evil.example\r\n",
        "",
    );
    assert!(
        !answer.head.contains("access-control-allow"),
        "{}",
        answer.head
    );
}

#[test]
fn explanation_of_a_path_names_the_ancestor_that_covers_it() {
    let (daemon, page) = http::daemon(&[]);
    let _holder = daemon.hold(&["--type", "path", "top"], "read line");
    let doubts = get(&page, "/why?type=9&name=top%2Fa").json()["doubts"].to_string();
    assert!(doubts.contains("the path lock 'top'"), "{doubts}");
}

#[test]
fn writer_of_a_path_is_no_reader_of_the_root() {
    let (daemon, page) = http::daemon(&[]);
    let _holder = daemon.hold(&["--type", "path", "top"], "read line");
    for path in ["/resource?type=9&name=%2F", "/why?type=9&name=%2F"] {
        let body = get(&page, path).body;
        assert!(body.contains(r#""mode":"IntentWrite""#), "{body}");
    }
}

#[test]
fn invalid_requests_get_an_error_and_a_hint() {
    let (_daemon, page) = http::daemon(&[]);
    for (path, status) in [
        ("/nothing", 404),
        ("/resources?perfix=x", 400),
        ("/resources?after=nonsense", 400),
        ("/resources?limit=many", 400),
        ("/resources?of=me", 400),
        ("/waits?limit=many", 400),
        ("/why?type=1", 400),
        ("/resource", 400),
        ("/resource?type=1&name=", 400),
        ("/../etc/passwd", 404),
    ] {
        let answer = get(&page, path);
        assert_eq!(answer.status, status, "{path}");
        let problem = answer.json();
        assert!(
            problem["error"].is_string() && problem["hint"].is_string(),
            "{path}"
        );
    }
    assert_eq!(request(&page, "DELETE", "/status", "", "").status, 405);
    assert_eq!(request(&page, "PUT", "/status", "", "x").status, 405);
    assert_eq!(request(&page, "POST", "/log", "", "off").status, 405);
}

#[test]
fn oversized_requests_are_rejected_and_server_keeps_serving() {
    let (_daemon, page) = http::daemon(&[]);
    let long = "x".repeat(64 * 1_024);
    assert_eq!(
        request(&page, "PUT", "/log", "", &long[..8_192]).status,
        413
    );
    assert_eq!(
        get(&page, &format!("/resources?prefix={}", &long[..300])).status,
        400
    );
    assert_eq!(
        request(&page, "GET", "/status", &format!("X: {long}\r\n"), "").status,
        431
    );
    let many = "X: y\r\n".repeat(200);
    assert_eq!(request(&page, "GET", "/status", &many, "").status, 431);
    assert_eq!(send(&page, "nonsense\r\n\r\n").status, 400);
    assert_eq!(get(&page, "/healthz").status, 200);
}

#[test]
fn exhausting_http_connections_does_not_block_locks() {
    let (daemon, page) = http::daemon(&[]);
    let idle: Vec<_> = (0..70)
        .map(|_| TcpStream::connect(&page).expect("the server is listening"))
        .collect();
    let output = daemon.run(&["lock", "-w", "30", "a", "--", "true"]);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
    // The server closes the idle connections, although the clients keep them open, and then serves
    // health checks again.
    let until = Instant::now() + Duration::from_secs(20);
    let is_heard = || {
        let mut stream = TcpStream::connect(&page).expect("the server is listening");
        let (mut answer, wait) = (String::new(), Duration::from_secs(20));
        stream.set_read_timeout(Some(wait)).expect("set");
        let said = format!("GET /healthz HTTP/1.1\r\nHost: {page}\r\nConnection: close\r\n\r\n");
        // A refused connection may be closed before the whole request is sent.
        let _ = stream.write_all(said.as_bytes());
        let _ = stream.read_to_string(&mut answer);
        answer.starts_with("HTTP/1.1 200")
    };
    while !is_heard() {
        assert!(Instant::now() < until, "timed out waiting for a response");
    }
    drop(idle);
}

#[test]
fn non_loopback_http_address_requires_insecure() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = rm_test_support::cli::rmd(dir.path());
    command.args(["--http", "0.0.0.0:0"]);
    let output = rm_test_support::process::finish(command);
    assert_eq!(code(&output), Some(78));
    assert!(stderr(&output).contains("--insecure"));
}

/// Reads the monitoring listener's event, and returns a loopback address with its port.
fn monitoring_address(daemon: &Daemon) -> String {
    let event: Value = serde_json::from_str(&daemon.line().expect("a line")).expect("an object");
    assert_eq!(event["event"], "monitoring");
    let address = event["address"].as_str().expect("an address");
    address.replace("0.0.0.0", "127.0.0.1")
}

#[test]
fn public_monitoring_listener_needs_no_insecure_flag_and_shows_no_names() {
    let daemon = Daemon::start_with(&["--http-monitoring", "0.0.0.0:0"]);
    let address = monitoring_address(&daemon);
    let _holder = daemon.hold(&["--label", "secret", "secret"], "read line");
    for path in ["/healthz", "/readyz", "/metrics"] {
        let answer = request(&address, "GET", path, "Host: rm-1.example\r\n", "");
        assert_eq!(answer.status, 200, "{path}");
        assert!(!answer.body.contains("secret"), "{}", answer.body);
    }
}

#[test]
fn monitoring_listener_serves_no_other_path() {
    let (daemon, page) = http::daemon(&["--http-monitoring", "127.0.0.1:0"]);
    let address = monitoring_address(&daemon);
    let _holder = daemon.hold(&["x"], "read line");
    let of_lock = ["/why?type=1&name=x", "/resource?type=1&name=x"];
    for path in ["/", "/status", "/resources", "/waits", "/log"]
        .iter()
        .chain(&of_lock)
    {
        assert_eq!(
            [&page, &address].map(|it| get(it, path).status),
            [200, 404],
            "{path}"
        );
    }
    assert_eq!(request(&address, "PUT", "/log", "", "debug").status, 404);
}

#[test]
fn recovering_server_is_routable_on_both_listeners() {
    let (daemon, page) = http::daemon(&["--wait-if-empty", "--http-monitoring", "127.0.0.1:0"]);
    let event: Value = serde_json::from_str(&daemon.line().expect("an event")).unwrap();
    for address in [&page, event["address"].as_str().expect("an address")] {
        assert_eq!(get(address, "/readyz").status, 503);
        assert_eq!(get(address, "/routez").status, 200);
    }
}

#[test]
fn stopping_server_is_routable() {
    let (daemon, page) = http::daemon(&["--drain-timeout", "1h"]);
    let _holder = daemon.hold(&["a"], "sleep 600");
    daemon.signal(Signal::TERM);
    http::get_until(&page, "/readyz", |answer| answer.status == 503);
    assert_eq!(get(&page, "/routez").status, 200);
}

#[test]
fn recovering_server_does_not_call_a_lock_free() {
    let (_daemon, page) = http::daemon(&["--wait-if-empty"]);
    let answer = get(&page, "/resource?type=1&name=x");
    assert_eq!(answer.status, 503);
    assert!(answer.body.contains("may still be held"), "{}", answer.body);
}
