//! Tests of the Arm programs under QEMU, which does not emulate Arm's weaker memory ordering.

use std::process::Command;

use rm_test_support::cli::rmctl;
use rm_test_support::process::{Listening, Running, code, finish, program, stdout};
use rm_test_support::wait::wait_until;

use crate::{prepared, token};

const ROUNDS: usize = 5;

fn arm(name: &str) -> Command {
    let mut command = program("qemu-aarch64");
    command
        .args(["-L", "/usr/aarch64-linux-gnu"])
        .arg(prepared().join(name));
    command
}

/// Waits until `rmctl hold` has its lock, and returns the fencing token.
fn granted(holder: &Running) -> u64 {
    let line = holder.lines.next().expect("the lock is granted");
    let event: serde_json::Value = line.parse().expect("JSON");
    token(event["locks"][0]["fence_text"].as_str().expect("a token"))
}

#[test]
fn arm_server_passes_a_contended_lock_between_arm_clients() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = arm("rmd");
    command.args(["--json", "--listen", "127.0.0.1:0", "--data-dir"]);
    let server = Listening::start(command.arg(dir.path())).expect("rmd starts");
    let endpoints = ["--endpoints", &server.address];
    let native = |args: &[&str]| finish(rmctl(&[&endpoints, args].concat()));

    // `rmctl lock` executes its own program, which the kernel would not pass to QEMU.
    let request = || {
        let mut command = arm("rmctl");
        command.args(endpoints).args(["--json", "hold", "x"]);
        Running::start(command)
    };

    let mut holder = request();
    let mut fence = granted(&holder);
    for _ in 0..ROUNDS {
        assert_eq!(code(&native(&["lock", "-n", "x", "--", "true"])), Some(1));
        let waiter = request();
        wait_until("the request waits", || {
            stdout(&native(&["why", "x"])).contains("1 request waiting")
        });

        holder.close_stdin();
        assert!(holder.end().success());
        let next = granted(&waiter);
        assert!(next > fence);
        (holder, fence) = (waiter, next);
    }
}
