//! The `Client` class, and the list of clients for the exit handler.

use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use pyo3::prelude::*;
use pyo3::types::PyTuple;
use rm_core::id::BadName;
use rm_core::session::lease::{LEASE_MAX, LEASE_MIN};
use rm_node::internal::mask_password;
use rm_node::{Address, Client, ConnectError};
use rm_process::Unpoisoned as _;

use crate::arguments::{self, checked};
use crate::connection::LazyClient;
use crate::error::invalid;
use crate::locks::{PyRwLock, PySemaphore};
use crate::operation::{OperationOutput, PyOperation};
use crate::settings::{ConnectSettings, PyTls};

/// How long to wait for the server to acknowledge a disconnect.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(1);

static CLIENTS: Mutex<Vec<Weak<LazyClient>>> = Mutex::new(Vec::new());

/// A client of a lock server, a cluster or the host's agent.
///
/// Each process connects at its first request, so a client can be created before a fork. Threads
/// and asyncio tasks can share one client. Without endpoints, the client uses `RM_ENDPOINTS` or
/// else the host's agent.
#[pyclass(frozen, name = "Client", module = "rmlock")]
pub(crate) struct PyClient(Arc<LazyClient>);

#[pymethods]
impl PyClient {
    #[new]
    #[pyo3(signature = (
        *endpoints, name=None, tls=None, insecure=false, cache=None, lease=None,
        connect_timeout=5.0, reclaim_on_exit=true,
    ))]
    #[expect(clippy::too_many_arguments, reason = "they are keyword arguments")]
    fn new(
        endpoints: &Bound<'_, PyTuple>,
        #[pyo3(from_py_with = checked)] name: Option<String>,
        tls: Option<&Bound<'_, PyTls>>,
        insecure: bool,
        cache: Option<bool>,
        #[pyo3(from_py_with = checked)] lease: Option<f64>,
        #[pyo3(from_py_with = checked)] connect_timeout: f64,
        reclaim_on_exit: bool,
    ) -> PyResult<Self> {
        let endpoints: Vec<String> = checked(endpoints.as_any())?;
        let endpoints: Vec<_> = endpoints.iter().map(|list| mask_password(list)).collect();
        let endpoints = endpoints.iter().flat_map(|list| list.split(','));
        let endpoints: Vec<_> = endpoints.map(|it| it.trim().to_owned()).collect();
        for endpoint in &endpoints {
            endpoint.parse::<Address>().map_err(invalid)?;
        }
        let connect_timeout = arguments::duration("connect_timeout", connect_timeout)?;
        // This lets a blocked thread read its own answer. Python's threads have no tokio runtime.
        let builder = Client::builder().read_on_runtime(true);
        let mut builder = builder.reclaim_on_exit(reclaim_on_exit);
        if let Some(name) = name {
            BadName::check(name.as_bytes()).map_err(|why| invalid(ConnectError::from(why)))?;
            builder = builder.name(name);
        }
        if insecure {
            builder = builder.insecure();
        }
        if let Some(lease) = lease {
            let (given, least, most) = (arguments::duration("lease", lease)?, LEASE_MIN, LEASE_MAX);
            if !(least..=most).contains(&given) {
                return Err(invalid(ConnectError::BadLease { given, least, most }));
            }
            builder = builder.lease(given);
        }
        let client = Arc::new(LazyClient::new(ConnectSettings {
            builder,
            connect_timeout,
            endpoints,
            tls: tls.map(|tls| tls.get().0.clone()),
            cache: cache.or((!reclaim_on_exit).then_some(false)),
        }));
        let mut clients = CLIENTS.lock().unpoisoned();
        clients.retain(|client| client.strong_count() > 0);
        clients.push(Arc::downgrade(&client));
        Ok(Self(client))
    }

    /// Returns the read-write lock called `name`, which has 1 to 255 bytes.
    fn rw_lock(&self, name: &Bound<'_, PyAny>) -> PyResult<PyRwLock> {
        Ok(PyRwLock::new(&self.0, arguments::name(name)?))
    }

    /// Returns the semaphore called `name`. A different number of units is a different semaphore.
    fn semaphore(
        &self,
        name: &Bound<'_, PyAny>,
        #[pyo3(from_py_with = checked)] units: i128,
    ) -> PyResult<PySemaphore> {
        let units = arguments::units(units, u64::MAX)?;
        PySemaphore::new(&self.0, arguments::name(name)?, units)
    }

    /// Returns `True` if this process currently has a session with a server.
    fn is_connected(&self) -> bool {
        self.0
            .connected()
            .is_some_and(|it| it.client.is_connected())
    }

    /// Returns `True` if this process has connected and keeps released locks in its cache.
    fn is_caching(&self) -> bool {
        self.0.connected().is_some_and(|it| it.caches)
    }

    fn __repr__(&self) -> String {
        format!("<rmlock.Client {:?}>", self.0.settings.endpoints())
    }

    fn _connect(&self) -> PyResult<PyOperation> {
        let connection = self.0.connection()?;
        Ok(PyOperation::new(None, async move {
            connection.wait().await?;
            Ok(OperationOutput::Flag(true))
        }))
    }

    fn _close(&self, #[pyo3(from_py_with = checked)] timeout: f64) -> PyResult<PyOperation> {
        let (client, within) = (
            Arc::clone(&self.0),
            arguments::duration("timeout", timeout)?,
        );
        let deadline = Instant::now() + within + DISCONNECT_TIMEOUT;
        let closed = async move { client.close(within).await };
        Ok(PyOperation::flag(Some(deadline), closed))
    }

    fn _prepare_exit(&self) -> PyOperation {
        let client = Arc::clone(&self.0);
        let prepared = async move { client.prepare_exit(DISCONNECT_TIMEOUT).await };
        PyOperation::flag(Some(Instant::now() + DISCONNECT_TIMEOUT), prepared)
    }
}

/// Returns all clients, including those to which only a lock or a guard still refers.
#[pyfunction]
pub(crate) fn clients() -> Vec<PyClient> {
    let clients = CLIENTS.lock().unpoisoned();
    let alive = clients.iter().filter_map(Weak::upgrade);
    alive.map(PyClient).collect()
}
