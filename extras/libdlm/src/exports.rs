//! The functions declared in `libdlm.h`.
//!
//! Unless noted otherwise, they return 0 on success, or -1 with `errno` set. If a blocking call
//! does not get the lock, `libdlm` returns 0 and reports the reason in the status block, whereas
//! `libdlm_lt` returns -1.

#![expect(unsafe_code, reason = "exports unmangled symbols for C programs")]
#![expect(
    clippy::missing_safety_doc,
    reason = "all functions share one contract: each pointer is null where that is allowed, or valid \
     as libdlm.h specifies until the call completes"
)]

use core::ffi::{c_char, c_int, c_uint, c_void};
use core::ptr;

use rustix::io::Errno;

#[cfg(not(feature = "lt"))]
use crate::block::Lksb;
use crate::calls::{
    FORCEUNLOCK, IVVALBLK, VALBLK, WAIT, answer, call, default_handle, default_or_null, find,
    handle, lock, name_of, supervised, unlock,
};
use crate::outstanding::CANCEL;
use crate::packet::{Leave, Name, Purge, Request};
#[cfg(not(feature = "lt"))]
use crate::socket::EUNLOCK;
use crate::threads::NoCancel;
use crate::{handles, space};

/// Makes creating a lockspace fail if it already exists. The other flags have no effect.
const NEWEXCL: u32 = 0x8;
/// The kernel interface version reported to programs. Version 6.0.1 is avoided, because it makes
/// LVM enable a bug workaround.
const KERNEL: [u32; 3] = [6, 0, 2];

/// Requests a lock asynchronously.
#[unsafe(no_mangle)]
pub unsafe extern "C-unwind" fn dlm_ls_lock(
    ls: *mut c_void,
    mode: u32,
    lksb: *mut c_void,
    flags: u32,
    name: *const c_void,
    namelen: c_uint,
    _parent: u32,
    astaddr: *const c_void,
    astarg: *mut c_void,
    bastaddr: *const c_void,
    range: *mut c_void,
) -> c_int {
    if !range.is_null() {
        return answer(Err(Errno::NOSYS));
    }
    let call = call(mode, flags, astaddr, astarg, bastaddr);
    // SAFETY: the caller follows the requirements of `libdlm.h`.
    answer(unsafe { lock(ls, lksb, (name, namelen), call) })
}

/// Requests a lock asynchronously, with an optional transaction ID and timeout.
#[unsafe(no_mangle)]
pub unsafe extern "C-unwind" fn dlm_ls_lockx(
    ls: *mut c_void,
    mode: u32,
    lksb: *mut c_void,
    flags: u32,
    name: *const c_void,
    namelen: c_uint,
    _parent: u32,
    astaddr: *const c_void,
    astarg: *mut c_void,
    bastaddr: *const c_void,
    xid: *mut u64,
    timeout: *mut u64,
) -> c_int {
    let mut call = call(mode, flags, astaddr, astarg, bastaddr);
    if !timeout.is_null() {
        // SAFETY: the caller follows the requirements of `libdlm.h`.
        let hundredths = unsafe { timeout.read_unaligned() };
        // The agent takes 0 to mean that there is no timeout.
        call.timeout = hundredths.max(1);
    }
    if !xid.is_null() {
        // SAFETY: as above.
        call.transaction = unsafe { xid.read_unaligned() };
    }
    // SAFETY: as above.
    answer(unsafe { lock(ls, lksb, (name, namelen), call) })
}

/// Requests a lock and waits for the outcome.
#[unsafe(no_mangle)]
pub unsafe extern "C-unwind" fn dlm_ls_lock_wait(
    ls: *mut c_void,
    mode: u32,
    lksb: *mut c_void,
    flags: u32,
    name: *const c_void,
    namelen: c_uint,
    _parent: u32,
    bastarg: *mut c_void,
    bastaddr: *const c_void,
    range: *mut c_void,
) -> c_int {
    if !range.is_null() {
        return answer(Err(Errno::NOSYS));
    }
    let call = call(mode, flags | WAIT, ptr::null(), bastarg, bastaddr);
    // SAFETY: the caller follows the requirements of `libdlm.h`.
    answer(unsafe { lock(ls, lksb, (name, namelen), call) })
}

