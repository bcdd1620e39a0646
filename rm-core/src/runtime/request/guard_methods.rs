//! The methods that the guards of all lock types have alike.

/// Adds them to a guard that has its [`Held`](crate::runtime::Held) in the field `held`: whether it is valid, and who waits for it.
#[doc(hidden)]
#[macro_export]
macro_rules! guard_methods {
    () => {
        /// Returns whether the guard may still be used, by this node's clock at this moment. Once it may not, it never may again.
        #[must_use]
        pub fn is_valid(&self) -> bool {
            self.held.is_valid()
        }

        /// The time for which it may still be used if its lease is not extended; zero once it was lost; `None` where no lease
        /// bounds it, at the root's own process.
        #[must_use]
        pub fn valid_for(&self) -> Option<::core::time::Duration> {
            self.held.valid_for()
        }

        /// Returns whether somebody waits for what it holds, as far as this node knows.
        #[must_use]
        pub fn is_wanted(&self) -> bool {
            self.held.is_wanted()
        }

        /// Waits until somebody waits for what it holds, and says who. Each is told once; the next call waits for the next.
        ///
        /// Cancel safe: dropping the future loses no notice.
        ///
        /// # Errors
        /// Why it was lost, if it is.
        pub async fn wanted(&self) -> Result<$crate::runtime::Waiter, $crate::error::LostReason> {
            self.held.wanted().await
        }

        /// Waits until it is lost, and says why. Never ends while it is valid.
        ///
        /// Cancel safe: dropping the future changes nothing.
        pub async fn lost(&self) -> $crate::error::LostReason {
            self.held.lost().await
        }
    };
}
