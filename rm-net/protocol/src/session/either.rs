//! A wrapper for either side of a session, so that one driver can serve both.

use core::time::Duration;

use rm_core::item::Item;
use rm_core::time::Time;

use super::link::SessionLink;
use super::packet::{Body, Hello};
use super::{
    CannotResume, CreditorSession, DebtorSession, EndReason, Membership, Queued, SessionEffects,
    Window, WindowFull,
};

/// The limit on the number and total size of the messages in one packet.
const BATCH: Window = Window {
    items: 64,
    bytes: 256 << 10,
};

/// Either side of a session.
#[derive(Debug)]
#[expect(clippy::exhaustive_enums, reason = "a session has exactly two sides")]
pub enum Session {
    /// The side that lends.
    Creditor(CreditorSession),
    /// The side that borrows.
    Debtor(DebtorSession),
}

impl Session {
    /// Queues a credit message.
    ///
    /// # Errors
    ///
    /// Returns [`WindowFull`] if the send queue overflows. The session is then unusable.
    pub fn push(&mut self, item: Item) -> Result<(), WindowFull> {
        match self {
            Self::Creditor(session) => session.push(item),
            Self::Debtor(session) => session.push(item),
        }
    }

    /// Queues a packet that the driver handles on both sides.
    pub fn push_out_of_band(&mut self, body: Body) -> Queued {
        match self {
            Self::Creditor(session) => session.push_out_of_band(body),
            Self::Debtor(session) => session.push_out_of_band(body),
        }
    }

    /// Announces, after the queued messages, that all claims for the view of `epoch` are complete.
    /// Does nothing for a creditor.
    pub fn say_claims(&mut self, epoch: u32) {
        if let Self::Debtor(session) = self {
            session.say_claims(epoch);
        }
    }

    /// Returns the duration of the last ordinary lease that was granted. A relay grants less than
    /// the session's terms allow.
    #[must_use]
    pub fn granted_lease(&self) -> Option<Duration> {
        match self {
            Self::Creditor(session) => session.granted,
            Self::Debtor(session) => session.granted(),
        }
    }

    /// Returns the numbers of the last acknowledged message and of the last queued one.
    #[must_use]
    pub fn progress(&self) -> (u64, u64) {
        self.link().outgoing().progress()
    }

    /// Returns the number of sent messages that the peer has not acknowledged.
    #[must_use]
    pub const fn in_flight(&self) -> usize {
        self.link().outgoing().in_flight()
    }

    /// Returns `true` if the peer may not have received all queued messages.
    #[must_use]
    pub fn has_unacknowledged(&self) -> bool {
        !self.link().is_drained()
    }

