//! Tests that the operation journal lists exactly the operations that started but did not finish,
//! and that it does not modify users' objects.

use std::future::poll_fn;
use std::process::Output;
use std::sync::{Arc, Mutex, mpsc};
use std::task::Poll;
use std::time::Duration;

use rm_net::objects::operation::{BeginError, JournalEntry, OperationId, OperationRequest};
use rm_net::objects::{Change, CommitError, Participant, Rejected};
use rm_net::{Client, Node};
use rm_test_support::cli::{Daemon, RMCTL, objects, rmctl};
use rm_test_support::net::connect;
use rm_test_support::process::{Running, TIMEOUT, code, stderr, stdout};
use rm_test_support::proxy::{Cable, Proxy};
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::sync::oneshot;

use crate::granted;

fn server() -> Daemon {
    Daemon::start_with(&["--name", "n1", "--objects"])
}

/// Runs `rmctl op run --journal n1 FLAGS test -- COMMAND` to completion.
fn run(server: &Daemon, flags: &[&str], command: &[&str]) -> Output {
    let start = ["op", "run", "--journal", "n1"];
    server.run(&[&start, flags, &["test", "--"], command].concat())
}

/// Returns the operation IDs that `rmctl op ls` lists.
fn listed(server: &Daemon) -> Vec<String> {
    let lines = objects(&server.run(&["--json", "op", "ls"]));
    let ids = lines.iter().map(|line| line["id"].as_str().expect("an ID"));
    ids.map(String::from).collect()
}

/// Runs an operation on `entity` that fails, and returns its ID.
fn fail(server: &Daemon, entity: &str) -> String {
    let script = ["sh", "-c", "echo $RM_OP; exit 3"];
    let failed = run(server, &["--exclusive", entity], &script);
    assert_eq!(code(&failed), Some(3), "{}", stderr(&failed));
    stdout(&failed).trim().into()
}

fn put(server: &Daemon, assignment: &str) {
    assert_eq!(code(&server.run(&["txn", "put", assignment])), Some(0));
}

fn get(server: &Daemon, object: &str) -> String {
    let output = server.run(&["txn", "get", "--raw", object]);
    stdout(&output).trim().into()
}

fn request(client: &Client) -> OperationRequest {
    let request = client.operation("test").exclusive("v0");
    request.journal("n1").timeout(TIMEOUT)
}

/// Returns the unfinished operation that prevents a new operation on `v0`, if there is one.
async fn blocker(client: &Client) -> Option<OperationId> {
    match request(client).await {
        Err(BeginError::LeftBehind { id, .. }) => Some(id),
        other => {
            granted(
                other
                    .expect("only a journal entry can block the operation")
                    .finish(),
            )
            .await;
            None
        }
    }
}

/// A transaction hook that runs a closure before the first write to the operation journal commits.
struct OnFirstWrite(Mutex<Option<Box<dyn FnOnce() + Send>>>);

