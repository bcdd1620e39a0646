//! Converts the arguments of exported functions to requests, and their results to C values.

#![expect(unsafe_code, reason = "reads the pointers that C programs pass")]

use core::ffi::{CStr, c_char, c_int, c_uint, c_void};
use core::ptr;
use core::slice;
use core::time::Duration;
use std::sync::Arc;

use rustix::io::Errno;

use crate::block::{Lksb, NO_BLOCK, StatusBlock, address};
use crate::handles;
use crate::outstanding::{CANCEL, CONVERT, is_adoption};
use crate::packet::{Callback, Lock, NAME_MAX, Name, Request, Unlock};
use crate::socket::{EINPROG, EUNLOCK, STILL_PENDING};
use crate::space::OpenSpace;
use crate::threads::{NoCancel, pthread_testcancel};

/// The flags that this library interprets itself, rather than only passing them to the agent.
pub(crate) const VALBLK: u32 = 0x8;
pub(crate) const IVVALBLK: u32 = 0x20;
pub(crate) const FORCEUNLOCK: u32 = 0x2_0000;
/// Makes a call wait for its outcome. This library implements the flag, so the agent never sees it.
pub(crate) const WAIT: u32 = 0x8000_0000;

/// How often a waiting lock call checks whether its thread was canceled.
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Converts a result to a C return value, setting `errno` on failure.
pub(crate) fn answer(result: Result<(), Errno>) -> c_int {
    match result {
        Ok(()) => 0,
        Err(error) => {
            errno::set_errno(errno::Errno(error.raw_os_error()));
            -1
        }
    }
}

/// Converts a result to a C handle. On failure, sets `errno` and returns null.
pub(crate) fn handle(opened: Result<usize, Errno>) -> *mut c_void {
    match opened {
        Ok(handle) => ptr::without_provenance_mut(handle),
        Err(error) => {
            answer(Err(error));
            ptr::null_mut()
        }
    }
}

/// Returns the lockspace for `handle`, after registering this process with the agent if necessary.
pub(crate) fn find(handle: *mut c_void) -> Result<Arc<OpenSpace>, Errno> {
    handles::find(handle.addr()).and_then(supervised)
}

pub(crate) fn supervised(space: Arc<OpenSpace>) -> Result<Arc<OpenSpace>, Errno> {
    space.supervise().map(|()| space)
}

/// Returns the handle of the default lockspace, opening it on first use.
pub(crate) fn default_handle() -> Result<*mut c_void, Errno> {
    let _no_cancel = NoCancel::new();
    handles::default().map(ptr::without_provenance_mut)
}

/// Returns the handle of the default lockspace, or null if it is not open.
pub(crate) fn default_or_null() -> *mut c_void {
    ptr::without_provenance_mut(handles::default_if_open().unwrap_or(0))
}

pub(crate) unsafe fn name_of<'a>(name: *const c_char) -> Result<&'a [u8], Errno> {
    if name.is_null() {
        return Err(Errno::INVAL);
    }
    // SAFETY: `libdlm.h` requires a NUL-terminated string.
    Ok(unsafe { CStr::from_ptr(name) }.to_bytes())
}

/// Copies the `len` bytes that `name` points to.
pub(crate) unsafe fn resource_name(name: *const c_void, len: c_uint) -> Result<Name, Errno> {
    if len == 0 {
        return Ok(Name::default());
    }
    if name.is_null() || len as usize > NAME_MAX {
        return Err(Errno::INVAL);
    }
    // SAFETY: `libdlm.h` requires `name` to point to `len` bytes.
    Name::new(unsafe { slice::from_raw_parts(name.cast(), len as usize) }).ok_or(Errno::INVAL)
}

/// Waits while the block's status is in `pending_statuses`. In `libdlm_lt`, a failure status is
/// returned as an error.
pub(crate) fn wait(
    space: &OpenSpace,
    block: StatusBlock,
    pending_statuses: &[c_int],
    timeout: Option<Duration>,
) -> Result<(), Errno> {
    let status = || space.exchange.status(block, timeout);
    space.wait_while(timeout, || pending_statuses.contains(&status()))?;
    let status = status();
    if status == Errno::NOTCONN.raw_os_error() && space.exchange.is_disconnected() {
        return Err(Errno::NOTCONN);
    }
    if cfg!(feature = "lt") {
        errno::set_errno(errno::Errno(status));
        if status != 0 && status != EUNLOCK {
            return Err(Errno::from_raw_os_error(status));
        }
    }
    Ok(())
}

/// Makes a lock call, and waits for its outcome if it has the flag [`WAIT`].
///
/// The wait is a cancellation point, so the callers must own no value that has a destructor.
pub(crate) unsafe fn lock(
    handle: *mut c_void,
    lksb: *mut c_void,
    name: (*const c_void, c_uint),
    call: Lock,
) -> Result<(), Errno> {
    // SAFETY: the caller follows the requirements of `libdlm.h`.
    let (request, block) = unsafe { prepare_lock(handle, lksb, name, call) }?;
    let waits = call.flags & WAIT != 0;
    // On a shared handle, another process could receive the answer to a canceled call.
    let timeout =
        (waits && !handles::is_shared(handle.addr())).then_some(2 * CANCEL_CHECK_INTERVAL);
    let send = |space: &OpenSpace| {
        space
            .exchange
            .send(space.socket()?, &request, block, timeout)
    };
    // SAFETY: neither this frame nor its callers have a destructor to run.
    unsafe {
        let sequence = repeat(handle, block, send)?;
        repeat(handle, block, |space| {
            space.exchange.result(sequence, timeout)
        })?;
        if !waits || is_adoption(&call) {
            return Ok(());
        }
        repeat(handle, block, |space| {
            wait(space, block, &[EINPROG], Some(CANCEL_CHECK_INTERVAL))
        })
    }
}

