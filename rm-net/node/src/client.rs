//! A client: it borrows from a server, and caches what it borrowed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rm_core::id::BadName;
use rm_core::inspect::{Answer, Query};
use rm_core::resource::ResourceType;
use rm_core::runtime::{Domain, Role, Scope, Totals, WindUpReport};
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
    BadObject, CommitError, Fate, Object, ObjectClient, Snapshot, Transaction, TransactionId,
};
use crate::sys::executor::{Executor, Threads};
use crate::sys::process_identity::host_name;
#[cfg(feature = "tls")]
use crate::transport::TlsConfig;
use crate::transport::{Address, Transport};
use crate::upstream::cluster_sessions::ClusterSessions;
use crate::upstream::supervisor::ClientPhase;

/// Connecting gives up after so long, unless configured.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A question is answered within so long, or not at all.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A goodbye is waited for so long, and longer only while the server takes what goes before it.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The address of a server where nobody says otherwise.
pub const DEFAULT_ENDPOINT: &str = "127.0.0.1:7600";

/// A connection to a server, and the locks taken over it. Cheap to clone.
///
/// It connects again by itself. When the connection breaks, what is held stays valid until the deadline of
/// its lease ([`Guard::valid_for`](rm_rwlock::Guard::valid_for)) and is lost then; requests wait.
///
/// It may be used from any thread, in any runtime and outside of one. Its sessions live on a thread of the library's
/// own, which all clients of the process share: a program may work for as long as it likes, and its runtimes may
/// end. See [`without_thread`](ClientBuilder::without_thread) for programs that want no further thread.
///
/// Leases go by the clock of the machine. A test whose time `tokio` has paused (`start_paused`) stops none of them; but
/// its `tokio::time::timeout` is over as soon as the test only waits, also for a lock. Use
/// [`timeout`](rm_rwlock::Request::timeout) of the request there.
///
/// When the last clone and the last lock of it are dropped, the client says goodbye, and the server takes
/// back at once what it had.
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
            // The leaked clone keeps every shared part alive, so none of their destructors runs.
            std::mem::forget(self.clone());
        }
    }
}

