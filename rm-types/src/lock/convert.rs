//! The request that changes the mode of a guard.

use core::fmt;
use core::future::Future;
use core::pin::Pin;
use core::task::{Context, Poll, ready};
use std::time::Instant;

use rm_core::credit::Level;
use rm_core::owner::Precedence;
use rm_core::resource::ResourceType;
use rm_core::runtime::{
    self, AcquireError, Held, LockTransaction, ResourceRef, WaitLimit, WaitMode, block_on,
};

/// A request to convert a guard to another mode. `M` is the guard's representation of a mode.
///
/// Configure the request, then await it or call [`blocking`](Self::blocking). The conversion starts
/// at the first poll.
///
/// # Fairness
///
/// A conversion waits its turn, like a new request. It overtakes a request only if that request or
/// an older one waits for this guard, directly or through other conversions. The conversion of a
/// guard that belongs to a group overtakes all new requests.
///
/// # Cancel safety
///
/// Dropping the request leaves the guard in its previous mode, with one exception. If the
/// conversion was already granted and the new mode does not include the previous one, other holders
/// may have been admitted. The guard then keeps the new mode. For a conflict table, the guard's
/// `mode` method reports that mode. For any other type, call `held().level()`.
#[must_use = "a conversion does nothing unless awaited"]
pub struct Convert<'a, T: ResourceType, R: ResourceRef<T>, M = <T as ResourceType>::Level> {
    change: runtime::Convert<T, R, &'a mut Held<T, R>>,
    mode: &'a mut M,
    /// The new mode, or the reason why the request is invalid. `None` after completion.
    to: Option<Result<M, AcquireError>>,
    /// The new amount, if a grant cannot be undone.
    irreversible: Option<T::Level>,
    wait: WaitLimit<Instant>,
}

impl<'a, T: ResourceType, R: ResourceRef<T>, M> Convert<'a, T, R, M> {
    /// Creates a conversion that sets `mode` to `to` when it is granted. Each of the two modes is
    /// paired with its amount.
    #[doc(hidden)]
    #[track_caller]
    pub fn new(
        held: &'a mut Held<T, R>,
        (mode, from): (&'a mut M, &T::Level),
        (to, level): (Result<M, AcquireError>, T::Level),
        wait_mode: WaitMode,
    ) -> Self {
        rm_core::monitor::on_call(Some(held.resource().key()));
        let is_upgrade = includes::<T>(&level, from);
        Self {
            irreversible: (!is_upgrade).then(|| level.clone()),
            change: held.convert(level),
            mode,
            to: Some(to),
            wait: wait_mode.into(),
        }
    }

    rm_core::wait_methods!();

    /// Adds the guard to the lock transaction `of`, unless the guard was already acquired in a
    /// transaction. While the conversion waits, deadlock detection considers the guard's
    /// transaction to be waiting.
    pub fn transaction(mut self, of: &LockTransaction) -> Self {
        self.change.set_transaction(of);
        self
    }

    /// Sets the rule that orders the conversion among other requests.
    #[doc(hidden)]
    pub const fn precedence(mut self, precedence: Precedence) -> Self {
        self.change.set_precedence(precedence);
        self
    }

    /// Blocks the current thread until the conversion completes. This needs no async runtime.
    ///
    /// # Errors
    ///
    /// Returns the same errors as awaiting the conversion.
    ///
    /// # Panics
    ///
    /// Panics under the same conditions as [`Request::blocking`](crate::Request::blocking).
    #[track_caller]
    pub fn blocking(self) -> Result<(), AcquireError> {
        self.change.assert_may_block();
        block_on(self)
    }

    const fn wait_mut(&mut self) -> Option<&mut WaitLimit<Instant>> {
        Some(&mut self.wait)
    }
}

impl<T: ResourceType, R: ResourceRef<T>, M> Future for Convert<'_, T, R, M> {
    type Output = Result<(), AcquireError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        let mut outcome = Ok(());
        if let Some(Ok(_)) = this.to {
            this.change.set_wait_mode(this.wait.wait_mode(Instant::now));
            outcome = ready!(Pin::new(&mut this.change).poll(cx));
        }
        let to = this.to.take();
        *this.mode = outcome.and(to.expect("a finished future is not polled again"))?;
        Poll::Ready(Ok(()))
    }
}

impl<T: ResourceType, R: ResourceRef<T>, M> Drop for Convert<'_, T, R, M> {
    fn drop(&mut self) {
        if let (Some(Ok(to)), Some(level)) = (self.to.take(), &self.irreversible)
            && let Some(held) = self.change.withdrawn_unless_granted()
            && held.level() == *level
            && held.is_valid()
        {
            *self.mode = to;
        }
    }
}

// No field is structurally pinned.
impl<T: ResourceType, R: ResourceRef<T>, M> Unpin for Convert<'_, T, R, M> {}

impl<T: ResourceType, R: ResourceRef<T>, M: fmt::Debug> fmt::Debug for Convert<'_, T, R, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Convert")
            .field("from", &self.mode)
            .field("to", &self.to)
            .finish_non_exhaustive()
    }
}

/// Returns `true` if a holder of `level` has all the rights of a holder of `other`.
pub(super) fn includes<T: ResourceType>(level: &T::Level, other: &T::Level) -> bool {
    level.reaches(other) && !T::classes_of(level).conflicts(T::classes_of(other))
}
