//! The disconnect of a process that must stop its work immediately, or whose interpreter has ended.
//!
//! This is the only native code that waits. It keeps the GIL, so that no other thread, green thread
//! or signal handler runs Python code. It never waits for a guard, and frees a held lock only after
//! the interpreter has ended.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use pyo3::prelude::*;
use rm_process::ProcessLocal;

use crate::connection::{DISCONNECT_TIMEOUT, LazyClient, ProcessConnection};
use crate::descriptors::check_descriptors;
use crate::roles::subscription;
use crate::self_waits::has_guards;

/// How long to wait for the server if native code, which needs no GIL, may be using a lock.
const URGENT_TIMEOUT: Duration = Duration::from_millis(100);

/// Relaxed ordering suffices because the flag guards no data.
static HAS_SEEN_LOSS: ProcessLocal<AtomicBool> = ProcessLocal::new(AtomicBool::default);

/// Records that the application has learned of a lost lock.
pub(crate) fn on_loss() {
    HAS_SEEN_LOSS.store(true, Ordering::Relaxed);
}

/// Returns `True` if the application has learned of a lost lock in this process.
#[pyfunction]
pub(crate) fn has_seen_loss() -> bool {
    HAS_SEEN_LOSS.load(Ordering::Relaxed)
}

/// Disconnects the idle clients, and returns the idle credit of the others.
#[pyfunction]
pub(crate) fn disconnect_now() {
    let timeout = if has_guards() || has_seen_loss() {
        URGENT_TIMEOUT
    } else {
        DISCONNECT_TIMEOUT
    };

    subscription::end_all();
    let clients = LazyClient::all();
    let disconnects = clients
        .iter()
        .map(|client| client.prepare_immediate_exit(timeout));
    block_until(Instant::now() + timeout, join_all(disconnects));
}

/// Disconnects, and then calls `exit(status)`. Returning to Python in between would resume the
/// other threads.
#[pyfunction]
pub(crate) fn disconnect_and_exit(
    exit: &Bound<'_, PyAny>,
    status: &Bound<'_, PyAny>,
) -> PyResult<()> {
    // Not even a panic may keep the process alive.
    let _ = std::panic::catch_unwind(disconnect_now);
    exit.call1((status,)).map(drop)
}

/// Arranges to free the remaining locks when the interpreter has ended. Until then, destructors
/// and buffered files may still write under those locks.
///
/// An exit handler of the C library would not run after Ctrl-C, when Python ends by a signal.
#[pyfunction]
#[expect(unsafe_code, reason = "`Py_AtExit` is a C function")]
pub(crate) fn release_after_finalization() {
    if check_descriptors().is_ok() {
        // SAFETY: The caller is attached to the interpreter. The handler uses no Python object, and
        // cannot unwind. If the registration fails, the locks end with their lease.
        unsafe { pyo3::ffi::Py_AtExit(Some(on_finalized)) };
    }
}

extern "C" fn on_finalized() {
    // A panic must not turn the exit into an abort.
    let _ = std::panic::catch_unwind(|| {
        let timeout = if has_seen_loss() {
            URGENT_TIMEOUT
        } else {
            DISCONNECT_TIMEOUT
        };

        let connections = ProcessConnection::reclaimable();
        let clients = connections
            .iter()
            .filter_map(|connection| connection.connected());
        let disconnects = clients.map(|client| client.backend.close());
        block_until(Instant::now() + timeout, join_all(disconnects));
    });
}

/// Polls `future` at least once, and then until it finishes or `deadline` passes.
fn block_until(deadline: Instant, future: impl Future) {
    let waker = Waker::from(Arc::new(ThreadWaker(thread::current())));
    let (mut cx, mut future) = (Context::from_waker(&waker), pin!(future));

    while future.as_mut().poll(&mut cx).is_pending() && Instant::now() < deadline {
        thread::park_timeout(deadline.saturating_duration_since(Instant::now()));
    }
}

struct ThreadWaker(Thread);

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
