//! Tests of the operator commands on a cluster of three servers with a real etcd.

use std::io::Read as _;
use std::process::{Output, Stdio};
use std::time::{Duration, Instant};

use rm_core::id::TypeId;
use rm_core::resource::ResourceType as _;
use rm_net::testing::Etcd;
use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::cluster::{DaemonCluster, start_member, until_members};
use rm_test_support::cli::{Daemon, RMD, named, objects, rmctl};
use rm_test_support::process::{Running, code, finish, program, stderr, stdout};
use rm_test_support::wait::wait_until;
use rm_types::PathType;
use rustix::process::Signal;
use serde_json::Value;

use crate::other_services::{LONG, Pair};

/// Starts a cluster of the members `a`, `b` and `c`.
fn start_cluster(lease: &str) -> Option<DaemonCluster> {
    DaemonCluster::start(&["a", "b", "c"], &["--lease", lease])
}

#[test]
fn members_and_status_agree_across_servers_and_doctor_passes() {
    let Some(cluster) = start_cluster("15s") else {
        return;
    };
    for server in &cluster.servers {
        let view = until_members(server, 3);
        assert_eq!(
            (&view["role"], &view["lease_ms"]),
            (&"member".into(), &15_000.into())
        );
        let names: Vec<_> = (0..3)
            .map(|index| view["members"][index]["name"].clone())
            .collect();
        assert_eq!(names, ["a", "b", "c"]);
        assert_eq!(view["coordinator"]["kind"], "etcd");
        assert_eq!(view["coordinator"]["connected"], true);
        assert!(
            view["good_for_ms"].as_u64().is_some_and(|left| left > 0),
            "{view}"
        );
    }
    let endpoints = cluster.endpoints();
    let output = finish(rmctl(&["--json", "--endpoints", &endpoints, "status"]));
    let status = objects(&output);
    assert_eq!(status.len(), 3);
    for line in &status {
        assert_eq!(
            (&line["standing"], &line["members"]),
            (&"active".into(), &3.into())
        );
        assert_eq!(line["coordinator_connected"], true);
    }
    // One address is enough, because `doctor` finds the other members in the view.
    let output = cluster.servers[0].run(&["--json", "doctor", "--watch", "0.5"]);
    assert_eq!(code(&output), Some(0), "{}", stdout(&output));
    let findings = objects(&output);
    let reached = findings
        .iter()
        .filter(|finding| finding["check"] == "reach");
    assert_eq!(reached.count(), 3);
    assert!(
        findings
            .iter()
            .any(|finding| finding["check"] == "view" && finding["level"] == "ok")
    );
}

#[test]
fn failover_withholds_only_the_locks_of_a_killed_client_and_names_that_client() {
    let Some(mut cluster) = start_cluster("30s") else {
        return;
    };
    let names = |directory| (0..12).map(move |number| format!("{directory}/{number}"));
    let (held, unused): (Vec<_>, Vec<_>) = names("held").zip(names("unused")).unzip();
    let held_names: Vec<_> = held.iter().map(String::as_str).collect();
    let holder = cluster.servers[0].hold(&held_names, "echo $PPID; cat");
    let holder_name = format!("/{}", holder.lines.next().expect("an ID"));
    holder.signal(Signal::KILL);
    drop(cluster.servers.pop());

    let survivor = &cluster.servers[0];
    until_members(survivor, 2);
    let args = [&["lock"], &named(&unused)[..], &["--", "true"]].concat();
    assert_eq!(code(&survivor.run(&args)), Some(0));

    // The server is still waiting for the holder, so the unused locks did not wait for its lease.
    for command in [&["status"][..], &["members"], &["why", "held/0"]] {
        survivor.until_output(command, |output| {
            let text = stdout(output) + &stderr(output);
            text.contains("not claimed their locks") && text.contains(&holder_name)
        });
    }

    // Each try request takes over a second, and all must end before the holder's lease.
    let try_lock = |name| Running::start(survivor.rmctl(&["lock", "-n", name, "--", "true"]));
    for mut request in Vec::from_iter(held_names.into_iter().map(try_lock)) {
        assert!(!request.end().success(), "a held lock was granted");
    }

    // Some of the held locks belonged to the dead member.
    let names_the_holder = |name: &String| {
        let shown = stdout(&survivor.run(&["--json", "show", name]));
        shown.contains("(before the restart)") && shown.contains(&holder_name)
    };
    assert!(held.iter().any(names_the_holder));
}

