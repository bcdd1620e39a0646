//! Suspends lease renewals for a relay's debtors while one of the relay's own upstream sessions
//! cannot continue.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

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

    /// Returns the debtors that are already dismissed, which include all debtors whose credit this
    /// relay has lost.
    pub(crate) fn dismissed_debtors(&self) -> DismissedDebtors {
        let mut debtors = self.context.peers.all();
        debtors.retain(|peer| peer.is_dismissed());
        DismissedDebtors { debtors }
    }

    /// Suspends renewals and ends the sessions of all current debtors. Each session ends when its
    /// debtor confirms or its lease expires.
    ///
    /// Sessions that start later do not need to be ended, because they cannot obtain a lease. This
    /// method reads the peer table after suspending renewals, so it sees every session that was
    /// granted a renewal.
    pub(crate) fn dismiss_debtors(&self) -> DismissedDebtors {
        self.withhold();
        let mut debtors = self.context.peers.all();
        debtors.retain(|peer| peer.is_creditor());
        debtors.iter().for_each(|peer| peer.dismiss());
        DismissedDebtors { debtors }
    }
}

/// The debtors whose sessions were asked to end.
pub(crate) struct DismissedDebtors {
    debtors: Vec<Arc<Peer>>,
}

impl DismissedDebtors {
    /// Returns `true` if none of the debtors has a valid lease anymore.
    pub(crate) fn is_over(&self) -> bool {
        self.debtors.iter().all(|peer| peer.over.is_cancelled())
    }

    /// Waits until none of the debtors has a valid lease. Cancel safe.
    pub(crate) async fn over(&self) {
        for peer in &self.debtors {
            peer.over.cancelled().await;
        }
    }
}
