//! Tests of the behavior that scripts rely on: accurate exit codes, and keys and values of
//! arbitrary bytes.

use std::ffi::OsStr;
use std::fs::File;
use std::os::unix::ffi::OsStrExt as _;
use std::process::Stdio;

use rm_test_support::cli::{Daemon, objects};
use rm_test_support::process::{Running, code, finish, pid, stderr};
use rustix::process::{Signal, WaitId, WaitIdOptions, waitid};
use serde_json::Value;

use super::{ObjectServers, failed, ok, text};

/// Stops a server, and waits until all of its threads have stopped.
fn stop(server: &Daemon) {
    server.signal(Signal::STOP);
    waitid(WaitId::Pid(pid(&server.child)), WaitIdOptions::STOPPED).expect("the server stops");
}

/// Starts a transaction that `n1` coordinates and that waits for the stopped `n2`. Returns its ID.
///
/// The ID comes from a conflict error, which is the only way to get it without waiting for the
/// stopped server.
fn blocked_put(servers: &ObjectServers) -> (String, Running) {
    stop(servers.server(2));
    let put = servers.put(&["n1:a=new", "n2:a=new"]);
    let start = std::time::Instant::now();
    loop {
        let refusal = stderr(&servers.run(&["txn", "put", "-n", "--if", "n1:a@999999", "n1:a=x"]));
        let mut words = refusal.split(|c: char| !c.is_ascii_hexdigit());
        if let Some(id) = words.find(|word| word.len() == 32) {
            return (id.into(), put);
        }
        assert!(start.elapsed() < super::TIMEOUT, "{refusal}");
    }
}

#[test]
fn interrupted_put_that_is_aborted_reports_no_change() {
    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        let servers = ObjectServers::start(2);
        let (id, mut put) = blocked_put(&servers);
        put.signal(signal);
        let line = put.errors.find(&id).expect("the ID is printed");
        assert!(line.contains("nothing was done"), "{line}");
        assert_eq!(put.end().code(), Some(128 + signal.as_raw()));
        servers.server(2).signal(Signal::CONT);
        assert_eq!(servers.value(1, "n1:a"), Value::Null);
    }
}

#[test]
fn interrupted_put_with_unresponsive_coordinator_reports_unknown_outcome() {
    let servers = ObjectServers::start(2);
    let (id, mut put) = blocked_put(&servers);
    stop(servers.server(1));
    put.signal(Signal::TERM);
    let line = put.errors.find(&id).expect("the ID is printed");
    assert!(line.contains(&format!("txn show {id} --at n1")), "{line}");
    assert_eq!(put.end().code(), Some(114));
}

#[test]
fn a_commit_that_cannot_be_printed_is_still_reported_as_a_commit() {
    let servers = ObjectServers::start(1);
    let mut put = servers.server(1).rmctl(&["txn", "put", "n1:a=1"]);
    put.stdout(File::create("/dev/full").expect("opened"));
    let output = put.stderr(Stdio::piped()).output().expect("rmctl runs");
    assert_eq!(code(&output), Some(0));
    assert!(
        stderr(&output).contains("is committed"),
        "{}",
        stderr(&output)
    );
    assert_eq!(servers.value(1, "n1:a"), "1");
}

#[test]
fn blocked_and_absent_objects_have_different_exit_codes() {
    let servers = ObjectServers::start(2);
    let _put = blocked_put(&servers);
    failed(&servers.run(&["txn", "get", "--raw", "n1:none"]), 1);
    failed(
        &servers.run(&["txn", "get", "--raw", "-w", "0.3", "n1:a"]),
        75,
    );
}

#[test]
fn raw_values_of_several_objects_have_a_line_each_or_are_refused() {
    let servers = ObjectServers::start(1);
    ok(&servers.run(&["txn", "put", "n1:a=70", "n1:b=", "n1:c=1\n2"]));
    let get = |args: &[&str]| servers.run(&[&["txn", "get", "--raw"], args].concat());
    assert_eq!(ok(&get(&["n1:a", "n1:b", "n1:a"])), "70\n\n70\n");
    let ambiguous = get(&["n1:a", "n1:c"]);
    assert!(failed(&ambiguous, 64).contains("--escaped"));
    assert_eq!(ambiguous.stdout, b"");
    let escaped = get(&["--escaped", "n1:c", "n1:b", "n1:none"]);
    assert_eq!(code(&escaped), Some(1));
    assert_eq!(escaped.stdout, b"1\\x0a2\n\n\\N\n");
}