#[test]
fn ls_fails_if_a_member_joins_while_its_reader_pauses() {
    let Some(mut cluster) = DaemonCluster::start(&["a"], &[]) else {
        return;
    };

    // The list is larger than a pipe, so `ls` waits for its reader.
    let names = Vec::from_iter((0..300).map(|number| format!("{number:0200}")));
    let names = Vec::from_iter(names.iter().map(String::as_str));
    let _holder = cluster.servers[0].hold(&names, "read line");
    let mut listing = cluster.servers[0].rmctl(&["--json", "ls"]);
    let mut listing = listing.stdout(Stdio::piped()).spawn().expect("started");
    let pipe = listing.stdout.as_mut().expect("piped");
    pipe.read_exact(&mut [0]).expect("the list has begun");

    cluster.join("b");
    cluster.until_formed();
    assert_eq!(code(&listing.wait_with_output().expect("ended")), Some(75));
}

/// Waits until the doctor that `run` starts fails because the server at `address` is lost.
fn until_doctor_misses(address: &str, run: impl Fn(&[&str]) -> Output) {
    let is_loss = |line: &str| line.contains("redundancy") && line.contains(address);
    let output = wait_until("the doctor reports the loss", || {
        let output = run(&["doctor", "--watch", "0"]);
        let report = stdout(&output);
        report.lines().any(is_loss).then_some(output).ok_or(report)
    });

    let report = stdout(&output);
    assert!(report.contains("no further machine may stop"), "{report}");
    assert_eq!(code(&output), Some(1));
}

#[test]
fn doctor_fails_without_one_of_several_etcd_servers() {
    let Some(etcd) = Etcd::start() else {
        return;
    };
    let lost = "127.0.0.1:1";
    let coordinator = format!("etcd={},{lost}", etcd.endpoint());
    let server = Daemon::start_with(&["--coordinator", &coordinator, "--name", "a"]);
    until_doctor_misses(lost, |args| server.run(args));
}

#[test]
fn doctor_of_an_agent_fails_without_one_of_its_members() {
    let Some(mut cluster) = start_cluster("15s") else {
        return;
    };
    let lost = cluster.servers[2].address.clone();
    let agent = Agent::with(&cluster.servers[0], &["--creditor", &lost]);
    drop(cluster.servers.pop());
    until_members(&cluster.servers[0], 2);
    until_doctor_misses(&lost, |args| agent.run(args));
}

#[test]
fn doctor_of_an_agent_fails_without_its_only_configured_member() {
    let Some(mut cluster) = start_cluster("15s") else {
        return;
    };
    let lost = cluster.servers[2].address.clone();
    let agent = Agent::of(&cluster.servers[2]);
    assert_eq!(code(&agent.run(&["lock", "x", "--", "true"])), Some(0));
    drop(cluster.servers.pop());
    until_members(&cluster.servers[0], 2);
    until_doctor_misses(&lost, |args| agent.run(args));
}

#[test]
fn doctor_reports_unavailable_coordinator() {
    let Some(mut cluster) = start_cluster("15s") else {
        return;
    };
    cluster.etcd.kill();
    let doctor = ["--json", "doctor", "--watch", "0"];
    let is_outage =
        |finding: &Value| finding["level"] == "fail" && finding["check"] == "coordinator";
    let output =
        cluster.servers[0].until_output(&doctor, |output| objects(output).iter().any(is_outage));
    assert_eq!(code(&output), Some(1));
}

#[test]
fn member_with_a_reserved_name_is_told_to_choose_another() {
    let Some(etcd) = Etcd::start() else {
        return;
    };
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = program(&RMD);
    command.env_remove("RUST_LOG").current_dir(dir.path());
    command.args(["--listen=127.0.0.1:0", "--data-dir=data"]);
    command.arg(format!("--coordinator=etcd={}", etcd.endpoint()));
    command.arg("--name=operator@a");

    let member = Running::start(command);
    assert!(member.errors.find("choose another --name").is_some());
}

#[test]
fn lease_mismatch_with_cluster_is_reported_by_every_command() {
    let Some(etcd) = Etcd::start() else {
        return;
    };
    let first = start_member(&etcd.endpoint(), "a", &["--lease", "15s"]);
    first.until_output(&["status"], |output| code(output) == Some(0));

    let other = start_member(&etcd.endpoint(), "b", &["--lease", "16s"]);
    let text_of = |output: &Output| stdout(output) + &stderr(output);
    for args in [
        &["status"][..],
        &["doctor", "--watch", "0"],
        &["lock", "-n", "x", "--", "true"],
    ] {
        let output = other.until_output(args, |output| text_of(output).contains("--lease 15s"));
        let text = text_of(&output);
        assert!(!text.contains("no server answers"), "{args:?}: {text}");
    }
}

