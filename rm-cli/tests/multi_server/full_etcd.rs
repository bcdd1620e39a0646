//! Tests the manual's commands for a full etcd on an etcd cluster of three servers.

use std::env;
use std::io::Write as _;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use rm_net::testing::Etcd;
use rm_test_support::cli::cluster::{start_member, until_members};
use rm_test_support::process::{ChildGuard, finish, stdout};
use rm_test_support::wait::wait_until;
use serde_json::Value;
use tempfile::TempDir;

const TROUBLESHOOTING: &str = include_str!("../../../docs/operations/troubleshooting.md");
const QUOTA_BYTES: u64 = 4 << 20;

/// Three etcd servers with a small quota.
struct Trio {
    servers: Vec<ChildGuard>,
    endpoints: Vec<String>,
    _dir: TempDir,
}

impl Trio {
    /// Starts the servers. Returns `None` if another process has taken one of their ports.
    fn start() -> Option<Self> {
        let dir = tempfile::tempdir().expect("a directory");
        let ports = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
        let endpoints = ports.map(|port| port.local_addr().expect("bound").to_string());

        // The peer addresses are Unix sockets in the working directory.
        let start = |(number, endpoint): (usize, &String)| {
            let mut etcd = Command::new(etcd_program());
            etcd.current_dir(dir.path()).stderr(Stdio::null()).args([
                format!("--name=e{number}"),
                format!("--listen-client-urls=http://{endpoint}"),
                format!("--advertise-client-urls=http://{endpoint}"),
                format!("--listen-peer-urls=unix://localhost:{number}"),
                format!("--initial-advertise-peer-urls=unix://localhost:{number}"),
                format!("--quota-backend-bytes={QUOTA_BYTES}"),
            ]);
            let peers = [1, 2, 3].map(|peer| format!("e{peer}=unix://localhost:{peer}"));
            etcd.args(["--initial-cluster", &peers.join(",")]);
            ChildGuard::spawn(&mut etcd).expect("etcd starts")
        };
        let mut trio = Self {
            servers: (1..).zip(&endpoints).map(start).collect(),
            endpoints: endpoints.into(),
            _dir: dir,
        };

        let has_exited = |server: &mut ChildGuard| server.try_wait().expect("a child").is_some();
        wait_until("etcd is healthy, or has exited", || {
            let health = trio.run("etcdctl endpoint health --cluster");
            health.status.success() || trio.servers.iter_mut().any(has_exited)
        });
        (!trio.servers.iter_mut().any(has_exited)).then_some(trio)
    }

    /// Returns a shell command in which `etcdctl` reaches the first server.
    fn shell(&self, script: &str) -> Command {
        let path = env::var_os("PATH").unwrap_or_default();
        let folder = etcd_program().parent().map(PathBuf::from);
        let folder = folder.filter(|folder| folder.is_dir());
        let path = env::join_paths(folder.into_iter().chain(env::split_paths(&path)));

        let mut shell = Command::new("sh");
        shell
            .args(["-ec", script])
            .env("PATH", path.expect("a path"));
        shell.env("ETCDCTL_ENDPOINTS", &self.endpoints[0]);
        shell
    }

    fn run(&self, script: &str) -> Output {
        finish(self.shell(script))
    }

    /// Overwrites one key until its old revisions have filled the database.
    fn fill(&self) {
        wait_until("etcd is full", || {
            let mut put = self.shell("etcdctl put filler");
            let put = put
                .stdin(Stdio::piped())
                .stdout(Stdio::null())
                .stderr(Stdio::null());
            let mut put = put.spawn().expect("etcdctl starts");
            let mut input = put.stdin.take().expect("piped");
            input.write_all(&vec![b'x'; 256 << 10]).expect("written");
            drop(input);

            let is_refused = !put.wait().expect("ended").success();
            is_refused && stdout(&self.run("etcdctl alarm list")).contains("NOSPACE")
        });
    }

    /// Returns the size of each server's database.
    fn sizes(&self) -> Vec<u64> {
        let statuses = wait_until("etcd reports its status", || {
            let output = self.run("etcdctl endpoint status --cluster -w json");
            let statuses = serde_json::from_slice::<Vec<Value>>(&output.stdout).ok();
            statuses
                .filter(|statuses| statuses.len() == 3)
                .ok_or(output)
        });
        let size = |status: &Value| status["Status"]["dbSize"].as_u64().expect("a size");
        statuses.iter().map(size).collect()
    }
}

fn etcd_program() -> PathBuf {
    env::var_os("RM_ETCD").map_or_else(|| "etcd".into(), PathBuf::from)
}

fn documented_commands() -> &'static str {
    let (_, section) = (TROUBLESHOOTING.split_once("## etcd is full\n")).expect("a section");
    let (_, block) = section.split_once("```sh\n").expect("a block");
    block.split_once("```").expect("its end").0
}

#[test]
fn commands_that_the_doctor_names_restore_a_full_etcd() {
    // This skips the test in the usual way if etcd is not installed.
    if Etcd::start().is_none() {
        return;
    }
    let etcd = (0..5).find_map(|_| Trio::start()).expect("etcd starts");
    let member = start_member(&etcd.endpoints.join(","), "a", &[]);
    until_members(&member, 1);

    etcd.fill();
    member.until_output(&["doctor"], |output| {
        stdout(output).contains("troubleshooting.md#etcd-is-full")
    });

    let output = etcd.run(documented_commands());
    assert!(output.status.success(), "{output:?}");
    let sizes = etcd.sizes();
    assert!(
        sizes.iter().all(|&size| size < QUOTA_BYTES / 2),
        "{sizes:?}"
    );
    member.until_output(&["lock", "-w5", "x", "--", "true"], |output| {
        output.status.success()
    });
}
