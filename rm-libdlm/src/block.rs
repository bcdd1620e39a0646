//! The status block of a lock, `struct dlm_lksb`, and the routines for notices about it: what the program has given.

#![expect(unsafe_code, reason = "memory and routines are the program's")]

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
    /// A block of the library's own, for a program that has none.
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

    /// Returns whether its call has ended so.
    #[cfg(not(feature = "lt"))]
    pub(crate) fn result(&self, good: c_int) -> Result<(), Errno> {
        if self.sb_status == good {
            return Ok(());
        }
        Err(Errno::from_raw_os_error(self.sb_status))
    }
}

/// The address that says to the daemon: no block, and not that of the call before either, which 0 stands for.
pub(crate) const NO_BLOCK: u64 = 1;

/// A pointer to a status block, or to none.
///
/// **Invariant.** Whoever makes one has the program's word that the block is there until the last call about its lock is over: so
/// `libdlm` wants it. It need not be aligned: `lvmlockd` has some in packed structs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StatusBlock(*mut Lksb);

impl StatusBlock {
    /// The block at an address that the program has given.
    ///
    /// # Safety
    /// There must be a `struct dlm_lksb`, or the address is 0 or [`NO_BLOCK`]; and so it stays as long as this is used.
    pub(crate) unsafe fn at(address: u64) -> Self {
        Self(ptr::with_exposed_provenance_mut(address as usize))
    }

    fn is_none(self) -> bool {
        self.0.addr() as u64 <= NO_BLOCK
    }

    /// The status; 0 where there is no block.
    pub(crate) fn status(self) -> c_int {
        if self.is_none() {
            return 0;
        }
        // SAFETY: it does not stand for none, so there is a block, by the invariant.
        unsafe { (&raw const (*self.0).sb_status).read_unaligned() }
    }

    pub(crate) fn set_status(self, status: c_int) {
        if !self.is_none() {
            // SAFETY: as above.
            unsafe { (&raw mut (*self.0).sb_status).write_unaligned(status) }
        }
    }

    /// The number of the lock; 0 where there is no block.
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

    /// The buffer for the value; null where there is none.
    fn buffer(self) -> *mut u8 {
        if self.is_none() {
            return ptr::null_mut();
        }
        // SAFETY: as above.
        unsafe { (&raw const (*self.0).sb_lvbptr).read_unaligned() }.cast()
    }

    /// The value in the buffer, if there is one.
    pub(crate) fn value(self) -> Option<Value> {
        let buffer = self.buffer();
        if buffer.is_null() {
            return None;
        }
        // SAFETY: `libdlm` wants 32 bytes there in each call that uses the value, and only such a call asks for it.
        let bytes = unsafe { buffer.cast::<[u8; VALUE_BYTES]>().read_unaligned() };
        Value::new(&bytes)
    }

    /// Writes the outcome of a call, and its status last: a program may look at that alone.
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
            // SAFETY: the daemon sends a value only for calls that use it: see `value`.
            unsafe { buffer.cast::<[u8; VALUE_BYTES]>().write_unaligned(bytes) }
        }
        // For a program that looks at it without a lock.
        fence(Ordering::Release);
        self.set_status(status);
    }
}

/// The address of something of the program, as the daemon keeps it.
pub(crate) fn address(of: *const c_void) -> u64 {
    of.expose_provenance() as u64
}

/// A routine of the program, with its argument.
#[derive(Debug)]
pub(crate) struct Routine {
    code: u64,
    argument: u64,
}

/// Writes what a notice says to the status block. The routine is to be run after it, without any lock.
pub(crate) fn tell(notice: &Notice, status: c_int) -> Routine {
    let callback = &notice.callback;
    let is_outcome = notice.code != 0;
    if is_outcome {
        // SAFETY: the daemon sends back the address that came with the call, which is not over for the program.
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
    /// Calls it, if there is one. 1 stands for none in programs that had to give something.
    pub(crate) fn run(self) {
        if self.code <= 1 {
            return;
        }
        let code = ptr::with_exposed_provenance::<()>(self.code as usize);
        // SAFETY: the daemon sends back the address that came with a call, which is that of such a routine.
        let code: unsafe extern "C" fn(*mut c_void) = unsafe { mem::transmute(code) };
        let argument = ptr::with_exposed_provenance_mut(self.argument as usize);
        // SAFETY: the argument is the one that the program gave for it.
        unsafe { code(argument) }
    }
}
