//! Tests of `rmctl txn` with real processes: atomic changes to objects on several servers, while
//! servers pause, crash or lose their disks.

mod fences;
mod scripts;

use std::fs;
use std::process::Output;
use std::time::Instant;

use rm_test_support::cli::schema::{check, schemas};
use rm_test_support::cli::{Daemon, RMCTL, objects, rmctl};
use rm_test_support::process::{Running, TIMEOUT, code, finish, stderr, stdout};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

/// A group of object servers named `n1`, `n2` and so on, configured as each other's peers.
struct ObjectServers {
    servers: Vec<Daemon>,
    sockets: TempDir,
}

impl ObjectServers {
    /// Starts `count` servers and establishes connections between `n1` and the others.
    fn start(count: usize) -> Self {
        let sockets = tempfile::tempdir().expect("a directory");
        let mut servers = Self {
            servers: Vec::new(),
            sockets,
        };
        let names: Vec<_> = (1..=count).map(|number| format!("n{number}")).collect();
        for name in &names {
            let server = servers.start_one(name, &names);
            servers.servers.push(server);
        }
        let everywhere: Vec<_> = names.iter().map(|name| format!("{name}:first=0")).collect();
        let mut put = vec!["txn", "put"];
        put.extend(everywhere.iter().map(String::as_str));
        ok(&servers.run(&put));
        // The first server has committed. Wait for the others to commit too.
        let start = Instant::now();
        while !objects(&servers.run(&["--json", "txn", "ls"])).is_empty() {
            assert!(start.elapsed() < TIMEOUT, "the transaction never finishes");
        }
        servers
    }

    fn start_one(&self, name: &str, names: &[String]) -> Daemon {
        Daemon::start_with(&self.flags(name, names).each_ref().map(String::as_str))
    }

    fn flags(&self, name: &str, names: &[String]) -> [String; 7] {
        let socket = |name: &str| format!("unix:{}", self.sockets.path().join(name).display());
        let places = names.iter().map(|name| format!("{name}={}", socket(name)));
        let places = places.collect::<Vec<_>>().join(",");
        [
            "--name",
            name,
            "--listen",
            &socket(name),
            "--objects",
            "--object-servers",
            &places,
        ]
        .map(String::from)
    }

    /// Kills a server and starts it again, which discards the messages that it has not read.
    fn restart(&mut self, number: usize) {
        let names: Vec<_> = (1..=self.servers.len())
            .map(|it| format!("n{it}"))
            .collect();
        let flags = self.flags(&names[number - 1], &names);
        self.servers[number - 1].kill_and_start_again_with(&flags.each_ref().map(String::as_str));
    }

    /// Returns the server with the given number, counting from 1.
    fn server(&self, number: usize) -> &Daemon {
        &self.servers[number - 1]
    }

    /// Runs `rmctl` at the first server.
    fn run(&self, args: &[&str]) -> Output {
        self.server(1).run(args)
    }

    /// Starts `rmctl txn put` at the first server, with a timeout that outlasts the faults that a
    /// test injects.
    fn put(&self, args: &[&str]) -> Running {
        let mut command = self.server(1).rmctl(&["txn", "put", "-w", "60"]);
        command.args(args);
        Running::start(command)
    }

    /// Kills a server and deletes its data directory.
    fn lose(&mut self, number: usize) {
        let server = &mut self.servers[number - 1];
        server.child.kill().expect("killed");
        server.child.wait().expect("wait succeeds");
        fs::remove_dir_all(server.dir.path().join("data")).expect("removed");
    }

    /// Starts a transaction that `n1` coordinates and `n2` has prepared. `n3` is paused and has not
    /// seen it. Returns the transaction ID and the client process.
    fn prepare(&self) -> (String, Running) {
        self.server(3).signal(Signal::STOP);
        let put = self.put(&["n1:a=1", "n2:b=2", "n3:c=3"]);
        let is_locked = |line: &Value| line["waits_for"] == json!(["n3"]);
        let line = until_listed(self.server(1), "n1", is_locked);
        (text(&line["id"]), put)
    }