/// Releases a lock or cancels its pending request.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn dlm_ls_unlock(
    ls: *mut c_void,
    lkid: u32,
    flags: u32,
    lksb: *mut c_void,
    astarg: *mut c_void,
) -> c_int {
    // SAFETY: the caller follows the requirements of `libdlm.h`.
    answer(unsafe { unlock(ls, lkid, flags, lksb, astarg) })
}

/// Releases a lock and waits for the outcome.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn dlm_ls_unlock_wait(
    ls: *mut c_void,
    lkid: u32,
    flags: u32,
    lksb: *mut c_void,
) -> c_int {
    // SAFETY: the caller follows the requirements of `libdlm.h`.
    answer(unsafe { unlock(ls, lkid, flags | WAIT, lksb, ptr::null_mut()) })
}

/// Cancels a request that the program has found to be deadlocked.
#[unsafe(no_mangle)]
pub extern "C" fn dlm_ls_deadlock_cancel(ls: *mut c_void, lkid: u32, flags: u32) -> c_int {
    let _no_cancel = NoCancel::new();
    // A canceled request never writes the value block, so the value block flags are accepted but
    // have no effect.
    if ![0, CANCEL, FORCEUNLOCK].contains(&(flags & !(VALBLK | IVVALBLK))) {
        return answer(Err(Errno::INVAL));
    }
    let cancelled = find(ls).and_then(|space| space.call(&Request::Deadlock(lkid)));
    answer(cancelled.map(drop))
}

/// Releases orphan locks.
#[unsafe(no_mangle)]
pub extern "C" fn dlm_ls_purge(ls: *mut c_void, nodeid: c_int, pid: c_int) -> c_int {
    let _no_cancel = NoCancel::new();
    let purge = Purge {
        node: nodeid,
        process: pid,
    };
    let purged = find(ls).and_then(|space| space.call(&Request::Purge(purge)));
    answer(purged.map(drop))
}

/// Returns a file descriptor that becomes readable when notices are pending.
#[unsafe(no_mangle)]
pub extern "C" fn dlm_ls_get_fd(ls: *mut c_void) -> c_int {
    let _no_cancel = NoCancel::new();
    match find(ls) {
        Ok(space) => space.fd(),
        Err(error) => answer(Err(error)),
    }
}

/// Runs the callbacks for all pending notices.
#[unsafe(no_mangle)]
pub extern "C" fn dlm_dispatch(fd: c_int) -> c_int {
    let _no_cancel = NoCancel::new();
    let space = handles::find_by_notices(fd).and_then(supervised);
    answer(space.and_then(|space| space.dispatch()))
}

/// Starts a thread that runs the lockspace's callbacks.
#[cfg(not(feature = "lt"))]
#[unsafe(no_mangle)]
pub extern "C" fn dlm_ls_pthread_init(ls: *mut c_void) -> c_int {
    let _no_cancel = NoCancel::new();
    answer(find(ls).and_then(|space| space.start_thread()))
}

/// Joins and opens a lockspace with the given flags. Returns its handle, or null on failure.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn dlm_new_lockspace(
    name: *const c_char,
    _mode: c_uint,
    flags: u32,
) -> *mut c_void {
    let _no_cancel = NoCancel::new();
    let how = if flags & NEWEXCL != 0 { 2 } else { 1 };
    // SAFETY: the caller follows the requirements of `libdlm.h`.
    handle(unsafe { name_of(name) }.and_then(|name| handles::open(name, how)))
}

/// Joins and opens a lockspace. Returns its handle, or null on failure.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn dlm_create_lockspace(name: *const c_char, mode: c_uint) -> *mut c_void {
    // SAFETY: the caller follows the requirements of `libdlm.h`.
    unsafe { dlm_new_lockspace(name, mode, 0) }
}

/// Opens a lockspace that this host has joined. Returns its handle, or null on failure.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn dlm_open_lockspace(name: *const c_char) -> *mut c_void {
    let _no_cancel = NoCancel::new();
    // SAFETY: the caller follows the requirements of `libdlm.h`.
    handle(unsafe { name_of(name) }.and_then(|name| handles::open(name, 0)))
}

