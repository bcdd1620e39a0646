//! The source of a process's locks: a server, or a node within the process.

use std::sync::Arc;
use std::time::Duration;

use rm_core::modes::DeclaredType;
use rm_core::runtime::Domain;
use rm_node::{Client, ConnectError, Node};

/// A client that has connected.
#[derive(Clone)]
pub(crate) struct ConnectedClient {
    pub(crate) backend: Backend,
    pub(crate) caches: bool,
    /// The custom lock types that are registered.
    pub(crate) declared: Arc<[DeclaredType]>,
}

#[derive(Clone)]
pub(crate) enum Backend {
    Remote(Client),
    Local(Node),
}

impl Backend {
    pub(crate) const fn domain(&self) -> &Domain {
        match self {
            Self::Remote(client) => client.domain(),
            Self::Local(node) => node.domain(),
        }
    }

    pub(crate) const fn remote(&self) -> Option<&Client> {
        match self {
            Self::Remote(client) => Some(client),
            Self::Local(_) => None,
        }
    }

    /// Returns the reason why a server refuses this client, if one does.
    pub(crate) fn refusal(&self) -> Option<ConnectError> {
        self.remote()?.refusal()
    }

    /// Fails the waiting requests. Returns `true` if all guards are released `within` the given time.
    pub(crate) async fn shut_down_gracefully(&self, within: Duration) -> bool {
        match self {
            Self::Remote(client) => client.shut_down_gracefully(within).await.is_complete,
            Self::Local(node) => node.shut_down_gracefully(within).await.is_complete,
        }
    }

    pub(crate) async fn close(&self) {
        match self {
            Self::Remote(client) => client.close().await,
            Self::Local(node) => _ = node.stop().await,
        }
    }
}
