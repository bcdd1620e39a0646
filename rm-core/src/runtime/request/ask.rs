//! The parameters of a request: the amount, the wait mode and rarely used options.

use core::time::Duration;
use std::sync::Arc;

use crate::id::{GroupId, Note};
use crate::primitives::FastPath;
use crate::time::Time;
use crate::trace::TraceContext;

/// The parameters of a request: how much to acquire and how long to wait.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "lock types construct this")]
pub struct Ask<L> {
    /// The amount to acquire.
    pub level: L,
    /// How long to wait. Prefer [`wait_mode`](Self::wait_mode()) and [`waits`](Self::waits).
    pub patience: WaitMode,
    /// Rarely used options.
    pub options: Option<Box<Options>>,
    /// The fast path that may grant the request. With `None`, the request takes the resource's
    /// mutex and is tracked individually. Prefer [`fast_path`](Self::fast_path).
    pub door: Option<FastPath>,
}

/// Rarely used request options, stored separately to keep other requests small.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "lock types construct this")]
pub struct Options {
    /// A human-readable label for the request.
    pub label: Option<String>,
    /// How far the request is backdated, up to the domain's limit. The request overtakes those that
    /// were made at most this much earlier. No other option affects the queue order.
    pub priority: Duration,
    /// The request's group. Members of a group on the same node share one hold and do not wait for
    /// each other.
    pub group: Option<GroupId>,
    /// A promise to release the hold within this time after another request starts waiting for it.
    /// If the holder does not, the hold is lost. Prefer [`Ask::yields_within`].
    pub gives_way: Option<Duration>,
    /// The request's distributed trace context. With `None`, the context comes from the
    /// process-wide [source](crate::runtime::trace::set_source).
    pub trace: Option<TraceContext>,
    /// Whether the request is expected to wait indefinitely. Metrics and the lists of contended
    /// locks omit such a request. The option does not affect the grant.
    #[doc(hidden)]
    pub is_standby: bool,
}

impl<L> Ask<L> {
    /// Creates a request for the amount `level`. The request has no options and waits indefinitely.
    pub const fn new(level: L) -> Self {
        Self {
            level,
            patience: WaitMode::Forever,
            options: None,
            door: None,
        }
    }

    /// Returns a request with the same wait mode and options, but for the amount of credit `level`
    /// and without a fast path.
    pub fn of<M>(self, level: M) -> Ask<M> {
        Ask {
            level,
            patience: self.patience,
            options: self.options,
            door: None,
        }
    }

    /// Sets how long the request waits.
    #[must_use]
    pub const fn wait_mode(mut self, wait_mode: WaitMode) -> Self {
        self.patience = wait_mode;
        self
    }

    /// Returns how long the request waits.
    pub const fn waits(&self) -> WaitMode {
        self.patience
    }

    /// Promises to release the hold within this time after another request starts waiting for it.
    /// If the holder does not, the hold is lost.
    #[must_use]
    pub fn yields_within(mut self, within: Duration) -> Self {
        self.options().gives_way = Some(within);
        self
    }

    /// Sets the fast path that may grant the request.
    ///
    /// `path` must be the fast path that the resource type defines for the requested amount. Only
    /// builds with debug assertions check this. In other builds, a mismatch gives the holder the
    /// fast path's amount instead of the requested one.
    #[must_use]
    pub const fn fast_path(mut self, path: FastPath) -> Self {
        self.door = Some(path);
        self
    }

    /// Returns a mutable reference to the request's options, creating them if necessary.
    pub fn options(&mut self) -> &mut Options {
        self.options.get_or_insert_default()
    }

    pub(in crate::runtime) fn label(&self) -> &str {
        self.given_label().unwrap_or_default()
    }

    pub(in crate::runtime) fn trace(&self) -> Option<TraceContext> {
        self.options.as_ref().and_then(|options| options.trace)
    }

    pub(in crate::runtime) fn priority(&self) -> Duration {
        let options = self.options.as_ref();
        options.map_or(Duration::ZERO, |options| options.priority)
    }

    /// Adds the standby mark to `note` if the request is a standby.
    #[inline]
    pub(in crate::runtime) fn mark_standby(&self, note: Arc<Note>) -> Arc<Note> {
        match &self.options {
            Some(options) if options.is_standby => note.into_standby(),
            Some(_) | None => note,
        }
    }

    /// Returns `true` if the request has no option that must be stored with its hold, except a
    /// label.
    #[inline]
    pub(in crate::runtime) fn is_plain(&self) -> bool {
        let is_plain = |options: &Options| {
            options.group.is_none() && options.gives_way.is_none() && options.trace.is_none()
        };
        self.options.as_deref().is_none_or(is_plain)
    }

    /// Returns the label, if the request has one.
    #[inline]
    pub(in crate::runtime) fn given_label(&self) -> Option<&str> {
        self.options.as_ref()?.label.as_deref()
    }
}

/// The wait mode of a request, which determines how long it waits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum WaitMode {
    /// Wait at most this long, measured from the first poll.
    AtMost(Duration),
    /// Wait indefinitely.
    #[default]
    Forever,
    /// Request the credit from the cluster, but do not wait for holders or older requests.
    Try,
}

impl WaitMode {
    /// Returns the deadline of a request made at `now`. A `try` request also yields `None`, because
    /// the resource applies its own time limit to `try` requests.
    pub(in crate::runtime) const fn deadline(self, now: Time) -> Option<Time> {
        match self {
            Self::AtMost(duration) => Some(now.after(duration)),
            Self::Forever | Self::Try => None,
        }
    }
}
