//! Tests of the queries while a server restarts or waits for its earlier clients.

use std::mem;

use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::{Daemon, objects, rmctl};
use rm_test_support::net::connect;
use rm_test_support::process::{Running, TIMEOUT, code, stderr, stdout};
use rm_test_support::proxy::{Cable, Proxy};
use rm_test_support::wait::wait_until;
use rustix::process::Signal;
use tokio::runtime::Runtime;

/// A lease that outlasts every test.
const LEASE: &str = "5m";

#[test]
fn wait_and_watch_survive_a_restart() {
    let mut daemon = Daemon::start();
    let runtime = Runtime::new().expect("a runtime");
    let proxy = runtime.block_on(Proxy::to(&daemon.address));
    let start = |args: &[&str]| {
        let common = ["--json", "--endpoints", &proxy.endpoint];
        Running::start(rmctl(&[&common[..], args].concat()))
    };
    let mut holder = start(&["hold", "x"]);
    holder.lines.find("held").expect("granted");

    // `wait` prints nothing, but it sends only a few queries for each poll.
    let own_proxy = runtime.block_on(Proxy::to(&proxy.endpoint));
    let wait = [
        "--endpoints",
        &own_proxy.endpoint,
        "wait",
        "--interval=50ms",
        "x",
    ];
    let mut wait = Running::start(rmctl(&wait));
    wait_until("wait has polled", || own_proxy.chunks() > 100);
    let watch = start(&["watch", "--interval=50ms", "x"]);
    watch.lines.find(r#""state":"held""#).expect("a line");

    daemon.child.kill_and_wait();
    watch.lines.find(r#""state":"unknown""#).expect("a line");
    daemon.kill_and_start_again();
    proxy.lead_to(&daemon.address);
    watch.lines.find(r#""state":"held""#).expect("a line");

    assert_eq!(wait.child.try_wait().expect("a child"), None);
    holder.close_stdin();
    assert_eq!(wait.end().code(), Some(0));
}

#[test]
fn doctor_fails_behind_an_agent_whose_server_has_died_within_the_lease() {
    let server = Daemon::start();
    let agent = Agent::of(&server);
    assert_eq!(code(&agent.run(&["lock", "x", "--", "true"])), Some(0));
    drop(server);

    let output = wait_until("the doctor fails", || {
        let output = agent.run(&["doctor", "--watch", "0"]);
        (code(&output) == Some(1)).then_some(output)
    });
    let report = stdout(&output);
    assert!(report.contains("has no connection to"), "{report}");
}

#[test]
fn doctor_fails_behind_an_agent_whose_server_grants_nothing() {
    let server = Daemon::start_with(&["--wait-if-empty", "--lease", LEASE]);
    let agent = Agent::of(&server);
    let output = agent.run(&["--json", "doctor", "--watch", "0"]);
    assert_eq!(code(&output), Some(1), "{}", stdout(&output));
    assert!(objects(&output).iter().any(|it| it["check"] == "grace"));
}

#[test]
fn release_now_names_the_ancestors_that_a_dead_holder_still_blocks() {
    let daemon = Daemon::start();
    let holder = daemon.hold(&["--type=path", "srv/acme/db"], "read line");
    holder.signal(Signal::STOP);

    let release = ["release", "--force", "--now", "--reason=r", "--type=path"];
    let release = |path| daemon.run(&[&release[..], &[path]].concat());
    let output = release("srv/acme/db");
    assert_eq!(code(&output), Some(1), "{output:?}");
    assert!(!stdout(&output).contains("acquire it now"), "{output:?}");

    let advice = stderr(&output);
    for (_, ancestor) in advice
        .lines()
        .filter_map(|line| line.split_once("--type path "))
    {
        release(ancestor);
    }
    let next = daemon.run(&["lock", "-w30", "--type=path", "srv/acme/db", "--", "true"]);
    assert_eq!(code(&next), Some(0), "{advice}{next:?}");
}

/// Starts a server, and an agent that reaches it through a proxy.
fn agent_behind_proxy(runtime: &Runtime) -> (Daemon, Proxy, Agent) {
    let mut server = Daemon::start();
    let proxy = runtime.block_on(Proxy::to(&server.address));
    let direct = mem::replace(&mut server.address, proxy.endpoint.clone());
    let agent = Agent::of(&server);
    server.address = direct;
    (server, proxy, agent)
}

/// Releases the locks `names` by force and restarts the server, while `proxy` is cut.
fn release_unnoticed(server: &mut Daemon, proxy: &Proxy, names: &[String]) {
    proxy.set(Cable::Cut);
    for name in names {
        let output = server.run(&["release", "--force", "--now", "--reason=r", name]);
        assert_eq!(code(&output), Some(0), "{output:?}");
    }

    server.signal(Signal::TERM);
    server.child.wait().expect("a child");
    server.kill_and_start_again();
    proxy.lead_to(&server.address);
    proxy.set(Cable::Good);
}

#[test]
fn holders_behind_a_disconnected_agent_stop_when_it_learns_of_a_forced_release() {
    let runtime = Runtime::new().expect("a runtime");
    let (mut server, proxy, agent) = agent_behind_proxy(&runtime);

    let names = (0..8).map(|number| number.to_string()).collect::<Vec<_>>();
    let hold = |name: &String| {
        let command = ["lock", name, "--", "sh", "-c", "echo held; read line"];
        let holder = Running::start(agent.rmctl(&command));
        holder.lines.find("held").expect("granted");
        holder
    };
    let holders = names.iter().map(hold).collect::<Vec<_>>();

    // The leases outlast the test, so only a revocation can stop a holder.
    release_unnoticed(&mut server, &proxy, &names);
    for mut holder in holders {
        assert_eq!(holder.end().code(), Some(113));
    }
}

#[test]
fn missed_forced_release_costs_a_client_of_an_agent_no_other_lock() {
    let runtime = Runtime::new().expect("a runtime");
    let (mut server, proxy, agent) = agent_behind_proxy(&runtime);
    let client = runtime.block_on(connect(&agent.address, "client"));
    let hold = |name| {
        let request = client.rw_lock(name).write_owned().timeout(TIMEOUT);
        runtime.block_on(request.into_future()).expect("granted")
    };
    let (released, kept) = (hold("released"), hold("kept"));

    release_unnoticed(&mut server, &proxy, &["released".into()]);
    wait_until("the lock is lost", || !released.is_valid());

    // A grant shows that the client has processed everything that followed the revocation.
    drop(released);
    let _again = hold("released");
    assert!(kept.is_valid());
}

mod stress {
    use super::*;

    #[test]
    fn watch_fails_after_a_long_outage() {
        let mut daemon = Daemon::start();
        let mut watch = Running::start(daemon.rmctl(&["watch", "x"]));
        watch.lines.next().expect("a line");
        daemon.child.kill_and_wait();
        assert_eq!(watch.end().code(), Some(75));
    }

    #[test]
    fn watch_behind_an_agent_fails_after_a_long_outage() {
        let mut server = Daemon::start();
        let agent = Agent::of(&server);
        let mut watch = Running::start(agent.rmctl(&["watch", "x"]));
        watch.lines.next().expect("a line");
        server.child.kill_and_wait();
        assert_eq!(watch.end().code(), Some(75));
    }
}
