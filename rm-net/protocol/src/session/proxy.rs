//! The lease under which a proxy holds a lock for a caller that has no session.
//!
//! The caller reads its clock, `s`, before it sends a request. The proxy reads its clock, `r`, when
//! the request arrives, and may answer later. The answer grants a duration `T`, which counts from
//! the request. As in a [session's lease](super::lease), the caller stops at
//! `s + local_validity(T)`, and the proxy keeps its guard until `r + wait(T)`.
//!
//! `T` ends no later than the guard's validity, so the caller is safe even if the proxy dies. The
//! proxy must also keep its *credit* until the caller's deadline: it keeps revoked guards, and
//! neither ends its session nor offers a proof of its exit. A proxy that restarts stops answering
//! before it saves its leases, and its successor resumes the session only if it has restored every
//! valid guard. `tests/lease_sim/caller.rs` breaks each rule.
//!
//! # Pauses
//!
//! The proxy delays its answer to a renewal, so that it can report a loss immediately. The caller
//! must still survive a pause of 0.73 of its lease. `T` therefore includes the delay, and the proxy
//! answers before the caller's remaining validity falls below [`RESERVE_PERCENT`] of the lease.

use core::time::Duration;

use rm_core::lease::{GUARD, LeaseTerms};
use rm_core::time::Time;

/// The part of its lease that a caller has left when its renewal is answered.
const RESERVE_PERCENT: u32 = 76;

/// The proxy's side of one caller's lease. All times are on the proxy's clock.
#[derive(Clone, Copy, Debug)]
pub struct ProxyLease {
    terms: LeaseTerms,
    /// The limit of each grant, including the delay of its answer.
    longest: LeaseTerms,
    kept_until: Time,
    /// The time until which the caller may rely on its grants.
    promised_until: Time,
    /// The earliest time at which the last grant can end for the caller. `None` while it waits.
    caller_deadline: Option<Time>,
}

impl ProxyLease {
    /// Starts a lease for a request that arrived at `received`.
    #[must_use]
    pub const fn new(terms: LeaseTerms, received: Time) -> Self {
        Self {
            terms,
            longest: terms,
            kept_until: received.after(LeaseTerms::wait(terms.length())),
            promised_until: received,
            caller_deadline: None,
        }
    }

    /// Like [`new`](Self::new), at a proxy whose own lease is `longest`. A longer lease would only
    /// prolong the blocking after a crash, so it is shortened.
    #[must_use]
    pub fn within(terms: LeaseTerms, longest: LeaseTerms, received: Time) -> Self {
        let terms = terms.at_most(longest.length());
        Self {
            longest,
            ..Self::new(terms, received)
        }
    }

    /// Continues a lease that the previous proxy would have kept until `kept_until`.
    #[must_use]
    pub const fn restored(self, kept_until: Time) -> Self {
        Self {
            kept_until,
            promised_until: kept_until,
            // The caller may have missed the last answer, so its next renewal is urgent.
            caller_deadline: Some(Time::ZERO),
            ..self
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
        self.caller_deadline = None;
    }

    /// Shortens the lease of a request that has just got its guard, which is valid for `valid_for`.
    pub fn on_acquired(&mut self, now: Time, valid_for: Duration) {
        self.kept_until = self.kept_until.min(now.after(valid_for));
    }

    /// Extends the lease, and returns its validity on the caller's clock. `valid_for` is the guard's
    /// remaining validity, which must have been read after `now`.
    pub fn grant(&mut self, received: Time, now: Time, valid_for: Duration) -> Duration {
        let delay = now.since(received);
        let possible = self.longest.within(delay.saturating_add(valid_for));
        let length = possible.min(delay.saturating_add(self.terms.length()));

        self.keep_for(received, length);
        let promised = received.after(LeaseTerms::wait(length));
        self.promised_until = self.promised_until.max(promised);

        let validity = LeaseTerms::local_validity(length);
        self.caller_deadline = Some(received.after(validity));
        validity
    }

    /// Shortens the lease of a lost lock to the time for which the caller may rely on it.
    pub const fn on_loss(&mut self) {
        self.kept_until = self.promised_until;
    }

    /// Returns the time at which to answer a request although nothing has changed.
    #[must_use]
    pub fn answer_at(&self, received: Time) -> Time {
        let length = self.terms.length();
        let Some(deadline) = self.caller_deadline else {
            return received.after(LeaseTerms::renew_every(length));
        };

        // The next grant must cover two delays and the reserve: its own delay and the next one.
        let reserve = length * RESERVE_PERCENT / 100;
        let longest_grant = LeaseTerms::local_validity(self.longest.length());
        let longest_delay = (longest_grant.saturating_sub(reserve) / 2).min(length / 5);

        // The reserve shrinks during an outage. A shortest delay keeps the caller from spinning.
        let left = deadline.since(received);
        let shortest_delay = (length / 16).min(left / 4).max(GUARD);

        let spare = left.saturating_sub(reserve);
        received.after(spare.min(longest_delay).max(shortest_delay))
    }

    fn keep_for(&mut self, received: Time, length: Duration) {
        let until = received.after(LeaseTerms::wait(length));
        self.kept_until = self.kept_until.max(until);
    }
}
