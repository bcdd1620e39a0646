//! Detection of evictions while a node disconnects.
//!
//! A dead member never confirms a disconnect. The sessions with the other members have ended by the
//! time of its eviction, so the node has to ask for the view that reports the eviction.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::ClusterSessions;
use crate::sys::task::TaskSet;
use crate::upstream::supervisor::ATTEMPT;

/// Pause before each request for a view. An ordinary disconnect ends before the first request.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl ClusterSessions {
    /// Ends the session with each member that leaves the view. Never returns.
    pub(super) async fn watch_evictions(self: &Arc<Self>) {
        sleep(POLL_INTERVAL).await;

        let roots: Vec<_> = self.sessions().keys().copied().collect();
        let advertised = roots.iter().filter_map(|&root| self.address(root));
        let addresses: BTreeSet<_> = advertised.chain(self.endpoints().to_vec()).collect();

        // One task for each address, so that a dead address does not delay the others.
        let mut polls = TaskSet::default();
        for address in addresses {
            polls.spawn(Arc::clone(self).poll_view(address));
        }
        pending().await
    }

    async fn poll_view(self: Arc<Self>, address: String) {
        let Some(known) = self.newest.borrow().clone() else {
            return;
        };

        // The successor of a relay continues the sessions as they are.
        while !self.context.node_state.is_handing_over() {
            if let Ok(Some(view)) = timeout(ATTEMPT, self.view_at(&address)).await
                && known.member_accepts(&view)
                && view.epoch() >= known.epoch()
            {
                self.end_sessions_outside(&view);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
