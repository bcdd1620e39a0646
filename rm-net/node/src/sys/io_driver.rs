//! Detects whether the application's tokio runtime has an I/O driver.
//!
//! Tokio reports a missing driver only by panicking. The check therefore catches that panic, and
//! hides it from the application's panic hook. It runs once for each runtime.

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::{panic, ptr, thread};

use rm_process::{ProcessLocal, Unpoisoned as _};
use tokio::runtime::{Handle, Id};

/// Number of runtimes whose result is cached.
const CACHED_RUNTIMES: usize = 256;

static CHECKED: ProcessLocal<Mutex<VecDeque<(Id, bool)>>> = ProcessLocal::new(Mutex::default);

thread_local! {
    static IS_CHECKING: Cell<bool> = const { Cell::new(false) };
}

/// Returns `true` if `runtime` is known to have an I/O driver. Returns `false` if panics abort.
pub(crate) fn has_io_driver(runtime: &Handle) -> bool {
    if !cfg!(panic = "unwind") || thread::panicking() {
        return false;
    }
    let mut checked = CHECKED.lock().unpoisoned();
    if let Some(&(_, result)) = checked.iter().find(|(id, _)| *id == runtime.id()) {
        return result;
    }
    let _context = runtime.enter();
    let result = catch_silently(|| tokio::net::UnixDatagram::unbound().is_ok());
    checked.truncate(CACHED_RUNTIMES - 1);
    checked.push_front((runtime.id(), result));
    result
}

/// Returns the result of `check`, or `false` if it panics. Other threads' panics still reach the hook.
fn catch_silently(check: fn() -> bool) -> bool {
    let hook = Arc::new(panic::take_hook());
    let forwarded = Arc::clone(&hook);
    let filter = Box::new(move |info: &panic::PanicHookInfo<'_>| {
        if !IS_CHECKING.get() {
            forwarded(info);
        }
    });
    let address = &raw const *filter;
    panic::set_hook(filter);
    IS_CHECKING.set(true);
    let result = panic::catch_unwind(check).unwrap_or(false);
    IS_CHECKING.set(false);
    let current = panic::take_hook();
    if Arc::strong_count(&hook) > 1 && ptr::addr_eq(address, &raw const *current) {
        drop(current);
        Arc::into_inner(hook).into_iter().for_each(panic::set_hook);
    } else {
        // The application has replaced or wrapped the hook meanwhile.
        panic::set_hook(current);
    }
    result
}
