//! The server's accept loop, which limits the number of concurrent connections.
//!
//! A connection without a session holds one of [`CALLERS_MAX`] permits, and a connection with a
//! session holds one of [`CONNECTIONS_MAX`]. The session registry limits the number of sessions,
//! both in total and per identity. New callers can therefore connect no matter how many sessions
//! another client has.
//!
//! If the node is currently unable to serve, it tells each caller why.

use std::sync::Arc;
use std::time::Duration;

use rm_core::runtime::Host as _;
use rm_protocol::session::packet::{Body, RefuseCode};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::access::{check_candidate, may_connect};
use super::refusals::RefusedCallers;
use super::{HELLO_TIMEOUT, SESSIONS_MAX, Server};
use crate::context::NodeContext;
use crate::peer::connection::PendingConnection;
use crate::peer::connection_limiter::ConnectionLimiter;
use crate::transport::{Caller, Listeners};

const LOG_TARGET: &str = "rm_net::server::accept";

/// Maximum number of concurrent connections without a session. Further connections wait to be
/// accepted.
const CALLERS_MAX: usize = 16_384;
/// Maximum number of admitted connections. The limit allows one connection per session, an equal
/// number of object server connections, and a margin for connections that are closing or being
/// replaced.
const CONNECTIONS_MAX: usize = 4 * SESSIONS_MAX + SESSIONS_MAX / 4;
/// How long to wait before accepting again after an error, such as running out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The reason why the node cannot currently serve callers.
#[derive(Debug)]
pub(crate) struct NoServer {
    /// The node's process-wide context, which exists even without a server.
    pub(crate) context: Arc<NodeContext>,
    /// The node's registration, which can exist shortly before its server does.
    pub(crate) reg: Option<u64>,
    pub(crate) why: String,
}

impl NoServer {
    /// Sends the reason to one caller. A caller that has a session may resume it later.
    async fn explain(self, caller: Caller, refused: &RefusedCallers) {
        let host = caller.from().host();
        let opened = async {
            let (stream, identity) = caller.open().await.ok()?;
            let mut pending = PendingConnection::accepted(stream, identity);
            let first = pending.first_packet().await;
            // A health check sends nothing, and is not logged.
            (first.is_ok() || !pending.input.is_empty()).then_some((first, pending))
        };
        let Ok(Some((first, pending))) = timeout(HELLO_TIMEOUT, opened).await else {
            return;
        };

        // A member admits this node after the answer `Stopping`, so the access rules come first.
        let is_own = self.context.self_connections.has(&pending.stream);
        let rules = self.context.rules.present();
        let (allowed, addressed) = match first.map(|packet| packet.body) {
            Ok(Body::Hello(hello)) => (
                may_connect(&rules, &pending.identity, &hello),
                check_candidate(&hello, self.reg),
            ),
            Ok(_) | Err(_) => (rules.admit(&pending.identity), Ok(())),
        };
        let (code, text) = match (allowed, addressed) {
            (_, Err(refusal)) => (refusal.code, refusal.text),
            (Err(why), Ok(())) if !is_own => (RefuseCode::Denied, format!("not allowed: {why}")),
            (Ok(()) | Err(_), Ok(())) => (RefuseCode::Stopping, self.why),
        };

        let node_state = &self.context.node_state;
        let packet = node_state.packet(node_state.epoch(), Body::Refuse { code, text });
        refused.note(self.context.now(), &host, &packet.body);
        pending.turn_away(packet).await;
    }
}

/// Returns a message that tells callers why this node is not currently a member of its cluster.
pub(crate) fn non_membership_reason(context: &NodeContext) -> String {
    let coordinator = context.operators.coordinator().unwrap_or_default();
    match &*coordinator.last_error {
        "" => "it is joining its cluster: try another server, or try again later".into(),
        error => format!("it is not a member of its cluster: {error}"),
    }
}

/// Accepts connections until `stopping` is canceled, and passes each one to the current server.
pub(crate) async fn accept(
    listeners: Listeners,
    stopping: &CancellationToken,
    current_server: impl Fn() -> Result<Arc<Server>, NoServer>,
) {
    let limiter = ConnectionLimiter::new(CALLERS_MAX, CONNECTIONS_MAX);
    let refused = Arc::new(RefusedCallers::default());
    let mut is_failing = false;
    loop {
        // Take the permit first, so that excess callers wait in the kernel's backlog.
        let permit = tokio::select! {
            permit = limiter.permit() => permit,
            () = stopping.cancelled() => return,
        };
        let accepted = tokio::select! {
            accepted = listeners.accept() => accepted,
            () = stopping.cancelled() => return,
        };

        let caller = match accepted {
            Ok(caller) => caller,
            Err(error) => {
                // Log only the first of consecutive failures, because accepting is retried many
                // times per second.
                if !std::mem::replace(&mut is_failing, true) {
                    tracing::warn!(target: LOG_TARGET, %error, "cannot accept connections: is the limit of open files too low?");
                }
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        is_failing = false;

        match current_server() {
            Ok(server) => {
                let executor = server.context.executor.clone();
                executor.spawn(async move {
                    let ended = server.context.ended.clone();
                    tokio::select! {
                        () = server.serve(caller, permit) => {}
                        () = ended.cancelled() => {}
                    }
                });
            }
            Err(no_server) => {
                let executor = no_server.context.executor.clone();
                let refused = Arc::clone(&refused);
                executor.spawn(async move {
                    let ended = no_server.context.ended.clone();
                    tokio::select! {
                        () = no_server.explain(caller, &refused) => drop(permit),
                        () = ended.cancelled() => {}
                    }
                });
            }
        }
    }
}
