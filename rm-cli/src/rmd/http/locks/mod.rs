//! The lock API, through which programs in any language take locks at their host's agent.
//! `clients/openapi.json` describes the routes.
//!
//! | Module | Contents |
//! |---|---|
//! | `api` | The routes and their responses |
//! | `writer` | The route that returns the writer of a lock |
//! | `body` | The fields of a request for a lock |
//! | `request` | The validation of a request for a lock |
//! | `target` | The lock, the semaphore or the several locks that a request names |
//! | `sender` | The identification of the process that writes to a Unix socket |
//! | `holds` | The table of holds, and the task that drives each one |
//! | `proxied` | The acquisition, validity and loss of the locks of one hold |
//! | `exits` | The watch for a caller's exit |
//! | `handover` | The transfer of the table to the next agent |
//! | `losses` | The log lines and metrics for lost holds and refused requests |
//!
//! The holds belong to a *proxy*: a client within the agent's process that borrows from the agent
//! like any other. The agent's rules for its debtors therefore protect the callers when the agent
//! stops, restarts or loses a server. [`ProxyLease`](rm_protocol::session::ProxyLease) has the rest
//! of the safety argument.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rm_core::access::Identity;
use rm_core::driver::Driver;
use rm_core::lease::LeaseTerms;
use rm_core::modes::DeclaredType;
use rm_core::time::Time;
use rm_node::clock::BootClock;
use rm_node::internal::any_lock::declare_tables;
use rm_node::internal::{HTTP_CALLERS, ProxyExt as _, SavedCallers, SocketFile, place, task};
use rm_node::{Address, Client, ClientBuilder, Node};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener, UnixSocket};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use self::holds::ApiHolds;
use self::losses::{LossCause, RefusalLog};
use self::sender::{SenderRecord, SenderStream};
use super::{ACCEPT_RETRY_DELAY, HEAD_TIME, LOG_TARGET};
use crate::args::Rmd;
use crate::io::exit::Failure;
use crate::io::output::Output;
use crate::rmd::event::ServeEvent;

mod api;
mod body;
mod exits;
mod handover;
mod holds;
mod losses;
mod proxied;
mod request;
mod sender;
mod target;
mod writer;

/// Maximum number of holds, held or waiting. It is at most a quarter of the limit of open files.
const HOLDS_MAX: u64 = 16_384;
/// Maximum number of lock names in all holds together.
const NAMES_MAX: usize = 65_536;
/// Maximum number of requests that wait for a change of writer, as a part of the number of holds.
const HOLDS_PER_WATCHER: usize = 4;
/// How long a connection may be idle.
const IDLE_TIME: Duration = Duration::from_secs(60);
/// Maximum number of connections that wait to be accepted.
const BACKLOG: u32 = 4_096;

/// A bound listener that does not serve requests yet.
#[derive(Debug)]
pub(crate) struct LockListener {
    socket: LockSocket,
    address: String,
    file: Option<SocketFile>,
}

#[derive(Debug)]
enum LockSocket {
    Tcp(TcpListener),
    Unix(UnixListener),
}

/// The other end of a connection.
#[derive(Clone, Debug)]
enum ApiCaller {
    Tcp { local: SocketAddr, peer: SocketAddr },
    Unix { uid: u32, sender: SenderRecord },
}

impl ApiCaller {
    const fn user(&self) -> Option<u32> {
        match self {
            Self::Tcp { .. } => None,
            Self::Unix { uid, .. } => Some(*uid),
        }
    }
}

/// Returns the identity under which the access rules know a caller.
fn identity_of(user: Option<u32>) -> Identity {
    user.map_or_else(Identity::anonymous, Identity::unix)
}

fn now() -> Time {
    BootClock::new().now()
}

/// The state of the API. It is never dropped, because that would free locks that are in use.
struct LockApi {
    node: Node,
    proxy: Client,
    declared: Vec<DeclaredType>,
    holds: ApiHolds,
    watchers: Semaphore,
    /// The lease that the agent grants to the proxy.
    lease: LeaseTerms,
    refusals: RefusalLog,
    /// Canceled when the agent stops lending.
    stopping: CancellationToken,
    /// Canceled when the table is saved for the next agent.
    suspended: CancellationToken,
}

impl LockApi {
    /// Spawns a task that is never polled after the API is suspended.
    fn spawn(&'static self, future: impl Future<Output = ()> + Send + 'static) {
        task::spawn(async move {
            tokio::select! {
                biased;
                () = self.suspended.cancelled() => {}
                () = future => {}
            }
        });
    }
}

/// A running lock API. The file of its Unix socket is removed on drop.
pub(crate) struct LockServer {
    api: &'static LockApi,
    _file: Option<SocketFile>,
}

impl LockServer {
    /// Records that the agent is stopping, so that a refusal does not blame the server.
    pub(crate) fn note_stopping(&self) {
        self.api.stopping.cancel();
    }

    /// Stops the API if a caller holds a lock or waits for one. Returns the proxy and its callers,
    /// which must then be handed over.
    pub(crate) fn suspend_if_used(&self) -> Option<(&'static Client, SavedCallers)> {
        let is_used = !self.api.holds.table().live.is_empty();
        is_used.then(|| (&self.api.proxy, self.api.suspend()))
    }
}

