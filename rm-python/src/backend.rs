//! The source of a process's locks: a server, or an in-process client.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use rm_core::driver::Driver;
use rm_core::modes::DeclaredType;
use rm_core::runtime::{AcquireError, Domain};
use rm_node::{Client, ConnectError};

use crate::local::LocalSession;
use crate::settings::RemoteSettings;

/// A client that has connected.
#[derive(Clone)]
pub(crate) struct ConnectedClient {
    pub(crate) backend: Backend,
    /// The resolved settings of a remote client.
    pub(crate) settings: Option<Arc<RemoteSettings>>,
    pub(crate) caches: bool,
    /// The custom lock types that are registered.
    pub(crate) declared: Arc<[DeclaredType]>,
}

#[derive(Clone)]
pub(crate) enum Backend {
    Remote(Client),
    Local(LocalSession),
}

impl Backend {
    pub(crate) const fn client(&self) -> &Client {
        match self {
            Self::Remote(client) => client,
            Self::Local(session) => &session.client,
        }
    }

    pub(crate) const fn domain(&self) -> &Domain {
        self.client().domain()
    }

    pub(crate) const fn remote(&self) -> Option<&Client> {
        match self {
            Self::Remote(client) => Some(client),
            Self::Local(_) => None,
        }
    }

    pub(crate) const fn local(&self) -> Option<&LocalSession> {
        match self {
            Self::Remote(_) => None,
            Self::Local(session) => Some(session),
        }
    }

    /// Awaits `request`, unless a local session is closed first. A remote client fails its own
    /// requests when it shuts down.
    pub(crate) async fn unless_closed<T>(
        &self,
        request: impl Future<Output = T>,
    ) -> Result<T, AcquireError> {
        let Some(session) = self.local() else {
            return Ok(request.await);
        };

        match select(pin!(session.closed()), pin!(request)).await {
            Either::Left(_) => Err(AcquireError::ShuttingDown),
            Either::Right((output, _)) => Ok(output),
        }
    }

    /// Returns the reason why a server refuses this client, if one does.
    pub(crate) fn refusal(&self) -> Option<ConnectError> {
        self.remote()?.refusal()
    }

    /// Fails the waiting requests. Returns `true` if all guards are released `within` the given time.
    /// A local session has no timer, so the caller's deadline has to end the wait.
    pub(crate) async fn shut_down_gracefully(&self, within: Duration) -> bool {
        match self {
            // An unreachable server must not keep the caller from closing the client.
            Self::Remote(client) => {
                let domain = client.domain();
                let shutdown = Driver::of(domain).shut_down_after_holders(within);
                shutdown.await.is_complete
            }
            Self::Local(session) => {
                session.close().await;
                true
            }
        }
    }

    pub(crate) async fn close(&self) {
        match self {
            Self::Remote(client) => client.close().await,
            Self::Local(session) => session.close().await,
        }
    }
}
