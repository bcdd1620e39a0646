//! The packets that a lease renewal may overtake.
//!
//! A sender transmits renewals and their answers ahead of its queued messages. A receiver that has
//! fallen behind may do the same with the packets that it has read, so that a lease does not depend
//! on the cost of the earlier messages.

use super::packet::Body;
use crate::message::Message;

#[doc(hidden)]
impl Body {
    /// Returns `true` for an ordinary lease renewal, and for the answer to a renewal.
    #[must_use]
    pub const fn is_renewal(&self) -> bool {
        matches!(self, Self::Renew { .. } | Self::RenewAck { .. })
    }

    /// Returns `true` if the receiver may process a later [renewal](Self::is_renewal) before this
    /// packet. Renewals stay in order, and never pass a packet that changes the session or the view.
    #[must_use]
    pub fn yields_to_renewals(&self) -> bool {
        match self {
            Self::Data { .. } => !self.revokes(),
            Self::CheckHold { .. }
            | Self::ClaimsSaid { .. }
            | Self::Command { .. }
            | Self::Commanded { .. }
            | Self::Inspect { .. }
            | Self::Inspected { .. }
            | Self::ListTypes { .. }
            | Self::Look(_)
            | Self::Types { .. }
            | Self::RenewOrphans(_)
            | Self::Report(_)
            | Self::ReportAck { .. }
            | Self::Semaphore(..) => true,
            Self::Bye { .. }
            | Self::Gone { .. }
            | Self::Hello(_)
            | Self::Refuse { .. }
            | Self::Renew { .. }
            | Self::RenewAck { .. }
            | Self::RenewIdle { .. }
            | Self::View(_)
            | Self::Welcome(_) => false,
        }
    }

    /// Returns `true` if the packet revokes a loan. The debtor's lease must not be extended before
    /// it has processed such a packet, because the credit may already have another holder.
    #[must_use]
    pub fn revokes(&self) -> bool {
        let Self::Data { items, .. } = self else {
            return false;
        };
        (items.iter()).any(|item| matches!(item.message, Message::Revoke { .. }))
    }
}
