//! Tests of the processes that leave the command's process group, and of a suspended `rmctl`.

use std::io::Write as _;
use std::process::Command;

use rm_test_support::cli::{Daemon, RMCTL};
use rm_test_support::process::{Running, code, program};
use rm_test_support::wait::wait_until;
use rustix::process::{Pid, Signal, kill_process};

use super::killed::{is_granted, local_server, proc_file, suspend_past_the_keeper};

/// Work that prints its process ID and ignores SIGTERM.
pub(crate) const STUBBORN: &str = "trap '' TERM; echo $$; exec sleep 600";
/// Work that prints its process ID.
pub(crate) const PLAIN: &str = "echo $$; exec sleep 600";
/// Work that prints its process ID, reports SIGTERM, and echoes one line.
const ECHO: &str = "trap 'echo term' TERM; echo $$; until read line; do :; done; echo $line";
const UNDER_TIMEOUT: &str = r#"timeout 600 sh -c "$WORK"; true"#;

/// Returns a command that runs `script` in Bash, with `work` in the variable `WORK`.
fn job(server: &Daemon, args: &[&str], script: &str, work: &str) -> Command {
    let mut command = server.rmctl(&[args, &["--", "bash", "-c", script]].concat());
    command.env("WORK", work).env("RMCTL", &*RMCTL);
    command
}

/// Starts a [`job`], and returns it with the process ID of its work.
pub(crate) fn start(server: &Daemon, args: &[&str], script: &str, work: &str) -> (Running, String) {
    let holder = Running::start(job(server, args, script, work));
    let id = holder.lines.next().expect("the work starts");
    (holder, id)
}

pub(crate) fn is_alive(id: &str) -> bool {
    let status = proc_file(id, "status");
    !status.is_empty() && !status.contains("State:\tZ") && !status.contains("State:\tX")
}

pub(crate) fn is_stopped(id: &str) -> bool {
    proc_file(id, "status").contains("State:\tT")
}

pub(crate) fn signal(id: &str, signal: Signal) {
    let id = Pid::from_raw(id.parse().expect("a number")).expect("an ID");
    kill_process(id, signal).expect("the process exists");
}

pub(crate) fn parent_of(id: &str) -> String {
    let status = proc_file(id, "status");
    let parent = status.lines().find_map(|it| it.strip_prefix("PPid:\t"));
    parent.expect("the process exists").into()
}

pub(crate) fn revoke(server: &Daemon) {
    let released = server.run(&["release", "--force", "--now", "--reason", "test", "x"]);
    assert_eq!(code(&released), Some(0));
}

fn assert_echoes(holder: &mut Running) {
    let stdin = holder.child.stdin.as_mut().expect("piped");
    stdin.write_all(b"alive\n").expect("written");
    assert_eq!(holder.lines.next().as_deref(), Some("alive"));
}

#[test]
fn work_in_another_group_is_dead_before_the_next_grant() {
    let (server, _dir) = local_server();
    for script in [
        UNDER_TIMEOUT,
        r#"timeout 600 timeout 600 sh -c "$WORK"; true"#,
        r#"set -m; sh -c "$WORK" & wait"#,
        r#"(env -i timeout 600 sh -c "$WORK" &); read line"#,
        r#"timeout 600 sh -c 'echo $$; kill -STOP 0'; read line"#,
        r#"timeout 600 sh -c 'echo $$; while :; do timeout 600 sleep 600 & sleep .01; done'; true"#,
        r#"timeout 600 "$RMCTL" lock y -- timeout 600 sh -c "$WORK"; true"#,
    ] {
        let (mut holder, work) = start(&server, &["lock", "x"], script, STUBBORN);
        holder.signal(Signal::KILL);
        assert!(is_granted(&server, "20", &[]), "{script}");
        assert!(!is_alive(&work), "{script}");
        // The nested keeper was spared, and has made its own proof.
        assert!(is_granted(&server, "20", &["--name=y"]), "{script}");
        holder.end();
    }
}

#[test]
fn work_in_another_group_dies_with_rmctl_over_tcp() {
    let server = Daemon::start();
    for args in [
        &["lock", "--on-lost", "notify", "x"][..],
        &["op", "run", "--exclusive", "y", "work"],
    ] {
        let (holder, work) = start(&server, args, UNDER_TIMEOUT, STUBBORN);
        holder.signal(Signal::KILL);
        wait_until("the work has ended", || !is_alive(&work));
    }
}

