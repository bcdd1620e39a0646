//! The methods common to the guards of all lock types.

/// Adds methods for checking validity and waiters to a guard that stores its
/// [`Held`](crate::runtime::Held) in a field named `held`. The argument names the method that
/// releases the guard.
#[doc(hidden)]
#[macro_export]
macro_rules! guard_methods {
    ($release:ident) => {
        /// Releases the guard and reports whether it was still valid. If it was not, another node
        /// may have held the resource while your work was still running.
        ///
        /// This method never waits. If the future is dropped, the guard is still released.
        ///
        /// # Errors
        ///
        /// Returns the reason if the guard has been lost.
        pub async fn $release(self) -> Result<(), $crate::error::LostReason> {
            self.held.why_lost().map_or(Ok(()), Err)
        }

        /// Returns `true` if the guard is still valid according to this node's clock. An invalid
        /// guard never becomes valid again.
        #[must_use]
        #[track_caller]
        pub fn is_valid(&self) -> bool {
            $crate::monitor::on_call(Some(self.held.resource().key()));
            self.held.is_valid()
        }

        /// Returns the reason why the guard was lost, or `None` if it is still valid.
        #[must_use]
        pub fn why_lost(&self) -> Option<$crate::error::LostReason> {
            self.held.why_lost()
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
        /// request. A `try` request does not wait, and is never reported.
        ///
        /// The next call completes when a further part of the guard is wanted. It also completes if
        /// the guard still blocks a request after a change, such as a downgrade or a split.
        ///
        /// This method is cancel safe. Dropping the future does not lose a notification.
        ///
        /// # Errors
        ///
        /// Fails if the guard is lost.
        ///
        /// # Examples
        ///
        /// ```no_run
        /// # rm_net::framework::runtime::block_on(async {
        /// let client = rm_net::Client::from_env().await?;
        /// let guard = client.rw_lock("volumes/42").write_owned().await?;
        /// let waiter = guard.wanted().await?;
        /// println!("releasing for {}", waiter.node);
        /// drop(guard);
        /// # Ok::<(), Box<dyn std::error::Error>>(())
        /// # }).unwrap();
        /// ```
        pub async fn wanted(&self) -> Result<$crate::runtime::Waiter, $crate::error::LostReason> {
            self.held.wanted().await
        }

        /// Waits until the hold is lost, and returns the reason. The future stays pending for as
        /// long as the hold is valid.
        ///
        /// This method is cancel safe. Dropping the future has no effect.
        ///
        /// # Examples
        ///
        /// ```
        /// # rm_net::framework::runtime::block_on(async {
        /// let client = rm_net::Client::in_process();
        /// let guard = client.rw_lock("volumes/42").write_owned().await?;
        /// let work = async { /* use the resource */ };
        /// tokio::select! {
        ///     () = work => println!("done"),
        ///     reason = guard.lost() => println!("stopped: {reason}"),
        /// }
        /// # Ok::<(), Box<dyn std::error::Error>>(())
        /// # }).unwrap();
        /// ```
        pub async fn lost(&self) -> $crate::error::LostReason {
            self.held.lost().await
        }

        /// Returns a future that completes with the reason when the guard is lost, or with `None`
        /// when it is released. The future does not borrow the guard, so you can store it or move
        /// it to another task.
        ///
        /// # Examples
        ///
        /// ```
        /// # rm_net::framework::runtime::block_on(async {
        /// let client = rm_net::Client::in_process();
        /// let guard = client.rw_lock("volumes/42").write_owned().await?;
        /// let signal = guard.loss_signal();
        /// drop(guard);
        /// assert!(signal.await.is_none()); // released, not lost
        /// # Ok::<(), Box<dyn std::error::Error>>(())
        /// # }).unwrap();
        /// ```
        pub fn loss_signal(&self) -> $crate::runtime::LossSignal {
            self.held.loss_signal()
        }

        /// Returns the operator's name and the reason given for the most recent forced release of
        /// this resource on this node. Call this when [`lost`](Self::lost) returns `Revoked`.
        #[must_use]
        pub fn release_reason(&self) -> Option<::std::sync::Arc<str>> {
            self.held.release_reason()
        }
    };
}
