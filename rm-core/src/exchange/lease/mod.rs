//! Leases, which determine how long a debtor may use borrowed credit and how long its creditor must
//! wait before reclaiming it.
//!
//! A creditor cannot tell a dead debtor from one that is paused or partitioned. It must reclaim a
//! dead debtor's credit, but it must not reclaim credit that is still in use. The two sides
//! therefore agree on a lease duration `L`, and the debtor renews the lease every `L / 4`. One
//! lease covers all credit that is borrowed through a session.
//!
//! [`DebtorLease`] computes when the debtor must stop using the credit, and [`CreditorLease`]
//! computes when the creditor may reclaim it. These types only compute times.
//! `DebtorSession` and `CreditorSession` send the
//! packets and act on those times.
//!
//! # What happens when a lease expires
//!
//! Suppose that the network fails just after a renewal was answered. The times are for the default
//! lease of 15 s, and each side measures them on its own clock.
//!
//! ```text
//!            s: sends a renewal        s + 14.68 s: stops using the credit
//! debtor   --+=========================+----------------------------------------
//!             \   / answer
//! creditor ----+=================================+------------------------------
//!              r: receives the renewal           r + 15.32 s: reclaims the credit
//! ```
//!
//! 1. **The debtor's lease enters *jeopardy*** a quarter of `L` before its deadline. This is only a
//!    warning. The credit is still usable, and an answer to a renewal can still extend the lease.
//! 2. **The debtor stops at its deadline.** Its session terminates, its holds are lost, and its
//!    cached credit is discarded. This needs neither a message nor a timer, because the debtor
//!    compares its clock with the deadline before every input and every use of borrowed credit.
//! 3. **The debtor does not notify the creditor.** A `Bye` would let the creditor reclaim the
//!    credit immediately, but a former holder may need a moment to stop its work.
//! 4. **The creditor reclaims the credit when its own wait ends.** It terminates the session, sends
//!    `Gone` if it still has a connection, and can then grant the credit to other requests. A
//!    broken connection does not shorten the wait, because the debtor may still be running.
//!
//! A lease cannot interrupt application code. A process that is paused just after it has checked
//! its guard may still write when it resumes. Fencing tokens protect against such a write: the next
//! conflicting holder gets a larger token, so storage can reject the stale one.
//!
//! # Safety argument
//!
//! The debtor always stops before the creditor reclaims, for two reasons.
//!
//! **The debtor starts counting first.** It reads its clock, `s`, *before* it sends a renewal. The
//! creditor reads its own clock, `r`, *after* it receives the renewal, and only then answers. In
//! real time, `s` therefore precedes `r` regardless of network delays.
//!
//! **The debtor counts less than `L`, and the creditor counts more.** The lease is valid until
//! `s + local_validity(L)`, and the creditor reclaims the credit at `r + wait(L)`. Clocks may have
//! any offset, because neither side compares its clock with the other's. Their rates must be within
//! 1 ± rho ([`DRIFT_PER_MILLE`]). Each side corrects only for its own clock:
//!
//! * `local_validity(T) = T (1 - rho) - g`. Even on the slowest clock, this duration elapses before
//!   `T` has elapsed in real time.
//! * `wait(T) = T (1 + rho) + g`. Even on the fastest clock, this duration elapses only after `T`
//!   has elapsed in real time.
//!
//! The safety margin `g` ([`GUARD`]) allows for timer granularity. All rounding is in the safe
//! direction. In real time, the events therefore have this order:
//!
//! ```text
//! the debtor stops  <  s + L  <=  r + L  <  the creditor reclaims
//! ```
//!
//! A lost renewal extends neither side. A lost answer extends only the creditor's wait, which
//! widens the gap.
//!
//! # Other lease durations
//!
//! * **Relays.** The answer to a renewal may grant less than `L`, because a creditor can lend
//!   borrowed credit only while its own lease is valid ([`LeaseTerms::within`]). Both sides then
//!   use the granted duration in place of `L`.
//! * **Idle leases.** A debtor without credit or requests may ask for a longer *idle lease*, which
//!   needs fewer renewals but covers no credit. The answer to an ordinary renewal replaces it
//!   before any credit arrives.
//! * **Claims.** After a restart or a failover, a debtor *claims* the loans that it had from the
//!   former root. The new root also waits for the lease under which those loans were made
//!   ([`CreditorLease::on_claim`]).
//!
//! # Invariants
//!
//! * Only the first answer to a renewal that was actually sent extends the lease.
//! * Expiry is permanent. A later answer never revives a lease.
//! * A debtor tracks at most [`UNANSWERED_MAX`] unanswered renewals.
//!
//! The clock behind [`Time`] must advance during system suspend. Otherwise a machine could wake up
//! and treat an expired lease as valid.