/// Repeats a step of a call while it fails with [`STILL_PENDING`].
///
/// Each repetition is a cancellation point, so the callers must own no value that has a destructor.
unsafe fn repeat<T: Copy>(
    handle: *mut c_void,
    block: StatusBlock,
    step: impl Fn(&OpenSpace) -> Result<T, Errno> + Copy,
) -> Result<T, Errno> {
    let attempt = || {
        let _no_cancel = NoCancel::new();
        step(&*handles::find(handle.addr())?)
    };
    loop {
        match attempt() {
            // SAFETY: neither this frame nor its callers have a destructor to run. Inside a
            // callback, the outer call has disabled cancellation.
            Err(STILL_PENDING) => unsafe { pthread_testcancel() },
            outcome => return record_disconnect(block, outcome),
        }
    }
}

/// Stores `ENOTCONN` in the block of a call that fails with that error.
fn record_disconnect<T>(block: StatusBlock, outcome: Result<T, Errno>) -> Result<T, Errno> {
    if matches!(outcome, Err(Errno::NOTCONN)) {
        block.set_status(Errno::NOTCONN.raw_os_error());
    }
    outcome
}

/// Fills in `call` from the program's pointers. Returns the request and its status block.
unsafe fn prepare_lock(
    handle: *mut c_void,
    lksb: *mut c_void,
    (name, len): (*const c_void, c_uint),
    mut call: Lock,
) -> Result<(Request, StatusBlock), Errno> {
    let _no_cancel = NoCancel::new();
    let space = find(handle)?;
    let waits = call.flags & WAIT != 0;
    if lksb.is_null() || (!waits && call.callback.completion == 0) {
        return Err(Errno::INVAL);
    }
    call.flags &= !WAIT;
    if waits {
        // As in the original libdlm, a blocking call does not run the completion callback.
        call.callback.completion = 0;
        space.prepare_to_wait()?;
    }
    call.callback.status = address(lksb);
    // SAFETY: `libdlm.h` requires a status block that stays valid until the lock is released.
    let block = unsafe { StatusBlock::at(call.callback.status) };
    if call.flags & CONVERT != 0 {
        call.lock = block.lock();
    } else {
        // SAFETY: `libdlm.h` requires `name` to point to `len` bytes.
        call.name = unsafe { resource_name(name, len) }?;
    }
    // A blocking callback or another member of a group can release a lock while this process waits.
    if call.transaction == 0 && call.callback.blocking == 0 && !space.is_group {
        call.transaction = handles::process_transaction();
    }
    if call.flags & VALBLK != 0 {
        let value = block.value();
        call.has_value = value.is_some().into();
        call.value = value.unwrap_or_default();
    }
    Ok((Request::Lock(call), block))
}

pub(crate) unsafe fn unlock(
    handle: *mut c_void,
    number: u32,
    flags: u32,
    lksb: *mut c_void,
    argument: *mut c_void,
) -> Result<(), Errno> {
    let _no_cancel = NoCancel::new();
    let space = find(handle)?;
    if number == 0 {
        return Err(Errno::INVAL);
    }
    let waits = flags & WAIT != 0;
    if waits {
        space.prepare_to_wait()?;
    }
    let is_plain = flags & (CANCEL | FORCEUNLOCK) == 0;
    let mut own = Lksb::of(number);
    // A blocking unlock needs a status block. A cancel or forced unlock does not, because it uses
    // the block of the call that it interrupts.
    let lksb = if lksb.is_null() && is_plain && waits {
        (&raw mut own).cast()
    } else {
        lksb
    };
    let status = address(lksb);
    // SAFETY: `libdlm.h` requires null or a block that stays valid until the call completes. The
    // local block is used only if this function waits for the completion.
    let block = unsafe { StatusBlock::at(status) };
    let value = if flags & VALBLK != 0 {
        block.value()
    } else {
        None
    };
    let call = Unlock {
        flags: flags & !WAIT,
        lock: number,
        // The previous call's block may have been freed when that call completed.
        status: if lksb.is_null() && is_plain {
            NO_BLOCK
        } else {
            status
        },
        argument: address(argument),
        has_value: value.is_some().into(),
        value: value.unwrap_or_default(),
    };
    let follows = record_disconnect(block, space.call_for(&Request::Unlock(call), block))?;
    let outcome = if follows == 0 || !waits || lksb.is_null() {
        Ok(())
    } else if flags & CANCEL != 0 {
        wait(&space, block, &[EINPROG], None)
    } else {
        // Also wait through status 0, because an earlier grant may be delivered before the unlock
        // completes.
        wait(&space, block, &[EINPROG, 0], None)
    };
    record_disconnect(block, outcome)
}

/// Builds a lock request from the C arguments.
pub(crate) fn call(
    mode: u32,
    flags: u32,
    completion: *const c_void,
    argument: *mut c_void,
    blocking: *const c_void,
) -> Lock {
    Lock {
        flags,
        mode,
        callback: Callback {
            completion: address(completion),
            argument: address(argument),
            blocking: address(blocking),
            ..Callback::NONE
        },
        ..Lock::default()
    }
}
