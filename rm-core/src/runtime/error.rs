//! Errors of requests in words for people: why one failed, and who was in the way.

use core::fmt;
use core::time::Duration;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use thiserror::Error;

use crate::deadlock::Member;
use crate::error::LostReason;
use crate::id::BadName;
use crate::message::{Blocker, BlockerKind};
use crate::trace::TraceContext;
use crate::value::Value;

/// The error of a request that failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum AcquireError {
    /// Not a name a resource can have.
    #[error(transparent)]
    BadName(#[from] BadName),
    /// Nothing that this kind of resource can be asked for; nobody was asked.
    #[error("cannot be asked for: {why}")]
    BadRequest {
        /// The fault of the request, and what to do.
        why: &'static str,
    },
    /// A `try`, and somebody has it or asked for it earlier.
    #[error("busy{}", list(holders))]
    Busy {
        /// The parties in the way, as far as they are known.
        holders: Vec<Holder>,
    },
    /// The client or node was inherited through `fork` and belongs to the parent process.
    ///
    /// Retrying does not help. The child must create its own client or node.
    #[error(
        "the lock was inherited through fork and belongs to the parent process: create a new client or node in this process, and get the lock from it"
    )]
    Inherited,
    /// A rule of the server, or of one above it, forbids it. Asking again does not help before the rules change.
    #[error("not allowed: {why}")]
    NotAllowed {
        /// The rule that forbids it, whom it took this node for, and what it forbids.
        why: String,
    },
    /// The server does not know the type of the resource, or takes its capital for another one. Asking again does not help
    /// before both register the same.
    #[error("the server lends none of it: {why}")]
    Mismatch {
        /// The difference, and what to do.
        why: String,
    },
    /// The creditor refused without giving a reason: a limit is reached, the request exceeds the
    /// capital, or the creditor is too old to know the resource type.
    #[error(
        "refused by the server: a limit is reached, more was asked than there is, or the server is too old for this type of lock"
    )]
    Refused,
    /// The grant came, and was lost before the caller looked.
    #[error("lost again before it could be used: {0}")]
    SessionLost(LostReason),
    /// This node, or the server, is stopping or winding up, or the resource was [closed](super::Resource::close).
    #[error(
        "this node or its server is shutting down, or has closed this: ask again when it is back"
    )]
    ShuttingDown,
    /// It waited as long as it was told to.
    #[error(
        "not granted within {waited:.1?}{}{}",
        older(*ahead),
        list(holders)
    )]
    Timeout {
        /// The time that it waited.
        waited: Duration,
        /// The parties in the way, as far as they are known.
        holders: Vec<Holder>,
        /// The number of older requests that waited at this node.
        ahead: u32,
    },
    /// There is no session with the server, and none came in the time that the request had.
    #[error("no connection to the server: is it running, and is the address right?")]
    Unavailable,
    /// Two holders that ask for more wait for each other, and this is the younger.
    /// Or transactions wait for each other in a circle, and this is the youngest of them: let go of everything that it holds, then
    /// try again ([`Transaction::retry`](super::Transaction::retry)).
    #[error("deadlock: {}", deadlock(holders))]
    WouldDeadlock {
        /// The parties in the way, as far as they are known; in a circle, all others in it, each in the way of the one before.
        holders: Vec<Holder>,
    },
}

impl AcquireError {
    /// The holders in the way, as far as they are known and have anything to do with it.
    #[must_use]
    pub fn holders(&self) -> &[Holder] {
        match self {
            Self::Busy { holders }
            | Self::Timeout { holders, .. }
            | Self::WouldDeadlock { holders } => holders,
            Self::BadName(_)
            | Self::BadRequest { .. }
            | Self::Inherited
            | Self::Mismatch { .. }
            | Self::NotAllowed { .. }
            | Self::Refused
            | Self::SessionLost(_)
            | Self::ShuttingDown
            | Self::Unavailable => &[],
        }
    }
}

/// For functions that fail as files do. The error that it was is its [source](std::io::Error::into_inner).
impl From<AcquireError> for io::Error {
    fn from(error: AcquireError) -> Self {
        let kind = match &error {
            AcquireError::BadName(_) | AcquireError::BadRequest { .. } => ErrorKind::InvalidInput,
            AcquireError::Inherited | AcquireError::Mismatch { .. } => ErrorKind::Unsupported,
            AcquireError::Busy { .. } => ErrorKind::ResourceBusy,
            AcquireError::NotAllowed { .. } => ErrorKind::PermissionDenied,
            AcquireError::Refused => ErrorKind::QuotaExceeded,
            AcquireError::SessionLost(_) => ErrorKind::ConnectionAborted,
            AcquireError::ShuttingDown | AcquireError::Unavailable => ErrorKind::NotConnected,
            AcquireError::Timeout { .. } => ErrorKind::TimedOut,
            AcquireError::WouldDeadlock { .. } => ErrorKind::Deadlock,
        };
        Self::new(kind, error)
    }
}

