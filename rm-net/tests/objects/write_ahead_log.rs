//! Tests of the limit on the size of the write-ahead log.

use std::fs::OpenOptions;

use rm_net::objects::CommitError;
use rm_test_support::net::until_async;

use crate::servers::ObjectServers;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_reader_stops_writes_at_the_limit_and_the_log_shrinks_when_it_ends() {
    let servers = ObjectServers::start().await;
    let client = servers.client().await;
    let own = client.object("n1:own").expect("a name");
    let put = async || client.transaction().put(&own, b"1").await;
    put().await.expect("committed");
    let dir = servers.dir.path().join("n1");
    let reader = rusqlite::Connection::open(dir.join("objects.db")).expect("opened");
    reader.execute_batch("BEGIN").expect("begun");
    let read = reader.query_row("SELECT count(*) FROM objects", [], |_| Ok(()));
    read.expect("read");
    put().await.expect("a reader alone stops no write");

    // Grow the write-ahead log without writing data, to simulate the commits that pile up while the
    // reader's transaction is open.
    let log = OpenOptions::new()
        .write(true)
        .open(dir.join("objects.db-wal"));
    let log = log.expect("opened");
    log.set_len(2 << 30).expect("extended");
    let refused = put().await;
    let Err(CommitError::Unavailable { text, .. }) = &refused else {
        panic!("{refused:?}");
    };
    assert!(text.contains("another process keeps reading"), "{text}");

    drop(reader);
    until_async("writes work again", async || put().await.is_ok()).await;
    assert!(log.metadata().expect("the log exists").len() <= 4 << 20);
}
