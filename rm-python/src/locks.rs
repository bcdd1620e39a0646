//! The `RwLock` and `Semaphore` classes, which create requests.

use std::sync::Arc;

use pyo3::prelude::*;
use rm_core::id::{BadName, ResourceKey};

use crate::arguments::{self, checked};
use crate::connection::LazyClient;
use crate::error::invalid;
use crate::request::PyRequest;
use crate::resource::{NamedResource, RequestedAccess};

/// A named lock that admits many readers or one writer, in request order. It is not reentrant.
#[pyclass(frozen, name = "RwLock", module = "rmlock")]
pub(crate) struct PyRwLock(Arc<NamedResource>);

impl PyRwLock {
    pub(crate) fn new(client: &Arc<LazyClient>, name: ResourceKey) -> Self {
        Self(NamedResource::new(client, name))
    }
}

#[pymethods]
impl PyRwLock {
    /// Returns a request for shared access, for use in `with` or `async with`.
    #[pyo3(signature = (*, timeout=None, label=None))]
    fn read(
        &self,
        #[pyo3(from_py_with = checked)] timeout: Option<f64>,
        #[pyo3(from_py_with = checked)] label: Option<String>,
    ) -> PyResult<PyRequest> {
        PyRequest::new(&self.0, RequestedAccess::Read, timeout, label)
    }

    /// Returns a request for exclusive access, for use in `with` or `async with`.
    #[pyo3(signature = (*, timeout=None, label=None))]
    fn write(
        &self,
        #[pyo3(from_py_with = checked)] timeout: Option<f64>,
        #[pyo3(from_py_with = checked)] label: Option<String>,
    ) -> PyResult<PyRequest> {
        PyRequest::new(&self.0, RequestedAccess::Write, timeout, label)
    }

    /// The name of the lock.
    #[getter]
    fn name(&self) -> &[u8] {
        self.0.name.as_bytes()
    }

    fn __repr__(&self) -> String {
        format!("<rmlock.RwLock '{}'>", self.0.name)
    }
}

/// A named counting semaphore that serves requests in order.
#[pyclass(frozen, name = "Semaphore", module = "rmlock")]
pub(crate) struct PySemaphore {
    resource: Arc<NamedResource>,
    /// The total number of units.
    #[pyo3(get)]
    units: u64,
}

impl PySemaphore {
    pub(crate) fn new(client: &Arc<LazyClient>, name: ResourceKey, units: u64) -> PyResult<Self> {
        let suffix = format!("#{units}");
        BadName::check(&[name.as_bytes(), suffix.as_bytes()].concat())
            .map_err(|why| invalid(format!("with its suffix '{suffix}', {why}")))?;
        let resource = NamedResource::new(client, name);
        Ok(Self { resource, units })
    }
}

#[pymethods]
impl PySemaphore {
    /// Returns a request for `units` units, for use in `with` or `async with`.
    #[pyo3(signature = (units=1, *, timeout=None, label=None))]
    fn permit(
        &self,
        #[pyo3(from_py_with = checked)] units: i128,
        #[pyo3(from_py_with = checked)] timeout: Option<f64>,
        #[pyo3(from_py_with = checked)] label: Option<String>,
    ) -> PyResult<PyRequest> {
        let (units, total) = (arguments::units(units, self.units)?, self.units);
        let access = RequestedAccess::Units { units, total };
        PyRequest::new(&self.resource, access, timeout, label)
    }

    /// The name of the semaphore.
    #[getter]
    fn name(&self) -> &[u8] {
        self.resource.name.as_bytes()
    }

    fn __repr__(&self) -> String {
        format!("<rmlock.Semaphore '{}#{}'>", self.resource.name, self.units)
    }
}
