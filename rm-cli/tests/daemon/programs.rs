//! Tests of `rmd`, and of the `rmctl` commands that inspect it, with real processes.

use std::io::Read as _;
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::time::Duration;

use rm_test_support::cli::{Daemon, RMD, objects, rmctl, rmd};
use rm_test_support::process::{Running, TIMEOUT, code, finish, stderr, stdout};
use rustix::process::Signal;
use serde_json::Value;

#[test]
fn port_in_use_exits_with_71_and_gives_remedy() {
    let dir = tempfile::tempdir().expect("a directory");
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("an address").to_string();
    let mut command = Command::new(&*RMD);
    command
        .args(["--listen", &address, "--data-dir"])
        .arg(dir.path());
    let output = finish(command);
    assert_eq!(code(&output), Some(71));
    assert!(stderr(&output).contains("--listen"), "{}", stderr(&output));
}

#[test]
fn unwritable_data_directory_exits_with_73() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("file");
    std::fs::write(&file, "").expect("written");
    let output = finish(rmd(&file.join("data")));
    assert_eq!(code(&output), Some(73));
    assert!(
        stderr(&output).contains("--data-dir"),
        "{}",
        stderr(&output)
    );
}

#[test]
fn a_second_server_on_the_same_directory_is_refused_with_73() {
    let daemon = Daemon::start();
    let output = finish(rmd(&daemon.dir.path().join("data")));
    assert_eq!(code(&output), Some(73));
    assert!(stderr(&output).contains("in use"), "{}", stderr(&output));
}

#[test]
fn invalid_settings_exit_with_78() {
    let dir = tempfile::tempdir().expect("a directory");
    for (arguments, part) in [
        (&["--lease", "1ms"][..], "lease"),
        (&["--name", ""][..], "name"),
        (&["--log", "rm_net=nonsense"][..], "log"),
        (&["--creditor", "10.0.0.1"][..], "host and port"),
        (&["--creditor", ""][..], "host and port"),
    ] {
        let mut command = rmd(dir.path());
        if arguments[0] == "--log" {
            command = Command::new(&*RMD);
        }
        command.args(arguments);
        let output = finish(command);
        assert_eq!(
            code(&output),
            Some(78),
            "{arguments:?}: {}",
            stderr(&output)
        );
        assert!(stderr(&output).contains(part), "{}", stderr(&output));
    }
}

#[test]
fn non_loopback_address_requires_insecure() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(&*RMD);
    command
        .args(["--listen", "0.0.0.0:0", "--data-dir"])
        .arg(dir.path());
    let output = finish(command);
    assert_eq!(code(&output), Some(78));
    assert!(
        stderr(&output).contains("--insecure"),
        "{}",
        stderr(&output)
    );
}

#[test]
fn server_refuses_to_start_without_a_data_directory() {
    let mut command = Command::new(&*RMD);
    command.env_clear().args(["--listen", "127.0.0.1:0"]);
    let output = finish(command);
    assert_eq!(code(&output), Some(78));
    assert!(
        stderr(&output).contains("--data-dir"),
        "{}",
        stderr(&output)
    );
}

#[test]
fn unknown_flags_exit_with_64_in_both_programs() {
    let mut command = Command::new(&*RMD);
    command.arg("--nonsense");
    assert_eq!(code(&finish(command)), Some(64));
    assert_eq!(code(&finish(rmctl(&["lock", "--nonsense"]))), Some(64));
    assert_eq!(code(&finish(rmctl(&[]))), Some(64));
}

#[test]
fn version_and_help_go_to_standard_output_with_code_0() {
    for arguments in [&["--version"][..], &["--help"], &["lock", "--help"]] {
        let output = finish(rmctl(arguments));
        assert_eq!(code(&output), Some(0));
        assert!(stdout(&output).contains("rmctl"), "{}", stdout(&output));
    }
}

#[test]
fn version_names_the_release_and_the_commit() {
    let output = finish(rmctl(&["--version"]));
    let expected = format!("rmctl {}\n", env!("PROGRAM_VERSION"));
    assert_eq!(stdout(&output), expected);
    assert!(expected.contains(env!("CARGO_PKG_VERSION")), "{expected}");
    let is_checkout = std::path::Path::new("../.git").exists();
    assert!(!is_checkout || expected.ends_with(")\n"), "{expected}");
}