/// Closes a lockspace handle. The host remains a member of the lockspace.
#[unsafe(no_mangle)]
pub extern "C" fn dlm_close_lockspace(ls: *mut c_void) -> c_int {
    let _no_cancel = NoCancel::new();
    answer(handles::close(ls.addr()))
}

/// Closes and leaves a lockspace.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn dlm_release_lockspace(
    name: *const c_char,
    ls: *mut c_void,
    force: c_int,
) -> c_int {
    let _no_cancel = NoCancel::new();
    // SAFETY: the caller follows the requirements of `libdlm.h`.
    let name = unsafe { name_of(name) };
    let leave = name.and_then(|name| {
        let name = Name::new(name).ok_or(Errno::INVAL)?;
        let is_forced = u32::from(force != 0);
        Ok(Request::Leave(Leave { is_forced, name }))
    });
    let left = leave.and_then(|leave| match handles::find(ls.addr()) {
        // A parent or child process shares this connection, and leaving through it would also
        // release that process's locks. Use a new connection instead.
        Ok(space) if handles::is_shared(ls.addr()) => {
            let path = space.path().to_owned();
            drop(space);
            handles::close(ls.addr())?;
            space::call_once(&path, &leave)
        }
        Ok(space) => space.call(&leave),
        Err(_) => space::call_once(&space::agent_path(), &leave),
    });
    // The handle may be invalid or already closed.
    let _ = handles::close(ls.addr());
    answer(left.map(drop))
}

/// Reports the version of the emulated kernel interface.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn dlm_kernel_version(
    maj: *mut u32,
    min: *mut u32,
    patch: *mut u32,
) -> c_int {
    for (number, to) in KERNEL.into_iter().zip([maj, min, patch]) {
        // SAFETY: `libdlm.h` requires a valid pointer to an integer.
        unsafe { to.write_unaligned(number) }
    }
    0
}

/// Reports the version of the library interface.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn dlm_library_version(maj: *mut u32, min: *mut u32, patch: *mut u32) {
    // SAFETY: the caller follows `libdlm.h`, which has the same requirements for both functions.
    unsafe { dlm_kernel_version(maj, min, patch) };
}

/// Requests a lock in the default lockspace asynchronously.
#[unsafe(no_mangle)]
pub unsafe extern "C-unwind" fn dlm_lock(
    mode: u32,
    lksb: *mut c_void,
    flags: u32,
    name: *const c_void,
    namelen: c_uint,
    _parent: u32,
    astaddr: *const c_void,
    astarg: *mut c_void,
    bastaddr: *const c_void,
    range: *mut c_void,
) -> c_int {
    if !range.is_null() {
        return answer(Err(Errno::NOSYS));
    }
    let call = call(mode, flags, astaddr, astarg, bastaddr);
    // SAFETY: the caller follows the requirements of `libdlm.h`.
    answer(default_handle().and_then(|ls| unsafe { lock(ls, lksb, (name, namelen), call) }))
}

/// Requests a lock in the default lockspace and waits for the outcome.
#[unsafe(no_mangle)]
pub unsafe extern "C-unwind" fn dlm_lock_wait(
    mode: u32,
    lksb: *mut c_void,
    flags: u32,
    name: *const c_void,
    namelen: c_uint,
    _parent: u32,
    bastarg: *mut c_void,
    bastaddr: *const c_void,
    range: *mut c_void,
) -> c_int {
    if !range.is_null() {
        return answer(Err(Errno::NOSYS));
    }
    let call = call(mode, flags | WAIT, ptr::null(), bastarg, bastaddr);
    // SAFETY: the caller follows the requirements of `libdlm.h`.
    answer(default_handle().and_then(|ls| unsafe { lock(ls, lksb, (name, namelen), call) }))
}

/// Releases a lock in the default lockspace.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn dlm_unlock(
    lkid: u32,
    flags: u32,
    lksb: *mut c_void,
    astarg: *mut c_void,
) -> c_int {
    // SAFETY: the caller follows the requirements of `libdlm.h`.
    unsafe { dlm_ls_unlock(default_or_null(), lkid, flags, lksb, astarg) }
}

