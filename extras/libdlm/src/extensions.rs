//! The functions in `libdlm.h` that the original library does not have: counters, groups and
//! deadlock detection between processes.

#![expect(unsafe_code, reason = "exports unmangled symbols for C programs")]

use core::ffi::{c_char, c_int, c_uint, c_void};

use rustix::io::Errno;

use crate::calls::{answer, find, handle, name_of, resource_name};
use crate::handles;
use crate::packet::Count;
use crate::space::OpenSpace;
use crate::threads::NoCancel;

/// Reads or changes a counter. `count` holds the operand and receives the result.
///
/// # Safety
///
/// `name` must point to `namelen` bytes, and `count` must be null or point to a `struct dlm_count`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn dlm_ls_counter(
    ls: *mut c_void,
    name: *const c_void,
    namelen: c_uint,
    operation: u32,
    bits: u32,
    count: *mut [u64; 2],
) -> c_int {
    let _no_cancel = NoCancel::new();
    if count.is_null() {
        return answer(Err(Errno::INVAL));
    }
    // SAFETY: the caller guarantees that both pointers are valid.
    let (name, [low, high]) = unsafe { (resource_name(name, namelen), count.read_unaligned()) };
    let operand = (u128::from(high) << 64) | u128::from(low);
    let value = name.and_then(|name| {
        find(ls)?.count(Count {
            operation,
            bits,
            operand,
            name,
        })
    });
    answer(value.map(|value| {
        // SAFETY: as above.
        unsafe { count.write_unaligned([value as u64, (value >> 64) as u64]) }
    }))
}

/// Opens a lockspace as a member of a group. Returns its handle, or null on failure.
///
/// # Safety
///
/// `name` must be null or a NUL-terminated string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn dlm_open_group(name: *const c_char, group: u32) -> *mut c_void {
    let _no_cancel = NoCancel::new();
    // SAFETY: the caller guarantees that the pointer is valid.
    let space = unsafe { name_of(name) }.and_then(|name| OpenSpace::open_group(name, group));
    handle(space.map(handles::insert))
}

/// Turns deadlock detection on or off for this process's later requests without a transaction ID.
#[unsafe(no_mangle)]
pub extern "C" fn dlm_detect_deadlocks(enable: c_int) {
    handles::detect_deadlocks(enable != 0);
}
