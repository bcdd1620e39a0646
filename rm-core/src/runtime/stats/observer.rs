//! The observer interface for a node's requests and holds, on which metrics are built.
//!
//! **Cost.** Fast-path requests are not reported to the observer. The fast path counts them itself
//! ([`Totals::cached_acquires`](crate::runtime::Totals::cached_acquires)). If the host has no
//! observer, there are no extra clock reads or calls.
//!
//! **Locking.** The observer is called with no lock held, on the thread that made the request or
//! released the hold.

use core::time::Duration;

use crate::id::ResourceKey;
use crate::runtime::error::AcquireError;

/// An observer that is notified of completed requests and released holds.
///
/// An observer's methods may do any work, but they run on the caller's thread and so delay the
/// caller.
pub trait Observer: Send + Sync + 'static {
    /// Called on completion of a request or conversion that was not served from the cache. `waited`
    /// is the time since its first poll.
    fn on_request(&self, subject: Subject<'_>, outcome: Outcome, waited: Duration);

    /// Called when a hold is released, with the duration for which it was held. This is not called
    /// for fast-path holds or lost holds.
    fn on_release(&self, subject: Subject<'_>, held: Duration);
}

/// The resource and mode that an observed request or hold refers to.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Subject<'a> {
    /// The name of the resource's type.
    pub type_name: &'static str,
    /// The name of the mode, as defined by the resource type.
    pub mode: &'static str,
    /// The resource's key. Do not use it as a metric label, because its cardinality can be very
    /// high.
    pub key: &'a ResourceKey,
}

/// The outcome of a request, for observers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Outcome {
    /// The request was invalid.
    BadRequest,
    /// A `try` request was blocked.
    Busy,
    /// The request's future was dropped.
    Cancelled,
    /// The request was granted.
    Granted,
    /// The request was granted, but the hold was lost before the caller received it.
    Lost,
    /// An access rule on the server forbids the request.
    NotAllowed,
    /// A limit was reached, or the resource type does not match the server's.
    Refused,
    /// The node or its server is shutting down.
    ShuttingDown,
    /// The request timed out.
    Timeout,
    /// There was no session with the server.
    Unavailable,
    /// The request was chosen as the victim of a deadlock.
    WouldDeadlock,
}

impl Outcome {
    /// All outcomes.
    pub const ALL: [Self; 11] = [
        Self::BadRequest,
        Self::Busy,
        Self::Cancelled,
        Self::Granted,
        Self::Lost,
        Self::NotAllowed,
        Self::Refused,
        Self::ShuttingDown,
        Self::Timeout,
        Self::Unavailable,
        Self::WouldDeadlock,
    ];

    /// Returns the name of the outcome as used in spans and counters.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::BadRequest => "bad_request",
            Self::Busy => "busy",
            Self::Cancelled => "cancelled",
            Self::Granted => "granted",
            Self::Lost => "lost",
            Self::NotAllowed => "not_allowed",
            Self::Refused => "refused",
            Self::ShuttingDown => "shutting_down",
            Self::Timeout => "timeout",
            Self::Unavailable => "unavailable",
            Self::WouldDeadlock => "would_deadlock",
        }
    }
}

impl From<&AcquireError> for Outcome {
    fn from(error: &AcquireError) -> Self {
        match error {
            AcquireError::BadName(_)
            | AcquireError::BadRequest { .. }
            | AcquireError::Inherited => Self::BadRequest,
            AcquireError::Busy { .. } => Self::Busy,
            AcquireError::NotAllowed { .. } => Self::NotAllowed,
            AcquireError::Mismatch { .. }
            | AcquireError::NotRegistered { .. }
            | AcquireError::Refused => Self::Refused,
            AcquireError::SessionLost(_) => Self::Lost,
            AcquireError::ShuttingDown => Self::ShuttingDown,
            AcquireError::Timeout { .. } => Self::Timeout,
            AcquireError::Unavailable => Self::Unavailable,
            AcquireError::SelfDeadlock { .. } | AcquireError::WouldDeadlock { .. } => {
                Self::WouldDeadlock
            }
        }
    }
}
