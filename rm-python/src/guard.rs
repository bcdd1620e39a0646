//! The `Guard` class. A guard belongs to a process, but not to a thread or a task.

use std::ffi::CString;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use futures_util::future::{Either, select};
use pyo3::exceptions::PyResourceWarning;
use pyo3::prelude::*;
use rm_core::error::LostReason;
use rm_process::{ProcessBound, Unpoisoned as _};
use tokio::sync::watch;

use crate::arguments::{self, checked};
use crate::connection::ProcessConnection;
use crate::error::{Lost, UsageError, inherited, with_refusal};
use crate::operation::PyOperation;
use crate::resource::{GrantedAccess, NamedResource};

/// Calls a method that all of the library's guards have.
macro_rules! call {
    ($granted:expr, $method:ident) => {
        match &$granted {
            GrantedAccess::Read(guard) => guard.$method(),
            GrantedAccess::Write(guard) => guard.$method(),
            GrantedAccess::Units(guard) => guard.$method(),
        }
    };
}

/// A held lock or semaphore permit. Any thread or task can release it.
#[pyclass(frozen, name = "Guard", module = "rmlock")]
pub(crate) struct PyGuard {
    /// The fencing token, which is higher than that of every earlier conflicting holder.
    #[pyo3(get)]
    fence: u64,
    resource: Arc<NamedResource>,
    state: ProcessBound<Mutex<PyGuardState>>,
}

struct PyGuardState {
    /// The hold, until the guard is released.
    hold: Option<PyGuardHold>,
    /// The cause of the loss, if the guard was lost before it was released.
    lost: Option<LostReason>,
}

struct PyGuardHold {
    granted: GrantedAccess,
    connection: Arc<ProcessConnection>,
    /// A channel whose closing ends `wait_lost`. The library's loss signal cannot report the
    /// release, because other readers may share the hold.
    released: Option<watch::Sender<()>>,
}

impl PyGuard {
    pub(crate) fn new(
        resource: Arc<NamedResource>,
        granted: GrantedAccess,
        connection: Arc<ProcessConnection>,
    ) -> Self {
        let fence = call!(granted, fence);
        let hold = Some(PyGuardHold {
            granted,
            connection,
            released: None,
        });
        let state = ProcessBound::new(Mutex::new(PyGuardState { hold, lost: None }));
        Self {
            fence,
            resource,
            state,
        }
    }

    /// Releases the guard at the end of a block, which raised an exception unless `kind` is `None`.
    /// A loss must not replace that exception, which may be a cancellation.
    pub(crate) fn leave_block(&self, kind: &Bound<'_, PyAny>) -> PyResult<()> {
        match self.end() {
            Some(outcome) if kind.is_none() => outcome,
            _ => Ok(()),
        }
    }

    /// Releases the hold. Returns `None` if the guard is inherited or was already released.
    pub(crate) fn end(&self) -> Option<PyResult<()>> {
        let mut state = self.state().ok()?.lock().unpoisoned();
        let hold = state.hold.take()?;
        state.lost = call!(hold.granted, why_lost);
        let name = &self.resource.name;
        Some(state.lost.map_or(Ok(()), |why| {
            let text = format!("'{name}' was lost while it was held: {why}");
            Err(Lost::new_err(match hold.connection.connected() {
                Some(connected) => with_refusal(text, &connected.client),
                None => text,
            }))
        }))
    }

    fn state(&self) -> PyResult<&Mutex<PyGuardState>> {
        if ProcessBound::is_inherited(&self.state) {
            return Err(inherited());
        }
        Ok(&self.state)
    }

    fn with_hold<R>(&self, read: impl FnOnce(&PyGuardHold) -> R) -> PyResult<R> {
        let state = self.state()?.lock().unpoisoned();
        state.hold.as_ref().map(read).ok_or_else(|| self.released())
    }

    fn released(&self) -> PyErr {
        let name = &self.resource.name;
        UsageError::new_err(format!("the guard for '{name}' was already released"))
    }
}

#[pymethods]
impl PyGuard {
    /// Releases the lock without waiting.
    ///
    /// Raises `Lost` if the lock was lost while it was held, and `UsageError` on a second call.
    fn release(&self) -> PyResult<()> {
        self.state()?;
        self.end().unwrap_or_else(|| Err(self.released()))
    }

    /// Returns `True` if the lock is still held. An invalid guard never becomes valid again.
    fn is_valid(&self) -> bool {
        self.with_hold(|hold| call!(hold.granted, is_valid))
            .unwrap_or(false)
    }

    /// Returns the number of seconds for which the guard stays valid if the lease is not renewed.
    fn valid_for(&self) -> f64 {
        let left = self.with_hold(|hold| call!(hold.granted, valid_for));
        left.map_or(0.0, |left| {
            left.map_or(f64::INFINITY, |it| it.as_secs_f64())
        })
    }

    /// Returns another guard for this read lock immediately, even if a writer is waiting.
    fn read_again(&self) -> PyResult<Self> {
        self.with_hold(|hold| {
            let GrantedAccess::Read(guard) = &hold.granted else {
                return Err(UsageError::new_err(
                    "read_again needs the guard of a read lock",
                ));
            };
            let granted = GrantedAccess::Read(guard.read_recursive());
            let connection = Arc::clone(&hold.connection);
            Ok(Self::new(Arc::clone(&self.resource), granted, connection))
        })?
    }

    fn __enter__(this: Bound<'_, Self>) -> PyResult<Bound<'_, Self>> {
        this.get().with_hold(|_| ())?;
        Ok(this)
    }

    #[pyo3(signature = (kind, _error, _traceback, /))]
    fn __exit__(
        &self,
        kind: &Bound<'_, PyAny>,
        _error: &Bound<'_, PyAny>,
        _traceback: &Bound<'_, PyAny>,
    ) -> PyResult<()> {
        self.leave_block(kind)
    }

    fn __repr__(&self) -> String {
        let state = if self.is_valid() { "held" } else { "not held" };
        let (name, fence) = (&self.resource.name, self.fence);
        format!("<rmlock.Guard for '{name}', {state}, fence={fence}>")
    }

    fn _lost(&self, #[pyo3(from_py_with = checked)] timeout: Option<f64>) -> PyResult<PyOperation> {
        let deadline = arguments::timeout(timeout)?.map(|timeout| Instant::now() + timeout);
        let mut state = self.state()?.lock().unpoisoned();
        let Some(hold) = &mut state.hold else {
            return Ok(PyOperation::flag(
                None,
                std::future::ready(state.lost.is_some()),
            ));
        };
        let signal = call!(hold.granted, loss_signal);
        let mut released = hold.released.get_or_insert_default().subscribe();
        Ok(PyOperation::flag(deadline, async move {
            let released = pin!(released.changed());
            matches!(select(signal, released).await, Either::Left((Some(_), _)))
        }))
    }
}

impl Drop for PyGuard {
    /// Releases a guard that is collected while it holds the lock, and warns as a file object does.
    fn drop(&mut self) {
        if self.state.get_mut().unpoisoned().hold.is_none() || self.end().is_none() {
            return;
        }
        let name = &self.resource.name;
        let text = format!("the guard for '{name}' was garbage collected, which released the lock");
        let text = CString::new(text).unwrap_or_default();
        Python::try_attach(|py| {
            // A destructor has to preserve the exception that is propagating.
            let propagating = PyErr::take(py);
            if let Err(error) = PyErr::warn(py, &py.get_type::<PyResourceWarning>(), &text, 1) {
                error.write_unraisable(py, None);
            }
            if let Some(error) = propagating {
                error.restore(py);
            }
        });
    }
}
