//! Request errors, with human-readable descriptions of the cause and the blockers.

use core::fmt;
use core::time::Duration;
use std::io::{self, ErrorKind};
use std::sync::{Arc, OnceLock};

use rm_process::{ProcessLocal, escape_text};
use thiserror::Error;

use crate::access::RuleMatch;
use crate::deadlock::Member;
use crate::error::LostReason;
use crate::id::{BadName, Incarnation};
use crate::message::{Blocker, BlockerKind, DenialCause};
use crate::trace::TraceContext;
use crate::value::Value;

/// The function that describes this process's unreachable servers.
static OUTAGE_DETAILS: ProcessLocal<OnceLock<fn() -> String>> = ProcessLocal::new(OnceLock::new);

/// The error returned when a request fails.
///
/// # Examples
///
/// ```
/// # mod rm_net { pub use rm_core::runtime::AcquireError; }
/// use rm_net::AcquireError;
///
/// fn report(error: &AcquireError) {
///     match error {
///         AcquireError::Busy { holders } | AcquireError::Timeout { holders, .. } => {
///             for holder in holders {
///                 println!("blocked by node {}", holder.node);
///             }
///         }
///         other => println!("request failed: {other}"),
///     }
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum AcquireError {
    /// The resource name is invalid.
    #[error(transparent)]
    BadName(#[from] BadName),
    /// The request is not valid for this resource type, or its encoded credit is too large.
    #[error("invalid request: {why}")]
    BadRequest {
        /// What is wrong with the request and how to fix it.
        why: &'static str,
    },
    /// A `try` request failed because of a conflicting holder or an older request.
    #[error("busy{}", list_holders(holders))]
    Busy {
        /// The known blockers.
        holders: Vec<Holder>,
    },
    /// The client or node was inherited through `fork` and belongs to the parent process.
    ///
    /// Retrying does not help. The child must create its own client or node.
    #[error(
        "the lock was inherited through fork and belongs to the parent process: create a new client or node in this process, and get the lock from it"
    )]
    Inherited,
    /// An access rule on the server, or on a server upstream of it, forbids the request. Retrying
    /// does not help until the rules change.
    #[error("not allowed: {}", escape_text(why))]
    NotAllowed {
        /// A description of the rule, the identity that it was applied to, and the forbidden
        /// access.
        why: String,
    },
    /// The server does not know the resource type, or defines a different total amount of credit
    /// or another `Level` for it. Retrying does not help until both sides register the same type.
    #[error("resource type mismatch: {}", escape_text(why))]
    Mismatch {
        /// A description of the mismatch and how to fix it.
        why: String,
    },
    /// The resource type is not registered with this client or node.
    #[error(
        "the resource type '{type_name}' is not registered: pass it to `register` when you build the client or node"
    )]
    NotRegistered {
        /// The name of the resource type.
        type_name: &'static str,
    },
    /// The request exceeds the resource's total credit, or a server has reached one of its limits.
    /// A server that lacks the resource type also refuses requests.
    #[error(
        "refused: the request exceeds the resource's capacity, or else the server has reached a \
         limit, which its log names"
    )]
    Refused,
    /// The request conflicts with a guard or an earlier request of its own lock transaction.
    ///
    /// Retrying does not help, because the next attempt would block itself in the same way.
    #[error(
        "deadlock: this transaction already holds or has requested {resource}; retrying does not \
         help, so acquire the lock only once"
    )]
    SelfDeadlock {
        /// The type and name of the resource, such as `rw-lock accounts/7`.
        resource: String,
    },
    /// The lock was lost, either before the caller received its guard or while it was held.
    #[error("the lock was lost: {0}")]
    SessionLost(LostReason),
    /// The client or the resource was [closed](super::Resource::close), the process is exiting, or
    /// the server is shutting down.
    #[error("the client or the resource is closed, or this node or its server is shutting down")]
    ShuttingDown,
    /// The request was still blocked by a holder or an older request when its timeout expired.
    #[error(
        "not granted within {waited:.1?}{}{}{}",
        describe_older(*ahead),
        list_holders(holders),
        describe_unknown_holder(holders)
    )]
    Timeout {
        /// How long the request waited.
        waited: Duration,
        /// The known blockers.
        holders: Vec<Holder>,
        /// The number of older requests that were waiting at this node.
        ahead: u32,
    },
    /// No server could decide the request within its time limit. The server is unreachable,
    /// unresponsive, suspended or recovering, or it waits for earlier clients to claim their locks.
    ///
    /// While a client from `Client::from_env` has no connection, the message also names the
    /// addresses that the client tries.
    #[error(
        "no server could decide the request in time: the server is unreachable, is not responding \
         or is still recovering; try again later{}",
        OUTAGE_DETAILS.get().map_or_else(String::new, |describe| describe())
    )]
    Unavailable,
    /// The request was denied to end or prevent a deadlock, in one of three situations:
    ///
    /// * Converting holders wait for each other in a cycle. One of the conversions fails.
    /// * An older conversion lacks part of this conversion's hold, and a cycle cannot be ruled out.
    ///   That is so for interchangeable units, groups, and holds whose encoding exceeds 882 KiB.
    ///   The message then says "possible deadlock", and the last entry of `holders` has the kind
    ///   [`Rule`](BlockerKind::Rule).
    /// * Lock transactions wait for each other in a cycle. The request of the youngest transaction
    ///   fails. Release everything that the transaction holds, then try again with
    ///   [`LockTransaction::retry`](super::LockTransaction::retry).
    #[error("{}", describe_deadlock(holders))]
    WouldDeadlock {
        /// The known blockers of the request. If lock transactions form a cycle, these are the
        /// other transactions in the cycle, and each one blocks the one listed before it. The
        /// middle of a cycle of more than 16 transactions is omitted.
        holders: Vec<Holder>,
    },
}

