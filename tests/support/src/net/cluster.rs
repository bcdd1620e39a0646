//! An in-process server and its clients.

use std::time::Duration;

use rm_net::{Client, ClientBuilder, Node, NodeBuilder};
use rm_protocol::session::packet::Body;
use tempfile::TempDir;

use super::{LONG_LEASE, Raw, assert_no_panics, connect, connect_with, count_panics, hello, until};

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
    /// Starts a server with [`LONG_LEASE`].
    pub async fn start() -> Self {
        Self::with(|builder| builder).await
    }

    /// Starts a server with another lease. A test with a short one belongs in a `timed` module.
    pub async fn with_lease(lease: Duration) -> Self {
        Self::with(|builder| builder.lease(lease)).await
    }

    /// Starts a server after `more` has adjusted its settings.
    pub async fn with(more: impl FnOnce(NodeBuilder) -> NodeBuilder) -> Self {
        count_panics();
        let dir = tempfile::tempdir().expect("a directory");
        let builder = Node::builder()
            .name("server")
            .listen("127.0.0.1:0")
            .wait_if_empty(false)
            .data_dir(dir.path())
            .lease(LONG_LEASE);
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

    /// Connects a client with the README's settings.
    pub async fn client(&self, name: &str) -> Client {
        connect(&self.endpoint, name).await
    }

    /// Connects a client after `change` has adjusted its settings.
    pub async fn client_with(
        &self,
        name: &str,
        change: impl FnOnce(ClientBuilder) -> ClientBuilder,
    ) -> Client {
        connect_with(&self.endpoint, name, change).await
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
