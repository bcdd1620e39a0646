//! The description of a request: how much it asks for, how long it waits, and what few requests need beside that.

use core::time::Duration;

use crate::id::GroupId;
use crate::runtime::fast_path::FastPath;
use crate::time::Time;
use crate::trace::TraceContext;

/// The amount that is asked for, and how long to wait for it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "made by lock types")]
pub struct Ask<L> {
    /// The amount.
    pub level: L,
    /// The time to wait.
    pub patience: Patience,
    /// The options that most requests go without.
    pub options: Option<Box<Options>>,
    /// The fast path by which it may be granted; `None`: it gets a hold of its own.
    pub door: Option<FastPath>,
}

/// Options that few requests need: kept apart, so that the others are small.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "made by lock types")]
pub struct Options {
    /// The label that the caller gave the request, for people.
    pub label: Option<String>,
    /// The time by which it counts as older than it is, at most as much as the domain allows: it goes before requests that were
    /// made up to so long before it. Nothing else changes the order.
    pub priority: Duration,
    /// Its group: members on this node share one hold, and do not wait for each other.
    pub group: Option<GroupId>,
    /// It gives up what it holds within this time after somebody waits for it; if it does not, the hold is lost.
    pub gives_way: Option<Duration>,
    /// The place of the request in a distributed trace; `None`: what the process's [source](crate::runtime::trace::set_source) says.
    pub trace: Option<TraceContext>,
}

impl<L> Ask<L> {
    /// Asks for `level`, without any option, and waits as long as it takes.
    pub const fn new(level: L) -> Self {
        Self {
            level,
            patience: Patience::Forever,
            options: None,
            door: None,
        }
    }

    /// The same request for something else, without a fast path.
    pub fn of<M>(self, level: M) -> Ask<M> {
        Ask {
            level,
            patience: self.patience,
            options: self.options,
            door: None,
        }
    }

    /// The same request with that patience.
    #[must_use]
    pub const fn patience(mut self, patience: Patience) -> Self {
        self.patience = patience;
        self
    }

    /// The same request by that fast path, which must be the one that its type names for this level. Builds with debug
    /// assertions look; elsewhere the holder would have what the path stands for, whatever it asked for.
    #[must_use]
    pub const fn fast_path(mut self, path: FastPath) -> Self {
        self.door = Some(path);
        self
    }

    /// The same as [`fast_path`](Self::fast_path).
    #[doc(hidden)]
    #[must_use]
    pub const fn door(self, path: FastPath) -> Self {
        self.fast_path(path)
    }

    /// The request's options, to be set.
    pub fn options(&mut self) -> &mut Options {
        self.options.get_or_insert_default()
    }

    pub(in crate::runtime) fn label(&self) -> &str {
        let options = self.options.as_ref();
        let label = options.and_then(|options| options.label.as_deref());
        label.unwrap_or_default()
    }

    pub(in crate::runtime) fn trace(&self) -> Option<TraceContext> {
        self.options.as_ref().and_then(|options| options.trace)
    }

    pub(in crate::runtime) fn priority(&self) -> Duration {
        let options = self.options.as_ref();
        options.map_or(Duration::ZERO, |options| options.priority)
    }

    /// Returns whether the request has nothing that its hold must remember.
    pub(in crate::runtime) fn is_plain(&self) -> bool {
        let is_plain = |options: &Options| {
            options.label.is_none()
                && options.group.is_none()
                && options.gives_way.is_none()
                && options.trace.is_none()
        };
        self.options.as_deref().is_none_or(is_plain)
    }
}

/// The patience of a request: how long it waits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Patience {
    /// At most this long, counted from the first poll.
    AtMost(Duration),
    /// As long as it takes.
    #[default]
    Forever,
    /// It asks the cluster, but waits for no holder and no older request.
    Try,
}

impl Patience {
    /// The time at which a request that is made at `now` gives up. The owner bounds a `try` by itself.
    pub(in crate::runtime) const fn deadline(self, now: Time) -> Option<Time> {
        match self {
            Self::AtMost(span) => Some(now.after(span)),
            Self::Forever | Self::Try => None,
        }
    }
}