/// The settings of a client that is to connect.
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
    /// Connects to the server at `endpoint`, such as `127.0.0.1:7600`, under a name made of host and process.
    ///
    /// Cancel safe: a connection that is not used ends.
    ///
    /// # Errors
    /// Where no server answers within 5 s, or it refuses.
    pub async fn connect(endpoint: &str) -> Result<Self, ConnectError> {
        Self::builder().endpoint(endpoint).connect().await
    }

    /// A client with a name or several endpoints.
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

    /// The object of that name, `NODE:KEY`: it lives at that node.
    ///
    /// # Errors
    /// Where the text names none.
    #[cfg(feature = "txn")]
    pub fn object(&self, name: &str) -> Result<Object, BadObject> {
        name.parse()
    }

    /// Changes objects at one or several nodes: all or none. See [`Transaction`].
    #[cfg(feature = "txn")]
    pub fn transaction(&self) -> Transaction {
        Transaction::new(self.object_client()).confirmed_by(self)
    }

    #[cfg(feature = "txn")]
    pub(crate) fn object_client(&self) -> Arc<ObjectClient> {
        Arc::clone(&self.objects)
    }

    /// Asks the lock service about the hold with `token`. Returns `None` if an old server refuses.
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

    /// A named piece of work on entities that nobody else may work on meanwhile. See [`OperationRequest`].
    #[cfg(feature = "txn")]
    pub fn operation(&self, name: &str) -> OperationRequest {
        OperationRequest::new(self.clone(), name)
    }

    #[cfg(feature = "txn")]
    pub(crate) const fn pending_begins(&self) -> &PendingBegins {
        &self.pending_begins
    }

    /// The threads on which its sessions live.
    #[cfg(feature = "txn")]
    pub(crate) fn executor(&self) -> &Executor {
        &self.context.executor
    }

    /// Returns what became of a transaction, whichever home coordinated it: for whoever heard
    /// [`CommitError::Unknown`].
    ///
    /// # Errors
    /// Where no home answers.
    #[cfg(feature = "txn")]
    pub async fn outcome(&self, id: TransactionId) -> Result<Fate, CommitError> {
        let objects = Arc::clone(&self.objects);
        let asked = async move { objects.fate(id, None).await };
        let asked = self.executor().run(asked).await;
        asked.unwrap_or_else(|error| Err(CommitError::not_run(self.executor(), &error)))
    }

    /// Asks the home that coordinated a transaction for its outcome: [`CommitError::Unknown`] names that home. What it says counts,
    /// whether or not others can be reached.
    ///
    /// # Errors
    /// Where there is no thread to ask from.
    #[cfg(feature = "txn")]
    pub async fn outcome_at(&self, node: &str, id: TransactionId) -> Result<Fate, CommitError> {
        let (objects, node) = (Arc::clone(&self.objects), node.to_owned());
        let asked = async move { objects.fate(id, Some(&node)).await };
        let asked = self.context.executor.run(asked).await;
        asked.unwrap_or_else(|error| Err(CommitError::not_run(self.executor(), &error)))
    }

    /// Reads objects as they are at one moment. See [`Snapshot`].
    #[cfg(feature = "txn")]
    pub fn snapshot<'a>(&self, objects: impl IntoIterator<Item = &'a Object>) -> Snapshot {
        let objects = objects.into_iter().cloned().collect();
        Snapshot::new(Arc::clone(&self.objects), objects)
    }

    /// The client's domain: its resources of all types.
    #[must_use]
    pub const fn domain(&self) -> &Domain {
        &self.domain
    }

    /// Sums over its resources: cached and asked acquires, and others.
    #[must_use]
    pub fn totals(&self) -> Totals {
        self.domain.totals()
    }

    /// Records what is counted anyway (requests that the cache served, recalls, losses) and how things stand (the oldest
    /// holder): see [`telemetry`](crate::telemetry). To be called before metrics are read, such as at each scrape.
    ///
    /// It looks at each resource. A process that has several clients has the sums of their counters, and the gauges of the
    /// one that published last.
    #[cfg(feature = "metrics")]
    pub fn publish_metrics(&self) {
        if self.is_inherited() {
            return;
        }
        crate::telemetry::publish(&[self.context.counted(&self.domain)]);
    }

    /// Asks the server something. Read-only. Cancel safe.
    ///
    /// # Errors
    /// Where there is no connection, or no answer within 5 s.
    pub async fn inspect(&self, query: Query) -> Result<Answer, InspectError> {
        let asked = self.context.executor.process().confine(self.ask(query));
        asked.await.unwrap_or(Err(InspectError::Inherited))
    }

    async fn ask(&self, query: Query) -> Result<Answer, InspectError> {
        // Of a resource its root knows most; all else any member can tell.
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
            .inquiries
            .ask(&self.context.executor, &peer, query, INSPECT_TIMEOUT)
            .await
    }

    /// Returns whether there is a session with the server at the moment.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.lease().is_some()
    }

    /// Returns `true` if the client belongs to a process that this one was forked from.
    ///
    /// An inherited client cannot be used. Connect a new one instead.
    #[must_use]
    pub fn is_inherited(&self) -> bool {
        self.domain.is_inherited()
    }

    /// The lease length of the server, once it said it.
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

    /// The name under which the server knows it.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.context.name
    }

    /// Winds up all its resources, before it is [closed](Self::close) or dropped: it refuses new requests, waits for its
    /// own holders, and returns everything. Completes when the server has it all back, or after `within`, with
    /// what was in the way. However the client ends after that, there is nothing for its lease to settle.
    ///
    /// There is no way back. Cancel safe: the wind-up goes on.
    pub async fn wind_up(&self, within: Duration) -> WindUpReport {
        let started = Instant::now();
        let report = self.domain.wind_up(Scope::Everything, within).await;
        if report.is_complete {
            // A question is sent after what was returned, so its answer tells that all of that has arrived. Where
            // there is no connection any more, nothing is to be settled but by the lease.
            let left = within.saturating_sub(started.elapsed());
            let answered = self.inspect(Query::Status);
            drop(self.context.executor.within(left, answered).await);
        }
        report
    }

    /// Says goodbye and waits until the server has heard it: everything goes back at once, and the values that were written
    /// here with it. Guards that are still there are lost. Cancel safe: the goodbye is said anyway.
    ///
    /// That takes a second at most, unless something is still to go back. Then it goes on for as long as the server is at work
    /// on it, up to a minute; where the connection is broken, it waits for another one, or for another member of the
    /// cluster to take over: for half of the lease, 7.5 s by default.
    pub async fn close(&self) {
        let closed = async {
            // The guard stops the client even if this future is dropped.
            let stop = self.context.stopping.clone().drop_guard();
            #[cfg(feature = "txn")]
            self.pending_begins.settle(self).await;
            self.cluster.settle().await;
            drop(stop);
            self.context.see_off(CLOSE_TIMEOUT).await;
        };
        self.context.executor.process().confine(closed).await;
    }
}

