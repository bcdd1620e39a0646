//! The builder methods that all lock types' requests share, and the wait limit that those methods
//! set.
//!
//! These are macros instead of a trait, so that callers need no import and `timeout` and `deadline`
//! can be `const`.

use core::ops::Sub;
use core::time::Duration;

use super::ask::WaitMode;

/// The wait limit that the caller set on a request. `I` is the caller's instant type, because this
/// crate has no clock of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitLimit<I> {
    /// Wait indefinitely.
    Forever,
    /// Do not wait for holders or older requests.
    Never,
    /// Wait at most this long, measured from the first poll.
    Within(Duration),
    /// Wait until this instant.
    Until(I),
}

impl<I: Copy + Ord + Sub<Output = Duration>> WaitLimit<I> {
    /// Replaces the limit, unless the request is a `try`.
    pub const fn set(&mut self, limit: Self) {
        if !matches!(self, Self::Never) {
            *self = limit;
        }
    }

    /// Returns the wait mode to use at the first poll. Calls `now` only if the limit is a deadline.
    #[inline]
    pub fn wait_mode(self, now: impl FnOnce() -> I) -> WaitMode {
        match self {
            Self::Forever => WaitMode::Forever,
            Self::Never => WaitMode::Try,
            Self::Within(timeout) => WaitMode::AtMost(timeout),
            Self::Until(deadline) => WaitMode::AtMost(deadline - now().min(deadline)),
        }
    }

    #[doc(hidden)]
    pub fn patience(self, now: impl FnOnce() -> I) -> WaitMode {
        self.wait_mode(now)
    }
}

impl<I> From<WaitMode> for WaitLimit<I> {
    fn from(wait_mode: WaitMode) -> Self {
        match wait_mode {
            WaitMode::AtMost(timeout) => Self::Within(timeout),
            WaitMode::Forever => Self::Forever,
            WaitMode::Try => Self::Never,
        }
    }
}

/// Adds `timeout` and `deadline` to a request that has `const fn wait_mut(&mut self) -> Option<&mut
/// WaitLimit<Instant>>`.
#[doc(hidden)]
#[macro_export]
macro_rules! wait_methods {
    () => {
        /// Sets a timeout, measured from the first poll. This replaces any earlier timeout or
        /// deadline. It has no effect on a `try` request, which never waits.
        ///
        /// Credit cached on this node is granted even with a zero timeout.
        pub const fn timeout(mut self, timeout: ::core::time::Duration) -> Self {
            if let Some(wait) = self.wait_mut() {
                wait.set($crate::runtime::WaitLimit::Within(timeout));
            }
            self
        }

        /// Sets a deadline, which is useful for giving several requests a common time limit. This
        /// replaces any earlier timeout or deadline. It has no effect on a `try` request, which
        /// never waits.
        ///
        /// The remaining time is computed at the first poll and then measured on the node's clock.
        /// That clock may keep running while the system is suspended, whereas `Instant` may not.
        pub const fn deadline(mut self, deadline: ::std::time::Instant) -> Self {
            if let Some(wait) = self.wait_mut() {
                wait.set($crate::runtime::WaitLimit::Until(deadline));
            }
            self
        }
    };
}

/// Adds `label`, `trace`, `priority` and `yields_within` to a request that has
/// `fn with_options(self, set: impl FnOnce(&mut Options)) -> Self`.
#[doc(hidden)]
#[macro_export]
macro_rules! option_methods {
    () => {
        /// Sets a human-readable label, which is shown in lists of holders and waiters. The label
        /// is truncated to 128 bytes.
        pub fn label(self, label: impl Into<String>) -> Self {
            self.with_options(|options| options.label = Some(label.into()))
        }

        /// Sets the request's distributed trace context. By default, the context comes from the
        /// process-wide [source](rm_core::runtime::trace::set_source). Requests that wait for the
        /// resulting guard receive this context, and the guard receives their contexts through
        /// `wanted`.
        ///
        /// The guard gets its own hold, so this has the same cost as a [`label`](Self::label).
        pub fn trace(self, trace: $crate::trace::TraceContext) -> Self {
            self.with_options(|options| options.trace = Some(trace))
        }

        /// Gives this request priority over requests that were made up to the duration `priority`
        /// before it.
        ///
        /// The node caps the priority, at 1 s by default. No other option affects the queue order,
        /// so a later request can overtake this one only if it is made within that cap.
        pub fn priority(self, priority: ::core::time::Duration) -> Self {
            self.with_options(|options| options.priority = priority)
        }

        /// Promises to release the guard within this time after another request starts waiting for
        /// it.
        ///
        /// Use the guard's `wanted` method to learn of the waiter. If the guard is not released in
        /// time, it is lost. This has no effect on credit that is consumed permanently.
        pub fn yields_within(self, within: ::core::time::Duration) -> Self {
            self.with_options(|options| options.gives_way = Some(within))
        }

        #[doc(hidden)]
        pub fn gives_way(self, within: ::core::time::Duration) -> Self {
            self.yields_within(within)
        }
    };
}
