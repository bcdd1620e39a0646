//! Tests that the Debian package and the systemd unit do not make an agent give up locks that are
//! in use.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::{Daemon, RMCTL};
use rm_test_support::process::finish;

use crate::host;
use crate::program::{PERSISTENT, Program};

fn packaging(file: &str) -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging");
    fs::read_to_string(folder.join(file)).expect("the file is in the repository")
}

/// Runs a maintainer script with the runtime directory of `host` in place of `/run` and `/etc`.
/// Returns whether the script succeeded, and the calls that it made to a stub `systemctl`.
fn run_script(name: &str, args: &[&str], host: &Agent) -> (bool, String) {
    let root = host.runtime_dir.path();
    fs::create_dir_all(root.join("systemd/system")).expect("created");
    let (systemctl, calls) = (root.join("systemctl"), root.join("calls"));
    fs::write(&calls, "").expect("written");
    let stub = format!("#!/bin/sh\necho \"$*\" >> {}\n", calls.display());
    fs::write(&systemctl, stub).expect("written");
    fs::set_permissions(&systemctl, fs::Permissions::from_mode(0o755)).expect("changed");
    let prefix = format!("{}/", root.display());
    let script = packaging(&format!("debian/{name}"));
    let script = script.replace("/run/", &prefix).replace("/etc/", &prefix);
    let programs = Path::new(&*RMCTL).parent().expect("a folder").display();
    let mut shell = Command::new("sh");
    shell.args(["-c", &script, name]).args(args);
    shell.env("PATH", format!("{prefix}:{programs}:/usr/bin:/bin"));
    let succeeded = finish(shell).status.success();
    (succeeded, fs::read_to_string(calls).expect("read"))
}

#[test]
fn an_upgrade_does_not_restart_the_agent() {
    let server = Daemon::start_with_lease("15s");
    let host = host(&server);
    for (script, args) in [
        ("prerm", ["upgrade", "2"]),
        ("postinst", ["configure", "1"]),
    ] {
        let (succeeded, calls) = run_script(script, &args, &host);
        assert!(succeeded, "{script}");
        assert!(
            !calls.contains("restart") && !calls.contains("stop"),
            "{calls}"
        );
    }
}

#[test]
fn an_upgrade_restarts_a_server() {
    let server = Daemon::start_with_lease("15s");
    let host = Agent::with(&server, &["--lease=15s"]);
    let (_, calls) = run_script("postinst", &["configure", "1"], &host);
    assert!(calls.contains("try-restart rmd.service\n"), "{calls}");
}

#[test]
fn the_package_is_removed_only_while_the_host_has_no_libdlm_locks() {
    let server = Daemon::start_with_lease("15s");
    let host = host(&server);
    let _idle = Program::join(&host);
    let (succeeded, calls) = run_script("prerm", &["remove"], &host);
    assert!(succeeded && calls.contains("stop"), "{calls}");
    let _holder = Program::holding(&host, PERSISTENT);
    assert_eq!(
        run_script("prerm", &["remove"], &host),
        (false, String::new())
    );
}

#[test]
fn the_unit_lets_an_agent_that_runs_as_root_kill_programs() {
    let unit = packaging("systemd/rmd-agent.service");
    assert!(
        unit.lines()
            .any(|line| line == "CapabilityBoundingSet=CAP_KILL")
    );
}