impl AcquireError {
    /// Returns the known blockers of the request. The list is empty for errors that are not caused
    /// by blockers.
    #[must_use]
    pub fn holders(&self) -> &[Holder] {
        match self {
            Self::Busy { holders }
            | Self::Timeout { holders, .. }
            | Self::WouldDeadlock { holders } => holders,
            _ => &[],
        }
    }

    /// Returns `true` if the same request may succeed later without any change to the program or
    /// its settings.
    ///
    /// After [`WouldDeadlock`](Self::WouldDeadlock), release your locks before you retry.
    #[must_use]
    pub const fn is_temporary(&self) -> bool {
        match self {
            Self::Busy { .. }
            | Self::SessionLost(_)
            | Self::Timeout { .. }
            | Self::Unavailable
            | Self::WouldDeadlock { .. } => true,
            Self::BadName(_)
            | Self::BadRequest { .. }
            | Self::Inherited
            | Self::Mismatch { .. }
            | Self::NotAllowed { .. }
            | Self::NotRegistered { .. }
            | Self::Refused
            | Self::SelfDeadlock { .. }
            | Self::ShuttingDown => false,
        }
    }

    /// Makes the message of [`Unavailable`](Self::Unavailable) end with the result of `describe`.
    /// That variant has no fields, so the details can only come from the process's current state.
    #[doc(hidden)]
    pub fn describe_outages_with(describe: fn() -> String) {
        OUTAGE_DETAILS.get_or_init(|| describe);
    }

    /// Makes a timeout report the `total` time of a request that takes several locks in turn.
    #[doc(hidden)]
    #[must_use]
    pub fn waited_in_all(mut self, total: Duration) -> Self {
        if let Self::Timeout { waited, .. } = &mut self {
            *waited = total.max(*waited);
        }
        self
    }
}

/// Converts the error of `release` for use with `?`.
impl From<LostReason> for AcquireError {
    fn from(why: LostReason) -> Self {
        match why {
            LostReason::Inherited => Self::Inherited,
            why => Self::SessionLost(why),
        }
    }
}

/// Converts the error for functions that return an I/O error. The original error is available as
/// the [inner error](std::io::Error::into_inner).
impl From<AcquireError> for io::Error {
    fn from(error: AcquireError) -> Self {
        let kind = match &error {
            AcquireError::BadName(_) | AcquireError::BadRequest { .. } => ErrorKind::InvalidInput,
            AcquireError::Inherited
            | AcquireError::Mismatch { .. }
            | AcquireError::NotRegistered { .. } => ErrorKind::Unsupported,
            AcquireError::Busy { .. } => ErrorKind::ResourceBusy,
            AcquireError::NotAllowed { .. } => ErrorKind::PermissionDenied,
            AcquireError::Refused => ErrorKind::QuotaExceeded,
            AcquireError::SessionLost(_) => ErrorKind::ConnectionAborted,
            AcquireError::ShuttingDown | AcquireError::Unavailable => ErrorKind::NotConnected,
            AcquireError::Timeout { .. } => ErrorKind::TimedOut,
            AcquireError::SelfDeadlock { .. } | AcquireError::WouldDeadlock { .. } => {
                ErrorKind::Deadlock
            }
        };

        Self::new(kind, error)
    }
}

