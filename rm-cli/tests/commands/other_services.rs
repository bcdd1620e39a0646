//! Tests of the programs when one endpoint leads to two lock services, at the same time or in turn.

use std::process::Stdio;
use std::time::Duration;

use rm_test_support::cli::{Daemon, RMD, objects, rmctl};
use rm_test_support::process::{Lines, Listening, Running, code, finish, program, stderr, stdout};
use rm_test_support::proxy::Proxy;
use rm_test_support::wait::wait_until;
use rustix::process::Signal;
use tokio::runtime::Runtime;

const FLAGS: [&str; 4] = ["--name", "locks", "--lease", "10m"];

#[test]
fn doctor_fails_for_two_servers_behind_one_proxy() {
    let (one, other) = (Daemon::start_with(&FLAGS), Daemon::start_with(&FLAGS));
    let runtime = Runtime::new().expect("a runtime");
    let proxy = runtime.block_on(Proxy::to(&one.address));
    proxy.balance(&[&one.address, &other.address]);
    let doctor = [
        "--json",
        "--endpoints",
        &proxy.endpoint,
        "doctor",
        "--watch",
        "0.1",
    ];
    let output = finish(rmctl(&doctor));
    assert_eq!(code(&output), Some(1));
    let findings = objects(&output);
    let is_reported = |it: &serde_json::Value| it["check"] == "cluster" && it["level"] == "fail";
    assert!(findings.iter().any(is_reported), "{}", stdout(&output));
}

#[test]
fn wait_does_not_report_a_lock_as_free_that_a_second_service_holds() {
    let (one, other) = (Daemon::start_with(&FLAGS), Daemon::start_with(&FLAGS));
    let _holder = other.hold(&["x"], "exec cat");
    let both = format!("{},{}", one.address, other.address);
    let output = finish(rmctl(&["--endpoints", &both, "wait", "x"]));
    assert_eq!(code(&output), Some(64), "{output:?}");
}

#[test]
fn wait_finds_a_second_service_that_answers_slowly() {
    let (one, other) = (Daemon::start_with(&FLAGS), Daemon::start_with(&FLAGS));
    let runtime = Runtime::new().expect("a runtime");
    let proxy = runtime.block_on(Proxy::to(&other.address));
    // The survey has no time for all of its connections.
    proxy.set_delays(Duration::ZERO, Duration::from_millis(100));

    let both = format!("{},{}", one.address, proxy.endpoint);
    let output = finish(rmctl(&["--endpoints", &both, "wait", "x"]));
    assert_eq!(code(&output), Some(64), "{output:?}");
}

#[test]
fn wait_succeeds_and_names_an_endpoint_that_does_not_answer() {
    let (one, other) = (Daemon::start_with(&FLAGS), Daemon::start_with(&FLAGS));
    other.signal(Signal::STOP);

    let both = format!("{},{}", one.address, other.address);
    let output = finish(rmctl(&["--endpoints", &both, "wait", "x"]));
    assert_eq!(code(&output), Some(0), "{output:?}");
    let notice = format!("{} did not answer", other.address);
    assert!(stderr(&output).contains(&notice), "{output:?}");
}

#[test]
fn commands_do_not_report_a_lock_as_free_through_a_relay_that_reaches_two_services() {
    let (one, other) = (Daemon::start_with(&FLAGS), Daemon::start_with(&FLAGS));
    let _holder = other.hold(&["x"], "exec cat");
    let both = format!("{},{}", one.address, other.address);
    let relay = Daemon::start_with(&["--creditor", &both]);
    for (line, exit) in [
        ("wait x", 64),
        ("watch --until free x", 64),
        ("why x", 0),
        ("show x", 0),
        ("ls", 0),
    ] {
        let is_reported = |_| {
            let output = relay.run(&line.split(' ').collect::<Vec<_>>());
            let text = stdout(&output) + &stderr(&output);
            code(&output) == Some(exit) && text.contains("each would lend the same lock")
        };
        // A busy machine can make the survey miss a server.
        assert!((0..10).any(is_reported), "{line}");
    }
}

