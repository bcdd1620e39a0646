//! Tests of descendants that keep working after a signal has ended the command.

use rm_test_support::cli::Daemon;
use rm_test_support::process::Running;
use rm_test_support::wait::wait_until;
use rustix::process::Signal;

use super::descendants::{STUBBORN, is_alive, parent_of, revoke, signal, start};
use super::killed::{is_granted, suspend_past_the_keeper};

const BACKGROUND: &str = r#"sh -c "$WORK" & wait"#;

/// Ends a command with `interruption`, and waits until `rmctl` reports the remaining work.
fn interrupt(server: &Daemon, args: &[&str], interruption: Signal) -> (Running, String) {
    let (holder, work) = start(server, args, BACKGROUND, STUBBORN);
    holder.signal(interruption);

    let notice = holder.errors.find("keeping the lock").expect("a notice");
    assert!(notice.contains(&work), "{notice}");
    (holder, work)
}

#[test]
fn the_lock_is_kept_until_the_work_exits() {
    let assert_kept = |args: &[&str], interruption: Signal| {
        let server = Daemon::start();
        let (mut holder, work) = interrupt(&server, args, interruption);
        assert!(!is_granted(&server, "0.1", &[]), "{args:?}");

        signal(&work, Signal::KILL);
        assert_eq!(holder.end().code(), Some(128 + interruption.as_raw()));
        assert!(is_granted(&server, "20", &[]), "{args:?}");
    };
    std::thread::scope(|scope| {
        scope.spawn(|| assert_kept(&["lock", "x"], Signal::INT));
        scope.spawn(|| assert_kept(&["lock", "x"], Signal::TERM));
        scope.spawn(|| assert_kept(&["op", "run", "--exclusive", "x", "work"], Signal::TERM));
    });
}

#[test]
fn a_file_lock_is_kept_although_the_command_dies_before_rmctl_handles_its_signal() {
    let (server, file) = (Daemon::start(), tempfile::NamedTempFile::new().unwrap());
    let path = file.path().to_str().unwrap();
    let (mut holder, work) = start(&server, &["lock", "--file", path], BACKGROUND, STUBBORN);
    let command = parent_of(&work);

    holder.signal(Signal::STOP);
    holder.signal(Signal::TERM);
    signal(&command, Signal::TERM);
    wait_until("the command has ended", || !is_alive(&command));
    holder.signal(Signal::CONT);

    assert!(holder.errors.find("keeping the lock").is_some());
    let rival = server.run(&["lock", "--file", "-n", path, "--", "true"]);
    assert_eq!(rival.status.code(), Some(1));
    signal(&work, Signal::KILL);
    holder.end();
}

#[test]
fn a_file_stays_locked_until_the_work_of_a_killed_keeper_is_dead() {
    let (server, file) = (Daemon::start(), tempfile::NamedTempFile::new().unwrap());
    let path = file.path().to_str().unwrap();
    let args = ["lock", "--file", "--close", path];
    let (holder, work) = start(&server, &args, BACKGROUND, STUBBORN);
    let keeper = parent_of(&parent_of(&work));
    let is_free = |wait| {
        server
            .run(&["lock", "--file", "-w", wait, path, "--", "true"])
            .status
            .success()
    };

    let lifeline = suspend_past_the_keeper(&holder.child.id().to_string());
    signal(&keeper, Signal::KILL);
    wait_until("the keeper has ended", || !is_alive(&keeper));
    assert!(!is_free("0"));

    drop(lifeline);
    assert!(is_free("20"));
    assert!(!is_alive(&work));
}

#[test]
fn another_signal_kills_the_work() {
    let server = Daemon::start();
    let (mut holder, work) = interrupt(&server, &["lock", "x"], Signal::INT);
    holder.signal(Signal::INT);
    assert!(is_granted(&server, "20", &[]));
    assert!(!is_alive(&work));
    assert_eq!(holder.end().code(), Some(128 + 2));
}

#[test]
fn a_lost_lock_kills_the_work() {
    let server = Daemon::start();
    let (mut holder, work) = interrupt(&server, &["lock", "x"], Signal::TERM);
    revoke(&server);
    assert_eq!(holder.end().code(), Some(113));
    assert!(!is_alive(&work));
}

#[test]
fn the_time_limit_of_an_operation_kills_the_work() {
    let server = Daemon::start();
    let args = ["op", "run", "--limit", "3s", "--exclusive", "x", "work"];
    let script = r#"sh -c "$WORK" $PPID & wait"#;
    let interrupting = "trap '' TERM; echo $$; kill -TERM $0; exec sleep 600";
    let (mut holder, work) = start(&server, &args, script, interrupting);
    assert_eq!(holder.end().code(), Some(113));
    assert!(!is_alive(&work));
}
