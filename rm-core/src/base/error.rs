//! Core errors: failed requests, lost holds and protocol violations by peers.

use std::sync::Arc;

use thiserror::Error;

use crate::deadlock::Cycle;
use crate::message::Blockers;
pub use crate::primitives::LostReason;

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
