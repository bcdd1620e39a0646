//! Tests of `rmctl backup` and `rmctl restore`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use rm_test_support::cli::schema::{check, schemas};
use rm_test_support::cli::{RMCTL, objects, rmctl};
use rm_test_support::net::connect;
use rm_test_support::process::{TIMEOUT, code, stderr, stdout, strace};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::directories::{assert_fails, mode};
use super::{Servers, in_state};

fn text(path: &Path) -> &str {
    path.to_str().expect("a path in UTF-8")
}

/// Returns the first output line of a successful command, after checking it against the command's
/// schema.
#[track_caller]
fn line_of(command: &str, output: &Output) -> Value {
    assert_eq!(code(output), Some(0), "{}", stderr(output));
    let line = objects(output).swap_remove(0);
    check(command, &schemas(command), &line);
    line
}

/// Helpers for backups.
impl Servers {
    fn back_up(&self, name: &str, flags: &[&str]) -> PathBuf {
        let file = self.dir.path().join(name);
        let output = self.run(&[&["backup", text(&file)], flags].concat());
        line_of("backup", &output);
        file
    }

    fn restore(&self, file: &Path, node: usize) -> Output {
        let (name, dir) = (format!("n{node}"), self.data(node));
        self.run(&[
            "restore",
            text(file),
            "--name",
            &name,
            "--data-dir",
            text(&dir),
            "--force",
        ])
    }

    /// Kills all servers, then restores and starts the first `count` of them. Returns the restore
    /// reports.
    fn restore_all(&mut self, file: &Path, count: usize) -> Vec<Value> {
        self.all.fill_with(|| None);
        let reports = (0..count).map(|node| line_of("restore", &self.restore(file, node)));
        let reports = reports.collect();
        (0..count).for_each(|node| self.start_again(node));
        reports
    }
}

#[test]
fn backups_of_busy_servers_contain_only_whole_transactions() {
    const WRITERS: usize = 8;
    let mut servers = Servers::start(2);
    let pairs = (0..WRITERS).map(|writer| [0, 1].map(|node| format!("n{node}:{writer}")));
    let pairs: Vec<_> = pairs.collect();
    let runtime = Runtime::new().expect("a runtime");
    let client = runtime.block_on(connect(&servers.address(0), "client"));
    for (writer, pair) in pairs.iter().enumerate() {
        let client = client.clone();
        let [a, b] = [writer, writer + 1].map(|it| client.object(&pair[it % 2]).expect("a name"));
        let write = move |round: u64| {
            let both = client.transaction().timeout(TIMEOUT);
            both.put(&a, round.to_string()).put(&b, round.to_string())
        };
        runtime.block_on(write(0).into_future()).expect("committed");
        runtime.spawn(async move {
            for round in 1.. {
                write(round).await.expect("a backup fails no transaction");
            }
        });
    }
    let files = ["a", "b", "c"].map(|name| servers.back_up(name, &[]));
    drop(runtime);

    let names: Vec<_> = pairs.iter().flatten().map(String::as_str).collect();
    let mut states = Vec::new();
    for file in files {
        servers.restore_all(&file, 2);
        let values = servers.values(&names);
        let is_whole = |pair: &[Option<String>]| pair[0].is_some() && pair[0] == pair[1];
        assert!(values.chunks(2).all(is_whole), "{values:?}");
        states.push(values);
    }
    assert_ne!(states[0], states[2], "the servers were not busy");
}

#[test]
fn a_restore_completes_a_transaction_that_only_its_coordinator_had_committed() {
    let mut servers = Servers::start(3);
    let (_client, _) = servers.leave_in_doubt();
    // `n0` commits while `n1` is down. `n1` then restarts, but the two servers have wrong addresses
    // for each other and cannot communicate.
    servers.until_listed(|lines| {
        let mut lines = lines.iter();
        lines
            .any(|line| line["waits_for"] == json!(["n2"]))
            .then_some(())
    });
    servers.all[1] = None;
    servers.running(2).signal(Signal::CONT);
    servers.until_listed(|lines| in_state(lines, "committed", "n0"));
    let elsewhere = format!("unix:{}/elsewhere.sock", servers.dir.path().display());
    let mut command = rm_test_support::cli::rmd_at(&elsewhere, &servers.data(1));
    let nowhere = format!("{elsewhere}.none");
    command.args([
        "--name",
        "n1",
        "--objects",
        "--object-servers",
        &format!("n0={nowhere},n2={nowhere}"),
    ]);
    servers.start_by(1, command);
    let file = servers.dir.path().join("backup");
    let endpoints = [servers.address(0), elsewhere, servers.address(2)].join(",");
    let backup = rmctl(&["--json", "--endpoints", &endpoints, "backup", text(&file)]);
    line_of("backup", &rm_test_support::process::finish(backup));

    assert_eq!(servers.restore_all(&file, 3)[1]["committed"], 1);
    let values = servers.values(&["n0:a", "n1:b", "n2:c"]);
    assert_eq!(values, vec![Some("2".to_owned()); 3]);
}