    /// Runs a transaction that `n1` and `n3` have committed. `n2` is paused and has only prepared
    /// it. Returns the transaction ID.
    fn commit_but_at_n2(&self) -> String {
        let (id, mut put) = self.prepare();
        self.server(2).signal(Signal::STOP);
        self.server(3).signal(Signal::CONT);
        assert!(put.end().success());
        until_listed(self.server(1), "n1", |line| {
            line["state"] == "committed" && line["waits_for"] == json!(["n2"])
        });
        id
    }

    fn value(&self, number: usize, object: &str) -> Value {
        let output = self.server(number).run(&["--json", "txn", "get", object]);
        objects(&output).remove(0)["value"].take()
    }
}

fn text(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}

/// Polls a server's transaction list until a transaction at `node` satisfies the predicate `is_it`.
fn until_listed(server: &Daemon, node: &str, is_it: impl Fn(&Value) -> bool) -> Value {
    server.until_object(&["--json", "txn", "ls"], |line| {
        line["node"] == node && is_it(line)
    })
}

fn ok(output: &Output) -> String {
    assert_eq!(code(output), Some(0), "{}", stderr(output));
    stdout(output)
}

/// Asserts that a command exited with the expected code, and returns its standard error.
fn failed(output: &Output, with: i32) -> String {
    let text = stderr(output);
    assert_eq!(code(output), Some(with), "{text}");
    text
}

#[test]
fn get_returns_values_put_on_two_servers() {
    let servers = ObjectServers::start(2);
    let put = servers.run(&["--json", "txn", "put", "n1:ann=70", "n2:ben=130"]);
    let version = objects(&put)[0]["version"].take();
    let got = objects(&servers.run(&["--json", "txn", "get", "n2:ben", "n1:ann"]));
    let seen = got
        .iter()
        .map(|one| json!([one["name"], one["value"], one["version"]]));
    let wanted = [
        json!(["n2:ben", "130", version]),
        json!(["n1:ann", "70", version]),
    ];
    assert_eq!(seen.collect::<Vec<_>>(), wanted);
    let text = ok(&servers.run(&["txn", "get", "n1:ann"]));
    assert!(text.contains("n1:ann") && text.contains("70"), "{text}");
    assert_eq!(ok(&servers.run(&["txn", "get", "--raw", "n1:ann"])), "70");
}

#[test]
fn version_mismatch_changes_nothing_and_reports_current_version() {
    let servers = ObjectServers::start(2);
    let version =
        objects(&servers.run(&["--json", "txn", "put", "n2:ben=130"]))[0]["version"].take();
    let late = servers.run(&["txn", "put", "n1:ann=70", "--if", "n2:ben@0"]);
    let why = failed(&late, 1);
    assert!(
        why.contains(&format!("it has version {version} now")),
        "{why}"
    );
    let none = servers.run(&["txn", "get", "n1:ann"]);
    assert_eq!(code(&none), Some(1));
    assert!(
        stdout(&none).contains("(does not exist)"),
        "{}",
        stdout(&none)
    );
    let current = format!("n2:ben@{version}");
    ok(&servers.run(&["txn", "put", "n1:ann=70", "--if", &current]));
}

#[test]
fn delete_and_put_are_atomic() {
    let servers = ObjectServers::start(2);
    ok(&servers.run(&["txn", "put", "n1:old=1"]));
    ok(&servers.run(&["txn", "put", "--delete", "n1:old", "n2:new=1"]));
    assert_eq!(
        (servers.value(1, "n1:old"), servers.value(1, "n2:new")),
        (Value::Null, json!("1"))
    );
}

#[test]
fn unknown_server_error_names_it_and_gives_remedy() {
    let servers = ObjectServers::start(1);
    for objects in [&["n9:a=1"][..], &["n1:a=1", "n9:a=1"]] {
        let put = servers.run(&[&["txn", "put", "-w", "1"], objects].concat());
        let why = failed(&put, 75);
        assert!(
            why.contains("'n9'") && why.contains("--object-servers n9=HOST:PORT"),
            "{why}"
        );
    }
    assert_eq!(servers.value(1, "n1:a"), Value::Null);
}

