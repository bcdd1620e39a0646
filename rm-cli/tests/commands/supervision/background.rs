//! Tests of the jobs that a command leaves behind when it ends by itself.

use rm_test_support::cli::Daemon;
use rm_test_support::process::{Running, code};
use rm_test_support::wait::wait_until;
use rustix::process::Signal;

use super::descendants::{PLAIN, STUBBORN, is_alive, revoke, signal, start};
use super::sessions::is_permitted;

const BACKGROUND: &str = r#"sh -c "$WORK" &"#;
/// Like [`PLAIN`], but it does not keep the output of `rmctl` open.
const QUIET: &str = "echo $$; exec sleep 600 >&- 2>&-";

/// Calls `check` concurrently for each command that runs a command under a lock.
fn for_each_call(check: impl Fn(&Daemon, &[&str]) + Sync) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let calls = [
        &["lock", "x"][..],
        &["lock", "--file", file.path().to_str().expect("text")],
        &["op", "run", "--exclusive", "x", "work"],
    ];
    std::thread::scope(|scope| {
        for call in calls {
            scope.spawn(|| check(&Daemon::start(), call));
        }
    });
}

/// Returns `true` if `call` gets its lock within `wait`.
fn is_free(server: &Daemon, call: &[&str], wait: &str) -> bool {
    code(&server.run(&[call, &["-w", wait, "--", "true"]].concat())) == Some(0)
}

/// Runs `script`, and waits until `rmctl` reports its background job.
fn outlive(server: &Daemon, call: &[&str], script: &str, work: &str) -> (Running, String) {
    let (holder, job) = start(server, call, script, work);
    let notice = holder.errors.find("keeping the lock").expect("a notice");
    for text in [&job, " -o ", "setsid -f"] {
        assert!(notice.contains(text), "{notice}");
    }
    (holder, job)
}

