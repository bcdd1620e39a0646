//! Tests of the server's memory use.

use rm_test_support::cli::Daemon;
use rm_test_support::net::{connect, until};
use tokio::task::JoinSet;

#[tokio::test]
async fn server_returns_the_memory_of_evicted_locks() {
    let server = Daemon::start();
    let client = connect(&server.address, "client").await;
    let start = server.heap_bytes();
    let mut guards = Vec::new();
    for batch in 0..800 {
        let requests = (0..50).map(|index| {
            let lock = client.rw_lock(format!("{batch}/{index:0240}"));
            async move { lock.write_owned().await.expect("granted") }
        });
        guards.extend(requests.collect::<JoinSet<_>>().join_all().await);
    }
    // This client's state keeps the end of the server's heap in use.
    let other = connect(&server.address, "other").await;
    let _guard = other.rw_lock("other").write_owned().await.expect("granted");
    let limit = start + (server.heap_bytes() - start) / 4;
    drop(guards);
    client.close().await;
    until("three quarters are returned", || {
        server.heap_bytes() <= limit
    })
    .await;
}
