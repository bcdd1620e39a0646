//! The connection of a client, which each process opens at its first request.
//!
//! The client has one strong reference to its connection, and so has each guard and each waiting
//! request. The connection is therefore idle if and only if the client's reference is the only one.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _, Shared};
use pyo3::prelude::*;
use rm_node::Client;
use rm_process::{ProcessBound, Unpoisoned as _};

use crate::error::{ConnectFailure, Unavailable};
use crate::settings::{ConnectSettings, ConnectedClient};

/// A client that connects when it is first needed, and again after a `fork`.
pub(crate) struct LazyClient {
    pub(crate) settings: Arc<ConnectSettings>,
    state: Mutex<LazyClientState>,
}

#[derive(Default)]
struct LazyClientState {
    connection: Option<Arc<ProcessConnection>>,
    is_closed: bool,
    is_exiting: bool,
}

/// One process's connection attempt and its result. Any waiting request can drive the attempt, so a
/// canceled request or a blocked event loop does not delay the others.
pub(crate) struct ProcessConnection(ProcessBound<SharedAttempt>);

type SharedAttempt = Shared<BoxFuture<'static, Result<ConnectedClient, ConnectFailure>>>;

impl LazyClient {
    pub(crate) fn new(settings: ConnectSettings) -> Self {
        let (settings, state) = (Arc::new(settings), Mutex::default());
        Self { settings, state }
    }

    /// Returns this process's connection. Starts a new attempt if there is none or it has failed.
    pub(crate) fn connection(&self) -> PyResult<Arc<ProcessConnection>> {
        let mut state = self.state.lock().unpoisoned();
        if state.is_closed {
            return Err(closed());
        }
        if let Some(connection) = state.connection.as_ref().filter(|it| it.is_usable()) {
            return Ok(Arc::clone(connection));
        }
        let attempt = Arc::clone(&self.settings).connect(state.is_exiting);
        let connection = ProcessConnection(ProcessBound::new(attempt.boxed().shared()));
        Ok(Arc::clone(state.connection.insert(Arc::new(connection))))
    }

    /// Fails if the client was closed.
    pub(crate) fn check_open(&self) -> PyResult<()> {
        if self.state.lock().unpoisoned().is_closed {
            return Err(closed());
        }
        Ok(())
    }

    /// Returns this process's client if it has connected.
    pub(crate) fn connected(&self) -> Option<ConnectedClient> {
        let state = self.state.lock().unpoisoned();
        state.connection.as_ref()?.connected().cloned()
    }

    /// Rejects further requests, and disconnects if all guards are released `within` the given time.
    pub(crate) async fn close(&self, within: Duration) -> bool {
        self.state.lock().unpoisoned().is_closed = true;
        if self.disconnect_if_idle().await {
            return true;
        }
        if let Some(ConnectedClient { client, .. }) = self.connected() {
            if !client.shut_down_gracefully(within).await.is_complete {
                return false;
            }
            client.close().await;
        }
        self.state.lock().unpoisoned().connection = None;
        true
    }

    /// Disconnects, or returns the idle credit if the connection is in use. A later request, for
    /// example from another exit handler, connects again.
    pub(crate) async fn prepare_exit(&self, within: Duration) -> bool {
        self.state.lock().unpoisoned().is_exiting = true;
        if self.disconnect_if_idle().await {
            return true;
        }
        if let Some(ConnectedClient { client, .. }) = self.connected() {
            client.return_idle_credit(within).await;
        }
        false
    }

    /// Returns `true` if this process is no longer connected.
    async fn disconnect_if_idle(&self) -> bool {
        let idle = {
            let mut state = self.state.lock().unpoisoned();
            let own = state.connection.take().filter(|it| it.is_usable());
            match own.map(Arc::try_unwrap) {
                None => return true,
                Some(Ok(idle)) => idle,
                Some(Err(in_use)) => {
                    state.connection = Some(in_use);
                    return false;
                }
            }
        };
        if let Some(connected) = idle.connected() {
            connected.client.close().await;
        }
        true
    }
}

impl ProcessConnection {
    /// Returns the client if the attempt has succeeded in this process.
    pub(crate) fn connected(&self) -> Option<&ConnectedClient> {
        self.attempt()?.peek()?.as_ref().ok()
    }

    /// Waits for the attempt to finish.
    pub(crate) async fn wait(&self) -> PyResult<Client> {
        Ok(Shared::clone(&self.0).await?.client)
    }

    /// Returns `true` if the attempt belongs to this process and has not failed.
    fn is_usable(&self) -> bool {
        // An attempt for which no request waited has to be polled to reveal its failure.
        let is_alive = |it: &SharedAttempt| !matches!(it.clone().now_or_never(), Some(Err(_)));
        self.connected().is_some() || self.attempt().is_some_and(is_alive)
    }

    fn attempt(&self) -> Option<&SharedAttempt> {
        (!ProcessBound::is_inherited(&self.0)).then(|| &*self.0)
    }
}

fn closed() -> PyErr {
    Unavailable::new_err("the client is closed: create a new one")
}
