//! Tests of lock types that `rmd --lock-types` declares, and of `rmctl`'s `--type`.

use std::process::Output;

use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::{Daemon, objects};
use rm_test_support::net::connect;
use rm_test_support::process::{Running, code, stderr, stdout};
use rm_test_support::wait::wait_until;
use rustix::process::Signal;
use tempfile::TempDir;

/// A table with several class groups, in which each mode conflicts with its neighbors.
const CHAIN: &str = r#"
[[lock-type]]
name = "chain"
id = 5001
modes = [
    { name = "A", access = "read", conflicts = ["B"] },
    { name = "B", access = "write", conflicts = ["A", "C"] },
    { name = "C", access = "read", conflicts = ["B", "D"] },
    { name = "D", access = "write", conflicts = ["C"] },
]
"#;

/// Writes `text` to a new file in `dir`, and returns its path.
fn file(dir: &TempDir, name: &str, text: &str) -> String {
    let path = dir.path().join(name);
    std::fs::write(&path, text).expect("written");
    path.display().to_string()
}

/// Starts a server with the type `chain`. The directory has the file that declares it.
fn server(flags: &[&str]) -> (Daemon, String, TempDir) {
    let dir = tempfile::tempdir().expect("a directory");
    let types = file(&dir, "types.toml", CHAIN);
    let server = Daemon::start_with(&[&["--lock-types", &types], flags].concat());
    (server, types, dir)
}

fn relay(server: &Daemon, flags: &[&str]) -> Daemon {
    Daemon::start_with(&[&["--creditor", &server.address], flags].concat())
}

fn try_lock(at: &Daemon, kind: &str, mode: &str, name: &str) -> Output {
    at.run(&[
        "lock",
        "-n",
        "--type",
        kind,
        "--mode",
        mode,
        name,
        "-c",
        "echo $RM_MODE",
    ])
}

/// Returns the modes of `chain` in which the lock `x` can be taken.
fn free_modes(at: &Daemon) -> String {
    let outputs = ["a", "b", "c", "d"].map(|mode| try_lock(at, "chain", mode, "x"));
    for output in &outputs {
        assert!(matches!(code(output), Some(0 | 1)), "{}", stderr(output));
    }
    outputs
        .map(|it| stdout(&it))
        .concat()
        .trim()
        .replace('\n', " ")
}

#[test]
fn modes_conflict_as_declared_through_a_relay() {
    let (server, types, _dir) = server(&[]);
    let relay = relay(&server, &["--lock-types", &types]);
    for (held, free) in [("A", "A C D"), ("B", "B D"), ("C", "A C"), ("D", "A B D")] {
        let mut holder = relay.hold(&["--type", "chain", "--mode", held, "x"], "read line");
        assert_eq!(
            [free_modes(&server), free_modes(&relay)],
            [free; 2],
            "{held}"
        );
        holder.close_stdin();
        holder.end();
    }
}

#[test]
fn busy_lock_names_the_conflicting_holder() {
    let (server, _, _dir) = server(&[]);
    let hold = |kind, mode, label, name| {
        let lock = ["--type", kind, "--mode", mode, "--label", label, name];
        server.hold(&lock, "read line")
    };
    let _holders = [
        hold("chain", "A", "bystander", "x"),
        hold("chain", "C", "rival", "x"),
        hold("path", "write", "bystander", "other"),
        hold("path", "write", "rival", "top"),
    ];
    for (kind, mode, name) in [("chain", "D", "x"), ("path", "read", "top/leaf")] {
        let error = stderr(&try_lock(&server, kind, mode, name));
        assert!(
            error.contains("rival") && !error.contains("bystander"),
            "{error}"
        );
    }
}

#[test]
fn types_prints_the_declared_table() {
    let (server, _, _dir) = server(&[]);
    assert!(stdout(&server.run(&["types"])).contains("A B C D"));
    let line = objects(&server.run(&["--json", "types", "chain"])).remove(0);
    let row = serde_json::json!({"name": "B", "access": "write", "conflicts": ["A", "C"]});
    assert_eq!((&line["id"], &line["modes"][1]), (&5_001.into(), &row));
}

#[test]
fn unknown_type_or_mode_is_a_usage_error_that_lists_the_choices() {
    let (server, _, _dir) = server(&[]);
    for (kind, mode, choices) in [("chian", "A", "path, chain"), ("chain", "Z", "A, B, C, D")] {
        let output = try_lock(&server, kind, mode, "x");
        assert_eq!(code(&output), Some(64));
        assert!(stderr(&output).contains(choices), "{}", stderr(&output));
    }
}

#[test]
fn wait_ignores_compatible_modes_and_other_types() {
    let (server, _, _dir) = server(&[]);
    let _table = server.hold(&["--type", "chain", "--mode", "B", "x"], "read line");
    let _path = server.hold(&["--type", "path", "--shared", "/x/"], "read line");
    for (flags, expected) in [
        (&["--type", "chain", "x"][..], 1),
        (&["--type", "chain", "--mode", "A", "x"], 1),
        (&["--type", "chain", "--mode", "D", "x"], 0),
        (&["--type", "rw-lock", "x"], 0),
        (&["--type", "path", "x/y"], 1),
        (&["--type", "path", "--mode", "read", "x/y"], 0),
        (&["--type", "path", "/"], 1),
    ] {
        let output = server.run(&[&["wait", "-w", "0"], flags].concat());
        assert_eq!(
            code(&output),
            Some(expected),
            "{flags:?}: {}",
            stderr(&output)
        );
    }
}

