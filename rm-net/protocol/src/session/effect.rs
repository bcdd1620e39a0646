//! Session effects, which are the ordered events that a session reports to its driver.
//!
//! With each input, the driver passes in a list that the session fills with effects (events to act
//! on). The driver must apply them before the next input and before it transmits. A terminated
//! session notifies the creditor, which then reclaims the loans, so the holds must be marked as
//! lost before that packet is sent.

use rm_core::item::Item;
use rm_core::lease::BadLease;
use rm_core::time::Time;
use rm_process::escape_text;
use thiserror::Error;

use super::buffers::{EFFECTS, ITEMS};
use super::packet::{RefuseCode, WIRE_VERSION, Welcome};
use super::sequence::{AckBeyondSent, CannotResume, Gap, WindowFull};

/// An event that a session reports to its driver.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "a driver must handle every effect")]
pub enum SessionEffect {
    /// Creditor only: the debtor has claimed all its loans from this creditor in the given view.
    /// The claims themselves have already been delivered.
    ClaimsSaid {
        /// The epoch of the view.
        epoch: u32,
    },
    /// The next credit message from the peer. Pass it to the resource's state machine.
    Deliver(Item),
    /// The connection has closed, and the session is waiting for a new one, so the debtor should
    /// reconnect. Borrowed credit stays valid until the lease deadline, and the creditor lends
    /// nothing until the debtor responds again. Messages pushed in the meantime are queued.
    Disconnected(EndReason),
    /// The connection has closed, and the session cannot be resumed. Borrowed credit stays valid
    /// until the lease deadline, and the creditor waits for the lease to expire.
    Ended(EndReason),
    /// Debtor only: the creditor accepted the session.
    Established(Welcome),
    /// Debtor only: the lease was renewed. The deadline moves later, except when an ordinary lease
    /// replaces an idle lease.
    Extended {
        /// The new deadline, which is exclusive.
        deadline: Time,
    },
    /// The unresponsive peer is responding again.
    Heard,
    /// Debtor only: the lease was extended in time and is no longer at risk of expiring.
    JeopardyCleared,
    /// Debtor only: the lease deadline is near, and no renewal has been answered.
    JeopardyStarted {
        /// The time at which all borrowed credit is lost unless the creditor answers a lease
        /// renewal first.
        deadline: Time,
    },
    /// The peer is unresponsive. On a debtor, this means that nothing has arrived from the creditor
    /// for half a lease. On a creditor, it means that half a lease has passed without proof that
    /// the debtor receives packets. This effect is reported once, and [`Heard`](Self::Heard) ends
    /// the condition. Until then a creditor lends nothing, because the credit would be stuck with a
    /// debtor that cannot use it.
    Silent,
    /// Debtor only: the session has resumed on a new connection, without lost or duplicated
    /// messages.
    Resumed,
    /// The session is permanently terminated. A debtor has lost all credit that it borrowed over
    /// the session, and a creditor has reclaimed all credit that it lent.
    Void(TerminationReason),
}

/// A driver-owned list of session effects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SessionEffects {
    list: Vec<SessionEffect>,
}

impl Drop for SessionEffects {
    #[inline]
    fn drop(&mut self) {
        EFFECTS.recycle(core::mem::take(&mut self.list));
    }
}

impl SessionEffects {
    /// Creates an empty list.
    #[must_use]
    pub const fn new() -> Self {
        Self { list: Vec::new() }
    }

    /// Returns `true` if the list contains no effects.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Returns the effects in order.
    #[must_use]
    pub fn as_slice(&self) -> &[SessionEffect] {
        &self.list
    }

    /// Removes and returns all effects in order.
    pub fn drain(&mut self) -> impl Iterator<Item = SessionEffect> + '_ {
        self.list.drain(..)
    }

    /// Moves all effects of `later` to the end of this list.
    #[inline]
    pub fn append(&mut self, later: &mut Self) {
        if !later.is_empty() {
            self.list.append(&mut later.list);
        }
    }

    pub(super) fn deliver(&mut self, mut items: Vec<Item>) {
        if self.list.capacity() == 0 {
            self.list = EFFECTS.take(items.len());
        }
        self.list
            .extend(items.drain(..).map(SessionEffect::Deliver));
        ITEMS.recycle(items);
    }

    pub(super) fn push(&mut self, effect: SessionEffect) {
        self.list.push(effect);
    }
}

