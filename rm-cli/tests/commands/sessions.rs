//! Tests of jobs that run in another session or as another user, as they do under `su`.

use std::process::Command;

use rm_test_support::cli::{Daemon, RMCTL};
use rm_test_support::process::{Running, program};
use rustix::process::Signal;

use crate::descendants::{PLAIN, STUBBORN, is_alive, parent_of, revoke, signal, start};
use crate::killed::{is_granted, local_server, proc_file, wait_until};

/// A script that waits for a job in a new session, like `su` but without privileges.
const AWAITED: &str = r#"setsid -fw sh -c "$WORK"; true"#;

/// Returns `true` if `script` succeeds. Otherwise, reports that a test is skipped.
#[allow(clippy::print_stderr, reason = "a skipped test says so")]
fn is_permitted(script: &str) -> bool {
    let output = Command::new("sh").args(["-c", script]).output();
    let is_permitted = output.is_ok_and(|output| output.status.success());
    if !is_permitted {
        eprintln!("skipped: this user cannot run: {script}");
    }
    is_permitted
}

#[test]
fn a_lost_lock_stops_an_awaited_job() {
    for (args, script, work) in [
        (&["lock", "x"][..], AWAITED, STUBBORN),
        (&["lock", "x"], r#"setsid sh -c "$WORK" | cat"#, STUBBORN),
        (&["lock", "x"], AWAITED, "(sleep 100 & echo $!); read line"),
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
        wait_until(|| !is_alive(&id));
        assert_eq!(holder.end().code(), Some(113), "{args:?} {script}");
    }
}

#[test]
fn a_lost_lock_stops_a_background_job_during_wait() {
    for shell in ["bash", "sh"] {
        let server = Daemon::start();
        let script = format!(r#"{shell} -c 'setsid sh -c "$WORK" & wait'"#);
        let (_holder, work) = start(&server, &["lock", "x"], &script, STUBBORN);
        wait_until(|| proc_file(parent_of(&work), "status").contains("State:\tS"));
        revoke(&server);
        wait_until(|| !is_alive(&work));
    }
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
    wait_until(|| !is_alive(&work));
}

#[test]
fn a_lost_lock_spares_a_daemon() {
    for script in [
        r#"setsid sh -c "$WORK" & read line"#,
        r#"setsid sh -c "$WORK" & exec sleep 100"#,
        r#"sleep 100 & setsid sh -c "$WORK" & wait %1"#,
        r#"setsid env --default-signal=INT sh -c "$WORK" & read line"#,
        r#"id=$(setsid -f sh -c "$WORK"); echo $id; read line"#,
        r#""$RMCTL" lock y -- sh -c 'id=$(setsid -f sh -c "$WORK"); echo $id; read line'"#,
    ] {
        let server = Daemon::start();
        let daemon = "echo $$; exec sleep 100 >&- 2>&-";
        let (mut holder, id) = start(&server, &["lock", "x"], script, daemon);
        revoke(&server);
        assert_eq!(holder.end().code(), Some(113), "{script}");
        assert!(is_alive(&id), "{script}");
        signal(&id, Signal::KILL);
    }
}

#[test]
fn an_awaited_job_is_dead_before_the_next_grant() {
    let (server, _dir) = local_server();
    for (ending, work) in [(Signal::TERM, PLAIN), (Signal::KILL, STUBBORN)] {
        let (holder, id) = start(&server, &["lock", "x"], AWAITED, work);
        holder.signal(ending);
        assert!(is_granted(&server, "20", &[]), "{ending:?}");
        assert!(!is_alive(&id), "{ending:?}");
    }
}

#[test]
fn the_watchdog_kills_a_job_whose_parent_an_earlier_signal_has_killed() {
    let server = Daemon::start();
    let (holder, work) = start(&server, &["lock", "x"], AWAITED, STUBBORN);
    holder.signal(Signal::TERM);
    assert!(holder.errors.find("keeping the lock").is_some());
    holder.signal(Signal::KILL);
    wait_until(|| !is_alive(&work));
}

#[test]
fn the_watchdog_of_a_suspended_rmctl_kills_an_awaited_job() {
    let server = Daemon::start_with_lease("2s");
    let (holder, work) = start(&server, &["lock", "x"], AWAITED, STUBBORN);
    holder.signal(Signal::STOP);
    wait_until(|| !is_alive(&work));
}

#[test]
fn a_process_that_cannot_be_killed_is_reported() {
    // Without `CAP_KILL`, root cannot signal the processes of another user.
    let restricted = ["--bounding-set=-kill", "--inh-caps=-kill"];
    let other_user = "setpriv --reuid=1";
    if !is_permitted(&format!(
        "setpriv {} {other_user} true",
        restricted.join(" ")
    )) {
        return;
    }

    let assert_reported = |script: String| {
        let server = Daemon::start();
        let mut command = program("setpriv");
        command.args(restricted).arg(&*RMCTL);
        command.args(["lock", "x", "--", "sh", "-c", &script]);
        command.env("RM_ENDPOINTS", &server.address);
        let mut holder = Running::start(command);
        let work = holder.lines.next().expect("the work starts");

        revoke(&server);
        let notice = holder.errors.find("cannot stop").expect("a notice");
        assert!(notice.contains(&format!("(PID {work})")), "{notice}");
        holder.close_stdin();
        assert_eq!(holder.end().code(), Some(113));
    };
    let job = format!("{other_user} sh -c 'echo $$; read line'");
    std::thread::scope(|scope| {
        scope.spawn(|| assert_reported(format!("{job}; true")));
        scope.spawn(|| assert_reported(format!("exec {job}")));
    });
}
