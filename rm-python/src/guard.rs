//! The `Guard` class. A guard belongs to a process, but not to a thread or a task.

use std::future::poll_fn;
use std::mem;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Instant;

use futures_util::future::{Either, select};
use pyo3::prelude::*;
use rm_core::error::LostReason;
use rm_process::{ProcessBound, Unpoisoned as _};
use rm_rwlock::LockMode;
use tokio::sync::watch;

use crate::arguments::{self, optional_seconds};
use crate::backend::Backend;
use crate::connection::ProcessConnection;
use crate::error::{UsageError, inherited, lost, not_acquired, report_misuse};
use crate::exit::on_loss;
use crate::granted::GrantedAccess;
use crate::local::LocalSession;
use crate::operation::{OperationOutput, PyOperation};
use crate::resource::{NamedResource, RequestedAccess};
use crate::self_waits::{ClaimRegistration, PyCaller, PyClaim};

/// A held lock or semaphore permit. Any thread or task can release it.
#[pyclass(frozen, weakref, name = "Guard", module = "rmlock")]
pub(crate) struct PyGuard {
    /// The token stays readable in a forked child. Relaxed ordering suffices because it guards no data.
    fence: AtomicU64,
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
    registration: ClaimRegistration,
    /// A channel whose closing ends `wait_lost` and `upgrade`. The library's loss signal cannot report the
    /// release, because other readers may share the hold.
    released: Option<watch::Sender<()>>,
    /// Whether a request has logged that it waits for the release of this lost hold.
    was_reported: bool,
    /// The token that makes the closing of a local client wait for this hold.
    _counted: Option<watch::Receiver<()>>,
}

impl PyGuardHold {
    fn why_lost(&self) -> Option<LostReason> {
        self.granted.guard().why_lost().inspect(|_| on_loss())
    }

    fn backend(&self) -> &Backend {
        &self
            .connection
            .connected()
            .expect("the hold was granted through this connection")
            .backend
    }
}

/// An upgrade that is withdrawn when it is dropped.
struct PendingUpgrade(Py<PyGuard>);

impl Drop for PendingUpgrade {
    fn drop(&mut self) {
        let _ = self.0.get().with_hold(|hold| hold.granted.cancel_upgrade());
    }
}

