//! An in-process server and its clients.

use std::time::Duration;

use rm_core::session::packet::Body;
use rm_net::{Client, Node, NodeBuilder};
use tempfile::TempDir;

use super::{Raw, assert_no_panics, count_panics, hello, until};

/// An in-process server on a free port, with a temporary data directory.
#[derive(Debug)]
pub struct Cluster {
    /// The server.
    pub server: Node,
    /// The address on which the server listens.
    pub endpoint: String,
    /// The data directory.
    pub dir: TempDir,
}

impl Cluster {
    /// Starts a server with the given lease.
    pub async fn new(lease: Duration) -> Self {
        Self::with(lease, |builder| builder).await
    }

    /// Starts a server after `more` has adjusted its settings.
    pub async fn with(lease: Duration, more: impl FnOnce(NodeBuilder) -> NodeBuilder) -> Self {
        count_panics();
        let dir = tempfile::tempdir().expect("a directory");
        let builder = Node::builder()
            .name("server")
            .listen("127.0.0.1:0")
            .data_dir(dir.path())
            .lease(lease);
        let server = more(builder).start().await.expect("started");
        let endpoint = server
            .local_addr()
            .expect("the server is listening")
            .to_string();
        Self {
            server,
            endpoint,
            dir,
        }
    }

    /// Connects a client.
    pub async fn client(&self, name: &str) -> Client {
        connect(&self.endpoint, name).await
    }

    /// Opens a connection without sending anything.
    pub async fn raw(&self) -> Raw {
        Raw::connect(&self.endpoint).await
    }

    /// Opens a connection and completes the handshake.
    pub async fn session(&self, name: &[u8]) -> Raw {
        let mut raw = self.raw().await;
        raw.say(Body::Hello(hello(name))).await;
        assert!(matches!(raw.hear().await, Some(Body::Welcome(_))));
        raw
    }

    /// Waits until `condition` holds for the server.
    pub async fn until(&self, what: &str, condition: impl Fn(&Node) -> bool) {
        until(what, || condition(&self.server)).await;
    }

    /// Waits until the server has no resources, loans, requests or sessions left.
    pub async fn assert_nothing_is_left(&self) {
        self.until("nothing is left behind", |server| {
            let totals = server.totals();
            let status = server.status();
            (
                totals.resources,
                totals.loans,
                totals.waiting,
                status.sessions,
            ) == (0, 0, 0, 0)
        })
        .await;
        assert_no_panics();
    }
}

/// Connects a client to `endpoint`.
///
/// The last byte of `name` selects the read path, so that tests cover both paths reproducibly. For
/// example, `a` reads on the test's runtime, and `b` uses the default.
pub async fn connect(endpoint: &str, name: &str) -> Client {
    // Tests of cached credit must not depend on how soon their second step follows.
    let reads_on_runtime = name.bytes().last().is_some_and(|byte| byte % 2 == 1);
    let client = Client::builder()
        .cache_for(Duration::from_secs(600))
        .read_on_runtime(reads_on_runtime);
    let client = client.name(name).endpoint(endpoint);
    client.connect().await.expect("connected")
}