#[test]
fn the_lock_is_kept_until_the_background_jobs_exit() {
    for_each_call(|server, call| {
        let (mut holder, job) = outlive(server, call, r#"nohup sh -c "$WORK" & exit 7"#, PLAIN);
        assert!(!is_free(server, call, "0.1"), "{call:?}");

        signal(&job, Signal::KILL);
        assert_eq!(holder.end().code(), Some(7), "{call:?}");
        assert!(is_free(server, call, "20"), "{call:?}");
    });
}

#[test]
fn the_lock_is_kept_for_a_job_in_another_group_or_session() {
    let assert_kept = |script| {
        let server = Daemon::start();
        let (mut holder, job) = outlive(&server, &["lock", "x"], script, PLAIN);
        signal(&job, Signal::KILL);
        holder.end();
    };
    std::thread::scope(|scope| {
        scope.spawn(|| assert_kept(r#"set -m; sh -c "$WORK" &"#));
        scope.spawn(|| assert_kept(r#"setsid -fw sh -c "$WORK" &"#));
        // The job kills the command, which waits for it as `su` does.
        scope.spawn(|| assert_kept(r#"exec setsid -fw sh -c "kill -9 $$; $WORK""#));
    });
}

#[test]
fn the_lock_is_kept_for_a_background_job_in_a_session_whose_leader_has_exited() {
    let assert_kept = |wrapper: &str| {
        if !is_permitted(&format!("{wrapper} true")) {
            return;
        }
        let server = Daemon::start();
        let script = format!(r#"exec {wrapper} 'trap "" HUP; sh -c "$WORK" >&3 &' 3>&1"#);
        let (mut holder, job) = outlive(&server, &["lock", "x"], &script, PLAIN);
        signal(&job, Signal::KILL);
        assert_eq!(holder.end().code(), Some(0), "{wrapper}");
    };
    std::thread::scope(|scope| {
        for wrapper in [
            "setsid sh -c",
            "setsid -fw sh -c",
            "su daemon -s /bin/sh -c",
            "runuser daemon -s /bin/sh -c",
            "script -q /dev/null -c",
        ] {
            scope.spawn(move || assert_kept(wrapper));
        }
    });
}

#[test]
fn a_daemon_that_closes_its_descriptors_is_recognized_next_to_a_background_job() {
    // Like `start-stop-daemon`, the parent waits for the session's leader.
    let daemon = "import os, time
if os.fork():
    os.wait()
else:
    os.setsid()
    if not os.fork():
        print(os.getpid(), flush=True)
        os.closerange(0, 1024)
        time.sleep(600)";
    let server = Daemon::start();
    let script = r#"python3 -c "$WORK"; setsid -fw sh -c 'sleep 600 & echo $!'"#;
    let (mut holder, daemon) = start(&server, &["lock", "--verbose", "x"], script, daemon);
    let job = holder.lines.next().expect("the job starts");
    assert!(holder.errors.find("is a daemon").is_some());

    signal(&job, Signal::KILL);
    assert_eq!(holder.end().code(), Some(0));
    assert!(is_alive(&daemon));
    signal(&daemon, Signal::KILL);
}

#[test]
fn close_releases_the_lock_when_the_command_exits() {
    for_each_call(|server, call| {
        let (mut holder, job) = start(server, &[call, &["-o"]].concat(), BACKGROUND, QUIET);
        assert_eq!(holder.end().code(), Some(0), "{call:?}");
        assert!(is_free(server, call, "20"), "{call:?}");
        assert!(is_alive(&job), "{call:?}");
        signal(&job, Signal::KILL);
    });
}

#[test]
fn a_daemon_does_not_keep_the_lock() {
    for_each_call(|server, call| {
        for (script, exit) in [
            (r#"setsid -f sh -c "$WORK""#, 0),
            (r#"setsid -f sh -c "$WORK"; exit 7"#, 7),
            (r#"exec setsid -f sh -c "$WORK""#, 0),
            (r#"setsid -f sh -c 'sh -c "$WORK" &'"#, 0),
            (r#"(sleep 0.1; setsid -f sh -c "$WORK") &"#, 0),
        ] {
            let (mut holder, daemon) = start(server, call, script, QUIET);
            assert_eq!(holder.end().code(), Some(exit), "{call:?}: {script}");
            assert!(is_free(server, call, "20"), "{call:?}: {script}");
            assert!(is_alive(&daemon), "{call:?}: {script}");
            signal(&daemon, Signal::KILL);
        }
    });
}

#[test]
fn the_first_sigterm_reaches_a_background_job_and_the_next_one_kills_it() {
    let server = Daemon::start();
    let work = "trap 'echo term' TERM; echo $$; while :; do sleep 0.1; done";
    let (mut holder, job) = outlive(&server, &["lock", "x"], BACKGROUND, work);
    holder.signal(Signal::TERM);
    assert_eq!(holder.lines.next().as_deref(), Some("term"));

    assert!(holder.errors.find("to kill them").is_some());
    holder.signal(Signal::TERM);
    assert_eq!(holder.end().code(), Some(128 + 15));
    assert!(!is_alive(&job));
}

#[test]
fn an_interrupted_background_job_is_not_reported_as_a_success() {
    for_each_call(|server, call| {
        let (mut holder, job) = outlive(server, call, BACKGROUND, STUBBORN);
        holder.signal(Signal::INT);
        assert_eq!(holder.end().code(), Some(128 + 2), "{call:?}");
        assert!(!is_alive(&job), "{call:?}");
    });
}

#[test]
fn a_lost_lock_stops_a_background_job_as_on_lost_specifies() {
    let assert_obeyed = |on_lost, survives| {
        let server = Daemon::start();
        let call = ["lock", "--on-lost", on_lost, "x"];
        let (mut holder, job) = outlive(&server, &call, BACKGROUND, QUIET);
        revoke(&server);
        assert_eq!(holder.errors.find("cannot stop"), None);
        assert_eq!(holder.end().code(), Some(113), "{on_lost}");
        assert_eq!(is_alive(&job), survives, "{on_lost}");
        if survives {
            signal(&job, Signal::KILL);
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(|| assert_obeyed("kill", false));
        scope.spawn(|| assert_obeyed("term", false));
        scope.spawn(|| assert_obeyed("notify", true));
    });
}

#[test]
fn a_background_job_dies_with_rmctl() {
    let server = Daemon::start();
    let (holder, job) = outlive(&server, &["lock", "x"], BACKGROUND, STUBBORN);
    holder.signal(Signal::KILL);
    wait_until("the job has ended", || !is_alive(&job));
}
