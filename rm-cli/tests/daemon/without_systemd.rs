//! Tests of the defaults on a machine without systemd: the file limit, and the agent's directory.

use std::fs;

use rm_test_support::built::artifact;
use rm_test_support::cli::RMD;
use rm_test_support::process::{Listening, finish, program, stderr};

/// Creates an empty `/run` and `/tmp`, starts a server, and defines the commands of the scripts.
const PRELUDE: &str = r#"
    mount -t tmpfs -o mode=755 none /run
    mount -t tmpfs -o mode=1777 none /tmp
    unset XDG_RUNTIME_DIR RUNTIME_DIRECTORY RM_ENDPOINTS
    export RM_WAIT_IF_EMPTY=false
    user() { setpriv --reuid=1 --regid=1 --clear-groups "$@"; }
    start() { read -r started < <("$@" --json --log off); }
    refuses() { output=$("$@" 2>&1) && return 1; [[ $output == *'must belong to this user'* ]]; }
    reaches() { [[ $(user ./rmctl --json status) == *"$1"* ]]; }
    private=/tmp/rm-1
    agent='./rmd --agent --creditor unix:/run/server'
    start ./rmd --listen unix:/run/server --socket-mode 666 --data-dir /run/data
"#;

/// Runs `script` in its own namespaces, and asserts that each of its commands succeeds.
#[track_caller]
fn on_bare_machine(script: &str) {
    let run = |script: &str| {
        let mut command = program("unshare");
        command.args(["--net", "--pid", "--fork", "--kill-child", "--mount-proc"]);
        // The working directory stays usable if a mount hides it.
        command
            .args(["bash", "-exc", script])
            .current_dir(artifact(""));
        finish(command)
    };
    if !run("ip link set lo up; setpriv --reuid=1 true")
        .status
        .success()
    {
        eprintln!("skipped: this test needs root and iproute2");
        return;
    }

    let output = run(&format!("{PRELUDE}{script}"));
    assert!(output.status.success(), "{}", stderr(&output));
}

#[test]
fn server_raises_its_soft_file_limit() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = program("prlimit");
    command.args(["--nofile=128:512", &RMD, "--json", "--log", "off"]);
    command
        .args(["--listen", "127.0.0.1:0", "--data-dir"])
        .arg(dir.path());
    let server = Listening::start(&mut command).expect("rmd starts");

    let limits = fs::read_to_string(format!("/proc/{}/limits", server.child.id()));
    let limits = limits.expect("rmd runs");
    let (_, files) = limits.split_once("Max open files").expect("a limit");
    assert_eq!(files.split_whitespace().next(), Some("512"));
}

#[test]
fn agent_without_a_runtime_directory_serves_from_a_private_one() {
    on_bare_machine(
        "start user $agent --dlm --dlm-on-lost kill
         test $(stat -c %u:%a $private) = 1:700
         TMPDIR=/run user ./rmctl lock x -- true
         user ./rmctl dlm ls",
    );
}

#[test]
fn agent_prefers_a_system_directory_that_it_can_use() {
    on_bare_machine(
        "install -d -o 1 /run/rm
         start user $agent
         test -S /run/rm/agent.sock",
    );
}

#[test]
fn clients_search_the_private_directory_last() {
    on_bare_machine(
        "start user $agent --name private-agent
         reaches private-agent
         start $agent --name system-agent --socket-mode 666 --dlm --dlm-socket-mode 666 \
             --dlm-on-lost kill
         reaches system-agent
         user ./rmctl dlm ls",
    );
}

#[test]
fn agent_refuses_a_private_directory_that_others_control() {
    on_bare_machine(
        "install -d -o 1 -m 700 /run/elsewhere
         for create in 'install -d -o 2 -m 700' 'install -d -o 1 -m 770' \
                       'user ln -s /run/elsewhere'; do
             $create $private
             refuses user $agent
             refuses user $agent --check-config
             rm -r $private
         done",
    );
}

#[test]
fn clients_ignore_a_private_directory_that_others_control() {
    on_bare_machine(
        "ip link set lo up
         start ./rmd --name default-server --data-dir /run/default
         start user $agent --name private-agent --socket-mode 666
         chmod 777 $private
         reaches default-server
         chmod 755 $private; chown -R 2 $private
         reaches default-server
         chmod 700 $private; chown -R 1 $private
         reaches private-agent",
    );
}
