//! The builder methods that the requests of all lock types have alike, and the limit of waiting that they set.
//!
//! Macros and not a trait: callers import nothing, and `timeout` and `deadline` are `const`.

use core::ops::Sub;
use core::time::Duration;

use super::ask::Patience;

/// The limit of a request's wait, as its caller set it. `I` is an instant of the caller's clock: the core has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitLimit<I> {
    /// As long as it takes.
    Forever,
    /// It waits for no holder and no older request.
    Never,
    /// So long, from the first poll on.
    Within(Duration),
    /// Until then.
    Until(I),
}

impl<I: Copy + Ord + Sub<Output = Duration>> WaitLimit<I> {
    /// Replaces the limit. A `try` stays one.
    pub const fn set(&mut self, limit: Self) {
        if !matches!(self, Self::Never) {
            *self = limit;
        }
    }

    /// The patience that is left at the first poll. Only a deadline reads the clock.
    #[inline]
    pub fn patience(self, now: impl FnOnce() -> I) -> Patience {
        match self {
            Self::Forever => Patience::Forever,
            Self::Never => Patience::Try,
            Self::Within(timeout) => Patience::AtMost(timeout),
            Self::Until(deadline) => Patience::AtMost(deadline - now().min(deadline)),
        }
    }
}

impl<I> From<Patience> for WaitLimit<I> {
    fn from(patience: Patience) -> Self {
        match patience {
            Patience::AtMost(timeout) => Self::Within(timeout),
            Patience::Forever => Self::Forever,
            Patience::Try => Self::Never,
        }
    }
}

/// Adds `timeout` and `deadline` to a request that has `const fn wait_mut(&mut self) -> Option<&mut WaitLimit<Instant>>`.
#[doc(hidden)]
#[macro_export]
macro_rules! wait_methods {
    () => {
        /// Gives up after so long, counted from the first poll. Of several timeouts and deadlines the last counts. A `try` does
        /// not wait anyway.
        ///
        /// What is cached here is granted even with a timeout of zero.
        pub const fn timeout(mut self, timeout: ::core::time::Duration) -> Self {
            if let Some(wait) = self.wait_mut() {
                wait.set($crate::runtime::WaitLimit::Within(timeout));
            }
            self
        }

        /// Gives up at that moment: one deadline for several requests. Of several timeouts and deadlines the last counts. A `try`
        /// does not wait anyway.
        ///
        /// What is left is counted at the first poll. From then on the node's clock decides, which may run on while the machine
        /// sleeps, where an `Instant` may stand.
        pub const fn deadline(mut self, deadline: ::std::time::Instant) -> Self {
            if let Some(wait) = self.wait_mut() {
                wait.set($crate::runtime::WaitLimit::Until(deadline));
            }
            self
        }
    };
}

/// Adds `label`, `trace`, `priority` and `gives_way` to a request that has
/// `fn with_options(self, set: impl FnOnce(&mut Options)) -> Self`.
#[doc(hidden)]
#[macro_export]
macro_rules! option_methods {
    () => {
        /// Sets what the request is for, shown to people who ask who holds or waits. At most 128 bytes are kept.
        pub fn label(self, label: impl Into<String>) -> Self {
            self.with_options(|options| options.label = Some(label.into()))
        }

        /// Sets where the request belongs in a distributed trace; else it is where the process's
        /// [source](rm_core::runtime::trace::set_source) says. Those who wait for its guard learn it, and the guard learns theirs by
        /// `wanted`.
        ///
        /// Its guard has a hold of its own, which costs what a [`label`](Self::label) costs.
        pub fn trace(self, trace: $crate::trace::TraceContext) -> Self {
            self.with_options(|options| options.trace = Some(trace))
        }

        /// Goes before requests that were made up to so long before it; at most as long as the node allows, 1 s unless set
        /// otherwise. Nothing else changes the order, so nobody waits longer than that for others' priority.
        pub fn priority(self, priority: ::core::time::Duration) -> Self {
            self.with_options(|options| options.priority = priority)
        }

        /// Promises to give up the guard within this time after somebody waits for it, which the guard's `wanted` tells. If it is
        /// not given up by then, it is lost. It is of no meaning for what is taken for good.
        pub fn gives_way(self, within: ::core::time::Duration) -> Self {
            self.with_options(|options| options.gives_way = Some(within))
        }
    };
}
