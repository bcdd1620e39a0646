//! The native part of a `Client`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join;
use pyo3::prelude::*;
use rm_core::id::{BadName, TypeId};
use rm_core::lease::{LEASE_MAX, LEASE_MIN};
use rm_core::modes::{DeclaredType, ModeDescription, ModeTable};
use rm_core::resource::FIRST_CUSTOM_ID;
use rm_node::internal::mask_password;
use rm_node::{Address, Client, ConnectError};

use crate::arguments::{self, Seconds, Text, checked};
use crate::connection::{DISCONNECT_TIMEOUT, LazyClient};
use crate::error::invalid;
use crate::local::LocalServer;
use crate::locks::{PyPathLock, PyRwLock, PySemaphore, PyTypedLock};
use crate::operation::{OperationOutput, PyOperation};
use crate::roles::{self, subscription};
use crate::settings::{ConnectSettings, PyTls, RemoteSettings, ServerSettings};

/// The ID, the name and the modes of a lock type. A mode has a name and a mask of its conflicts.
type TypeArguments = (u32, String, Vec<(String, u16)>);

/// One connection of a `Client`, which each process opens at its first request.
#[pyclass(frozen, name = "Connector", module = "rmlock._native")]
pub(crate) struct PyConnector(Arc<LazyClient>);

impl PyConnector {
    fn register(recipe: Py<PyAny>, connect_timeout: Duration, server: ServerSettings) -> Self {
        let settings = ConnectSettings {
            connect_timeout,
            server,
        };
        Self(LazyClient::new(settings, recipe))
    }
}

#[pymethods]
impl PyConnector {
    #[new]
    #[expect(clippy::too_many_arguments, reason = "they are keyword arguments")]
    fn new(
        recipe: Py<PyAny>,
        learns_types: bool,
        #[pyo3(from_py_with = checked)] endpoints: Vec<String>,
        #[pyo3(from_py_with = checked)] name: Option<String>,
        tls: Option<&Bound<'_, PyTls>>,
        insecure: bool,
        cache: Option<bool>,
        lease: Option<Seconds>,
        connect_timeout: Seconds,
        reclaim_on_exit: bool,
    ) -> PyResult<Self> {
        let endpoints: Vec<_> = endpoints.iter().map(|list| mask_password(list)).collect();
        let endpoints = endpoints.iter().flat_map(|list| list.split(','));
        let endpoints: Vec<_> = endpoints.map(|it| it.trim().to_owned()).collect();
        for endpoint in &endpoints {
            endpoint.parse::<Address>().map_err(invalid)?;
        }
        let connect_timeout = arguments::duration("connect_timeout", connect_timeout.0)?;
        if let Some(name) = &name {
            BadName::check(name.as_bytes()).map_err(|why| invalid(ConnectError::from(why)))?;
        }
        let lease = lease.map(|Seconds(seconds)| arguments::duration("lease", seconds));
        let lease = lease.transpose()?;
        let (least, most) = (LEASE_MIN, LEASE_MAX);
        if let Some(given) = lease.filter(|given| !(least..=most).contains(given)) {
            return Err(invalid(ConnectError::BadLease { given, least, most }));
        }

        let server = ServerSettings::Remote(Box::new(RemoteSettings {
            name,
            is_insecure: insecure,
            reclaims_on_exit: reclaim_on_exit,
            endpoints,
            tls: tls.map(|tls| tls.get().0.clone()),
            cache: cache.or((!reclaim_on_exit).then_some(false)),
            lease,
            learns_types,
        }));
        Ok(Self::register(recipe, connect_timeout, server))
    }

    /// Creates a connector for locks within this process.
    #[staticmethod]
    fn local(
        recipe: Py<PyAny>,
        #[pyo3(from_py_with = checked)] types: Vec<TypeArguments>,
    ) -> PyResult<Self> {
        let mut declared: Vec<DeclaredType> = Vec::new();
        for (id, name, modes) in types {
            let id = TypeId(id);
            if id < FIRST_CUSTOM_ID || declared.iter().any(|it| it.id() == id) {
                return Err(invalid(format!(
                    "the type {name:?} needs its own ID of at least {}",
                    FIRST_CUSTOM_ID.0
                )));
            }
            let describe = |(name, conflicts)| ModeDescription {
                name,
                is_read_only: false,
                conflicts,
            };
            let table = ModeTable(modes.into_iter().map(describe).collect());
            declared.push(DeclaredType::new(id, &name, &table).map_err(invalid)?);
        }
        let server = ServerSettings::Local(LocalServer::new(declared.into()));
        Ok(Self::register(recipe, Duration::ZERO, server))
    }

