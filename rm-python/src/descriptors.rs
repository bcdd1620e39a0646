//! Detects that the process has closed the file descriptors of the library's threads.
//!
//! Some programs close every descriptor that they do not know, as a reloading uWSGI master does.
//! Tokio's I/O driver then fails to poll, and panics on a thread of the library. The panic's
//! message is the only sign of this, so a panic hook looks for it.
//!
//! The thread must not unwind. Its destructors would close descriptors whose numbers the
//! application may have reused for its own files. The hook therefore parks the thread forever. The
//! clients no longer work without that thread, so [`check_descriptors`] gives their callers an
//! error that names the cause.

use std::sync::atomic::{AtomicBool, Ordering};
use std::{panic, thread};

use pyo3::PyResult;
use rm_process::ProcessLocal;

use crate::error::UsageError;

const CLOSED_DESCRIPTORS: &str = "this process has closed the file descriptors of rmlock, so its \
    clients no longer work: connect only after closing descriptors, for example in the workers \
    instead of the master";

// Relaxed ordering suffices because the flag guards no data.
static HAS_LOST_DESCRIPTORS: ProcessLocal<AtomicBool> = ProcessLocal::new(AtomicBool::default);

/// Installs the panic hook. It affects no other extension module, because each one has its own copy
/// of the standard library.
pub(crate) fn install_panic_hook() {
    let default = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        let is_own_thread = thread::current()
            .name()
            .is_some_and(|name| name.starts_with("rm-"));
        if !is_own_thread || !panic.to_string().contains("I/O driver") {
            return default(panic);
        }

        if !HAS_LOST_DESCRIPTORS.swap(true, Ordering::Relaxed) {
            tracing::error!("{CLOSED_DESCRIPTORS}");
        }

        // Returning from the hook would start the unwinding.
        loop {
            thread::park();
        }
    }));
}

/// Fails if the process has closed the descriptors of the library's threads.
pub(crate) fn check_descriptors() -> PyResult<()> {
    if HAS_LOST_DESCRIPTORS.load(Ordering::Relaxed) {
        return Err(UsageError::new_err(CLOSED_DESCRIPTORS));
    }
    Ok(())
}
