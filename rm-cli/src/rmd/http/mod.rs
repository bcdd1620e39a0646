//! The HTTP interface of `rmd`: a status page, the JSON data behind it, metrics and health checks.
//!
//! This file accepts HTTP connections and enforces limits on connections, requests and queries.
//!
//! | Module | Contents |
//! |---|---|
//! | `routes` | Dispatch from paths to handlers |
//! | `reply` | Replies, including error responses |
//! | `callers` | The connection limit per IP address |
//! | `access` | Access control, including defenses against untrusted pages in a local browser |
//! | `query` | Decoding of query strings to bytes |
//! | `handlers` | The request handlers and their JSON responses |
//! | `cluster` | The handlers that query all members of a cluster |
//! | `ready` | Whether the server is ready, and if not, why |
//! | `blockers` | Which entries block each waiting request |
//! | `metrics` | Prometheus metrics |
//! | `process`, `certificates` | Process statistics and certificate expiry times for the metrics |
//! | `locks` | The lock API of an agent, which has its own listener and limits |
//! | `page.*` | The self-contained status page |
//!
//! Apart from the lock API, the interface is read-only except for the log filter, which only clients on this machine can
//! change. It takes no part in lock decisions and uses nothing that the locks depend on. Under
//! overload it refuses requests, and the server keeps granting locks.
//!
//! # Limits
//!
//! - At most [`CONNECTIONS_MAX`] connections are open, and at most [`CONNECTIONS_PER_ADDRESS_MAX`]
//!   per IP address, for each listener. Each connection is closed after [`CONNECTION_TIME`].
//! - A request is limited by [`HEAD_BYTES_MAX`], [`BODY_BYTES_MAX`] and [`REQUEST_TIME`].
//! - At most [`QUERIES_MAX`] local queries and as many cluster-wide queries run concurrently.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use rm_node::internal::task;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::{CancellationToken, DropGuard};

use self::callers::{Callers, HttpPermit};
pub(crate) use self::certificates::Certificates;
use self::metrics::Metrics;
use crate::args::Rmd;
use crate::io::exit::Failure;
use crate::rmd::event::ServeEvent;
use crate::rmd::liveness::LivenessCheck;
use crate::rmd::logs::Logs;
use rm_node::Node;

mod access;
mod blockers;
mod callers;
mod certificates;
mod cluster;
mod handlers;
pub(crate) mod locks;
pub(crate) mod metrics;
mod process;
mod query;
mod ready;
mod reply;
mod request_body;
mod routes;
mod visibility;

const LOG_TARGET: &str = "rm_net::http";

/// Maximum number of concurrent connections. Further connections wait in the accept queue.
const CONNECTIONS_MAX: usize = 256;
/// Maximum number of concurrent connections per IP address. Further connections are closed
/// immediately, so that one client cannot lock out health checks.
const CONNECTIONS_PER_ADDRESS_MAX: usize = 64;
/// Maximum lifetime of a connection. A client that is still active must reconnect.
const CONNECTION_TIME: Duration = Duration::from_secs(300);
/// Time allowed for an in-flight request to finish when its connection is being closed.
const LINGER: Duration = Duration::from_secs(5);
/// Time allowed for sending the request line and headers, measured from when the client connected
/// or from the previous response.
const HEAD_TIME: Duration = Duration::from_secs(2);
/// Maximum size of a request line and its headers.
const HEAD_BYTES_MAX: usize = 16 * 1_024;
/// Maximum number of headers in a request.
const HEADERS_MAX: usize = 64;
/// Maximum size of a request body.
const BODY_BYTES_MAX: usize = 4 * 1_024;
/// Maximum time from receiving a request head to producing the response.
const REQUEST_TIME: Duration = Duration::from_secs(10);
/// Maximum number of local queries, and of cluster-wide ones, that run concurrently.
const QUERIES_MAX: usize = 8;
/// Delay after a failure to accept a connection, for example for lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The paths that a listener serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PathSet {
    All,
    /// Only health checks and metrics, which contain no lock names.
    Monitoring,
}

/// The address of a listener, and the paths that it serves.
#[derive(Clone, Copy, Debug)]
struct HttpSite {
    address: SocketAddr,
    paths: PathSet,
}

/// Bound HTTP listeners that do not serve requests yet.
#[derive(Debug)]
pub(crate) struct HttpListeners {
    listeners: Vec<(TcpListener, HttpSite)>,
    metrics: Metrics,
}

impl HttpListeners {
    /// Binds the configured addresses, or returns `None` if there are none. Incoming connections
    /// wait in the accept queue until the node has started.
    ///
    /// # Errors
    ///
    /// Fails if an address cannot be bound.
    pub(crate) async fn bind(args: &Rmd) -> Result<Option<Self>, Failure> {
        let mut listeners = Vec::new();
        for (key, address) in args.http_addresses() {
            let failed = |error: io::Error| {
                Failure::system(&format!("cannot serve HTTP at {address}"), &error).hint(format!(
                    "choose another address with --{key}, or stop the process that is using this one"
                ))
            };
            let listener = TcpListener::bind(address).await.map_err(failed)?;
            let address = listener.local_addr().map_err(failed)?;
            let paths = match key {
                "http" => PathSet::All,
                _ => PathSet::Monitoring,
            };
            listeners.push((listener, HttpSite { address, paths }));
        }
        // Install the recorder before the node starts, so that no metrics are missed.
        let metrics = (!listeners.is_empty()).then(Metrics::install);
        Ok(metrics.map(|metrics| Self { listeners, metrics }))
    }

