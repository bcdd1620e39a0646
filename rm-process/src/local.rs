//! Statics that a forked child does not inherit.

use std::fmt;
use std::ops::Deref;
use std::ptr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicPtr, Ordering};

use crate::Process;

/// A lazily initialized `static` that each process initializes for itself.
///
/// It works like [`LazyLock`](std::sync::LazyLock), except that a forked child never sees its
/// parent's value, even if the parent was initializing it at the time. No value is ever dropped.
///
/// # Examples
///
/// ```
/// use rm_process::ProcessLocal;
///
/// static PID: ProcessLocal<u32> = ProcessLocal::new(std::process::id);
///
/// assert_eq!(*PID, std::process::id());
/// ```
pub struct ProcessLocal<T> {
    /// Null until first use, and then a pointer to a leaked `Box`.
    instance: AtomicPtr<ProcessInstance<T>>,
    init: fn() -> T,
}

/// The value that a [`ProcessLocal`] has in one process.
struct ProcessInstance<T> {
    owner: Process,
    value: OnceLock<T>,
}

impl<T> ProcessLocal<T> {
    /// Creates a static that calls `init` on its first use in each process.
    pub const fn new(init: fn() -> T) -> Self {
        let instance = AtomicPtr::new(ptr::null_mut());
        Self { instance, init }
    }
}

impl<T: Send + Sync> Deref for ProcessLocal<T> {
    type Target = T;

    #[expect(unsafe_code, reason = "a lock could be inherited in the locked state")]
    fn deref(&self) -> &T {
        loop {
            // Acquire pairs with the release below.
            let seen = self.instance.load(Ordering::Acquire);
            // SAFETY: The pointer is null or comes from a box that is never freed or mutably
            // borrowed, and the load has acquired its contents. `T` is `Send` and `Sync`, so any
            // thread may initialize and share the value.
            let instance = unsafe { seen.as_ref() };
            if let Some(instance) = instance.filter(|instance| instance.owner.is_current()) {
                return instance.value.get_or_init(self.init);
            }
            let new = Box::into_raw(Box::new(ProcessInstance {
                owner: Process::current(),
                value: OnceLock::new(),
            }));
            // A thread that loses this race leaks one empty instance and uses the winner's.
            let _ = self
                .instance
                .compare_exchange(seen, new, Ordering::Release, Ordering::Relaxed);
        }
    }
}

impl<T> fmt::Debug for ProcessLocal<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProcessLocal").finish_non_exhaustive()
    }
}
