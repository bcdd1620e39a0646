//! The client, which borrows credit from a server and caches it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rm_core::id::BadName;
use rm_core::inspect::{Answer, Query};
use rm_core::resource::ResourceType;
use rm_core::runtime::{Domain, Role, Scope, ShutdownReport, Totals};
use tokio::sync::watch;

use crate::context::domain::{DomainLimits, start};
use crate::context::locks::lock_constructors;
use crate::context::types::TypeList;
use crate::context::{NodeContext, maintenance};
use crate::error::{ConnectError, InspectError};
#[cfg(feature = "txn")]
use crate::objects::operation::{OperationRequest, PendingBegins};
#[cfg(feature = "txn")]
use crate::objects::{
    BadObject, CommitError, Object, ObjectClient, Snapshot, Transaction, TransactionId,
    TransactionOutcome,
};
use crate::sys::executor::{Executor, Threads};
use crate::sys::process_identity::host_name;
#[cfg(feature = "tls")]
use crate::transport::TlsConfig;
use crate::transport::{Address, Transport};
use crate::upstream::cluster_sessions::ClusterSessions;
use crate::upstream::supervisor::ClientPhase;

/// Default timeout for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for the response to a query.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for a disconnect to complete. The wait is extended only while the server is
/// still receiving the messages that precede the final `Bye` packet.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The default server address.
pub const DEFAULT_ENDPOINT: &str = "127.0.0.1:7600";

/// A client of a lock server or cluster.
///
/// The client borrows credit (the right to use a resource) from the server and caches it, so
/// reacquiring a lock needs no network round trip until another node requests it. Clones are cheap
/// and share one cache.
///
/// # Examples
///
/// ```no_run
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let client = rm_net::Client::connect("127.0.0.1:7600").await?;
/// let lock = client.rw_lock("volumes/42");
/// let guard = lock.write().await?; // released when the guard is dropped
/// println!("fencing token: {}", guard.fence());
/// # Ok(()) }
/// ```
///
/// # Connection loss
///
/// The client reconnects automatically, and pending requests keep waiting. Held locks stay valid
/// until the lease expires (see [`Guard::valid_for`](rm_rwlock::Guard::valid_for)). If the client
/// has not reconnected by then, they are lost.
///
/// # Threads
///
/// A background thread, shared by all clients in the process, runs the sessions and renews their
/// leases. You can therefore use a client from any thread, in any async runtime or from synchronous
/// code. Blocking or shutting down your own runtime does not affect the leases. To run on your own
/// runtime instead, see [`without_thread`](ClientBuilder::without_thread).
///
/// Leases use the system clock even when tokio's clock is paused (`start_paused`). In such tests,
/// `tokio::time::timeout` expires as soon as the test is idle, even if it is waiting for a lock.
/// Use [`Request::timeout`](rm_rwlock::Request::timeout) instead.
///
/// # Shutdown
///
/// Call [`close`](Self::close), or drop the last clone and the last lock handle. The client then
/// disconnects, and the server reclaims its credit immediately.
///
/// # Forking
///
/// A client belongs to the process that connected it, so a forked child must connect its own. In
/// the child, inherited guards are invalid, and requests fail with
/// [`AcquireError::Inherited`](rm_rwlock::AcquireError::Inherited), even for a cached lock.
/// Dropping or closing an inherited client, lock, request or guard has no effect on the parent.
#[derive(Clone, Debug)]
pub struct Client {
    domain: Domain,
    context: Arc<NodeContext>,
    cluster: Arc<ClusterSessions>,
    phase: watch::Receiver<ClientPhase>,
    #[cfg(feature = "txn")]
    objects: Arc<ObjectClient>,
    #[cfg(feature = "txn")]
    pending_begins: PendingBegins,
}

impl Drop for Client {
    fn drop(&mut self) {
        if self.is_inherited() {
            // Leak a clone, so that a forked child runs no destructor of the inherited state.
            std::mem::forget(self.clone());
        }
    }
}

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

impl Client {
    /// Connects to the server at `endpoint`, such as `127.0.0.1:7600`. The client's name consists
    /// of the host name and the process ID.
    ///
    /// This method is cancel safe. Dropping the future closes the connection.
    ///
    /// # Errors
    ///
    /// Fails if no server responds within 5 s, or if the server refuses the connection.
    pub async fn connect(endpoint: &str) -> Result<Self, ConnectError> {
        Self::builder().endpoint(endpoint).connect().await
    }

    /// Returns a builder for setting the client's name, multiple endpoints and other options.
    #[must_use]
    pub fn builder() -> ClientBuilder {
        ClientBuilder {
            name: None,
            endpoints: Vec::new(),
            transport: Transport::default(),
            connect_timeout: CONNECT_TIMEOUT,
            types: TypeList::default(),
            value_bytes_max: None,
            threads: Threads::Own,
        }
    }

