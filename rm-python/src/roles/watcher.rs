//! The watch of a role's leader or of a group's members.

use std::sync::{Arc, Mutex};

use futures_util::stream::{StreamExt as _, try_unfold};
use pyo3::prelude::*;
use rm_node::roles::{Observed, Peer, Watch};
use rm_process::{ProcessBound, Unpoisoned as _};

use super::session::RoleSession;
use super::subscription::Subscription;
use crate::error::inherited;
use crate::operation::{OperationOutput, PyOperation};

/// The label and the token of each peer, or `None` if the state is unknown.
type State = Option<Vec<(String, u64)>>;

/// A state, after its position in the sequence of states. The first position is 1.
pub(crate) type NumberedState = (u64, State);

/// A watch, which ends when it is closed or collected.
#[pyclass(frozen, name = "Watcher", module = "rmlock._native")]
pub(crate) struct PyWatcher(ProcessBound<Arc<WatcherState>>);

struct WatcherState {
    states: Arc<Subscription<State>>,
    /// The latest state, which an exception may have kept from the caller.
    latest: Mutex<NumberedState>,
}

impl PyWatcher {
    pub(super) fn new<T>(session: RoleSession, watch: Watch<T>) -> Self
    where
        T: IntoIterator<Item = Peer> + Clone + PartialEq + Send + Sync + 'static,
    {
        let states = try_unfold((watch, session), |(mut watch, session)| async move {
            let observed = session.outcome("watch", watch.next()).await?;
            Ok(observed.map(|observed| (state_of(observed), (watch, session))))
        });

        Self(ProcessBound::new(Arc::new(WatcherState {
            states: Subscription::new(states.boxed()),
            latest: Mutex::default(),
        })))
    }
}

fn state_of(observed: Observed<impl IntoIterator<Item = Peer>>) -> State {
    match observed {
        Observed::Known(peers) => Some(Vec::from_iter(
            peers.into_iter().map(|peer| (peer.label, peer.fence)),
        )),
        Observed::Unknown => None,
    }
}

impl WatcherState {
    async fn after(&self, seen: u64) -> PyResult<Option<NumberedState>> {
        let latest = self.latest.lock().unpoisoned().clone();
        if latest.0 > seen {
            return Ok(Some(latest));
        }

        let state = self.states.next().await?;
        let mut latest = self.latest.lock().unpoisoned();
        Ok(state.map(|state| {
            *latest = (latest.0 + 1, state);
            latest.clone()
        }))
    }
}

#[pymethods]
impl PyWatcher {
    /// Waits for a state whose position exceeds `seen`. The result is `None` if the watch has ended.
    fn next(&self, seen: u64) -> PyResult<PyOperation> {
        if ProcessBound::is_inherited(&self.0) {
            return Err(inherited());
        }
        let watcher = Arc::clone(&self.0);
        Ok(PyOperation::new(None, async move {
            watcher.after(seen).await.map(OperationOutput::State)
        }))
    }

    fn close(&self) {
        if !ProcessBound::is_inherited(&self.0) {
            self.0.states.close();
        }
    }
}
