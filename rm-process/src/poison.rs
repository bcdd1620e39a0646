//! Recovery from lock poisoning.

use std::sync::{LockResult, PoisonError};

/// An extension of [`LockResult`] that ignores poisoning.
///
/// The thread that panicked while holding the lock has already reported the failure. Other threads
/// can continue with the data instead of panicking too, which matters most in destructors.
///
/// # Examples
///
/// ```
/// use std::sync::Mutex;
///
/// use rm_process::Unpoisoned as _;
///
/// let count = Mutex::new(0);
/// *count.lock().unpoisoned() += 1;
/// assert_eq!(count.into_inner().unpoisoned(), 1);
/// ```
pub trait Unpoisoned<T> {
    /// Returns the guard or value, even if the lock is poisoned.
    fn unpoisoned(self) -> T;
}

impl<T> Unpoisoned<T> for LockResult<T> {
    #[inline]
    fn unpoisoned(self) -> T {
        self.unwrap_or_else(PoisonError::into_inner)
    }
}