#[test]
fn lock_and_why_report_suspended_servers_during_coordinator_outage() {
    let Some(mut cluster) = start_cluster("15s") else {
        return;
    };
    cluster.etcd.kill();
    // Each server grants locks until its own membership expires, and any of them may manage the
    // lock.
    for server in &cluster.servers {
        server.until_object(&["--json", "members"], |view| {
            view["standing"] == "suspended"
        });
    }
    let server = &cluster.servers[0];
    let output = server.run(&["lock", "-w", "3", "x", "--", "true"]);
    assert_eq!(code(&output), Some(75));
    let told = stderr(&output);
    assert!(told.contains("is suspended and grants no locks"), "{told}");
    assert!(!told.contains("start a server"), "{told}");
    let told = stdout(&server.run(&["why", "x"]));
    assert!(told.contains("is suspended and grants no locks"), "{told}");
}

#[test]
fn ls_columns_align_across_servers() {
    let Some(cluster) = start_cluster("15s") else {
        return;
    };
    // Use enough locks that each server manages some of them.
    let names: Vec<String> = (0..24).map(|number| format!("x{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let _holder = cluster.servers[0].hold(&names, "read line");
    let text = stdout(&cluster.servers[0].run(&["ls"]));
    assert_eq!(text.lines().count(), 1 + names.len(), "{text}");
    let place = text.find("CLIENTS").expect("a header");
    for line in text.lines().skip(1) {
        let column = line.get(place - 1..=place);
        assert_eq!(column, Some(" 1"), "{text}");
    }
}

#[test]
fn ls_is_sorted_by_name_over_all_servers() {
    let Some(cluster) = start_cluster("15s") else {
        return;
    };
    // Use enough locks that each server manages some of them.
    let names: Vec<String> = (10..34).map(|number| format!("x{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let _holder = cluster.servers[0].hold(&names, "read line");
    let lines = objects(&cluster.servers[1].run(&["--json", "ls"]));
    let listed: Vec<_> = lines.iter().map(|line| line["name"].as_str()).collect();
    assert_eq!(listed, names.into_iter().map(Some).collect::<Vec<_>>());
}

#[test]
fn release_reaches_the_root_from_any_server() {
    let Some(cluster) = start_cluster("15s") else {
        return;
    };
    for name in ["x", "y", "z"] {
        for server in &cluster.servers {
            let mut holder = server.hold(&[name], "read line");
            let output = server.run(&["--json", "release", "--force", "--reason", "r", name]);
            assert_eq!(
                code(&output),
                Some(0),
                "{}{}",
                stdout(&output),
                stderr(&output)
            );
            assert_eq!(objects(&output)[0]["loans"][0]["end"], "returned");
            assert!(holder.errors.find("released by force").is_some());
            assert_eq!(holder.end().code(), Some(113));
        }
    }
}

#[test]
fn queries_about_a_lock_reach_its_root_from_any_server() {
    let Some(cluster) = start_cluster("15s") else {
        return;
    };
    // Use enough locks that each member manages some of them.
    let names: Vec<_> = (0..6).map(|index| format!("lock/{index}")).collect();
    let locks: Vec<_> = names.iter().map(String::as_str).collect();
    let mut flags = vec!["--label", "nightly"];
    flags.extend(&locks);
    let _holder = cluster.servers[0].hold(&flags, "read line");
    for server in &cluster.servers {
        assert_eq!(objects(&server.run(&["--json", "ls", "lock/"])).len(), 6);
        for name in &locks {
            let why = objects(&server.run(&["--json", "why", name])).remove(0);
            assert_eq!(why["holders"][0]["label"], "nightly", "{why}");
            let free = server.run(&["wait", "-w", "0", "-E", "42", name]);
            assert_eq!(code(&free), Some(42), "{}", stdout(&free));
        }
        let branches = objects(&server.run(&["--json", "tree", "lock/"]));
        let held = branches.iter().map(|branch| branch["held"].as_u64());
        assert_eq!(held.sum::<Option<u64>>(), Some(6));
    }
}

#[test]
fn drained_server_leaves_and_held_locks_survive() {
    let Some(mut cluster) = start_cluster("15s") else {
        return;
    };
    let leaving = cluster.servers.remove(0);
    // Use enough locks that the leaving server manages some of them.
    let names: Vec<_> = (0..8).map(|index| format!("lock/{index}")).collect();
    let locks: Vec<_> = names.iter().map(String::as_str).collect();
    let mut holder = cluster.servers[0].hold(&locks, "read line");
    let output = cluster.servers[0].run(&["--json", "drain", "a", "--reason", "new disks"]);
    assert_eq!(
        code(&output),
        Some(0),
        "{}{}",
        stdout(&output),
        stderr(&output)
    );
    assert_eq!(
        objects(&output).pop().expect("a report")["event"],
        "drained"
    );
    let left: Value = serde_json::from_str(&leaving.line().expect("a report")).expect("an object");
    assert_eq!(left["event"], "stopped");
    until_members(&cluster.servers[1], 2);
    // The handover did not wait for a lease, and no other client can acquire the locks.
    let busy = cluster.servers[1].run(&["lock", "-n", "lock/3", "--", "true"]);
    assert_eq!(code(&busy), Some(1), "{}", stderr(&busy));
    holder.close_stdin();
    assert_ne!(holder.end().code(), Some(113), "the holder lost its locks");
    let free = cluster.servers[1].run(&["lock", "-w", "20", "lock/3", "--", "true"]);
    assert_eq!(code(&free), Some(0), "{}", stderr(&free));
}

#[test]
fn drain_counts_the_loans_that_are_not_handed_over_yet() {
    let Some(pair) = Pair::start(LONG) else {
        return;
    };
    let _holder = pair.b.hold(&[&pair.lock_of("b", 0)], "read line");
    pair.a.signal(Signal::STOP);

    let _drain = Running::start(pair.b.rmctl(&["drain", "b"]));
    let status = || objects(&pair.b.run(&["--json", "status"])).remove(0);
    wait_until("b has given up the lock", || status()["resources"] == 0);

    assert_eq!(status()["counters"]["loans"], 1);
}

#[test]
fn drain_does_not_report_a_silent_member_as_stopped() {
    let Some(pair) = Pair::start(LONG) else {
        return;
    };

    // The handover cannot finish while either member is paused. Even on a busy machine, `b` must be
    // paused before the timeout stops it.
    pair.a.signal(Signal::STOP);
    let mut drain = Running::start(pair.b.rmctl(&["--json", "drain", "b", "--timeout", "30s"]));
    let mut events = drain.lines.next().expect("the drain starts");
    pair.b.signal(Signal::STOP);
    pair.a.signal(Signal::CONT);

    events.extend(std::iter::from_fn(|| drain.lines.next()));
    assert!(events.contains("not_drained"), "{}: {events}", drain.end());
    assert!(!events.contains("gone"), "{events}");
}

#[test]
fn path_is_not_reported_free_without_the_root_of_its_ancestor() {
    let Some(pair) = Pair::start(LONG) else {
        return;
    };
    let built_in = Vec::from_iter((1..=PathType::ID.0).map(TypeId));
    let parent = pair.name_below("users", &[PathType::ID], "a", 0);
    let path = pair.name_below(&parent, &built_in, "b", 0);
    let _holder = pair.b.hold(&["--type=path", &parent], "read line");
    pair.cut_off_a();

    let release = ["release", "--force", "--reason=r", "--type=path", &path];
    let outputs = [&release[..], &["wait", "-w3", &path]].map(|args| pair.b.run(args));
    assert_eq!(outputs.each_ref().map(code), [Some(75); 2], "{outputs:?}");
}

#[test]
fn locks_of_dead_member_are_not_reported_free_before_takeover() {
    // The first queries must finish before the eviction, even on a busy machine.
    let Some(mut cluster) = start_cluster("15s") else {
        return;
    };
    let dead = &mut cluster.servers[2];
    dead.child.kill().expect("killed");
    dead.child.wait().expect("wait succeeds");
    let server = &cluster.servers[0];
    let doubt = |name: &str| {
        let told = objects(&server.run(&["--json", "why", name])).pop()?;
        told["doubts"][0].as_str().map(String::from)
    };
    let names = (0..64).map(|number| format!("n{number}"));
    let (name, doubt) = names
        .filter_map(|name| doubt(&name).map(|doubt| (name, doubt)))
        .next()
        .expect("the dead member was the root of some locks");
    assert!(doubt.contains("server c "), "{doubt}");
    let early = server.run(&["wait", "-w", "0", "-E", "42", &name]);
    assert_eq!(code(&early), Some(75), "{}", stdout(&early));
    let free = server.run(&["wait", "-w", "1m", &name]);
    assert_eq!(code(&free), Some(0), "{}", stderr(&free));
}

/// A lease long enough to show whether a takeover waits only for the clients' claims or for the
/// lease to expire.
const LONG_LEASE: Duration = Duration::from_secs(24);

/// Starts a cluster with the long lease, and waits until the members' initial grace period has
/// ended.
fn start_for_successors() -> Option<DaemonCluster> {
    let cluster = start_cluster(&format!("{}s", LONG_LEASE.as_secs()))?;
    // New members may have to wait for leases granted by earlier members to expire. Until then,
    // they do not know all debtors.
    let first: Vec<_> = (0..24).map(|number| format!("first/{number}")).collect();
    let args = [&["lock"], &named(&first)[..], &["--", "true"]].concat();
    assert_eq!(code(&cluster.servers[0].run(&args)), Some(0));
    Some(cluster)
}

/// Holds six locks, so that each member manages at least one.
fn hold_six(cluster: &DaemonCluster, from: usize, script: &str) -> Running {
    let names: Vec<_> = (from..from + 6)
        .map(|number| format!("lock/{number}"))
        .collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    cluster.servers[0].hold(&names, script)
}

/// Kills the last member and returns the time of the kill.
fn kill_last(cluster: &mut DaemonCluster) -> Instant {
    cluster.servers[2].child.kill().expect("killed");
    let killed = Instant::now();
    cluster.servers[2].child.wait().expect("wait succeeds");
    killed
}

/// Asserts that unused locks are granted well before the killed member's lease expires, even if
/// that member managed them.
fn assert_new_locks_wait_for_no_lease(cluster: &DaemonCluster, killed: Instant) {
    for name in (12..24).map(|number| format!("lock/{number}")) {
        let output = cluster.servers[0].run(&["lock", "-w", "60", &name, "--", "true"]);
        assert_eq!(code(&output), Some(0), "{}", stderr(&output));
    }
    // The cluster detects the failure after 4/15 of the lease period. At that point, the killed
    // member's loans are still valid for most of a lease period.
    let took = killed.elapsed();
    assert!(took < LONG_LEASE * 2 / 3, "{took:?}");
}

mod stress {
    use super::*;

    #[test]
    fn takeover_does_not_wait_for_lease_of_a_watching_operator() {
        let Some(mut cluster) = start_for_successors() else {
            return;
        };
        let watcher = Running::start(cluster.servers[2].rmctl(&["watch", "x"]));
        assert!(watcher.lines.next().is_some());
        // A loan to this client implies that another member has learned about all earlier clients,
        // including the watcher.
        let _holder = hold_six(&cluster, 0, "read line");
        let killed = kill_last(&mut cluster);
        assert_new_locks_wait_for_no_lease(&cluster, killed);
    }

    #[test]
    fn takeover_does_not_wait_for_leases_of_live_clients() {
        let Some(mut cluster) = start_for_successors() else {
            return;
        };
        let mut holder = hold_six(&cluster, 0, "read line");
        // This client exits after it has noticed the server's failure, but before the other members
        // take over.
        let mut ends_meanwhile = hold_six(&cluster, 6, "read line; sleep 1");
        let killed = kill_last(&mut cluster);
        ends_meanwhile.close_stdin();
        assert_new_locks_wait_for_no_lease(&cluster, killed);
        ends_meanwhile.end();
        let busy = cluster.servers[0].run(&["lock", "-n", "lock/0", "--", "true"]);
        assert_eq!(code(&busy), Some(1), "{}", stderr(&busy));
        holder.close_stdin();
        assert_ne!(holder.end().code(), Some(113), "the holder lost its locks");
    }
}

mod timed {
    use super::*;

    #[test]
    fn operator_queries_work_throughout_a_coordinator_outage() {
        let Some(mut cluster) = start_cluster("3s") else {
            return;
        };
        cluster.etcd.kill();
        // Keep querying for over one lease period, by which time the sessions between members have
        // ended too.
        let start = Instant::now();
        while start.elapsed() < Duration::from_secs(9) {
            let status = cluster.servers[0].run(&["status"]);
            assert_eq!(code(&status), Some(0), "{}", stderr(&status));
        }
    }
}