use core::time::Duration;

use smallvec::SmallVec;
use thiserror::Error;

use crate::time::{Time, saturating_nanos};

/// The shortest allowed lease. A shorter one would be used up by the safety margin for timers and
/// by scheduling delays on a busy machine.
pub const LEASE_MIN: Duration = Duration::from_secs(1);
/// The longest allowed lease. A dead debtor's credit is unavailable for the duration of its lease.
pub const LEASE_MAX: Duration = Duration::from_secs(60 * 60);
/// The default lease duration.
pub const LEASE_DEFAULT: Duration = Duration::from_secs(15);
/// The maximum tolerated clock drift `rho`, in parts per thousand.
pub const DRIFT_PER_MILLE: u64 = 20;
/// The guard interval `g`, which is a safety margin for timer granularity.
pub const GUARD: Duration = Duration::from_millis(20);
/// Maximum number of unanswered renewals that a debtor tracks. Beyond this limit, the oldest is
/// dropped.
pub const UNANSWERED_MAX: usize = 8;

/// The lease duration `L` and the timeouts derived from it. All members of a cluster use the same
/// terms, and a client may ask for a shorter lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LeaseTerms {
    length: Duration,
}

/// An invalid lease duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum BadLease {
    /// The duration is longer than [`LEASE_MAX`].
    #[error("a lease of {length:?} is too long: choose one from {LEASE_MIN:?} to {LEASE_MAX:?}")]
    TooLong {
        /// The requested duration.
        length: Duration,
    },
    /// The duration is shorter than [`LEASE_MIN`].
    #[error("a lease of {length:?} is too short: choose one from {LEASE_MIN:?} to {LEASE_MAX:?}")]
    TooShort {
        /// The requested duration.
        length: Duration,
    },
}

impl LeaseTerms {
    /// Creates the terms for a lease of `length` in real time.
    ///
    /// # Errors
    ///
    /// Returns [`BadLease`] if `length` is below [`LEASE_MIN`] or above [`LEASE_MAX`].
    pub const fn new(length: Duration) -> Result<Self, BadLease> {
        if saturating_nanos(length) < saturating_nanos(LEASE_MIN) {
            Err(BadLease::TooShort { length })
        } else if saturating_nanos(length) > saturating_nanos(LEASE_MAX) {
            Err(BadLease::TooLong { length })
        } else {
            Ok(Self { length })
        }
    }

    /// Returns the lease duration `L`, in real time.
    #[must_use]
    pub const fn length(self) -> Duration {
        self.length
    }

    /// Returns these terms with a lease of at most `length`, but at least [`LEASE_MIN`].
    #[must_use]
    pub fn at_most(self, length: Duration) -> Self {
        Self {
            length: length.clamp(LEASE_MIN, self.length),
        }
    }

    /// Returns the duration of an *idle lease*, which keeps a session open but covers no credit.
    /// With the default lease, an idle session is renewed every 30 s, which is below the idle
    /// timeout of common load balancers.
    #[must_use]
    pub fn idle_length(self) -> Duration {
        self.length * 8
    }

    /// Returns the membership lease `M`: how long a cluster membership stays valid after its last
    /// confirmation, in real time. It is 4/15 of the session lease `L`, so that a debtor can find
    /// its new root while its own lease is still valid.
    #[must_use]
    pub fn member_length(self) -> Duration {
        self.length * 4 / 15
    }