    /// Returns `true` if the send queue has capacity for many more messages.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.link().outgoing().has_room()
    }

    /// Returns `true` if this is a creditor that has yet to answer a lease renewal.
    #[must_use]
    pub const fn owes_answer(&self) -> bool {
        matches!(self, Self::Creditor(session) if session.owes_answer())
    }

    /// Returns the next packet to send. The `now` closure is called only on the debtor's side.
    /// `membership` matters only if the session [has a renewal to answer](Self::owes_answer).
    pub fn transmit(&mut self, now: impl FnOnce() -> Time, membership: Membership) -> Option<Body> {
        match self {
            Self::Creditor(session) => session.transmit(membership, BATCH),
            Self::Debtor(session) => session.transmit(now(), BATCH),
        }
    }

    /// Handles a received packet.
    pub fn on_packet(&mut self, now: Time, body: Body, fx: &mut SessionEffects) {
        match self {
            Self::Creditor(session) => session.on_packet(now, body, fx),
            Self::Debtor(session) => session.on_packet(now, body, fx),
        }
    }

    /// Runs the session's timers.
    pub fn on_tick(&mut self, now: Time, fx: &mut SessionEffects) {
        match self {
            Self::Creditor(session) => session.on_tick(now, fx),
            Self::Debtor(session) => session.on_tick(now, fx),
        }
    }

    /// Handles a broken connection.
    pub fn on_disconnect(&mut self, now: Time, fx: &mut SessionEffects) {
        match self {
            Self::Creditor(session) => session.on_disconnect(fx),
            Self::Debtor(session) => session.on_disconnect(now, fx),
        }
    }

    /// Resumes the session on a new connection that the debtor opened.
    ///
    /// # Errors
    ///
    /// Returns [`CannotResume`] and changes nothing if the session cannot be resumed.
    pub fn resume(
        &mut self,
        now: Time,
        hello: Option<&Hello>,
        fx: &mut SessionEffects,
    ) -> Result<(), CannotResume> {
        match (self, hello) {
            (Self::Creditor(session), Some(hello)) => session.resume(now, hello, fx),
            (Self::Debtor(session), None) => {
                session.reconnect(now, fx);
                let is_open = session.is_open();
                is_open.then_some(()).ok_or(CannotResume::Over)
            }
            // Only a creditor receives a hello, because debtors open the connections.
            (Self::Creditor(_), None) | (Self::Debtor(_), Some(_)) => Err(CannotResume::Over),
        }
    }

    /// Abandons the session. Outstanding loans end when the lease expires.
    pub fn abandon(&mut self, now: Time, why: EndReason, fx: &mut SessionEffects) {
        match self {
            Self::Creditor(session) => session.abandon(why, fx),
            Self::Debtor(session) => session.abandon(now, why, fx),
        }
    }

    /// Ends the session and notifies the peer with a `Bye` packet.
    pub fn bye(&mut self, now: Time, reason: &str, fx: &mut SessionEffects) {
        match self {
            Self::Creditor(session) => session.bye(reason, fx),
            Self::Debtor(session) => session.bye(now, reason, fx),
        }
    }

    /// Terminates a debtor's session because a holder has observed that the lease expired.
    pub fn lapse(&mut self, fx: &mut SessionEffects) {
        if let Self::Debtor(session) = self {
            session.lapse(fx);
        }
    }

    /// Returns the next time at which to call [`on_tick`](Self::on_tick).
    #[must_use]
    pub fn next_tick(&self) -> Option<Time> {
        match self {
            Self::Creditor(session) => session.next_tick(),
            Self::Debtor(session) => session.next_tick(),
        }
    }

    /// Returns `true` if the connection is still needed, even if only to send the final packets.
    #[must_use]
    pub const fn is_connected(&self) -> bool {
        self.link().is_needed()
    }

    /// Returns `true` if packets flow in both directions.
    #[must_use]
    pub const fn is_open(&self) -> bool {
        self.link().is_open()
    }

    /// Returns `true` if the session can continue, on this connection or on a new one.
    #[must_use]
    pub const fn can_resume(&self) -> bool {
        match self {
            Self::Creditor(session) => session.can_resume(),
            Self::Debtor(session) => session.can_resume(),
        }
    }

    /// Returns `true` if this debtor has yet to announce that its claims are complete. This is also
    /// the case while it is disconnected. Returns `false` for a creditor, and for a session that
    /// cannot be resumed.
    #[must_use]
    pub fn has_unsent_claims(&self) -> bool {
        match self {
            Self::Creditor(_) => false,
            Self::Debtor(session) => {
                session.can_resume() && (!session.is_open() || session.has_unsent_claims())
            }
        }
    }

    /// Returns the time at which a creditor reclaims its loans unless the debtor renews. Returns
    /// `None` for a debtor.
    #[must_use]
    pub fn take_back_at(&self) -> Option<Time> {
        match self {
            Self::Creditor(session) => session.take_back_at(),
            Self::Debtor(_) => None,
        }
    }

    /// Returns `true` if the session and its lease have been terminated.
    #[must_use]
    pub const fn is_terminated(&self) -> bool {
        match self {
            Self::Creditor(session) => session.termination_reason().is_some(),
            Self::Debtor(session) => session.termination_reason().is_some(),
        }
    }

    const fn link(&self) -> &SessionLink {
        match self {
            Self::Creditor(session) => &session.link,
            Self::Debtor(session) => &session.link,
        }
    }
}
