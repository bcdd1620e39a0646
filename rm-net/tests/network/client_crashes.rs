//! Tests of how long a killed client blocks its cached locks.
//!
//! The server's lease outlasts every test, so a grant shows that the server did not wait for it.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::time::Duration;

use rm_net::{Client, ConnectError};
use rm_rwlock::AcquireError;
use rm_test_support::net::process::Process;
use rm_test_support::net::{Cluster, connect, within};
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::net::{UnixListener, UnixStream};

const LEASE: Duration = Duration::from_secs(600);

/// A server that also listens on a Unix socket.
struct Host {
    cluster: Cluster,
    socket: String,
    dir: TempDir,
}

impl Host {
    async fn start() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let private = DirBuilder::new().mode(0o700).create(dir.path().join("rm"));
        private.expect("created");
        let socket = format!("unix:{}/rm/agent.sock", dir.path().display());
        let cluster = Cluster::with(|server| server.listen(&socket)).await;
        Self {
            cluster,
            socket,
            dir,
        }
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.dir.path().display())
    }

    async fn successor(&self, state_file: &str, timeout: Duration) -> Result<Client, ConnectError> {
        let builder = Client::builder().endpoint(&self.cluster.endpoint);
        builder
            .state_file(state_file)
            .connect_timeout(timeout)
            .connect()
            .await
    }

    async fn assert_granted(&self) {
        let granted = within(
            "the lock is free",
            self.cluster.server.rw_lock("x").write_owned(),
        );
        assert!(granted.await.expect("granted").is_valid());
    }

    async fn assert_blocked(&self) {
        let tried = self.cluster.server.rw_lock("x").try_write().await.map(drop);
        assert!(matches!(tried, Err(AcquireError::Busy { .. })), "{tried:?}");
    }
}

async fn started(endpoint: &str, option: &str) -> Process {
    let mut client = Process::past_user(endpoint, option);
    client.heard::<u8>("released").await;
    client
}

async fn crash(endpoint: &str, option: &str) {
    started(endpoint, option).await.signal(Signal::KILL);
}

#[tokio::test]
async fn the_exit_of_a_local_client_frees_its_locks() {
    let host = Host::start().await;
    crash(&host.socket, "default").await;
    host.assert_granted().await;
}

#[tokio::test]
async fn a_client_that_offers_no_proof_keeps_its_lease() {
    let host = Host::start().await;
    crash(&host.socket, "no proof").await;
    host.assert_blocked().await;
}

#[tokio::test]
async fn a_client_with_persistent_locks_keeps_its_lease() {
    let host = Host::start().await;
    crash(&host.socket, "persistent").await;
    host.assert_blocked().await;
}

#[tokio::test]
async fn a_connection_that_a_proxy_closes_proves_nothing() {
    let host = Host::start().await;
    let (listener, server) = (
        UnixListener::bind(host.path("proxy")),
        host.path("rm/agent.sock"),
    );
    let proxy = tokio::spawn(async move {
        let (mut client, _) = listener?.accept().await?;
        tokio::io::copy_bidirectional(&mut client, &mut UnixStream::connect(server).await?).await
    });
    let client = connect(&format!("unix:{}", host.path("proxy")), "proxied").await;
    let guard = client.rw_lock("x").write_owned().await.expect("granted");
    proxy.abort();
    host.assert_blocked().await;
    assert!(guard.is_valid());
}

#[tokio::test]
async fn a_shorter_lease_limits_the_wait() {
    let host = Host::start().await;
    crash(&host.cluster.endpoint, "short lease").await;
    host.assert_granted().await;
}

#[tokio::test]
async fn a_client_cannot_lengthen_the_lease() {
    let host = Host::start().await;
    let client = Client::builder().endpoint(&host.socket).lease(2 * LEASE);
    assert_eq!(
        client.connect().await.expect("connected").lease(),
        Some(LEASE)
    );
}

#[tokio::test]
async fn a_lease_below_the_minimum_is_refused() {
    let host = Host::start().await;
    let client = Client::builder()
        .endpoint(&host.socket)
        .lease(Duration::ZERO);
    assert!(matches!(
        client.connect().await,
        Err(ConnectError::BadLease { .. })
    ));
}

#[tokio::test]
async fn an_uncached_client_can_exit_directly_after_a_release() {
    let host = Host::start().await;
    Process::past_user(&host.cluster.endpoint, "uncached")
        .ended()
        .await;
    host.assert_granted().await;
}

#[tokio::test]
async fn a_successor_frees_the_locks_of_its_predecessor() {
    let host = Host::start().await;
    crash(&host.cluster.endpoint, &host.path("state")).await;
    let successor = host.successor(&host.path("state"), LEASE).await;
    let lock = successor.expect("connected").rw_lock("x");
    drop(lock.try_write().await.expect("the first attempt succeeds"));
}

#[tokio::test]
async fn a_successor_proves_nothing_about_a_client_that_opted_out() {
    for options in ["no proof,FILE", "FILE,no proof", "persistent,FILE"] {
        let host = Host::start().await;
        let options = options.replace("FILE", &host.path("state"));
        crash(&host.cluster.endpoint, &options).await;
        let successor = host.successor(&host.path("state"), LEASE).await;
        let _successor = successor.expect("connected");
        host.assert_blocked().await;
    }
}

#[tokio::test]
async fn the_state_file_of_a_running_client_is_refused() {
    let host = Host::start().await;
    let _running = started(&host.cluster.endpoint, &host.path("state")).await;
    let second = host.successor(&host.path("state"), Duration::ZERO).await;
    assert!(matches!(second, Err(ConnectError::StateFile { .. })));
}

#[tokio::test]
async fn closing_a_client_unlocks_its_state_file() {
    let host = Host::start().await;
    let first = host
        .successor(&host.path("state"), LEASE)
        .await
        .expect("connected");
    let guard = first.rw_lock("x").write_owned().await.expect("granted");
    first.close().await;
    let second = within(
        "the file is free",
        host.successor(&host.path("state"), LEASE),
    )
    .await;
    assert!(second.is_ok() && !guard.is_valid());
}

#[tokio::test]
async fn a_client_discovers_its_server_as_rmctl_does() {
    for variable in ["RM_ENDPOINTS", "XDG_RUNTIME_DIR"] {
        let host = Host::start().await;
        let value = match variable {
            "RM_ENDPOINTS" => host.cluster.endpoint.clone(),
            _ => host.path(""),
        };
        let mut client = Process::discovering(variable, &value);
        client.heard::<u8>("released").await;
        assert_eq!(host.cluster.server.totals().loans, 1);
    }
}
