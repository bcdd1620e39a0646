//! Tests of the documented guarantees for `rmctl lock` and the command that it runs.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use rm_protocol::session::packet::{Body, RefuseCode};
use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::{Daemon, RMCTL, rmctl};
use rm_test_support::net::Raw;
use rm_test_support::process::{Running, code, finish, stderr, stdout, strace};
use rm_test_support::wait::wait_until;
use rustix::process::Signal;

use crate::{SLACK, hold, wait_for_waiter};

/// A script that reports SIGTERM and keeps running.
const IGNORES_SIGTERM: &str = "trap 'echo term' TERM; echo ready; while :; do sleep 1000; done";

#[test]
fn a_command_under_nested_locks_dies_when_the_outer_lock_is_lost() {
    let server = Daemon::start();
    let inner = [&*RMCTL, "lock", "inner", "--", "sh", "-c", IGNORES_SIGTERM];
    let mut outer = Running::start(server.rmctl(&[&["lock", "outer", "--"], &inner[..]].concat()));
    assert_eq!(outer.lines.next().as_deref(), Some("ready"));

    server.run(&["release", "--force", "--reason", "test", "outer"]);
    // `end` returns only after every process has closed the output pipe.
    assert_eq!(outer.end().code(), Some(113));
}

#[test]
fn the_command_does_not_start_if_one_of_its_locks_was_lost_during_the_wait() {
    for (mode, resource_type) in [(&["-x"][..], "rw-lock"), (&["--mode", "ex"], "dlm")] {
        let server = Daemon::start();
        let mut blocker = server.hold(&[mode, &["b"]].concat(), "read line");
        let rest = [
            "--on-lost",
            "notify",
            "a",
            "--name",
            "b",
            "--",
            "echo",
            "ran",
        ];
        let mut waiter = Running::start(server.rmctl(&[&["lock"], mode, &rest].concat()));
        wait_for_waiter(&server, "b");

        let release = ["release", "--force", "--reason", "test", "--type"];
        let released = server.run(&[&release[..], &[resource_type, "a"]].concat());
        assert_eq!(code(&released), Some(0), "{}", stderr(&released));
        let _successor = server.hold(&[mode, &["a"]].concat(), "read line");
        blocker.close_stdin();
        assert_eq!(waiter.lines.next(), None, "{resource_type}");
        assert_eq!(waiter.end().code(), Some(75), "{resource_type}");
    }
}

#[test]
fn names_that_differ_only_in_unicode_normalization_are_different_locks() {
    let server = Daemon::start();
    let _holder = hold(&server, &["\u{e9}"]);
    let try_lock = |name| code(&server.run(&["lock", "-n", name, "--", "true"]));
    assert_eq!(["\u{e9}", "e\u{301}"].map(try_lock), [Some(1), Some(0)]);
}

#[tokio::test]
async fn a_server_with_another_protocol_version_gives_exit_code_76() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
    let listener = listener.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    tokio::spawn(async move {
        let mut connections = Vec::new();
        while let Ok((stream, _)) = listener.accept().await {
            let mut client = Raw::over(stream);
            if client.hear().await.is_some() {
                let (code, text) = (RefuseCode::Version, "upgrade the client".into());
                client.say(Body::Refuse { code, text }).await;
            }
            connections.push(client);
        }
    });

    let command = rmctl(&["--endpoints", &address, "lock", "x", "--", "true"]);
    let output = tokio::task::spawn_blocking(|| finish(command)).await;
    let output = output.expect("rmctl ends");
    assert_eq!(code(&output), Some(76), "{}", stderr(&output));
}

/// Counts the processes that hold or wait for the `flock` on the queue file of a lock.
fn queue_length(path: &Path) -> usize {
    let file = path.metadata().expect("the lock file exists");
    let queue = path.with_file_name(format!(".rm-queue-{}-{}", file.dev(), file.ino()));
    let Ok(file) = queue.metadata() else {
        return 0;
    };
    let inode = format!(":{} ", file.ino());
    let locks = fs::read_to_string("/proc/locks").expect("Linux lists its locks");
    let is_queued = |line: &&str| line.contains("FLOCK") && line.contains(&inode);
    locks.lines().filter(is_queued).count()
}

#[test]
fn a_file_lock_goes_to_the_process_that_has_waited_longest() {
    let directory = tempfile::tempdir().expect("a directory");
    let lock = directory.path().join("lock");
    let start = |flag: &str, script: &str| {
        let mut command = rmctl(&["lock", "--file", flag, "lock", "--", "sh", "-c", script]);
        command.current_dir(directory.path());
        Running::start(command)
    };
    let mut holder = start("-s", "echo held; read line");
    assert_eq!(holder.lines.next().as_deref(), Some("held"));
    let mut waiters = Vec::new();
    for (index, flag) in ["-x", "-s", "-x", "-x", "-s"].into_iter().enumerate() {
        waiters.push(start(flag, &format!("printf {index} >> order")));
        wait_until("the request waits", || queue_length(&lock) == index + 1);
    }

    holder.close_stdin();
    assert!(waiters.iter_mut().all(|waiter| waiter.end().success()));
    let order = fs::read_to_string(directory.path().join("order"));
    assert_eq!(order.expect("the commands ran"), "01234");
}

