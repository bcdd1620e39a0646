//! Tests of a caller that may inspect only some locks, and no server.

use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::cluster::start_member;
use rm_test_support::cli::{Daemon, objects};
use rm_test_support::process::{code, stderr};
use rm_test_support::wait::wait_until;
use rustix::process::Signal;

use super::file;

const RULES: &str = "[[allow]]\nwho = ['*']\nwhat = ['write', 'member']\n\
    [[allow]]\nwho = ['*']\nwhat = ['inspect', 'operate']\nnames = ['own/']\n";

#[test]
fn hidden_lock_is_not_called_free() {
    let (_dir, path) = file(&format!("{RULES}types = ['path']"));
    let daemon = Daemon::start_with(&["--rules", &path]);
    let _holder = daemon.hold(&["--type=path", "other"], "read line");
    for command in [&["wait"][..], &["wait", "--type=path"], &["show"], &["why"]] {
        let exit = |name| code(&daemon.run(&[command, &[name]].concat()));
        assert_eq!((exit("other"), exit("/own/1")), (Some(77), Some(0)));
    }
}

#[test]
fn lock_with_hidden_types_or_ancestors_is_only_free_as_far_as_the_caller_may_inspect() {
    let (_dir, path) = file(&format!("{RULES}types = ['path']"));
    let daemon = Daemon::start_with(&["--rules", &path]);
    for command in [&["wait"][..], &["wait", "--type=path"], &["show"], &["why"]] {
        let notices = stderr(&daemon.run(&[command, &["own/1"]].concat()));
        assert!(notices.contains("as far as you may inspect"), "{command:?}");
    }
}

#[test]
fn selected_type_must_be_visible() {
    let rules = "[[allow]]\nwho = ['*']\nwhat = ['operate']\n\
        [[allow]]\nwho = ['*']\nwhat = ['inspect']\nnames = ['pool#']\n";
    let (_dir, path) = file(&format!("{rules}{RULES}types = ['path']"));
    let daemon = Daemon::start_with(&["--rules", &path]);
    for command in ["wait", "show", "release --force --reason=r"] {
        let command = Vec::from_iter(command.split(' ').chain(["--type=semaphore"]));
        let exit = |name| code(&daemon.run(&[&command[..], &[name]].concat()));
        assert_eq!((exit("own/1"), exit("pool")), (Some(77), Some(0)));
    }
}

#[test]
fn locks_of_every_member_are_found_through_a_relay() {
    let Some(etcd) = rm_net::testing::Etcd::start() else {
        return;
    };
    let (_dir, path) = file(RULES);
    let flags = ["--rules", &path];
    let members = ["a", "b"].map(|name| start_member(&etcd.endpoint(), name, &flags));
    for member in &members {
        member.until_output(&["lock", "x", "--", "true"], |output| {
            output.status.success()
        });
    }
    let names = Vec::from_iter((0..16).map(|number| format!("own/{number}")));
    let names = Vec::from_iter(names.iter().map(String::as_str));
    let _holder = members[1].hold(&names, "read line");

    let agent = Agent::with(&members[0], &flags);
    let listed = || objects(&agent.run(&["--json", "ls"])).len();
    wait_until("all locks are listed", || listed() == names.len());
    for name in names {
        assert_ne!(code(&agent.run(&["wait", "-w0", name])), Some(0), "{name}");
    }
}

#[test]
fn grace_period_is_reported_without_the_state_of_the_server() {
    let (_dir, path) = file(RULES);
    let flags = ["--rules", &path, "--lease=5m"];
    let mut daemon = Daemon::start_with(&flags);
    let holder = daemon.hold(&["own/1"], "read line");
    holder.signal(Signal::STOP);
    daemon.kill_and_start_again_with(&flags);

    for command in [&["wait", "-w0"][..], &["release", "--force", "--reason=r"]] {
        let output = daemon.run(&[command, &["own/1"]].concat());
        assert_eq!(code(&output), Some(75), "{output:?}");
        assert!(!stderr(&output).contains("not claimed"), "{output:?}");
    }
    assert_eq!(code(&daemon.run(&["members"])), Some(77));
}
