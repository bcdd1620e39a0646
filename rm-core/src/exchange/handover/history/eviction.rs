//! The idle resources that a root must not evict, because only their ledgers show that no credit is
//! lent.
//!
//! * A **withheld** resource stays until the grace period ends. The root would otherwise withhold
//!   the resource again, although all of its credit was claimed and returned.
//! * A resource that was **released by force** stays until the revoked loans have expired, also at
//!   later roots. A report is less precise than the history, so the next root may assume that a
//!   resource without a ledger is lent. That root would confirm the claim of a closed loan.

use core::time::Duration;

use super::{History, MissingLedger, RootStatus};
use crate::id::{ResourceKey, TypeId};
use crate::lease::LeaseTerms;
use crate::time::Time;

impl History {
    /// Returns `true` if the resource may be evicted once it is idle.
    pub fn may_evict(&self, now: Time, type_id: TypeId, key: &ResourceKey) -> bool {
        let is_free = || {
            let status = self.root_status(now, type_id, key);
            matches!(
                status,
                RootStatus::Active(MissingLedger::Free | MissingLedger::Doubtful)
            )
        };
        self.revoked_for(now, key).is_zero() && (self.grace(now).is_zero() || is_free())
    }

    /// Records that a debtor may claim a revoked loan of `key` for `remaining`, in real time.
    pub fn note_revoked(&mut self, now: Time, key: &ResourceKey, remaining: Duration) {
        if !remaining.is_zero() {
            self.revoked.retain(|_, until| now < *until);
            let until = self.revoked.entry(key.clone()).or_insert(now);
            *until = now.after(LeaseTerms::wait(remaining)).max(*until);
        }
    }

    /// Returns how long a debtor may claim a revoked loan of `key`, in real time.
    pub fn revoked_for(&self, now: Time, key: &ResourceKey) -> Duration {
        let until = self.revoked.get(key).unwrap_or(&now);
        LeaseTerms::remaining(until.since(now))
    }
}