/// The reason why a connection ended.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[expect(clippy::exhaustive_enums, reason = "a driver must handle every reason")]
pub enum EndReason {
    /// The peer ended the session with a `Bye` packet.
    #[error("the other side ended the session: {}", escape_text(reason))]
    Bye {
        /// The reason that the peer gave.
        reason: String,
    },
    /// This side sent `Bye` and is waiting for the lease to expire.
    #[error("this side is stopping")]
    Closed,
    /// The connection broke.
    #[error("the connection broke")]
    Disconnected,
    /// Debtor only: the creditor does not know the session. Borrowed credit stays valid until the
    /// lease deadline, because a creditor never reclaims credit before then.
    #[error("the creditor cannot resume the session: {}", escape_text(reason))]
    Gone {
        /// The reason that the creditor gave.
        reason: String,
    },
    /// The peer violated the session protocol.
    #[error("the other side {0}")]
    Misbehaved(#[from] Misbehaviour),
    /// The send queue overflowed because the peer is not acknowledging messages.
    #[error("the send queue is full: {0}")]
    Overrun(#[from] WindowFull),
    /// The peer refused to open or resume the session.
    #[error("{0}")]
    Refused(Refusal),
    /// Creditor only: the debtor has reconnected over another connection.
    #[error("a newer connection replaced this one")]
    Replaced,
    /// Debtor only: the creditor did not answer in time on a new connection.
    #[error("the creditor did not answer in time")]
    Unanswered,
    /// The peer sent a message that this node rejected as a protocol violation while processing it.
    #[error("the other side violated the protocol: {why}")]
    Wronged {
        /// A description of the violation.
        why: String,
    },
}

/// The reason why a session was terminated.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[expect(clippy::exhaustive_enums, reason = "a driver must handle every reason")]
pub enum TerminationReason {
    /// Creditor only: the debtor ended the session with a `Bye` packet.
    #[error("the debtor disconnected: {}", escape_text(reason))]
    Bye {
        /// The reason that the debtor gave.
        reason: String,
        /// Whether the debtor has invalidated its holds at every creditor.
        is_final: bool,
    },
    /// Creditor only: the debtor's process is proved to have exited.
    #[error("the debtor's process has exited")]
    Exited,
    /// Debtor only: this side ended the session.
    #[error("this side ended the session")]
    Closed,
    /// Debtor only: the connection ended before any credit could be borrowed.
    #[error("no session: {0}")]
    Ended(EndReason),
    /// Debtor only: the lease expired.
    #[error("the lease ran out before the creditor answered a renewal")]
    Expired,
    /// Debtor only: the creditor reported that the session has ended.
    #[error(
        "the creditor reported that the session has ended: {}",
        escape_text(reason)
    )]
    Gone {
        /// The reason that the creditor gave.
        reason: String,
    },
    /// Debtor only: the session cannot be resumed because the message sequence has an unrecoverable
    /// gap.
    #[error("the creditor {0}")]
    Gap(CannotResume),
    /// Creditor only: the same incarnation of the debtor opened a later session, so it has dropped
    /// this one.
    #[error("the debtor opened a later session")]
    Superseded,
    /// Creditor only: the lease expired.
    #[error("the debtor's lease ran out, and its credit was reclaimed")]
    TakenBack,
    /// Debtor only: the `Welcome` or the first answer to a lease renewal did not arrive in time.
    #[error("the creditor did not answer in time")]
    Unanswered,
}

impl TerminationReason {
    /// Returns `true` if the debtor uses no credit of any creditor, and never borrows again. The end
    /// of one session does not show that.
    #[must_use]
    pub const fn is_final_close(&self) -> bool {
        matches!(self, Self::Bye { is_final: true, .. } | Self::Exited)
    }
}

/// The refusal of a session, with its reason.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Error)]
#[error("refused: {}", escape_text(text))]
#[expect(
    clippy::exhaustive_structs,
    reason = "the wire format encodes every field"
)]
pub struct Refusal {
    /// The machine-readable reason.
    pub code: RefuseCode,
    /// A human-readable description of the problem and its remedy.
    pub text: String,
}

impl Refusal {
    pub(super) fn new(code: RefuseCode, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { code, text }
    }
}

/// A violation of the session protocol, which never occurs with a correct peer. The offending
/// packet is otherwise ignored.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum Misbehaviour {
    /// The peer acknowledged a message that was never sent.
    #[error(transparent)]
    AckBeyondSent(#[from] AckBeyondSent),
    /// The peer offered invalid lease terms.
    #[error("offered invalid lease terms: {0}")]
    BadLease(#[from] BadLease),
    /// The peer skipped one or more sequence numbers.
    #[error(transparent)]
    Gap(#[from] Gap),
    /// The peer granted credit before it had answered a lease renewal.
    #[error("granted credit before it answered a renewal")]
    GrantBeforeAck,
    /// The peer sent a packet that is not valid in the current state.
    #[error("sent an unexpected {packet} packet")]
    Unexpected {
        /// The kind of packet.
        packet: &'static str,
    },
    /// The peer uses another protocol version but did not refuse the session.
    #[error(
        "uses wire protocol version {theirs}, but version {WIRE_VERSION} was offered: \
         upgrade one side"
    )]
    Version {
        /// The peer's protocol version.
        theirs: u32,
    },
    /// The peer's `Welcome` packet is for a different session than the requested one.
    #[error("sent a welcome for a different session than the requested one")]
    WrongSession,
    /// A debtor sent a message that only a creditor may send, or vice versa.
    #[error("sent a message that only the other side of a loan may send")]
    WrongDirection,
}
