//! Detects whether the application's tokio runtime has an I/O driver.
//!
//! Tokio reports a missing driver only by panicking. The check therefore catches that panic, and
//! hides it from the application's panic hook. It runs once for each runtime.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::{panic, thread};

use rm_process::{ProcessLocal, Unpoisoned as _};
use tokio::runtime::{Handle, Id};

/// Number of runtimes whose result is cached.
const CACHED_RUNTIMES: usize = 256;

static CHECKED: ProcessLocal<Mutex<VecDeque<(Id, bool)>>> = ProcessLocal::new(Mutex::default);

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
    let checking = thread::current().id();
    let hook = Arc::new(panic::take_hook());
    let forwarded = Arc::clone(&hook);
    panic::set_hook(Box::new(move |info| {
        if thread::current().id() != checking {
            forwarded(info);
        }
    }));
    let result = panic::catch_unwind(check).unwrap_or(false);
    let current = panic::take_hook();
    if Arc::strong_count(&hook) == 1 {
        // The application has replaced the hook meanwhile.
        panic::set_hook(current);
    } else {
        drop(current);
        let restored = Arc::try_unwrap(hook);
        panic::set_hook(restored.unwrap_or_else(|hook| Box::new(move |info| hook(info))));
    }
    result
}