#[test]
fn file_lock_waiters_keep_their_order_when_some_are_killed_or_suspended() {
    let directory = tempfile::tempdir().expect("a directory");
    let lock = directory.path().join("lock");
    let start = |script: &str| {
        let mut command = rmctl(&["lock", "--file", "lock", "--", "sh", "-c", script]);
        command.current_dir(directory.path());
        Running::start(command)
    };
    let queued = |count| wait_until("the requests wait", || queue_length(&lock) == count);
    let mut holder = start("echo held; read line");
    assert_eq!(holder.lines.next().as_deref(), Some("held"));
    let mut waiters = Vec::new();
    for index in 0..10 {
        waiters.push(start(&format!("printf {index} >> order")));
        queued(index + 1);
    }

    waiters[3].signal(Signal::STOP);
    queued(9);
    waiters[3].signal(Signal::CONT);
    queued(10);
    waiters[0].signal(Signal::KILL);
    waiters[6].signal(Signal::KILL);
    queued(8);
    holder.close_stdin();
    for waiter in &mut waiters {
        waiter.end();
    }
    let order = fs::read_to_string(directory.path().join("order"));
    assert_eq!(order.expect("the commands ran"), "12345789");
}

#[test]
fn the_command_inherits_a_file_lock_unless_close_is_given() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("the-lock-file");
    let path = path.to_str().expect("a UTF-8 path");
    let inherits = |flag| {
        let args = [
            "lock",
            "--file",
            flag,
            path,
            "--",
            "ls",
            "-l",
            "/proc/self/fd",
        ];
        stdout(&finish(rmctl(&args))).contains("the-lock-file")
    };
    assert_eq!(["-x", "-o"].map(inherits), [true, false]);
}

#[test]
fn a_file_on_nfs_is_refused() {
    // Simulate NFS: strace replaces the file system type that the kernel reports with
    // NFS_SUPER_MAGIC.
    let magic: String = 0x6969_usize
        .to_ne_bytes()
        .map(|byte| format!("{byte:02x}"))
        .concat();
    let directory = tempfile::tempdir().expect("a directory");
    let lock = |flag| {
        let mut command = strace("fstatfs", &format!("poke_exit=@arg2={magic}"))?;
        command.args([&RMCTL, "lock", "--file", flag, "lock", "--", "true"]);
        command.current_dir(&directory);
        Some(finish(command))
    };
    let Some(output) = lock("-x") else { return };
    assert_eq!(code(&output), Some(64));
    assert!(stderr(&output).contains("network file system"));
    assert!(lock("--any-file-system").is_some_and(|output| output.status.success()));
}

#[test]
fn a_signal_that_arrives_while_handlers_change_prevents_the_command() {
    let directory = tempfile::tempdir().expect("a directory");
    for call in 1.. {
        let Some(mut command) = strace("rt_sigaction", &format!("signal=TERM:when={call}")) else {
            return;
        };
        command.args([&RMCTL, "lock", "--file", "-F", "lock", "--", "true"]);
        command.current_dir(&directory);
        let output = finish(command);

        // The command runs only once `call` exceeds the number of calls that `rmctl` makes.
        let is_signaled = stderr(&output).contains("--- SIGTERM");
        assert_ne!(output.status.success(), is_signaled, "call {call}");
        if !is_signaled {
            return assert!(call > 1, "strace sent no signal");
        }
    }
}

mod timed {
    use super::*;

    #[test]
    fn sigterm_comes_an_eighth_of_the_lease_before_sigkill() {
        let server = Daemon::start_with_lease("8s");
        let holder = server.hold(&["x"], IGNORES_SIGTERM);
        assert_eq!(holder.lines.next().as_deref(), Some("ready"));

        server.signal(Signal::STOP);
        assert_eq!(holder.lines.next().as_deref(), Some("term"));
        let terminated = Instant::now();
        assert!(holder.errors.find("killing the command").is_some());
        let interval = terminated.elapsed();
        let expected = Duration::from_millis(400)..Duration::from_millis(1_900);
        assert!(expected.contains(&interval), "{interval:?}");
    }

    #[test]
    fn a_command_runs_to_its_end_below_an_agent_with_a_longer_lease_than_the_server() {
        let server = Daemon::start_with_lease("3s");
        let agent = Agent::of(&server);
        let output = agent.run(&["lock", "x", "--", "sleep", "1"]);
        assert_eq!(code(&output), Some(0), "{}", stderr(&output));
    }

    #[test]
    fn rmctl_stops_trying_an_unresponsive_server_after_the_documented_time() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        let assert_gives_up = |flags: &[&str], seconds| {
            let args = [
                &["--endpoints", &address, "lock"],
                flags,
                &["x", "--", "true"],
            ];
            let start = Instant::now();
            let output = finish(rmctl(&args.concat()));
            let (waited, limit) = (start.elapsed(), Duration::from_secs(seconds));
            assert_eq!(code(&output), Some(75), "{}", stderr(&output));
            assert!(
                (limit..limit + SLACK).contains(&waited),
                "{flags:?}: {waited:?}"
            );
        };
        std::thread::scope(|scope| {
            scope.spawn(|| assert_gives_up(&["-n"], 1));
            scope.spawn(|| assert_gives_up(&["-w", "2"], 2));
            scope.spawn(|| assert_gives_up(&[], 5));
        });
    }
}
