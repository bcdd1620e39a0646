//! Wrappers that bind a value or a future to the process that created it, so that a forked child
//! never drops it.

use std::fmt;
use std::future::poll_fn;
use std::ops::{Deref, DerefMut};
use std::task::Poll;

use crate::Process;

/// A value that a forked child leaks instead of dropping.
///
/// Use it for a value whose destructor takes a mutex or acts on a file that the parent shares.
/// Dereferencing it does not check the process.
///
/// # Examples
///
/// ```
/// use rm_process::ProcessBound;
///
/// let mut buffer = ProcessBound::new(vec![1, 2]);
/// buffer.push(3);
/// assert!(!ProcessBound::is_inherited(&buffer));
/// assert_eq!(*buffer, [1, 2, 3]);
/// ```
#[derive(Clone)]
pub struct ProcessBound<T> {
    /// The wrapped value. It is `None` only while the wrapper is being consumed.
    value: Option<T>,
    owner: Process,
}

impl<T> ProcessBound<T> {
    /// Binds `value` to the calling process.
    #[inline]
    pub fn new(value: T) -> Self {
        Self::owned_by(Process::current(), value)
    }

    /// Binds `value` to `owner`.
    #[inline]
    pub const fn owned_by(owner: Process, value: T) -> Self {
        let value = Some(value);
        Self { value, owner }
    }

    /// Returns `true` if the value was inherited from an ancestor process through `fork`.
    #[inline]
    pub fn is_inherited(this: &Self) -> bool {
        !this.owner.is_current()
    }

    /// Returns the owning process and the unwrapped value. This also works in a forked child.
    #[inline]
    pub fn into_parts(mut this: Self) -> (Process, T) {
        let value = this.value.take().expect("the wrapper is consumed once");
        (this.owner, value)
    }
}

impl<T> Deref for ProcessBound<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        self.value.as_ref().expect("the wrapper is not consumed")
    }
}

impl<T> DerefMut for ProcessBound<T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        self.value.as_mut().expect("the wrapper is not consumed")
    }
}

impl<T> Drop for ProcessBound<T> {
    #[inline]
    fn drop(&mut self) {
        if Self::is_inherited(self) {
            std::mem::forget(self.value.take());
        }
    }
}

impl<T: fmt::Debug> fmt::Debug for ProcessBound<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if Self::is_inherited(self) {
            // Formatting the value could take a mutex.
            return f.write_str("<inherited>");
        }
        (**self).fmt(f)
    }
}

impl Process {
    /// Runs `future` in this process only.
    ///
    /// In a forked child, the returned future completes with `None`, and `future` is neither polled
    /// nor dropped.
    pub fn confine<F: Future>(self, future: F) -> impl Future<Output = Option<F::Output>> {
        // Boxed, because the memory of a pinned value must stay valid if the value is not dropped.
        let mut future = ProcessBound::owned_by(self, Box::pin(future));
        poll_fn(move |cx| {
            if ProcessBound::is_inherited(&future) {
                return Poll::Ready(None);
            }
            future.as_mut().poll(cx).map(Some)
        })
    }
}
