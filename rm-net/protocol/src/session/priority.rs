//! The order of a session's packets, which keeps leases independent of a backlog.
//!
//! After the handshake, a sender transmits in this order:
//!
//! 1. A renewal or its answer. The answer does not overtake a revocation.
//! 2. The *out-of-band* packets on which orphaned loans depend. An out-of-band packet has no sequence
//!    number, and is lost with its connection.
//! 3. Credit messages.
//! 4. All other out-of-band packets.
//!
//! A receiver that has fallen behind may also process a renewal before the earlier packets that it
//! has read.

use std::collections::VecDeque;

use rm_core::message::Message;

use super::packet::Body;

/// Maximum number of packets in each of the two queues of [`OutOfBand`].
const OUT_OF_BAND_MAX: usize = 64;

/// The out-of-band packets that wait for the current connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct OutOfBand {
    pub(super) before_messages: VecDeque<Body>,
    pub(super) after_messages: VecDeque<Body>,
}

/// The result of queuing an out-of-band packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "a driver must handle every result")]
pub enum Queued {
    /// The queue has capacity for many more packets.
    WithRoom,
    /// The queue is half full, so the driver should transmit immediately.
    Filling,
    /// The queue is full, and the packet was dropped.
    Dropped,
}

impl OutOfBand {
    pub(super) fn push(&mut self, body: Body) -> Queued {
        // A root renews no orphaned loan until it has the first part of every report.
        let queue = match &body {
            Body::RenewOrphans(_) => &mut self.before_messages,
            Body::Report(report) if report.part == 0 => &mut self.before_messages,
            _ => &mut self.after_messages,
        };
        if queue.len() == OUT_OF_BAND_MAX {
            return Queued::Dropped;
        }

        queue.push_back(body);
        match queue.len() < OUT_OF_BAND_MAX / 2 {
            true => Queued::WithRoom,
            false => Queued::Filling,
        }
    }
}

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
            Self::FindHolders { .. }
            | Self::ClaimsSaid { .. }
            | Self::Command { .. }
            | Self::Commanded { .. }
            | Self::Inspect { .. }
            | Self::Inspected { .. }
            | Self::ListTypes { .. }
            | Self::FindRoots { .. }
            | Self::Look(_)
            | Self::Types { .. }
            | Self::RenewOrphans(_)
            | Self::Report(_)
            | Self::ReportAck { .. } => true,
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