    /// Converts a validity period in real time into a duration on the local clock. Rounds down.
    #[must_use]
    pub const fn local_validity(duration: Duration) -> Duration {
        let nanos = duration.as_nanos() * (1_000 - DRIFT_PER_MILLE as u128) / 1_000;
        saturating_duration(nanos).saturating_sub(GUARD)
    }

    /// Converts a mandatory wait in real time into a duration on the local clock. Rounds up.
    #[must_use]
    pub const fn wait(duration: Duration) -> Duration {
        let nanos = (duration.as_nanos() * (1_000 + DRIFT_PER_MILLE as u128)).div_ceil(1_000);
        saturating_duration(nanos).saturating_add(GUARD)
    }

    /// Converts a remaining wait from the local clock into real time, so that another node can
    /// finish the wait. Rounds up.
    #[must_use]
    pub const fn remaining(left: Duration) -> Duration {
        let nanos = (left.as_nanos() * 1_000).div_ceil(1_000 + DRIFT_PER_MILLE as u128);
        saturating_duration(nanos)
    }

    /// Returns the longest lease that this node may grant to its debtors, in real time. `duration`
    /// is the time left on this node's own lease, measured on the local clock. The result is
    /// rounded down and is at most the full lease duration.
    #[must_use]
    pub fn within(self, duration: Duration) -> Duration {
        let nanos = duration.as_nanos() * (1_000 - u128::from(DRIFT_PER_MILLE)) / 1_000;
        saturating_duration(nanos).min(self.length)
    }

    /// Returns the renewal interval for a granted lease of `length`. This is a quarter of `length`,
    /// but at least the safety margin `GUARD`.
    #[must_use]
    pub fn renew_every(length: Duration) -> Duration {
        (length / 4).max(GUARD)
    }

    /// Returns how long before its deadline a lease is considered at risk of expiring. This is a
    /// quarter of `length`, the granted duration.
    #[must_use]
    pub fn jeopardy(length: Duration) -> Duration {
        length / 4
    }

    /// Returns how long to wait for a packet before a peer is considered unresponsive. This is half
    /// the lease duration. No credit is lent to an unresponsive peer.
    #[must_use]
    pub fn silence(self) -> Duration {
        self.length / 2
    }
}

impl Default for LeaseTerms {
    /// Returns the terms for [`LEASE_DEFAULT`].
    fn default() -> Self {
        Self {
            length: LEASE_DEFAULT,
        }
    }
}

/// The result of processing the answer to a lease renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "there are no other outcomes")]
pub enum Renewed {
    /// The lease was extended.
    Extended,
    /// The creditor's answer had no effect. It matched no outstanding renewal, did not move the
    /// deadline forward, or arrived too late.
    Unchanged,
}

/// The debtor's side of a lease, which determines until when borrowed credit may be used.
///
/// A new lease is not valid until its first renewal is answered. Each later answer can extend the
/// deadline. The lease ends permanently when the deadline passes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DebtorLease {
    terms: LeaseTerms,
    /// The deadline for the answer to the first renewal.
    answer_by: Time,
    /// The time at which the next renewal is due.
    renew_at: Time,
    /// The renewal interval.
    renew_interval: Duration,
    /// The send times of the unanswered renewals, in ascending order.
    unanswered: SmallVec<[Time; UNANSWERED_MAX]>,
    /// The lease's current validity period. `None` until the creditor has answered a renewal.
    validity: Option<LeaseValidity>,
    /// Whether the lease has expired or was not granted in time. Never reset.
    has_ended: bool,
    /// Whether the current validity period comes from an idle lease.
    is_idle: bool,
}

/// The time at which a lease is considered at risk of expiring, and the time at which it expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct LeaseValidity {
    /// The time from which the lease is considered at risk of expiring.
    jeopardy: Time,
    /// The end of the lease, exclusive.
    deadline: Time,
}

