//! A program does not keep running after it has lost a lock.

#![allow(clippy::print_stderr, reason = "a test that is skipped says so")]

use std::os::unix::process::ExitStatusExt as _;

use rm_dlm::Mode;
use rustix::process::{Signal, geteuid};

use crate::host;
use crate::program::{self, PERSISTENT, Program, WAIT, eventually};
use crate::support::agent::Agent;
use crate::support::{Daemon, code, objects, stderr};

fn short_lease() -> Daemon {
    program::prepare();
    Daemon::start_with_lease("2s")
}

#[track_caller]
fn assert_killed(mut program: Program) {
    let ended = program.0.end();
    assert_eq!(ended.signal(), Some(Signal::KILL.as_raw()), "{ended}");
}

/// Starts an agent that runs as root without capabilities, as under a restrictive systemd unit.
fn agent_without_capabilities(server: &Daemon, flags: &[&str]) -> Option<Agent> {
    if !geteuid().is_root() {
        eprintln!("skipped: only root can run a program as another user");
        return None;
    }
    let wrapper = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"];
    Some(Agent::wrapped(&wrapper, server, "2s", flags))
}

fn revoke_disk(server: &Daemon) {
    let listed = objects(&server.run(&["--json", "ls", "default/"]));
    let mut names = listed.iter().filter_map(|lock| lock["name"].as_str());
    let name = names.find(|name| name.ends_with("/disk")).expect("listed");
    let output = server.run(&["release", "--force", "--type=dlm", "--reason=test", name]);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
}

#[test]
fn a_program_that_ignores_sigterm_is_killed_while_the_server_is_unresponsive() {
    let server = short_lease();
    let host = Agent::with(&server, "2s", &["--dlm"]);
    let mut program = Program::holding(&host, 0);
    program.ok("ignore-sigterm");
    server.signal(Signal::STOP);
    assert_killed(program);
}

#[test]
fn a_forked_child_that_uses_the_handle_is_ended_too() {
    let server = short_lease();
    let host = Agent::with(&server, "2s", &["--dlm"]);
    let mut daemon = Program::join(&host);
    daemon.ok("daemonize");
    assert_eq!(daemon.lock(0, WAIT, Mode::Ex), "granted");
    server.signal(Signal::STOP);
    assert_eq!(daemon.0.lines.next(), None, "its output ends when it exits");
}

#[test]
fn a_program_is_killed_when_one_of_its_locks_is_revoked() {
    let server = Daemon::start();
    let host = host(&server);
    let program = Program::holding(&host, 0);
    revoke_disk(&server);
    assert_killed(program);
}

#[test]
fn the_on_lost_command_runs_when_an_orphaned_lock_is_revoked() {
    let server = Daemon::start();
    let dir = tempfile::tempdir().expect("a directory");
    let reset = dir.path().join("reset");
    let command = format!("touch {}", reset.display());
    let host = Agent::with(&server, "15s", &["--dlm", "--dlm-on-lost", &command]);
    drop(Program::holding(&host, PERSISTENT));
    revoke_disk(&server);
    eventually("the command runs", || reset.exists());
}

#[test]
fn an_agent_without_cap_kill_still_kills_a_program_of_another_user() {
    let server = short_lease();
    let Some(host) = agent_without_capabilities(&server, &["--dlm"]) else {
        return;
    };
    let mut program = Program::join(&host);
    program.ok("change-user");
    assert_eq!(program.lock(0, WAIT, Mode::Ex), "granted");
    server.signal(Signal::STOP);
    assert_killed(program);
}

#[test]
fn an_agent_refuses_locks_to_a_program_that_it_has_no_way_to_kill() {
    let server = short_lease();
    let Some(host) = agent_without_capabilities(&server, &["--dlm"]) else {
        return;
    };
    let mut program = Program::join(&host);
    program.ok("change-user");
    // Without a free descriptor, the library cannot create a kill switch.
    program.ok("no-more-files");
    let refused = program.lock(0, 0, Mode::Ex);
    assert!(refused.starts_with("error"), "{refused}");
}
