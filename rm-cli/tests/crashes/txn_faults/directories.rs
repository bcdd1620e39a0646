//! Tests of data directories that are swapped, blank, copied, outdated or damaged.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output};

use rm_test_support::cli::{THROWAWAY, objects, rmctl, rmd_at};
use rm_test_support::process::{Running, code, finish, stderr, stdout};
use rm_test_support::wait::wait_until;
use rustix::process::Signal;

use super::{Servers, in_state};

/// Helpers for maintenance commands.
impl Servers {
    /// Runs an arbitrary `rmctl` command against server 0.
    pub(super) fn run(&self, args: &[&str]) -> Output {
        let mut command = rmctl(&["--json", "--endpoints", &self.address(0)]);
        command.args(args);
        finish(command)
    }

    /// Stops a server cleanly.
    pub(super) fn stop(&mut self, node: usize) {
        let mut server = self.all[node].take().expect("the server is running");
        server.signal(Signal::TERM);
        server.end();
    }

    /// Runs `txn put` at server 0, and returns the version and the ID of the transaction.
    pub(super) fn put(&self, args: &[&str]) -> (u64, String) {
        let output = self.txn(0, &[&["put", "-w", "60"], args].concat());
        assert_eq!(code(&output), Some(0), "{}", stderr(&output));
        let line = &objects(&output)[0];
        let id = line["id"].as_str().expect("an ID").to_owned();
        (line["version"].as_u64().expect("a version"), id)
    }

    pub(super) fn until_idle(&self) {
        self.until_listed(|lines| lines.is_empty().then_some(()));
    }

    /// Returns the failures that `doctor` reports for the `objects` check.
    fn failed_checks(&self, node: usize) -> String {
        let output = self.run(&["doctor", "--watch", "0", "--endpoints", &self.address(node)]);
        let lines = objects(&output).into_iter();
        let failed = lines.filter(|line| line["check"] == "objects" && line["level"] == "fail");
        failed.map(|line| line["text"].to_string()).collect()
    }
}

/// Asserts that a command exited with the code `exit`, and that its error message contains `text`.
#[track_caller]
pub(super) fn assert_fails(output: &Output, exit: i32, text: &str) {
    let error = stderr(output);
    assert_eq!(code(output), Some(exit), "{error}");
    assert!(error.contains(text), "{error}");
}

pub(super) fn mode(path: &Path) -> u32 {
    fs::metadata(path)
        .expect("the file exists")
        .permissions()
        .mode()
        & 0o777
}

fn copy_dir(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.expect("cp runs").success());
}

/// Starts two servers, commits a transaction that involves both, and restarts `n1` with an empty
/// data directory.
fn with_blank_directory() -> (Servers, String) {
    let mut servers = Servers::start(2);
    let (version, id) = servers.put(&["n1:owner=ann", "n0:claim=ann"]);
    assert_eq!(version, 1);
    servers.until_idle();
    servers.stop(1);
    fs::rename(servers.data(1), servers.dir.path().join("unmounted")).expect("moved");
    servers.start_again(1);
    (servers, id)
}

#[test]
fn a_directory_of_another_server_is_refused_until_its_objects_are_renamed() {
    let mut servers = Servers::start(2);
    servers.put(&["n0:a=1"]);
    servers.all = vec![None, None];
    fs::remove_dir_all(servers.data(1)).expect("removed");
    fs::rename(servers.data(0), servers.data(1)).expect("moved");
    assert_fails(&finish(servers.command(1)), 73, "belong to the server 'n0'");

    let dir = servers.data(1).display().to_string();
    let renamed = servers.run(&["objects", "rename", "n0", "n1", "--data-dir", &dir]);
    assert_eq!(code(&renamed), Some(0), "{}", stderr(&renamed));
    servers.start_again(1);
    assert_eq!(objects(&servers.txn(1, &["get", "n1:a"]))[0]["value"], "1");
}

#[test]
fn a_server_without_a_name_follows_its_host_name() {
    let dir = tempfile::tempdir().expect("a directory");
    let rmd = rmd_at("127.0.0.1:0", dir.path());
    let on_host = |name: &str| {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--uts", "sh", "-c"]);
        command.args(["hostname \"$0\" && exec \"$@\"", name]);
        command
    };
    if !(on_host("probe").arg("true").output()).is_ok_and(|it| it.status.success()) {
        return eprintln!("skipped: this user cannot create a namespace");
    }
    for name in ["first", "second"] {
        let mut command = on_host(name);
        command
            .arg(rmd.get_program())
            .args(rmd.get_args())
            .envs([THROWAWAY])
            .arg("--objects");
        let server = Running::start(command);
        let ready = server.lines.next();
        let has_started = ready.is_some_and(|line| line.contains(name));
        assert!(has_started, "{:?}", server.errors.next());
    }
}