impl LeaseValidity {
    /// Returns the validity period, on the local clock, of a lease that starts at `start` and lasts
    /// for `length` in real time.
    #[inline]
    fn starting_at(start: Time, length: Duration) -> Self {
        let valid_for = LeaseTerms::local_validity(length);
        Self {
            jeopardy: start.after(valid_for.saturating_sub(LeaseTerms::jeopardy(length))),
            deadline: start.after(valid_for),
        }
    }
}

impl DebtorLease {
    /// Creates the lease of a session that was established at `now`. A renewal is due immediately.
    #[must_use]
    pub fn new(now: Time, terms: LeaseTerms) -> Self {
        Self {
            terms,
            answer_by: now.after(terms.length),
            renew_at: now,
            renew_interval: LeaseTerms::renew_every(terms.length),
            unanswered: SmallVec::new(),
            validity: None,
            has_ended: false,
            is_idle: false,
        }
    }

    /// Creates the lease of a restored session, which is valid until `deadline`.
    pub fn restore(terms: LeaseTerms, deadline: Time) -> Self {
        let warning_nanos = saturating_nanos(LeaseTerms::jeopardy(terms.length));
        let jeopardy = Time::from_nanos(deadline.as_nanos().saturating_sub(warning_nanos));

        Self {
            validity: Some(LeaseValidity { jeopardy, deadline }),
            ..Self::new(Time::ZERO, terms)
        }
    }

    /// Limits the wait for the first renewal response to `timeout`, even if the lease duration is
    /// longer. Giving up early is safe because nothing has been borrowed yet, and another creditor
    /// may be available.
    #[must_use]
    pub fn with_timeout(mut self, now: Time, timeout: Duration) -> Self {
        self.answer_by = self.answer_by.min(now.after(timeout));
        self
    }

    /// Records that a renewal was sent. `now` must be read before sending. The renewal carries this
    /// value, and the answer echoes it.
    pub fn on_renew_sent(&mut self, now: Time) {
        // Forgetting a renewal is safe, because ignoring its answer only forgoes an extension.
        if self.unanswered.len() == UNANSWERED_MAX {
            self.unanswered.remove(0);
        }
        self.unanswered.push(now);

        self.renew_at = now.after(self.renew_interval);
    }

    /// Handles the answer to the renewal that was sent at time `sent`. The answer makes the lease
    /// valid for `length` from that time.
    ///
    /// `length` is capped at the full lease duration. The creditor's answer has no effect if it
    /// matches no outstanding renewal or arrives after the lease has expired.
    ///
    /// If the current lease is an idle lease, the answer either replaces it or ends the lease.
    pub fn on_renew_ack(&mut self, now: Time, sent: Time, length: Duration) -> Renewed {
        let renewed = self.apply_answer(now, sent, length.min(self.terms.length));

        // Credit may follow this answer, and the creditor no longer waits for the idle lease. If
        // the answer did not replace the idle deadline, that deadline would let the debtor use the
        // credit after the creditor has reclaimed it.
        self.has_ended |= self.is_idle && renewed == Renewed::Unchanged;
        self.is_idle = false;

        renewed
    }

    /// Handles an answer that grants an idle lease.
    pub fn on_idle_ack(&mut self, now: Time, sent: Time, length: Duration) -> Renewed {
        let renewed = self.apply_answer(now, sent, length.min(self.terms.idle_length()));
        self.is_idle |= renewed == Renewed::Extended;
        renewed
    }

    /// Schedules the next renewal after a quarter of the usual interval, unless a renewal is
    /// unanswered. A proxy needs this to keep most of its lease available for its callers.
    pub fn renew_early(&mut self) {
        let Some(validity) = self.validity.filter(|_| self.unanswered.is_empty()) else {
            return;
        };

        // The send time of the answered renewal is not stored, so derive it from the deadline. The
        // granted duration is four renewal intervals.
        let valid_for = LeaseTerms::local_validity(self.renew_interval * 4);
        let sent = Time::ZERO.after(validity.deadline.since(Time::ZERO.after(valid_for)));

        let early_interval = (self.renew_interval / 4).max(GUARD);
        self.renew_at = self.renew_at.min(sent.after(early_interval));
    }

