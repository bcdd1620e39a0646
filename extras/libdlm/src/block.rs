//! Access to the lock status blocks (`struct dlm_lksb`) and callbacks that the C program supplies.

#![expect(
    unsafe_code,
    reason = "accesses the C program's memory and calls its callbacks"
)]

use core::ffi::{c_char, c_int, c_void};
use core::mem;
use core::ptr;
use core::sync::atomic::{Ordering, fence};

#[cfg(not(feature = "lt"))]
use rustix::io::Errno;

use crate::packet::{Notice, VALUE_BYTES, Value};

/// `struct dlm_lksb` of `libdlm.h`.
#[repr(C)]
#[derive(Debug)]
pub(crate) struct Lksb {
    sb_status: c_int,
    sb_lkid: u32,
    sb_flags: c_char,
    sb_lvbptr: *mut c_char,
}

impl Lksb {
    /// Creates a status block for calls in which the program supplies none.
    pub(crate) const fn of(lock: u32) -> Self {
        Self {
            sb_status: 0,
            sb_lkid: lock,
            sb_flags: 0,
            sb_lvbptr: ptr::null_mut(),
        }
    }

    #[cfg(not(feature = "lt"))]
    pub(crate) const fn lock(&self) -> u32 {
        self.sb_lkid
    }

    /// Returns `Ok` if the status equals `good`. Otherwise returns the status as an error.
    #[cfg(not(feature = "lt"))]
    pub(crate) fn result(&self, good: c_int) -> Result<(), Errno> {
        if self.sb_status == good {
            return Ok(());
        }
        Err(Errno::from_raw_os_error(self.sb_status))
    }
}

/// A sentinel address that means "no status block". Zero cannot be used, because the daemon takes
/// it to mean "reuse the previous call's block".
pub(crate) const NO_BLOCK: u64 = 1;

/// An optional pointer to a status block.
///
/// **Invariant.** The block stays valid until the last call on its lock completes, as `libdlm`
/// requires of programs. The block may be unaligned, because `lvmlockd` keeps some in packed
/// structs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StatusBlock(*mut Lksb);

// SAFETY: `libdlm` allows any thread to complete a call, and thus to write its status block.
unsafe impl Send for StatusBlock {}

impl StatusBlock {
    pub(crate) const NONE: Self = Self(ptr::null_mut());

    /// Wraps an address supplied by the program.
    ///
    /// # Safety
    ///
    /// `address` must be 0, [`NO_BLOCK`], or the address of a `struct dlm_lksb` that stays valid
    /// while the returned value is in use.
    pub(crate) unsafe fn at(address: u64) -> Self {
        Self(ptr::with_exposed_provenance_mut(address as usize))
    }

    fn is_none(self) -> bool {
        self.0.addr() as u64 <= NO_BLOCK
    }

    /// Returns the status, or 0 if there is no block.
    pub(crate) fn status(self) -> c_int {
        if self.is_none() {
            return 0;
        }
        // SAFETY: the pointer is not a sentinel, so the type's invariant guarantees that it is
        // valid.
        unsafe { (&raw const (*self.0).sb_status).read_unaligned() }
    }

    pub(crate) fn set_status(self, status: c_int) {
        if !self.is_none() {
            // SAFETY: as above.
            unsafe { (&raw mut (*self.0).sb_status).write_unaligned(status) }
        }
    }

    /// Returns the lock ID, or 0 if there is no block.
    pub(crate) fn lock(self) -> u32 {
        if self.is_none() {
            return 0;
        }
        // SAFETY: as above.
        unsafe { (&raw const (*self.0).sb_lkid).read_unaligned() }
    }

    pub(crate) fn set_lock(self, lock: u32) {
        if !self.is_none() {
            // SAFETY: as above.
            unsafe { (&raw mut (*self.0).sb_lkid).write_unaligned(lock) }
        }
    }

    /// Returns the value block buffer, or null if there is none.
    fn buffer(self) -> *mut u8 {
        if self.is_none() {
            return ptr::null_mut();
        }
        // SAFETY: as above.
        unsafe { (&raw const (*self.0).sb_lvbptr).read_unaligned() }.cast()
    }

    /// Reads the value block buffer, if there is one.
    pub(crate) fn value(self) -> Option<Value> {
        let buffer = self.buffer();
        if buffer.is_null() {
            return None;
        }
        // SAFETY: `libdlm` requires a 32-byte buffer for every call that uses the value block, and
        // only those calls use this method.
        let bytes = unsafe { buffer.cast::<[u8; VALUE_BYTES]>().read_unaligned() };
        Value::new(&bytes)
    }

    /// Writes the outcome of a call. The status is written last, because a program may poll that
    /// field to detect completion.
    fn finish(self, notice: &Notice, status: c_int) {
        if self.is_none() {
            return;
        }
        self.set_lock(notice.lock);
        let flags = notice.flags.cast_signed();
        // SAFETY: as in `status`.
        unsafe { (&raw mut (*self.0).sb_flags).write_unaligned(flags) }
        let buffer = self.buffer();
        if notice.has_value != 0 && !buffer.is_null() {
            let mut bytes = [0; VALUE_BYTES];
            let value = notice.value.as_slice();
            bytes[..value.len()].copy_from_slice(value);
            // SAFETY: the daemon sends a value only for calls that use the value block, and those
            // calls must supply a 32-byte buffer (see `value`).
            unsafe { buffer.cast::<[u8; VALUE_BYTES]>().write_unaligned(bytes) }
        }
        // Order the writes for programs that poll the status without a lock.
        fence(Ordering::Release);
        self.set_status(status);
    }
}

/// Converts a pointer from the C program to the integer that the daemon stores.
pub(crate) fn address(of: *const c_void) -> u64 {
    of.expose_provenance() as u64
}

/// A callback of the C program, and its argument.
#[derive(Debug)]
pub(crate) struct Routine {
    code: u64,
    argument: u64,
}

/// Applies a notice to its status block and returns the callback. The caller must run the callback
/// without holding any mutex.
pub(crate) fn apply_notice(notice: &Notice, status: c_int) -> Routine {
    let callback = &notice.callback;
    let is_outcome = notice.code != 0;
    if is_outcome {
        // SAFETY: the daemon returns the address supplied with the call, and the program has not
        // yet seen that call complete.
        unsafe { StatusBlock::at(callback.status) }.finish(notice, status);
    }
    Routine {
        code: if is_outcome {
            callback.completion
        } else {
            callback.blocking
        },
        argument: callback.argument,
    }
}

impl Routine {
    /// Runs the callback, if there is one. Programs that must pass a non-null callback use 1 to
    /// mean none.
    pub(crate) fn run(self) {
        if self.code <= 1 {
            return;
        }
        let code = ptr::with_exposed_provenance::<()>(self.code as usize);
        // SAFETY: the daemon returns the address supplied with a call, which points to a function
        // with this signature.
        let code: unsafe extern "C" fn(*mut c_void) = unsafe { mem::transmute(code) };
        let argument = ptr::with_exposed_provenance_mut(self.argument as usize);
        // SAFETY: the program supplied this argument for this callback.
        unsafe { code(argument) }
    }
}