    lock_constructors!(
        " # let dir = tempfile::tempdir()?;
 # let server = rm_net::Node::builder().listen(\"127.0.0.1:0\").data_dir(dir.path()).start().await?;
 # let endpoint = server.local_addr().expect(\"it listens\").to_string();
 let locks = rm_net::Client::connect(&endpoint).await?;"
    );

    /// Parses an object name of the form `NODE:KEY`, where `NODE` is the server that stores the
    /// object.
    ///
    /// # Errors
    ///
    /// Fails if `name` is not a valid object name.
    #[cfg(feature = "txn")]
    pub fn object(&self, name: &str) -> Result<Object, BadObject> {
        name.parse()
    }

    /// Creates a transaction that atomically changes objects on one or more servers. See
    /// [`Transaction`].
    #[cfg(feature = "txn")]
    pub fn transaction(&self) -> Transaction {
        Transaction::new(self.object_client()).confirmed_by(self)
    }

    #[cfg(feature = "txn")]
    pub(crate) fn object_client(&self) -> Arc<ObjectClient> {
        Arc::clone(&self.objects)
    }

    /// Checks if the lock is still held with `token`. Returns `None` if an old server refuses.
    #[cfg(feature = "txn")]
    pub(crate) async fn check_hold(
        &self,
        type_id: rm_core::id::TypeId,
        key: &rm_core::id::ResourceKey,
        token: u64,
    ) -> Option<rm_core::runtime::HoldState> {
        if self.is_inherited() {
            return Some(rm_core::runtime::HoldState::NotHeld);
        }
        let query = rm_core::runtime::HoldQuery {
            type_id,
            key: key.clone(),
            token,
        };
        crate::context::hold_checks::ask_root(
            &self.context,
            &self.domain,
            query,
            crate::context::hold_checks::CLIENT_WAIT,
        )
        .await
    }

    /// Creates a request for a named operation, which has exclusive access to its entities while it
    /// runs. See [`OperationRequest`].
    #[cfg(feature = "txn")]
    pub fn operation(&self, name: &str) -> OperationRequest {
        OperationRequest::new(self.clone(), name)
    }

    #[cfg(feature = "txn")]
    pub(crate) const fn pending_begins(&self) -> &PendingBegins {
        &self.pending_begins
    }

    /// Returns the executor that runs the client's sessions.
    #[cfg(feature = "txn")]
    pub(crate) fn executor(&self) -> &Executor {
        &self.context.executor
    }

    /// Returns the outcome of a transaction, regardless of which object server coordinated it. Use
    /// this after a commit fails with [`CommitError::Unknown`].
    ///
    /// # Errors
    ///
    /// Fails if no object server responds.
    #[cfg(feature = "txn")]
    pub async fn outcome(&self, id: TransactionId) -> Result<TransactionOutcome, CommitError> {
        let objects = Arc::clone(&self.objects);
        let asked = async move { objects.outcome(id, None).await };
        let asked = self.executor().run(asked).await;
        asked.unwrap_or_else(|error| Err(CommitError::not_run(self.executor(), &error)))
    }

    /// Asks the transaction coordinator `node` for the outcome of a transaction.
    /// [`CommitError::Unknown`] contains the coordinator's name. The coordinator's answer is
    /// authoritative even if other servers are unreachable.
    ///
    /// # Errors
    ///
    /// Fails if no thread is available to run the query.
    #[cfg(feature = "txn")]
    pub async fn outcome_at(
        &self,
        node: &str,
        id: TransactionId,
    ) -> Result<TransactionOutcome, CommitError> {
        let (objects, node) = (Arc::clone(&self.objects), node.to_owned());
        let asked = async move { objects.outcome(id, Some(&node)).await };
        let asked = self.context.executor.run(asked).await;
        asked.unwrap_or_else(|error| Err(CommitError::not_run(self.executor(), &error)))
    }

