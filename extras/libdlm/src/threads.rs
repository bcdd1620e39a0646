//! The behavior that C programs expect of threads: cancellation and stack sizes.
//!
//! `pthread_cancel` unwinds the stack at a cancellation point, which includes most system calls.
//! That unwinding must not pass a Rust frame that owns a value with a destructor. Each call therefore
//! disables cancellation, and a waiting lock call checks for it where no frame owns anything.
//!
//! An unresponsive agent delays a cancellation in these cases:
//!
//! - The call is the first use of the handle, which registers the process with the agent.
//! - The request is not acknowledged, and the handle was open during a `fork`. The other process
//!   could otherwise receive the acknowledgment.
//! - The thread is delivering a completion or callback while another request is not acknowledged.
//!
//! A child that is forked while a canceled request is unacknowledged gets `ENOTCONN` from the
//! handle.

#![expect(unsafe_code, reason = "calls the C library's thread functions")]

use core::ffi::c_int;

const PTHREAD_CANCEL_DISABLE: c_int = 1;

unsafe extern "C-unwind" {
    fn pthread_setcancelstate(state: c_int, previous: *mut c_int) -> c_int;
    /// Ends the thread if it was canceled. No Rust frame on the stack may have a pending destructor,
    /// unless a [`NoCancel`] exists.
    pub(crate) fn pthread_testcancel();
}

/// A guard that postpones the cancellation of this thread until it is dropped.
#[derive(Debug)]
pub(crate) struct NoCancel(c_int);

impl NoCancel {
    pub(crate) fn new() -> Self {
        let mut previous = 0;
        // SAFETY: the state is valid, and the pointer refers to a local integer.
        unsafe { pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, &raw mut previous) };
        Self(previous)
    }
}

impl Drop for NoCancel {
    fn drop(&mut self) {
        // SAFETY: as in `new`. The function is not a cancellation point.
        unsafe { pthread_setcancelstate(self.0, &raw mut self.0) };
    }
}

/// Returns the stack size that `pthread_create` uses by default.
#[cfg(not(feature = "lt"))]
pub(crate) fn default_stack_size() -> usize {
    let mut attributes = core::mem::MaybeUninit::uninit();
    let mut size = 8 << 20;
    // SAFETY: the attributes are used only between their initialization and their destruction.
    unsafe {
        if libc::pthread_attr_init(attributes.as_mut_ptr()) == 0 {
            libc::pthread_attr_getstacksize(attributes.as_ptr(), &raw mut size);
            libc::pthread_attr_destroy(attributes.as_mut_ptr());
        }
    }
    size
}
