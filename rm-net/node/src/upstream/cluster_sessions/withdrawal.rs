//! The connection that withdraws the prefetches of an abandoned session.

use std::net::SocketAddr;
use std::time::Duration;

use rm_protocol::session::DebtorSession;

use super::ClusterSessions;
use crate::peer::Peer;
use crate::peer::connection::send_and_close;

/// Timeout for opening the connection. It delays the exit of a client that has already given up.
const DIAL_TIMEOUT: Duration = Duration::from_millis(500);

impl ClusterSessions {
    /// Returns the task that withdraws the prefetches of the ended session `peer`, if a withdrawal
    /// is due. `socket` is the address that received them. If the task fails, the server reclaims
    /// the credit when the lease expires.
    pub(crate) fn withdrawal(
        &self,
        peer: &Peer,
        socket: SocketAddr,
    ) -> Option<impl Future<Output = ()> + use<>> {
        let bodies = peer.as_debtor(DebtorSession::take_withdrawal)??;
        let node_state = &self.context.node_state;
        let packets = bodies.map(|body| node_state.packet(node_state.epoch(), body));

        let (route, endpoint) = (self.transport.route(socket), peer.name.clone());
        Some(async move {
            if let Ok(Ok(stream)) = tokio::time::timeout(DIAL_TIMEOUT, route.dial(&endpoint)).await
            {
                send_and_close(stream, &packets).await;
            }
        })
    }
}
