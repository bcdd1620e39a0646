//! Suspends lease renewals for a relay's debtors while one of the relay's own upstream sessions
//! cannot continue.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rm_protocol::cluster::borrower::Debtors;

use crate::context::NodeContext;
use crate::peer::Peer;

/// A switch that suspends lease renewals for all debtors. Each upstream session has its own switch,
/// which is turned on when that session can no longer continue.
#[derive(Clone)]
pub(crate) struct RenewalHold {
    context: Arc<NodeContext>,
    is_on: Arc<AtomicBool>,
}

impl RenewalHold {
    pub(crate) fn new(context: &Arc<NodeContext>) -> Self {
        Self {
            context: Arc::clone(context),
            is_on: Arc::new(AtomicBool::new(false)),
        }
    }

    /// Stops answering the debtors' lease renewals.
    pub(crate) fn withhold(&self) {
        if !self.is_on.swap(true, Ordering::AcqRel) {
            // Release pairs with the acquire in `is_suspended`.
            let suspensions = &self.context.node_state.withheld;
            suspensions.fetch_add(1, Ordering::Release);
        }
    }

    /// Lifts this suspension. If no other suspension remains, pending renewals are answered.
    pub(crate) fn allow(&self) {
        let suspensions = &self.context.node_state.withheld;
        let was_on = self.is_on.swap(false, Ordering::AcqRel);
        if was_on && suspensions.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.answer_pending();
        }
    }

    /// Answers the renewals that could not be granted earlier.
    pub(crate) fn answer_pending(&self) {
        let debtors = self.context.peers.all();
        for peer in debtors.iter().filter(|peer| peer.is_creditor()) {
            peer.flush();
        }
    }
}

impl Debtors for RenewalHold {
    type Debtor = Arc<Peer>;

    fn dismissed(&self) -> Vec<Arc<Peer>> {
        let mut debtors = self.context.peers.all();
        debtors.retain(|peer| peer.is_dismissed());
        debtors
    }

    fn dismiss_all(&self) -> Vec<Arc<Peer>> {
        // Suspend renewals before reading the peer table, so that a later session gets no lease.
        self.withhold();
        let mut debtors = self.context.peers.all();
        debtors.retain(|peer| peer.is_creditor());
        debtors.iter().for_each(|peer| peer.dismiss());
        debtors
    }

    fn has_left(&self, debtor: &Arc<Peer>) -> bool {
        debtor.over.is_cancelled()
    }
}
