//! Tests of threads, descriptors, arguments, diagnostics and the extensions to `libdlm`. Most of them
//! run one case of `c/cases.c`.

use rm_dlm::Mode;
use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::library::{Library, run_at};
use rm_test_support::cli::{Daemon, objects};
use rm_test_support::process::{code, finish, stdout};
use rm_test_support::wait::wait_until;
use rustix::process::{Pid, Resource, Rlimit, prlimit};

use crate::host;
use crate::program::{CONVERT, PERSISTENT, Program, WAIT, rmctl_dlm};

const ORPHAN: u32 = 0x4000;

fn run_on(case: &str, one: &Agent, other: &Agent) {
    let dir = tempfile::tempdir().expect("a directory");
    let program = Library::Threads.compile_file("cases.c", dir.path());
    let socket = other.runtime_dir.path().join("rm/dlm.sock");
    let output = finish(run_at(one, &program, &[case, &socket.to_string_lossy()]));
    assert_eq!(code(&output), Some(0), "{output:?}");
}

fn run(case: &str) {
    let server = Daemon::start_with_lease("15s");
    run_on(case, &host(&server), &host(&server));
}

/// Runs one case of `interruptions.c`.
fn run_interruption(case: &str) {
    let server = Daemon::start_with_lease("15s");
    let host = host(&server);
    let dir = tempfile::tempdir().expect("a directory");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/libdlm/interruptions.c");
    let program = Library::Threads.compile_file(source, dir.path());
    let output = finish(run_at(
        &host,
        &program,
        &[case, &host.child.id().to_string()],
    ));
    assert_eq!(code(&output), Some(0), "{output:?}");
}

/// Returns the output of `rmctl why` for the lock `disk`.
fn why(server: &Daemon) -> String {
    let listed = stdout(&server.run(&["ls", "default/"]));
    let name = listed.split_whitespace().find(|it| it.ends_with("/disk"));
    stdout(&server.run(&["why", name.expect("the lock is listed")]))
}

#[test]
fn arguments_that_libdlm_rejects_are_rejected() {
    run("arguments");
}

#[test]
fn pthread_cancel_ends_a_waiting_call_and_leaves_the_handle_usable() {
    run("cancel");
}

#[test]
fn lock_resource_starts_a_thread_like_any_other_of_the_program() {
    run("thread");
}

#[test]
fn dispatch_accepts_a_duplicated_descriptor() {
    run("duplicate");
}

#[test]
fn two_hosts_share_a_counter() {
    run("counters");
}

#[test]
fn group_keeps_its_locks_until_its_last_handle_is_closed() {
    run("groups");
}

#[test]
fn deadlock_between_processes_that_opted_in_denies_one_request() {
    run("deadlock");
}

#[test]
fn process_that_opted_in_cannot_wait_for_its_own_lock() {
    run("self_deadlock");
}

#[test]
fn open_fails_when_the_agent_has_no_descriptors_left() {
    let server = Daemon::start_with_lease("15s");
    let host = host(&server);
    let few = Rlimit {
        current: Some(64),
        maximum: Some(64),
    };
    prlimit(Some(Pid::from_child(&host.child)), Resource::Nofile, few)
        .expect("the limit is lowered");
    run_on("exhaustion", &host, &host);
}

#[test]
fn adopted_lock_shows_its_new_owner() {
    let server = Daemon::start_with_lease("15s");
    let host = host(&server);
    drop(Program::holding(&host, PERSISTENT));
    let mut adopter = Program::join(&host);
    wait_until("the lock is adopted", || {
        adopter.lock(0, ORPHAN, Mode::Ex) == "granted"
    });
    let label = format!("process {} ", adopter.0.child.id());
    wait_until("the new owner is shown", || why(&server).contains(&label));
}

#[test]
fn queued_conversion_is_shown_as_a_conversion() {
    let server = Daemon::start_with_lease("15s");
    let (one, other) = (host(&server), host(&server));
    let mut programs = [&one, &other].map(Program::join);
    for program in &mut programs {
        assert_eq!(program.lock(0, WAIT, Mode::Pr), "granted");
    }
    assert_eq!(programs[0].lock(0, CONVERT, Mode::Ex), "pending");
    wait_until("the conversion is shown", || {
        why(&server).contains("waits to convert")
    });
}

#[test]
fn lost_lockspace_is_neither_listed_nor_in_the_files() {
    let server = Daemon::start_with_lease("15s");
    let host = host(&server);
    let _program = Program::join(&host);
    let files = host
        .runtime_dir
        .path()
        .join("rm/dlm.config/dlm/cluster/spaces/default");
    assert!(files.exists());
    server.run(&[
        "release", "--force", "--now", "--type", "dlm", "--reason", "test", "default/",
    ]);
    wait_until("the files are removed", || !files.exists());
    assert!(objects(&rmctl_dlm(&host, &["ls"])).is_empty());
}

#[test]
fn pending_calls_complete_when_the_agent_dies() {
    run_interruption("killed");
}

#[test]
fn closing_a_handle_sets_the_status_of_a_waiting_call() {
    run_interruption("closed");
}

#[test]
fn timeout_of_zero_expires() {
    run_interruption("zero");
}

#[test]
fn pthread_cancel_ends_calls_that_the_agent_has_not_answered() {
    run_interruption("stopped");
}