impl ClientBuilder {
    /// The name under which the server and people know this client: 1 to 255 bytes. One that begins with `operator@` is that of an
    /// [`Operator`](crate::Operator), which is lent nothing.
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// One more address of the server, such as `127.0.0.1:7600` or `unix:/run/rm/agent.sock`; they are tried in turn.
    /// Without any: [`DEFAULT_ENDPOINT`]. See [`Address`].
    ///
    /// All must lead to one server, or to members of one cluster: from any of them the client learns of the others. Two
    /// servers that stand alone know nothing of each other: each would lend the same lock.
    ///
    /// A relative socket path is resolved once, by [`connect`](Self::connect). The client reconnects
    /// to the same socket even if the working directory changes.
    #[must_use]
    pub fn endpoint(mut self, endpoint: impl Into<String>) -> Self {
        self.endpoints.push(endpoint.into());
        self
    }

    /// Speaks TLS with servers over TCP, and shows them a certificate if there is one.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn tls(mut self, config: TlsConfig) -> Self {
        self.transport = self.transport.tls(config);
        self
    }

    /// Speaks plain text also with servers on other machines. See [`Transport::insecure`].
    #[must_use]
    pub fn insecure(mut self) -> Self {
        self.transport = self.transport.insecure();
        self
    }

    /// Sets how connections are made, in one: for programs that make several kinds of them.
    #[must_use]
    pub fn transport(mut self, transport: Transport) -> Self {
        self.transport = transport;
        self
    }

    /// Sets how long [`connect`](Self::connect) tries. 5 s by default.
    #[must_use]
    pub const fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// One more resource type, beside those that this project brings. The server must know it too: see
    /// [`NodeBuilder::register`](crate::NodeBuilder::register) and `Daemon`.
    ///
    /// # Panics
    /// If a registered type has the same number.
    #[must_use]
    pub fn register<T: ResourceType>(mut self, resource_type: T) -> Self {
        self.types.register(resource_type);
        self
    }

    /// The most bytes of a value: at most 65,536, and 1,024 by default. No more than the server allows, or it ends the
    /// session when such a value gets there.
    #[must_use]
    pub const fn value_bytes_max(mut self, bytes: usize) -> Self {
        self.value_bytes_max = Some(bytes);
        self
    }

    /// Starts no thread: the client lives in the runtime of `tokio` in which [`connect`](Self::connect) is awaited.
    ///
    /// Then that runtime has to turn, or renewals are late and locks are lost: a task that works for long belongs into
    /// `spawn_blocking`. When it ends, requests fail with [`ShuttingDown`](rm_rwlock::AcquireError::ShuttingDown), and guards
    /// are lost.
    ///
    /// A forked child must not run that runtime, because it would consume the parent's I/O events.
    #[must_use]
    pub const fn without_thread(mut self) -> Self {
        self.threads = Threads::Present;
        self
    }

    /// Connects. Cancel safe: a connection that is not used ends.
    ///
    /// # Errors
    /// Where no server answers in time, or it refuses, or an endpoint is no address, or there is no thread for it.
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
        self.transport.keep_fresh(&context.executor, &context.ended);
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
                let looked = executor.run(cluster.look_for_clusters()).await;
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
