//! The native parts of roles and groups, which `rmlock/_roles.py` wraps.

mod membership;
mod ownership;
mod session;
pub(crate) mod subscription;
mod watcher;

use std::sync::Arc;

use pyo3::prelude::*;
use rm_node::internal::roles::{check_label, check_name, check_shard_count};

pub(crate) use self::membership::PyMembership;
use self::ownership::Owned;
pub(crate) use self::ownership::PyOwnership;
use self::session::RoleSession;
pub(crate) use self::watcher::{NumberedState, PyWatcher};
use crate::arguments::{Text, checked};
use crate::connection::LazyClient;
use crate::error::{ConnectFailure, invalid};
use crate::operation::{OperationOutput, PyOperation};

/// Raises `InvalidArgument` unless a role or group accepts these arguments.
#[pyfunction]
pub(crate) fn check_role_arguments(
    name: Text,
    label: Text,
    #[pyo3(from_py_with = checked)] shards: i128,
) -> PyResult<()> {
    let shards = usize::try_from(shards);
    let shards = shards.map_err(|_| invalid("the number of shards must be from 0 to 4096"))?;

    let checked = check_name(&name.0).and(check_label(&label.0));
    checked.and(check_shard_count(shards)).map_err(invalid)
}

pub(crate) fn campaign(
    client: &Arc<LazyClient>,
    role: String,
    label: String,
) -> PyResult<PyOperation> {
    after_connecting(client, role.clone(), move |session| async move {
        let role = session.client().role(role);
        let term = session
            .outcome("campaign for", role.campaign(&label))
            .await?;
        let term = term.ok_or_else(ConnectFailure::closed)?;
        let ownership = PyOwnership::new(&session, Owned::Role(term));
        Ok(OperationOutput::Ownership(Some(ownership)))
    })
}

pub(crate) fn join(
    client: &Arc<LazyClient>,
    group: String,
    label: String,
    shards: usize,
) -> PyResult<PyOperation> {
    after_connecting(client, group.clone(), move |session| async move {
        let member = session.client().group(group).join(&label, shards);
        Ok(OperationOutput::Membership(PyMembership::new(
            session, member,
        )))
    })
}

pub(crate) fn watch_role(client: &Arc<LazyClient>, role: String) -> PyResult<PyOperation> {
    after_connecting(client, role.clone(), move |session| async move {
        let leaders = session.client().role(role).watch();
        Ok(OperationOutput::Watcher(PyWatcher::new(session, leaders)))
    })
}

pub(crate) fn watch_group(client: &Arc<LazyClient>, group: String) -> PyResult<PyOperation> {
    after_connecting(client, group.clone(), move |session| async move {
        let members = session.client().group(group).watch();
        Ok(OperationOutput::Watcher(PyWatcher::new(session, members)))
    })
}

/// Returns an operation that connects, and then runs `start` for the role or group `name`.
fn after_connecting<F: Future<Output = PyResult<OperationOutput>> + Send>(
    client: &Arc<LazyClient>,
    name: String,
    start: impl FnOnce(RoleSession) -> F + Send + 'static,
) -> PyResult<PyOperation> {
    let session = RoleSession::open(client, &name)?;
    Ok(PyOperation::new(None, async move {
        start(session.await?).await
    }))
}
