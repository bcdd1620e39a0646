//! The builder that configures and connects a client.

pub(crate) mod environment;
mod startup;

use std::fmt;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use rm_core::driver::Prefetch;
use rm_core::id::ResourceKey;
use rm_core::resource::ResourceType;
use rm_rwlock::all::LOCKS_MAX;
use rm_rwlock::{RwCredit, RwLockType};

use super::Client;
use crate::address::mask_password;
use crate::context::types::TypeList;
use crate::error::ConnectError;
use crate::sys::OwnedFd;
use crate::sys::executor::Threads;
use crate::sys::exit_proof::ExitProof;
#[cfg(feature = "rustls")]
use crate::transport::TlsConfig;
use crate::transport::Transport;
use crate::transport::discovery::discover_endpoints;

/// Default timeout for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A builder that configures and connects a [`Client`].
///
/// Created by [`Client::from_env`] or [`Client::builder`]. Awaiting the builder calls
/// [`connect`](Self::connect).
///
/// # Threads
///
/// A background thread named `rm-net` runs the sessions of a process, and a server uses several
/// threads named `rm-serve`. These threads block all signals. The library holds no lock while it
/// calls a `tracing` subscriber, so a subscriber may acquire locks.
///
/// Heavy contention on a byte-range lock can delay lease renewals, because a waiting request
/// occupies the background thread for about 15 µs per guard that it overlaps. With 100,000 guards
/// on one lock, use a lease of at least 5 s. If thousands of transactions of one process deadlock
/// on one such lock, a 3 s lease can expire, so acquire their ranges in a fixed order.
///
/// # Forking
///
/// A client or node belongs to the process that created it. A forked child can create its own at
/// any time. Dropping or closing an inherited value has no effect on the parent.
///
/// | Inherited value | Behavior in the child |
/// |---|---|
/// | A guard or permit | It is lost with `LostReason::Inherited`. The parent keeps the lock. |
/// | A lock, counter, lock transaction or pending request | Requests fail with `Inherited`. |
/// | A `Client`, `Operator` or `Node` | It is not connected. Closing or stopping it does nothing. |
/// | An object transaction or snapshot | It fails with `Inherited`, or `Unknown` if it was in flight. |
/// | An operation | It counts as ended. |
///
/// No call on an inherited client or node waits for a mutex. The child does not free the memory or
/// close the sockets that it inherited. Some limits remain:
///
/// - Forks are detected with `pthread_atfork`, which a raw `clone` and `_Fork` bypass.
/// - A child must not run an inherited tokio runtime, which would consume the parent's I/O events.
/// - Other code, such as a `tracing` subscriber, can hold its own mutex during the fork. The child
///   of a multithreaded program may then block in that code when it creates a client.
/// - Until a child exits or calls `exec`, it keeps its parent's abstract socket names bound. If the
///   parent is killed, the child also keeps the parent's ports bound.
///
/// # Relative paths
///
/// A relative path is resolved once, so a later `chdir` does not change its meaning. This happens
/// when a client connects, when a node starts, or when a file is added to `TlsFiles`.
///
/// # Examples
///
/// ```no_run
/// # async fn run() -> Result<(), rm_net::ConnectError> {
/// use std::time::Duration;
///
/// let client = rm_net::Client::from_env()
///     .name("backup-worker")
///     .endpoint("unix:/run/rm/agent.sock")
///     .lease(Duration::from_secs(10))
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
    lease: Option<Duration>,
    cache_for: Option<Duration>,
    exit_proof: Option<ExitProof>,
    state_file: Option<PathBuf>,
    reads_on_runtime: bool,
    prefetches: Vec<Prefetch>,
    uses_only_prefetches: bool,
    startup: ClientStartup,
    /// Whether the library returns the client's idle credit when the process exits.
    has_exit_handler: bool,
}