    /// Returns `true` if the current lease is an idle lease.
    pub const fn is_idle(&self) -> bool {
        self.is_idle
    }

    /// Returns `true` if the creditor has no reason to send anything, because the lease is idle and
    /// every renewal has been answered.
    pub fn expects_nothing(&self) -> bool {
        self.is_idle && self.unanswered.is_empty()
    }

    /// Applies an answer that grants a lease of `length` to the renewal that was sent at `sent`.
    fn apply_answer(&mut self, now: Time, sent: Time, length: Duration) -> Renewed {
        // Expiry is permanent, because holders may already have learned that their holds are lost.
        if self.is_over(now) {
            return Renewed::Unchanged;
        }

        // The deadline is computed from `sent`, so it must be a time that this debtor has recorded.
        let Some(answered) = self.unanswered.iter().position(|&time| time == sent) else {
            return Renewed::Unchanged;
        };
        // Answers to older renewals could only give earlier deadlines.
        self.unanswered.drain(..=answered);

        // A relay may grant less than the full duration, and a shorter lease needs earlier renewal.
        if self.unanswered.is_empty() {
            self.renew_interval = LeaseTerms::renew_every(length);
            self.renew_at = sent.after(self.renew_interval);
        }

        // Count from `sent`, not from `now`. The creditor started its wait before it answered, so
        // the time that the answer spent in transit must not extend the lease.
        let granted = LeaseValidity::starting_at(sent, length);

        // The creditor honors every ordinary lease that it has granted, so the latest deadline
        // applies. An idle deadline covers no credit, and is replaced even by an earlier one.
        let replaces_current = self
            .validity
            .is_none_or(|current| self.is_idle || granted.deadline > current.deadline);
        // The answer may arrive after the lease that it grants has already expired. Such a lease
        // must not become valid, even for an instant.
        if !replaces_current || now >= granted.deadline {
            return Renewed::Unchanged;
        }

        self.validity = Some(granted);
        Renewed::Extended
    }

    /// Returns `true` if the lease has ended by `now`. Once it has, all later calls also return
    /// `true`.
    ///
    /// The lease ends at its deadline, or when the first renewal is not answered in time.
    #[must_use]
    pub fn is_over(&mut self, now: Time) -> bool {
        self.has_ended |= now >= self.over_at();
        self.has_ended
    }

    /// Returns `true` if borrowed credit may be used at `now`.
    #[must_use]
    pub fn is_valid(&self, now: Time) -> bool {
        !self.has_ended
            && self
                .validity
                .is_some_and(|validity| now < validity.deadline)
    }

    /// Returns `true` if the lease was ever valid, in which case credit may have been borrowed.
    #[must_use]
    pub const fn was_valid(&self) -> bool {
        self.validity.is_some()
    }

    /// Returns the time at which the lease expires. Returns `None` before the first renewal is
    /// answered and after expiry.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        self.validity
            .filter(|_| !self.has_ended)
            .map(|validity| validity.deadline)
    }

    /// Returns the time at which the lease becomes at risk of expiring, unless a renewal is
    /// answered first.
    #[must_use]
    pub fn jeopardy_at(&self) -> Option<Time> {
        self.validity
            .filter(|_| !self.has_ended)
            .map(|validity| validity.jeopardy)
    }

    /// Returns the time at which the lease ends unless a renewal is answered first.
    #[must_use]
    pub fn over_at(&self) -> Time {
        self.validity
            .map_or(self.answer_by, |validity| validity.deadline)
    }

    /// Returns the time at which the next renewal is due.
    #[must_use]
    pub const fn renew_at(&self) -> Time {
        self.renew_at
    }
}