#[test]
fn wait_fails_through_a_relay_whose_type_differs() {
    let (server, _, dir) = server(&[]);
    let _holder = server.hold(&["--type", "chain", "--mode", "B", "x"], "read line");
    let exchanged = CHAIN.replace("\"A\"", "\"Z\"").replace("\"D\"", "\"A\"");
    let renumbered = CHAIN.replace("5001", "5002");
    for (table, mode) in [(exchanged, &["--mode", "A"][..]), (renumbered, &[])] {
        let relay = relay(
            &server,
            &["--lock-types", &file(&dir, "other.toml", &table)],
        );
        let output = relay.run(&[&["wait", "-w", "0", "--type", "chain", "x"], mode].concat());
        assert_eq!(code(&output), Some(76), "{mode:?}: {}", stderr(&output));
    }
}

#[test]
fn wait_uses_a_declared_table_through_a_relay() {
    let (server, types, _dir) = server(&[]);
    let _holder = server.hold(&["--type", "chain", "--mode", "B", "x"], "read line");
    let relay = relay(&server, &["--lock-types", &types]);
    let wait = |mode| code(&relay.run(&["wait", "-w", "0", "--type", "chain", "-m", mode, "x"]));
    assert_eq!(["A", "D"].map(wait), [Some(1), Some(0)]);
}

#[test]
fn commands_report_the_ancestor_that_blocks_a_path() {
    for (held, asked) in [("top", "top/a/b"), ("/", "top"), ("top/a", "/top//a/")] {
        let server = Daemon::start();
        let _holder = server.hold(&["--type", "path", "--label", "rival", held], "read line");
        for command in ["why", "show"] {
            let text = stdout(&server.run(&[command, asked]));
            let is_blocked = text.contains("rival") && !text.contains("no holders");
            assert!(is_blocked, "{command} {asked}: {text}");
        }
        assert_eq!(code(&server.run(&["wait", "-w", "0", asked])), Some(1));
    }
}

#[test]
fn holder_of_a_sibling_path_is_not_reported() {
    let server = Daemon::start();
    let _holder = server.hold(&["--type", "path", "top/a"], "read line");
    let text = stdout(&server.run(&["why", "top/b"]));
    assert_eq!(text.trim(), "top/b: no holders, no waiters");
    for flags in [&[][..], &["--type", "path"]] {
        let output = server.run(&[&["wait", "-w", "0", "top/b"], flags].concat());
        assert_eq!(code(&output), Some(0), "{}", stderr(&output));
    }
}

#[test]
fn modes_on_the_root_path_are_named_as_on_other_paths() {
    for (mode, path, shown, reader_waits) in [
        ("write", "top", "IntentWrite", 1),
        ("read", "top", "IntentRead", 0),
        ("read", "/", "Read", 0),
        ("write", "/", "Write", 1),
    ] {
        let server = Daemon::start();
        let _holder = server.hold(&["--type", "path", "--mode", mode, path], "read line");
        let line = objects(&server.run(&["--json", "why", "/"])).remove(0);
        assert_eq!(line["holders"][0]["mode"], shown, "{mode} {path}");
        let wait = server.run(&["wait", "-w", "0", "--type", "path", "-m", "read", "/"]);
        assert_eq!(code(&wait), Some(reader_waits), "{mode} {path}");
    }
}

#[tokio::test]
async fn error_of_a_path_lock_names_the_mode_of_a_reader_of_the_root() {
    let server = Daemon::start();
    let client = connect(&server.address, "client").await;
    let _reader = client.path_lock("/").read().await.expect("free");
    let error = client.path_lock("top").try_write().await.expect_err("busy");
    assert_eq!(error.holders()[0].mode, "Read");
}

#[tokio::test]
async fn guard_of_a_path_names_the_mode_of_a_waiting_reader_of_the_root() {
    let server = Daemon::start();
    let client = connect(&server.address, "client").await;
    let writer = client.path_lock("top").write().await.expect("free");
    let _reader = tokio::spawn(client.path_lock("/").read());
    assert_eq!(writer.wanted().await.expect("valid").mode, "Read");
}

#[tokio::test]
async fn why_shows_the_upgrade_of_a_path_as_a_conversion() {
    let server = Daemon::start();
    let client = connect(&server.address, "client").await;
    let reader = client.path_lock("top").read().await.expect("free");
    let request = client.path_lock("top").read().label("compaction");
    let mut guard = request.await.expect("shared");
    let _upgrade = tokio::spawn(async move { guard.upgrade().await });
    reader.wanted().await.expect("valid");

    wait_until("the conversion is shown", || {
        stdout(&server.run(&["why", "top"])).contains("waits to convert to Write")
    });
}