/// How a client starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientStartup {
    /// The client has only the builder's settings, and needs a server to start.
    Connected,
    /// The client also reads the environment, and starts without a server.
    FromEnvironment,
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
            lease: None,
            cache_for: None,
            exit_proof: Some(ExitProof::OwnProcess),
            state_file: None,
            reads_on_runtime: false,
            prefetches: Vec::new(),
            uses_only_prefetches: false,
            startup: ClientStartup::Connected,
            has_exit_handler: true,
        }
    }

    pub(super) fn for_service() -> Self {
        Self {
            reads_on_runtime: true,
            startup: ClientStartup::FromEnvironment,
            ..Self::new()
        }
    }

    /// Sets the name that identifies this client to the server and to operators. It must be 1 to
    /// 255 bytes long. A name that has a meaning in the protocol, such as one that starts with
    /// `operator@`, is put in square brackets.
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Adds a server address, such as `127.0.0.1:7600` or `unix:/run/rm/agent.sock`. The client
    /// tries its endpoints in turn. If none is added, it uses [`DEFAULT_ENDPOINT`](crate::DEFAULT_ENDPOINT).
    /// See [`Address`](crate::Address)
    /// for the format.
    ///
    /// All endpoints must belong to the same server or to members of the same cluster. The client
    /// discovers the other members from any one of them. Do not list two standalone servers: they
    /// do not coordinate, so both would grant the same lock. A new client accepts a standalone
    /// server only if at least half of its endpoints lead there.
    ///
    /// A relative socket path is resolved once, by [`connect`](Self::connect). The client
    /// reconnects to the same socket even if the working directory changes.
    #[must_use]
    pub fn endpoint(mut self, endpoint: impl Into<String>) -> Self {
        self.endpoints.push(mask_password(&endpoint.into()));
        self
    }

    /// Finds the server as `rmctl` does, and replaces the endpoints added so far if it finds one.
    ///
    /// The client uses the comma-separated addresses in `RM_ENDPOINTS`. Without that variable, it
    /// uses the current user's agent or else the host's agent. A socket that another user could
    /// have created is ignored. [`Client::from_env`] supersedes this method.
    #[doc(hidden)]
    #[must_use]
    pub fn discover(mut self) -> Self {
        let found = discover_endpoints();
        if !found.is_empty() {
            self.endpoints = found;
        }
        self
    }

    /// Asks for a lease that is shorter than the server's, so that a crash of this client blocks
    /// its locks for less time. The minimum is one second.
    ///
    /// The client loses its locks whenever it is paused or disconnected for about three quarters of
    /// the lease. In particular, its locks do not survive a failover that takes longer than that.
    /// With the default server lease, a client needs a lease of 8 s to survive one. After a
    /// failover or a server restart, a crashed client blocks its locks for the server's full lease.
    ///
    /// A server never grants more than its own lease. [`Client::lease`] returns the granted
    /// duration.
    #[must_use]
    pub const fn lease(mut self, lease: Duration) -> Self {
        self.lease = Some(lease);
        self
    }

    /// Sets how long unused credit stays cached. Credit is returned by a periodic sweep, so it may
    /// stay somewhat longer. By default, credit that was used once stays for 2 s, and other credit
    /// for 10 minutes. This option applies to both.
    ///
    /// With [`Duration::ZERO`], nothing is cached and every acquisition needs a round trip. A
    /// release then writes the credit to the socket before it completes, so the process can exit
    /// immediately afterward. If the connection is broken or congested, the credit is sent later.
    /// Reserved ranges of IDs always stay cached, because they block no other client.
    #[must_use]
    pub const fn cache_for(mut self, duration: Duration) -> Self {
        self.cache_for = Some(duration);
        self
    }

    /// Sets whether a server on a Unix socket reclaims this client's locks as soon as this process
    /// has exited. The default is `true`. This needs Linux 5.3 or later.
    ///
    /// Pass `false` if work under a lock can outlive this process and relies on
    /// [`valid_for`](rm_rwlock::Guard::valid_for), as a child process may. The server then waits
    /// for the lease to expire, even if a successor uses the same [state file](Self::state_file).
    ///
    /// The server also waits for the lease in these cases:
    ///
    /// - The process is paused, or only its connection was closed.
    /// - A proxy is between the client and the server.
    /// - The client has created a DLM manager, whose persistent locks outlive their owners.
    /// - The server uses more than half of its file descriptors.
    /// - The server was restarted, and the client exited before it had reconnected.
    ///
    /// In a cluster, only the member on the Unix socket sees the exit, so use an agent.
    #[must_use]
    pub fn reclaim_on_exit(mut self, is_enabled: bool) -> Self {
        self.exit_proof = is_enabled.then_some(ExitProof::OwnProcess);
        self
    }

    /// Sets a file that lets a restarted service reclaim the locks of its previous process without
    /// waiting for their lease to expire.
    ///
    /// The client creates the file and locks it until it is closed. Obtaining that lock proves that
    /// the previous client has ended. The proof counts only on Linux, for the same file on a local
    /// file system, and until the next reboot. Give each client its own file.
    ///
    /// Both processes must connect with the same identity. A client that has created a DLM manager
    /// leaves no proof. The file contains a secret, so the client restricts it to its owner.
    ///
    /// If the file is locked, [`connect`](Self::connect) waits for up to the connection timeout. A
    /// forked child of a crashed process keeps the lock until the child exits or calls `exec`.
    ///
    /// On Windows, a client with a state file fails to connect.
    #[must_use]
    pub fn state_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.state_file = Some(path.into());
        self
    }

    /// Enables TLS for TCP connections. The client presents its certificate if `config` has one.
    #[cfg(feature = "rustls")]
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
    /// Panics if the type's [ID](ResourceType::ID) is reserved or already registered, or if its
    /// [epochs](ResourceType::opening) overlap.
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
    /// [`ShuttingDown`](rm_rwlock::AcquireError::ShuttingDown) and guards are lost. Their locks
    /// stay blocked until the lease expires, because their work may still be running.
    ///
    /// A forked child must not run that runtime, because it would consume the parent's I/O events.
    #[must_use]
    pub const fn without_thread(mut self) -> Self {
        self.threads = Threads::Present;
        self
    }

    /// Sets whether a task on the caller's tokio runtime reads the server's answers, which saves a
    /// thread wakeup per request. The background thread takes over if that runtime is blocked.
    ///
    /// [`Client::from_env`] enables this. Otherwise the default is `false`, because tokio cannot
    /// report whether a runtime has an I/O driver.
    /// With `true`, every runtime that makes requests must have one, as those of `#[tokio::main]`
    /// do. Otherwise the task panics, and the background thread continues to read.
    ///
    /// This setting has no effect on Windows.
    #[must_use]
    pub const fn read_on_runtime(mut self, is_enabled: bool) -> Self {
        self.reads_on_runtime = is_enabled;
        self
    }

    /// Requests the credit for a write lock while connecting. If the lock is free, connecting and
    /// acquiring it take one round trip in total.
    ///
    /// A prefetch only fills the cache: it acquires nothing and waits for no holder. The client
    /// sends at most eight prefetches to each server. It ignores an invalid name, and all
    /// prefetches if it does not cache. In a cluster, the prefetch saves a round trip at whichever
    /// member serves the lock.
    #[must_use]
    pub fn prefetch_write(self, name: impl AsRef<[u8]>) -> Self {
        self.prefetch::<RwLockType>(name, &RwLockType::default().write())
    }

    /// Like [`prefetch_write`](Self::prefetch_write), but for a read lock.
    #[must_use]
    pub fn prefetch_read(self, name: impl AsRef<[u8]>) -> Self {
        self.prefetch::<RwLockType>(name, &RwCredit::READ)
    }

    /// Like [`prefetch_write`](Self::prefetch_write), but for `level` of a resource of any type.
    #[must_use]
    pub fn prefetch<T: ResourceType>(mut self, name: impl AsRef<[u8]>, level: &T::Level) -> Self {
        let key = ResourceKey::new(name.as_ref());
        if let Ok(key) = key
            && self.prefetches.len() < LOCKS_MAX
        {
            self.prefetches.push(Prefetch::new::<T>(key, level));
        }
        self
    }

    /// Connects to the server. This method is cancel safe: dropping the future closes the
    /// connection.
    ///
    /// # Errors
    ///
    /// Fails if a setting is invalid, the state file cannot be used, the background thread cannot be
    /// started, no server responds in time, or the server refuses the connection. A builder from
    /// [`Client::from_env`] does not wait for a server.
    pub fn connect(self) -> ConnectRequest {
        ConnectRequest {
            has_thread: matches!(self.threads, Threads::Own),
            connecting: Box::pin(self.establish()),
        }
    }
}

