//! The holds of lock objects that keep their guards, such as `client.lock(name)`.
//!
//! `release` and `__exit__` run no Python code first, so an exception from a signal handler cannot
//! prevent a release. The holds are in a table, so they outlive their object.
//!
//! A lock object admits one holder at a time, even if that holder has lost the lock. A release does
//! not identify its caller reliably, so with two holders it could free the wrong hold.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use rm_process::{Process, ProcessLocal, Unpoisoned as _};

use crate::connection::LazyClient;
use crate::error::{UsageError, inherited};
use crate::guard::PyGuard;
use crate::locks::PyHandle;

/// The acquisitions for each key, oldest first.
static TABLE: ProcessLocal<Mutex<BTreeMap<MutexKey, Vec<MutexEntry>>>> =
    ProcessLocal::new(Mutex::default);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct MutexKey {
    /// The kind and the name of the lock.
    lock: Vec<u8>,
    /// The token that the copies of a client share.
    client: Vec<u8>,
}

/// One acquisition. A reentrant acquisition repeats the guard of the first.
struct MutexEntry {
    owner: MutexOwner,
    /// The identity of the lock object, which is dead if the object was garbage collected.
    object: Weak<()>,
    guards: Vec<Py<PyGuard>>,
    /// The `TaskHold`, if a task has acquired the reentrant lock of its thread.
    task_hold: Option<Py<PyAny>>,
}

impl MutexEntry {
    /// Returns `true` if the lock object that created this entry has been garbage collected.
    fn is_collected(&self) -> bool {
        self.object.strong_count() == 0
    }
}

/// The identifier of a thread or task, and the object that keeps it unique.
struct MutexOwner(usize, Py<PyAny>);

/// An acquisition through another client, whose lock object was garbage collected.
struct StrandedHold {
    key: MutexKey,
    owner: MutexOwner,
    guard: Py<PyGuard>,
}

/// The way in which a caller ends an acquisition.
#[derive(Clone, Copy)]
enum ReleaseKind {
    Call,
    /// The end of a `with` block, which proves an acquisition through the same object. Another
    /// thread or task ends the block when it finalizes a generator.
    Block,
}

/// A base class. Reentrant objects with the same `key` share their holds. Other objects with the
/// same `key` can release the holds of those that were garbage collected.
#[pyclass(frozen, subclass, name = "Mutex", module = "rmlock._native")]
pub(crate) struct PyMutex {
    key: MutexKey,
    client: Option<Arc<LazyClient>>,
    identity: Arc<()>,
    /// Whether an owner can acquire again. Otherwise, any caller can release.
    is_reentrant: bool,
    /// The function that returns the current task, if tasks own the holds instead of threads.
    current_task: Option<Py<PyAny>>,
    /// The native function that returns weak references to the caller's `TaskHold` objects.
    context_holds: Option<Py<PyAny>>,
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

    /// Returns the owner whose hold the caller may release. That is the caller, unless a task has
    /// ended while it held the lock.
    fn releasing_owner(&self, py: Python<'_>) -> PyResult<MutexOwner> {
        let caller = self.owner(py)?;
        if !self.is_reentrant || self.current_task.is_none() {
            return Ok(caller);
        }

        let holder = self.with_entries(|entries| {
            let own = self.find(entries, &caller);
            let MutexOwner(id, task) = &entries.get(own.or(entries.len().checked_sub(1))?)?.owner;
            Some(MutexOwner(*id, task.clone_ref(py)))
        });
        match holder {
            Some(holder) if self.has_ended(py, &holder)? => Ok(holder),
            _ => Ok(caller),
        }
    }

    /// Returns `true` if `owner` is a task that has ended.
    fn has_ended(&self, py: Python<'_>, owner: &MutexOwner) -> PyResult<bool> {
        if self.current_task.is_none() || owner.1.is_none(py) {
            return Ok(false);
        }
        owner.1.call_method0(py, "done")?.is_truthy(py)
    }

