//! Tests of object servers when a disk is full or lost, or a peer is down: the errors that clients
//! receive, and how the servers recover.

mod backups;
mod directories;
#[cfg(target_os = "linux")]
mod failing_disk;

use std::fs::File;
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::thread;
use std::time::{Duration, Instant};

use rm_net::objects::TransactionOutcome;
use rm_test_support::cli::{THROWAWAY, objects, rmctl, rmd_at};
use rm_test_support::net::connect;
use rm_test_support::process::{Running, TIMEOUT, code, finish, pid, stderr, stdout};
use rm_test_support::wait::wait_until;
use rustix::process::{Resource, Rlimit, Signal, getrlimit, prlimit};
use serde_json::Value;
use tempfile::TempDir;
use tokio::runtime::Runtime;

/// A size too large to fit into the space that existing files have already allocated on a full
/// disk.
const LARGE: usize = 100_000;

/// A group of object servers named `n0`, `n1` and so on, configured as each other's peers.
struct Servers {
    dir: TempDir,
    all: Vec<Option<Running>>,
}

impl Servers {
    fn start(count: usize) -> Self {
        let mut servers = Self::absent(count);
        for node in 0..count {
            let command = servers.command(node);
            servers.start_by(node, command);
        }
        servers
    }

    /// Creates the group without starting any server.
    fn absent(count: usize) -> Self {
        Self {
            dir: tempfile::tempdir().expect("a directory"),
            all: (0..count).map(|_| None).collect(),
        }
    }

    fn address(&self, node: usize) -> String {
        format!(
            "unix:{}",
            self.dir.path().join(format!("n{node}.sock")).display()
        )
    }

    fn data(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("n{node}"))
    }

    fn command(&self, node: usize) -> Command {
        let mut command = rmd_at(&self.address(node), &self.data(node));
        let others = (0..self.all.len()).filter(|other| *other != node);
        let others = others.map(|other| format!("n{other}={}", self.address(other)));
        command.args(["--name", &format!("n{node}"), "--objects"]);
        command.args(["--object-servers", &others.collect::<Vec<_>>().join(",")]);
        command
    }

    fn start_by(&mut self, node: usize, command: Command) {
        let server = Running::start(command);
        assert!(server.lines.next().is_some(), "{:?}", server.errors.next());
        self.all[node] = Some(server);
    }

    fn start_again(&mut self, node: usize) {
        let command = self.command(node);
        self.start_by(node, command);
    }

    fn running(&self, node: usize) -> &Running {
        self.all[node].as_ref().expect("the server is running")
    }

    fn rmctl(&self, node: usize, args: &[&str]) -> Command {
        let mut command = rmctl(&["--json", "--endpoints", &self.address(node), "txn"]);
        command.args(args);
        command
    }

    fn txn(&self, node: usize, args: &[&str]) -> Output {
        finish(self.rmctl(node, args))
    }

    /// Returns the values of the named objects, with `None` for those that do not exist.
    fn values(&self, names: &[&str]) -> Vec<Option<String>> {
        let output = self.txn(0, &[&["get"], names].concat());
        let lines = objects(&output);
        assert_eq!(lines.len(), names.len(), "{}", stderr(&output));
        let value = |line: &Value| line["value"].as_str().map(str::to_owned);
        lines.iter().map(value).collect()
    }

    /// Polls the list of pending transactions until `f` returns `Some`.
    fn until_listed<T>(&self, f: impl Fn(&[Value]) -> Option<T>) -> T {
        wait_until("the list is as expected", || {
            let output = self.txn(0, &["ls"]);
            f(&objects(&output)).ok_or(output)
        })
    }

    /// Leaves a transaction in doubt by pausing the third of three servers. The second server then
    /// waits for the first to decide the outcome. Returns the client process and the transaction
    /// ID.
    fn leave_in_doubt(&self) -> (Running, String) {
        self.until_done(0, &["put", "n0:a=1", "n1:b=1", "n2:c=1"]);
        self.running(2).signal(Signal::STOP);
        let change = ["put", "n0:a=2", "n1:b=2", "n2:c=2", "--timeout", "60s"];
        let client = Running::start(self.rmctl(0, &change));
        let id = self.until_listed(|lines| in_state(lines, "prepared", "n1"));
        (client, id)
    }

    /// Reruns a `txn` command until it succeeds.
    fn until_done(&self, node: usize, args: &[&str]) {
        wait_until("the command succeeds", || {
            let output = self.txn(node, args);
            output.status.success().then_some(()).ok_or(output)
        });
    }
}

