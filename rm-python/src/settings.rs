//! A client's settings, and how a process connects with them.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use pyo3::prelude::*;
use rm_core::inspect::{Answer, NodeRole, Query};
use rm_node::internal::{ClientExt as _, discover_endpoints};
use rm_node::{Address, Client, ClientBuilder, TlsConfig, TlsFiles};

use crate::arguments::checked;
use crate::error::{ConnectFailure, invalid};
use crate::warnings;

/// The validated arguments of a client.
pub(crate) struct ConnectSettings {
    /// The settings that are not listed below.
    pub(crate) builder: ClientBuilder,
    pub(crate) connect_timeout: Duration,
    /// The server addresses. If there are none, each connection attempt discovers them.
    pub(crate) endpoints: Vec<String>,
    /// Each process loads the files itself, because a loaded configuration contains mutexes.
    pub(crate) tls: Option<TlsFiles>,
    /// Whether to cache credit. `None` caches only if the server notices a crash immediately.
    pub(crate) cache: Option<bool>,
}

/// A client that has connected.
#[derive(Clone)]
pub(crate) struct ConnectedClient {
    pub(crate) client: Client,
    pub(crate) caches: bool,
}

impl ConnectedClient {
    fn new(client: Client, caches: bool) -> Self {
        let early = client.on_warning(warnings::push);
        early.into_iter().for_each(warnings::push);
        Self { client, caches }
    }
}

impl ConnectSettings {
    /// Connects. A process that `is_exiting` caches nothing, because it will not return its credit.
    pub(crate) async fn connect(
        self: Arc<Self>,
        timeout: Duration,
        is_exiting: bool,
    ) -> Result<ConnectedClient, ConnectFailure> {
        let endpoints = self.endpoints();
        if endpoints.is_empty() {
            return Err(ConnectFailure::no_endpoint());
        }
        let builder = self.builder.clone().connect_timeout(timeout);
        let mut builder = endpoints.iter().fold(builder, ClientBuilder::endpoint);
        if let Some(files) = &self.tls {
            builder = builder.tls(TlsConfig::load(files.clone())?);
        }
        if !is_exiting && self.cache.unwrap_or_else(|| can_prove_exit(&endpoints)) {
            let client = builder.clone().connect().await?;
            // In a cluster, only the member on the Unix socket would notice the exit.
            if self.cache.is_some() || !is_cluster(&client).await {
                return Ok(ConnectedClient::new(client, true));
            }
            client.close().await;
        }
        let builder = builder.cache_for(Duration::ZERO);
        Ok(ConnectedClient::new(builder.connect().await?, false))
    }

    /// Returns the configured addresses, or else the discovered ones.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        if self.endpoints.is_empty() {
            return discover_endpoints();
        }
        self.endpoints.clone()
    }
}

/// Returns `true` if this process can pass a pidfd to each of the endpoints.
fn can_prove_exit(endpoints: &[String]) -> bool {
    #[cfg(target_os = "linux")]
    let has_pidfd = {
        use rustix::process::{PidfdFlags, getpid, pidfd_open};
        pidfd_open(getpid(), PidfdFlags::empty()).is_ok()
    };
    #[cfg(not(target_os = "linux"))]
    let has_pidfd = false;
    let is_local = |it: &String| matches!(it.parse(), Ok(Address::Unix(_) | Address::Abstract(_)));
    has_pidfd && endpoints.iter().all(is_local)
}

/// Returns `true` if the client's server is a cluster member.
async fn is_cluster(client: &Client) -> bool {
    match client.inspect(Query::Status).await {
        Ok(Answer::Status(status)) => status.role == NodeRole::Member,
        // Access rules can forbid the query.
        _ => (client.domain().view()).is_some_and(|view| view.members().len() > 1),
    }
}

/// The PEM files for TLS connections. They are checked immediately, and reloaded when they change.
///
/// `ca` verifies the server. `cert` and `key` identify this client. `server_name` is the name to
/// expect in the server's certificate, and defaults to the host in the server's address.
#[pyclass(frozen, name = "Tls", module = "rmlock")]
pub(crate) struct PyTls(pub(crate) TlsFiles);

#[pymethods]
impl PyTls {
    #[new]
    #[pyo3(signature = (ca, *, cert=None, key=None, server_name=None))]
    fn new(
        #[pyo3(from_py_with = checked)] ca: PathBuf,
        #[pyo3(from_py_with = checked)] cert: Option<PathBuf>,
        #[pyo3(from_py_with = checked)] key: Option<PathBuf>,
        #[pyo3(from_py_with = checked)] server_name: Option<String>,
    ) -> PyResult<Self> {
        let mut files = TlsFiles::default().ca(ca);
        match (cert, key) {
            (Some(cert), Some(key)) => files = files.identity(cert, key),
            (None, None) => {}
            _ => return Err(invalid("a client certificate needs both cert and key")),
        }
        if let Some(name) = server_name {
            files = files.server_name(name);
        }
        TlsConfig::load(files.clone()).map_err(ConnectFailure::from)?;
        Ok(Self(files))
    }
}
