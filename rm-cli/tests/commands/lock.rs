//! Tests of `rmctl lock` with real processes: exit codes, environment variables, signals and
//! crashes.

use std::io::Write as _;
use std::time::{Duration, Instant};

use rm_test_support::cli::{Daemon, RMCTL, rmctl};
use rm_test_support::net::Raw;
use rm_test_support::process::{Running, TIMEOUT, code, finish, stderr, stdout};
use rustix::process::Signal;
use tokio::net::TcpListener;

#[test]
fn command_exit_code_is_forwarded() {
    let daemon = Daemon::start();
    let output = daemon.run(&["lock", "x", "--", "sh", "-c", "exit 7"]);
    assert_eq!(code(&output), Some(7), "{}", stderr(&output));
}

#[test]
fn command_killed_by_signal_exits_with_128_plus_signal() {
    let daemon = Daemon::start();
    let output = daemon.run(&["lock", "x", "--", "sh", "-c", "kill -USR1 $$"]);
    assert_eq!(code(&output), Some(128 + 10));
}

#[test]
fn nonblocking_conflict_reports_the_holder() {
    let daemon = Daemon::start();
    let _holder = daemon.hold(&["--label", "night report", "x"], "read line");
    let output = daemon.run(&["lock", "-n", "x", "--", "true"]);
    assert_eq!(code(&output), Some(1));
    assert!(
        stderr(&output).contains("night report"),
        "{}",
        stderr(&output)
    );
    let output = daemon.run(&["lock", "-n", "-E", "42", "x", "--", "true"]);
    assert_eq!(code(&output), Some(42));
}

#[test]
fn holder_of_prefetched_credit_reports_its_mode() {
    let daemon = Daemon::start();
    let _holder = daemon.hold(&["x"], "read line");
    let error = stderr(&daemon.run(&["lock", "-n", "x", "--", "true"]));
    assert!(error.contains("(write)"), "{error}");
}

#[test]
fn wait_timeout_is_a_conflict() {
    let daemon = Daemon::start();
    let _holder = daemon.hold(&["x"], "read line");
    for wait in ["0", "50ms", "0.05"] {
        let output = daemon.run(&["lock", "-w", wait, "-E", "42", "x", "--", "true"]);
        assert_eq!(code(&output), Some(42), "-w {wait}: {}", stderr(&output));
    }
}

#[test]
fn missing_server_exits_with_75_and_gives_remedy() {
    // A port that was free a moment ago.
    let port = std::net::TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr());
    let address = port.expect("a port").to_string();
    let output = finish(rmctl(&["--endpoints", &address, "lock", "x", "--", "true"]));
    assert_eq!(code(&output), Some(75));
    assert!(
        stderr(&output).contains("start a server with 'rmd'"),
        "{}",
        stderr(&output)
    );
}

/// Reruns a command until its output contains `part`.
fn until_output_contains(daemon: &Daemon, args: &[&str], part: &str) {
    daemon.until_output(args, |output| stdout(output).contains(part));
}

