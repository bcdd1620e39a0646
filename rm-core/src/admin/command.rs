//! Operator commands, such as a forced release. Commands bypass a session's ordered message stream,
//! run one at a time, and are logged with the operator's name and reason.
//!
//! A command affects other users, so a command without a reason is refused. This module does not
//! decide who may issue commands.
//!
//! * **Release.** Revokes the loans of one resource even though they are in use. A *cooperative*
//!   release notifies the holders and waits for them to return the credit, which preserves mutual
//!   exclusion. An *immediate* release closes the loans without waiting. Later fencing tokens are
//!   higher than all earlier ones, but the previous holder may still be running.
//! * **Drain.** A node hands over its resources and exits.
//!
//! Commands are never retried automatically. An operator who receives no answer should query the
//! result (`show`, `members`).

#![expect(
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    reason = "the wire format encodes every field and variant"
)]

use core::time::Duration;

use crate::id::{ResourceKey, TypeId};

/// Maximum length of a reason, in bytes. Longer reasons are truncated.
pub const REASON_BYTES_MAX: usize = crate::message::REASON_BYTES_MAX;
/// Maximum number of loans listed in one answer.
pub const RELEASED_MAX: usize = 256;

/// An operator command, with the operator's name and reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// The action to carry out.
    pub action: Action,
    /// The reason, which is logged and sent to the affected holders. Never empty.
    pub reason: String,
    /// The self-declared name of the operator.
    pub by: String,
}

/// The action that a command requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Hand over all resources and exit.
    Drain {
        /// The name of the node to drain. If another node receives the command, it replies with the
        /// named node's address.
        node: String,
        /// How long to wait for holders to release their locks.
        within: Duration,
    },
    /// Revoke the loans of a resource.
    Release {
        /// The type of the resource.
        type_id: TypeId,
        /// The name of the resource.
        key: ResourceKey,
        /// Whether to wait for the holders.
        force: Force,
    },
    /// An unrecognized command from a newer software version. A node answers it with
    /// [`Outcome::Unknown`] and never sends it.
    Unknown,
}

/// How loans are revoked: cooperatively or immediately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Force {
    /// Notify the holders and wait for them to return the credit. An unresponsive holder keeps the
    /// credit until its lease expires.
    #[default]
    Polite,
    /// Reclaim the credit immediately. An unresponsive holder may keep running with an older
    /// fencing token.
    Now,
}

/// The outcome of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The command was not understood.
    Unknown,
    /// An access rule forbids the caller to issue the command.
    NotAllowed {
        /// A description of the rule and of the caller's identity.
        text: String,
    },
    /// The command was not carried out.
    Refused {
        /// The reason and a suggested remedy.
        text: String,
    },
    /// The command must be sent to another node.
    Elsewhere {
        /// The name of the node that must receive the command.
        node: String,
        /// The address of the node that must receive the command.
        address: String,
    },
    /// The node is draining. Its connections close when it exits.
    Draining,
    /// The resource was released. Describes how each loan ended.
    Released {
        /// The outcome for each loan, up to [`RELEASED_MAX`] loans.
        loans: Vec<Released>,
        /// The number of loans omitted from the list.
        omitted: u32,
        /// The number of guards held by the server's own process. These guards are not revoked.
        own_holds: u32,
    },
}

/// The result of a forced release for one loan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Released {
    /// The node that had the loan.
    pub node: String,
    /// How the loan ended.
    pub end: LoanEnd,
}

/// How a revoked loan ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LoanEnd {
    /// The debtor returned the credit, or its lease expired in the meantime. Either way, the
    /// holders know that they have lost the lock.
    Returned,
    /// The credit was not returned. The loan ends when its lease expires.
    Silent {
        /// The maximum time until the loan ends.
        ends_in: Duration,
    },
    /// The loan was closed without the debtor's acknowledgment, so the debtor may be unaware of it.
    Closed {
        /// The maximum time for which the debtor may still consider the loan valid.
        believed_for: Duration,
    },
}
