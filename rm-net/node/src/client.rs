//! The client, which borrows credit from a server and caches it.

use std::sync::Arc;
use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::inspect::{Answer, Query};
use rm_core::runtime::{Domain, Totals};
use tokio::sync::watch;

pub use self::builder::{ClientBuilder, ConnectRequest};
use self::model::ModelClient;
use self::terms::Terms;
use crate::context::NodeContext;
use crate::context::locks::lock_constructors;
use crate::context::runtime_clock::is_paused;
use crate::error::{ConnectError, InspectError};
#[cfg(feature = "txn")]
use crate::objects::ObjectClient;
#[cfg(feature = "txn")]
use crate::objects::operation::PendingBegins;
use crate::sys::executor::Executor;
use crate::upstream::cluster_sessions::ClusterSessions;
use crate::upstream::supervisor::ClientPhase;

pub(crate) mod builder;
mod exit;
pub(crate) mod model;
mod readiness;
mod shutdown;
pub(crate) mod terms;
#[cfg(feature = "txn")]
mod transactions;

/// How long to wait for the response to a query.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(5);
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
/// let client = rm_net::Client::from_env().await?;
/// let guard = client.rw_lock("volumes/42").write_owned().await?; // released when dropped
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
/// Use [`in_process`](Self::in_process) there, which follows tokio's clock.
///
/// # Shutdown
///
/// Call [`close`](Self::close), or drop the last clone and the last lock handle. The client then
/// disconnects, and the server reclaims its credit immediately.
///
/// When `main` returns or the process calls `exit`, each remaining client refuses new requests and
/// returns its idle credit, which delays the exit by at most 2 s. A lock whose guard is still alive
/// is treated as after a crash. The exiting thread's requests fail immediately with
/// [`ShuttingDown`](rm_rwlock::AcquireError::ShuttingDown). Other threads' requests stay pending,
/// and fail only if the process still runs 2 s later. On Windows, `std::process::exit` skips
/// all of this, so cached locks stay blocked until their lease expires.
///
/// The library installs no signal handler. Calling `exit` in a signal handler is unsupported: POSIX
/// forbids the call, and the process can hang while it keeps its locks.
///
/// # Crashes
///
/// If the process crashes or is ended by a signal, a server on a Unix socket reclaims the client's credit
/// immediately. Other servers wait for the lease to expire, even for locks that were only cached.
/// [`lease`](ClientBuilder::lease), [`cache_for`](ClientBuilder::cache_for) and
/// [`state_file`](ClientBuilder::state_file) limit that wait.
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
    backend: ClientBackend,
    pub(crate) terms: Arc<Terms>,
}

/// The source of a client's credit.
#[derive(Clone, Debug)]
enum ClientBackend {
    Network(ClientSessions),
    /// The client has all credit itself.
    InProcess(Arc<NodeContext>),
    Model(Arc<ModelClient>),
}

/// A client's connections to real servers.
#[derive(Clone, Debug)]
pub(crate) struct ClientSessions {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) cluster: Arc<ClusterSessions>,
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

impl Client {
    fn new(domain: Domain, backend: ClientBackend) -> Self {
        Self {
            domain,
            backend,
            terms: Arc::default(),
        }
    }