    fn rw_lock(&self, name: &Bound<'_, PyAny>) -> PyResult<Py<PyRwLock>> {
        Py::new(name.py(), PyRwLock::new(&self.0, arguments::name(name)?))
    }

    fn path_lock(&self, name: &Bound<'_, PyAny>) -> PyResult<Py<PyPathLock>> {
        Py::new(name.py(), PyPathLock::new(&self.0, arguments::name(name)?)?)
    }

    fn typed_lock(&self, name: &Bound<'_, PyAny>, kind: Text) -> PyResult<Py<PyTypedLock>> {
        let lock = PyTypedLock::new(&self.0, arguments::name(name)?, kind.0);
        Py::new(name.py(), lock)
    }

    fn semaphore(
        &self,
        name: &Bound<'_, PyAny>,
        #[pyo3(from_py_with = checked)] units: i128,
    ) -> PyResult<Py<PySemaphore>> {
        let units = arguments::units(units, u64::MAX)?;
        let semaphore = PySemaphore::new(&self.0, arguments::name(name)?, units)?;
        Py::new(name.py(), semaphore)
    }

    fn campaign(&self, role: Text, label: Text) -> PyResult<PyOperation> {
        roles::campaign(&self.0, role.0, label.0)
    }

    fn join(&self, group: Text, label: Text, shards: usize) -> PyResult<PyOperation> {
        roles::join(&self.0, group.0, label.0, shards)
    }

    fn watch_role(&self, role: Text) -> PyResult<PyOperation> {
        roles::watch_role(&self.0, role.0)
    }

    fn watch_group(&self, group: Text) -> PyResult<PyOperation> {
        roles::watch_group(&self.0, group.0)
    }

    /// Returns `True` if this process currently has a session with a server.
    fn is_connected(&self) -> bool {
        self.0
            .connected()
            .is_some_and(|it| it.backend.remote().is_none_or(Client::is_connected))
    }

    /// Returns `True` if this process has connected and keeps released locks in its cache.
    fn is_caching(&self) -> bool {
        self.0.connected().is_some_and(|it| it.caches)
    }

    fn endpoints(&self) -> Vec<String> {
        self.0.settings.endpoints()
    }

    fn reopen(&self) {
        self.0.reopen();
    }

    fn connect(&self) -> PyResult<PyOperation> {
        let connection = self.0.connection()?;
        Ok(PyOperation::new(None, async move {
            connection.wait().await?;
            Ok(OperationOutput::Flag(true))
        }))
    }

    /// Closes both connectors of a client, which may be the same one.
    fn close(&self, other: &Self, timeout: Seconds) -> PyResult<PyOperation> {
        let within = arguments::duration("timeout", timeout.0)?;
        let (first, second) = (Arc::clone(&self.0), Arc::clone(&other.0));
        let started = Instant::now();
        let mut deadline = started + within;
        if !first.settings.is_local() {
            deadline += DISCONNECT_TIMEOUT;
        }
        Ok(PyOperation::flag(Some(deadline), async move {
            let rejection = RejectOnDrop([&first, &second]);
            first.end_terms(within / 2).await;
            drop(rejection);

            let within = within.saturating_sub(started.elapsed());
            let second = async { Arc::ptr_eq(&first, &second) || second.close(within).await };
            join(first.close(within), second).await == (true, true)
        }))
    }

    fn prepare_exit(&self) -> PyOperation {
        subscription::end_all();
        let client = Arc::clone(&self.0);
        let prepared = async move { client.prepare_exit(DISCONNECT_TIMEOUT).await };
        PyOperation::flag(Some(Instant::now() + DISCONNECT_TIMEOUT), prepared)
    }
}

/// A guard that closes the connectors of a client, even if the wait for its terms is canceled.
struct RejectOnDrop<'a>([&'a LazyClient; 2]);

impl Drop for RejectOnDrop<'_> {
    fn drop(&mut self) {
        self.0.into_iter().for_each(LazyClient::reject_requests);
    }
}

/// Returns all connectors, including those to which only a lock or a guard still refers.
#[pyfunction]
pub(crate) fn connectors() -> Vec<PyConnector> {
    LazyClient::all().into_iter().map(PyConnector).collect()
}