#[test]
fn http_server_at_the_endpoint_is_identified() {
    use std::io::Write as _;

    let other = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = other.local_addr().expect("an address").to_string();
    std::thread::spawn(move || {
        for connection in other.incoming() {
            let mut connection = connection.expect("accepted");
            drop(connection.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n"));
        }
    });
    for args in [&["status"][..], &["why", "x"]] {
        let mut all = vec!["--endpoints", &address];
        all.extend_from_slice(args);
        let output = finish(rmctl(&all));
        assert_eq!(code(&output), Some(75));
        let errors = stderr(&output);
        assert!(errors.contains("it speaks HTTP"), "{args:?}: {errors}");
    }
}

#[test]
fn signal_stops_server_cleanly_with_a_report() {
    for signal in [Signal::TERM, Signal::INT] {
        let mut daemon = Daemon::start();
        assert_eq!(code(&daemon.run(&["lock", "x", "--", "true"])), Some(0));
        daemon.signal(signal);
        let line = daemon.line().expect("a report");
        let report: Value = serde_json::from_str(&line).expect("an object");
        assert_eq!(report["event"], "stopped");
        assert_eq!(report["clean"], true, "{report}");
        assert_eq!(daemon.child.wait().expect("wait succeeds").code(), Some(0));
    }
}

#[test]
fn relay_lends_borrowed_credit_and_returns_it_on_shutdown() {
    let root = Daemon::start();
    let mut rack = Daemon::start_with(&["--creditor", &root.address, "--name", "rack"]);
    let mut holder = rack.hold(&["x"], "read line");
    let tried = root.run(&["lock", "-n", "x", "--", "true"]);
    assert_eq!(code(&tried), Some(1), "two writers hold the lock");
    let shown = stdout(&root.run(&["show", "x"]));
    assert!(shown.contains("(via rack) holds it"), "{shown}");
    let status = &objects(&rack.run(&["--json", "status"]))[0];
    let coordinator = format!("borrows from {}", root.address);
    assert_eq!(status["coordinator"], coordinator.as_str());
    holder.close_stdin();
    holder.end();
    rack.signal(Signal::TERM);
    let report: Value = serde_json::from_str(&rack.line().expect("a report")).expect("an object");
    assert_eq!(report["event"], "stopped");
    assert_eq!(report["clean"], true, "{report}");
    assert_eq!(rack.child.wait().expect("wait succeeds").code(), Some(0));
    let free = root.run(&["lock", "-n", "x", "--", "true"]);
    assert_eq!(code(&free), Some(0), "{}", stderr(&free));
}

/// Waits until the server stops granting locks. New requests then wait for a replacement server.
fn until_it_grants_nothing(daemon: &Daemon) {
    let lock = ["lock", "-w", "0.2", "y", "--", "true"];
    daemon.until_output(&lock, |output| code(output) != Some(0));
}

#[test]
fn stopping_server_waits_for_holders_and_stops_cleanly() {
    let daemon = Daemon::start_with(&["--drain-timeout", "1h"]);
    let mut holder = daemon.hold(&["x"], "read line");
    daemon.signal(Signal::TERM);
    // The server stops granting locks while the holder is still running, which shows that it is
    // waiting for the holder.
    until_it_grants_nothing(&daemon);
    holder.close_stdin();
    let line = daemon.line().expect("a report");
    let report: Value = serde_json::from_str(&line).expect("an object");
    assert_eq!(
        (&report["event"], &report["clean"]),
        (&"stopped".into(), &true.into())
    );
}

#[test]
fn requests_wait_for_the_replacement_of_a_stopping_server() {
    let port = TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr());
    let address = port.expect("a port").to_string();
    let mut daemon = Daemon::start_with(&["--listen", &address, "--drain-timeout", "1h"]);
    daemon.address.clone_from(&address);
    let mut holder = daemon.hold(&["x"], "read line");
    daemon.signal(Signal::TERM);
    until_it_grants_nothing(&daemon);
    // The request is queued, not rejected: the command waits for its full timeout and then asks the
    // server why.
    let late = daemon.run(&["lock", "-w", "0.2", "y", "--", "true"]);
    assert_eq!(code(&late), Some(75), "{}", stderr(&late));
    assert!(stderr(&late).contains("its replacement will grant them"));
    let waiter = Running::start(daemon.rmctl(&["lock", "y", "--", "echo", "ran"]));
    holder.close_stdin();
    assert!(daemon.line().expect("a report").contains("stopped"));
    daemon.kill_and_start_again_with(&["--listen", &address]);
    assert_eq!(waiter.lines.next().as_deref(), Some("ran"));
}

