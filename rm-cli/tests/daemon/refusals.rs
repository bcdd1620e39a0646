//! Tests that the reason for a refused reconnection or request reaches users and operators.

use std::fs;

use rm_test_support::cli::{Daemon, LONG_LEASE, RMD, rmctl};
use rm_test_support::net::connect;
use rm_test_support::process::{Running, finish, program, stderr, stdout};
use tempfile::TempDir;
use tokio::task::JoinSet;

/// A part of the server's reason.
const REASON: &str = "not allowed";

/// A server on a Unix socket.
struct Server {
    dir: TempDir,
    address: String,
    process: Running,
}

impl Server {
    fn start_in(dir: TempDir, flags: &[&str]) -> Self {
        let address = format!("unix:{}", dir.path().join("rmd.sock").display());
        let mut command = program(&RMD);
        command.env_remove("RUST_LOG").current_dir(dir.path());
        command.args(["--listen", &address, "--data-dir", "data"]);
        command.arg("--wait-if-empty=false");
        command.env("RM_LEASE", LONG_LEASE);
        command.args(["--name", "n1"]).args(flags);
        let process = Running::start(command);
        process.lines.next().expect("the server is listening");
        Self {
            dir,
            address,
            process,
        }
    }

    fn start() -> Self {
        Self::start_in(tempfile::tempdir().expect("a directory"), &["--lease=4s"])
    }

    /// Kills the server, and starts one that does not admit this user.
    fn restart_refusing(self) -> Self {
        let Self { dir, process, .. } = self;
        drop(process);
        let rules = "[[allow]]\nwho = ['unix:uid=54321']\nwhat = ['write']\n";
        fs::write(dir.path().join("rules.toml"), rules).expect("written");
        Self::start_in(dir, &["--lease=4s", "--rules", "rules.toml"])
    }
}

#[test]
fn doctor_lists_the_callers_that_the_server_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let rules = dir.path().join("rules.toml");
    fs::write(
        &rules,
        "[[allow]]\nwho = ['*']\nwhat = ['write', 'inspect']\n",
    )
    .expect("written");
    let rules = rules.to_str().expect("text");
    let server = Daemon::start_with(&["--name", "n1", "--rules", rules]);
    // Only a member may use the name of a server.
    let mut command = program(&RMD);
    let socket = format!("unix:{}", dir.path().join("agent.sock").display());
    command.args([
        "--agent",
        "--name",
        "n1",
        "--listen",
        &socket,
        "--creditor",
        &server.address,
    ]);
    let agent = Running::start(command);
    assert!(agent.errors.find(REASON).is_some());
    let report = stdout(&server.run(&["doctor", "--watch", "0"]));
    assert!(
        report.contains("n1 did not admit n1: not allowed"),
        "{report}"
    );
}

#[tokio::test]
async fn server_logs_the_setting_that_refuses_a_request() {
    for setting in ["resources-max", "session-resources-max", "wants-max"] {
        let dir = tempfile::tempdir().expect("a directory");
        let server = Server::start_in(dir, &[&format!("--{setting}"), "2"]);
        let holder = connect(&server.address, "holder").await;
        let held = holder.rw_lock("held");
        let _guard = held.write().await.expect("free");

        // Each round adds a resource and a waiting request. No guard is released.
        let mut requests = JoinSet::new();
        for number in 0..3 {
            let own = holder.rw_lock(number.to_string());
            requests.spawn(own.write_owned().into_future());
            let other = connect(&server.address, &format!("waiter-{number}")).await;
            requests.spawn(other.rw_lock("held").write_owned().into_future());
        }
        let mut guards = Vec::new();
        while let Ok(guard) = requests
            .join_next()
            .await
            .expect("a refusal")
            .expect("no panic")
        {
            guards.push(guard);
        }

        let line = server.process.errors.find("refused a request");
        let line = line.expect("a log line");
        assert!(line.contains(&format!(" {setting} (2)")), "{line}");
    }
}

mod timed {
    use super::*;

    #[test]
    fn holder_and_server_report_the_reason() {
        let server = Server::start();
        let lock = ["lock", "x", "--", "sh", "-c", "echo in; exec cat"];
        let mut command = rmctl(&lock);
        command.env("RM_ENDPOINTS", &server.address);
        let holder = Running::start(command);
        holder.lines.next().expect("the lock is held");
        let server = server.restart_refusing();
        assert!(holder.errors.find(REASON).is_some());
        let line = server.process.errors.find("connection refused");
        assert!(line.expect("a log line").contains(REASON));
    }

    #[test]
    fn agent_reports_the_reason_to_its_log_doctor_and_clients() {
        let server = Server::start();
        let socket = format!("unix:{}", server.dir.path().join("agent.sock").display());
        let mut command = program(&RMD);
        command.args([
            "--agent",
            "--log",
            "info",
            "--lease",
            "2s",
            "--listen",
            &socket,
            "--creditor",
            &server.address,
        ]);
        let agent = Running::start(command);
        agent.lines.next().expect("the agent is listening");
        let run = |args: &[&str]| finish(rmctl(&[&["--endpoints", &socket], args].concat()));
        assert!(
            run(&["lock", "-w", "30", "x", "--", "true"])
                .status
                .success()
        );
        let _server = server.restart_refusing();
        assert!(agent.errors.find(REASON).is_some());
        let report = stdout(&run(&["doctor", "--watch", "0"]));
        assert!(
            report.contains("cannot connect") && report.contains(REASON),
            "{report}"
        );
        let is_reported = |_| stderr(&run(&["lock", "-n", "y", "--", "true"])).contains(REASON);
        assert!((0..50).any(is_reported));
    }
}
