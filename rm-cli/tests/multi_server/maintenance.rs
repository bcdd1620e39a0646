//! Tests that planned operations on a cluster cost no holder its lock.

use std::time::Duration;

use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::cluster::{DaemonCluster, start_member, until_members};
use rm_test_support::cli::{Daemon, http, named};
use rm_test_support::net::connect_with;
use rm_test_support::process::{Running, code, stdout};
use rm_test_support::proxy::{Cable, Proxy};
use rm_test_support::wait::wait_until;
use rustix::process::Signal;
use tokio::runtime::Runtime;

/// A lease that outlasts a test.
const LEASE: &str = "300s";

/// Starts a member that advertises the address of a proxy.
fn join_behind_proxy(
    runtime: &Runtime,
    cluster: &DaemonCluster,
    cable: Cable,
    lease: &str,
) -> (Daemon, Proxy) {
    let proxy = runtime.block_on(Proxy::bind()).expect("a port");
    proxy.set(cable);
    let flags = [
        "--advertise",
        &proxy.endpoint,
        "--http=127.0.0.1:0",
        "--lease",
        lease,
    ];
    let member = start_member(&cluster.etcd.endpoint(), "new", &flags);
    proxy.lead_to(&member.address);
    (member, proxy)
}

/// Starts two members, and waits until they have published that they reach each other.
fn contacted_cluster() -> Option<DaemonCluster> {
    let cluster = DaemonCluster::start(&["a", "b"], &[])?;
    wait_until("the members contact each other", || {
        let records = cluster.etcd.ctl(&["get", "--prefix", "/rm/"]);
        !records.contains("uncontacted")
    });
    Some(cluster)
}

#[test]
fn founder_with_only_local_clients_admits_any_server_and_doctor_names_it() {
    let Some(cluster) = DaemonCluster::start(&["a"], &[]) else {
        return;
    };
    let runtime = Runtime::new().expect("a runtime");
    let _unreachable = join_behind_proxy(&runtime, &cluster, Cable::Cut, "15s");

    cluster.servers[0].until_output(&["doctor"], |output| {
        stdout(output).contains("member new does not answer")
    });
}

#[test]
fn answer_of_another_joining_server_does_not_admit_a_candidate() {
    let Some(cluster) = contacted_cluster() else {
        return;
    };
    let runtime = Runtime::new().expect("a runtime");
    let (joining, _proxy) = join_behind_proxy(&runtime, &cluster, Cable::Cut, "15s");
    let flags = ["--advertise", &joining.address];
    let _copy = start_member(&cluster.etcd.endpoint(), "copy", &flags);

    let warning = format!("copy at {}: another server answers", joining.address);
    cluster.servers[0].until_output(&["doctor"], |output| stdout(output).contains(&warning));
    until_members(&cluster.servers[0], 2);
}

#[test]
fn unreachable_server_stays_out_until_a_member_reaches_it() {
    let Some(cluster) = contacted_cluster() else {
        return;
    };
    let runtime = Runtime::new().expect("a runtime");
    let (candidate, proxy) = join_behind_proxy(&runtime, &cluster, Cable::Cut, "15s");

    let explains = |answer: &http::Answer| answer.body.contains("no member has reached");
    let readiness = http::get_until(&http::page(&candidate), "/readyz", explains);
    assert_eq!(readiness.status, 503);
    assert!(readiness.body.contains("also on the running members"));
    cluster.servers[0].until_output(&["doctor"], |output| {
        stdout(output).contains("cannot reach the joining server new")
    });
    until_members(&cluster.servers[0], 2);

    proxy.set(Cable::Good);
    until_members(&candidate, 3);
}

#[test]
fn server_whose_rules_refuse_the_members_stays_out() {
    assert_stays_out("[[allow]]\nwho = ['rm://other']\nwhat = ['member', 'write']");
}

#[test]
fn server_whose_rules_lack_the_member_right_stays_out() {
    assert_stays_out("[[allow]]\nwho = ['*']\nwhat = ['write', 'inspect']");
}

/// Checks that a server with the access rules `text` does not join a cluster.
fn assert_stays_out(text: &str) {
    let Some(cluster) = contacted_cluster() else {
        return;
    };
    let rules = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(rules.path(), text).expect("writable");
    let flag = format!("--rules={}", rules.path().display());
    let _candidate = start_member(&cluster.etcd.endpoint(), "new", &[&flag]);

    cluster.servers[0].until_output(&["doctor"], |output| {
        let findings = stdout(output);
        findings.contains("cannot reach the joining server new") && findings.contains("not allowed")
    });
    until_members(&cluster.servers[0], 2);
}

#[test]
fn stopping_agent_finishes_its_claims_for_its_successor() {
    let Some(cluster) = DaemonCluster::start(&["a", "b"], &["--lease", LEASE]) else {
        return;
    };
    let runtime = Runtime::new().expect("a runtime");
    let (member, proxy) = join_behind_proxy(&runtime, &cluster, Cable::Good, LEASE);
    until_members(&member, 3);
    until_members(&cluster.servers[0], 3);
    let mut agent = Agent::with(&cluster.servers[0], &["--drain-timeout=0"]);
    let names: Vec<_> = (0..64).map(|number| format!("x{number}")).collect();
    let mut job = agent.rmctl(&["lock"]);
    job.args(named(&names))
        .args(["--", "sh", "-c", "echo in; cat"]);
    let mut job = Running::start(job);
    assert_eq!(job.lines.next().as_deref(), Some("in"));

    // Some locks move to the member behind the proxy, whose answers are slow.
    proxy.set_delays(Duration::ZERO, Duration::from_secs(3));
    cluster.servers[1].signal(Signal::TERM);
    cluster.servers[0].until_output(&["members"], |output| stdout(output).contains("leaving"));
    agent.child.signal(Signal::TERM);
    agent.child.wait().expect("it exits");
    assert!(
        agent
            .runtime_dir
            .path()
            .join("rm/agent.sock.handover")
            .exists()
    );
    proxy.set_delays(Duration::ZERO, Duration::ZERO);
    agent.start_again(&cluster.servers[0], &[]);

    // Only an agent that has continued the sessions can return the lock within the lease.
    job.close_stdin();
    assert_eq!(job.end().code(), Some(0));
    let next = member.run(&["lock", "-w", "20", "x0", "--", "true"]);
    assert_eq!(code(&next), Some(0));
}

#[test]
fn lease_that_is_shorter_than_a_failover_gets_one_warning() {
    let Some(cluster) = DaemonCluster::start(&["a", "b"], &["--lease=60s"]) else {
        return;
    };
    let log = tempfile::NamedTempFile::new().expect("a file");
    let writer = log.reopen().expect("it exists");
    tracing_subscriber::fmt()
        .with_writer(writer)
        .with_ansi(false)
        .init();

    let runtime = Runtime::new().expect("a runtime");
    for lease in [11, 31].map(Duration::from_secs) {
        runtime.block_on(async {
            let client = connect_with(&cluster.servers[0].address, "client", |builder| {
                builder.lease(lease)
            })
            .await;
            drop(client.rw_lock("x").write().await.expect("free"));
            client.close().await;
        });
    }

    let text = std::fs::read_to_string(log.path()).expect("readable");
    let warnings =
        ["lease=11s failover", "lease=31s failover"].map(|end| text.matches(end).count());
    assert_eq!(warnings, [1, 0]);
}
