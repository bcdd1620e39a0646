//! Tests of jobs that run in another session or as another user, as they do under `su`.

use std::process::Command;

use rm_test_support::cli::{Daemon, RMCTL};
use rm_test_support::process::{Running, program};
use rm_test_support::wait::wait_until;
use rustix::process::Signal;

use super::descendants::{PLAIN, STUBBORN, is_alive, revoke, start};
use super::killed::{is_granted, local_server};

/// A script that waits for a job in a new session, like `su` but without privileges.
const AWAITED: &str = r#"setsid -fw sh -c "$WORK"; true"#;

/// Returns `true` if `script` succeeds. Otherwise, reports that a test is skipped.
#[allow(clippy::print_stderr, reason = "a skipped test says so")]
pub(crate) fn is_permitted(script: &str) -> bool {
    let output = Command::new("sh").args(["-c", script]).output();
    let is_permitted = output.is_ok_and(|output| output.status.success());
    if !is_permitted {
        eprintln!("skipped: this user cannot run: {script}");
    }
    is_permitted
}

#[test]
fn setsid_as_the_command_returns_the_status_of_its_job() {
    let server = Daemon::start();
    for command in [
        &["--", "setsid", "sh", "-c", "exit 3"][..],
        &["--", "nice", "setsid", "sh", "-c", "exit 3"],
        &["-c", "exec setsid sh -c 'exit 3'"],
    ] {
        let output = server.run(&[&["lock", "x"], command].concat());
        assert_eq!(output.status.code(), Some(3), "{command:?}");
    }
}