#[tokio::test]
async fn upgrade_of_a_path_needs_the_right_to_write() {
    let dir = tempfile::tempdir().expect("a directory");
    let rules = "[[allow]]\nwho = ['*']\nwhat = ['read']\ntypes = ['path']";
    let (server, _, _dir) = server(&["--rules", &file(&dir, "rules.toml", rules)]);
    let client = connect(&server.address, "client").await;

    for path in ["top", "top/a"] {
        let mut guard = client.path_lock(path).read().await.expect("allowed");
        let outcome = guard.upgrade().await;
        let is_denied = matches!(outcome, Err(rm_net::AcquireError::NotAllowed { .. }));
        assert!(is_denied, "{path}: {outcome:?}");
        assert!(guard.is_valid());
    }
}

#[test]
fn show_and_why_say_that_a_name_is_held_under_another_type() {
    let (server, _, _dir) = server(&[]);
    let _table = server.hold(&["--type", "chain", "--mode", "B", "x"], "read line");
    let shown = server.run(&["show", "--type", "rw-lock", "x"]);
    assert!(
        stderr(&shown).contains("'x' is held as chain;"),
        "{}",
        stderr(&shown)
    );
    let _plain = server.hold(&["x"], "read line");
    let why = server.run(&["why", "x"]);
    assert!(
        stderr(&why).contains("as rw-lock and as chain"),
        "{}",
        stderr(&why)
    );
}

#[test]
fn rules_apply_to_declared_modes_and_to_the_root_path() {
    let dir = tempfile::tempdir().expect("a directory");
    let rules = "[[allow]]\nwho = ['*']\nwhat = ['read']\ntypes = ['chain']\n\
                 [[allow]]\nwho = ['*']\nwhat = ['write']\nnames = ['team']\ntypes = ['path']";
    let (server, _, _dir) = server(&["--rules", &file(&dir, "rules.toml", rules)]);
    for (kind, mode, name, expected) in [
        ("chain", "A", "x", 0),
        ("chain", "B", "x", 77),
        ("chain", "C", "x", 0),
        ("chain", "D", "x", 77),
        ("path", "write", "team/a", 0),
        ("path", "read", "team/a", 0),
        ("path", "read", "/", 77),
    ] {
        let output = try_lock(&server, kind, mode, name);
        assert_eq!(
            code(&output),
            Some(expected),
            "{mode} {name}: {}",
            stderr(&output)
        );
    }
}

#[test]
fn doctor_reports_a_relay_whose_types_differ() {
    let (server, _, dir) = server(&[]);
    let other = file(&dir, "other.toml", &CHAIN.replace("\"D\"", "\"E\""));
    for (flags, expected) in [
        (&[][..], "lacks the type 'chain'"),
        (&["--lock-types", &other], "exists here but not at"),
    ] {
        let output = relay(&server, flags).run(&["doctor", "--watch", "0"]);
        assert_eq!(code(&output), Some(1));
        assert!(stdout(&output).contains(expected), "{}", stdout(&output));
    }
}

#[test]
fn relay_with_many_types_can_connect() {
    let dir = tempfile::tempdir().expect("a directory");
    let one = |n: u32| {
        CHAIN
            .replace("chain", &format!("t{n}"))
            .replace("5001", &(6_000 + n).to_string())
    };
    let types = file(&dir, "types.toml", &(0..128).map(one).collect::<String>());
    let server = Daemon::start_with(&["--lock-types", &types]);
    let relay = relay(&server, &["--lock-types", &types]);
    let output = relay.run(&[
        "lock", "-w", "30", "--type", "t127", "-m", "B", "x", "--", "true",
    ]);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
}

/// Restarts an agent with other `declarations` while a job holds a lock. Returns whether the job
/// still holds the lock after a lease.
fn hold_survives_restart(declarations: Option<&str>) -> bool {
    let (server, types, dir) = server(&["--lease", "4s"]);
    let mut agent = Agent::with(
        &server,
        &["--lease=4s", "--drain-timeout=0", "--lock-types", &types],
    );
    let job = Running::start(agent.rmctl(&["lock", "x", "-c", "echo in; cat"]));
    assert_eq!(job.lines.next().as_deref(), Some("in"));

    agent.child.signal(Signal::TERM);
    agent.child.wait().expect("it exits");
    let flag = declarations.map(|text| format!("--lock-types={}", file(&dir, "new.toml", text)));
    agent.start_again(
        &server,
        &[&["--lease=4s"], flag.as_deref().as_slice()].concat(),
    );

    code(&server.run(&["lock", "-w", "5", "x", "--", "true"])) == Some(1)
}

mod timed {
    use super::*;

    #[test]
    fn agent_keeps_its_holds_when_an_unused_type_is_removed() {
        assert!(hold_survives_restart(None));
    }

    #[test]
    fn agent_keeps_its_holds_when_an_unused_type_changes() {
        let changed = CHAIN.replace(r#"["C"] }"#, r#"["C", "D"] }"#);
        assert!(hold_survives_restart(Some(&changed)));
    }
}
