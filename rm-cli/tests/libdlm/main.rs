//! Tests of `libdlm` programs against the agents of two hosts: the results of their calls, and the
//! locks that remain after they exit.

mod cases;
#[cfg(feature = "etcd")]
mod cluster;
mod flags;
mod fork;
mod hosts;
mod loss;
mod lvm;
mod package;
mod program;
mod stop;

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use rm_dlm::packet::{Answer, Code, PACKET_MAX, Request};
use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::library::{Library, run_at};
use rm_test_support::cli::{Daemon, objects};
use rm_test_support::process::{Running, code, finish, send as send_signal, stderr, stdout};
use rustix::net::{AddressFamily, SendFlags, SocketAddrUnix, SocketType};
use rustix::net::{connect, send, socket};
use rustix::process::Signal;

/// The functions of Debian's libdlm3 4.2.0. The last five are not in `libdlm_lt`.
const FUNCTIONS: [&str; 26] = [
    "dlm_close_lockspace",
    "dlm_create_lockspace",
    "dlm_dispatch",
    "dlm_get_fd",
    "dlm_kernel_version",
    "dlm_library_version",
    "dlm_lock",
    "dlm_lock_wait",
    "dlm_ls_deadlock_cancel",
    "dlm_ls_get_fd",
    "dlm_ls_lock",
    "dlm_ls_lock_wait",
    "dlm_ls_lockx",
    "dlm_ls_purge",
    "dlm_ls_unlock",
    "dlm_ls_unlock_wait",
    "dlm_new_lockspace",
    "dlm_open_lockspace",
    "dlm_release_lockspace",
    "dlm_unlock",
    "dlm_unlock_wait",
    "dlm_ls_pthread_init",
    "dlm_pthread_cleanup",
    "dlm_pthread_init",
    "lock_resource",
    "unlock_resource",
];

/// The functions that both libraries add.
const EXTENSIONS: [&str; 3] = ["dlm_detect_deadlocks", "dlm_ls_counter", "dlm_open_group"];

fn host(server: &Daemon) -> Agent {
    Agent::with(server, &["--lease=15s", "--dlm", "--dlm-on-lost=kill"])
}

/// Starts a program that holds a lock.
fn hold(host: &Agent, path: &Path, name: &str) -> Running {
    let running = Running::start(run_at(host, path, &["hold", name]));
    assert_eq!(running.lines.next().as_deref(), Some("held"));
    running
}

fn functions(library: &Path) -> BTreeSet<String> {
    let listed = Command::new("nm").arg("-D").arg(library).output();
    let listed = stdout(&listed.expect("binutils come with the compiler"));
    let lines = listed.lines();
    let functions = lines.filter_map(|line| line.split_once(" T ").map(|(_, name)| name));
    functions.map(str::to_owned).collect()
}

#[test]
fn libraries_export_the_same_functions_as_libdlm() {
    let expected = |count| {
        BTreeSet::from_iter(
            FUNCTIONS[..count]
                .iter()
                .chain(&EXTENSIONS)
                .map(|&name| name.to_owned()),
        )
    };
    assert_eq!(functions(&Library::Threads.path()), expected(26));
    assert_eq!(functions(&Library::NoThreads.path()), expected(21));
}

#[test]
fn every_function_does_what_programs_expect() {
    let server = Daemon::start_with_lease("15s");
    let dir = tempfile::tempdir().expect("a directory");
    for library in [Library::Threads, Library::NoThreads] {
        let host = host(&server);
        let program = library.compile(dir.path());
        let output = finish(run_at(&host, &program, &[]));
        assert_eq!(code(&output), Some(0), "{library:?} {}", stdout(&output));
    }
}

#[test]
fn killed_program_releases_its_locks_to_other_hosts_immediately() {
    let server = Daemon::start();
    let (one, other) = (host(&server), host(&server));
    let dir = tempfile::tempdir().expect("a directory");
    let program = Library::NoThreads.compile(dir.path());
    let mut first = hold(&one, &program, "disk");
    let waiting = Running::start(run_at(&other, &program, &["hold", "disk"]));
    first.signal(Signal::KILL);
    first.end();
    assert_eq!(waiting.lines.next().as_deref(), Some("held"));
}

#[test]
fn ten_thousand_locks_are_released_whenever_the_program_is_killed() {
    let server = Daemon::start();
    let host = host(&server);
    let dir = tempfile::tempdir().expect("a directory");
    let program = Library::NoThreads.compile(dir.path());
    for millis in [0, 1, 3, 10, 30, 100, 300] {
        let mut killed = Running::start(run_at(&host, &program, &["many", "10000"]));
        std::thread::sleep(Duration::from_millis(millis));
        killed.signal(Signal::KILL);
        killed.end();
    }
    let output = finish(run_at(&host, &program, &["many", "10000"]));
    assert_eq!(code(&output), Some(0), "{}", stdout(&output));
}

#[test]
fn program_detects_daemon_crash_and_restarted_daemon_serves() {
    let server = Daemon::start_with_lease("2s");
    let mut host = Agent::with(&server, &["--lease=2s", "--dlm", "--dlm-on-lost=kill"]);
    let dir = tempfile::tempdir().expect("a directory");
    let program = Library::NoThreads.compile(dir.path());
    let mut first = hold(&host, &program, "disk");
    host.kill();
    assert_eq!(first.lines.next().as_deref(), Some("lost"));
    assert!(first.end().success());
    host.start_again(&server, &["--lease=2s", "--dlm", "--dlm-on-lost=kill"]);
    drop(hold(&host, &program, "disk"));
}