#[test]
fn work_of_a_nested_call_whose_processes_are_killed_is_dead_before_the_next_grant() {
    let (server, _dir) = local_server();
    let script = format!(r#""$RMCTL" lock y -- bash -c '{UNDER_TIMEOUT}'; read line"#);
    let (holder, work) = start(&server, &["lock", "x"], &script, STUBBORN);
    let keeper = parent_of(&parent_of(&parent_of(&work)));
    let front = parent_of(&keeper);
    let _lifeline = suspend_past_the_keeper(&front);
    signal(&keeper, Signal::KILL);

    holder.signal(Signal::KILL);
    assert!(is_granted(&server, "20", &[]));
    assert!(!is_alive(&work));
}

#[test]
fn a_suspended_nested_call_keeps_its_lock_for_a_job_whose_parent_has_died() {
    let server = Daemon::start();
    let nested = r#"echo $PPID; read line; setsid -fw sh -c "$WORK"; true"#;
    let script = format!(r#""$RMCTL" lock x -- sh -c '{nested}'; true"#);
    let (mut holder, keeper) = start(&server, &["lock", "outer"], &script, STUBBORN);
    signal(&keeper, Signal::STOP);
    wait_until("the keeper is stopped", || is_stopped(&keeper));
    writeln!(holder.child.stdin.as_mut().expect("piped")).expect("written");
    let work = holder.lines.next().expect("the work starts");

    holder.signal(Signal::TERM);
    wait_until("the keeper has adopted the work", || {
        parent_of(&work) == keeper
    });
    assert!(!is_granted(&server, "0.3", &[]));

    signal(&work, Signal::KILL);
    assert!(is_granted(&server, "20", &[]));
}

#[test]
fn a_child_that_rmctl_inherited_is_not_signaled() {
    let script = r#"set -m; sleep 600 >&- 2>&- & echo $!
        exec "$0" lock x -- sh -c 'echo $PPID; read line'"#;
    for kills_keeper in [false, true] {
        let server = Daemon::start();
        let mut shell = program("bash");
        shell.args(["-c", script, &RMCTL]);
        shell.env("RM_ENDPOINTS", &server.address);
        let mut holder = Running::start(shell);
        let unrelated = holder.lines.next().expect("an ID");
        let keeper = holder.lines.next().expect("an ID");

        if kills_keeper {
            signal(&keeper, Signal::KILL);
        } else {
            revoke(&server);
        }
        assert_eq!(holder.end().code(), (!kills_keeper).then_some(113));
        assert!(is_alive(&unrelated));
        signal(&unrelated, Signal::KILL);
    }
}

#[test]
fn a_lost_lock_stops_work_in_another_group() {
    for (args, work) in [
        (&["lock", "x"][..], STUBBORN),
        (&["lock", "--on-lost", "term", "x"], PLAIN),
        (&["op", "run", "--exclusive", "x", "work"], STUBBORN),
    ] {
        let server = Daemon::start();
        let (mut holder, _) = start(&server, args, UNDER_TIMEOUT, work);
        revoke(&server);
        // `end` returns only after every process has closed the output pipe.
        assert_eq!(holder.end().code(), Some(113), "{args:?}");
    }
}

#[test]
fn on_lost_term_sends_one_sigterm_to_a_nested_command() {
    let server = Daemon::start();
    let script = r#"exec "$RMCTL" lock y -- sh -c "$WORK""#;
    let (mut holder, _) = start(&server, &["lock", "--on-lost", "term", "x"], script, ECHO);
    revoke(&server);
    assert_eq!(holder.lines.next().as_deref(), Some("term"));
    assert!(holder.errors.find("the lock is lost").is_some());
    assert_echoes(&mut holder);
}

#[test]
fn a_signal_that_ends_the_command_also_ends_work_in_another_group() {
    let server = Daemon::start();
    let (mut holder, _) = start(&server, &["lock", "x"], UNDER_TIMEOUT, PLAIN);
    holder.signal(Signal::TERM);
    assert_eq!(holder.end().code(), Some(128 + 15));
}

#[test]
fn a_trapped_or_user_signal_also_ends_work_in_another_group() {
    let server = Daemon::start();
    let trapping = r#"trap 'exit 1' TERM; timeout 600 sh -c "$WORK" & wait"#;
    for (script, signal) in [(trapping, Signal::TERM), (UNDER_TIMEOUT, Signal::USR1)] {
        let (holder, work) = start(&server, &["lock", "x"], script, PLAIN);
        holder.signal(signal);
        assert!(is_granted(&server, "20", &[]));
        assert!(!is_alive(&work), "{script}");
    }
}

/// Suspends the front or the keeper of the command whose first process is `command`.
fn suspend(command: &str, generations: usize) -> String {
    let id = (0..generations).fold(command.to_owned(), |id, _| parent_of(&id));
    signal(&id, Signal::STOP);
    id
}

/// The number of generations from a command to its keeper, and to its front.
const KEEPER_AND_FRONT: [usize; 2] = [1, 2];

#[test]
fn the_command_of_a_suspended_rmctl_is_killed() {
    let assert_killed = |generations| {
        let server = Daemon::start();
        let (mut holder, work) = start(
            &server,
            &["lock", "--lease=2s", "x"],
            UNDER_TIMEOUT,
            STUBBORN,
        );
        let suspended = suspend(&parent_of(&parent_of(&work)), generations);
        wait_until("the work has ended", || !is_alive(&work));
        signal(&suspended, Signal::CONT);
        assert_eq!(holder.end().code(), Some(113));
    };
    std::thread::scope(|scope| {
        for generations in KEEPER_AND_FRONT {
            scope.spawn(move || assert_killed(generations));
        }
    });
}

#[test]
fn a_suspended_rmctl_obeys_on_lost() {
    let assert_obeyed = |generations| {
        let server = Daemon::start();
        let run = |args| {
            let (holder, command) = start(&server, args, r#"exec sh -c "$WORK""#, ECHO);
            suspend(&command, generations);
            holder
        };
        let mut term = run(&["lock", "--lease=2s", "--on-lost", "term", "x"]);
        let mut notify = run(&["lock", "--lease=2s", "--on-lost", "notify", "y"]);
        assert!(is_granted(&server, "20", &["--name=y"]));
        assert_eq!(term.lines.next().as_deref(), Some("term"));
        assert_echoes(&mut term);
        assert_echoes(&mut notify);
    };
    std::thread::scope(|scope| {
        for generations in KEEPER_AND_FRONT {
            scope.spawn(move || assert_obeyed(generations));
        }
    });
}
