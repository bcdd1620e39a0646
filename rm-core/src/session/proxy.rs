//! The lease under which a proxy holds a lock for a caller that has no session.
//!
//! The caller reads its clock, `s`, before it sends a request. The proxy reads its clock, `r`, when
//! the request arrives, and may answer later. The answer grants a duration `T`, which counts from
//! the request. As in a [session's lease](super::lease), the caller stops at
//! `s + local_validity(T)`, and the proxy keeps its guard until `r + wait(T)`.
//!
//! `T` ends no later than the guard's validity, so the caller is safe even if the proxy dies. The
//! proxy must also keep its *credit* until the caller's deadline: it defers revocations, and neither
//! ends its session nor offers a proof of its exit. `tests/lease_sim/caller.rs` breaks each rule.

use core::time::Duration;

use super::LeaseTerms;
use crate::time::Time;

/// The proxy's side of one caller's lease. All times are on the proxy's clock.
#[derive(Clone, Copy, Debug)]
pub struct ProxyLease {
    terms: LeaseTerms,
    kept_until: Time,
    /// The time until which the caller may rely on its grants.
    promised_until: Time,
    /// The arrival of the request that was last granted a lease, and that lease's duration.
    granted: Option<(Time, Duration)>,
}

impl ProxyLease {
    /// Starts a lease for a request that arrived at `received`.
    #[must_use]
    pub const fn new(terms: LeaseTerms, received: Time) -> Self {
        Self {
            terms,
            kept_until: received.after(LeaseTerms::wait(terms.length())),
            promised_until: received,
            granted: None,
        }
    }

    /// Returns the time at which the request or the guard may be dropped.
    #[must_use]
    pub const fn kept_until(&self) -> Time {
        self.kept_until
    }

    /// Keeps a waiting request for one more lease.
    pub fn keep_waiting(&mut self, received: Time) {
        self.keep_for(received, self.terms.length());
    }

    /// Extends the lease, and returns its validity on the caller's clock. `valid_for` is the guard's
    /// remaining validity, which must have been read after `now`.
    pub fn grant(&mut self, received: Time, now: Time, valid_for: Duration) -> Duration {
        let length = self
            .terms
            .within(now.since(received).saturating_add(valid_for));
        self.keep_for(received, length);
        self.promised_until = self
            .promised_until
            .max(received.after(LeaseTerms::wait(length)));
        self.granted = Some((received, length));
        LeaseTerms::local_validity(length)
    }

    /// Shortens the lease of a lost lock to the time for which the caller may rely on it.
    pub const fn on_loss(&mut self) {
        self.kept_until = self.promised_until;
    }

    /// Returns the time at which to answer a request although nothing has changed. The caller then
    /// has at least half of its last lease left.
    #[must_use]
    pub fn answer_at(&self, received: Time) -> Time {
        let (start, length) = self.granted.unwrap_or((received, self.terms.length()));
        let usual = received.after(LeaseTerms::renew_every(length));
        // The minimum keeps a caller from spinning while its lease runs out.
        let earliest = received.after(LeaseTerms::renew_every(Duration::ZERO));
        usual.min(start.after(length / 2).max(earliest))
    }

    fn keep_for(&mut self, received: Time, length: Duration) {
        self.kept_until = self
            .kept_until
            .max(received.after(LeaseTerms::wait(length)));
    }
}
