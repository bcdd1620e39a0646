//! The connection of a client, which each process opens at its first request.
//!
//! The client has one strong reference to its connection, and so has each guard and each waiting
//! request. The connection is therefore idle if and only if the client's reference is the only one.

use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::future::{
    AbortHandle, BoxFuture, FutureExt as _, Shared, abortable, join, select,
};
use pyo3::prelude::*;
use rm_core::driver::Driver;
use rm_core::inspect::Query;
use rm_node::internal::ClientExt as _;
use rm_process::{ProcessBound, ProcessLocal, Unpoisoned as _};

use crate::backend::ConnectedClient;
use crate::descriptors::check_descriptors;
use crate::discarded::{self, Kind};
use crate::error::ConnectFailure;
use crate::settings::{ConnectSettings, RemoteSettings};

/// Minimum timeout of a repeated attempt, so that a tiny `connect_timeout` causes no busy loop.
const RETRY_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// How long to wait for the server to acknowledge a disconnect.
pub(crate) const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(1);

static CLIENTS: Mutex<Vec<Weak<LazyClient>>> = Mutex::new(Vec::new());

/// The connections with `reclaim_on_exit`, including those that only a guard still uses.
static RECLAIMABLE: ProcessLocal<Mutex<Vec<Weak<ProcessConnection>>>> =
    ProcessLocal::new(Mutex::default);

/// A client that connects when it is first needed, and again after a `fork`.
pub(crate) struct LazyClient {
    pub(crate) settings: Arc<ConnectSettings>,
    /// The object from which another process can create an equal client.
    pub(crate) recipe: Py<PyAny>,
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
pub(crate) struct ProcessConnection {
    attempt: ProcessBound<SharedAttempt>,
    /// A handle that fails an unfinished attempt and wakes its requests.
    abort: AbortHandle,
}

type SharedAttempt = Shared<BoxFuture<'static, Result<ConnectedClient, ConnectFailure>>>;

impl LazyClient {
    pub(crate) fn new(settings: ConnectSettings, recipe: Py<PyAny>) -> Arc<Self> {
        let client = Arc::new(Self {
            settings: Arc::new(settings),
            recipe,
            state: Mutex::default(),
        });

        remember(&CLIENTS, &client);
        client
    }

    /// Returns all clients, for the exit handlers.
    pub(crate) fn all() -> Vec<Arc<Self>> {
        let clients = CLIENTS.lock().unpoisoned();
        clients.iter().filter_map(Weak::upgrade).collect()
    }

    /// Returns this process's connection. Starts a new attempt if there is none or it has failed.
    pub(crate) fn connection(&self) -> PyResult<Arc<ProcessConnection>> {
        self.connection_within(self.settings.connect_timeout)
    }

    /// Returns this process's connection for a request whose previous attempt has timed out.
    pub(crate) fn retry_connection(&self) -> PyResult<Arc<ProcessConnection>> {
        self.connection_within(self.settings.connect_timeout.max(RETRY_TIMEOUT_MIN))
    }

    fn connection_within(&self, timeout: Duration) -> PyResult<Arc<ProcessConnection>> {
        check_descriptors()?;
        let mut state = self.state.lock().unpoisoned();
        if state.is_closed {
            return Err(ConnectFailure::closed().into());
        }
        if let Some(connection) = state.connection.as_ref().filter(|it| it.is_usable()) {
            return Ok(Arc::clone(connection));
        }
        let (attempt, abort) =
            abortable(Arc::clone(&self.settings).connect(timeout, state.is_exiting));
        let attempt = attempt.map(|it| it.unwrap_or_else(|_| Err(ConnectFailure::closed())));
        let attempt = ProcessBound::new(attempt.boxed().shared());
        let connection = Arc::new(ProcessConnection { attempt, abort });

        let remote = self.settings.remote();
        if remote.is_some_and(|remote| remote.reclaims_on_exit) {
            remember(&RECLAIMABLE, &connection);
        }
        Ok(Arc::clone(state.connection.insert(connection)))
    }

    /// Fails if the client was closed.
    pub(crate) fn check_open(&self) -> PyResult<()> {
        if self.state.lock().unpoisoned().is_closed {
            return Err(ConnectFailure::closed().into());
        }
        Ok(())
    }

    /// Accepts requests again after `close`. Remaining guards keep the previous connection.
    pub(crate) fn reopen(&self) {
        let mut state = self.state.lock().unpoisoned();
        if std::mem::take(&mut state.is_closed) {
            state.connection = None;
        }
    }

    /// Returns this process's client if it has connected.
    pub(crate) fn connected(&self) -> Option<ConnectedClient> {
        let state = self.state.lock().unpoisoned();
        state.connection.as_ref()?.connected().cloned()
    }