#[test]
fn release_does_not_report_a_lock_as_free_that_a_second_service_holds() {
    let (one, other) = (Daemon::start_with(&FLAGS), Daemon::start_with(&FLAGS));
    let _holder = other.hold(&["x"], "exec cat");
    let both = format!("{},{}", one.address, other.address);
    let release = [
        "--endpoints",
        &both,
        "release",
        "--force",
        "--reason=r",
        "x",
    ];
    let output = finish(rmctl(&release));
    assert_eq!(code(&output), Some(64), "{output:?}");
}

#[test]
fn empty_directory_stops_the_old_command_and_is_logged_with_the_remedy() {
    let mut old = Daemon::start_with(&FLAGS);
    let runtime = Runtime::new().expect("a runtime");
    let proxy = runtime.block_on(Proxy::to(&old.address));
    let lock = [
        "--endpoints",
        &proxy.endpoint,
        "lock",
        "x",
        "-c",
        "echo in; exec cat",
    ];
    let mut holder = Running::start(rmctl(&lock));
    assert_eq!(holder.lines.next().as_deref(), Some("in"));

    let dir = tempfile::tempdir().expect("a directory");
    let mut new = program(&RMD);
    new.args(FLAGS)
        .args(["--json", "--log", "error", "--listen", "127.0.0.1:0"]);
    new.arg("--data-dir").arg(dir.path()).stderr(Stdio::piped());
    let mut new = Listening::start(&mut new).expect("rmd starts");
    let log = Lines::of(new.child.stderr.take().expect("piped"));
    proxy.lead_to(&new.address);
    old.child.kill_and_wait();
    assert!(log.find("--wait-if-empty").is_some());
    assert_eq!(holder.lines.next(), None);
    assert_eq!(holder.end().code(), Some(113));
}

#[test]
fn lock_names_a_stray_server_and_leaves_no_lock_there() {
    let stray = Daemon::start_with(&FLAGS);
    let missing = |name| format!("unix:{}/{name}", stray.dir.path().display());
    let endpoints = [stray.address.clone(), missing("a"), missing("b")].join(",");

    // A busy machine may not reach the server in time.
    wait_until("the error names the cause", || {
        let lock = ["--endpoints", &endpoints, "lock", "-n", "x", "--", "true"];
        let output = finish(rmctl(&lock));
        assert_eq!(code(&output), Some(75), "{output:?}");
        let is_named = stderr(&output).contains("fewer than half of the endpoints");
        is_named.then_some(()).ok_or(output)
    });
    assert_eq!(code(&stray.run(&["lock", "x", "--", "true"])), Some(0));
}

#[test]
fn queries_do_not_trust_a_stray_server() {
    let stray = Daemon::start_with(&FLAGS);
    let missing = |name| format!("unix:{}/{name}", stray.dir.path().display());
    let endpoints = [stray.address.clone(), missing("a"), missing("b")].join(",");

    for query in [
        &["wait", "-w", "0", "x"][..],
        &["ls"],
        &["release", "--force", "--reason", "test", "x"],
    ] {
        let output = finish(rmctl(&[&["--endpoints", &endpoints], query].concat()));
        assert_eq!(code(&output), Some(75), "{output:?}");
        assert!(stderr(&output).contains("fewer than half"), "{output:?}");
    }
}

#[test]
fn queries_trust_a_server_at_half_of_the_endpoints() {
    let server = Daemon::start_with(&FLAGS);
    let runtime = Runtime::new().expect("a runtime");
    let proxy = runtime.block_on(Proxy::to(&server.address));
    let missing = format!("unix:{}/missing", server.dir.path().display());

    let endpoints = format!("{},{},{missing}", server.address, proxy.endpoint);
    let output = finish(rmctl(&["--endpoints", &endpoints, "ls"]));
    assert_eq!(code(&output), Some(0), "{output:?}");
}

#[test]
fn wait_if_empty_delays_the_first_grant() {
    let daemon = Daemon::start_with(&[&FLAGS[..], &["--wait-if-empty"]].concat());
    assert_ne!(
        code(&daemon.run(&["lock", "-n", "x", "--", "true"])),
        Some(0)
    );
}