#[test]
fn stale_lock_holder_cannot_write() {
    let servers = ObjectServers::start(2);
    let lock = ["lock", "volumes/42", "--"];
    let token = ok(&servers.run(&[&lock[..], &["sh", "-c", "echo $RM_FENCE"]].concat()));
    let put = [&*RMCTL, "txn", "put", "--fenced", "n1:size=2", "n2:size=2"];
    ok(&servers.run(&[&lock[..], &put].concat()));

    let mut late = servers
        .server(1)
        .rmctl(&["txn", "put", "--fenced", "n1:size=1", "n2:size=1"]);
    late.envs([("RM_LOCK", "volumes/42"), ("RM_FENCE", token.trim())]);
    let why = failed(&finish(late), 113);
    assert!(why.contains("the lock 'volumes/42'"), "{why}");
    assert_eq!(servers.value(1, "n2:size"), "2");
}

#[test]
fn fenced_without_enclosing_lock_explains_usage() {
    let mut put = rmctl(&["txn", "put", "--fenced", "n1:a=1"]);
    put.env_remove("RM_LOCK").env_remove("RM_FENCE");
    let why = failed(&finish(put), 64);
    assert!(why.contains("rmctl lock NAME -- rmctl txn put"), "{why}");
}

#[test]
fn conflict_error_names_the_blocking_transaction() {
    let servers = ObjectServers::start(2);
    servers.server(2).signal(Signal::STOP);
    let _first = servers.put(&["--label", "move 7", "n1:ann=70", "n2:ben=130"]);
    let line = until_listed(servers.server(1), "n1", |line| line["label"] == "move 7");
    let why = failed(&servers.run(&["txn", "put", "-n", "n1:ann=0"]), 1);
    assert!(why.contains(&text(&line["id"])), "{why}");
    let why = failed(&servers.run(&["txn", "put", "-w", "0.1", "n1:ann=0"]), 1);
    assert!(why.contains(&text(&line["id"])), "{why}");
}

#[test]
fn transaction_lists_its_unavailable_participant_and_completes_when_it_returns() {
    let servers = ObjectServers::start(2);
    servers.server(2).signal(Signal::STOP);
    let mut put = servers.put(&["--label", "move 7", "n1:ann=70", "n2:ben=130"]);
    let line = until_listed(servers.server(1), "n1", |line| {
        line["waits_for"] == json!(["n2"])
    });
    assert_eq!(
        (&line["state"], &line["label"]),
        (&json!("collecting"), &json!("move 7"))
    );
    let list = servers.run(&["txn", "ls"]);
    assert!(failed(&list, 75).contains("n2 does not answer"));
    let shown = stdout(&list);
    assert!(
        shown.contains("collecting") && shown.contains("move 7"),
        "{shown}"
    );

    servers.server(2).signal(Signal::CONT);
    assert!(put.end().success());
    assert_eq!(servers.value(1, "n2:ben"), "130");
}

#[test]
fn show_reports_outcome_by_transaction_id() {
    let servers = ObjectServers::start(2);
    let put = servers.run(&["--json", "txn", "put", "n1:ann=70", "n2:ben=130"]);
    let put = &objects(&put)[0];
    let shown = ok(&servers.run(&["txn", "show", &text(&put["id"])]));
    assert_eq!(
        shown.trim(),
        format!("committed: version {}", put["version"])
    );
    // Use an ID with a recent timestamp, because a server does not know the outcome of transactions
    // that are older than its database.
    let never = format!("{}{}", &text(&put["id"])[..16], "1".repeat(16));
    let shown = ok(&servers.run(&["txn", "show", &never]));
    assert_eq!(
        shown.trim(),
        "not committed: the transaction changed nothing"
    );
}

