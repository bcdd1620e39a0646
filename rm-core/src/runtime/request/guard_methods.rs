//! The methods common to the guards of all lock types.

/// Adds methods for checking validity and waiters to a guard that stores its
/// [`Held`](crate::runtime::Held) in a field named `held`.
#[doc(hidden)]
#[macro_export]
macro_rules! guard_methods {
    () => {
        /// Returns `true` if the guard is still valid according to this node's clock. An invalid
        /// guard never becomes valid again.
        #[must_use]
        pub fn is_valid(&self) -> bool {
            self.held.is_valid()
        }

        /// Returns how long the guard remains valid if its lease is not renewed. Returns zero if
        /// the guard is lost, and `None` if no lease limits it, as in the root's own process.
        #[must_use]
        pub fn valid_for(&self) -> Option<::core::time::Duration> {
            self.held.valid_for()
        }

        /// Returns `true` if this node knows of a request that is blocked by this guard.
        #[must_use]
        pub fn is_wanted(&self) -> bool {
            self.held.is_wanted()
        }

        /// Waits until another request is blocked by this guard, and returns a description of that
        /// request. Each waiter is reported once, so the next call waits for the next waiter.
        ///
        /// This method is cancel safe. Dropping the future does not lose a notification.
        ///
        /// # Errors
        ///
        /// Fails if the guard is lost.
        pub async fn wanted(&self) -> Result<$crate::runtime::Waiter, $crate::error::LostReason> {
            self.held.wanted().await
        }

        /// Waits until the hold is lost, and returns the reason. The future stays pending for as
        /// long as the hold is valid.
        ///
        /// This method is cancel safe. Dropping the future has no effect.
        pub async fn lost(&self) -> $crate::error::LostReason {
            self.held.lost().await
        }
    };
}