/// A holder, older request or access rule that blocks a request.
///
/// If only the node that borrowed the credit is known, `mode` and `label` are empty, and the text is
/// "held or cached by". That node may already have released the lock.
///
/// The fields contain another client's text unchanged. `Display` escapes control characters and
/// other invisible characters.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// The name of the node that made the request. Empty if unknown.
    pub node: String,
    /// The label of the request. Empty if it has none.
    pub label: String,
    /// The blocker's mode, such as `read`. Empty if unknown.
    pub mode: String,
    /// Whether the blocker is a holder, an older request, an unresponsive node or an access rule.
    pub kind: BlockerKind,
    /// The request's distributed trace context, if it has one.
    pub trace: Option<TraceContext>,
    /// The value stored in the resource, as the holder's node sees it. Present only if the holder
    /// may write the value and the resource type lets others read it concurrently.
    pub value: Option<Arc<Value>>,
    /// In a deadlock between transactions, the resource on which this blocker blocks another
    /// transaction, such as `rw-lock accounts/7`. Otherwise empty.
    pub at: String,
    /// If the blocker is part of a deadlock between transactions, the resource that it is waiting
    /// for. Otherwise empty.
    pub waits_for: String,
    /// Whether only the node that borrowed the credit is known. That node may merely cache it.
    pub(super) is_borrower: bool,
}

impl Holder {
    /// Returns the rule that denies a conversion without proof of a cycle.
    pub(super) fn undecided() -> Self {
        Blocker::cause(DenialCause::PossibleDeadlock)
            .remove(0)
            .into()
    }

    /// Describes a blocker of a request that the process `requester` made.
    pub(super) fn blocking(requester: Incarnation, blocker: Blocker) -> Self {
        // A process knows its own holds, including those that have no description.
        let is_remote = blocker.party != requester;

        let mut holder = Self::from(blocker);
        holder.is_borrower = is_remote && holder.mode.is_empty() && holder.label.is_empty();
        holder
    }

    fn is_undecided(&self) -> bool {
        self.kind == BlockerKind::Rule && self.mode == DenialCause::PossibleDeadlock.tag()
    }

    pub(super) fn in_cycle(member: &Member) -> Self {
        let kind = if member.is_older {
            BlockerKind::Older
        } else {
            BlockerKind::Holder
        };
        let note = member.note.as_deref().cloned().unwrap_or_default();

        Self {
            trace: note.trace(),
            node: note.node,
            label: note.label,
            // Leave the mode empty: `note` has the mode that this transaction is requesting, not
            // the mode that it holds.
            mode: String::new(),
            kind,
            value: None,
            at: member.at.to_string(),
            waits_for: member.waits_for.to_string(),
            is_borrower: false,
        }
    }
}

impl From<Blocker> for Holder {
    fn from(blocker: Blocker) -> Self {
        let mut note = blocker.note.as_deref().cloned().unwrap_or_default();
        if note.mode == Blocker::OTHER_LIMIT {
            // The node is the server that denied the request, and not a holder.
            note.node.clear();
        }

        Self {
            trace: note.trace(),
            node: note.node,
            label: note.label,
            mode: note.mode,
            kind: blocker.kind,
            value: blocker.value,
            at: String::new(),
            waits_for: String::new(),
            is_borrower: false,
        }
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.kind {
            BlockerKind::Holder if self.mode == Blocker::OTHER_LIMIT => {
                return f.write_str(&escape_text(&self.label));
            }
            BlockerKind::Holder if self.is_borrower => "held or cached",
            BlockerKind::Holder => "held",
            BlockerKind::Older => "asked for earlier",
            BlockerKind::Silent => "possibly held",
            BlockerKind::Rule if self.is_undecided() => {
                let text = "possible deadlock: an older conversion needs part of this hold";
                return f.write_str(text);
            }
            BlockerKind::Rule => return f.write_str(&escape_text(&describe_rule(self))),
        };

        let request = describe_request(&self.mode, &self.label);
        write!(f, "{verb} by {}{request}", describe_node(&self.node))
    }
}

/// Formats the name of another node for a message.
pub(super) fn describe_node(node: &str) -> String {
    match node {
        "" => "a node".into(),
        node => escape_text(node),
    }
}

/// Formats the mode and label of another node's request, to append to a message. Either may be
/// empty.
pub(super) fn describe_request(mode: &str, label: &str) -> String {
    escape_text(&match (mode, label) {
        ("", "") => String::new(),
        (mode, "") => format!(" ({mode})"),
        ("", label) => format!(" \"{label}\""),
        (mode, label) => format!(" ({mode}) \"{label}\""),
    })
}