#[test]
fn settle_commits_if_lost_coordinator_had_committed() {
    let mut servers = ObjectServers::start(3);
    let id = servers.commit_but_at_n2();
    servers.lose(1);
    // If `n2` only resumed, it could read the decision that `n1` has already sent.
    servers.restart(2);
    let line = until_listed(servers.server(2), "n2", |line| line["state"] == "prepared");
    assert_eq!(
        (text(&line["id"]), &line["coordinator"]),
        (id.clone(), &json!("n1"))
    );

    let settle = ["txn", "settle", &id, "--reason", "the disk of n1 is lost"];
    ok(&servers.server(2).run(&settle));
    assert_eq!(servers.value(2, "n2:b"), "2");
    assert_eq!(servers.value(2, "n3:c"), "3");
}

#[test]
fn operator_decides_if_outcome_of_lost_coordinator_is_unknown() {
    let mut servers = ObjectServers::start(3);
    let (id, _put) = servers.prepare();
    servers.lose(1);
    servers.server(3).signal(Signal::CONT);
    until_listed(servers.server(2), "n2", |line| line["state"] == "prepared");

    let settle = ["txn", "settle", &id, "--reason", "the disk of n1 is lost"];
    let why = failed(&servers.server(2).run(&settle), 1);
    assert!(
        why.contains("n1 may") && why.contains("blocks n2:b") && why.contains("--force --abort"),
        "{why}"
    );
    ok(&servers
        .server(2)
        .run(&[&settle[..], &["--force", "--abort"]].concat()));
    ok(&servers
        .server(2)
        .run(&["txn", "put", "--if", "n2:b@0", "n2:b=4"]));
}

#[test]
fn coordinator_restarted_on_empty_disk_does_not_know_the_outcome() {
    let mut servers = ObjectServers::start(3);
    let (id, _put) = servers.prepare();
    servers.lose(1);
    servers.server(3).signal(Signal::CONT);
    let names = ["n1", "n2", "n3"].map(String::from);
    servers.servers[0] = servers.start_one("n1", &names);
    until_listed(servers.server(1), "n2", |line| line["state"] == "prepared");

    let settle = ["txn", "settle", &id, "--reason", "the disk of n1 is lost"];
    let why = failed(&servers.run(&settle), 1);
    assert!(
        why.contains("n1") && why.contains("--force --abort"),
        "{why}"
    );
    ok(&servers.run(&[&settle[..], &["--force", "--commit"]].concat()));
    assert_eq!(servers.value(1, "n2:b"), "2");
}

#[test]
fn participant_with_lost_disk_is_awaited_until_declared_gone() {
    let mut servers = ObjectServers::start(3);
    let id = servers.commit_but_at_n2();
    servers.lose(2);
    let settle = [
        "txn",
        "settle",
        &id,
        "--gone",
        "n2",
        "--reason",
        "the disk of n2 is lost",
    ];
    assert!(failed(&servers.run(&settle), 64).contains("--force"));
    ok(&servers.run(&[&settle[..], &["--force"]].concat()));
    let list = servers.run(&["--json", "txn", "ls"]);
    assert_eq!(objects(&list), [Value::Null; 0]);
}

#[test]
fn invalid_objects_values_and_ids_are_rejected_with_a_reason() {
    let servers = ObjectServers::start(1);
    for (args, reason) in [
        (&["put", "ann=70"][..], "expected NODE:KEY"),
        (&["put", "n1:ann"], "expected NODE:KEY=VALUE"),
        (&["put", ":ann=70"], "use NODE:KEY"),
        (&["put", "n1:=70"], "a key has 1 to 255 bytes"),
        (&["put"], "NODE:KEY=VALUE"),
        (
            &["put", "n1:a=1", "--if", "n1:a"],
            "expected NODE:KEY@VERSION",
        ),
        (
            &["put", "n1:a=1", "--if", "n1:a@new"],
            "'new' is not a version",
        ),
        (
            &["put", "n1:a=1", "--delete", "n1:a"],
            "n1:a would be changed twice",
        ),
        (&["get", "n1:"], "a key has 1 to 255 bytes"),
        (&["show", "7"], "32 hexadecimal digits"),
        (&["settle", "7", "--reason", "r"], "32 hexadecimal digits"),
    ] {
        let output = servers.run(&[&["txn"], args].concat());
        let why = failed(&output, 64);
        assert!(why.contains(reason), "{args:?}: {why}");
    }
}