    /// Returns the `TaskHold` objects that the caller has acquired or inherited.
    fn context_holds<'py>(&self, py: Python<'py>) -> PyResult<Vec<Bound<'py, PyAny>>> {
        let Some(context_holds) = &self.context_holds else {
            return Ok(Vec::new());
        };
        let references = context_holds.bind(py).call0()?.try_iter()?;
        references.map(|reference| reference?.call0()).collect()
    }

    /// Calls `read`, which must not run Python code, with the entries of this object's key.
    fn with_entries<R>(&self, read: impl FnOnce(&[MutexEntry]) -> R) -> R {
        let table = TABLE.lock().unpoisoned();
        read(table.get(&self.key).map_or(&[], Vec::as_slice))
    }

    fn has_created(&self, entry: &MutexEntry) -> bool {
        entry.object.as_ptr() == Arc::as_ptr(&self.identity)
    }

    fn shares(&self, entry: &MutexEntry) -> bool {
        self.is_reentrant || self.has_created(entry)
    }

    fn is_owned_by(&self, entry: &MutexEntry, owner: &MutexOwner) -> bool {
        self.shares(entry) && entry.owner.0 == owner.0
    }

    /// Returns the guard of this object's current holder, which may have lost the lock.
    fn holder<'a>(&self, entries: &'a [MutexEntry]) -> Option<&'a Py<PyGuard>> {
        let shared = entries.iter().rev().filter(|entry| self.shares(entry));
        let mut guards = shared.flat_map(|entry| &entry.guards);
        guards.find(|guard| guard.get()._needs_release())
    }

    /// Returns the index of the newest entry of `owner`, or else of one that any caller can end.
    /// Several owners have entries only if the older guards were released directly.
    fn find(&self, entries: &[MutexEntry], owner: &MutexOwner) -> Option<usize> {
        let is_own = |entry| self.is_owned_by(entry, owner);
        let own = entries.iter().rposition(is_own);
        if own.is_some() || self.is_reentrant {
            return own;
        }
        entries.iter().rposition(|entry| self.has_created(entry))
    }

    /// Returns the index of an entry that a caller without a hold may release.
    fn find_foreign(&self, entries: &[MutexEntry], how: ReleaseKind) -> Option<usize> {
        match how {
            ReleaseKind::Block => entries.iter().rposition(|entry| self.has_created(entry)),
            ReleaseKind::Call if self.is_reentrant => None,
            // The oldest is first, so that the release of a lost hold cannot free a newer one.
            ReleaseKind::Call => entries.iter().position(MutexEntry::is_collected),
        }
    }

    /// Removes an entry, and returns the guards to release. Returns `None` if there is no entry.
    fn remove(&self, py: Python<'_>, how: ReleaseKind) -> PyResult<Option<Vec<Py<PyGuard>>>> {
        let context_holds = self.context_holds(py)?;
        let (owner, mut table) = (self.releasing_owner(py)?, TABLE.lock().unpoisoned());
        let Some(entries) = table.get_mut(&self.key) else {
            return Ok(None);
        };

        // The tasks of a thread can leave in any order, and each must remove its own entry.
        let of_task = entries.iter().rposition(|entry| {
            let is_in_context = |hold| context_holds.iter().any(|own| own.is(hold));
            self.is_owned_by(entry, &owner) && entry.task_hold.as_ref().is_some_and(is_in_context)
        });
        let own = of_task.or_else(|| self.find(entries, &owner));
        let Some(index) = own.or_else(|| self.find_foreign(entries, how)) else {
            return Ok(None);
        };

        let entry = entries.remove(index);
        let is_nested = self.is_reentrant && self.find(entries, &entry.owner).is_some();
        if entries.is_empty() {
            table.remove(&self.key);
        }
        // Dropping a task can run Python code.
        drop(table);
        Ok(Some(if is_nested { Vec::new() } else { entry.guards }))
    }

    /// Returns the stranded holds of this lock, oldest first.
    fn stranded_holds(&self, py: Python<'_>) -> Vec<StrandedHold> {
        let table = TABLE.lock().unpoisoned();
        let is_other_client = |key: &MutexKey| key.lock == self.key.lock && *key != self.key;

        let mut holds = Vec::new();
        for (key, entries) in table.iter().filter(|(key, _)| is_other_client(key)) {
            if self.is_reentrant && !entries.iter().all(MutexEntry::is_collected) {
                continue;
            }
            for entry in entries.iter().filter(|entry| entry.is_collected()) {
                holds.extend(entry.guards.first().map(|guard| StrandedHold {
                    key: key.clone(),
                    owner: MutexOwner(entry.owner.0, entry.owner.1.clone_ref(py)),
                    guard: guard.clone_ref(py),
                }));
            }
        }

        holds.sort_by_key(|hold| hold.guard.get().fence());
        holds
    }

    fn may_release(&self, py: Python<'_>, hold: &StrandedHold) -> PyResult<bool> {
        let guard = hold.guard.get();
        let client = self.client.as_deref();
        if !client.is_some_and(|client| guard.has_settings_of(client)) {
            return Ok(false);
        }
        if !self.is_reentrant {
            return Ok(true);
        }

        // A reentrant hold belongs to its client, and not only to its object.
        let is_owner = hold.owner.0 == self.owner(py)?.0 || self.has_ended(py, &hold.owner)?;
        let has_client = guard.client().recipe.call_method0(py, "has_client")?;
        Ok(is_owner && !has_client.is_truthy(py)?)
    }

    /// Like [`remove`](Self::remove), for a hold of an equal client. A notebook cell leaves such a
    /// hold behind when it runs again. This method may run Python code.
    fn remove_stranded(&self, py: Python<'_>) -> PyResult<Option<Vec<Py<PyGuard>>>> {
        for hold in self.stranded_holds(py) {
            if !self.may_release(py, &hold)? {
                continue;
            }

            let mut table = TABLE.lock().unpoisoned();
            let entries = table.remove(&hold.key).unwrap_or_default();
            let (removed, kept): (Vec<_>, Vec<_>) = entries
                .into_iter()
                .partition(|entry| entry.guards.iter().any(|guard| guard.is(&hold.guard)));
            if !kept.is_empty() {
                table.insert(hold.key, kept);
            }
            // Dropping a task can run Python code.
            drop(table);

            if !removed.is_empty() {
                return Ok(Some(vec![hold.guard]));
            }
        }
        Ok(None)
    }

    /// Releases one acquisition. Returns `false` if it belongs to the parent process.
    fn leave(&self, how: ReleaseKind, kind: &Bound<'_, PyAny>) -> PyResult<bool> {
        let has_own = self.is_reentrant
            || self.with_entries(|entries| entries.iter().any(|entry| self.has_created(entry)));
        let mut guards = self.remove(kind.py(), how)?;
        if guards.is_none() && matches!(how, ReleaseKind::Call) {
            guards = self.remove_stranded(kind.py())?;
        }

        let Some(guards) = guards else {
            if !self.process.lock().unpoisoned().is_current() {
                return Ok(false);
            }
            let text = "cannot release a lock that the caller has not acquired";
            return Err(UsageError::new_err(text));
        };

        let stranded = match guards.first() {
            Some(guard) if !has_own => guard.get().acquisition(),
            _ => None,
        };
        let release = |guard: &Py<PyGuard>| guard.get().leave_block(kind);
        let outcomes: Vec<_> = guards.iter().map(release).collect();

        // The warning runs Python code, so it must follow the release.
        if let Some(acquisition) = stranded {
            let log = kind.py().import("rmlock._log")?;
            log.call_method1("released_stranded_hold", acquisition)?;
        }
        outcomes.into_iter().collect::<PyResult<()>>()?;
        Ok(true)
    }
}