#[test]
fn stopping_server_is_leaving_in_status_and_members() {
    let daemon = Daemon::start_with(&["--drain-timeout", "1h"]);
    let _holder = daemon.hold(&["held"], "read line");
    daemon.signal(Signal::TERM);
    until_output_contains(&daemon, &["--json", "status"], r#""standing":"leaving""#);
    until_output_contains(&daemon, &["--json", "members"], r#""state":"leaving""#);
}

#[test]
fn stopping_server_reports_only_held_locks_as_busy() {
    let root = Daemon::start();
    let alone = Daemon::start_with(&["--drain-timeout", "1h"]);
    let relay = Daemon::start_with(&["--drain-timeout", "1h", "--creditor", &root.address]);
    for daemon in [alone, relay] {
        let _holder = daemon.hold(&["held"], "read line");
        daemon.signal(Signal::TERM);
        until_output_contains(&daemon, &["--json", "status"], r#""standing":"leaving""#);
        let lock = |name| daemon.run(&["lock", "-n", "-E", "42", name, "--", "true"]);
        let free = lock("free");
        assert_eq!(code(&free), Some(75), "{}", stderr(&free));
        assert!(
            stderr(&free).contains("is shutting down and grants no new locks"),
            "{}",
            stderr(&free)
        );
        assert_eq!(code(&lock("held")), Some(42));
    }
}

#[test]
fn wait_after_server_crash_is_explained_on_stderr() {
    let mut daemon = Daemon::start();
    let mut holder = daemon.hold(&["x"], "read line");
    // Kill the holder, so that no client can tell the restarted server that the lock is free.
    holder.child.kill().expect("killed");
    daemon.kill_and_start_again();
    let waiting = Running::start(daemon.rmctl(&["lock", "x", "--", "true"]));
    let told = waiting.errors.next().expect("a line");
    assert!(told.contains("waiting for lock 'x'"), "{told}");
    assert!(told.contains("has just started"), "{told}");
}

#[test]
fn errors_are_json_with_json_flag() {
    let daemon = Daemon::start();
    let _holder = daemon.hold(&["x"], "read line");
    for (args, part) in [
        (&["--json", "lock", "-n", "x", "--", "true"][..], "busy"),
        (
            &["--json", "lock", "y", "--", "/nowhere/command"][..],
            "cannot run",
        ),
        (
            &["--json", "lock", "", "--", "true"][..],
            "the name is empty",
        ),
    ] {
        let text = stderr(&daemon.run(args));
        let error: serde_json::Value = serde_json::from_str(text.trim()).expect("one object");
        assert!(
            error["error"]
                .as_str()
                .is_some_and(|error| error.contains(part)),
            "{text}"
        );
        assert!(error.get("hint").is_some(), "{text}");
    }
}

#[test]
fn error_does_not_repeat_a_huge_name() {
    let (daemon, name) = (Daemon::start(), "x".repeat(100_000));
    for args in [
        &["lock", &name, "--", "true"][..],
        &["show", &name],
        &["ls", &name],
    ] {
        let refused = daemon.run(args);
        assert_eq!(code(&refused), Some(64), "{}", args[0]);
        assert!(refused.stderr.len() < 1_000, "{}", args[0]);
    }
}

/// Returns the message of a command line that must fail with 64.
#[track_caller]
fn usage_error(line: &str) -> String {
    let mut command = rmctl(&Vec::from_iter(line.split(' ')));
    // An empty variable counts as unset.
    command.env("RM_ENDPOINTS", "");
    let output = finish(command);
    assert_eq!(code(&output), Some(64), "{line}");
    stderr(&output)
}

#[test]
fn command_without_its_separator_gets_both_corrections() {
    for name in ["job", "--name job", "--name=job", "job --name b -n"] {
        for (program, rest) in [
            ("psql", "-h db"),
            ("psql", "-U ann"),
            ("psql", "-c false"),
            ("ssh", "-n -- false"),
            ("make", "--help"),
        ] {
            let text = usage_error(&format!("lock {name} {program} {rest}"));
            for flag in ["--", "--name"] {
                let line = format!("rmctl lock {name} {flag} {program} {rest}\n");
                assert!(text.contains(&line), "{text}");
            }
        }
    }
}

#[test]
fn command_that_takes_the_place_of_the_name_gets_no_help() {
    for line in [
        "lock psql -h db",
        "lock --label job df -h",
        "op run --exclusive db psql -h db",
    ] {
        let text = usage_error(line);
        assert!(text.contains("put -- before the command"), "{text}");
    }
}

#[test]
fn invalid_name_is_a_usage_error_with_reason() {
    let daemon = Daemon::start();
    let (fits, too_long) = ("n".repeat(255), "n".repeat(256));
    assert_eq!(code(&daemon.run(&["lock", &fits, "--", "true"])), Some(0));
    for (name, why) in [(&too_long[..], "256 bytes"), ("", "empty")] {
        let output = daemon.run(&["lock", name, "--", "true"]);
        assert_eq!(code(&output), Some(64));
        assert!(stderr(&output).contains(why), "{}", stderr(&output));
    }
}

#[test]
fn unrunnable_command_uses_shell_exit_codes() {
    let daemon = Daemon::start();
    let not_a_program = daemon.dir.path().join("text");
    std::fs::write(&not_a_program, "no program").expect("written");
    let not_a_program = not_a_program.to_str().expect("a plain path");
    let output = daemon.run(&["lock", "x", "--", "/nowhere/command"]);
    assert_eq!(code(&output), Some(127));
    let output = daemon.run(&["lock", "x", "--", not_a_program]);
    assert_eq!(code(&output), Some(126));
}

#[test]
fn environment_has_lock_mode_and_increasing_fencing_token() {
    let daemon = Daemon::start();
    let script = "echo $RM_LOCK $RM_MODE $RM_FENCE";
    let mut fences = Vec::new();
    for (flag, mode) in [("-x", "write"), ("-s", "read"), ("-x", "write")] {
        let output = daemon.run(&["lock", flag, "x", "--", "sh", "-c", script]);
        let text = stdout(&output);
        let words: Vec<_> = text.split_whitespace().collect();
        assert_eq!(words[..2], ["x", mode]);
        fences.push(words[2].parse::<u64>().expect("a number"));
    }
    assert!(fences.is_sorted_by(|a, b| a < b), "{fences:?}");
}

/// Returns `RM_PATH_FENCES` of a command under `call`.
fn path_fences(daemon: &Daemon, call: &[&str]) -> String {
    let print = ["--", "sh", "-c", r#"printf %s "${RM_PATH_FENCES-unset}""#];
    stdout(&daemon.run(&[&["lock"], call, &print].concat()))
}

#[test]
fn path_fences_reject_an_earlier_holder_of_a_descendant() {
    let daemon = Daemon::start();
    let levels = |path| {
        let text = path_fences(&daemon, &["--type=path", path]);
        let lines = text
            .lines()
            .map(|line| line.split_once(' ').expect("a path"));
        let levels =
            lines.map(|(token, path)| (path.to_owned(), token.parse::<u64>().expect("a token")));
        levels.collect::<(Vec<String>, Vec<u64>)>()
    };

    let (paths, earlier) = levels("/all users//a\nb");
    assert_eq!(paths, ["/", "all users", r"all users/a\x0ab"]);
    let (paths, later) = levels("all users");
    assert_eq!(paths, ["/", "all users"]);
    assert!(earlier[1] < later[1], "{earlier:?} {later:?}");
}

#[test]
fn path_fences_describe_only_the_innermost_call() {
    let call = ["--type=path", "a", "--", &RMCTL, "lock", "b"];
    assert_eq!(path_fences(&Daemon::start(), &call), "unset");
}

#[test]
fn multiple_locks_are_sorted_deduplicated_and_listed_one_per_line() {
    let daemon = Daemon::start();
    let script = "echo \"$RM_LOCK\"; echo \"$RM_FENCE\" | wc -l";
    let names = ["lock", "b", "--name=a", "--name=b", "--name=c"];
    let output = daemon.run(&[&names[..], &["--", "sh", "-c", script]].concat());
    let text = stdout(&output);
    let words: Vec<_> = text.split_whitespace().collect();
    assert_eq!(words, ["a", "b", "c", "3"]);
}

#[test]
fn no_lock_stays_held_if_one_of_several_is_busy() {
    let daemon = Daemon::start();
    let _holder = daemon.hold(&["b"], "read line");
    let output = daemon.run(&["lock", "-n", "a", "--name=b", "--", "true"]);
    assert_eq!(code(&output), Some(1));
    let output = daemon.run(&["lock", "-n", "a", "--", "true"]);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
}

#[test]
fn a_name_may_be_any_bytes() {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt as _;

    let daemon = Daemon::start();
    let mut command = daemon.rmctl(&["lock"]);
    command.arg(OsStr::from_bytes(b"\xff\x80"));
    command.args(["--", "sh", "-c", "printf %s \"$RM_LOCK\""]);
    assert_eq!(finish(command).stdout, b"\xff\x80");
}

#[test]
fn readers_share_and_a_writer_does_not() {
    let daemon = Daemon::start();
    let _reader = daemon.hold(&["-s", "x"], "read line");
    assert_eq!(
        code(&daemon.run(&["lock", "-n", "-s", "x", "--", "true"])),
        Some(0)
    );
    assert_eq!(
        code(&daemon.run(&["lock", "-n", "-x", "x", "--", "true"])),
        Some(1)
    );
}

#[test]
fn command_inherits_standard_input() {
    let daemon = Daemon::start();
    let mut cat = Running::start(daemon.rmctl(&["lock", "x", "--", "cat"]));
    let stdin = cat.child.stdin.as_mut().expect("piped");
    stdin.write_all(b"through\n").expect("written");
    assert_eq!(cat.lines.next().as_deref(), Some("through"));
    cat.close_stdin();
    assert_eq!(cat.end().code(), Some(0));
}

#[test]
fn signals_are_forwarded_to_the_command() {
    let daemon = Daemon::start();
    // The script waits without a child process, because a signal to the process group would also
    // kill the child.
    let script = "trap 'echo told; exit 5' TERM; echo ready; while :; do read line; done";
    let mut holder = daemon.hold(&["x"], script);
    assert_eq!(holder.lines.next().as_deref(), Some("ready"));
    holder.signal(Signal::TERM);
    assert_eq!(holder.lines.next().as_deref(), Some("told"));
    assert_eq!(holder.end().code(), Some(5));
}

#[test]
fn a_signal_ends_the_wait_for_a_lock_and_withdraws_the_request() {
    let daemon = Daemon::start();
    let mut holder = daemon.hold(&["x"], "read line");
    let mut waiter = Running::start(daemon.rmctl(&["lock", "--label", "w", "x", "--", "true"]));
    let waits = |daemon: &Daemon| stdout(&daemon.run(&["show", "x"])).contains("waits");
    let start = Instant::now();
    while !waits(&daemon) {
        assert!(
            start.elapsed() < TIMEOUT,
            "the request never starts waiting"
        );
    }
    waiter.signal(Signal::TERM);
    assert_eq!(waiter.end().code(), Some(128 + 15));
    assert!(!waits(&daemon));
    holder.close_stdin();
    assert_eq!(holder.end().code(), Some(1));
}

#[test]
fn the_lock_is_free_as_soon_as_the_command_has_ended() {
    let daemon = Daemon::start();
    assert_eq!(code(&daemon.run(&["lock", "x", "--", "true"])), Some(0));
    let output = daemon.run(&["lock", "-n", "x", "--", "true"]);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
}

#[cfg(any(target_os = "linux", target_os = "android", target_os = "freebsd"))]
#[test]
fn killing_rmctl_kills_command_and_frees_lock_after_lease() {
    let daemon = Daemon::start();
    let mut holder = daemon.hold(&["--lease=2s", "x"], "exec sleep 1000");
    holder.signal(Signal::KILL);
    // The command inherits our pipe, so EOF means that the command has exited.
    assert_eq!(holder.lines.next(), None);
    holder.end();
    let output = daemon.run(&["lock", "x", "--", "true"]);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
}

#[test]
fn on_lost_term_sends_sigterm_but_not_sigkill() {
    // Without a connection, `rmctl` may wait for half of the server's lease before it exits.
    let daemon = Daemon::start_with_lease("15s");
    // In some shells, a trap interrupts `read`.
    let script = "trap 'echo told' TERM; echo ready; until read line; do :; done; echo $line";
    let mut holder = daemon.hold(&["--lease=2s", "--on-lost", "term", "x"], script);
    assert_eq!(holder.lines.next().as_deref(), Some("ready"));
    daemon.signal(Signal::STOP);
    assert!(holder.errors.find("the lock is lost").is_some());
    let stdin = holder.child.stdin.as_mut().expect("piped");
    stdin.write_all(b"alive\n").expect("written");
    assert!(holder.lines.find("alive").is_some());
    assert_eq!(holder.end().code(), Some(113));
}

#[test]
fn on_lost_notify_keeps_command_running_and_sets_exit_code() {
    // Without a connection, `rmctl` may wait for half of the server's lease before it exits.
    let daemon = Daemon::start_with_lease("15s");
    let mut holder = daemon.hold(
        &["--lease=2s", "--on-lost", "notify", "x"],
        "read line; echo $line",
    );
    daemon.signal(Signal::STOP);
    assert!(holder.errors.find("the lock is lost").is_some());
    let stdin = holder.child.stdin.as_mut().expect("piped");
    stdin.write_all(b"alive\n").expect("written");
    assert_eq!(holder.lines.next().as_deref(), Some("alive"));
    assert_eq!(holder.end().code(), Some(113));
}

#[test]
fn six_mode_lock_admits_only_compatible_modes() {
    let daemon = Daemon::start();
    let _holder = daemon.hold(&["--mode", "pw", "--label", "resize", "vg0"], "read line");
    for (mode, exit) in [("cr", 0), ("NL", 0), ("pr", 1), ("cw", 1), ("ex", 1)] {
        let line = ["lock", "-n", "--mode", mode, "vg0", "--", "sh", "-c"];
        let output = daemon.run(&[&line[..], &["echo $RM_MODE"]].concat());
        assert_eq!(code(&output), Some(exit), "{mode}: {}", stderr(&output));
        let printed = if exit == 0 {
            mode.to_uppercase()
        } else {
            String::new()
        };
        assert_eq!(stdout(&output).trim(), printed);
    }
    let shown = daemon.run(&["show", "vg0"]);
    assert!(
        stdout(&shown).contains("holds it in PW"),
        "{}",
        stdout(&shown)
    );
}

#[test]
fn six_mode_lock_is_independent_of_rw_lock_with_same_name() {
    let daemon = Daemon::start();
    let _holder = daemon.hold(&["--mode", "ex", "x"], "read line");
    assert_eq!(
        code(&daemon.run(&["lock", "-n", "x", "--", "true"])),
        Some(0)
    );
}

#[test]
fn minimum_hold_outlasts_the_command_until_a_signal() {
    let daemon = Daemon::start();
    let mut job = daemon.hold(&["--min-hold", "1h", "cron"], "echo $$; exit 3");
    let command = format!("/proc/{}", job.lines.next().unwrap());
    while std::path::Path::new(&command).exists() {
        std::thread::yield_now();
    }
    job.signal(Signal::HUP);
    job.signal(Signal::USR1);
    let rival = daemon.run(&["lock", "-w", "0.3", "cron", "--", "true"]);
    assert_eq!(code(&rival), Some(1));
    job.signal(Signal::TERM);
    assert_eq!(job.end().code(), Some(3));
}

#[test]
fn minimum_hold_applies_if_the_command_exits_with_the_code_of_a_loss() {
    let daemon = Daemon::start();
    let _job = daemon.hold(&["--min-hold", "1h", "cron"], "exit 113");
    let rival = daemon.run(&["lock", "-w", "1", "cron", "--", "true"]);
    assert_eq!(code(&rival), Some(1));
}

#[test]
fn minimum_hold_ends_by_itself() {
    let (daemon, started) = (Daemon::start(), Instant::now());
    let output = daemon.run(&["lock", "--min-hold", "500ms", "cron", "--", "true"]);
    assert_eq!(code(&output), Some(0));
    assert!(started.elapsed() >= Duration::from_millis(500));
}

#[tokio::test]
async fn command_on_a_free_lock_starts_after_one_round_trip() {
    let daemon = Daemon::start();
    for mode in ["--exclusive", "--shared"] {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let proxy = listener.local_addr().expect("bound").to_string();
        let lock = [
            "--endpoints",
            &proxy,
            "lock",
            mode,
            &mode[2..],
            "--",
            "echo",
            "started",
        ];
        let lock = Running::start(rmctl(&lock));
        let mut near = Raw::over(listener.accept().await.expect("accepted").0);
        let mut far = Raw::connect(&daemon.address).await;
        // The server receives only the hello.
        far.say(near.hear().await.expect("a hello")).await;
        tokio::spawn(async move { tokio::io::copy(&mut far.stream, &mut near.stream).await });
        let line = tokio::task::spawn_blocking(move || lock.lines.next()).await;
        assert_eq!(line.expect("no panic").as_deref(), Some("started"));
    }
}

mod timed {
    use super::*;

    #[test]
    fn lost_lock_sends_sigterm_then_sigkill_before_server_can_regrant() {
        let lease = Duration::from_secs(3);
        let daemon = Daemon::start_with_lease("3s");
        let script = "trap 'echo told' TERM; echo ready; while :; do sleep 1000; done";
        let mut holder = daemon.hold(&["x"], script);
        assert_eq!(holder.lines.next().as_deref(), Some("ready"));
        let silent = Instant::now();
        daemon.signal(Signal::STOP);
        assert_eq!(holder.lines.next().as_deref(), Some("told"));
        let told = silent.elapsed();
        // `rmctl` prints this message after it has sent the signal.
        assert!(holder.errors.find("killing the command").is_some());
        let killed = silent.elapsed();
        assert_eq!(holder.lines.next(), None);
        assert_eq!(holder.end().code(), Some(113));
        // Before it regrants the lock, the server waits a full lease from the last renewal that it
        // answered, plus a margin for clock drift.
        assert!(killed < lease.mul_f64(1.02), "killed after {killed:?}");
        assert!(
            told < killed,
            "SIGTERM after {told:?}, SIGKILL after {killed:?}"
        );
    }
}