#[test]
fn a_blank_directory_serves_no_objects_until_it_is_accepted() {
    let (servers, id) = with_blank_directory();
    let create = ["n1:owner=ben", "--if", "n1:owner@0"];
    for args in [
        &[&["put"], &create[..]].concat()[..],
        &["put", "n0:claim=ben", "n1:owner=ben"],
        &["get", "n1:owner"],
    ] {
        assert_fails(&servers.txn(0, args), 75, "rmctl objects accept n1");
    }
    assert!(servers.failed_checks(1).contains("suspended"));

    assert_eq!(code(&servers.run(&["objects", "accept", "n1"])), Some(0));
    assert!(servers.put(&create).0 > 1, "a version repeats");
    servers.put(&["n0:claim=ben", "n1:owner=ben"]);
    let shown = servers.txn(0, &["show", &id, "--at", "n1"]);
    assert_eq!(code(&shown), Some(114), "{}", stdout(&shown));
    assert_eq!(servers.failed_checks(1), "");
}

#[test]
fn the_original_directory_works_again_after_a_start_on_a_blank_one() {
    let (mut servers, _) = with_blank_directory();
    assert_fails(&servers.txn(0, &["get", "n1:owner"]), 75, "suspended");
    servers.all[1] = None;
    fs::remove_dir_all(servers.data(1)).expect("removed");
    fs::rename(servers.dir.path().join("unmounted"), servers.data(1)).expect("moved");
    servers.start_again(1);
    let (version, _) = servers.put(&["n0:claim=ben", "n1:owner=ben", "--if", "n1:owner@1"]);
    assert_eq!(version, 2);
}

#[test]
fn a_new_database_does_not_deny_an_earlier_transaction() {
    let mut servers = Servers::absent(2);
    servers.start_again(0);
    let (_, id) = servers.put(&["n0:a=1"]);
    servers.all[0] = None;
    fs::remove_dir_all(servers.data(0)).expect("removed");
    servers.start_again(0);
    let shown = servers.txn(0, &["show", &id, "--at", "n0"]);
    assert_eq!(code(&shown), Some(114), "{}", stdout(&shown));
}

#[test]
fn an_older_database_in_the_same_directory_is_suspended() {
    let mut servers = Servers::absent(2);
    let database = servers.data(0).join("objects.db");
    let mut copies = Vec::new();
    for change in ["n0:a=1", "n0:a=2"] {
        servers.start_again(0);
        servers.put(&[change]);
        servers.stop(0);
        copies.push(fs::read(&database).expect("read"));
    }
    fs::write(&database, &copies[0]).expect("written");
    servers.start_again(0);
    assert_fails(&servers.txn(0, &["put", "n0:a=3"]), 75, "a newer state");
}

#[test]
fn a_peer_recognizes_an_outdated_copy_of_a_whole_directory() {
    let mut servers = Servers::start(2);
    let copy = servers.dir.path().join("copy");
    servers.put(&["n1:b=1", "n0:a=1"]);
    servers.until_idle();
    copy_dir(&servers.data(1), &copy);
    servers.put(&["n1:b=2", "n0:a=2"]);
    servers.until_idle();
    servers.all[1] = None;
    fs::remove_dir_all(servers.data(1)).expect("removed");
    fs::rename(copy, servers.data(1)).expect("moved");
    servers.start_again(1);
    let both = servers.txn(0, &["put", "-w", "60", "n0:a=3", "n1:b=3"]);
    assert_fails(&both, 75, "'n0' remembers a newer state");
}

/// Kills `n1`, and replaces its directory with a copy that lacks the last transaction, in which
/// `n1` was a participant.
fn with_outdated_participant() -> Servers {
    let mut servers = Servers::start(2);
    let copy = servers.dir.path().join("copy");
    servers.put(&["n0:a=1", "n1:b=1"]);
    servers.until_idle();
    copy_dir(&servers.data(1), &copy);
    servers.put(&["n0:a=2", "n1:b=2"]);
    servers.until_idle();
    servers.all[1] = None;
    fs::remove_dir_all(servers.data(1)).expect("removed");
    fs::rename(copy, servers.data(1)).expect("moved");
    servers
}

