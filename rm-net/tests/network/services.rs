//! Tests of what a service needs around its locks: readiness, clear errors and a handover.

use std::time::Duration;

use futures_util::FutureExt as _;
use rm_net::{AcquireError, Client, ConnectError, Node};
use rm_test_support::net::within;

const LEASE: Duration = Duration::from_secs(600);

/// Returns a directory, and an address in it at which no server listens yet.
fn unused_address() -> (tempfile::TempDir, String) {
    let dir = tempfile::tempdir().expect("a directory");
    let address = format!("unix:{}", dir.path().join("socket").display());
    (dir, address)
}

#[tokio::test]
async fn connected_completes_when_a_server_starts() {
    let (dir, address) = unused_address();
    let client = Client::from_env().endpoint(&address).await.expect("valid");
    assert!(client.connected().now_or_never().is_none());

    let server = Node::builder()
        .listen(&address)
        .wait_if_empty(false)
        .data_dir(dir.path().join("data"));
    let _server = server.start().await.expect("started");
    assert_eq!(within("the connection", client.connected()).await, Ok(()));
    assert!(client.is_connected());
}

#[tokio::test]
async fn connected_fails_when_the_client_is_closed() {
    let (_dir, address) = unused_address();
    let client = Client::from_env().endpoint(&address).await.expect("valid");
    let (outcome, ()) = tokio::join!(within("the end", client.connected()), client.close());
    assert_eq!(outcome, Err(ConnectError::Closed));
}

#[tokio::test]
async fn unavailable_names_the_addresses_until_the_client_is_closed() {
    let (_dir, address) = unused_address();
    let client = Client::from_env().endpoint(&address).await.expect("valid");
    let request = client.rw_lock("x").write_owned();
    let error = request
        .timeout(Duration::from_millis(10))
        .await
        .expect_err("no server");
    assert_eq!(error, AcquireError::Unavailable);
    assert!(error.to_string().contains(&address), "{error}");

    client.close().await;
    assert!(!error.to_string().contains(&address), "{error}");
}

#[tokio::test]
async fn missing_server_is_temporary_and_a_bad_address_is_not() {
    let (_dir, address) = unused_address();
    for (endpoint, is_temporary) in [(&*address, true), ("no port", false)] {
        let builder = Client::builder().endpoint(endpoint);
        let error = builder
            .connect_timeout(Duration::from_millis(50))
            .await
            .expect_err("no server");
        assert_eq!(error.is_temporary(), is_temporary, "{error}");
    }
}

#[tokio::test]
async fn denied_conversion_claims_a_cycle_only_with_proof() {
    use rm_core::owner::Precedence::First;
    use rm_types::{ByteRangeType, RangeCredit};

    let lock = Node::in_process().resource::<ByteRangeType>("x");
    let (read, write) = (
        ByteRangeType::read(..1),
        ByteRangeType::default().write(..1),
    );
    let mut older = lock.acquire(read.clone()).await.expect("free");
    let mut younger = lock.acquire(read).await.expect("free");

    // A conversion that waits its turn would pass the older one, and get its additional unit.
    let mut upgrade = Box::pin(older.convert(write.clone()).precedence(First));
    assert!(upgrade.as_mut().now_or_never().is_none());

    let more_units = RangeCredit::new(..1, 2);
    for (target, start) in [
        (write, "deadlock: another"),
        (more_units, "possible deadlock: an older"),
    ] {
        let conversion = younger.convert(target).precedence(First);
        let error = conversion.await.expect_err("denied");
        assert!(matches!(error, AcquireError::WouldDeadlock { .. }));
        assert!(error.to_string().starts_with(start), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn in_process_client_follows_the_paused_clock() {
    let client = Client::in_process();
    let _guard = client.rw_lock("x").write_owned().await.expect("free");
    let request = client.clone().rw_lock("x").write_owned().timeout(LEASE);
    assert!(matches!(request.await, Err(AcquireError::Timeout { .. })));
}

#[tokio::test]
async fn closing_an_in_process_client_ends_its_locks() {
    let client = Client::in_process();
    let guard = client.rw_lock("x").write_owned().await.expect("free");
    assert_eq!(client.connected().await, Ok(()));

    client.close().await;
    assert!(!guard.is_valid() && !client.is_connected());
    let denied = client.rw_lock("y").write_owned().await;
    assert_eq!(denied.err(), Some(AcquireError::ShuttingDown));
}
