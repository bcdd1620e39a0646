//! The task that keeps one failing creditor of a relay from affecting all of the relay's debtors.

use std::sync::Arc;
use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::lease::LEASE_DEFAULT;

use crate::context::NodeContext;

/// Maximum interval between two reviews of a relay's leases.
const INTERVAL_MAX: Duration = Duration::from_millis(500);

/// Reviews the relay's leases periodically and on request, until the relay stops.
pub(super) async fn run(context: Arc<NodeContext>) {
    while let Some(domain) = context.domain() {
        if Driver::of(&domain).review_leases() {
            // Answer the renewals that a failing lease has held back.
            context.peers.all().iter().for_each(|peer| peer.flush());
        }

        let view = domain.view();
        let lease = view.map_or(LEASE_DEFAULT, |view| view.lease().length());

        // A reference that is held during the sleep would keep a dropped node from stopping.
        drop(domain);
        tokio::select! {
            () = tokio::time::sleep((lease / 32).min(INTERVAL_MAX)) => {}
            () = context.lease_review.notified() => {}
            () = context.stopping.cancelled() => return,
        }
    }
}
