//! The queue of warnings that Python has not logged yet.

use std::mem;
use std::sync::Mutex;

use pyo3::prelude::*;
use rm_process::{ProcessLocal, Unpoisoned as _};

/// Maximum number of queued warnings. Further warnings are dropped.
const QUEUED_MAX: usize = 64;

static QUEUED: ProcessLocal<Mutex<Vec<String>>> = ProcessLocal::new(Mutex::default);

/// Queues a warning. Called on a client's thread.
pub(crate) fn push(warning: String) {
    let mut queued = QUEUED.lock().unpoisoned();
    if queued.len() < QUEUED_MAX {
        queued.push(warning);
    }
}

/// Removes and returns the queued warnings.
#[pyfunction]
pub(crate) fn take_warnings() -> Vec<String> {
    mem::take(&mut QUEUED.lock().unpoisoned())
}
