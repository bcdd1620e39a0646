//! The builder that configures and connects a client.

use std::sync::Arc;
use std::time::Duration;

use rm_core::id::BadName;
use rm_core::resource::ResourceType;
use rm_core::runtime::Role;

use super::{Client, DEFAULT_ENDPOINT};
use crate::context::domain::{DomainLimits, start};
use crate::context::types::TypeList;
use crate::context::{NodeContext, maintenance};
use crate::error::ConnectError;
#[cfg(feature = "txn")]
use crate::objects::ObjectClient;
#[cfg(feature = "txn")]
use crate::objects::operation::PendingBegins;
use crate::sys::executor::{Executor, Threads};
use crate::sys::process_identity::host_name;
#[cfg(feature = "tls")]
use crate::transport::TlsConfig;
use crate::transport::{Address, Transport};
use crate::upstream::cluster_sessions::ClusterSessions;
use crate::upstream::supervisor::ClientPhase;

/// Default timeout for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A builder that configures and connects a [`Client`].
///
/// Created by [`Client::builder`].
///
/// # Examples
///
/// ```no_run
/// # async fn run() -> Result<(), rm_net::ConnectError> {
/// use std::time::Duration;
///
/// let client = rm_net::Client::builder()
///     .name("backup-worker")
///     .endpoint("unix:/run/rm/agent.sock")
///     .connect_timeout(Duration::from_secs(10))
///     .connect()
///     .await?;
/// assert_eq!(client.name(), "backup-worker");
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct ClientBuilder {
    name: Option<String>,
    endpoints: Vec<String>,
    transport: Transport,
    connect_timeout: Duration,
    types: TypeList,
    value_bytes_max: Option<usize>,
    threads: Threads,
}

impl ClientBuilder {
    pub(super) fn new() -> Self {
        Self {
            name: None,
            endpoints: Vec::new(),
            transport: Transport::default(),
            connect_timeout: CONNECT_TIMEOUT,
            types: TypeList::default(),
            value_bytes_max: None,
            threads: Threads::Own,
        }
    }

    /// Sets the name that identifies this client to the server and to operators. It must be 1 to
    /// 255 bytes long. Names that start with `operator@` are reserved for an
    /// [`Operator`](crate::Operator), which cannot borrow credit.
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Adds a server address, such as `127.0.0.1:7600` or `unix:/run/rm/agent.sock`. The client
    /// tries its endpoints in turn. If none is added, it uses [`DEFAULT_ENDPOINT`]. See [`Address`]
    /// for the format.
    ///
    /// All endpoints must belong to the same server or to members of the same cluster. The client
    /// discovers the other members from any one of them. Do not list two standalone servers: they
    /// do not coordinate, so both would grant the same lock.
    ///
    /// A relative socket path is resolved once, by [`connect`](Self::connect). The client
    /// reconnects to the same socket even if the working directory changes.
    #[must_use]
    pub fn endpoint(mut self, endpoint: impl Into<String>) -> Self {
        self.endpoints.push(endpoint.into());
        self
    }