/// A party in the way of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// The name of its node; empty where it is not known.
    pub node: String,
    /// The label of its request; empty if it has none.
    pub label: String,
    /// Its mode, such as `read`; empty where it is not known.
    pub mode: String,
    /// Whether it holds, waits, has not answered, or is a rule.
    pub kind: BlockerKind,
    /// The place of its request in a distributed trace, if it said so.
    pub trace: Option<TraceContext>,
    /// The value as it stands there, of a holder that may write it, where the type lets others read beside one.
    pub value: Option<Arc<Value>>,
    /// Of one in a circle of transactions: the resource at which it is in the way, such as `rw-lock accounts/7`. Else empty.
    pub at: String,
    /// Of one in a circle of transactions: the resource that it waits for. Else empty.
    pub waits_for: String,
}

impl Holder {
    pub(super) fn in_circle(member: &Member) -> Self {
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
            // What it asks for is no mode of what it holds.
            mode: String::new(),
            kind,
            value: None,
            at: member.at.to_string(),
            waits_for: member.waits_for.to_string(),
        }
    }
}

impl From<Blocker> for Holder {
    fn from(blocker: Blocker) -> Self {
        let note = blocker.note.as_deref().cloned().unwrap_or_default();
        Self {
            trace: note.trace(),
            node: note.node,
            label: note.label,
            mode: note.mode,
            kind: blocker.kind,
            value: blocker.value,
            at: String::new(),
            waits_for: String::new(),
        }
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let does = match self.kind {
            BlockerKind::Holder => "held",
            BlockerKind::Older => "asked for earlier",
            BlockerKind::Silent => "perhaps held",
            BlockerKind::Rule => return f.write_str(&in_words(self)),
        };
        let node = if self.node.is_empty() {
            "a node"
        } else {
            &self.node
        };
        write!(f, "{does} by {node}")?;
        if !self.mode.is_empty() {
            write!(f, " ({})", self.mode)?;
        }
        if !self.label.is_empty() {
            write!(f, " \"{}\"", self.label)?;
        }
        Ok(())
    }
}

/// A rule that forbids something.
fn in_words(rule: &Holder) -> String {
    let Holder {
        node, label, mode, ..
    } = rule;
    if label.starts_with("no ") {
        format!("{label} of the server lets {node} {mode} it")
    } else {
        format!("{label} of the server forbids {node} to {mode} it")
    }
}

/// The parties that wait for each other.
fn deadlock(holders: &[Holder]) -> String {
    let is_circle = |holder: &Holder| !holder.waits_for.is_empty();
    match holders {
        [only] if is_circle(only) && only.at == only.waits_for => format!(
            "this transaction waits for {}, which it has itself: let go of that first",
            only.at
        ),
        [first, ..] if is_circle(first) => {
            let others: Vec<_> = holders.iter().map(in_the_circle).collect();
            format!(
                "{}, which this transaction has: let go of everything it holds, and try again",
                others.join("; ")
            )
        }
        _ => format!(
            "another holder asks for more too, and each waits for the other{}",
            list(holders)
        ),
    }
}

/// One of a circle: what it is in the way of, and what it waits for.
fn in_the_circle(holder: &Holder) -> String {
    let Holder {
        node,
        label,
        at,
        waits_for,
        ..
    } = holder;
    let node = if node.is_empty() { "a node" } else { node };
    let label = if label.is_empty() {
        String::new()
    } else {
        format!(" \"{label}\"")
    };
    let does = match holder.kind {
        BlockerKind::Older => "asked earlier for",
        BlockerKind::Holder | BlockerKind::Rule | BlockerKind::Silent => "holds",
    };
    format!("{node}{label} {does} {at} and waits for {waits_for}")
}

/// Says how many older requests wait, where any do.
fn older(ahead: u32) -> String {
    match ahead {
        0 => String::new(),
        1 => "; an older request waits here too".into(),
        _ => format!("; {ahead} older requests wait here too"),
    }
}

/// The holders as the end of a sentence.
fn list(holders: &[Holder]) -> String {
    let mut text = String::new();
    for (index, holder) in holders.iter().enumerate() {
        text.push_str(if index == 0 { ": " } else { ", " });
        text.push_str(&holder.to_string());
    }
    text
}