    /// Returns a builder with the recommended setup for a service. Await the builder to get the
    /// client.
    ///
    /// - Unless you add an [endpoint](ClientBuilder::endpoint), the client uses the comma-separated
    ///   addresses in `RM_ENDPOINTS`, or else this machine's agent, or else [`DEFAULT_ENDPOINT`].
    ///   The search for an agent continues until the client's first session.
    /// - Unless you configure TLS, the client uses the files in `RM_TLS_CA`, `RM_TLS_CERT` and
    ///   `RM_TLS_KEY`, and the name in `RM_TLS_SERVER_NAME`. This needs a TLS feature.
    /// - The client [reads answers on your runtime](ClientBuilder::read_on_runtime), which must have
    ///   an I/O driver, as those of `#[tokio::main]` do.
    /// - The client is returned within 250 ms even if no server is reachable, so a service can start
    ///   during an outage. Requests wait for a server until their timeout.
    ///
    /// # Errors
    ///
    /// Awaiting the builder fails if a setting is invalid, or if a server refuses the client within
    /// that time. [`refusal`](Self::refusal) reports a later refusal.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run() -> Result<(), rm_net::ConnectError> {
    /// let client = rm_net::Client::from_env().await?;
    /// let named = rm_net::Client::from_env().name("backup-worker").await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn from_env() -> ClientBuilder {
        ClientBuilder::for_service()
    }

    /// Connects to the server at `endpoint`, such as `127.0.0.1:7600`, and waits for its answer. The
    /// client's name consists of the host name and the process ID. In a service, prefer
    /// [`from_env`](Self::from_env).
    ///
    /// This method is cancel safe. Dropping the future closes the connection.
    ///
    /// # Errors
    ///
    /// Fails if no server responds within 5 s, or if the server refuses the connection.
    pub fn connect(endpoint: &str) -> ConnectRequest {
        Self::builder().endpoint(endpoint).connect()
    }

    /// Creates a client that needs no server, for the unit tests of code that uses a `Client`.
    ///
    /// The client grants all locks itself, and uses no network, files or leases. Its clones share
    /// those locks, whereas each call creates a separate set. For custom resource types, use
    /// [`ClientBuilder::in_process`].
    ///
    /// If tokio's clock is already paused (`start_paused`), timeouts follow the calling runtime's
    /// clock. Create one client in each such test. Use `timeout` instead of `deadline`, which is
    /// compared with the system clock.
    ///
    /// Objects need a server, so the methods for object transactions and operations panic.
    ///
    /// # Examples
    ///
    /// ```
    /// # rm_net::framework::runtime::block_on(async {
    /// let client = rm_net::Client::in_process();
    /// let _guard = client.rw_lock("volumes/42").write_owned().await?;
    /// assert!(client.clone().rw_lock("volumes/42").try_read_owned().await.is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[must_use]
    pub fn in_process() -> Self {
        Self::builder().in_process()
    }

    /// Returns a builder for setting the client's name, multiple endpoints and other options.
    #[must_use]
    pub fn builder() -> ClientBuilder {
        ClientBuilder::new()
    }

    lock_constructors!("let locks = rm_net::Client::in_process();");

    /// Returns the client's connections, which the method `caller` needs.
    #[track_caller]
    pub(crate) fn sessions(&self, caller: &str) -> &ClientSessions {
        match &self.backend {
            ClientBackend::Network(sessions) => sessions,
            ClientBackend::InProcess(_) => panic!(
                "`Client::{caller}` needs a server, which an in-process client does not have; start \
                 one with `Node::builder`"
            ),
            ClientBackend::Model(_) => panic!(
                "`Client::{caller}` is not supported in a model, which simulates only locks; put \
                 the call behind a trait"
            ),
        }
    }

    /// Returns the executor for background tasks. Returns `None` if they must run on the caller's
    /// runtime, because its clock is simulated.
    pub(crate) fn task_executor(&self) -> Option<&Executor> {
        match &self.backend {
            ClientBackend::Network(sessions) => Some(&sessions.context.executor),
            ClientBackend::InProcess(context) if !is_paused() => Some(&context.executor),
            ClientBackend::InProcess(_) | ClientBackend::Model(_) => None,
        }
    }

    /// Returns `true` if the client borrows from a real server.
    pub(crate) const fn has_server(&self) -> bool {
        matches!(self.backend, ClientBackend::Network(_))
    }

    pub(crate) const fn is_in_model(&self) -> bool {
        matches!(self.backend, ClientBackend::Model(_))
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
        if let ClientBackend::Network(ClientSessions { context, .. })
        | ClientBackend::InProcess(context) = &self.backend
            && !self.is_inherited()
        {
            crate::telemetry::publish(&[context.counted(&self.domain)]);
        }
    }

    /// Sends a read-only query to the server. This method is cancel safe.
    ///
    /// The answer is the raw state of one server, so it does not prove that a lock is free. For
    /// example, a server that has just restarted does not know all holders. To find a holder, use
    /// [`RwLock::writer`](rm_rwlock::RwLock::writer) or `rmctl show`.
    ///
    /// # Errors
    ///
    /// Fails if the client is not connected, or if the server does not respond within 5 s.
    pub async fn inspect(&self, query: Query) -> Result<Answer, InspectError> {
        if let ClientBackend::InProcess(_) = self.backend {
            return Err(InspectError::Unavailable);
        }
        let sessions = self.sessions("inspect");
        let process = sessions.context.executor.process();
        let asked = process.confine(self.ask(sessions, query));
        let answer = asked.await.unwrap_or(Err(InspectError::Inherited));
        Driver::of(&self.domain).delay_at_exit(answer).await
    }

    async fn ask(&self, sessions: &ClientSessions, query: Query) -> Result<Answer, InspectError> {
        // Send a query about a resource to that resource's root server, which has the most
        // information. Any member can answer the other queries.
        let root = match &query {
            Query::Show { type_id, key } => {
                let view = self.domain.view();
                view.and_then(|view| view.root_id(*type_id, key))
            }
            _ => None,
        };
        let id = match (root, &*sessions.phase.borrow()) {
            (Some(root), _) => sessions.cluster.peer(root),
            (None, ClientPhase::Connected { peer, .. }) => Some(*peer),
            (None, ClientPhase::Connecting { .. } | ClientPhase::Closed) => None,
        };
        sessions.cluster.inspect(id, query, INSPECT_TIMEOUT).await
    }

    /// Returns `true` if the client currently has a session with the server. An
    /// [in-process](Self::in_process) client counts as connected until it is closed.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        match &self.backend {
            ClientBackend::InProcess(context) => {
                !self.is_inherited() && !context.stopping.is_cancelled()
            }
            ClientBackend::Network(_) | ClientBackend::Model(_) => self.lease().is_some(),
        }
    }

    /// Returns the reason why a server currently refuses to reconnect this client, if one does.
    ///
    /// The client keeps trying. Report this error together with
    /// [`AcquireError::Unavailable`](rm_rwlock::AcquireError::Unavailable) or a lost lock.
    #[must_use]
    pub fn refusal(&self) -> Option<ConnectError> {
        match &self.backend {
            ClientBackend::Network(sessions) if !self.is_inherited() => sessions.cluster.refusal(),
            ClientBackend::Network(_) | ClientBackend::InProcess(_) | ClientBackend::Model(_) => {
                None
            }
        }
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
        let sessions = match &self.backend {
            ClientBackend::Network(sessions) => sessions,
            ClientBackend::InProcess(_) => return None,
            ClientBackend::Model(client) => return client.lease(),
        };
        match *sessions.phase.borrow() {
            ClientPhase::Connected { lease, .. } => Some(lease),
            ClientPhase::Connecting { .. } | ClientPhase::Closed => None,
        }
    }

    /// Returns the name by which the server identifies this client.
    #[must_use]
    pub fn name(&self) -> &str {
        match &self.backend {
            ClientBackend::Network(sessions) => &sessions.context.name,
            ClientBackend::InProcess(context) => &context.name,
            ClientBackend::Model(client) => &client.name,
        }
    }
}