    /// Enables TLS for TCP connections. The client presents its certificate if `config` has one.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn tls(mut self, config: TlsConfig) -> Self {
        self.transport = self.transport.tls(config);
        self
    }

    /// Allows plaintext connections to servers on other machines. See [`Transport::insecure`].
    #[must_use]
    pub fn insecure(mut self) -> Self {
        self.transport = self.transport.insecure();
        self
    }

    /// Replaces all connection settings with `transport`. Use this to share the settings between
    /// clients, nodes and operators.
    #[must_use]
    pub fn transport(mut self, transport: Transport) -> Self {
        self.transport = transport;
        self
    }

    /// Sets how long [`connect`](Self::connect) keeps trying. The default is 5 s.
    #[must_use]
    pub const fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// Registers a resource type in addition to the built-in ones. The server must register the
    /// same type: see [`NodeBuilder::register`](crate::NodeBuilder::register) and `Daemon`.
    ///
    /// # Panics
    ///
    /// Panics if a type with the same ID is already registered.
    #[must_use]
    pub fn register<T: ResourceType>(mut self, resource_type: T) -> Self {
        self.types.register(resource_type);
        self
    }

    /// Sets the maximum size of a lock value in bytes. The default is 1,024, and the upper limit is
    /// 65,536.
    ///
    /// Do not exceed the server's limit. The server terminates the session if it receives a larger
    /// value.
    #[must_use]
    pub const fn value_bytes_max(mut self, bytes: usize) -> Self {
        self.value_bytes_max = Some(bytes);
        self
    }

    /// Runs the client on the tokio runtime in which [`connect`](Self::connect) is awaited, instead
    /// of on a background thread.
    ///
    /// That runtime must not be blocked, or lease renewals are delayed and locks are lost. Move
    /// long-running work to `spawn_blocking`. When the runtime shuts down, requests fail with
    /// [`ShuttingDown`](rm_rwlock::AcquireError::ShuttingDown) and guards are lost.
    ///
    /// A forked child must not run that runtime, because it would consume the parent's I/O events.
    #[must_use]
    pub const fn without_thread(mut self) -> Self {
        self.threads = Threads::Present;
        self
    }

    /// Connects to the server. This method is cancel safe: dropping the future closes the
    /// connection.
    ///
    /// # Errors
    ///
    /// Fails if the name or an endpoint is invalid, the background thread cannot be started, no
    /// server responds in time, or the server refuses the connection.
    pub async fn connect(mut self) -> Result<Client, ConnectError> {
        let default_name = || format!("{}/{}", host_name(), std::process::id());
        let name = self.name.unwrap_or_else(default_name);
        BadName::check(name.as_bytes())?;
        if self.endpoints.is_empty() {
            self.endpoints.push(DEFAULT_ENDPOINT.into());
        }
        for endpoint in &self.endpoints {
            endpoint.parse::<Address>()?;
        }
        self.transport.fix_socket_paths(&self.endpoints);
        let executor = Executor::for_client(self.threads).map_err(|error| {
            let why = error.to_string();
            ConnectError::NoThread { why }
        })?;
        let context = NodeContext::new(&name, executor);
        self.transport
            .spawn_reloader(&context.executor, &context.ended);
        let limits = DomainLimits {
            value_bytes_max: self.value_bytes_max,
            ..DomainLimits::default()
        };
        let settings = limits.settings(&context);
        let domain = start(&context, settings, Role::Debtor, &self.types);
        let endpoints = self.endpoints.join(",");
        #[cfg(feature = "txn")]
        let objects = ObjectClient::new(
            self.transport.clone(),
            self.endpoints.clone(),
            context.executor.clone(),
        );
        let (cluster, mut phase) =
            ClusterSessions::new(Arc::clone(&context), self.transport, self.endpoints, None);
        context.executor.spawn(Arc::clone(&cluster).run());
        maintenance::run_for_client(&context);
        let client = Client {
            domain,
            context,
            cluster,
            phase: phase.clone(),
            #[cfg(feature = "txn")]
            objects,
            #[cfg(feature = "txn")]
            pending_begins: PendingBegins::default(),
        };
        let executor = client.context.executor.clone();
        let ready = phase.wait_for(ClientPhase::is_decided);
        let outcome = match executor.within(self.connect_timeout, ready).await {
            Some(Ok(phase)) => phase.clone(),
            Some(Err(_)) => ClientPhase::Closed,
            None if client.is_inherited() => ClientPhase::Closed,
            None => client.phase.borrow().clone(),
        };
        match outcome {
            ClientPhase::Connected { .. } => {
                let cluster = Arc::clone(&client.cluster);
                let looked = executor.run(cluster.check_clusters()).await;
                looked.unwrap_or(Ok(())).map(|()| client)
            }
            ClientPhase::Connecting {
                refused: Some(error),
                ..
            } => Err(error),
            ClientPhase::Connecting { last, .. } => {
                Err(ConnectError::Unreachable { endpoints, last })
            }
            ClientPhase::Closed => Err(ConnectError::Closed),
        }
    }
}
