//! A session of either side, for the one driver of both.

use super::packet::{Body, Hello, Item};
use super::{
    CannotResume, CreditorSession, DebtorSession, EndReason, Membership, SessionEffects, Window,
    WindowFull,
};
use crate::time::Time;

/// The limit of one packet.
const BATCH: Window = Window {
    items: 64,
    bytes: 256 << 10,
};

/// One of the two sides of a session.
#[derive(Debug)]
#[expect(clippy::exhaustive_enums, reason = "a loan has two sides")]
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
    /// [`WindowFull`]: the session is of no more use.
    pub fn push(&mut self, item: Item) -> Result<(), WindowFull> {
        match self {
            Self::Creditor(session) => session.push(item),
            Self::Debtor(session) => session.push(item),
        }
    }

    /// All claims by that view are queued: a debtor says so behind them.
    pub fn say_claims(&mut self, epoch: u32) {
        if let Self::Debtor(session) = self {
            session.say_claims(epoch);
        }
    }

    /// The number of items that the other side has not acknowledged.
    #[must_use]
    pub const fn under_way(&self) -> usize {
        match self {
            Self::Creditor(session) => session.under_way(),
            Self::Debtor(session) => session.under_way(),
        }
    }

    /// Returns whether the other side may not have heard all that was queued.
    #[must_use]
    pub fn has_unheard(&self) -> bool {
        let has_unsent = match self {
            Self::Creditor(session) => session.has_unsent(),
            Self::Debtor(session) => session.has_unsent(),
        };
        has_unsent || self.under_way() > 0
    }

    /// Returns whether many more items can be pushed at once.
    #[must_use]
    pub fn has_room(&self) -> bool {
        match self {
            Self::Creditor(session) => session.has_room(),
            Self::Debtor(session) => session.has_room(),
        }
    }

    /// Returns whether this is a creditor that has a renewal to answer.
    #[must_use]
    pub const fn owes_answer(&self) -> bool {
        matches!(self, Self::Creditor(session) if session.owes_answer())
    }

    /// The next packet to send. Only a debtor asks for the time, and `membership` counts only where it
    /// [owes an answer](Self::owes_answer).
    pub fn transmit(&mut self, now: impl FnOnce() -> Time, membership: Membership) -> Option<Body> {
        match self {
            Self::Creditor(session) => session.transmit(membership, BATCH),
            Self::Debtor(session) => session.transmit(now(), BATCH),
        }
    }

    /// A packet has come.
    pub fn on_packet(&mut self, now: Time, body: Body, fx: &mut SessionEffects) {
        match self {
            Self::Creditor(session) => session.on_packet(now, body, fx),
            Self::Debtor(session) => session.on_packet(now, body, fx),
        }
    }

    /// Time has passed.
    pub fn on_tick(&mut self, now: Time, fx: &mut SessionEffects) {
        match self {
            Self::Creditor(session) => session.on_tick(now, fx),
            Self::Debtor(session) => session.on_tick(now, fx),
        }
    }

    /// The connection is gone.
    pub fn on_disconnect(&mut self, now: Time, fx: &mut SessionEffects) {
        match self {
            Self::Creditor(session) => session.on_disconnect(fx),
            Self::Debtor(session) => session.on_disconnect(now, fx),
        }
    }

    /// Goes on over another connection, which the debtor made.
    ///
    /// # Errors
    /// [`CannotResume`]: nothing has changed.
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
            // Debtors connect to creditors.
            (Self::Creditor(_), None) | (Self::Debtor(_), Some(_)) => Err(CannotResume::Over),
        }
    }

    /// Gives the session up: the lease settles the rest.
    pub fn abandon(&mut self, now: Time, why: EndReason, fx: &mut SessionEffects) {
        match self {
            Self::Creditor(session) => session.abandon(why, fx),
            Self::Debtor(session) => session.abandon(now, why, fx),
        }
    }

    /// Ends the session with a goodbye.
    pub fn bye(&mut self, now: Time, reason: &str, fx: &mut SessionEffects) {
        match self {
            Self::Creditor(session) => session.bye(reason, fx),
            Self::Debtor(session) => session.bye(now, reason, fx),
        }
    }

    /// A user found a debtor's deadline past.
    pub fn lapse(&mut self, fx: &mut SessionEffects) {
        if let Self::Debtor(session) = self {
            session.lapse(fx);
        }
    }

    /// The next time at which [`on_tick`](Self::on_tick) has something to do.
    #[must_use]
    pub fn next_tick(&self) -> Option<Time> {
        match self {
            Self::Creditor(session) => session.next_tick(),
            Self::Debtor(session) => session.next_tick(),
        }
    }

    /// Returns whether the connection is still needed, if only for last words.
    #[must_use]
    pub const fn is_connected(&self) -> bool {
        match self {
            Self::Creditor(session) => session.is_connected(),
            Self::Debtor(session) => session.is_connected(),
        }
    }

    /// Returns whether packets go both ways.
    #[must_use]
    pub const fn is_open(&self) -> bool {
        match self {
            Self::Creditor(session) => session.is_open(),
            Self::Debtor(session) => session.is_open(),
        }
    }

    /// Returns whether the session may go on, over this connection or another.
    #[must_use]
    pub const fn can_resume(&self) -> bool {
        match self {
            Self::Creditor(session) => session.can_resume(),
            Self::Debtor(session) => session.can_resume(),
        }
    }

    /// Of a debtor: whether its creditor is still to hear that everything is claimed, or there is no connection for that.
    #[must_use]
    pub fn has_claims_to_say(&self) -> bool {
        match self {
            Self::Creditor(_) => false,
            Self::Debtor(session) => {
                session.can_resume() && (!session.is_open() || session.has_claims_to_say())
            }
        }
    }

    /// Of a creditor: when what was lent is taken back, if the debtor does not renew.
    #[must_use]
    pub fn take_back_at(&self) -> Option<Time> {
        match self {
            Self::Creditor(session) => session.take_back_at(),
            Self::Debtor(_) => None,
        }
    }

    /// Returns whether the session is over, and its lease with it.
    #[must_use]
    pub const fn is_void(&self) -> bool {
        match self {
            Self::Creditor(session) => session.void_reason().is_some(),
            Self::Debtor(session) => session.void_reason().is_some(),
        }
    }
}