/// Describes an access rule that forbids a request.
fn describe_rule(rule: &Holder) -> String {
    let Holder {
        node, label, mode, ..
    } = rule;
    match RuleMatch::from_label(label) {
        RuleMatch::NoAllowRule => format!("{label} of the server lets {node} {mode} it"),
        RuleMatch::DenyRule => format!("{label} of the server forbids {node} to {mode} it"),
    }
}

/// Describes a deadlock and its participants.
fn describe_deadlock(holders: &[Holder]) -> String {
    let is_cycle = |holder: &Holder| !holder.waits_for.is_empty();
    match holders {
        [others @ .., rule] if rule.is_undecided() => {
            format!("{rule}{}", list_holders(others))
        }
        [only] if is_cycle(only) && only.at == only.waits_for => format!(
            "deadlock: this transaction waits for {}, which it already holds; release it first",
            only.at
        ),
        [first, ..] if is_cycle(first) => format!("deadlock: {}", describe_cycle(holders)),
        _ => format!(
            "deadlock: another holder is also converting, and each waits for the other{}",
            list_holders(holders)
        ),
    }
}

/// Describes a cycle of lock transactions. `members` omits the transaction that reports the error.
fn describe_cycle(members: &[Holder]) -> String {
    let mut clauses: Vec<_> = members.iter().map(describe_cycle_member).collect();

    // The middle of a long cycle is omitted. Without a marker, the text would skip a link silently.
    let is_gap = |pair: &[Holder]| pair[0].waits_for != pair[1].at;
    if let Some(gap) = members.windows(2).position(is_gap) {
        clauses.insert(gap + 1, "more transactions follow".into());
    }

    format!(
        "{}, which this transaction holds; release all of its locks and try again",
        clauses.join("; ")
    )
}

/// Describes one transaction in a deadlock: the resource on which it blocks another transaction,
/// and the resource that it waits for.
fn describe_cycle_member(holder: &Holder) -> String {
    let Holder { at, waits_for, .. } = holder;
    let node = describe_node(&holder.node);
    let label = describe_request("", &holder.label);
    let verb = match holder.kind {
        BlockerKind::Older => "is queued first for",
        BlockerKind::Holder | BlockerKind::Rule | BlockerKind::Silent => "holds",
    };

    format!("{node}{label} {verb} {at} and waits for {waits_for}")
}

/// Describes the number of older waiting requests. Returns an empty string if there are none.
fn describe_older(ahead: u32) -> String {
    match ahead {
        0 => String::new(),
        1 => "; 1 older request is also waiting on this node".into(),
        _ => format!("; {ahead} older requests are also waiting on this node"),
    }
}

/// Says that the holder is unknown, if `holders` names at most older requests.
fn describe_unknown_holder(holders: &[Holder]) -> &'static str {
    match holders.iter().all(|it| it.kind == BlockerKind::Older) {
        true => "; the holder is unknown",
        false => "",
    }
}

/// Formats the holders as a list to append to an error message.
fn list_holders(holders: &[Holder]) -> String {
    let mut text = String::new();
    for (index, holder) in holders.iter().enumerate() {
        text.push_str(if index == 0 { ": " } else { ", " });
        text.push_str(&holder.to_string());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Note;

    const FORGED: &str = "a\n\u{1b}b";
    const ESCAPED: &str = r"a\n\u{1b}b";

    fn forger(kind: BlockerKind) -> Holder {
        Holder::from(Blocker {
            party: Incarnation::default(),
            kind,
            note: Some(Note::new(FORGED, FORGED, FORGED)),
            value: None,
        })
    }

    #[test]
    fn errors_escape_the_text_of_other_nodes() {
        let in_cycle = Holder {
            at: "x".into(),
            waits_for: "y".into(),
            ..forger(BlockerKind::Holder)
        };
        let holders = vec![forger(BlockerKind::Holder), forger(BlockerKind::Rule)];
        let errors = [
            AcquireError::Busy { holders },
            AcquireError::WouldDeadlock {
                holders: vec![in_cycle],
            },
            AcquireError::NotAllowed { why: FORGED.into() },
            AcquireError::Mismatch { why: FORGED.into() },
        ];

        for text in errors.map(|error| error.to_string()) {
            assert!(text.contains(ESCAPED), "{text:?}");
            assert!(!text.contains(char::is_control), "{text:?}");
        }
    }
}