impl LockListener {
    /// Binds the configured address, if there is one.
    pub(crate) async fn bind(args: &Rmd) -> Result<Option<Self>, Failure> {
        let Some(address) = &args.lock_api else {
            return Ok(None);
        };
        let bound = Self::bind_to(address, args.socket_mode).await;
        bound.map(Some).map_err(|error| {
            Failure::system(&format!("cannot serve the lock API at {address}"), &error).hint(
                "choose another address with --lock-api, or stop the process that uses this one",
            )
        })
    }

    async fn bind_to(address: &str, mode: u32) -> io::Result<Self> {
        if let Ok(Address::Unix(path)) = address.parse() {
            let bind =
                |path: &_| UnixSocket::new_stream().and_then(|it| it.bind(path).map(|()| it));
            let (socket, file) = place(&path, mode, bind).await?;
            #[cfg(target_os = "linux")]
            rustix::net::sockopt::set_socket_passcred(&socket, true)?;
            return Ok(Self {
                socket: LockSocket::Unix(socket.listen(BACKLOG)?),
                address: address.into(),
                file: Some(file),
            });
        }
        let listener = TcpListener::bind(address).await?;
        rustix::net::listen(&listener, BACKLOG.cast_signed())?;
        Ok(Self {
            address: listener.local_addr()?.to_string(),
            socket: LockSocket::Tcp(listener),
            file: None,
        })
    }

    /// Continues the holds of the previous agent, and serves requests until the process exits.
    pub(crate) async fn serve(
        self,
        node: &Node,
        lease: Duration,
        output: Output,
    ) -> Result<LockServer, Failure> {
        let declared = declare_tables(&Driver::of(node.domain()).describe_types());
        let mut name = node.status().name;
        let end = (0..=240).rfind(|&end| name.is_char_boundary(end));
        name.truncate(end.unwrap_or(0));
        let builder = Client::builder().name(format!("{name}{HTTP_CALLERS}"));
        let types = declared.iter().copied();
        let builder = types.fold(builder, ClientBuilder::register);
        let restore =
            |proxy: &Client, saved: &SavedCallers| handover::restore(proxy, &declared, saved);
        let (proxy, restored) = node.proxy(builder, restore).await?;

        let holds_max = HOLDS_MAX.min(crate::rmd::file_limit::current() / 4) as usize;
        let api: &LockApi = Box::leak(Box::new(LockApi {
            node: node.clone(),
            proxy,
            declared,
            holds: ApiHolds::new(holds_max),
            watchers: Semaphore::new(holds_max / HOLDS_PER_WATCHER),
            lease: LeaseTerms::new(lease).unwrap_or_default(),
            refusals: RefusalLog::default(),
            stopping: CancellationToken::new(),
            suspended: CancellationToken::new(),
        }));
        LossCause::register_counters();
        api.holds.table().publish_size();
        if let Some(table) = restored {
            api.resume(table);
        }
        api.spawn(accept(self.socket, api, holds_max));

        let event = ServeEvent::LockApi {
            address: self.address,
        };
        output.print(&event, || event.describe())?;
        Ok(LockServer {
            api,
            _file: self.file,
        })
    }
}

/// Accepts connections. When few are left, a new connection serves only one request, so that idle
/// connections cannot keep a renewal out.
async fn accept(socket: LockSocket, api: &'static LockApi, holds_max: usize) {
    let capacity = Arc::new(Semaphore::new(3 * holds_max));
    while let Ok(permit) = Arc::clone(&capacity).acquire_owned().await {
        let admitted = (permit, capacity.available_permits() > holds_max * 3 / 2);
        let accepted = match &socket {
            LockSocket::Tcp(listener) => listener.accept().await.and_then(|(stream, peer)| {
                stream.set_nodelay(true)?;
                let local = stream.local_addr()?;
                let caller = ApiCaller::Tcp { local, peer };
                api.spawn(converse(stream, caller, api, admitted));
                Ok(())
            }),
            LockSocket::Unix(listener) => listener.accept().await.and_then(|(stream, _)| {
                let uid = stream.peer_cred()?.uid();
                let (stream, sender) = SenderStream::new(stream);
                let caller = ApiCaller::Unix { uid, sender };
                api.spawn(converse(stream, caller, api, admitted));
                Ok(())
            }),
        };
        if let Err(error) = accepted {
            tracing::debug!(target: LOG_TARGET, %error, "cannot accept an HTTP connection");
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
        }
    }
}

/// Serves one connection. Its end has no effect on any hold.
async fn converse(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    caller: ApiCaller,
    api: &'static LockApi,
    (_permit, keeps_alive): (OwnedSemaphorePermit, bool),
) {
    let caller = &caller;
    let answer = |request| async move { Ok::<_, Infallible>(api.answer(caller, request).await) };
    let head_time = if keeps_alive { IDLE_TIME } else { HEAD_TIME };
    let mut http = super::connection_builder(head_time);
    http.keep_alive(keeps_alive);
    let connection = http.serve_connection(TokioIo::new(stream), service_fn(answer));
    if let Err(error) = connection.await {
        tracing::debug!(target: LOG_TARGET, ?caller, %error, "HTTP");
    }
}
