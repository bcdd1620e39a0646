//! Multi-process tests of six basic reader and writer scenarios, writer starvation and a server
//! restart. Each reader and writer is a separate `rmctl hold` process. The server runs in the test
//! process, so that the tests can inspect its ledger (its record of credit).
//!
//! The tests observe the server's ledger and the output of `rmctl`, and never rely on elapsed time.
//! `rm-tests` runs the same scenarios and counts every message (`tests/conformance.md`
//! lists them).

use std::process::Command;
use std::time::Duration;

use rm_core::credit::Credit as _;
use rm_core::id::ResourceKey;
use rm_core::runtime::Handle;
use rm_net::Node;
use rm_rwlock::{RwCredit, RwLockType};
use rm_test_support::cli::{objects, rmctl};
use rm_test_support::net::LONG_LEASE;
use rm_test_support::process::{Running, code, finish, stderr};
use rm_test_support::wait::wait_until;
use serde_json::Value;
use tempfile::TempDir;
use tokio::runtime::Runtime;

const NAME: &str = "volumes/42";
const READ: RwCredit = RwCredit::READ;

/// An in-process server and its ledger for the lock.
struct Server {
    runtime: Runtime,
    node: Node,
    lock: Handle<RwLockType>,
    dir: TempDir,
}

impl Server {
    fn start() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        Self::start_on(dir, LONG_LEASE)
    }

    fn start_on(dir: TempDir, lease: Duration) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let builder = Node::builder().name("server").listen("127.0.0.1:0");
        let builder = builder.data_dir(dir.path()).lease(lease);
        let node = runtime.block_on(builder.start()).expect("started");
        let key = ResourceKey::new(NAME.as_bytes()).expect("a valid name");
        // The handle keeps the ledger from being evicted when it is idle.
        let lock = node
            .domain()
            .resource(&key)
            .expect("the domain has capacity");
        Self {
            runtime,
            node,
            lock,
            dir,
        }
    }

    fn rmctl(&self, args: &[&str]) -> Command {
        let mut command = rmctl(args);
        let address = self.node.local_addr().expect("the server is listening");
        command.env("RM_ENDPOINTS", address.to_string());
        command
    }

    /// Starts a process that requests a read lock.
    fn reader(&self, label: &str) -> Holder {
        self.start_holder(&["--json", "hold", "-s", "--label", label, NAME])
    }

    /// Starts a process that requests a write lock.
    fn writer(&self, label: &str) -> Holder {
        self.start_holder(&["--json", "hold", "-x", "--label", label, NAME])
    }

    fn start_holder(&self, args: &[&str]) -> Holder {
        Holder(Running::start(self.rmctl(args)))
    }

    /// Returns the lock's total credit.
    fn capital(&self) -> RwCredit {
        *self.lock.capital()
    }

    /// Returns the loans to the processes, in order of arrival, and the server's remaining credit.
    /// Panics if the ledger does not balance.
    fn ledgers(&self) -> (Vec<RwCredit>, RwCredit) {
        self.lock.with_owner(|owner| {
            owner.check();
            assert_eq!(owner.holds().count(), 0, "the server itself holds nothing");
            let loans: Vec<_> = owner.loans().map(|(_, loan)| *loan).collect();
            (loans, *owner.cached())
        })
    }

    /// Asserts that one process has borrowed all credit, as a writer needs to.
    #[track_caller]
    fn assert_one_has_all(&self) {
        assert_eq!(self.ledgers(), (vec![self.capital()], RwCredit::empty()));
    }

    #[track_caller]
    fn assert_one_has_a_slice(&self) {
        let loan = share_and_slice(self.capital());
        assert_eq!(self.ledgers(), (vec![loan], self.capital().less(&loan)));
    }

    /// Waits until `count` requests are waiting at the server.
    #[track_caller]
    fn until_waiting(&self, count: u64) {
        // A process first prefetches with a `try` request, which keeps no place in the queue.
        wait_until("the requests wait", || {
            self.lock.with_owner(|owner| {
                let is_settled = owner.waiting().all(|request| !request.try_only);
                is_settled && owner.waiting().len() as u64 == count
            })
        });
    }

    /// Returns the sorted labels of the holders and of the waiters that `rmctl show` reports.
    fn shown(&self) -> (Vec<String>, Vec<String>) {
        let output = finish(self.rmctl(&["--json", "show", NAME]));
        assert_eq!(code(&output), Some(0), "{}", stderr(&output));
        let shown = &objects(&output)[0];
        let entries = shown["entries"].as_array().expect("a list");
        let labels = |kind: &str| {
            let some = entries.iter().filter(|entry| entry["kind"] == kind);
            let labels = some.map(|entry| entry["label"].as_str().expect("a string").to_owned());
            let mut labels: Vec<_> = labels.collect();
            labels.sort_unstable();
            labels
        };
        (labels("holds"), labels("waits"))
    }

    #[track_caller]
    fn assert_shown(&self, holds: &[&str], waits: &[&str]) {
        let (shown_holds, shown_waits) = self.shown();
        assert_eq!((shown_holds, shown_waits), (owned(holds), owned(waits)));
    }

    /// Asserts that all credit is returned and that the server stops without outstanding loans.
    #[track_caller]
    fn end(self) {
        wait_until("all credit is returned", || self.node.totals().loans == 0);
        assert_eq!(self.ledgers(), (Vec::new(), self.capital()));
        assert_eq!(self.node.totals().waiting, 0);
        let report = self.runtime.block_on(self.node.stop());
        assert_eq!(report.loans, 0);
    }
}

