//! The server's handling of clients that end without disconnecting.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use rm_core::access::Identity;
use rm_core::driver::Driver;
use rm_core::runtime::Domain;
use rm_protocol::session::TerminationReason;
use rm_protocol::session::packet::Hello;

use super::Server;
use crate::peer::Peer;
use crate::peer::role::is_operator;

const LOG_TARGET: &str = "rm_net::server::exits";

/// Maximum number of lock names in the log event for one client.
const NAMES_MAX: usize = 8;

/// How long a new session waits for the reclaim of its predecessor's credit, so that its first
/// `try` request can succeed.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(1);

impl Server {
    /// Reclaims the credit of the incarnations that the sender of `hello` has proved to have ended.
    pub(super) async fn end_predecessors(self: &Arc<Self>, hello: &Hello, identity: &Identity) {
        let predecessors = hello.options.predecessors.iter();
        for predecessor in predecessors.filter(|it| it.ticket != hello.ticket) {
            let incarnation = predecessor.incarnation();
            let session =
                (self.sessions().find(incarnation)).map(|(id, owner)| (id, owner == identity));
            let Some((id, is_same_identity)) = session else {
                self.on_final_close(incarnation);
                continue;
            };

            // A caller must not be able to end the session of another identity.
            if is_same_identity && let Some(peer) = self.context.peers.get(id) {
                peer.note_exit();
                let _ = tokio::time::timeout(RECLAIM_TIMEOUT, peer.over.cancelled()).await;
            }
        }
    }
}

/// Logs the locks of a client that did not return them, before they are reclaimed. The locks with
/// the most waiting requests are named.
pub(super) fn log_reclaim(domain: &Domain, peer: &Peer, why: &TerminationReason) {
    let has_exited = *why == TerminationReason::Exited;
    if !(has_exited || *why == TerminationReason::TakenBack) || is_operator(peer.name.as_bytes()) {
        return;
    }

    let mut locks = 0;
    let mut blocked_requests = 0;
    let mut named = Vec::new();
    Driver::of(domain).each_lent_to(peer.id, |key, waiting| {
        locks += 1_u64;
        blocked_requests += waiting;
        if waiting > 0 || named.len() < NAMES_MAX {
            named.push((Reverse(waiting), key.to_string()));
            named.sort_unstable();
            named.truncate(NAMES_MAX);
        }
    });

    let names: Vec<_> = named.into_iter().map(|(_, name)| name).collect();
    let (client, identity) = (&*peer.name, peer.identity.as_str());
    if has_exited {
        tracing::info!(target: LOG_TARGET, client, identity, locks, blocked_requests, ?names, "the client's process has exited: reclaiming its locks");
    } else {
        tracing::warn!(target: LOG_TARGET, client, identity, locks, blocked_requests, ?names, "the client's lease has expired: reclaiming its locks");
    }
}