/// Returns the ID of a transaction that is in `state` at `node`.
fn in_state(lines: &[Value], state: &str, node: &str) -> Option<String> {
    let mut lines = lines.iter();
    let line = lines.find(|line| line["state"] == state && line["node"] == node)?;
    line["id"].as_str().map(str::to_owned)
}

/// The method for simulating a full disk.
enum Disk {
    /// A small private file system, and a file that can use up its free space.
    Small { ballast: PathBuf },
    /// A file size limit. Used where mounting a file system is not permitted.
    Limited,
}

impl Disk {
    /// Starts a server on a disk that can be filled.
    fn start(servers: &mut Servers, node: usize) -> Self {
        let data = servers.data(node);
        std::fs::create_dir(&data).expect("made");
        let rmd = servers.command(node);
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c"]);
        command.arg("mount -t tmpfs -o size=4m tmpfs \"$0\" && exec \"$@\"");
        command
            .arg(&data)
            .arg(rmd.get_program())
            .args(rmd.get_args())
            .envs([THROWAWAY]);
        let may_mount = Command::new("unshare")
            .args([
                "--map-root-user",
                "--mount",
                "sh",
                "-c",
                "mount -t tmpfs tmpfs /tmp",
            ])
            .output();
        if !may_mount.is_ok_and(|output| output.status.success()) {
            // With SIGXFSZ ignored, a write beyond the limit returns an error instead.
            let mut command = Command::new("sh");
            command.args(["-c", "trap '' XFSZ; exec \"$@\"", "sh"]);
            command
                .arg(rmd.get_program())
                .args(rmd.get_args())
                .envs([THROWAWAY]);
            servers.start_by(node, command);
            return Self::Limited;
        }
        servers.start_by(node, command);
        let id = servers.running(node).child.id();
        let inside = data.strip_prefix("/").expect("absolute");
        let ballast = Path::new(&format!("/proc/{id}/root"))
            .join(inside)
            .join("ballast");
        Self::Small { ballast }
    }

    fn fill(&self, server: &Running) {
        match self {
            Self::Small { ballast } => {
                let mut file = File::create(ballast).expect("made");
                let written = loop {
                    if let Err(error) = file.write_all(&[0; 4_096]) {
                        break error;
                    }
                };
                assert_eq!(written.kind(), ErrorKind::StorageFull);
            }
            Self::Limited => limit(server, Some(0)),
        }
    }

    fn make_room(&self, server: &Running) {
        match self {
            Self::Small { ballast } => std::fs::remove_file(ballast).expect("removed"),
            Self::Limited => limit(server, getrlimit(Resource::Fsize).maximum),
        }
    }
}

/// Sets a server's file size limit.
fn limit(server: &Running, current: Option<u64>) {
    let maximum = getrlimit(Resource::Fsize).maximum;
    let limit = Rlimit { current, maximum };
    prlimit(Some(pid(&server.child)), Resource::Fsize, limit)
        .expect("the server is our child process");
}

#[test]
fn full_disk_rejects_large_writes_and_recovers_when_space_is_freed() {
    let mut servers = Servers::absent(2);
    servers.start_again(0);
    let disk = Disk::start(&mut servers, 1);
    let output = servers.txn(0, &["put", "n0:a=old", "n1:b=old"]);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
    disk.fill(servers.running(1));
    let large = format!("n1:b={}", "x".repeat(LARGE));
    // Run twice: first the server with the full disk coordinates the transaction, and then the
    // other server does.
    for node in ["n1", "n0"] {
        let small = "n0:a=new";
        let changes = if node == "n1" {
            [&*large, small]
        } else {
            [small, &*large]
        };
        let output = servers.txn(0, &[&["put"], &changes[..]].concat());
        assert_eq!(code(&output), Some(75), "{}", stderr(&output));
        let said = stderr(&output);
        assert!(said.contains("'n1' cannot write to its disk"), "{said}");
        let old = Some("old".to_owned());
        assert_eq!(servers.values(&["n0:a", "n1:b"]), [old.clone(), old]);
    }
    disk.make_room(servers.running(1));
    servers.until_done(0, &["put", "n0:a=new", &large]);
    assert_eq!(servers.values(&["n0:a"]), [Some("new".into())]);
}

