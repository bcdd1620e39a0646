//! The classes of lock handles, which create requests.

use std::sync::Arc;

use pyo3::prelude::*;
use rm_core::id::{BadName, ResourceKey};
use rm_core::inspect::{EntryKind, ResourceView};
use rm_core::runtime::{AcquireError, ObserveAt};
use rm_node::internal::any_lock::AnyMode;
use rm_rwlock::{LockMode, RwLock};
use rm_types::PathType;

use crate::arguments::{self, Seconds, Text, checked};
use crate::connection::LazyClient;
use crate::error::{invalid, not_acquired};
use crate::operation::{OperationOutput, PyOperation, until};
use crate::request::{PyRequest, WantedAccess};
use crate::resource::{NamedResource, RequestedAccess};

/// The base class of all locks.
#[pyclass(frozen, subclass, weakref, name = "Handle", module = "rmlock._native")]
pub(crate) struct PyHandle(pub(crate) Arc<NamedResource>);

#[pymethods]
impl PyHandle {
    /// The name of the lock.
    #[getter]
    fn name(&self) -> &[u8] {
        self.0.name.as_bytes()
    }

    #[getter]
    fn _recipe(&self) -> &Py<PyAny> {
        &self.0.client.recipe
    }
}

/// Returns a handle whose subclass has the contents that `subclass` returns.
fn handle<T: pyo3::PyClass<BaseType = PyHandle>>(
    client: &Arc<LazyClient>,
    name: ResourceKey,
    subclass: impl FnOnce(Arc<NamedResource>) -> T,
) -> PyClassInitializer<T> {
    let resource = NamedResource::new(client, name);
    PyClassInitializer::from(PyHandle(Arc::clone(&resource))).add_subclass(subclass(resource))
}

/// A named lock that admits many readers or one writer, in request order. It is not reentrant.
#[pyclass(frozen, extends = PyHandle, name = "RwLock", module = "rmlock")]
pub(crate) struct PyRwLock(Arc<NamedResource>);

impl PyRwLock {
    pub(crate) fn new(client: &Arc<LazyClient>, name: ResourceKey) -> PyClassInitializer<Self> {
        handle(client, name, Self)
    }

    fn request(
        &self,
        mode: LockMode,
        timeout: Option<Seconds>,
        label: Option<Text>,
    ) -> PyResult<PyRequest> {
        let access = RequestedAccess::rw_lock(mode);
        PyRequest::new(&self.0, WantedAccess::Known(access), timeout, label)
    }

    /// Returns a future that connects, and then runs `query` on the lock.
    fn observe<Q, F>(
        &self,
        query: Q,
    ) -> PyResult<impl Future<Output = PyResult<OperationOutput>> + use<Q, F>>
    where
        Q: FnOnce(RwLock) -> F,
        F: Future<Output = Result<OperationOutput, AcquireError>>,
    {
        let (resource, connection) = (Arc::clone(&self.0), self.0.client.connection()?);
        Ok(async move {
            let backend = connection.wait().await?.backend;
            let lock = RwLock::new(backend.domain(), resource.name.as_bytes());
            let error = match backend.unless_closed(query(lock)).await {
                Ok(Ok(output)) => return Ok(output),
                Ok(Err(error)) | Err(error) => error,
            };

            if error == AcquireError::ShuttingDown {
                resource.client.check_open()?;
            }
            Err(not_acquired("observe", &resource.name, &error, &backend))
        })
    }
}

/// Returns `true` if `view` lists a holder. Fails if a holder could be missing from the list.
fn has_holder(view: &ResourceView) -> Result<bool, AcquireError> {
    let is_held = view.entries.iter().any(|it| it.kind == EntryKind::Holds);
    if !is_held && !view.lists_all_holders() {
        return Err(AcquireError::Unavailable);
    }
    Ok(is_held)
}

#[pymethods]
impl PyRwLock {
    /// Returns a request for shared access, for use in `with` or `async with`.
    #[pyo3(signature = (*, timeout=None, label=None))]
    fn read(&self, timeout: Option<Seconds>, label: Option<Text>) -> PyResult<PyRequest> {
        self.request(LockMode::Read, timeout, label)
    }

    /// Returns a request for shared access whose guard can be upgraded.
    #[pyo3(signature = (*, timeout=None, label=None))]
    fn upgradable_read(
        &self,
        timeout: Option<Seconds>,
        label: Option<Text>,
    ) -> PyResult<PyRequest> {
        self.request(LockMode::Upgradable, timeout, label)
    }

    /// Returns a request for exclusive access, for use in `with` or `async with`.
    #[pyo3(signature = (*, timeout=None, label=None))]
    fn write(&self, timeout: Option<Seconds>, label: Option<Text>) -> PyResult<PyRequest> {
        self.request(LockMode::Write, timeout, label)
    }

    /// Starts to fetch the credit for a request, if the client is connected and caches.
    fn _prefetch(&self, writes: bool) {
        let mode = if writes {
            LockMode::Write
        } else {
            LockMode::Read
        };
        if let Some(client) = self.0.client.connected()
            && client.caches
            && let Some(resource) =
                RwLock::new(client.backend.domain(), self.0.name.as_bytes()).resource()
        {
            resource.prefetch(mode.ask(resource.capital()));
        }
    }

