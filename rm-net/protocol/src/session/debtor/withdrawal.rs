//! The withdrawal of early data that was never answered.
//!
//! The requests in a hello can borrow credit although no packet reaches the debtor. A `Bye` on the
//! same connection does not help, because TCP sends nothing new while it retransmits the hello. The
//! debtor therefore opens the next session on a new connection, which ends the abandoned session,
//! and closes that session in the same write.
//!
//! # Invariants
//!
//! * Only a terminated session is withdrawn, so it cannot obtain a lease afterward.
//! * A session that had a lease is never withdrawn, because its holders may need time to stop.

use super::DebtorSession;
use crate::session::effect::{EndReason, TerminationReason};
use crate::session::packet::Body;

impl DebtorSession {
    /// Returns `true` if the session may need a withdrawal. The driver must then leave the next
    /// session number unused at this creditor, and must have no session there with a lower number.
    #[must_use]
    pub const fn may_withdraw(&self) -> bool {
        self.withdrawal.is_some()
    }

    /// Returns the packets that make the creditor reclaim what it has lent in response to the hello.
    /// Send them on a new connection. The result is `None` if no withdrawal is due.
    #[must_use]
    pub fn take_withdrawal(&mut self) -> Option<[Body; 2]> {
        if let TerminationReason::Ended(EndReason::Refused(_)) = self.termination_reason()? {
            return None;
        }

        let hello = self.withdrawal.take()?;
        let (reason, is_final) = ("the hello was not answered".to_owned(), false);
        Some([Body::Hello(*hello), Body::Bye { reason, is_final }])
    }
}