#[test]
fn a_signal_reaches_a_command_that_has_left_its_group() {
    let server = Daemon::start();
    for wrapper in ["setsid", "timeout 600"] {
        let script = format!(r#"exec {wrapper} sh -c "$WORK""#);
        let (mut holder, _) = start(&server, &["lock", "x"], &script, PLAIN);
        holder.signal(Signal::TERM);
        assert_eq!(holder.end().code(), Some(128 + 15), "{wrapper}");
    }
}

#[test]
fn a_lost_lock_stops_an_awaited_job() {
    for (args, script, work) in [
        (&["lock", "x"][..], r#"exec setsid sh -c "$WORK""#, STUBBORN),
        (&["lock", "x"], AWAITED, STUBBORN),
        (&["lock", "x"], r#"setsid sh -c "$WORK" | cat"#, STUBBORN),
        (&["lock", "x"], AWAITED, "(sleep 600 & echo $!); read line"),
        (&["lock", "--on-lost", "term", "x"], AWAITED, PLAIN),
        (
            &["op", "run", "--exclusive", "x", "work"],
            AWAITED,
            STUBBORN,
        ),
    ] {
        let server = Daemon::start();
        let (mut holder, id) = start(&server, args, script, work);
        revoke(&server);
        wait_until("the process has ended", || !is_alive(&id));
        assert_eq!(holder.end().code(), Some(113), "{args:?} {script}");
    }
}

#[test]
fn a_background_job_becomes_work_again_when_its_shell_waits() {
    let assert_stopped = |shell: &str| {
        let server = Daemon::start();
        // The second daemon is recognized only after a walk has seen the shell in `wait`.
        let lines = r#"setsid sh -c "$WORK" & read line; (setsid -f sleep 9 >&- 2>&- &) ; wait"#;
        let script = format!("{shell} -c '{lines}'");
        let (mut holder, work) = start(&server, &["lock", "--verbose", "x"], &script, STUBBORN);
        assert!(holder.errors.find(&format!("{work} is a daemon")).is_some());
        holder.close_stdin();
        assert!(holder.errors.find("is a daemon").is_some());

        revoke(&server);
        wait_until("the work has ended", || !is_alive(&work));
    };
    std::thread::scope(|scope| {
        scope.spawn(|| assert_stopped("bash"));
        scope.spawn(|| assert_stopped("sh"));
    });
}

#[test]
fn a_lost_lock_stops_a_job_under_su() {
    if !is_permitted("su daemon -s /bin/sh -c true") {
        return;
    }
    let server = Daemon::start();
    let script = r#"exec su daemon -s /bin/sh -c "$WORK""#;
    let (_holder, work) = start(&server, &["lock", "x"], script, STUBBORN);
    revoke(&server);
    wait_until("the work has ended", || !is_alive(&work));
}

#[test]
fn a_killed_rmctl_kills_a_job_whose_parent_an_earlier_signal_has_killed() {
    let server = Daemon::start();
    let (holder, work) = start(&server, &["lock", "x"], AWAITED, STUBBORN);
    holder.signal(Signal::TERM);
    assert!(holder.errors.find("keeping the lock").is_some());
    holder.signal(Signal::KILL);
    wait_until("the work has ended", || !is_alive(&work));
}

#[test]
fn a_suspended_rmctl_kills_an_awaited_job() {
    let server = Daemon::start();
    let (holder, work) = start(&server, &["lock", "--lease=2s", "x"], AWAITED, STUBBORN);
    holder.signal(Signal::STOP);
    wait_until("the work has ended", || !is_alive(&work));
}

/// Starts `script` under the `locks`, in an `rmctl` that cannot signal the user `setpriv --reuid=1`.
/// Returns the first line of the script too, or `None` if the test must be skipped.
fn start_without_cap_kill(
    server: &Daemon,
    locks: &[&str],
    script: &str,
) -> Option<(Running, String)> {
    let restricted = ["--bounding-set=-kill", "--inh-caps=-kill"];
    let probe = format!("setpriv {} setpriv --reuid=1 true", restricted.join(" "));
    if !is_permitted(&probe) {
        return None;
    }

    let mut command = program("setpriv");
    command
        .args(restricted)
        .arg(&*RMCTL)
        .arg("lock")
        .args(locks);
    command.args(["--", "sh", "-c", script]);
    command.env("RM_ENDPOINTS", &server.address);
    let holder = Running::start(command);
    let work = holder.lines.next().expect("the work starts");
    Some((holder, work))
}

/// A job of another user, which runs until its input closes.
const UNKILLABLE: &str = "setpriv --reuid=1 sh -c 'echo $$; read line'";

#[test]
fn a_process_that_cannot_be_killed_is_reported() {
    let assert_reported = |script: String| {
        let server = Daemon::start();
        let Some((mut holder, work)) = start_without_cap_kill(&server, &["x"], &script) else {
            return;
        };

        revoke(&server);
        let notice = holder.errors.find("cannot stop").expect("a notice");
        assert!(notice.contains(&format!("(PID {work})")), "{notice}");
        holder.close_stdin();
        assert_eq!(holder.end().code(), Some(113));
    };
    std::thread::scope(|scope| {
        scope.spawn(|| assert_reported(format!("{UNKILLABLE}; true")));
        scope.spawn(|| assert_reported(format!("exec {UNKILLABLE}")));
    });
}

#[test]
fn a_valid_lock_is_kept_for_a_process_that_cannot_be_killed() {
    let assert_kept = |end: fn(&Daemon, &Running)| {
        let (server, _dir) = local_server();
        let script = format!("{UNKILLABLE}; true");
        let Some((mut holder, _)) = start_without_cap_kill(&server, &["x", "--name=y"], &script)
        else {
            return;
        };

        end(&server, &holder);
        assert!(holder.errors.find("cannot stop").is_some());
        assert!(!is_granted(&server, "0.3", &["--name=y"]));
        holder.close_stdin();
        assert!(is_granted(&server, "20", &["--name=y"]));
    };
    std::thread::scope(|scope| {
        scope.spawn(|| assert_kept(|_, holder| holder.signal(Signal::KILL)));
        scope.spawn(|| assert_kept(|server, _| revoke(server)));
    });
}
