//! The accept loop of a server, which limits how many connections may be there at once.
//!
//! A connection without a session has one of [`CALLERS_MAX`] permits, that of a session one of [`CONNECTIONS_MAX`]. How many
//! sessions there may be, and how many of one identity, is for the registry of sessions to say; so however many sessions
//! somebody has, others can call.
//!
//! Where nobody is the server at the moment, whoever calls is told why.

use std::sync::Arc;
use std::time::Duration;

use rm_core::session::packet::{Body, Packet, RefuseCode};
use tokio_util::sync::CancellationToken;

use super::{HELLO_PATIENCE, SESSIONS_MAX, Server};
use crate::context::NodeContext;
use crate::peer::connection::say_and_close;
use crate::peer::connection_limiter::ConnectionLimiter;
use crate::transport::{Caller, Listeners};

const LOG_TARGET: &str = "rm_net::server::accept";

/// Connections without a session at once. Later ones wait to be accepted.
const CALLERS_MAX: usize = 16_384;
/// Maximum number of admitted connections: one for each session, as many object connections, and
/// some that are closing or about to replace another.
const CONNECTIONS_MAX: usize = 4 * SESSIONS_MAX + SESSIONS_MAX / 4;
/// Where a process has no more descriptors, it tries again after so long.
const ACCEPT_AGAIN: Duration = Duration::from_millis(50);

/// The absence of a server, and the reason for it.
#[derive(Debug)]
pub(crate) struct NoServer {
    /// Of the process.
    pub(crate) context: Arc<NodeContext>,
    pub(crate) why: String,
}

impl NoServer {
    /// Tells one caller the reason. Whoever has a session may go on with it later.
    async fn explain(self, caller: Caller) {
        let text = self.why;
        let code = RefuseCode::Stopping;
        let packet = Packet {
            epoch: self.context.standing.epoch(),
            stamp: self.context.standing.highest_stamp(),
            wall_nanos: 0,
            body: Body::Refuse { code, text },
        };
        if let Ok(Ok((stream, _))) = tokio::time::timeout(HELLO_PATIENCE, caller.open()).await {
            say_and_close(stream, packet).await;
        }
    }
}

/// Returns the reason why a process that is to be a member of a cluster is none, for whoever calls it.
pub(crate) fn why_no_member(context: &NodeContext) -> String {
    let coordinator = context.operators.coordinator().unwrap_or_default();
    match &*coordinator.last_error {
        "" => "it is joining its cluster: try another one, or later".into(),
        error => format!("it is no member of its cluster: {error}"),
    }
}

/// Accepts connections until told to stop. Each is the business of whoever is the server at that moment.
pub(crate) async fn accept(
    listeners: Listeners,
    stopping: &CancellationToken,
    present: impl Fn() -> Result<Arc<Server>, NoServer>,
) {
    let limiter = ConnectionLimiter::new(CALLERS_MAX, CONNECTIONS_MAX);
    let mut is_failing = false;
    loop {
        let permit = tokio::select! {
            permit = limiter.permit() => permit,
            () = stopping.cancelled() => return,
        };
        let accepted = tokio::select! {
            accepted = listeners.accept() => accepted,
            () = stopping.cancelled() => return,
        };
        match accepted {
            Ok(caller) => {
                is_failing = false;
                let server = match present() {
                    Ok(server) => server,
                    Err(no_server) => {
                        let (executor, ended) = (
                            no_server.context.executor.clone(),
                            no_server.context.ended.clone(),
                        );
                        executor.spawn(async move {
                            tokio::select! {
                                () = no_server.explain(caller) => drop(permit),
                                () = ended.cancelled() => {}
                            }
                        });
                        continue;
                    }
                };
                let executor = server.context.executor.clone();
                executor.spawn(async move {
                    let ended = server.context.ended.clone();
                    tokio::select! {
                        () = server.serve(caller, permit) => {}
                        () = ended.cancelled() => {}
                    }
                });
            }
            Err(error) => {
                // Once for each time that it begins: it is tried many times a second.
                if !std::mem::replace(&mut is_failing, true) {
                    tracing::warn!(target: LOG_TARGET, %error, "cannot accept connections: is the limit of open files too low?");
                }
                tokio::time::sleep(ACCEPT_AGAIN).await;
            }
        }
    }
}
