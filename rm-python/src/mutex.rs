//! The holds of lock objects that keep their guards, such as `client.lock(name)`.
//!
//! `release` and `__exit__` run no Python code, so an exception from a signal handler cannot prevent
//! a release. The holds are in a table, so they outlive their object.

use std::collections::BTreeMap;
use std::sync::Mutex;

use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use rm_process::{Process, ProcessLocal, Unpoisoned as _};

use crate::error::{UsageError, inherited};
use crate::guard::PyGuard;

/// The acquisitions for each key, oldest first.
static TABLE: ProcessLocal<Mutex<BTreeMap<Vec<u8>, Vec<MutexEntry>>>> =
    ProcessLocal::new(Mutex::default);

/// One acquisition. A reentrant acquisition repeats the guard of the first.
struct MutexEntry {
    owner: MutexOwner,
    guards: Vec<Py<PyGuard>>,
}

/// The identifier of a thread or task, and the object that keeps it unique.
struct MutexOwner(
    usize,
    #[expect(dead_code, reason = "it is only kept")] Py<PyAny>,
);

/// A base class. Objects with the same `key` share their holds.
#[pyclass(frozen, subclass, name = "Mutex", module = "rmlock._native")]
pub(crate) struct PyMutex {
    key: Vec<u8>,
    /// Whether an owner can acquire again. Otherwise, any caller can release.
    is_reentrant: bool,
    /// The function that returns the current task, if tasks own the holds instead of threads.
    current_task: Option<Py<PyAny>>,
    /// The process that last acquired through this object.
    process: Mutex<Process>,
}

impl PyMutex {
    fn owner(&self, py: Python<'_>) -> PyResult<MutexOwner> {
        static THREAD: PyOnceLock<Py<PyModule>> = PyOnceLock::new();
        if let Some(current_task) = &self.current_task {
            let task = current_task.call0(py)?;
            return Ok(MutexOwner(task.as_ptr().addr(), task));
        }
        // gevent and eventlet replace this function.
        let module = THREAD.get_or_try_init(py, || py.import("_thread").map(Bound::unbind))?;
        let thread = module.call_method0(py, "get_ident")?;
        Ok(MutexOwner(thread.extract(py)?, thread))
    }

    /// Returns the index of the caller's newest entry, or else the oldest one that it may release.
    /// Several owners have entries only if the older holds were lost.
    fn find(&self, entries: &[MutexEntry], owner: &MutexOwner) -> Option<usize> {
        let own = entries.iter().rposition(|it| it.owner.0 == owner.0);
        own.or((!self.is_reentrant && !entries.is_empty()).then_some(0))
    }

    /// Removes an entry, and returns the guards to release. Returns `None` if there is no entry.
    fn remove(&self, py: Python<'_>) -> PyResult<Option<Vec<Py<PyGuard>>>> {
        let (owner, mut table) = (self.owner(py)?, TABLE.lock().unpoisoned());
        let Some(entries) = table.get_mut(&self.key) else {
            return Ok(None);
        };
        let Some(entry) = self
            .find(entries, &owner)
            .map(|index| entries.remove(index))
        else {
            return Ok(None);
        };
        let is_nested = self.is_reentrant && self.find(entries, &owner).is_some();
        if entries.is_empty() {
            table.remove(&self.key);
        }
        // Dropping a task can run Python code.
        drop(table);
        Ok(Some(if is_nested { Vec::new() } else { entry.guards }))
    }

    /// Releases one acquisition. Returns `false` if it belongs to the parent process.
    fn leave(&self, kind: &Bound<'_, PyAny>) -> PyResult<bool> {
        match self.remove(kind.py())? {
            Some(guards) => {
                let outcomes: Vec<_> = guards.iter().map(|it| it.get().leave_block(kind)).collect();
                outcomes
                    .into_iter()
                    .collect::<PyResult<()>>()
                    .map(|()| true)
            }
            None if !self.process.lock().unpoisoned().is_current() => Ok(false),
            None => Err(UsageError::new_err(
                "cannot release a lock that the caller has not acquired",
            )),
        }
    }
}

#[pymethods]
impl PyMutex {
    #[new]
    fn new(key: Vec<u8>, is_reentrant: bool, current_task: Option<Py<PyAny>>) -> Self {
        let process = Mutex::new(Process::current());
        Self {
            key,
            is_reentrant,
            current_task,
            process,
        }
    }

    /// Records an acquisition by the caller.
    fn _add(&self, py: Python<'_>, guards: Vec<Py<PyGuard>>) -> PyResult<()> {
        let entry = MutexEntry {
            owner: self.owner(py)?,
            guards,
        };
        *self.process.lock().unpoisoned() = Process::current();
        TABLE
            .lock()
            .unpoisoned()
            .entry(self.key.clone())
            .or_default()
            .push(entry);
        Ok(())
    }

    /// Returns a guard of the acquisition that the caller would release.
    fn _guard(&self, py: Python<'_>) -> PyResult<Option<Py<PyGuard>>> {
        let (owner, table) = (self.owner(py)?, TABLE.lock().unpoisoned());
        let entries = table.get(&self.key).map_or(&[][..], Vec::as_slice);
        let guard = self
            .find(entries, &owner)
            .and_then(|index| entries[index].guards.first());
        Ok(guard.map(|it| it.clone_ref(py)))
    }

    /// Returns the number of the caller's acquisitions.
    fn _recursion_count(&self, py: Python<'_>) -> PyResult<usize> {
        let (owner, table) = (self.owner(py)?, TABLE.lock().unpoisoned());
        let entries = table.get(&self.key).into_iter().flatten();
        Ok(entries.filter(|it| it.owner.0 == owner.0).count())
    }

    /// Releases the lock. Raises `Lost` if the lock was lost while it was held.
    fn release(&self, py: Python<'_>) -> PyResult<()> {
        self.leave(py.None().bind(py))?
            .then_some(())
            .ok_or_else(inherited)
    }

    #[pyo3(signature = (kind, _error, _traceback, /))]
    fn __exit__(
        &self,
        kind: &Bound<'_, PyAny>,
        _error: &Bound<'_, PyAny>,
        _traceback: &Bound<'_, PyAny>,
    ) -> PyResult<()> {
        self.leave(kind).map(drop)
    }
}