    /// Serves requests until the returned [`HttpServer`] is dropped.
    pub(crate) fn serve(
        self,
        node: &Node,
        logs: &Arc<Logs>,
        certificates: Certificates,
    ) -> HttpServer {
        let stopping = CancellationToken::new();
        let state = Arc::new(HttpState {
            node: node.clone(),
            logs: Arc::clone(logs),
            metrics: self.metrics,
            certificates,
            liveness: LivenessCheck::of(node),
            cluster_queries: Arc::new(Semaphore::new(QUERIES_MAX)),
            queries: Arc::new(Semaphore::new(QUERIES_MAX)),
            is_stopping: AtomicBool::new(false),
        });
        let sites = self.listeners.iter().map(|(_, site)| *site).collect();
        for (listener, site) in self.listeners {
            task::spawn(accept(listener, site, Arc::clone(&state), stopping.clone()));
        }
        HttpServer {
            sites,
            state,
            _stop: stopping.drop_guard(),
        }
    }
}

/// A running HTTP interface, which stops on drop.
#[derive(Debug)]
pub(crate) struct HttpServer {
    sites: Vec<HttpSite>,
    state: Arc<HttpState>,
    _stop: DropGuard,
}

impl HttpServer {
    /// Returns the events that announce the listeners' addresses.
    pub(crate) fn events(&self) -> impl Iterator<Item = ServeEvent> {
        self.sites.iter().map(|site| {
            let address = site.address.to_string();
            match site.paths {
                PathSet::All => ServeEvent::Page { address },
                PathSet::Monitoring => ServeEvent::Monitoring { address },
            }
        })
    }

    /// Records that the server is shutting down, so that it reports itself as not ready.
    pub(crate) fn note_stopping(&self) {
        // Relaxed is enough, because the flag guards no other data.
        self.state.is_stopping.store(true, Ordering::Relaxed);
    }
}

/// The state that the request handlers share.
#[derive(Debug)]
struct HttpState {
    node: Node,
    logs: Arc<Logs>,
    metrics: Metrics,
    certificates: Certificates,
    liveness: LivenessCheck,
    queries: Arc<Semaphore>,
    /// The permits of queries that can wait for other members, and must not delay health checks.
    cluster_queries: Arc<Semaphore>,
    is_stopping: AtomicBool,
}

async fn accept(
    listener: TcpListener,
    site: HttpSite,
    state: Arc<HttpState>,
    stopping: CancellationToken,
) {
    let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let callers = Arc::default();
    loop {
        let accepted = async {
            let room = Arc::clone(&room).acquire_owned().await;
            let room = room.expect("the semaphore is never closed");
            (room, listener.accept().await)
        };
        let (room, accepted) = tokio::select! {
            accepted = accepted => accepted,
            () = stopping.cancelled() => return,
        };
        match accepted {
            Ok((stream, peer)) => {
                let Some(caller) = Callers::admit(&callers, peer.ip()) else {
                    continue;
                };
                let (state, permits) = (Arc::clone(&state), (room, caller));
                let connection = converse(stream, site, peer, state, permits, stopping.clone());
                task::spawn(connection);
            }
            Err(error) => {
                tracing::debug!(target: LOG_TARGET, %error, "cannot accept an HTTP connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Serves one connection until it closes.
async fn converse(
    stream: TcpStream,
    site: HttpSite,
    peer: SocketAddr,
    state: Arc<HttpState>,
    _room: (OwnedSemaphorePermit, HttpPermit),
    stopping: CancellationToken,
) {
    let service = service_fn(move |request| {
        let state = Arc::clone(&state);
        async move { Ok::<_, Infallible>(routes::answer(&state, site, peer, request).await) }
    });
    let connection = connection_builder(HEAD_TIME).serve_connection(TokioIo::new(stream), service);
    tokio::pin!(connection);
    tokio::select! {
        ended = connection.as_mut() => {
            if let Err(error) = ended {
                tracing::debug!(target: LOG_TARGET, %peer, %error, "HTTP");
            }
            return;
        }
        () = stopping.cancelled() => {}
        () = tokio::time::sleep(CONNECTION_TIME) => {}
    }
    connection.as_mut().graceful_shutdown();
    let _ = tokio::time::timeout(LINGER, connection).await;
}

/// Configures HTTP connections on which a request head must arrive within `head_time`.
fn connection_builder(head_time: Duration) -> http1::Builder {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(head_time)
        .max_buf_size(HEAD_BYTES_MAX)
        .max_headers(HEADERS_MAX);
    http
}
