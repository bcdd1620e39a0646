//! Holds on the renewals of debtors: a node in the middle promises nothing while a session with its own creditor cannot go on.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::context::NodeContext;
use crate::peer::Peer;

/// A hold on renewals, which each session with a creditor has: while that session cannot go on, no debtor is promised anything.
#[derive(Clone)]
pub(crate) struct RenewalHold {
    context: Arc<NodeContext>,
    withholds: Arc<AtomicBool>,
}

impl RenewalHold {
    pub(crate) fn new(context: &Arc<NodeContext>) -> Self {
        Self {
            context: Arc::clone(context),
            withholds: Arc::new(AtomicBool::new(false)),
        }
    }

    /// No renewal is answered from here on.
    pub(crate) fn withhold(&self) {
        if !self.withholds.swap(true, Ordering::AcqRel) {
            // Release pairs with the acquire in `membership`.
            self.context
                .standing
                .withheld
                .fetch_add(1, Ordering::Release);
        }
    }

    /// Withdraws this hold's objection to renewals. If nobody else has one, what waited for that is answered.
    pub(crate) fn allow(&self) {
        let was_last = self.withholds.swap(false, Ordering::AcqRel)
            && self
                .context
                .standing
                .withheld
                .fetch_sub(1, Ordering::AcqRel)
                == 1;
        if was_last {
            let debtors = self.context.peers.all();
            for peer in debtors.iter().filter(|peer| peer.is_creditor()) {
                peer.flush();
            }
        }
    }

    /// Ends the sessions with all debtors that there are, to whom nothing is promised from here on: each is over once the
    /// debtor has said so or its lease has run out.
    ///
    /// A session that comes later is not among them, and need not be: whoever promised before renewals were withheld had
    /// put its session in the table before, and the table is looked at after.
    pub(crate) fn let_debtors_go(&self) -> DismissedDebtors {
        self.withhold();
        let mut debtors = self.context.peers.all();
        debtors.retain(|peer| peer.is_creditor());
        debtors.iter().for_each(|peer| peer.dismiss());
        DismissedDebtors { debtors }
    }
}

/// Debtors that were told to go.
pub(crate) struct DismissedDebtors {
    debtors: Vec<Arc<Peer>>,
}

impl DismissedDebtors {
    /// Returns whether none of them trusts anything any more.
    pub(crate) fn is_over(&self) -> bool {
        self.debtors.iter().all(|peer| peer.over.is_cancelled())
    }

    /// Waits for that. Cancel safe.
    pub(crate) async fn over(&self) {
        for peer in &self.debtors {
            peer.over.cancelled().await;
        }
    }
}
