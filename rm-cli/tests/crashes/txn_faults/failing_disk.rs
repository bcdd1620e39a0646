//! Tests of a server whose disk reports failed syncs and turns read-only.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use rm_test_support::cli::rmctl;
use rm_test_support::process::{code, finish, stderr};
use rm_test_support::wait::wait_until;

use super::Servers;

/// Starts server 0 with `failing_disk.c` preloaded. Returns the path of a flag file, whose creation
/// makes the disk fail.
fn start_on_failing_disk(servers: &mut Servers, variables: &[&str]) -> PathBuf {
    let mut command = servers.command(0);
    let flag = preload_failing_disk(servers, &mut command);
    command.envs(variables.iter().map(|name| (name, "1")));
    servers.start_by(0, command);
    flag
}

/// Makes `command` preload `failing_disk.c` for server 0. Returns the path of the flag file that
/// makes the disk fail.
fn preload_failing_disk(servers: &Servers, command: &mut Command) -> PathBuf {
    let data = servers.data(0);
    let (library, flag) = (data.with_extension("so"), data.with_extension("fails"));
    let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests");
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", "-o"]).arg(&library);
    cc.arg(tests.join("crashes/txn_faults/failing_disk.c"))
        .arg("-ldl");
    let built = cc.output().expect("a C compiler is installed");
    assert!(built.status.success(), "{}", stderr(&built));
    command.env("LD_PRELOAD", library).env("FAILING_DIR", data);
    command.env("FAILING_FLAG", &flag);
    flag
}

/// Runs a transfer whose commit record reaches the coordinator's disk although the sync fails.
fn transfer_with_failed_sync() -> (Servers, PathBuf) {
    let mut servers = Servers::absent(2);
    let flag = start_on_failing_disk(&mut servers, &[]);
    servers.start_again(1);
    servers.until_done(0, &["put", "n0:ann=100", "n1:ben=100"]);
    // Wait for the setup transaction to finish, so that the disk failure does not hit its last
    // write.
    servers.until_listed(|lines| lines.is_empty().then_some(()));
    fs::write(&flag, "").expect("written");
    let output = servers.txn(0, &["put", "-w", "1", "n0:ann=70", "n1:ben=130"]);
    assert_eq!(code(&output), Some(114), "{}", stderr(&output));
    (servers, flag)
}

#[test]
fn a_commit_whose_sync_failed_is_unknown_and_is_complete_after_a_restart() {
    let (mut servers, _) = transfer_with_failed_sync();
    servers.all[0] = None;
    servers.start_again(0);
    let expected = [Some("70".into()), Some("130".into())];
    assert_eq!(servers.values(&["n0:ann", "n1:ben"]), expected);
}

#[test]
fn commit_with_failed_sync_stays_aborted_after_the_disk_recovers() {
    let (mut servers, flag) = transfer_with_failed_sync();
    fs::remove_file(flag).expect("removed");
    let expected = [Some("100".into()), Some("100".into())];
    assert_eq!(servers.values(&["n0:ann", "n1:ben"]), expected);
    servers.all[0] = None;
    servers.start_again(0);
    assert_eq!(servers.values(&["n0:ann", "n1:ben"]), expected);
}

#[test]
fn no_client_is_admitted_while_a_stale_borrower_list_cannot_be_removed() {
    let mut servers = Servers::absent(2);
    let flag = start_on_failing_disk(&mut servers, &["FAILING_AT_ONCE"]);
    let lock = |wait| {
        let mut command = rmctl(&["--endpoints", &servers.address(0)]);
        command.args(["lock", "-w", wait, "volume", "--", "true"]);
        finish(command)
    };
    assert_eq!(code(&lock("20")), Some(0));
    fs::write(&flag, "").expect("written");
    for _ in 0..2 {
        let refused = lock("1");
        let said = stderr(&refused);
        assert!(
            said.contains("cannot write to its data directory"),
            "{said}"
        );
    }
    fs::remove_file(flag).expect("removed");
    assert_eq!(code(&lock("20")), Some(0));
}

#[cfg(all(feature = "etcd", feature = "http"))]
#[test]
fn a_member_reports_a_failing_disk_without_any_client_write() {
    use rm_test_support::cli::http::get;
    let Some(etcd) = rm_net::testing::Etcd::start() else {
        return;
    };
    let mut servers = Servers::absent(2);
    let mut command = servers.command(0);
    command.args(["--http", "127.0.0.1:0", "--lease", "15s", "--coordinator"]);
    command.arg(format!("etcd={}", etcd.endpoint()));
    let flag = preload_failing_disk(&servers, &mut command);
    let server = rm_test_support::process::Running::start(command);
    let mut lines = std::iter::from_fn(|| server.lines.next());
    let page = lines.find_map(|line| {
        let event: serde_json::Value = serde_json::from_str(&line).expect("an object");
        (event["event"] == "page").then(|| event["address"].as_str().map(str::to_owned))?
    });
    let page = page.expect("the server prints the address of its page");
    servers.all[0] = Some(server);
    wait_until("the server is ready", || {
        get(&page, "/readyz").status == 200
    });

    fs::write(&flag, "").expect("written");
    wait_until("the failure is reported", || {
        get(&page, "/readyz").body.contains("cannot be written")
    });
    assert!(
        get(&page, "/metrics")
            .body
            .contains("rmd_data_dir_usable 0\n")
    );
    assert_eq!(code(&servers.run(&["doctor", "--watch", "0"])), Some(1));
}