/// A process that waits for the lock or holds it.
struct Holder(Running);

impl Holder {
    /// Waits until the process reports that it holds the lock, and returns its fencing token.
    #[track_caller]
    fn held(&self) -> u64 {
        let line = self.0.lines.next().expect("a line");
        let event: Value = serde_json::from_str(&line).expect("an object");
        assert_eq!(event["event"], "held", "{line}");
        event["locks"][0]["fence"].as_u64().expect("a token")
    }

    /// Closes the process's input, and waits for it to report the release and exit.
    #[track_caller]
    fn release(mut self) {
        self.0.close_stdin();
        assert!(self.0.lines.find("released").is_some());
        assert_eq!(self.0.end().code(), Some(0));
    }
}

fn owned(labels: &[&str]) -> Vec<String> {
    labels.iter().copied().map(String::from).collect()
}

/// Returns how much of the credit `free` a reader gets or keeps when there are other readers. This
/// is the credit for one read lock, plus a sixteenth of the rest.
fn share_and_slice(free: RwCredit) -> RwCredit {
    let slice = free.less(&READ).slice(16);
    READ.join(&slice).expect("part of the free credit")
}

#[test]
fn read_when_free() {
    let server = Server::start();
    let reader = server.reader("r1");
    assert!(reader.held() > 0);
    // Even the only reader leaves credit for other readers.
    server.assert_one_has_a_slice();
    server.assert_shown(&["r1"], &[]);
    reader.release();
    server.end();
}

#[test]
fn read_when_another_process_reads() {
    let server = Server::start();
    let first = server.reader("r1");
    let first_fence = first.held();
    let second = server.reader("r2");
    assert_eq!(second.held(), first_fence, "no writer came between them");
    let one = share_and_slice(server.capital());
    let two = share_and_slice(server.capital().less(&one));
    let rest = server.capital().less(&one).less(&two);
    assert_eq!(server.ledgers(), (vec![one, two], rest));
    server.assert_shown(&["r1", "r2"], &[]);
    first.release();
    second.release();
    server.end();
}

#[test]
fn read_when_another_process_writes() {
    let server = Server::start();
    let writer = server.writer("w1");
    let write_fence = writer.held();
    let reader = server.reader("r1");
    server.until_waiting(1);
    server.assert_one_has_all();
    server.assert_shown(&["w1"], &["r1"]);
    writer.release();
    assert!(reader.held() > write_fence);
    server.assert_shown(&["r1"], &[]);
    reader.release();
    server.end();
}

#[test]
fn write_when_free() {
    let server = Server::start();
    let writer = server.writer("w1");
    assert!(writer.held() > 0);
    server.assert_one_has_all();
    server.assert_shown(&["w1"], &[]);
    writer.release();
    server.end();
}

#[test]
fn write_when_other_processes_read() {
    let server = Server::start();
    let (first, second) = (server.reader("r1"), server.reader("r2"));
    let read_fence = first.held().max(second.held());
    let writer = server.writer("w1");
    server.until_waiting(1);
    server.assert_shown(&["r1", "r2"], &["w1"]);
    first.release();
    server.until_waiting(1);
    server.assert_shown(&["r2"], &["w1"]);
    second.release();
    assert!(writer.held() > read_fence);
    server.assert_one_has_all();
    writer.release();
    server.end();
}

#[test]
fn write_when_another_process_writes() {
    let server = Server::start();
    let mut holder = server.writer("w0");
    let mut fence = holder.held();
    for label in ["w1", "w2", "w3"] {
        let next = server.writer(label);
        server.until_waiting(1);
        server.assert_one_has_all();
        assert_eq!(server.shown().1, [label]);
        holder.release();
        let next_fence = next.held();
        assert!(next_fence > fence, "{next_fence} after {fence}");
        (holder, fence) = (next, next_fence);
        server.assert_one_has_all();
    }
    holder.release();
    server.end();
}

/// The first reader uses only part of the credit that it has borrowed, so there is enough for
/// another reader. The late reader must still wait, because the writer asked first.
#[test]
fn reader_waits_behind_waiting_writer_of_another_process() {
    let server = Server::start();
    let early = server.reader("early");
    let early_fence = early.held();
    let writer = server.writer("writer");
    server.until_waiting(1);
    let late = server.reader("late");
    server.until_waiting(2);
    server.assert_one_has_a_slice();
    server.assert_shown(&["early"], &["late", "writer"]);
    early.release();
    let write_fence = writer.held();
    assert!(write_fence > early_fence);
    server.until_waiting(1);
    server.assert_one_has_all();
    server.assert_shown(&["writer"], &["late"]);
    writer.release();
    assert!(late.held() > write_fence);
    late.release();
    server.end();
}

mod timed {
    use super::*;

    /// Guards against known bug K14: a restarted server must not lend credit that an old lease
    /// still covers.
    #[test]
    fn restarted_server_treats_all_credit_as_lent_until_old_leases_expire() {
        let lease = Duration::from_secs(1);
        let former = Server::start_on(tempfile::tempdir().expect("a directory"), lease);
        let mut holder = former.writer("former");
        let former_fence = holder.held();
        let report = former.runtime.block_on(former.node.stop());
        assert!(!report.is_clean && report.loans == 1);
        let server = Server::start_on(former.dir, lease);
        server.assert_one_has_all();
        let writer = server.writer("new");
        assert!(writer.held() > former_fence);
        assert!(holder.0.lines.find("lost").is_some());
        assert_eq!(holder.0.end().code(), Some(113));
        writer.release();
        server.end();
    }
}