#[test]
fn a_participant_that_lacks_one_transaction_is_suspended() {
    let mut servers = with_outdated_participant();
    servers.start_again(1);
    let both = servers.txn(0, &["put", "-w", "60", "n0:a=3", "n1:b=3"]);
    assert_fails(&both, 75, "'n0' remembers a newer state");
}

#[test]
fn an_outdated_copy_is_suspended_although_it_restarted_without_its_peer() {
    let mut servers = with_outdated_participant();
    servers.running(0).signal(Signal::STOP);
    servers.start_again(1);
    servers.all[1] = None;
    servers.start_again(1);
    servers.running(0).signal(Signal::CONT);
    wait_until("the server is suspended", || {
        servers.failed_checks(1).contains("suspended")
    });
}

#[test]
fn a_directory_that_was_moved_with_a_prepared_part_is_not_suspended() {
    let mut servers = Servers::start(3);
    let (_client, _) = servers.leave_in_doubt();
    servers.until_listed(|lines| {
        let is_last = |line: &serde_json::Value| line["waits_for"] == serde_json::json!(["n2"]);
        lines.iter().any(is_last).then_some(())
    });
    servers.all[1] = None;
    servers.running(2).signal(Signal::CONT);
    servers.until_listed(|lines| in_state(lines, "committed", "n0"));
    let original = servers.dir.path().join("original");
    fs::rename(servers.data(1), &original).expect("moved");
    copy_dir(&original, &servers.data(1));
    servers.start_again(1);
    servers.until_idle();
    servers.all[1] = None;
    servers.start_again(1);
    servers.put(&["n0:a=3", "n1:b=3"]);
}

#[test]
fn a_copy_of_a_directory_repeats_no_version_of_the_original() {
    let mut servers = Servers::absent(2);
    let copy = servers.dir.path().join("copy");
    servers.start_again(0);
    servers.put(&["n0:a=1"]);
    copy_dir(&servers.data(0), &copy);
    let (lost, _) = servers.put(&["n0:a=2"]);
    servers.all[0] = None;
    fs::remove_dir_all(servers.data(0)).expect("removed");
    fs::rename(copy, servers.data(0)).expect("moved");
    servers.start_again(0);
    assert!(servers.put(&["n0:a=3"]).0 > lost);
}

#[test]
fn a_database_without_its_log_is_refused_even_after_checkpoints() {
    let mut servers = Servers::absent(2);
    servers.start_again(0);
    let large = servers.dir.path().join("large");
    fs::write(&large, vec![1; 250_000]).expect("written");
    for round in 0..12 {
        let [a, b] = ["a", "b"].map(|key| format!("n0:{key}{round}={}", large.display()));
        servers.put(&["--file", &a, "--file", &b]);
    }
    servers.put(&["n0:last=1"]);
    servers.all[0] = None;
    let size = |name| {
        fs::metadata(servers.data(0).join(name))
            .expect("the file exists")
            .len()
    };
    assert!(size("objects.db") > 3 << 20 && size("objects.db-wal") <= 4 << 20);
    fs::remove_file(servers.data(0).join("objects.db-wal")).expect("removed");
    for _ in 0..2 {
        assert_fails(&finish(servers.command(0)), 73, "objects.db-wal is missing");
    }
}

#[test]
fn no_commit_is_lost_when_the_log_of_a_running_server_is_deleted() {
    let mut servers = Servers::absent(2);
    servers.start_again(0);
    servers.put(&["n0:before=1"]);
    fs::remove_file(servers.data(0).join("objects.db-wal")).expect("removed");
    servers.until_done(0, &["put", "n0:after=1"]);
    servers.all[0] = None;
    servers.start_again(0);
    let one = Some("1".to_owned());
    assert_eq!(
        servers.values(&["n0:before", "n0:after"]),
        [one.clone(), one]
    );
}

#[test]
fn doctor_reports_a_deleted_database_before_any_write_fails() {
    let mut servers = Servers::absent(2);
    servers.start_again(0);
    fs::remove_file(servers.data(0).join("objects.db")).expect("removed");
    assert!(servers.failed_checks(0).contains("objects.db is gone"));
}