impl IntoFuture for ClientBuilder {
    type Output = Result<Client, ConnectError>;
    type IntoFuture = ConnectRequest;

    fn into_future(self) -> ConnectRequest {
        self.connect()
    }
}

/// A request to connect a client. Await it or call [`blocking`](Self::blocking). Dropping the
/// request closes the connection.
#[must_use = "a request does nothing unless awaited"]
pub struct ConnectRequest {
    has_thread: bool,
    connecting: Pin<Box<dyn Future<Output = Result<Client, ConnectError>> + Send>>,
}

impl ConnectRequest {
    /// Blocks the current thread until the client is connected. This needs no async runtime.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as awaiting the request, and after
    /// [`without_thread`](ClientBuilder::without_thread).
    ///
    /// # Panics
    ///
    /// Panics in a tokio task. Await the request there, or call this method in `spawn_blocking`.
    #[track_caller]
    pub fn blocking(self) -> Result<Client, ConnectError> {
        if !self.has_thread {
            let why = "`blocking` cannot be combined with `without_thread`; await the request";
            return Err(ConnectError::NoThread { why: why.into() });
        }
        rm_process::assert_may_block();
        rm_core::runtime::block_on(self)
    }
}

impl Future for ConnectRequest {
    type Output = Result<Client, ConnectError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.connecting.as_mut().poll(cx)
    }
}

impl fmt::Debug for ConnectRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectRequest").finish_non_exhaustive()
    }
}

/// Internal methods of [`ClientBuilder`].
pub trait ClientBuilderExt {
    /// Makes a server on a Unix socket reclaim the client's locks when the eventfd `event` becomes
    /// readable, instead of when this process exits.
    #[must_use]
    fn reclaim_on_signal(self, event: Arc<OwnedFd>) -> Self;

    /// Leaves the return of credit at the exit of the process to the caller.
    #[must_use]
    fn without_exit_handler(self) -> Self;

    /// Declares that the client uses only the resources that it prefetches, so that it can defer
    /// its sessions with the other members.
    #[must_use]
    fn only_prefetched(self) -> Self;
}

impl ClientBuilderExt for ClientBuilder {
    fn reclaim_on_signal(mut self, event: Arc<OwnedFd>) -> Self {
        self.exit_proof = Some(ExitProof::Signaled(event));
        self
    }

    fn without_exit_handler(mut self) -> Self {
        self.has_exit_handler = false;
        self
    }

    fn only_prefetched(mut self) -> Self {
        self.uses_only_prefetches = true;
        self
    }
}