#[test]
fn every_byte_of_a_key_or_value_survives_a_round_trip_through_escapes() {
    let servers = ObjectServers::start(1);
    let all: Vec<u8> = (0..=255).collect();
    let escaped = |bytes: &[u8]| {
        bytes
            .iter()
            .map(|it| format!("\\x{it:02x}"))
            .collect::<Vec<_>>()
            .concat()
    };
    for key in all.chunks(128) {
        let name = format!("n1:{}", escaped(key));
        ok(&servers.run(&[
            "txn",
            "put",
            "--escaped",
            &format!("{name}={}", escaped(&all)),
        ]));
        let line = objects(&servers.run(&["--json", "txn", "get", "--escaped", &name])).remove(0);
        assert_eq!(text(&line["key_hex"]), escaped(key).replace("\\x", ""));
        // Both printed forms are also accepted as input.
        let name = text(&line["name"]);
        let raw = ok(&servers.run(&["txn", "get", "--raw", "--escaped", &name]));
        for value in [text(&line["value"]), raw.trim_end().into()] {
            ok(&servers.run(&["txn", "put", "--escaped", &format!("n1:copy={value}")]));
            assert_eq!(servers.run(&["txn", "get", "--raw", "n1:copy"]).stdout, all);
        }
        let condition = format!("{name}@{}", line["version"]);
        ok(&servers.run(&[
            "txn",
            "put",
            "--escaped",
            "--if",
            &condition,
            "--delete",
            &name,
        ]));
        failed(&servers.run(&["txn", "get", "--escaped", &name]), 1);
    }
    let why = failed(&servers.run(&["txn", "put", "--escaped", r"n1:a=\xZ1"]), 64);
    assert!(why.contains("invalid escape"), "{why}");
}

#[test]
fn without_the_flag_arguments_are_taken_byte_for_byte() {
    let servers = ObjectServers::start(1);
    let mut put = servers.server(1).rmctl(&["txn", "put"]);
    put.arg(OsStr::from_bytes(b"n1:-k@1\xff\\n=-v=@\xfe\\n"));
    ok(&finish(put));
    let mut get = servers.server(1).rmctl(&["txn", "get", "--raw"]);
    get.arg(OsStr::from_bytes(b"n1:-k@1\xff\\n"));
    assert_eq!(finish(get).stdout, b"-v=@\xfe\\n");
}

#[test]
fn put_interrupted_before_connecting_reports_no_change() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("silent.sock");
    let server = std::os::unix::net::UnixListener::bind(&path).expect("bound");
    let endpoint = format!("unix:{}", path.display());
    let put = ["--endpoints", &endpoint, "txn", "put", "-w", "60", "n1:a=1"];
    let mut put = Running::start(rm_test_support::cli::rmctl(&put));
    let _connection = server.accept().expect("the command connects");
    put.signal(Signal::TERM);
    assert!(put.errors.find("nothing was done").is_some());
    assert_eq!(put.end().code(), Some(143));
}

#[test]
fn an_argument_that_cuts_its_key_is_refused() {
    let servers = ObjectServers::start(1);
    for (args, cause) in [
        ("n1:job/YQ===ann --if n1:job/YQ==@0", "names n1:job/YQ=="),
        ("n1:a=b=c --if n1:a=b@0", "names n1:a=b"),
        ("n1:a=b --if n1:a=b@0", "names n1:a=b"),
        ("n1:a=b=c --delete n1:a=b", "names n1:a=b"),
        ("--file n1:a=b=- --if n1:a=b@0", "names n1:a=b"),
        (r"--escaped n1:a=b=c --if n1:a\x3db@0", "names n1:a=b"),
        ("n1:job/YQ===ann", "base64"),
        ("n1:YWI==ann", "base64"),
        ("n1:slot@0=ann --if n1:slot@0", "refers to n1:slot,"),
        ("--add n1:a=1 --if n1:a=1@0", "refers to n1:a,"),
    ] {
        let args: Vec<_> = ["txn", "put"].into_iter().chain(args.split(' ')).collect();
        let why = failed(&servers.run(&args), 64);
        assert!(why.contains(cause), "{args:?}: {why}");
    }
}

#[test]
fn a_value_may_contain_the_separator() {
    let servers = ObjectServers::start(1);
    let values = ["n1:a=b=c", "n1:b=YQ==", "n1:c==1+1", "n1:doc==x"];
    let conditions = ["--if", "n1:a@0", "--if", "n1:doc@0"];
    ok(&servers.run(&[&["txn", "put"][..], &values, &conditions].concat()));
    let get = ["txn", "get", "--raw", "n1:a", "n1:b", "n1:c", "n1:doc"];
    assert_eq!(ok(&servers.run(&get)), "b=c\nYQ==\n=1+1\n=x\n");
}

#[test]
fn set_takes_its_key_whole() {
    let servers = ObjectServers::start(1);
    let claim = |by| servers.run(&["txn", "put", "--set", "n1:YQ==", by, "--if", "n1:YQ==@0"]);
    ok(&claim("-7"));
    failed(&claim("ben"), 1);
    assert_eq!(servers.value(1, "n1:YQ=="), "-7");
}

#[test]
fn set_without_a_value_does_not_store_the_next_option() {
    let servers = ObjectServers::start(1);
    failed(
        &servers.run(&["txn", "put", "--set", "n1:k", "--if=n1:k@0"]),
        64,
    );
}

#[test]
fn set_writes_an_escaped_leading_dash() {
    let servers = ObjectServers::start(1);
    ok(&servers.run(&["txn", "put", "--escaped", "--set", "n1:k", r"\x2dann"]));
    assert_eq!(servers.value(1, "n1:k"), "-ann");
}