    /// Finds the writer. If it `waits`, the result differs from the writer with the token `known`,
    /// or is `False` after `timeout`.
    fn _writer(
        &self,
        waits: bool,
        known: Option<u64>,
        timeout: Option<Seconds>,
    ) -> PyResult<PyOperation> {
        let deadline = arguments::deadline(timeout)?;
        let observe = self.observe(move |lock| async move {
            let writer = if waits {
                lock.writer_after(known).await?
            } else {
                lock.writer().await?
            };
            let fields = writer.map(|writer| (writer.label, writer.node, writer.fence));
            Ok(OperationOutput::Writer(fields))
        })?;
        Ok(PyOperation::new(deadline, async move {
            until(deadline, observe)
                .await
                .unwrap_or(Ok(OperationOutput::Flag(false)))
        }))
    }

    /// Asks whether any client holds the lock, in any mode.
    fn _is_held(&self) -> PyResult<PyOperation> {
        let observe = self.observe(|lock| async move {
            let resource = lock.resource().expect("the name was validated");
            let view = resource.observe(ObserveAt::NowWithReaders).await?;
            let is_held = view.as_ref().map_or(Ok(false), has_holder)?;
            Ok(OperationOutput::Flag(is_held))
        })?;
        Ok(PyOperation::new(None, observe))
    }

    fn __repr__(&self) -> String {
        format!("<rmlock.RwLock '{}'>", self.0.name)
    }
}

/// A named counting semaphore that serves requests in order.
#[pyclass(frozen, extends = PyHandle, name = "Semaphore", module = "rmlock")]
pub(crate) struct PySemaphore {
    resource: Arc<NamedResource>,
    /// The total number of units.
    #[pyo3(get)]
    units: u64,
}

impl PySemaphore {
    pub(crate) fn new(
        client: &Arc<LazyClient>,
        name: ResourceKey,
        units: u64,
    ) -> PyResult<PyClassInitializer<Self>> {
        let suffix = format!("#{units}");
        BadName::check(&[name.as_bytes(), suffix.as_bytes()].concat())
            .map_err(|why| invalid(format!("with its suffix '{suffix}', {why}")))?;
        Ok(handle(client, name, |resource| Self { resource, units }))
    }
}

#[pymethods]
impl PySemaphore {
    /// Returns a request for `units` units, for use in `with` or `async with`.
    #[pyo3(signature = (units=1, *, timeout=None, label=None))]
    fn permit(
        &self,
        #[pyo3(from_py_with = checked)] units: i128,
        timeout: Option<Seconds>,
        label: Option<Text>,
    ) -> PyResult<PyRequest> {
        let (units, total) = (arguments::units(units, self.units)?, self.units);
        let access = RequestedAccess::Units { units, total };
        PyRequest::new(&self.resource, WantedAccess::Known(access), timeout, label)
    }

    fn __repr__(&self) -> String {
        format!("<rmlock.Semaphore '{}#{}'>", self.resource.name, self.units)
    }
}

/// A read-write lock on a path and on everything below it.
#[pyclass(frozen, extends = PyHandle, name = "PathLock", module = "rmlock")]
pub(crate) struct PyPathLock(Arc<NamedResource>);

impl PyPathLock {
    pub(crate) fn new(
        client: &Arc<LazyClient>,
        name: ResourceKey,
    ) -> PyResult<PyClassInitializer<Self>> {
        PathType::steps(name.as_bytes(), false).map_err(invalid)?;
        Ok(handle(client, name, Self))
    }

    fn request(
        &self,
        mode: LockMode,
        timeout: Option<Seconds>,
        label: Option<Text>,
    ) -> PyResult<PyRequest> {
        let access = RequestedAccess::Mode(AnyMode::Path(mode));
        PyRequest::new(&self.0, WantedAccess::Known(access), timeout, label)
    }
}

#[pymethods]
impl PyPathLock {
    /// Returns a request for shared access, for use in `with` or `async with`.
    #[pyo3(signature = (*, timeout=None, label=None))]
    fn read(&self, timeout: Option<Seconds>, label: Option<Text>) -> PyResult<PyRequest> {
        self.request(LockMode::Read, timeout, label)
    }

    /// Returns a request for exclusive access, for use in `with` or `async with`.
    #[pyo3(signature = (*, timeout=None, label=None))]
    fn write(&self, timeout: Option<Seconds>, label: Option<Text>) -> PyResult<PyRequest> {
        self.request(LockMode::Write, timeout, label)
    }

    fn __repr__(&self) -> String {
        format!("<rmlock.PathLock '{}'>", self.0.name)
    }
}

/// A lock of a type that the server declares.
#[pyclass(frozen, extends = PyHandle, name = "TypedLock", module = "rmlock")]
pub(crate) struct PyTypedLock {
    resource: Arc<NamedResource>,
    /// The name of the lock's type.
    #[pyo3(get, name = "type")]
    kind: String,
}

impl PyTypedLock {
    pub(crate) fn new(
        client: &Arc<LazyClient>,
        name: ResourceKey,
        kind: String,
    ) -> PyClassInitializer<Self> {
        handle(client, name, |resource| Self { resource, kind })
    }
}

#[pymethods]
impl PyTypedLock {
    /// Returns a request for `mode`, for use in `with` or `async with`.
    #[pyo3(signature = (mode, *, timeout=None, label=None))]
    fn request(
        &self,
        mode: Text,
        timeout: Option<Seconds>,
        label: Option<Text>,
    ) -> PyResult<PyRequest> {
        let wanted = WantedAccess::Named(Arc::new((self.kind.clone(), mode.0)));
        PyRequest::new(&self.resource, wanted, timeout, label)
    }

    fn __repr__(&self) -> String {
        let name = &self.resource.name;
        format!("<rmlock.TypedLock '{name}' of type {:?}>", self.kind)
    }
}
