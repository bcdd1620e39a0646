//! Core errors: failed requests, lost holds and protocol violations by peers.

use std::sync::Arc;

use thiserror::Error;

use crate::deadlock::Cycle;
use crate::message::Blockers;

/// The reason why a request failed. Every request is eventually granted, denied or canceled.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum Denied {
    /// A `try` request was blocked by a holder or an older request.
    #[error("held by another request")]
    Busy {
        /// The blockers, as far as they are known.
        blockers: Blockers,
    },
    /// The request's deadline passed.
    #[error("not granted in time")]
    Timeout {
        /// The blockers, as far as they are known.
        blockers: Blockers,
        /// The number of older requests waiting at this node.
        ahead: u32,
    },
    /// Converting holders wait for each other in a cycle, or may do so. If the cycle is proven, a
    /// blocker has the kind [`Rule`](crate::message::BlockerKind::Rule).
    #[error("an older conversion needs part of this hold")]
    WouldDeadlock {
        /// The holders or requests that block this request, as far as they are known.
        blockers: Blockers,
    },
    /// Lock transactions are deadlocked, and this request's transaction is the youngest in the
    /// cycle.
    #[error("in a deadlock of transactions")]
    InCircle {
        /// The other transactions in the cycle.
        circle: Arc<Cycle>,
    },
    /// The request was granted, but the hold was lost before the caller observed the grant.
    #[error("granted but lost before it could be used: {0}")]
    Lost(LostReason),
    /// An access rule of the creditor, or of an upstream creditor, forbids the request.
    #[error("not allowed")]
    NotAllowed {
        /// The rule that forbids the request.
        blockers: Blockers,
    },
    /// The request exceeds the resource's total credit or one of the creditor's limits.
    #[error("refused: the request exceeds the resource's capital or a limit")]
    Refused,
    /// The creditor does not know the resource type, or disagrees about the resource's total
    /// credit.
    #[error("the creditor does not know the resource type or disagrees about its capital")]
    Unlike {
        /// The creditor's description of its own definition of the type.
        blockers: Blockers,
    },
    /// This node, or a node between it and the resource's root, is shutting down or has shut down.
    #[error("shutting down")]
    ShuttingDown,
}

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
    /// Released relays send this text, so it must not change.
    pub(crate) const REFUSED_CLAIM: &str =
        "the resource's new server had already reclaimed it, or has no record of it";

    /// Returns the cause of a loss by a `Revoke` message that states `reason`.
    #[doc(hidden)]
    #[must_use]
    pub fn of_revocation(reason: &str) -> Self {
        match reason {
            Self::REFUSED_CLAIM => Self::NotConfirmed,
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

/// A protocol violation, which a correct peer never commits. The offending message has no effect.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum PeerMisbehaved {
    /// A grant would have given the debtor more than the resource's total credit.
    #[error("granted more than the capital")]
    GrantAboveCapital,
    /// A claim was confirmed with a loan ID that is not higher than the previous ID.
    #[error("confirmed a loan with an ID that is not higher than its previous ID")]
    LoanRenamed,
    /// A credit could not be decoded.
    #[error("sent bytes that encode no credit of the resource's type")]
    MalformedCredit,
    /// A recall lists too many requests, or does not list them in the global request order.
    #[error("sent a recall with unsorted steps or too many steps")]
    MalformedRecall,
    /// The peer returned more credit than it had borrowed.
    #[error("returned more than it borrowed")]
    ReturnAboveLoan,
    /// A value exceeded the size limit.
    #[error(
        "sent a value that is larger than this node allows: give all nodes the same value_bytes_max \
         (rmd --value-bytes-max)"
    )]
    ValueTooLarge,
    /// A message was sent in the wrong direction: a debtor sent a message that only a creditor may
    /// send, or vice versa.
    #[error("sent a message that only the other side of a loan may send")]
    WrongDirection,
    /// Credit arrived in a different compatibility class than the rest of the resource's credit.
    #[error(
        "sent credit in a different compatibility class than the rest of the resource's credit"
    )]
    WrongColour,
}
