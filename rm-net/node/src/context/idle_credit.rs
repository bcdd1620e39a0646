//! The return of a node's idle credit on request.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use rm_core::driver::Driver;
use rm_core::id::PeerId;
use rm_core::runtime::Host as _;

use super::NodeContext;

/// How often to check whether the returns have been sent and acknowledged.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl NodeContext {
    /// Returns all idle credit to the creditors. The result is `true` if they have acknowledged it
    /// within `within`. Cancel safe.
    pub(crate) async fn return_idle_credit(&self, within: Duration) -> bool {
        let started = Instant::now();
        let mut awaited = BTreeMap::new();
        let mut is_queued = false;
        loop {
            is_queued = is_queued
                || self
                    .domain()
                    .is_none_or(|domain| Driver::of(&domain).return_idle());
            if is_queued && self.has_all_sessions() && self.is_acknowledged(&mut awaited) {
                return true;
            }

            if started.elapsed() >= within || self.ended.is_cancelled() {
                return false;
            }
            self.executor.pause(POLL_INTERVAL).await;
        }
    }

    /// Returns `true` if this node has a session with every creditor, or has never reached one.
    ///
    /// A session that ends discards its queue. The creditor then keeps the loans until the next
    /// session has sent its claims.
    fn has_all_sessions(&self) -> bool {
        let has_never_connected = self.node_state.borrower.last_number() == 0;
        let is_claiming = self
            .domain()
            .is_some_and(|domain| Driver::of(&domain).is_claiming());
        has_never_connected || (self.has_session() && !is_claiming)
    }

    /// Returns `true` if each creditor has acknowledged its `awaited` message. For a session that is
    /// not in `awaited` yet, that is the last message that is queued now.
    fn is_acknowledged(&self, awaited: &mut BTreeMap<PeerId, u64>) -> bool {
        let mut has_all = true;
        for peer in self.peers.all() {
            if let Some((acknowledged, queued)) = peer.as_debtor(|session| session.progress()) {
                // The number of queued messages shrinks when superseded ones are dropped.
                let last = queued.min(*awaited.entry(peer.id).or_insert(queued));
                has_all &= acknowledged >= last && peer.can_resume();

                // An expired lease discards the credit before the session notices the expiry.
                has_all &= peer.lease().is_none_or(|lease| lease.is_good(self.now()));
            }
        }
        has_all
    }
}