#[test]
fn stopping_server_reports_credit_not_returned_in_time() {
    let mut daemon = Daemon::start_with(&["--drain-timeout", "100ms"]);
    let _holder = daemon.hold(&["x"], "read line");
    daemon.signal(Signal::TERM);
    let line = daemon.line().expect("a blocker event");
    let still: Value = serde_json::from_str(&line).expect("an object");
    assert_eq!(
        (&still["event"], &still["name"], &still["what"]),
        (&"in_the_way".into(), &"x".into(), &"lent".into())
    );
    let line = daemon.line().expect("a report");
    let report: Value = serde_json::from_str(&line).expect("an object");
    assert_eq!(
        (&report["clean"], &report["loans"]),
        (&false.into(), &1.into())
    );
    assert_eq!(daemon.child.wait().expect("wait succeeds").code(), Some(0));
}

#[test]
fn a_second_signal_stops_the_server_without_waiting() {
    let daemon = Daemon::start_with(&["--drain-timeout", "1h"]);
    let _holder = daemon.hold(&["x"], "read line");
    daemon.signal(Signal::TERM);
    until_it_grants_nothing(&daemon);
    daemon.signal(Signal::TERM);
    let line = daemon.line().expect("a report");
    let report: Value = serde_json::from_str(&line).expect("an object");
    assert_eq!(
        (&report["event"], &report["clean"]),
        (&"stopped".into(), &false.into())
    );
}

#[test]
fn status_shows_lease_and_counters() {
    let daemon = Daemon::start_with_lease("7m");
    let output = daemon.run(&["--json", "status"]);
    let status = &objects(&output)[0];
    assert_eq!(status["lease_ms"], 420_000);
    assert_eq!(status["coordinator"], "standalone");
    assert!(status["counters"].is_object());
}

#[test]
fn ls_aligns_later_pages_with_a_wide_name() {
    let daemon = Daemon::start();
    let _wide = daemon.hold(&["a/日本語日本語"], "read line");
    let names = (0..rm_core::inspect::LIST_MAX).map(|number| format!("b/{number}"));
    let names = Vec::from_iter(names);
    let _others = daemon.hold(&Vec::from_iter(names.iter().map(|it| &**it)), "read line");

    let text = stdout(&daemon.run(&["ls"])).replace("日本語", "123456");
    assert_eq!(text.lines().count(), 2 + names.len());
    for line in text.lines().skip(1) {
        assert_eq!(line.find("rw-lock"), text.find("TYPE"), "{line}");
    }
}

#[test]
fn ls_filters_by_prefix_and_preserves_binary_names() {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt as _;

    let daemon = Daemon::start();
    let _first = daemon.hold(&["volumes/1"], "read line");
    let mut odd = daemon.rmctl(&["hold", "--json"]);
    odd.arg(OsStr::from_bytes(b"volumes/\xff"));
    let odd = Running::start(odd);
    assert!(odd.lines.find("held").is_some());
    let _other = daemon.hold(&["other"], "read line");
    let output = daemon.run(&["--json", "ls", "volumes/"]);
    let names: Vec<_> = objects(&output)
        .iter()
        .map(|line| (line["name"].clone(), line["name_hex"].clone()))
        .collect();
    let expected = [
        ("volumes/1", "766f6c756d65732f31"),
        ("volumes/\\xff", "766f6c756d65732fff"),
    ];
    assert_eq!(names, expected.map(|(name, hex)| (name.into(), hex.into())));
}