    /// Returns the remote settings with which this process has connected, or would connect now.
    pub(crate) fn resolved_settings(&self) -> Option<Arc<RemoteSettings>> {
        match self.connected() {
            Some(connected) => connected.settings,
            None => self.settings.remote()?.resolve().ok(),
        }
    }

    /// Revokes the terms and shards, and waits up to `within` for their release. Other requests
    /// still succeed, so that their owners can flush.
    pub(crate) async fn end_terms(&self, within: Duration) {
        let Some(ConnectedClient { backend, .. }) = self.connected() else {
            return;
        };
        let client = backend.client();
        client.revoke_terms();
        discarded::release(self, Kind::Term);
        select(pin!(client.terms_released()), pin!(client.pause(within))).await;
    }

    pub(crate) fn reject_requests(&self) {
        self.state.lock().unpoisoned().is_closed = true;
    }

    /// Rejects further requests, releases the holds of discarded guards, and disconnects if all
    /// other guards are released `within` the given time.
    pub(crate) async fn close(&self, within: Duration) -> bool {
        self.reject_requests();
        // The shutdown starts first, so that a waiting request fails instead of getting the lock.
        let release = async {
            discarded::release(self, Kind::Guard);
            discarded::release(self, Kind::Term);
        };
        join(self.disconnect(within), release).await.0
    }

    /// Fails the waiting requests, and disconnects after the last release.
    async fn disconnect(&self, within: Duration) -> bool {
        if self.disconnect_if_idle().await {
            return true;
        }
        if let Some(ConnectedClient { backend, .. }) = self.connected() {
            if !backend.shut_down_gracefully(within).await {
                return false;
            }
            backend.close().await;
        }
        let mut state = self.state.lock().unpoisoned();
        let is_closed = state.is_closed;
        if let Some(connection) = state.connection.take_if(|_| is_closed) {
            connection.abort.abort();
        }
        true
    }

    /// Disconnects, or returns the idle credit if the connection is in use. A later request, for
    /// example from another exit handler, connects again.
    pub(crate) async fn prepare_exit(&self, within: Duration) -> bool {
        if self.settings.is_local() || check_descriptors().is_err() {
            return true;
        }
        self.state.lock().unpoisoned().is_exiting = true;
        if self.disconnect_if_idle().await {
            return true;
        }
        if let Some(client) = self.connected().and_then(|it| it.backend.remote().cloned()) {
            client.return_idle_credit(within).await;
        }
        false
    }

    /// Like [`prepare_exit`](Self::prepare_exit), but usually takes only one round trip.
    pub(crate) async fn prepare_immediate_exit(&self, within: Duration) {
        // The first poll removes an idle connection from this client.
        let mut prepared = pin!(self.prepare_exit(within));
        if prepared.as_mut().now_or_never().is_some() {
            return;
        }

        // A connection in use stays open, and its acknowledgments are delayed. The response to a
        // query confirms sooner that the idle or revoked credit has arrived.
        let in_use = self.connected();
        match in_use.as_ref().and_then(|client| client.backend.remote()) {
            Some(client) if Driver::of(client.domain()).return_idle() => {
                select(prepared, pin!(client.inspect(Query::Status))).await;
            }
            _ => _ = prepared.await,
        }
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
            connected.backend.close().await;
        }
        true
    }
}

impl ProcessConnection {
    /// Returns the connections whose locks end with this process.
    pub(crate) fn reclaimable() -> Vec<Arc<Self>> {
        let reclaimable = RECLAIMABLE.lock().unpoisoned();
        reclaimable.iter().filter_map(Weak::upgrade).collect()
    }

    /// Returns the client if the attempt has succeeded in this process.
    pub(crate) fn connected(&self) -> Option<&ConnectedClient> {
        self.attempt()?.peek()?.as_ref().ok()
    }

    /// Waits for the attempt to finish.
    pub(crate) async fn wait(&self) -> Result<ConnectedClient, ConnectFailure> {
        Shared::clone(&self.attempt).await
    }

    /// Returns `true` if the attempt belongs to this process and has not failed.
    fn is_usable(&self) -> bool {
        // An attempt for which no request waited has to be polled to reveal its failure.
        let is_alive = |it: &SharedAttempt| !matches!(it.clone().now_or_never(), Some(Err(_)));
        self.connected().is_some() || self.attempt().is_some_and(is_alive)
    }

    fn attempt(&self) -> Option<&SharedAttempt> {
        (!ProcessBound::is_inherited(&self.attempt)).then(|| &*self.attempt)
    }
}

/// Adds `new` to a list of weak references, and removes those whose objects have been dropped.
fn remember<T>(list: &Mutex<Vec<Weak<T>>>, new: &Arc<T>) {
    let mut list = list.lock().unpoisoned();
    list.retain(|known| known.strong_count() > 0);
    list.push(Arc::downgrade(new));
}
