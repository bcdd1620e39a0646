//! Limits on the number of wants (requests for credit) waiting at a server, per session and in
//! total.
//!
//! **Invariant.** Every request for credit, even a refused one, counts against both its session's
//! quota and the node's quota. Every grant or denial decrements both counts (`NodeContext::queue`).
//! A recount corrects for requests that disappear without a response
//! ([`Quota`](rm_core::runtime::Quota)).

use std::sync::Mutex;

use rm_core::driver::Driver;
use rm_core::item::Item;
use rm_core::message::Message;
use rm_core::runtime::{Domain, Host as _, Quota};
use rm_process::Unpoisoned as _;

use super::Server;
use crate::peer::Peer;
use crate::peer::role::is_operator;

/// Default limit on waiting wants (requests for credit) across all sessions. Further wants are
/// refused.
pub(super) const WANTS_MAX: u64 = 4_194_304;
/// Limit on the waiting wants (requests for credit) of one session. Further wants are refused.
const SESSION_WANTS_MAX: u64 = 262_144;

impl Server {
    /// Returns `true` if the debtor's message is within the limits. If the message requests credit,
    /// it is counted against the quotas.
    pub(super) fn is_within_quotas(&self, peer: &Peer, domain: &Domain, item: &Item) -> bool {
        let borrows = !is_operator(peer.name.as_bytes());
        match item.message {
            Message::Want(_) => {}
            Message::Claim(_) => return borrows,
            _ => return true,
        }

        // Count the want against both quotas even if one is full, because a denial decrements both.
        let limit = if borrows { SESSION_WANTS_MAX } else { 0 };
        let count = |debtor| Driver::of(domain).count_wants(debtor);
        let fits_session = self.take_quota(&peer.wants, limit, || count(Some(peer.id)));
        let fits_node = self.take_quota(&self.context.wants, self.wants_max, || count(None));

        if borrows && !fits_session {
            Driver::of(domain).warn_of_limit(peer.id, "waiting requests of one session", limit);
        }
        if !fits_node {
            Driver::of(domain).warn_of_limit(peer.id, "wants-max", self.wants_max);
        }
        fits_session && fits_node
    }

    /// Counts one more request against `quota`, and returns `true` if the request is within the
    /// limit.
    fn take_quota(&self, quota: &Mutex<Quota>, limit: u64, recount: impl FnOnce() -> u64) -> bool {
        let lock = || quota.lock().unpoisoned();
        if lock().take(limit) {
            return true;
        }

        let now = self.context.now();
        let is_due = lock().is_due(now);
        // Recount without holding the quota lock. Recounting takes resource locks, and grants take
        // the quota lock while holding a resource lock.
        let count = is_due.then(recount);

        let mut quota = lock();
        if let Some(count) = count {
            quota.recount(now, count);
            if quota.take(limit) {
                return true;
            }
        }
        quota.take_to_refuse();
        false
    }
}