impl Participant for OnFirstWrite {
    fn check(&self, _: &[Change<'_>]) -> Result<(), Rejected> {
        if let Some(hook) = self.0.lock().expect("not poisoned").take() {
            hook();
        }
        Ok(())
    }

    fn apply(&self, _: &[Change<'_>]) -> std::io::Result<()> {
        Ok(())
    }
}

/// Starts a server that calls `hook` during the first journal write. Returns its address too.
async fn hooked_server(hook: impl FnOnce() + Send + 'static) -> (Node, String, TempDir) {
    let dir = tempfile::tempdir().expect("a directory");
    let participant = OnFirstWrite(Mutex::new(Some(Box::new(hook))));
    let builder = Node::builder().name("n1").listen("127.0.0.1:0");
    let builder = builder.data_dir(dir.path()).objects();
    let node = granted(builder.participant("op/", participant).start()).await;
    let address = node
        .local_addr()
        .expect("the server is listening")
        .to_string();
    (node, address, dir)
}

/// Polls `request.begin()` until it has been woken `wakeups` times, and then drops the future. If
/// it completes earlier, rolls the operation back and returns `false`.
async fn drop_begin_after(request: OperationRequest, wakeups: usize) -> bool {
    let (mut begin, mut polls) = (Box::pin(request.begin()), 0);
    let completed = poll_fn(|cx| {
        polls += 1;
        match polls > wakeups {
            true => Poll::Ready(None),
            false => begin.as_mut().poll(cx).map(Some),
        }
    });
    let Some(begun) = completed.await else {
        return true;
    };
    granted(begun.expect("the operation begins").retract()).await;
    false
}

#[tokio::test]
async fn a_begin_that_is_dropped_at_any_point_leaves_the_journal_unchanged() {
    let server = server();
    let client = connect(&server.address, "client").await;
    for has_entry in [false, true] {
        let former = has_entry.then(|| fail(&server, "v0").parse().expect("an ID"));
        for wakeups in 0.. {
            let own = connect(&server.address, "own").await;
            let begin = former
                .into_iter()
                .fold(request(&own), OperationRequest::after);
            let was_dropped = drop_begin_after(begin, wakeups).await;
            own.close().await;
            assert_eq!(blocker(&client).await, former, "after {wakeups} wakeups");
            if !was_dropped {
                break;
            }
        }
    }
}

#[tokio::test]
async fn a_first_write_whose_answer_is_lost_is_undone() {
    let proxy = Arc::new(Proxy::to("").await);
    let (cut, (cut_tx, was_cut)) = (Arc::clone(&proxy), oneshot::channel());
    let hook = move || {
        cut.set(Cable::Cut);
        cut_tx.send(()).expect("the test waits");
    };
    let (_node, address, _dir) = hooked_server(hook).await;
    proxy.lead_to(&address);
    let client = connect(&proxy.endpoint, "client").await;
    let outage = async {
        granted(was_cut).await;
        // The outage outlasts the five seconds for which a transaction is retried.
        tokio::time::sleep(Duration::from_secs(6)).await;
        proxy.set(Cable::Good);
    };

    let (begun, ()) = tokio::join!(request(&client).begin(), outage);
    let error = begun.expect_err("the write is not confirmed");
    assert!(
        matches!(error, BeginError::Journal(CommitError::Unavailable { .. })),
        "{error}"
    );
    assert_eq!(blocker(&client).await, None);
}

#[tokio::test]
async fn a_signal_during_the_first_write_leaves_no_entry() {
    let (writing_tx, writing) = mpsc::channel();
    let (resume, resumed) = mpsc::channel::<()>();
    let hook = move || {
        writing_tx.send(()).expect("the test waits");
        resumed.recv().expect_err("the sender is only dropped");
    };
    let (_node, address, _dir) = hooked_server(hook).await;
    let mut command = rmctl(&["op", "run", "--exclusive", "v0", "--journal", "n1", "test"]);
    command.args(["--", "cat"]).env("RM_ENDPOINTS", &address);
    let mut running = Running::start(command);

    writing.recv_timeout(TIMEOUT).expect("the write begins");
    running.signal(Signal::TERM);
    drop(resume);
    assert_eq!(running.end().code(), Some(143));
    let client = connect(&address, "client").await;
    assert_eq!(blocker(&client).await, None);
}

#[test]
fn a_command_that_cannot_be_executed_leaves_the_journal_unchanged() {
    let server = server();
    let former = fail(&server, "v0");
    let flags = ["--exclusive", "v0", "--exclusive", "v1", "--after", &former];
    for (program, expected) in [("/no/such/program", 127), ("/dev/null", 126)] {
        assert_eq!(code(&run(&server, &flags, &[program])), Some(expected));
        assert_eq!(listed(&server), [&*former]);
    }
}

#[test]
fn a_command_that_exits_with_127_has_run() {
    let server = server();
    run(&server, &["--exclusive", "v0"], &["sh", "-c", "exit 127"]);
    assert_eq!(listed(&server).len(), 1);
}

#[test]
fn a_failed_exclusive_operation_blocks_shared_ones_until_it_is_resolved() {
    let server = server();
    let former = fail(&server, "cluster");
    for flags in [&["--exclusive", "v0"][..], &[]] {
        let flags = [flags, &["--shared", "cluster"]].concat();
        let refused = run(&server, &flags, &["echo", "ran"]);
        assert_eq!((code(&refused), &*stdout(&refused)), (Some(1), ""));
        assert!(stderr(&refused).contains(&former));

        let flags = [&flags[..], &["--after", &former]].concat();
        let allowed = run(&server, &flags, &[&RMCTL, "op", "phase", "commit"]);
        assert_eq!(code(&allowed), Some(0), "{}", stderr(&allowed));
        assert_eq!(listed(&server), [&*former]);
    }
}

#[test]
fn a_failed_operation_does_not_block_the_entities_that_it_shared() {
    let server = server();
    run(
        &server,
        &["--exclusive", "v0", "--shared", "cluster"],
        &["false"],
    );
    let next = run(&server, &["--exclusive", "cluster"], &["true"]);
    assert_eq!(code(&next), Some(0), "{}", stderr(&next));
}

#[test]
fn a_rule_for_the_keys_of_the_exclusive_entities_is_enough() {
    let rules = r#"
        [[allow]]
        who = ["*"]
        what = ["read", "write"]
        names = ["n1:op/v0", "v0", "cluster"]
    "#;
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, rules).expect("written");
    let path = file.path().to_str().expect("a path");
    let server = Daemon::start_with(&["--name", "n1", "--objects", "--rules", path]);
    let done = run(
        &server,
        &["--exclusive", "v0", "--shared", "cluster"],
        &["true"],
    );
    assert_eq!(code(&done), Some(0), "{}", stderr(&done));
}

#[test]
fn a_refusal_names_the_current_holder_and_not_a_former_operation() {
    let server = server();
    let former = fail(&server, "v0");
    let _holder = server.hold(&["--label", "night-backup", "v0"], "cat");
    for wait in [&[][..], &["--wait", "100ms"]] {
        let refused = run(&server, &[&["--exclusive", "v0"], wait].concat(), &["true"]);
        let text = stderr(&refused);
        assert_eq!(code(&refused), Some(1), "{text}");
        assert!(
            text.contains("night-backup") && !text.contains(&former),
            "{text}"
        );
    }
}

#[test]
fn a_refusal_after_a_restart_blames_no_operation() {
    let flags = ["--name", "n1", "--objects"];
    let mut server = Daemon::start_with(&flags);
    let _holder = server.hold(&["-s", "cluster"], "cat");
    server.kill_and_start_again_with(&flags);

    let refused = run(&server, &["--exclusive", "cluster"], &["true"]);
    assert_eq!(code(&refused), Some(75), "{}", stderr(&refused));
    assert!(!stderr(&refused).contains("in use"));
}

#[test]
fn a_time_limit_gives_the_command_all_of_its_time() {
    let server = server();
    let start = std::time::Instant::now();
    let flags = ["--exclusive", "v0", "--limit", "2s"];
    assert_eq!(code(&run(&server, &flags, &["sleep", "1000"])), Some(113));
    assert!(start.elapsed() >= Duration::from_secs(2));
}

#[test]
fn an_operation_keeps_its_entry_apart_from_a_users_object() {
    let server = server();
    let lookalike = r#"{"id":"7","name":"a","phase":"b","node":"c","since_ms":1}"#;
    for value in ["mine", lookalike] {
        put(&server, &format!("n1:op/v0={value}"));
        assert!(listed(&server).is_empty());
        let former = fail(&server, "v0");
        assert_eq!(
            code(&run(&server, &["--exclusive", "v0"], &["true"])),
            Some(1)
        );

        let flags = ["--exclusive", "v0", "--after", &former];
        let next = run(&server, &flags, &[&RMCTL, "op", "phase", "commit"]);
        assert_eq!(code(&next), Some(0), "{}", stderr(&next));
        assert!(listed(&server).is_empty());
        assert_eq!(get(&server, "n1:op/v0"), value);
    }
}

#[test]
fn an_entry_survives_a_users_write_to_its_key() {
    let server = server();
    let former = fail(&server, "v0");
    put(&server, "n1:op/v0=mine");
    assert_eq!(
        code(&run(&server, &["--exclusive", "v0"], &["true"])),
        Some(1)
    );

    server.run(&["op", "end", &former, "--force", "--reason", "test"]);
    assert!(listed(&server).is_empty());
    assert_eq!(get(&server, "n1:op/v0"), "mine");
}

#[test]
fn an_object_that_is_written_during_an_operation_outlives_it() {
    let server = server();
    let command = [&RMCTL, "txn", "put", "n1:op/v0=mine"];
    assert_eq!(
        code(&run(&server, &["--exclusive", "v0"], &command)),
        Some(0)
    );
    assert!(listed(&server).is_empty());
    assert_eq!(get(&server, "n1:op/v0"), "mine");
}

/// Earlier releases read, write and delete only the key `op/ENTITY`.
#[test]
fn entries_are_shared_with_earlier_releases() {
    let server = server();
    let own = fail(&server, "v0");
    let stored = JournalEntry::read(get(&server, "n1:op/v0").as_bytes());
    assert_eq!(stored.map(|entry| entry.id), Some(own));

    let id = "18f43a26fcfb3db878ad6e6c3b609637";
    let fields = r#""name":"resize","phase":"begun","node":"old","since_ms":1798166400000"#;
    put(&server, &format!(r#"n1:op/v0={{"id":"{id}",{fields}}}"#));
    assert_eq!(listed(&server), [id]);
    assert!(stderr(&run(&server, &["--exclusive", "v0"], &["true"])).contains(id));

    server.run(&["txn", "put", "--delete", "n1:op/v0"]);
    assert_eq!(
        code(&run(&server, &["--exclusive", "v0"], &["true"])),
        Some(0)
    );
}

#[tokio::test]
async fn an_operation_with_a_journal_takes_as_many_entities_as_one_without() {
    let server = server();
    let client = connect(&server.address, "client").await;
    let entities = (0..rm_rwlock::all::LOCKS_MAX).map(|index| format!("v{index}"));
    let all = entities.fold(request(&client), OperationRequest::exclusive);
    let operation = granted(all).await;
    assert_eq!(listed(&server).len(), rm_rwlock::all::LOCKS_MAX);
    granted(operation.finish()).await;
    assert!(listed(&server).is_empty());
}