/// Releases a lock in the default lockspace and waits for the outcome.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn dlm_unlock_wait(lkid: u32, flags: u32, lksb: *mut c_void) -> c_int {
    // SAFETY: the caller follows the requirements of `libdlm.h`.
    unsafe { dlm_ls_unlock_wait(default_or_null(), lkid, flags, lksb) }
}

/// Returns the notice file descriptor of the default lockspace.
#[unsafe(no_mangle)]
pub extern "C" fn dlm_get_fd() -> c_int {
    match default_handle() {
        Ok(ls) => dlm_ls_get_fd(ls),
        Err(error) => answer(Err(error)),
    }
}

/// Starts a thread that runs the default lockspace's callbacks.
#[cfg(not(feature = "lt"))]
#[unsafe(no_mangle)]
pub extern "C" fn dlm_pthread_init() -> c_int {
    let _no_cancel = NoCancel::new();
    answer(default_handle().and_then(|ls| find(ls)?.start_thread()))
}

/// Closes the default lockspace and stops its thread.
#[cfg(not(feature = "lt"))]
#[unsafe(no_mangle)]
pub extern "C" fn dlm_pthread_cleanup() -> c_int {
    let _no_cancel = NoCancel::new();
    answer(handles::close_default())
}

/// Acquires a lock in the default lockspace, blocking until the request completes, and stores its
/// ID in `lockid`.
#[cfg(not(feature = "lt"))]
#[unsafe(no_mangle)]
pub unsafe extern "C-unwind" fn lock_resource(
    resource: *const c_char,
    mode: c_int,
    flags: c_int,
    lockid: *mut c_int,
) -> c_int {
    if lockid.is_null() {
        return answer(Err(Errno::INVAL));
    }
    // SAFETY: the caller follows the requirements of `libdlm.h`.
    let name = match unsafe { name_of(resource) } {
        Ok(name) => name,
        Err(error) => return answer(Err(error)),
    };
    // SAFETY: as above.
    let number = unsafe { lockid.read_unaligned() };
    // If the thread is canceled, the block is leaked, because the completion will still write it.
    let lksb = Box::into_raw(Box::new(Lksb::of(number.cast_unsigned())));
    let name = (name.as_ptr().cast(), name.len() as c_uint);
    let call = call(
        mode.cast_unsigned(),
        flags.cast_unsigned() | WAIT,
        ptr::null(),
        ptr::null_mut(),
        ptr::null(),
    );
    // SAFETY: all pointers stay valid until the call completes. The daemon keeps the block's
    // address afterward, but later completions use the block supplied with their own call.
    let asked = default_with_thread().and_then(|ls| unsafe { lock(ls, lksb.cast(), name, call) });
    // SAFETY: the pointer came from a box, and the call has ended.
    let block = unsafe { *Box::from_raw(lksb) };
    answer(asked.and_then(|()| {
        // SAFETY: the caller follows the requirements of `libdlm.h`.
        unsafe { lockid.write_unaligned(block.lock().cast_signed()) }
        errno::set_errno(errno::Errno(0));
        block.result(0)
    }))
}

/// Returns the default lockspace. If this call opens it, also starts its thread.
#[cfg(not(feature = "lt"))]
fn default_with_thread() -> Result<*mut c_void, Errno> {
    let _no_cancel = NoCancel::new();
    let was_open = handles::default_if_open().is_some();
    let ls = default_handle()?;
    if was_open {
        return Ok(ls);
    }
    match find(ls)?.start_thread() {
        Ok(()) | Err(Errno::EXIST) => Ok(ls),
        Err(error) => Err(error),
    }
}

/// Releases a lock in the default lockspace, blocking until the release completes.
#[cfg(not(feature = "lt"))]
#[unsafe(no_mangle)]
pub extern "C" fn unlock_resource(lockid: c_int) -> c_int {
    let mut block = Lksb::of(lockid.cast_unsigned());
    let lksb = (&raw mut block).cast();
    let number = lockid.cast_unsigned();
    // SAFETY: the block stays valid until the call completes, and the lock no longer exists after
    // that.
    let asked = unsafe { unlock(default_or_null(), number, WAIT, lksb, ptr::null_mut()) };
    answer(asked.and_then(|()| block.result(EUNLOCK)))
}