#[test]
fn server_with_deleted_database_reports_old_outcomes_as_unknown() {
    let mut servers = Servers::start(3);
    let (_client, id) = servers.leave_in_doubt();
    servers.all[0] = None;
    for file in ["objects.db", "objects.db-wal", "objects.db-shm"] {
        let _ = std::fs::remove_file(servers.data(0).join(file));
    }
    servers.start_again(0);
    servers.running(2).signal(Signal::CONT);

    let output = servers.txn(0, &["show", &id]);
    assert_eq!(code(&output), Some(114), "{}", stdout(&output));
    assert_eq!(
        objects(&output)[0]["fate"],
        "unknown",
        "{}",
        stdout(&output)
    );
    let settle = ["settle", &id, "--reason", "its disk is lost"];
    let output = servers.txn(0, &settle);
    assert_eq!(code(&output), Some(1), "{}", stderr(&output));
    // The third server either has not received the transaction yet or, like `n1`, has prepared it.
    let start = Instant::now();
    while servers.until_listed(|lines| Some(in_state(lines, "prepared", "n1").is_some())) {
        let output = servers.txn(0, &[&settle[..], &["--force", "--abort"]].concat());
        assert!(start.elapsed() < TIMEOUT, "{}", stderr(&output));
    }
    assert_eq!(code(&servers.run(&["objects", "accept", "n0"])), Some(0));
    assert_eq!(servers.values(&["n0:a", "n1:b"]), [None, Some("1".into())]);
}

#[test]
fn objects_unblock_promptly_when_coordinator_returns_after_long_outage() {
    let mut servers = Servers::start(3);
    let _client = servers.leave_in_doubt();
    servers.all[0] = None;
    // After this sleep, the second server asks for the outcome only every eight seconds. The
    // interval eventually grows to thirty seconds.
    thread::sleep(Duration::from_secs(8));
    servers.start_again(0);
    let output = servers.txn(1, &["put", "n1:b=3", "--timeout", "5s"]);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
}

#[test]
fn transaction_waiting_for_a_server_is_listed_and_aborts_when_canceled() {
    // Start both servers first. A server whose database is newer than the transaction could not
    // confirm that the transaction never committed.
    let mut servers = Servers::start(2);
    servers.all[1] = None;
    let runtime = Runtime::new().expect("a runtime");
    let client = runtime.block_on(connect(&servers.address(0), "client"));
    let [a, b] = ["n0:a", "n1:b"].map(|name| client.object(name).expect("a name"));
    let change = client.transaction().put(&a, "1").put(&b, "1").label("x");
    let change = change.timeout(TIMEOUT);
    let id = change.id();
    let waiting = runtime.spawn(change.into_future());
    let line = servers.until_listed(|lines| lines.first().cloned());
    assert_eq!(line["id"], id.to_string());
    assert_eq!(line["state"], "collecting");
    assert_eq!(
        (&line["waits_for"][0], &line["label"]),
        (&"n1".into(), &"x".into())
    );
    let outcome = || runtime.block_on(client.outcome(id)).expect("answered");
    assert_eq!(outcome(), TransactionOutcome::Running);

    waiting.abort();
    servers.until_listed(|lines| lines.is_empty().then_some(()));
    servers.start_again(1);
    servers.until_done(0, &["put", "n0:c=1", "n1:d=1"]);
    assert_eq!(outcome(), TransactionOutcome::NotDone);
    assert_eq!(servers.values(&["n0:a", "n1:b"]), [None, None]);
}

#[test]
fn stopped_command_does_not_commit_later() {
    let servers = Servers::start(2);
    servers.until_done(0, &["put", "n0:a=1", "n1:b=1"]);
    servers.running(1).signal(Signal::STOP);
    let change = ["put", "n0:a=2", "n1:b=2", "--timeout", "60s"];
    let mut command = Running::start(servers.rmctl(0, &change));
    servers.until_listed(|lines| in_state(lines, "collecting", "n0"));
    command.signal(Signal::TERM);
    assert_eq!(command.end().code(), Some(143));
    servers.running(1).signal(Signal::CONT);
    servers.until_done(0, &["put", "n0:c=3", "n1:d=3"]);
    let old = Some("1".to_owned());
    assert_eq!(servers.values(&["n0:a", "n1:b"]), [old.clone(), old]);
}