#[test]
fn show_lists_holders_and_waiters_with_labels() {
    let daemon = Daemon::start();
    let _holder = daemon.hold(&["--label", "the holder", "x"], "read line");
    let arguments = ["lock", "--label", "the waiter", "x", "--", "true"];
    let _waiter = Running::start(daemon.rmctl(&arguments));
    let start = std::time::Instant::now();
    let entries = loop {
        let output = daemon.run(&["--json", "show", "x"]);
        let entries = objects(&output)[0]["entries"].clone();
        let kinds: Vec<_> = entries
            .as_array()
            .expect("a list")
            .iter()
            .map(|e| e["kind"].clone())
            .collect();
        if kinds.contains(&"waits".into()) && kinds.contains(&"holds".into()) {
            break entries;
        }
        assert!(start.elapsed() < TIMEOUT, "{entries}");
    };
    let label = |kind: &str| {
        let entries = entries.as_array().expect("a list");
        let entry = entries.iter().find(|entry| entry["kind"] == kind);
        entry.map(|entry| entry["label"].clone())
    };
    assert_eq!(label("holds"), Some("the holder".into()));
    assert_eq!(label("waits"), Some("the waiter".into()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn show_covers_every_type_with_the_name_and_ls_shows_types() {
    let daemon = Daemon::start();
    let client = rm_net::Client::connect(&daemon.address).await;
    let client = client.expect("connected");
    let lock = client.rw_lock("x");
    let _reader = lock.read().await.expect("granted");
    let _permit = client.semaphore("x", 4).acquire_owned(2).await;
    let file = client.byte_range("x");
    let _range = file.write(0..10).await.expect("granted");
    // None of these resources is named `x`.
    let others = ["x#y", "x1", "w"].map(|name| client.rw_lock(name));
    for other in &others {
        drop(other.read().await.expect("granted"));
    }
    drop(client.semaphore("x1", 4).acquire(1).await);
    let longer = client.byte_range("x#7");
    drop(longer.read(..).await.expect("granted"));

    let shown = objects(&daemon.run(&["--json", "show", "x"]));
    let names: Vec<_> = shown
        .iter()
        .map(|line| (line["type"].clone(), line["name"].clone()))
        .collect();
    let expected = [("rw-lock", "x"), ("byte-range", "x"), ("semaphore", "x#4")];
    assert_eq!(
        names,
        expected.map(|(kind, name)| (kind.into(), name.into()))
    );
    for line in &shown {
        let entries = line["entries"].as_array().expect("a list");
        let holds = entries.iter().any(|entry| entry["kind"] == "holds");
        assert!(holds && line["known"] == true, "{line}");
    }
    let listed = stdout(&daemon.run(&["ls", "x#4"]));
    let row: Vec<_> = listed
        .lines()
        .last()
        .expect("a line")
        .split_whitespace()
        .collect();
    assert_eq!(row[..2], ["x#4", "semaphore"], "{listed}");
}

#[tokio::test]
async fn semaphore_is_not_called_a_path_lock() {
    let daemon = Daemon::start();
    let client = rm_net::Client::connect(&daemon.address).await;
    let slots = client.expect("connected").semaphore("x", 4);
    let _permit = slots.acquire(1).await.expect("granted");

    for command in ["why", "show"] {
        let output = format!("{:?}", daemon.run(&[command, "x"]));
        assert!(
            output.contains("x#4") && !output.contains("path lock"),
            "{output}"
        );
    }
}

#[test]
fn show_reports_unknown_lock_as_free() {
    let daemon = Daemon::start();
    let output = daemon.run(&["show", "x"]);
    assert_eq!(code(&output), Some(0));
    assert!(
        stdout(&output).contains("no holders"),
        "{}",
        stdout(&output)
    );
}

#[test]
fn hold_reports_acquisition_and_releases_on_eof() {
    let daemon = Daemon::start();
    let mut hold = Running::start(daemon.rmctl(&["--json", "hold", "b", "a"]));
    let line = hold.lines.next().expect("a line");
    let held: Value = serde_json::from_str(&line).expect("an object");
    assert_eq!(
        (&held["event"], &held["mode"]),
        (&"held".into(), &"write".into())
    );
    assert_eq!(held["locks"][0]["name"], "a");
    assert!(held["locks"][1]["fence"].as_u64() > Some(0));
    assert_eq!(
        code(&daemon.run(&["lock", "-n", "a", "--", "true"])),
        Some(1)
    );
    hold.close_stdin();
    assert!(hold.lines.find("released").is_some());
    assert_eq!(
        code(&daemon.run(&["lock", "-n", "a", "--", "true"])),
        Some(0)
    );
    assert_eq!(hold.end().code(), Some(0));
}

#[test]
fn hold_withdraws_its_request_when_its_input_ends() {
    let daemon = Daemon::start();
    let _holder = daemon.hold(&["x"], "read line");
    let mut hold = Running::start(daemon.rmctl(&["hold", "-E", "42", "x"]));
    hold.close_stdin();
    assert!(hold.errors.find("standard input closed").is_some());
    assert_eq!(hold.end().code(), Some(42));
    assert!(!stdout(&daemon.run(&["show", "x"])).contains("waits"));
}

#[test]
fn hold_reports_a_lost_lock() {
    // Without a connection, `rmctl` may wait for half of the server's lease before it exits.
    let daemon = Daemon::start_with_lease("15s");
    let mut hold = Running::start(daemon.rmctl(&["hold", "--lease=2s", "x"]));
    assert!(hold.lines.find("held x").is_some());
    daemon.signal(Signal::STOP);
    assert!(hold.lines.find("lost").is_some());
    assert_eq!(hold.end().code(), Some(113));
}

#[test]
fn hold_reports_a_loss_that_precedes_the_release_request() {
    let daemon = Daemon::start();
    // Each process learns at the same time that its lock is lost and that it should release the
    // lock. It could handle either event first.
    let names = ["a", "b", "c", "d", "e", "f", "g", "h"];
    let mut holders = names.map(|name| Running::start(daemon.rmctl(&["hold", "--lease=2s", name])));
    for holder in &holders {
        assert!(holder.lines.find("held").is_some());
        holder.signal(Signal::STOP);
    }
    for (name, holder) in names.into_iter().zip(&mut holders) {
        assert_eq!(code(&daemon.run(&["lock", name, "--", "true"])), Some(0));
        holder.close_stdin();
        holder.signal(Signal::TERM);
        holder.signal(Signal::CONT);
        assert_eq!(holder.end().code(), Some(113));
    }
}

#[test]
fn bench_measures_and_leaves_nothing_behind() {
    let daemon = Daemon::start();
    let output = daemon.run(&["--json", "bench", "--seconds", "0.3"]);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
    let report = &objects(&output)[0];
    for measured in ["uncached_write", "cached_read", "cached_write", "hand_over"] {
        assert!(report[measured]["samples"].as_u64() > Some(0), "{report}");
        assert!(report[measured]["p50_ns"].as_u64() > Some(0), "{report}");
    }
    assert_eq!(stdout(&daemon.run(&["--json", "ls"])), "");
}

#[test]
fn show_and_ls_warn_of_unknown_holders_after_a_restart() {
    let mut daemon = Daemon::start();
    let _holder = daemon.hold(&["kept"], "sleep 600");
    assert_eq!(stderr(&daemon.run(&["show", "kept"])), "");
    daemon.kill_and_start_again();
    for query in [&["show", "kept"][..], &["ls"], &["--json", "ls"]] {
        let output = daemon.run(query);
        assert_eq!(code(&output), Some(0));
        let errors = stderr(&output);
        assert!(errors.contains("may still be held"), "{query:?}: {errors}");
    }
}

#[test]
fn show_does_not_call_a_lock_free_during_a_recovery() {
    let daemon = Daemon::start_with(&["--wait-if-empty"]);
    assert_eq!(stdout(&daemon.run(&["show", "x"])), "x: no known holders\n");
    assert_eq!(
        objects(&daemon.run(&["--json", "show", "x"]))[0]["omitted"],
        1
    );
}

#[test]
fn watching_operator_does_not_delay_locks_after_a_restart() {
    let mut daemon = Daemon::start();
    let watcher = Running::start(daemon.rmctl(&["watch", "x"]));
    assert!(watcher.lines.next().is_some());
    daemon.kill_and_start_again();
    let output = daemon.run(&["lock", "-w", "20", "x", "--", "true"]);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
}

mod stress {
    use super::*;

    #[test]
    fn ls_resumes_after_its_reader_pauses_beyond_the_session_timeout() {
        // The lease is also the session timeout. The holders must keep theirs on a busy machine.
        let daemon = Daemon::start_with_lease("10s");
        let names: Vec<_> = (0..3_000)
            .map(|number| format!("list/{number:04}"))
            .collect();
        let names: Vec<_> = names.iter().map(String::as_str).collect();
        let holders = names.chunks(1_000);
        let holders: Vec<_> = holders.map(|some| daemon.hold(some, "read line")).collect();
        let mut listing = daemon.rmctl(&["--json", "ls", "list/"]);
        let mut listing = listing.stdout(Stdio::piped()).spawn().expect("started");
        // `rmctl` blocks on the full pipe, so it sends no further queries.
        std::thread::sleep(Duration::from_secs(30));
        let mut text = String::new();
        let mut output = listing.stdout.take().expect("piped");
        output.read_to_string(&mut text).expect("read");
        assert!(listing.wait().expect("wait succeeds").success());
        for mut holder in holders {
            let status = holder.child.try_wait().expect("wait succeeds");
            assert_eq!(status, None, "a holder has lost its locks");
        }
        assert_eq!(text.lines().count(), names.len());
    }
}

/// Another thread could take and lose a signal while the main thread installs the handler.
#[test]
#[cfg(target_os = "linux")]
fn only_the_main_thread_accepts_signals() {
    let daemon = Daemon::start();
    rm_test_support::wait::wait_until("all other threads block signals", || {
        let threads = std::fs::read_dir(format!("/proc/{}/task", daemon.child.id()));
        let threads = threads.expect("rmd runs").flatten();
        let paths = threads.map(|thread| thread.path().join("status"));
        let statuses = paths.flat_map(std::fs::read_to_string);
        let unblocked = statuses.filter(|status| status.contains("SigBlk:\t0000"));
        unblocked.count() == 1
    });
}
