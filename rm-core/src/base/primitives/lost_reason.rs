//! The reasons for the loss of a hold.

use thiserror::Error;

/// The reason why a hold is no longer valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum LostReason {
    /// The lease of the session with the creditor expired.
    #[error("the lease ran out")]
    LeaseExpired,
    /// The resource moved to a new root, which did not confirm the hold. The root had already
    /// reclaimed the credit, or has no record of it.
    #[error("the resource's new server had already reclaimed it, or has no record of it")]
    NotConfirmed,
    /// Another request was waiting, and the holder did not yield within the time that it had
    /// promised.
    #[error("it was not released in time for a waiting request")]
    Overdue,
    /// The hold was revoked: by an operator, by new access rules, or because the client's endpoint
    /// leads to another lock service.
    #[error("it was released by force")]
    Revoked,
    /// The session with the creditor ended.
    #[error("the session with the server ended")]
    SessionEnded,
    /// The holder's node was shut down.
    #[error("this node was shut down")]
    ShutDown,
    /// The guard was inherited through `fork`. The hold belongs to the parent process.
    #[error("the guard was inherited through fork and belongs to the parent process")]
    Inherited,
}

impl LostReason {
    /// The reasons that are counted in metrics, ordered by discriminant.
    ///
    /// [`Inherited`](Self::Inherited) is not among them, because the parent keeps its hold.
    pub const ALL: [Self; 6] = [
        Self::LeaseExpired,
        Self::NotConfirmed,
        Self::Overdue,
        Self::Revoked,
        Self::SessionEnded,
        Self::ShutDown,
    ];

    /// The reason in the `Revoke` message with which a relay reports that its claim was refused.
    /// The text is part of the protocol, so it must not change.
    pub(crate) const REFUSED_CLAIM: &str =
        "the resource's new server had already reclaimed it, or has no record of it";

    /// The reason in the `Revoke` message with which a relay tells its proxy that a lease has expired.
    pub(crate) const EXPIRED_RELAY: &str = "the relay's lease has expired";

    /// Returns the cause of a loss by a `Revoke` message that states `reason`.
    #[doc(hidden)]
    #[must_use]
    pub fn of_revocation(reason: &str) -> Self {
        match reason {
            Self::REFUSED_CLAIM => Self::NotConfirmed,
            Self::EXPIRED_RELAY => Self::LeaseExpired,
            _ => Self::Revoked,
        }
    }

    /// Returns the name that identifies this reason in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::LeaseExpired => "lease_expired",
            Self::NotConfirmed => "not_confirmed",
            Self::Overdue => "overdue",
            Self::Revoked => "revoked",
            Self::SessionEnded => "session_ended",
            Self::ShutDown => "shut_down",
            Self::Inherited => "inherited",
        }
    }
}
