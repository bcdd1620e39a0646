//! The lease of one session, and its effect on the borrower's domain.
//!
//! A method takes either the session or the domain, because a driver must not call the domain while
//! it has locked the session.

use core::time::Duration;
use std::sync::{Arc, OnceLock};

use rm_core::driver::Driver;
use rm_core::error::LostReason;
use rm_core::id::PeerId;
use rm_core::runtime::{Domain, LeaseDeadline};
use rm_core::time::Time;
use rm_core::view::RootId;

use crate::session::{DebtorSession, TerminationReason};

/// Delay before opening a new session after a lease has expired. The new session tells the server
/// that the previous one was dropped, so the server lends its credit again. The delay gives a
/// holder time to finish reacting to the loss, for example by killing a process.
const PAUSE_AFTER_EXPIRY: Duration = Duration::from_millis(250);

/// The borrower's state of one [`DebtorSession`].
#[derive(Clone, Debug)]
pub struct BorrowerSession {
    /// The creditor's ID in the domain.
    pub peer: PeerId,
    lease: OnceLock<Arc<LeaseDeadline>>,
}

/// The result of applying the answer to a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "a driver must handle every result")]
pub enum Renewal {
    /// The lease has the session's deadline.
    Extended,
    /// The process has ended the lease itself, and the session still has to send its `Bye`.
    Closing,
    /// A resource has already seen the lease expire. The session must
    /// [lapse](DebtorSession::lapse), or requests would wait forever for the next session.
    TooLate,
}

impl BorrowerSession {
    /// Creates the state of a session that has no lease yet.
    #[must_use]
    pub const fn new(peer: PeerId) -> Self {
        let lease = OnceLock::new();
        Self { peer, lease }
    }

    /// Returns the lease, which covers all credit that was borrowed over the session.
    #[inline]
    pub fn lease(&self) -> Option<&Arc<LeaseDeadline>> {
        self.lease.get()
    }

    /// Applies the session's first lease, with which the domain claims and borrows at `root`. A
    /// relay is no root. Returns `false` and does nothing if the session already has a lease.
    pub fn establish(&self, domain: &Domain, root: Option<RootId>, deadline: Time) -> bool {
        if self.lease().is_some() {
            return false;
        }

        let first_lease = || Arc::new(LeaseDeadline::until(deadline));
        let lease = Arc::clone(self.lease.get_or_init(first_lease));
        Driver::of(domain).on_root_up(root.unwrap_or_default(), self.peer, lease);
        true
    }

    /// Copies the session's current deadline to its lease.
    pub fn renew(&self, session: &DebtorSession) -> Renewal {
        if let (Some(lease), Some(deadline)) = (self.lease(), session.deadline()) {
            // The deadline moves back when an ordinary lease replaces an idle lease.
            lease.shorten(deadline);
            if lease.extend(deadline) {
                return Renewal::Extended;
            }
        }

        match self.lease().and_then(|lease| lease.why_over()) {
            Some(LostReason::SessionEnded) => Renewal::Closing,
            _ => Renewal::TooLate,
        }
    }

    /// Prepares to end a session that cannot continue. Returns `false` while a lock is held, because
    /// the end would let the creditor reclaim the lock's credit.
    pub fn try_abandon(&self, domain: &Domain) -> bool {
        if Driver::of(domain).is_held_over(self.peer) {
            return false;
        }

        // This call can also complete a postponed grant.
        Driver::of(domain).return_values();
        !Driver::of(domain).is_held_over(self.peer)
    }

    /// Ends the lease of the terminated session. Call this before its final packet can be written,
    /// because that packet lets the creditor lend the credit again.
    pub fn end_lease(&self, now: Time, why: &TerminationReason) {
        // A late answer makes an idle lease expire before its deadline. The loans that were claimed
        // over the session must keep their own deadlines then too.
        let checked_at = match why {
            TerminationReason::Expired => Time::MAX,
            _ => now,
        };
        if let Some(lease) = self.lease()
            && lease.is_good(checked_at)
        {
            lease.end();
        }
    }

    /// Gives up all credit of the terminated session.
    pub fn on_terminated(&self, domain: &Domain, why: &TerminationReason) {
        self.end_lease(Driver::of(domain).host().now(), why);

        let lost = match why {
            TerminationReason::Expired => LostReason::LeaseExpired,
            _ => LostReason::SessionEnded,
        };
        Driver::of(domain).on_creditor_down(self.peer, lost);
    }

    /// Returns the earliest time for the session that follows this terminated one. That session
    /// lets the creditor reclaim everything, including the loans that were claimed over this one.
    pub fn next_session_at(&self, now: Time) -> Time {
        match self.lease() {
            Some(lease) if lease.why_over() == Some(LostReason::LeaseExpired) => {
                let unused_from = lease.claims_valid_until().max(now);
                unused_from.after(PAUSE_AFTER_EXPIRY)
            }
            Some(_) | None => now,
        }
    }
}
