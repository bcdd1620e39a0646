//! Tests of counters at a standalone server: restarts, copies of the directory, and lost clients.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rm_net::dlm::CounterError;
use rm_net::{Node, NodeBuilder};
use rm_rwlock::AcquireError;
use rm_test_support::net::{Cluster, connect, connect_with, long_cache, within};
use rm_test_support::proxy::{Cable, Proxy};
use tempfile::TempDir;

use super::LONG;

const SHORT: Duration = Duration::from_secs(1);

/// A data directory and an address that are reused each time the server restarts.
struct Site {
    dir: TempDir,
    lease: Duration,
}

impl Site {
    fn new(lease: Duration) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        Self { dir, lease }
    }

    fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    fn address(&self) -> String {
        format!("unix:{}", self.dir.path().join("socket").display())
    }

    fn builder(&self) -> NodeBuilder {
        let builder = Node::builder().listen(self.address()).lease(self.lease);
        builder.wait_if_empty(false).data_dir(self.data())
    }

    async fn start(&self) -> Node {
        self.builder().start().await.expect("started")
    }

    /// Starts a server, adds 1 to the counter `name`, and stops the server cleanly.
    async fn add_in_one_run(&self, name: &str) -> Result<u128, CounterError> {
        let server = self.start().await;
        let sum = within("the sum", server.counter(name).add(1)).await;
        server.stop().await;
        sum
    }
}

/// Copies the files of a directory. Existing files are overwritten in place.
fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for entry in fs::read_dir(from).expect("readable") {
        let entry = entry.expect("readable");
        fs::copy(entry.path(), to.join(entry.file_name())).expect("copied");
    }
}

#[track_caller]
fn assert_doubtful(outcome: &Result<u128, CounterError>) {
    let is_doubtful = matches!(outcome, Err(CounterError::Doubtful { .. }));
    assert!(is_doubtful, "{outcome:?}");
}

#[tokio::test]
async fn clean_restarts_keep_a_counter_and_new_names_start_at_0() {
    let site = Site::new(LONG);
    for expected in 1..=3 {
        assert_eq!(site.add_in_one_run("orders").await.ok(), Some(expected));
    }
    assert_eq!(site.add_in_one_run("new").await.ok(), Some(1));
}

#[tokio::test]
async fn a_restart_while_a_client_holds_a_lock_keeps_the_lock_and_the_counters() {
    let site = Site::new(LONG);
    let server = site.start().await;
    let client = connect_with(&site.address(), "a", long_cache).await;
    let guard = client.rw_lock("leader").write_owned().await.expect("free");
    client.counter("cached").add(7).await.expect("granted");
    server.counter("returned").add(3).await.expect("granted");
    assert!(!server.stop().await.is_clean);

    let server = site.start().await;
    for (name, expected) in [("cached", 8), ("returned", 4), ("new", 1)] {
        let sum = within("the sum", server.counter(name).add(1)).await;
        assert_eq!(sum.ok(), Some(expected), "{name}");
    }
    assert!(server.rw_lock("leader").try_write().await.is_err());
    assert!(guard.is_valid());
}

#[tokio::test]
async fn a_directory_that_is_restored_in_place_does_not_repeat_numbers() {
    let site = Site::new(LONG);
    let backup = site.dir.path().join("backup");
    site.add_in_one_run("orders").await.expect("counted");
    copy_files(&site.data(), &backup);
    let server = site.start().await;
    assert_eq!(server.counter("orders").add(1).await.ok(), Some(2));
    server.stop().await;
    copy_files(&backup, &site.data());
    assert_doubtful(&site.add_in_one_run("orders").await);
}

#[tokio::test]
async fn a_counter_that_is_newer_than_a_restored_backup_does_not_repeat_numbers() {
    let site = Site::new(LONG);
    let backup = site.dir.path().join("backup");
    let server = site.start().await;
    copy_files(&site.data(), &backup);
    assert_eq!(server.counter("orders").add(1).await.ok(), Some(1));
    server.stop().await;
    // A crash saves no ledgers.
    fs::remove_file(site.data().join("ledgers")).expect("removed");
    copy_files(&backup, &site.data());
    assert_doubtful(&site.add_in_one_run("orders").await);
}

#[tokio::test]
async fn a_new_counter_waits_until_its_name_can_be_written() {
    let site = Site::new(LONG);
    let (server, moved) = (site.start().await, site.dir.path().join("moved"));
    assert_eq!(server.counter("old").add(1).await.ok(), Some(1));
    fs::rename(site.data(), &moved).expect("renamed");
    let new = server.counter("new");
    let brief = new.clone().timeout(Duration::from_millis(200));
    assert!(brief.add(1).await.is_err());
    assert_eq!(server.counter("old").add(1).await.ok(), Some(2));
    fs::rename(&moved, site.data()).expect("renamed");
    assert_eq!(within("the sum", new.add(1)).await.ok(), Some(1));
}

