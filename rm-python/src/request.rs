//! The `Request` class, which is also the context manager.
//!
//! `__exit__` is native, so an exception from a signal handler cannot come between the end of the
//! block and the release.

use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use pyo3::prelude::*;
use rm_core::error::LostReason;
use rm_core::runtime::AcquireError;
use rm_node::internal::any_lock::AnyMode;
use rm_process::Unpoisoned as _;

use crate::arguments::{self, Seconds, Text};
use crate::backend::ConnectedClient;
use crate::connection::ProcessConnection;
use crate::error::{Unavailable, UsageError, invalid, not_acquired, report_misuse};
use crate::guard::PyGuard;
use crate::operation::{OperationOutput, PyOperation, until};
use crate::resource::{NamedResource, RequestedAccess};
use crate::self_waits::{ClaimRegistration, PyCaller, PyClaim};

/// How long a request with a zero timeout waits for a connection.
const TRY_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A request that has not started. Use it in `with` or `async with`, or call `acquire`.
#[pyclass(frozen, name = "Request", module = "rmlock")]
pub(crate) struct PyRequest {
    resource: Arc<NamedResource>,
    wanted: WantedAccess,
    timeout: Option<Duration>,
    label: Option<Arc<str>>,
    block: Mutex<WithBlock>,
    // Relaxed ordering suffices because the flag guards no data.
    was_used: AtomicBool,
}

#[derive(Clone)]
pub(crate) enum WantedAccess {
    Known(RequestedAccess),
    /// The names of a type and of a mode, which only a connected client can resolve.
    Named(Arc<(String, String)>),
}

impl WantedAccess {
    fn resolve(&self, client: &ConnectedClient) -> PyResult<RequestedAccess> {
        match self {
            Self::Known(access) => Ok(*access),
            Self::Named(names) => {
                let mode = AnyMode::named(&client.declared, &names.0, &names.1);
                mode.map(RequestedAccess::Mode).map_err(invalid)
            }
        }
    }
}

/// The state of the `with` statement that uses a request.
enum WithBlock {
    Outside,
    Entering,
    Inside(Py<PyGuard>),
}

impl PyRequest {
    pub(crate) fn new(
        resource: &Arc<NamedResource>,
        wanted: WantedAccess,
        timeout: Option<Seconds>,
        label: Option<Text>,
    ) -> PyResult<Self> {
        Ok(Self {
            resource: Arc::clone(resource),
            wanted,
            timeout: arguments::timeout(timeout)?,
            label: label.map(|Text(label)| label.into()),
            block: Mutex::new(WithBlock::Outside),
            was_used: AtomicBool::new(false),
        })
    }

    fn replace_block(&self, new: WithBlock) -> WithBlock {
        mem::replace(&mut self.block.lock().unpoisoned(), new)
    }
}

#[pymethods]
impl PyRequest {
    /// Returns an equal request, and counts as a use of this one.
    fn _copy(&self) -> Self {
        self.was_used.store(true, Ordering::Relaxed);
        Self {
            resource: Arc::clone(&self.resource),
            wanted: self.wanted.clone(),
            timeout: self.timeout,
            label: self.label.clone(),
            block: Mutex::new(WithBlock::Outside),
            was_used: AtomicBool::new(true),
        }
    }

    #[getter]
    fn _timeout(&self) -> Option<f64> {
        self.timeout.map(|timeout| timeout.as_secs_f64())
    }

    /// Returns a guard if the request can take the fast path.
    fn _try_cached(&self, thread: u64, task: u64) -> Option<PyGuard> {
        self.was_used.store(true, Ordering::Relaxed);
        let (&WantedAccess::Known(access), None) = (&self.wanted, &self.label) else {
            return None;
        };
        let (granted, connection) = self.resource.try_cached(access)?;
        let (resource, label) = (Arc::clone(&self.resource), None);
        let claim = PyClaim {
            resource,
            access,
            label,
        };
        Some(PyGuard::new(
            PyCaller(thread, task),
            claim,
            granted,
            connection,
        ))
    }

