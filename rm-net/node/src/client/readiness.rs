//! The state of a client's connection, for readiness probes and error messages.

use std::collections::BTreeSet;
use std::sync::Mutex;

use rm_core::driver::Driver;
use rm_core::runtime::AcquireError;
use rm_process::{ProcessLocal, Unpoisoned as _};
use tokio::sync::watch;

use super::{Client, ClientBackend, ClientSessions};
use crate::error::ConnectError;
use crate::transport::discovery::Endpoints;
use crate::upstream::supervisor::ClientPhase;

/// The clients of this process that may have started without a server.
static WATCHED: ProcessLocal<Mutex<Vec<WatchedClient>>> = ProcessLocal::new(Mutex::default);

struct WatchedClient {
    endpoints: Endpoints,
    phase: watch::Receiver<ClientPhase>,
}

impl Client {
    /// Waits until the client [is connected](Self::is_connected). This method is cancel safe.
    ///
    /// A client from [`from_env`](Self::from_env) starts even if no server is reachable, so await
    /// this method before a service reports that it is ready. The wait continues while a server
    /// [refuses](Self::refusal) the client.
    ///
    /// # Errors
    ///
    /// Fails with [`ConnectError::Closed`] if the client is closed, or was inherited through `fork`.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run() -> Result<(), rm_net::ConnectError> {
    /// let client = rm_net::Client::from_env().await?;
    /// client.connected().await?;
    /// println!("ready");
    /// # Ok(()) }
    /// ```
    pub async fn connected(&self) -> Result<(), ConnectError> {
        let is_connected = match &self.backend {
            ClientBackend::Network(sessions) => {
                let process = sessions.context.executor.process();
                process.confine(sessions.wait_for_connection()).await == Some(true)
            }
            ClientBackend::Model(client) => client.wait_for_connection().await,
            ClientBackend::InProcess(_) => self.is_connected(),
        };
        let outcome = is_connected.then_some(()).ok_or(ConnectError::Closed);
        Driver::of(&self.domain).delay_at_exit(outcome).await
    }
}

impl ClientSessions {
    /// Waits for a session. Returns `false` if the client is closed first.
    async fn wait_for_connection(&self) -> bool {
        let mut phase = self.phase.clone();
        let settled = phase.wait_for(|phase| !matches!(phase, ClientPhase::Connecting { .. }));
        matches!(settled.await.as_deref(), Ok(ClientPhase::Connected { .. }))
    }

    /// Makes [`AcquireError::Unavailable`] name the client's endpoints while it has no connection.
    pub(super) fn name_endpoints_in_errors(&self) {
        AcquireError::describe_outages_with(describe_outages);

        // Pruning only before the list grows keeps the cost per client constant.
        let mut clients = WATCHED.lock().unpoisoned();
        if clients.len() == clients.capacity() {
            clients.retain(|client| client.phase.has_changed().is_ok());
        }
        clients.push(WatchedClient {
            endpoints: self.cluster.endpoints.clone(),
            phase: self.phase.clone(),
        });
    }
}

/// Returns one clause for each list of endpoints at which a client finds no server.
fn describe_outages() -> String {
    let clients = WATCHED.lock().unpoisoned();
    let describe = |WatchedClient { endpoints, phase }: &WatchedClient| {
        phase.has_changed().ok()?;
        match &*phase.borrow() {
            ClientPhase::Connecting { last, .. } => Some(format!(
                " (this process has no connection to {}: {last})",
                endpoints.current().join(",")
            )),
            ClientPhase::Closed | ClientPhase::Connected { .. } => None,
        }
    };

    let clauses: BTreeSet<_> = clients.iter().filter_map(describe).collect();
    clauses.into_iter().collect()
}