#[tokio::test]
async fn values_that_an_older_version_left_untouched_are_not_loaded() {
    let site = Site::new(LONG);
    site.add_in_one_run("orders").await.expect("counted");
    // Move the ledger files (the saved lock state) away while the next server runs, to simulate an
    // older version that ignores them. Rename them, because a copy would not be recognized as the
    // same file.
    let files = ["ledgers", "ledgers.seal"];
    let move_files = |from: &Path, to: &Path| {
        for file in files {
            fs::rename(from.join(file), to.join(file)).expect("renamed");
        }
    };
    move_files(&site.data(), site.dir.path());
    site.start().await.stop().await;
    move_files(site.dir.path(), &site.data());
    assert_doubtful(&site.add_in_one_run("orders").await);
}

#[tokio::test]
async fn a_damaged_file_puts_counters_in_doubt_across_later_clean_restarts() {
    let site = Site::new(LONG);
    site.add_in_one_run("orders").await.expect("counted");
    let path = site.data().join("ledgers");
    let mut bytes = fs::read(&path).expect("saved");
    let in_value = bytes.len() - 12;
    bytes[in_value] ^= 1;
    fs::write(&path, bytes).expect("written");
    site.start().await.stop().await;
    assert_doubtful(&site.add_in_one_run("orders").await);
}

#[cfg(feature = "objects")]
#[tokio::test]
async fn a_start_that_fails_leaves_the_saved_counters_to_the_next() {
    let site = Site::new(LONG);
    site.add_in_one_run("orders").await.expect("counted");
    let refused = site.builder().name("a:b").objects().start().await;
    refused.expect_err("object servers have no colon in their names");
    assert_eq!(site.add_in_one_run("orders").await.ok(), Some(2));
}

#[tokio::test]
async fn a_reader_borrows_nothing() {
    let cluster = Cluster::start().await;
    let writer = cluster.client_with("w", long_cache).await;
    let reader = cluster.client_with("r", long_cache).await;
    writer.counter("orders").add(5).await.expect("granted");
    assert_eq!(reader.counter("orders").current().await.ok(), Some(5));
    assert_eq!(reader.counter("new").current().await.ok(), Some(0));
    assert_eq!(cluster.server.totals().loans, 0);
    assert_eq!(cluster.server.totals().grants, 1);
}

#[tokio::test]
async fn after_a_flush_the_loss_of_the_writer_causes_no_doubt() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let writer = connect_with(&proxy.endpoint, "w", long_cache).await;
    let counter = writer.counter("orders");
    counter.add(5).await.expect("granted");
    counter.flush().await.expect("confirmed");
    proxy.set(Cable::Held);
    let sum = within("the sum", cluster.server.counter("orders").add(1)).await;
    assert_eq!(sum.ok(), Some(6));
}

#[tokio::test]
async fn deleting_a_counter_frees_the_servers_memory() {
    let cluster = Cluster::start().await;
    let client = cluster.client_with("a", long_cache).await;
    let counter = client.counter("orders");
    counter.add(5).await.expect("granted");
    counter.delete().await.expect("granted");
    let is_empty = |server: &Node| server.totals().resources == 0;
    cluster.until("the counter is evicted", is_empty).await;
    assert_eq!(counter.add(1).await.ok(), Some(1));
}

#[tokio::test]
async fn a_call_ends_at_its_timeout_when_the_server_does_not_answer() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let client = connect(&proxy.endpoint, "a").await;
    proxy.set(Cable::Held);
    let counter = client.counter("orders").timeout(Duration::from_millis(20));
    let outcomes = async { [counter.add(1).await, counter.current().await] };
    for outcome in within("the timeouts", outcomes).await {
        let Err(CounterError::Acquire(AcquireError::Unavailable)) = outcome else {
            panic!("{outcome:?}");
        };
    }
}

mod timed {
    use super::*;

    #[tokio::test]
    async fn a_counter_whose_writer_is_lost_during_a_restart_is_in_doubt() {
        let site = Site::new(SHORT);
        let server = site.builder().listen("127.0.0.1:0").start().await;
        let server = server.expect("started");
        let endpoint = server
            .local_addr()
            .expect("the server is listening")
            .to_string();
        let proxy = Proxy::to(&endpoint).await;
        let client = connect_with(&proxy.endpoint, "a", long_cache).await;
        client.counter("orders").add(1).await.expect("granted");
        proxy.set(Cable::Held);
        server.stop().await;
        assert_doubtful(&site.add_in_one_run("orders").await);
        assert_eq!(site.add_in_one_run("new").await.ok(), Some(1));
    }
}