    /// Starts the request. The time needed to connect counts toward the timeout.
    fn _start(&self, thread: u64, task: u64) -> PyResult<PyOperation> {
        let (resource, label) = (Arc::clone(&self.resource), self.label.clone());
        let (wanted, timeout, caller) = (self.wanted.clone(), self.timeout, PyCaller(thread, task));
        let mut connection = resource.client.connection()?;
        let started = Instant::now();
        let deadline = timeout.filter(|_| connection.connected().is_none());
        let deadline = deadline.map(|timeout| match timeout {
            Duration::ZERO => started + TRY_CONNECT_TIMEOUT,
            timeout => started + timeout,
        });
        Ok(PyOperation::new(deadline, async move {
            let time_left = || timeout.map(|timeout| timeout.saturating_sub(started.elapsed()));
            let mut left = timeout;
            let new_client;
            let client = if let Some(connected) = connection.connected() {
                connected
            } else {
                new_client = connect(&resource, &mut connection, deadline).await?;
                left = time_left();
                &new_client
            };
            let (access, domain) = (wanted.resolve(client)?, client.backend.domain());
            let claim = PyClaim {
                label,
                ..PyClaim::new(&resource, access)
            };
            let _wait = ClaimRegistration::wait(caller, claim.clone(), None);
            let granted = loop {
                let acquired =
                    resource.acquire(&connection, domain, access, left, claim.label.as_deref());
                let error = match client.backend.unless_closed(acquired).await {
                    Ok(Ok(granted)) => break granted,
                    Ok(Err(error)) | Err(error) => error,
                };
                if matches!(error, AcquireError::ShuttingDown) {
                    resource.client.check_open()?;
                }
                left = time_left();
                if left == Some(Duration::ZERO) || !can_request_again(&error) {
                    let (name, backend) = (&resource.name, &client.backend);
                    return Err(not_acquired("acquire", name, &error, backend));
                }
            };
            let guard = PyGuard::new(caller, claim, granted, connection);
            Ok(OperationOutput::Guard(guard))
        }))
    }

    /// Starts a `with` statement. If this returns no guard, the caller passes one to `_entered`.
    fn _enter(&self, py: Python<'_>, thread: u64, task: u64) -> PyResult<Option<Py<PyGuard>>> {
        let cached = self._try_cached(thread, task);
        let guard = cached.map(|guard| Py::new(py, guard)).transpose()?;
        let mut block = self.block.lock().unpoisoned();
        if !matches!(*block, WithBlock::Outside) {
            if let Some(guard) = &guard {
                guard.get().end();
            }
            return Err(UsageError::new_err(
                "another `with` statement is using this request: create a request for each one",
            ));
        }
        *block = match &guard {
            Some(guard) => WithBlock::Inside(guard.clone_ref(py)),
            None => WithBlock::Entering,
        };
        Ok(guard)
    }

    fn _entered<'py>(&self, guard: Bound<'py, PyGuard>) -> Bound<'py, PyGuard> {
        self.replace_block(WithBlock::Inside(guard.clone().unbind()));
        guard
    }

    /// Releases the lock. Raises `Lost` if it was lost, unless the block raised an exception.
    #[pyo3(signature = (kind, _error, _traceback, /))]
    fn __exit__(
        &self,
        kind: &Bound<'_, PyAny>,
        _error: &Bound<'_, PyAny>,
        _traceback: &Bound<'_, PyAny>,
    ) -> PyResult<()> {
        match self.replace_block(WithBlock::Outside) {
            WithBlock::Inside(guard) => guard.get().leave_block(kind),
            WithBlock::Outside | WithBlock::Entering => Ok(()),
        }
    }

    fn __repr__(&self) -> String {
        format!("<rmlock.Request for '{}'>", self.resource.name)
    }
}

impl Drop for PyRequest {
    /// Reports a request that was never started, as Python reports a coroutine that was never awaited.
    fn drop(&mut self) {
        if !*self.was_used.get_mut() && Python::try_attach(PyErr::occurred) == Some(false) {
            report_misuse("unused_request", &self.resource.name);
        }
    }
}

/// Waits for `connection`. With a `deadline`, replaces each attempt that times out before then.
async fn connect(
    resource: &NamedResource,
    connection: &mut Arc<ProcessConnection>,
    deadline: Option<Instant>,
) -> PyResult<ConnectedClient> {
    let mut last_failure = None;
    loop {
        let outcome = until(deadline, connection.wait()).await;
        resource.client.check_open()?;
        let has_time = deadline.is_some_and(|deadline| Instant::now() < deadline);
        match outcome {
            Some(Err(failure)) if failure.is_temporary && has_time => last_failure = Some(failure),
            Some(outcome) => return Ok(outcome?),
            None => return Err(last_failure.map_or_else(|| not_connected(resource), PyErr::from)),
        }
        *connection = resource.client.retry_connection()?;
    }
}

/// Returns `true` if a grant was lost before the caller received it, and the client is still usable.
const fn can_request_again(error: &AcquireError) -> bool {
    let AcquireError::SessionLost(why) = error else {
        return false;
    };
    !matches!(why, LostReason::Inherited | LostReason::ShutDown)
}

fn not_connected(resource: &NamedResource) -> PyErr {
    let name = &resource.name;
    let endpoints = resource.client.settings.endpoints().join(",");
    Unavailable::new_err(format!(
        "cannot acquire '{name}': no connection to {endpoints} within the timeout; is the server \
         running, and is the address right?"
    ))
}
