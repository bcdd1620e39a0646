//! The `Request` class, which is also the context manager.
//!
//! `__exit__` is native, so an exception from a signal handler cannot come between the end of the
//! block and the release.

use std::mem;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use pyo3::prelude::*;
use rm_core::error::LostReason;
use rm_core::runtime::AcquireError;
use rm_node::Client;
use rm_process::Unpoisoned as _;

use crate::arguments;
use crate::connection::ProcessConnection;
use crate::error::{Unavailable, UsageError, not_acquired};
use crate::guard::PyGuard;
use crate::operation::{OperationOutput, PyOperation, until};
use crate::resource::{NamedResource, RequestedAccess};

/// How long a request with a zero timeout waits for a connection.
const TRY_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A request that has not started. Use it in `with` or `async with`, or call `acquire`.
#[pyclass(frozen, name = "Request", module = "rmlock")]
pub(crate) struct PyRequest {
    resource: Arc<NamedResource>,
    access: RequestedAccess,
    timeout: Option<Duration>,
    label: Option<String>,
    block: Mutex<WithBlock>,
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
        access: RequestedAccess,
        timeout: Option<f64>,
        label: Option<String>,
    ) -> PyResult<Self> {
        Ok(Self {
            resource: Arc::clone(resource),
            access,
            timeout: arguments::timeout(timeout)?,
            label,
            block: Mutex::new(WithBlock::Outside),
        })
    }

    fn replace_block(&self, new: WithBlock) -> WithBlock {
        mem::replace(&mut self.block.lock().unpoisoned(), new)
    }
}

#[pymethods]
impl PyRequest {
    /// Returns a guard if the request can take the fast path.
    fn _try_cached(&self) -> Option<PyGuard> {
        if self.label.is_some() {
            return None;
        }
        let (granted, connection) = self.resource.try_cached(self.access)?;
        Some(PyGuard::new(
            Arc::clone(&self.resource),
            granted,
            connection,
        ))
    }

    /// Starts the request. The time needed to connect counts toward the timeout.
    fn _start(&self) -> PyResult<PyOperation> {
        let (resource, label) = (Arc::clone(&self.resource), self.label.clone());
        let (access, timeout) = (self.access, self.timeout);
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
                &connected.client
            } else {
                new_client = connect(&resource, &mut connection, deadline).await?;
                left = time_left();
                &new_client
            };
            let granted = loop {
                let acquired = resource.acquire(&connection, client, access, left, label.clone());
                let error = match acquired.await {
                    Ok(granted) => break granted,
                    Err(error) => error,
                };
                if matches!(error, AcquireError::ShuttingDown) {
                    resource.client.check_open()?;
                }
                left = time_left();
                if left == Some(Duration::ZERO) || !can_request_again(&error) {
                    return Err(not_acquired(&resource.name, &error, client));
                }
            };
            Ok(OperationOutput::Guard(PyGuard::new(
                resource, granted, connection,
            )))
        }))
    }

    /// Starts a `with` statement. If this returns no guard, the caller passes one to `_entered`.
    fn _enter(&self, py: Python<'_>) -> PyResult<Option<Py<PyGuard>>> {
        let guard = self._try_cached().map(|it| Py::new(py, it)).transpose()?;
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

/// Waits for `connection`. With a `deadline`, replaces each attempt that times out before then.
async fn connect(
    resource: &NamedResource,
    connection: &mut Arc<ProcessConnection>,
    deadline: Option<Instant>,
) -> PyResult<Client> {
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
    let (name, endpoints) = (
        &resource.name,
        resource.client.settings.endpoints().join(","),
    );
    Unavailable::new_err(format!(
        "cannot acquire '{name}': no connection to {endpoints} within the timeout; is the server \
         running, and is the address right?"
    ))
}
