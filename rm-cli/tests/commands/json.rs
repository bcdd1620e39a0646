//! Tests that `--json` output matches `rmctl schema`. Also tests the generated shell completions
//! and man pages.

use rm_test_support::cli::schema::{check, schemas};
use rm_test_support::cli::{Daemon, objects, rmctl};
use rm_test_support::process::{Running, code, finish, stderr, stdout};
use serde_json::Value;

#[test]
fn output_of_each_command_matches_its_schema() {
    let daemon = Daemon::start_with(&["--name", "n1"]);
    let _holder = daemon.hold(&["-s", "--label", "nightly", "x"], "read line");
    let waits = ["lock", "--label", "resize", "x", "--", "true"];
    let _waiter = Running::start(daemon.rmctl(&waits));
    for args in [
        &["ls"][..],
        &["show", "x"],
        &["show", "unknown"],
        &["why", "x"],
        &["why", "unknown"],
        &["tree"],
        &["top", "--interval", "50ms"],
        &["watch", "--until", "held", "x"],
        &["wait", "y"],
        &["status"],
        &["members"],
        &["doctor", "--watch", "0"],
        &["release", "--force", "--reason", "r", "x"],
        &["counter", "orders"],
        &["bench", "--seconds", "0.2"],
        &["demo", "--seconds", "1"],
    ] {
        let schemas = schemas(args[0]);
        assert!(!schemas.is_empty(), "{args:?} has no schema");
        let mut all = vec!["--json"];
        all.extend_from_slice(args);
        let output = daemon.run(&all);
        let printed = objects(&output);
        assert!(!printed.is_empty(), "{args:?}: {}", stderr(&output));
        for object in &printed {
            check(args[0], &schemas, object);
        }
    }
}

#[test]
fn hold_events_match_schema() {
    let daemon = Daemon::start();
    let mut hold = Running::start(daemon.rmctl(&["--json", "hold", "x", "y"]));
    let schemas = schemas("hold");
    for event in ["held", "released"] {
        let line = hold.lines.next().expect("an event");
        let object: Value = serde_json::from_str(&line).expect("an object");
        assert_eq!(object["event"], event);
        check("hold", &schemas, &object);
        hold.close_stdin();
    }
}

#[test]
fn drain_progress_events_match_schema() {
    let daemon = Daemon::start_with(&["--name", "n1"]);
    // A holder delays the drain, so that it reports progress.
    let _holder = daemon.hold(&["x"], "read line");
    let output = daemon.run(&["--json", "drain", "--timeout", "500ms", "n1"]);
    let schemas = schemas("drain");
    let events = objects(&output);
    assert!(!events.is_empty(), "{}", stderr(&output));
    for event in &events {
        check("drain", &schemas, event);
    }
}

#[test]
fn errors_and_notices_match_schema() {
    let schemas = schemas("");
    let daemon = Daemon::start();
    let _holder = daemon.hold(&["nightly"], "read line");
    for args in [
        &["--json", "lock", "-n", "nightly", "--", "true"][..],
        &["--json", "why", "nigthly"],
        &["--json", "wait", "-w", "0", "nightly"],
        &["--json", "nonsense"],
    ] {
        let errors = stderr(&daemon.run(args));
        let mut lines = errors.lines();
        let line = lines
            .next()
            .unwrap_or_else(|| panic!("{args:?} should print an error"));
        let object: Value = serde_json::from_str(line).expect("an object");
        check("stderr", &schemas, &object);
    }
}

#[test]
fn schema_accepts_known_command_and_rejects_unknown_one() {
    let output = finish(rmctl(&["schema", "ls"]));
    assert_eq!(objects(&output).len(), 1);
    let output = finish(rmctl(&["schema", "nonsense"]));
    assert_eq!(code(&output), Some(64));
    assert!(
        stderr(&output).contains("commands with JSON output: hold"),
        "{}",
        stderr(&output)
    );
}

#[test]
fn completion_scripts_list_public_commands() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let output = finish(rmctl(&["completions", shell]));
        assert_eq!(code(&output), Some(0), "{shell}");
        let script = stdout(&output);
        assert!(
            script.contains("members") && script.contains("endpoints"),
            "{shell}"
        );
        assert!(
            !script.contains("demo-server"),
            "{shell} offers internal commands"
        );
    }
}

#[test]
fn man_pages_cover_each_command_and_the_daemon() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().to_str().expect("text");
    assert_eq!(code(&finish(rmctl(&["man", path]))), Some(0));
    let page = |name: &str| std::fs::read_to_string(dir.path().join(name)).expect(name);
    assert!(page("rmctl.1").contains("rmctl"));
    assert!(page("rmctl-why.1").contains("Explain why requests for a lock are waiting"));
    assert!(page("rmd.1").contains("drain"));
    assert!(!dir.path().join("rmctl-__exec.1").exists());
    let refused = finish(rmctl(&["man", "/nowhere/at/all"]));
    assert_eq!(code(&refused), Some(71));
    assert!(
        stderr(&refused).contains("specify an existing, writable directory"),
        "{}",
        stderr(&refused)
    );
}