#[pymethods]
impl PyMutex {
    #[new]
    fn new(
        py: Python<'_>,
        key: Vec<u8>,
        handle: Option<&Bound<'_, PyHandle>>,
        is_reentrant: bool,
        current_task: Option<Py<PyAny>>,
        context_holds: Option<Py<PyAny>>,
    ) -> PyResult<Self> {
        let client = handle.map(|handle| Arc::clone(&handle.get().0.client));
        let token = match &client {
            Some(client) => client.recipe.getattr(py, "token")?.extract(py)?,
            None => Vec::new(),
        };

        Ok(Self {
            key: MutexKey {
                lock: key,
                client: token,
            },
            client,
            identity: Arc::default(),
            is_reentrant,
            current_task,
            context_holds,
            process: Mutex::new(Process::current()),
        })
    }

    /// Records an acquisition by the caller. If a previous holder has yet to release its lost hold,
    /// this releases `guards` instead, and returns the guard of that holder.
    #[pyo3(signature = (guards, task_hold = None))]
    fn _add(
        &self,
        py: Python<'_>,
        guards: Vec<Py<PyGuard>>,
        task_hold: Option<Py<PyAny>>,
    ) -> PyResult<Option<Py<PyGuard>>> {
        let (owner, mut table) = (self.owner(py)?, TABLE.lock().unpoisoned());
        let entries = table.entry(self.key.clone()).or_default();

        // A reentrant acquisition repeats the holder's guard.
        let is_other = |holder: &&Py<PyGuard>| !guards.iter().any(|guard| guard.is(*holder));
        if let Some(previous) = self.holder(entries).filter(is_other) {
            let previous = previous.clone_ref(py);
            drop(table);
            for guard in &guards {
                guard.get().end();
            }
            return Ok(Some(previous));
        }

        *self.process.lock().unpoisoned() = Process::current();
        entries.push(MutexEntry {
            owner,
            object: Arc::downgrade(&self.identity),
            guards,
            task_hold,
        });
        Ok(None)
    }

    /// Returns a guard of the acquisition that the caller would release.
    fn _guard(&self, py: Python<'_>) -> PyResult<Option<Py<PyGuard>>> {
        let owner = self.releasing_owner(py)?;
        Ok(self.with_entries(|entries| {
            let entry = &entries[self.find(entries, &owner)?];
            Some(entry.guards.first()?.clone_ref(py))
        }))
    }

    /// Returns `True` if any thread or task holds this object, even if it has lost the lock.
    fn _has_holder(&self) -> bool {
        self.with_entries(|entries| self.holder(entries).is_some())
    }

    /// Returns the number of the caller's acquisitions.
    fn _recursion_count(&self, py: Python<'_>) -> PyResult<usize> {
        let owner = self.owner(py)?;
        let is_own = |entry: &&MutexEntry| self.is_owned_by(entry, &owner);
        Ok(self.with_entries(|entries| entries.iter().filter(is_own).count()))
    }

    /// Returns the `TaskHold` of each acquisition, or `None` for one outside a task.
    fn _task_holds(&self, py: Python<'_>) -> Vec<Option<Py<PyAny>>> {
        let task_hold = |entry: &MutexEntry| Some(entry.task_hold.as_ref()?.clone_ref(py));
        self.with_entries(|entries| entries.iter().map(task_hold).collect())
    }

    /// Releases the lock. Raises `Lost` if the lock was lost while it was held.
    fn release(&self, py: Python<'_>) -> PyResult<()> {
        self.leave(ReleaseKind::Call, py.None().bind(py))?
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
        self.leave(ReleaseKind::Block, kind).map(drop)
    }
}
