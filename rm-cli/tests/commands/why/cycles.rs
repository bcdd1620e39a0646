//! Tests of the evidence that `rmctl why` needs to connect a holder with a request.

use rm_net::Client;
use rm_test_support::cli::{Daemon, RMCTL};
use rm_test_support::net::connect;
use rm_test_support::process::Running;
use serde_json::Value;

use super::{asks, count, ok};

/// Returns the first JSON report on `name` in which all its holders have answered, and that
/// satisfies `is_expected`.
fn until_why(daemon: &Daemon, name: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
    daemon.until_object(&["--json", "why", name], |told| {
        told["holders"][0]["kind"] == "holds" && is_expected(told)
    })
}

fn until_text(daemon: &Daemon, name: &str, part: &str) -> String {
    ok(&daemon.until_output(&["why", name], |output| ok(output).contains(part)))
}

/// Starts a request for a lock that is held, and returns when it waits.
fn wait(daemon: &Daemon, client: &Client, name: &str, label: &str) {
    tokio::spawn(
        client
            .rw_lock(name)
            .write_owned()
            .label(label)
            .into_future(),
    );
    until_why(daemon, name, |told| {
        count(&told["waits"][0]["holders"]) == 1
    });
}

async fn two_clients(daemon: &Daemon) -> (Client, Client) {
    tokio::join!(connect(&daemon.address, "a"), connect(&daemon.address, "b"))
}

/// Holds `outer`, and requests `inner` in a nested call once a line arrives.
fn nest(daemon: &Daemon, outer: &str, inner: &str) -> Running {
    let script = format!("read line; exec {} lock {inner} -- true", *RMCTL);
    daemon.hold(&[outer], &script)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_elections_with_different_winners_are_no_deadlock() {
    let daemon = Daemon::start();
    let (a, b) = two_clients(&daemon).await;
    let scheduler = a.rw_lock("scheduler").write_owned().label("10.0.0.1");
    let janitor = b.rw_lock("janitor").write_owned().label("10.0.0.2");
    let _leaders = (scheduler.await.expect("free"), janitor.await.expect("free"));
    wait(&daemon, &a, "janitor", "10.0.0.1");
    wait(&daemon, &b, "scheduler", "10.0.0.2");

    let told = until_why(&daemon, "scheduler", |told| {
        count(&told["paths"][0]["links"]) == 2
    });
    assert_eq!(told["paths"][0]["deadlock"], false, "{told}");
    let text = until_text(&daemon, "scheduler", "cycle");
    for claim in ["deadlock", "and waits for", "stop one of the waiters"] {
        assert!(!text.contains(claim), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cycle_through_the_queried_lock_comes_first() {
    let daemon = Daemon::start();
    let (a, b) = two_clients(&daemon).await;
    let names = Vec::from_iter((0..20).map(|number| format!("x{number}")));
    let mut guards = vec![b.rw_lock("y").write_owned().await.expect("free")];
    for name in &names {
        guards.push(a.rw_lock(name).write_owned().await.expect("free"));
        wait(&daemon, &b, name, "");
    }
    wait(&daemon, &a, "y", "");

    for name in ["x0", "x19"] {
        let told = until_why(&daemon, name, |told| told["paths"][0]["perhaps"] == true);
        assert_eq!(told["paths"][0]["links"][0]["holds"], name, "{told}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn task_is_not_said_to_wait_for_the_request_of_another() {
    let daemon = Daemon::start();
    let (a, b) = two_clients(&daemon).await;
    let upload = a.rw_lock("x").write_owned().label("upload 1");
    let compact = b.rw_lock("y").write_owned().label("compact 2");
    let _guards = (upload.await.expect("free"), compact.await.expect("free"));
    wait(&daemon, &b, "x", "compact 2");
    wait(&daemon, &a, "y", "count 3");

    // A holder that answers late has no known label, so the path can be longer for a moment.
    let told = until_why(&daemon, "y", |told| count(&told["paths"][0]["links"]) == 1);
    let path = &told["paths"][0];
    assert_eq!(path["links"][0]["label"], "compact 2", "{told}");
    assert_eq!([&path["deadlock"], &path["perhaps"]], [false; 2], "{told}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_transaction_confirms_that_a_holder_waits() {
    let daemon = Daemon::start();
    let (a, b) = two_clients(&daemon).await;
    let _last = b.rw_lock("y").write_owned().await.expect("free");
    let transaction = a.lock_transaction();
    let request = |name, label| {
        let request = a.rw_lock(name).write_owned().label(label);
        request.transaction(&transaction)
    };
    let _first = request("x", "debit").await.expect("free");
    tokio::spawn(request("y", "credit").into_future());
    wait(&daemon, &b, "x", "report");

    until_text(&daemon, "x", "debit on a holds x and waits for y");
}

#[test]
fn nested_calls_in_opposite_orders_are_a_deadlock() {
    let daemon = Daemon::start();
    let mut calls = [nest(&daemon, "x", "y"), nest(&daemon, "y", "x")];
    calls.iter_mut().for_each(Running::close_stdin);

    let told = until_why(&daemon, "x", |told| told["paths"][0]["deadlock"] == true);
    let links = &told["paths"][0]["links"];
    assert_eq!([&links[0]["waits_for"], &links[1]["waits_for"]], ["y", "x"]);
    let text = until_text(&daemon, "x", "\ndeadlock: ");
    assert!(text.contains("holds x and waits for y"), "{text}");
    assert!(text.contains("stop one of the waiters"), "{text}");
}

#[test]
fn nested_call_for_the_same_lock_is_a_deadlock() {
    let daemon = Daemon::start();
    let mut call = nest(&daemon, "x", "x");
    call.close_stdin();
    until_why(&daemon, "x", |told| told["paths"][0]["deadlock"] == true);
}

#[test]
#[cfg(target_os = "linux")]
fn daemon_that_waits_for_the_lock_of_its_starter_is_no_deadlock() {
    let daemon = Daemon::start();
    let script = format!("setsid -f {} lock -w 120 x -- true; read line", *RMCTL);
    let _call = daemon.hold(&["x"], &script);

    let told = until_why(&daemon, "x", |told| {
        count(&told["waits"][0]["holders"]) == 1
    });
    assert_eq!(count(&told["paths"]), 0, "{told}");
}

#[test]
fn background_job_that_its_call_does_not_wait_for_is_no_deadlock() {
    let daemon = Daemon::start();
    let script = format!("{} lock -w 120 x -- true & read line", *RMCTL);
    let _call = daemon.hold(&["-o", "x"], &script);

    let told = until_why(&daemon, "x", |told| {
        count(&told["waits"][0]["holders"]) == 1
    });
    assert_eq!(count(&told["paths"]), 0, "{told}");
}

#[test]
fn why_follows_a_holder_that_waits_for_another_lock() {
    let daemon = Daemon::start();
    let _other = daemon.hold(&["y"], "read line");
    let mut call = nest(&daemon, "x", "y");
    call.close_stdin();
    let _waits = asks(&daemon, &["x"]);

    let told = until_why(&daemon, "x", |told| count(&told["paths"]) == 1);
    let link = &told["paths"][0]["links"][0];
    assert_eq!(told["paths"][0]["deadlock"], false);
    assert_eq!(link["waits_for"], "y");
    assert_eq!(link["confirmed"], true);
    assert!(told["advice"].to_string().contains("rmctl why y"), "{told}");
}