/// The creditor's side of a lease, which determines when the debtor's loans may be reclaimed.
///
/// Any answer that the creditor has sent may have arrived, so it assumes that all of them have.
/// It waits until every ordinary lease that it has granted has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CreditorLease {
    terms: LeaseTerms,
    /// The receipt time of the newest renewal. Initially the time at which the session was
    /// accepted.
    received_at: Time,
    /// The latest time until which the debtor may consider its lease valid, given the renewal
    /// responses sent so far.
    promised_until: Option<Time>,
    /// The time until which the debtor's claimed loans may be valid under their earlier lease,
    /// regardless of any renewals in this session.
    claimed_until: Time,
    /// The earliest time at which the loans may be reclaimed.
    reclaim_at: Time,
}

impl CreditorLease {
    /// Creates the lease of a session accepted at `now`. The creditor waits as if the lease had
    /// been renewed, although the debtor has no valid lease yet.
    #[must_use]
    pub const fn new(now: Time, terms: LeaseTerms) -> Self {
        Self {
            terms,
            received_at: now,
            promised_until: None,
            claimed_until: Time::ZERO,
            reclaim_at: now.after(LeaseTerms::wait(terms.length)),
        }
    }

    /// Creates the lease of a restored session, whose loans may be valid until `promised_until`.
    pub fn restore(now: Time, terms: LeaseTerms, promised_until: Time) -> Self {
        Self {
            promised_until: Some(promised_until),
            reclaim_at: promised_until,
            ..Self::new(now, terms)
        }
    }

    /// Returns the end of an idle lease that answers the newest renewal.
    pub fn idle_until(&self) -> Time {
        self.received_at
            .after(LeaseTerms::wait(self.terms.idle_length()))
    }

    /// Records a renewal. `now` must be read after the renewal is received and before it is
    /// answered. Until the answer is sent, the creditor waits as if it had granted the full lease
    /// duration.
    pub fn on_renew(&mut self, now: Time) {
        self.received_at = self.received_at.max(now);

        let full_wait_ends = self.received_at.after(LeaseTerms::wait(self.terms.length));
        self.reclaim_at = self.reclaim_at.max(full_wait_ends);
    }

    /// Records that the newest renewal was answered with a lease of `length` in real time. If that
    /// is less than the full lease duration, the loans can be reclaimed sooner, but never before a
    /// lease granted earlier has expired.
    pub fn on_answer(&mut self, length: Duration) {
        // The debtor keeps its latest deadline, so a short lease does not cancel a longer one that
        // was granted earlier.
        let wait_ends = self.received_at.after(LeaseTerms::wait(length));
        let promised_until = wait_ends.max(self.promised_until.unwrap_or(Time::ZERO));
        self.promised_until = Some(promised_until);

        // This can move the time back, because `on_renew` assumed the full lease duration.
        self.reclaim_at = promised_until.max(self.claimed_until);
    }

    /// Records that the debtor has claimed a loan that was made under an earlier lease. That lease
    /// has the duration `lease`, which may be longer than the current one. It was last renewed
    /// before `now`, so it expires no later than `now + lease`.
    pub fn on_claim(&mut self, now: Time, lease: Duration) {
        self.on_renew(now);

        // Record this time separately, so that a later `on_answer` cannot shorten the wait for it.
        self.claimed_until = self.claimed_until.max(now.after(LeaseTerms::wait(lease)));
        self.reclaim_at = self.reclaim_at.max(self.claimed_until);
    }

    /// Returns the arrival time of the newest renewal.
    pub const fn received_at(&self) -> Time {
        self.received_at
    }

    /// Returns the earliest time at which the loans may be reclaimed.
    #[must_use]
    pub const fn take_back_at(&self) -> Time {
        self.reclaim_at
    }
}

/// Converts nanoseconds to a duration, saturating at `u64::MAX` nanoseconds (584 years).
const fn saturating_duration(nanos: u128) -> Duration {
    if nanos > u64::MAX as u128 {
        Duration::from_nanos(u64::MAX)
    } else {
        Duration::from_nanos(nanos as u64)
    }
}

#[cfg(test)]
mod tests;