#[test]
fn a_new_directory_and_all_of_its_files_are_private() {
    let mut servers = Servers::absent(2);
    let rmd = servers.command(0);
    let mut command = Command::new("sh");
    command.args(["-c", "umask 0; exec \"$@\"", "sh"]);
    command
        .arg(rmd.get_program())
        .args(rmd.get_args())
        .envs([THROWAWAY]);
    servers.start_by(0, command);
    assert_eq!(code(&servers.run(&["lock", "a", "--", "true"])), Some(0));
    servers.all[0] = None;
    assert_eq!(mode(&servers.data(0)), 0o700);
    for file in fs::read_dir(servers.data(0)).expect("listed") {
        let path = file.expect("listed").path();
        assert_eq!(mode(&path), 0o600, "{}", path.display());
    }
}

/// Commit 878391e3 wrote these databases. `n1` has prepared a transaction that `n0` never decided.
#[test]
fn databases_of_the_previous_release_open_intact_and_become_private() {
    let mut servers = Servers::absent(3);
    let databases = [
        &include_bytes!("878391e3/n0.db")[..],
        &include_bytes!("878391e3/n1.db")[..],
    ];
    for (node, bytes) in databases.into_iter().enumerate() {
        let path = servers.data(node).join("objects.db");
        fs::create_dir(servers.data(node)).expect("created");
        fs::write(&path, bytes).expect("written");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).expect("changed");
    }
    servers.start_again(1);
    let pending = objects(&servers.txn(1, &["ls"]));
    assert!(
        in_state(&pending, "prepared", "n1").is_some(),
        "{pending:?}"
    );
    assert_eq!(mode(&servers.data(1).join("objects.db")), 0o600);
    servers.start_again(0);
    let values = servers.values(&["n0:a", "n1:b", "n1:fenced"]);
    assert_eq!(values, vec![Some("1".to_owned()); 3]);
    let (version, _) = servers.put(&["n0:a=3", "n1:b=3", "--if", "n1:b@1"]);
    assert_eq!(version, 3);
    // `n0` reads the ID of `n2`'s former database from a table that the previous release wrote.
    servers.start_again(2);
    assert_fails(&servers.txn(0, &["get", "n2:c"]), 75, "suspended");
}

#[test]
fn forgotten_server_stays_forgotten_after_a_restart() {
    let mut servers = Servers::start(2);
    servers.put(&["n0:a=1", "n1:b=1"]);
    servers.until_idle();
    assert_fails(&servers.run(&["objects", "forget", "n1"]), 1, "is running");
    servers.stop(1);
    assert_eq!(code(&servers.txn(0, &["ls"])), Some(75));
    wait_until("n1 is forgotten", || {
        code(&servers.run(&["objects", "forget", "n1"])) == Some(0)
    });
    assert_eq!(code(&servers.txn(0, &["ls"])), Some(0));
    servers.stop(0);
    let mut alone = rmd_at(&servers.address(0), &servers.data(0));
    alone.args(["--name", "n0", "--objects"]);
    servers.start_by(0, alone);
    assert_eq!(code(&servers.txn(0, &["ls"])), Some(0));
}

#[test]
fn a_drain_names_the_objects_that_become_unreachable() {
    let mut servers = Servers::absent(2);
    servers.start_again(0);
    servers.put(&["n0:a=1", "n0:b=1"]);
    let event = &objects(&servers.run(&["drain", "n0"]))[0];
    assert_eq!(event["event"], "objects_unreachable");
    assert_eq!(event["objects"], 2);
    assert_eq!(event["names"], serde_json::json!(["n0:a", "n0:b"]));
}

#[cfg(feature = "http")]
#[test]
fn metric_reports_age_of_oldest_pending_transaction() {
    use rm_test_support::cli::http::{daemon, get};
    let nowhere = tempfile::tempdir().expect("a directory");
    let servers = format!("n1=unix:{}/n1.sock", nowhere.path().display());
    let (server, page) = daemon(&["--name", "n0", "--objects", "--object-servers", &servers]);
    let is_zero = || (get(&page, "/metrics").body).contains("rm_txn_oldest_pending_seconds 0\n");
    assert!(is_zero());
    let _client = Running::start(server.rmctl(&["txn", "put", "-w", "60", "n0:a=1", "n1:b=1"]));
    wait_until("the age is reported", || !is_zero());
}
