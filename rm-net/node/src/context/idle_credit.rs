//! The return of a node's idle credit on request.

use std::time::{Duration, Instant};

use rm_core::session::DebtorSession;

use super::NodeContext;

/// How often to check whether the returns have been sent and acknowledged.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl NodeContext {
    /// Returns all idle credit to the creditors. The result is `true` if they have acknowledged it
    /// within `within`. Cancel safe.
    pub(crate) async fn return_idle_credit(&self, within: Duration) -> bool {
        let started = Instant::now();
        let may_wait = || started.elapsed() < within && !self.ended.is_cancelled();
        while self.domain().is_some_and(|domain| !domain.return_idle()) {
            if !may_wait() {
                return false;
            }
            self.executor.pause(POLL_INTERVAL).await;
        }
        for peer in self.peers.all() {
            let Some((_, returned)) = peer.as_debtor(|session| session.progress()) else {
                continue;
            };
            // The number of queued messages shrinks when superseded ones are dropped.
            let has_arrived = |session: &mut DebtorSession| {
                let (acknowledged, queued) = session.progress();
                acknowledged >= returned.min(queued)
            };
            while peer.as_debtor(has_arrived) == Some(false) {
                // A member that has left the view acknowledges nothing.
                if !may_wait() || self.peers.get(peer.id).is_none() {
                    return false;
                }
                self.executor.pause(POLL_INTERVAL).await;
            }
            // A session that has ended discards its queue.
            if peer.lease().is_some() && !peer.can_resume() {
                return false;
            }
        }
        true
    }
}