#[test]
fn program_is_terminated_before_another_host_can_acquire_its_locks() {
    let server = Daemon::start_with_lease("2s");
    let host = Agent::with(&server, &["--lease=2s", "--dlm", "--dlm-on-lost=kill"]);
    let dir = tempfile::tempdir().expect("a directory");
    let program = Library::NoThreads.compile(dir.path());
    let mut first = hold(&host, &program, "disk");
    server.signal(Signal::STOP);
    let ended = first.end();
    server.signal(Signal::CONT);
    assert_eq!(ended.signal(), Some(Signal::TERM.as_raw()), "{ended}");
}

#[test]
fn on_lost_command_runs_for_a_lock_that_outlived_its_program() {
    let server = Daemon::start_with_lease("2s");
    let dir = tempfile::tempdir().expect("a directory");
    let told = dir.path().join("told");
    let command = format!("echo reset > {}", told.display());
    let host = Agent::with(&server, &["--lease=2s", "--dlm", "--dlm-on-lost", &command]);
    let program = Library::NoThreads.compile(dir.path());
    drop(hold(&host, &program, "disk"));
    drop(hold(&host, &program, "kept"));
    server.signal(Signal::STOP);
    let mut waits = (0..1000).map(|_| std::thread::sleep(Duration::from_millis(10)));
    let is_told = waits.any(|()| told.exists());
    server.signal(Signal::CONT);
    assert!(
        is_told,
        "the on-lost command must run, because an active volume outlives its program"
    );
}

#[test]
fn stopping_daemon_kills_programs_that_hold_locks() {
    let server = Daemon::start_with_lease("15s");
    let host = Agent::with(
        &server,
        &[
            "--lease=15s",
            "--dlm",
            "--dlm-on-lost=kill",
            "--drain-timeout",
            "0",
        ],
    );
    let dir = tempfile::tempdir().expect("a directory");
    let program = Library::NoThreads.compile(dir.path());
    let mut first = hold(&host, &program, "disk");
    send_signal(&host.child, Signal::TERM);
    let ended = first.end();
    assert_eq!(ended.signal(), Some(Signal::KILL.as_raw()), "{ended}");
}

#[test]
fn a_daemon_that_stops_does_not_wait_for_programs_without_locks() {
    let server = Daemon::start_with_lease("15s");
    let mut host = Agent::with(
        &server,
        &[
            "--lease=15s",
            "--dlm",
            "--dlm-on-lost=kill",
            "--drain-timeout",
            "60s",
        ],
    );
    let dir = tempfile::tempdir().expect("a directory");
    let program = Library::NoThreads.compile(dir.path());
    let mut idle = Running::start(run_at(&host, &program, &["idle"]));
    assert_eq!(idle.lines.next().as_deref(), Some("idle"));
    let begun = Instant::now();
    send_signal(&host.child, Signal::TERM);
    assert!(host.child.wait().expect("the agent exits").success());
    assert!(begun.elapsed() < Duration::from_secs(30));
    assert_eq!(idle.lines.next().as_deref(), Some("lost"));
    assert!(idle.end().success());
}

#[test]
fn malformed_packets_are_rejected_and_other_clients_are_served() {
    let server = Daemon::start_with_lease("15s");
    let host = host(&server);
    let path = host.runtime_dir.path().join("rm/dlm.sock");
    let whole = Request::Attach(7).encode();
    let long = [0; PACKET_MAX + 9];
    for packet in [&whole[..3], &[99], &long] {
        let answer = call(&path, packet);
        assert_eq!(answer.map(|answer| answer.code), Some(Code::Invalid as u32));
    }
    let response = call(&path, &whole);
    assert_eq!(
        response.map(|answer| answer.code),
        Some(Code::NotFound as u32)
    );
    let output = host.run(&["dlm", "--socket", &path.display().to_string(), "ls"]);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
}

fn call(path: &Path, packet: &[u8]) -> Option<Answer> {
    let daemon: OwnedFd =
        socket(AddressFamily::UNIX, SocketType::SEQPACKET, None).expect("a socket");
    connect(&daemon, &SocketAddrUnix::new(path).expect("short")).expect("the agent is listening");
    send(&daemon, packet, SendFlags::NOSIGNAL).expect("sent");
    let mut room = [0; PACKET_MAX];
    let len = rustix::io::read(&daemon, &mut room).expect("answered");
    Answer::decode(&room[..len])
}

#[test]
fn commands_join_list_and_leave_lockspaces() {
    let server = Daemon::start_with_lease("15s");
    let host = host(&server);
    let dlm = |args: &[&str]| program::rmctl_dlm(&host, args);
    assert_eq!(code(&dlm(&["join", "vg0"])), Some(0));
    let listed = objects(&dlm(&["ls"]));
    assert_eq!(
        (&listed[0]["name"], &listed[0]["locks"]),
        (&"vg0".into(), &0.into())
    );
    assert_eq!(code(&dlm(&["leave", "vg0"])), Some(0));
    assert!(objects(&dlm(&["ls"])).is_empty());
    let again = dlm(&["leave", "vg0"]);
    assert_eq!(code(&again), Some(1), "{}", stderr(&again));
    let nowhere = host.run(&["dlm", "--socket", "/nowhere", "ls"]);
    assert_eq!(code(&nowhere), Some(75));
    assert!(stderr(&nowhere).contains("an agent with --dlm"));
}