#[test]
fn a_server_that_is_restored_alone_reports_its_loss_and_repeats_no_version() {
    let mut servers = Servers::start(2);
    servers.put(&["n0:a=1", "n1:b=1", "n0:same=1"]);
    let file = servers.back_up("backup", &[]);
    assert_eq!(mode(&file), 0o600);
    let (lost, id) = servers.put(&["n0:a=2", "n1:b=2"]);
    servers.until_idle();
    assert_fails(&servers.restore(&file, 0), 73, "in use by another server");

    servers.all[0] = None;
    let report = line_of("restore", &servers.restore(&file, 0));
    assert_eq!(report["lost_objects"], json!(["n0:a"]));
    assert_eq!(report["other_servers"], json!(["n1"]));
    servers.start_again(0);
    let expected = [Some("1".into()), Some("2".into())];
    assert_eq!(servers.values(&["n0:a", "n1:b"]), expected);
    assert!(servers.put(&["n0:a=3"]).0 > lost);
    servers.put(&["n0:a=4", "n1:b=4"]);
    let shown = servers.txn(0, &["show", &id, "--at", "n0"]);
    assert_eq!(code(&shown), Some(114), "{}", stdout(&shown));
    let status = line_of("objects status", &servers.run(&["objects", "status"]));
    assert_eq!(status["objects"], 2);
}

#[test]
fn a_truncated_or_damaged_backup_changes_nothing() {
    let mut servers = Servers::absent(2);
    servers.start_again(0);
    servers.put(&["n0:a=precious"]);
    let file = servers.back_up("backup", &["--servers", "n0"]);
    servers.put(&["n0:a=newer"]);
    servers.all[0] = None;
    let whole = fs::read(&file).expect("read");
    let mut flipped = whole.clone();
    flipped[whole
        .windows(8)
        .position(|it| it == b"precious")
        .expect("the value is in the backup")] ^= 1;
    for bytes in [
        &whole[..whole.len() - 20],
        &whole[..whole.len() / 2],
        &flipped,
    ] {
        fs::write(&file, bytes).expect("written");
        assert_fails(&servers.restore(&file, 0), 64, "incomplete or damaged");
    }
    servers.start_again(0);
    assert_eq!(servers.values(&["n0:a"]), [Some("newer".into())]);
}

#[test]
fn a_restore_refuses_the_directory_of_another_server() {
    let mut servers = Servers::start(2);
    servers.put(&["n0:a=1", "n1:b=1"]);
    let file = servers.back_up("backup", &[]);
    // A crash leaves a write-ahead log behind, whereas a clean stop does not.
    for stop in [
        |it: &mut Servers| it.all[1] = None,
        |it: &mut Servers| it.stop(1),
    ] {
        stop(&mut servers);
        let dir = servers.data(1);
        let flags = ["--name", "n0", "--force", "--data-dir", text(&dir)];
        let output = servers.run(&[&["restore", text(&file)], &flags[..]].concat());
        assert_fails(&output, 73, "belong to the server 'n1'");
        servers.start_again(1);
    }
    assert_eq!(servers.values(&["n1:b"]), [Some("1".into())]);
}

#[test]
fn an_interrupted_restore_keeps_the_previous_database_with_its_log() {
    let Some(mut command) = strace("/^rename", "error=EIO:when=2") else {
        return;
    };
    let mut servers = Servers::absent(2);
    servers.start_again(0);
    let file = servers.back_up("backup", &["--servers", "n0"]);
    servers.put(&["n0:a=newer"]);
    servers.all[0] = None;
    let dir = servers.data(0);
    command.args([
        RMCTL.as_str(),
        "restore",
        text(&file),
        "--name",
        "n0",
        "--force",
    ]);
    command.args(["--data-dir", text(&dir)]);
    let output = rm_test_support::process::finish(command);
    assert_fails(&output, 73, "the previous database is now in");
    servers.start_again(0);
    servers.all[0] = None;

    let entries = fs::read_dir(&dir).expect("listed");
    let mut copies = entries.map(|entry| entry.expect("listed").path().join("objects.db"));
    let previous = copies
        .find(|path| path.exists())
        .expect("the previous database was kept");
    servers.restore_all(&previous, 1);
    assert_eq!(servers.values(&["n0:a"]), [Some("newer".into())]);
}

#[test]
fn a_copy_of_a_database_file_can_be_restored() {
    let mut servers = Servers::absent(2);
    let copy = servers.dir.path().join("copy.db");
    fs::write(&copy, include_bytes!("878391e3/n0.db")).expect("written");
    line_of("restore", &servers.restore(&copy, 0));
    servers.start_again(0);
    assert!(servers.put(&["n0:a=2", "--if", "n0:a@1"]).0 > 2);
}

#[test]
fn a_backup_that_misses_a_server_leaves_no_file() {
    let mut servers = Servers::absent(2);
    servers.start_again(0);
    let dir = tempfile::tempdir().expect("a directory");
    let output = servers.run(&["backup", text(&dir.path().join("backup"))]);
    assert_fails(&output, 75, "--servers");
    assert_eq!(fs::read_dir(dir.path()).expect("listed").count(), 0);
}

#[test]
fn a_backup_does_not_bypass_a_deny_rule() {
    let mut servers = Servers::absent(2);
    servers.start_again(0);
    servers.put(&["n0:open=1", "n0:secret/a=1"]);
    servers.stop(0);
    let who = format!(
        "who = [\"unix:uid={}\"]",
        rustix::process::getuid().as_raw()
    );
    let rules = servers.dir.path().join("rules.toml");
    let allow = format!("[[allow]]\n{who}\nwhat = [\"read\", \"inspect\", \"operate\"]\n");
    let deny = format!("[[deny]]\n{who}\nwhat = [\"read\"]\nnames = [\"n0:secret/\"]\n");
    fs::write(&rules, allow + &deny).expect("written");
    let mut command = servers.command(0);
    command.arg("--rules").arg(rules);
    servers.start_by(0, command);
    let file = servers.dir.path().join("backup");
    let output = servers.run(&["backup", "--servers", "n0", text(&file)]);
    assert_fails(&output, 77, "the right to read every object");
    assert!(!file.exists());
}
