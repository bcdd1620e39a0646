//! The connection through which a process takes part in one role or group.

use std::sync::Arc;

use pyo3::prelude::*;
use rm_core::id::ResourceKey;
use rm_node::Client;
use rm_node::roles::RoleError;

use crate::backend::Backend;
use crate::connection::{LazyClient, ProcessConnection};
use crate::error::{invalid, role_failure};

/// A role or group of a connected client. The client counts as in use while this value exists.
#[derive(Clone)]
pub(super) struct RoleSession {
    pub(super) name: ResourceKey,
    pub(super) owner: Arc<LazyClient>,
    pub(super) backend: Backend,
    _connection: Arc<ProcessConnection>,
}

impl RoleSession {
    /// Returns a future that waits for the connection of `client`.
    pub(super) fn open(
        client: &Arc<LazyClient>,
        name: &str,
    ) -> PyResult<impl Future<Output = PyResult<Self>> + use<>> {
        let name = ResourceKey::new(name.as_bytes()).map_err(invalid)?;
        let (owner, connection) = (Arc::clone(client), client.connection()?);
        Ok(async move {
            Ok(Self {
                name,
                owner,
                backend: connection.wait().await?.backend,
                _connection: connection,
            })
        })
    }

    pub(super) const fn client(&self) -> &Client {
        self.backend.client()
    }

    /// Awaits a call of the library. Returns `None` if the client is closed.
    pub(super) async fn outcome<T>(
        &self,
        verb: &str,
        call: impl Future<Output = Result<Option<T>, RoleError>>,
    ) -> PyResult<Option<T>> {
        let outcome = self.backend.unless_closed(call).await.unwrap_or(Ok(None));
        outcome.map_err(|error| role_failure(verb, &self.name, error, &self.backend))
    }
}