#[test]
fn file_with_arbitrary_bytes_can_be_put_up_to_the_limit() {
    let servers = ObjectServers::start(1);
    let file = servers.sockets.path().join("value");
    let from_file = format!("n1:a={}", file.display());
    let put = ["txn", "put", "--file", &from_file];
    let value: Vec<u8> = (0..=255).cycle().take(256 << 10).collect();
    fs::write(&file, &value).expect("written");
    ok(&servers.run(&put));
    assert_eq!(servers.run(&["txn", "get", "--raw", "n1:a"]).stdout, value);

    fs::write(&file, [&value[..], b"x"].concat()).expect("written");
    let why = failed(&servers.run(&put), 64);
    assert!(why.contains("limited to 262144 bytes"), "{why}");
    fs::remove_file(&file).expect("removed");
    assert!(failed(&servers.run(&put), 64).contains("cannot read"));
}

#[test]
fn standard_input_can_supply_only_one_object() {
    let servers = ObjectServers::start(1);
    let twice = ["txn", "put", "--file", "n1:a=-", "--file", "n1:b=-"];
    let said = failed(&servers.run(&twice), 64);
    assert!(said.contains("can be used for only one object"), "{said}");
}

#[test]
fn values_over_the_total_size_limit_are_rejected() {
    let servers = ObjectServers::start(1);
    let large = "x".repeat(100_000);
    let values: Vec<_> = (1..=6)
        .map(|number| format!("n1:{number}={large}"))
        .collect();
    let mut put = vec!["txn", "put"];
    put.extend(values.iter().map(String::as_str));
    let why = failed(&servers.run(&put), 64);
    assert!(why.contains("524288 are allowed"), "{why}");
}

#[test]
fn denied_object_is_reported_as_denied_not_absent() {
    let dir = tempfile::tempdir().expect("a directory");
    let rules = dir.path().join("rules.toml");
    let allow =
        r#"allow = [{who = ["*"], what = ["write"], types = ["object"], names = ["n1:ann/"]}]"#;
    fs::write(&rules, allow).expect("written");
    let rules = rules.display().to_string();
    let server = Daemon::start_with(&["--name", "n1", "--objects", "--rules", &rules]);
    ok(&server.run(&["txn", "put", "n1:ann/has=1"]));
    let why = failed(&server.run(&["txn", "put", "n1:ben/has=1"]), 77);
    assert!(why.contains("n1:ben/has is not allowed"), "{why}");
    let id = "1".repeat(32);
    for look in [&["ls"][..], &["settle", "--reason", "r", &id]] {
        let why = failed(&server.run(&[&["txn"], look].concat()), 77);
        assert!(why.contains("inspect"), "{why}");
    }
}

#[test]
fn txn_json_output_matches_schema() {
    let servers = ObjectServers::start(2);
    let put = servers.run(&["--json", "txn", "put", "n1:a=1", "n2:b=2"]);
    let id = text(&objects(&put)[0]["id"]);
    let get = servers.run(&["--json", "txn", "get", "n1:a", "n2:none"]);
    let show = servers.run(&["--json", "txn", "show", &id]);
    servers.server(2).signal(Signal::STOP);
    let _put = servers.put(&["n1:a=2", "n2:b=3"]);
    until_listed(servers.server(1), "n1", |_| true);
    let list = servers.run(&["--json", "txn", "ls"]);
    for (command, output) in [("put", put), ("get", get), ("show", show), ("ls", list)] {
        let command = format!("txn {command}");
        let printed = objects(&output);
        assert!(!printed.is_empty(), "{command}: {}", stderr(&output));
        for object in &printed {
            check(&command, &schemas(&command), object);
        }
    }
}
