//! The in-process client that serves `Client.local()`.
//!
//! Like a server, it outlives each session. Tokens therefore keep rising when the Python client is
//! reopened, and the remaining guards of a closed session still block new requests.

use std::sync::{Arc, OnceLock};

use rm_core::modes::DeclaredType;
use rm_node::internal::ClientExt as _;
use rm_node::{Client, ClientBuilder};
use rm_process::ProcessBound;
use tokio::sync::watch;

/// The owner of all locks, which starts with its first session.
pub(crate) struct LocalServer {
    client: ProcessBound<OnceLock<Client>>,
    pub(crate) declared: Arc<[DeclaredType]>,
}

impl LocalServer {
    pub(crate) fn new(declared: Arc<[DeclaredType]>) -> Self {
        let client = ProcessBound::new(OnceLock::new());
        Self { client, declared }
    }

    /// Opens a session. Returns `None` in a forked child.
    pub(crate) fn connect(&self) -> Option<LocalSession> {
        if ProcessBound::is_inherited(&self.client) {
            return None;
        }

        let client = self.client.get_or_init(|| {
            let types = self.declared.iter().copied();
            let builder = types.fold(Client::builder(), ClientBuilder::register);
            builder.in_process()
        });
        Some(LocalSession {
            client: client.with_own_terms(),
            is_closed: watch::Sender::default(),
            guards: watch::Sender::default(),
        })
    }
}

/// The use of a [`LocalServer`] until the client is closed.
#[derive(Clone)]
pub(crate) struct LocalSession {
    pub(crate) client: Client,
    is_closed: watch::Sender<bool>,
    /// A channel that has one receiver for each guard.
    guards: watch::Sender<()>,
}

impl LocalSession {
    /// Counts a guard until the result is dropped.
    pub(crate) fn count_guard(&self) -> watch::Receiver<()> {
        self.guards.subscribe()
    }

    pub(crate) fn is_closed(&self) -> bool {
        *self.is_closed.borrow()
    }

    /// Waits until the session is closed.
    pub(crate) async fn closed(&self) {
        let mut receiver = self.is_closed.subscribe();
        let _ = receiver.wait_for(|is_closed| *is_closed).await;
    }

    /// Fails the waiting requests, and waits until all guards are released.
    pub(crate) async fn close(&self) {
        self.is_closed.send_replace(true);
        self.guards.closed().await;
    }
}