impl PyGuard {
    pub(crate) fn new(
        caller: PyCaller,
        claim: PyClaim,
        granted: GrantedAccess,
        connection: Arc<ProcessConnection>,
    ) -> Self {
        let (fence, resource) = (granted.guard().fence().into(), Arc::clone(&claim.resource));
        let local = connection
            .connected()
            .and_then(|client| client.backend.local());
        let counted = local.map(LocalSession::count_guard);
        let hold = Some(PyGuardHold {
            granted,
            connection,
            registration: ClaimRegistration::hold(caller, claim),
            released: None,
            was_reported: false,
            _counted: counted,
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
        state.lost = hold.why_lost();
        Some(state.lost.map_or(Ok(()), |why| Err(self.loss(&hold, why))))
    }

    fn loss(&self, hold: &PyGuardHold, why: LostReason) -> PyErr {
        let note = hold.granted.guard().release_reason();
        lost(
            (&self.resource.name, self.fence()),
            why,
            note,
            hold.backend(),
        )
    }

    fn on_conversion(&self, hold: &PyGuardHold, mode: LockMode) {
        self.fence
            .store(hold.granted.guard().fence(), Ordering::Relaxed);
        hold.registration.convert(mode);
    }

    fn poll_upgrade(&self, cx: &mut Context<'_>) -> Poll<PyResult<()>> {
        self.with_hold(|hold| {
            let outcome = std::task::ready!(hold.granted.poll_upgrade(cx));
            Poll::Ready(match (outcome, hold.why_lost()) {
                (Ok(()), _) => {
                    self.on_conversion(hold, LockMode::Write);
                    Ok(())
                }
                (Err(_), Some(why)) => Err(self.loss(hold, why)),
                (Err(error), None) => Err(not_acquired(
                    "upgrade",
                    &self.resource.name,
                    &error,
                    hold.backend(),
                )),
            })
        })?
    }

    fn state(&self) -> PyResult<&Mutex<PyGuardState>> {
        if ProcessBound::is_inherited(&self.state) {
            return Err(inherited());
        }
        Ok(&self.state)
    }

    fn with_hold<R>(&self, f: impl FnOnce(&mut PyGuardHold) -> R) -> PyResult<R> {
        let mut state = self.state()?.lock().unpoisoned();
        state.hold.as_mut().map(f).ok_or_else(|| self.released())
    }

    fn released(&self) -> PyErr {
        let name = &self.resource.name;
        UsageError::new_err(format!("the guard for '{name}' was already released"))
    }
}

#[pymethods]
impl PyGuard {
    /// The fencing token, which is higher than that of every earlier conflicting holder.
    #[getter]
    fn fence(&self) -> u64 {
        self.fence.load(Ordering::Relaxed)
    }

    /// Raises `Lost` if the lock was lost, and keeps the guard.
    fn check(&self) -> PyResult<()> {
        self.with_hold(|hold| match hold.why_lost() {
            Some(why) => Err(self.loss(hold, why)),
            None => Ok(()),
        })?
    }

    /// Turns a write or upgradable guard into a read guard. No writer can intervene.
    fn downgrade(&self) -> PyResult<()> {
        self.with_hold(|hold| {
            if !hold.granted.downgrade() {
                return Err(UsageError::new_err(
                    "downgrade needs a write or upgradable guard of an RwLock",
                ));
            }
            self.on_conversion(hold, LockMode::Read);
            Ok(())
        })?
    }

    fn _upgrade(
        this: Py<Self>,
        thread: u64,
        task: u64,
        #[pyo3(from_py_with = optional_seconds)] timeout: Option<f64>,
    ) -> PyResult<PyOperation> {
        let (timeout, guard) = (arguments::timeout(timeout)?, this.get());
        let claim = PyClaim {
            resource: Arc::clone(&guard.resource),
            access: RequestedAccess::rw_lock(LockMode::Write),
            label: None,
        };
        let started = guard.with_hold(|hold| {
            hold.granted.start_upgrade(timeout).then(|| {
                let wait = ClaimRegistration::wait(
                    PyCaller(thread, task),
                    claim,
                    Some(&hold.registration),
                );
                let released = hold.released.get_or_insert_default().subscribe();
                (wait, released, hold.backend().clone())
            })
        })?;
        let text = "upgrade needs the guard of lock.upgradable_read(), because two upgrading readers would deadlock";
        let (wait, mut released, backend) = started.ok_or_else(|| UsageError::new_err(text))?;
        let upgrade = PendingUpgrade(this);
        Ok(PyOperation::new(None, async move {
            let (_wait, guard) = (wait, upgrade.0.get());
            let (upgraded, released) = (
                poll_fn(|cx| guard.poll_upgrade(cx)),
                pin!(released.changed()),
            );
            match backend.unless_closed(select(upgraded, released)).await {
                Ok(Either::Left((outcome, _))) => outcome.map(|()| OperationOutput::Flag(true)),
                Ok(Either::Right(_)) => Err(guard.released()),
                Err(error) => Err(not_acquired(
                    "upgrade",
                    &guard.resource.name,
                    &error,
                    &backend,
                )),
            }
        }))
    }

    /// Releases the lock without waiting.
    ///
    /// Raises `Lost` if the lock was lost while it was held, and `UsageError` on a second call.
    fn release(&self) -> PyResult<()> {
        self.state()?;
        self.end().unwrap_or_else(|| Err(self.released()))
    }

    /// Returns `True` if the lock is still held. An invalid guard never becomes valid again.
    fn is_valid(&self) -> bool {
        self.with_hold(|hold| hold.why_lost().is_none())
            .unwrap_or(false)
    }

    /// Returns the number of seconds for which the guard stays valid if the lease is not renewed.
    fn valid_for(&self) -> f64 {
        let left = self.with_hold(|hold| hold.granted.guard().valid_for());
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
            let claim = PyClaim {
                resource: Arc::clone(&self.resource),
                access: RequestedAccess::rw_lock(LockMode::Read),
                label: None,
            };
            Ok(Self::new(
                hold.registration.caller(),
                claim,
                granted,
                connection,
            ))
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
        let (name, fence) = (&self.resource.name, self.fence());
        format!("<rmlock.Guard for '{name}', {state}, fence={fence}>")
    }

    fn _lost(
        &self,
        #[pyo3(from_py_with = optional_seconds)] timeout: Option<f64>,
    ) -> PyResult<PyOperation> {
        let deadline = arguments::timeout(timeout)?.map(|timeout| Instant::now() + timeout);
        let mut state = self.state()?.lock().unpoisoned();
        let Some(hold) = &mut state.hold else {
            return Ok(PyOperation::flag(
                None,
                std::future::ready(state.lost.is_some()),
            ));
        };
        let signal = hold.granted.guard().loss_signal();
        let mut released = hold.released.get_or_insert_default().subscribe();
        Ok(PyOperation::flag(deadline, async move {
            let released = pin!(released.changed());
            let is_lost = matches!(select(signal, released).await, Either::Left((Some(_), _)));
            if is_lost {
                on_loss();
            }
            is_lost
        }))
    }

    /// Returns `True` if this process has yet to release the guard, even if the lock was lost.
    pub(crate) fn _needs_release(&self) -> bool {
        self.with_hold(|_| ()).is_ok()
    }

    /// Waits for the release of a lost guard that blocks its lock object. The result is `False`
    /// after `timeout`.
    fn _released(
        &self,
        #[pyo3(from_py_with = optional_seconds)] timeout: Option<f64>,
    ) -> PyResult<PyOperation> {
        let deadline = arguments::timeout(timeout)?.map(|timeout| Instant::now() + timeout);
        let released = self.with_hold(|hold| {
            if !mem::replace(&mut hold.was_reported, true) {
                tracing::warn!(
                    "'{}' was lost, and cannot be acquired through the same lock object until the \
                     previous holder calls release()",
                    self.resource.name
                );
            }
            hold.released.get_or_insert_default().subscribe()
        });

        let released = released.ok();
        Ok(PyOperation::flag(deadline, async move {
            if let Some(mut released) = released {
                let _ = released.changed().await;
            }
            true
        }))
    }
}

impl Drop for PyGuard {
    /// Releases a guard that is collected while it holds the lock, and reports it.
    fn drop(&mut self) {
        if self.state.get_mut().unpoisoned().hold.is_some() && self.end().is_some() {
            report_misuse("dropped_guard", &self.resource.name);
        }
    }
}