    /// Creates a request that reads several objects at a single point in time. See [`Snapshot`].
    #[cfg(feature = "txn")]
    pub fn snapshot<'a>(&self, objects: impl IntoIterator<Item = &'a Object>) -> Snapshot {
        let objects = objects.into_iter().cloned().collect();
        Snapshot::new(Arc::clone(&self.objects), objects)
    }

    /// Returns the client's domain, which contains its resources of all types.
    #[must_use]
    pub const fn domain(&self) -> &Domain {
        &self.domain
    }

    /// Returns counters summed over the client's resources, such as how many acquisitions were
    /// served from the cache and how many needed the server.
    #[must_use]
    pub fn totals(&self) -> Totals {
        self.domain.totals()
    }

    /// Publishes the client's counters (such as cache hits, recalls and lost locks) and gauges
    /// (such as the age of the oldest holder). Call this before metrics are read, for example on
    /// each scrape. See [`telemetry`](crate::telemetry).
    ///
    /// This method visits every resource. If a process has several clients, their counters are
    /// summed, and the gauges come from the client that published last.
    #[cfg(feature = "metrics")]
    pub fn publish_metrics(&self) {
        if self.is_inherited() {
            return;
        }
        crate::telemetry::publish(&[self.context.counted(&self.domain)]);
    }

    /// Sends a read-only query to the server. This method is cancel safe.
    ///
    /// # Errors
    ///
    /// Fails if the client is not connected, or if the server does not respond within 5 s.
    pub async fn inspect(&self, query: Query) -> Result<Answer, InspectError> {
        let asked = self.context.executor.process().confine(self.ask(query));
        asked.await.unwrap_or(Err(InspectError::Inherited))
    }

    async fn ask(&self, query: Query) -> Result<Answer, InspectError> {
        // Send a query about a resource to that resource's root server, which has the most
        // information. Any member can answer the other queries.
        let root = match &query {
            Query::Show { type_id, key } => {
                let view = self.domain.view();
                view.and_then(|view| view.root_id(*type_id, key))
            }
            _ => None,
        };
        let id = match (root, &*self.phase.borrow()) {
            (Some(root), _) => self.cluster.peer(root).ok_or(InspectError::Unavailable)?,
            (None, ClientPhase::Connected { peer, .. }) => *peer,
            (None, ClientPhase::Connecting { .. } | ClientPhase::Closed) => {
                return Err(InspectError::Unavailable);
            }
        };
        let peer = self
            .context
            .peers
            .get(id)
            .ok_or(InspectError::Unavailable)?;
        self.context
            .queries
            .ask(&self.context.executor, &peer, query, INSPECT_TIMEOUT)
            .await
    }

    /// Returns `true` if the client currently has a session with the server.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.lease().is_some()
    }

    /// Returns `true` if this process inherited the client from its parent through `fork`.
    ///
    /// An inherited client cannot be used. Connect a new one instead.
    #[must_use]
    pub fn is_inherited(&self) -> bool {
        self.domain.is_inherited()
    }

    /// Returns the lease duration that the server announced, or `None` if the client is not
    /// connected.
    #[must_use]
    pub fn lease(&self) -> Option<Duration> {
        if self.is_inherited() {
            return None;
        }
        match *self.phase.borrow() {
            ClientPhase::Connected { lease, .. } => Some(lease),
            ClientPhase::Connecting { .. } | ClientPhase::Closed => None,
        }
    }

    /// Returns the name by which the server identifies this client.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.context.name
    }

    /// Gracefully shuts down all of the client's resources. Call this before the client is
    /// [closed](Self::close) or dropped.
    ///
    /// The client rejects new requests, waits for local holders to release their locks, and returns
    /// all credit. The future completes when the server has received all credit, or when `within`
    /// elapses, in which case the report lists the blockers. After a complete shutdown, the server
    /// does not have to wait for the lease to expire, even if the client crashes.
    ///
    /// The shutdown cannot be undone. This method is cancel safe: the shutdown continues if the
    /// future is dropped.
    pub async fn shut_down_gracefully(&self, within: Duration) -> ShutdownReport {
        let started = Instant::now();
        let report = self
            .domain
            .shut_down_gracefully(Scope::Everything, within)
            .await;
        if report.is_complete {
            // The query is sent after the returned credit, so its response confirms that all of the
            // credit has arrived. Without a connection, only lease expiry can reclaim the credit.
            let left = within.saturating_sub(started.elapsed());
            let answered = self.inspect(Query::Status);
            drop(self.context.executor.within(left, answered).await);
        }
        report
    }

    #[doc(hidden)]
    pub async fn wind_up(&self, within: Duration) -> ShutdownReport {
        self.shut_down_gracefully(within).await
    }

    /// Disconnects and waits for the server to acknowledge the disconnect.
    ///
    /// All credit is returned immediately, together with any values that this client wrote.
    /// Remaining guards are lost. This method is cancel safe: the client disconnects even if the
    /// future is dropped.
    ///
    /// Closing takes at most one second unless credit or values remain to be returned. In that case
    /// it continues while the server makes progress, for up to one minute. If the connection is
    /// broken, the client waits up to half the lease (7.5 s by default) to reconnect or for another
    /// cluster member to take over.
    pub async fn close(&self) {
        let closed = async {
            // The guard stops the client even if this future is dropped.
            let stop = self.context.stopping.clone().drop_guard();
            #[cfg(feature = "txn")]
            self.pending_begins.settle(self).await;
            self.cluster.settle().await;
            drop(stop);
            self.context.wait_for_disconnect(CLOSE_TIMEOUT).await;
        };
        self.context.executor.process().confine(closed).await;
    }
}

impl ClientBuilder {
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
