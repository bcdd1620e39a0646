//! The ownership of a role or a shard.

use std::sync::{Arc, Mutex};

use pyo3::prelude::*;
use rm_core::id::ResourceKey;
use rm_core::runtime::Fenced as _;
use rm_node::internal::roles::Task;
use rm_node::roles::{Shard, Term};
use rm_process::{ProcessBound, Unpoisoned as _};
use tokio::sync::watch;

use super::session::RoleSession;
use crate::arguments::{self, Seconds};
use crate::discarded::{self, Kind, OnCollection};
use crate::error::report_misuse;
use crate::exit::on_loss;
use crate::local::LocalSession;
use crate::operation::PyOperation;

pub(super) enum Owned {
    Role(Term),
    Shard(Shard),
}

impl Owned {
    fn term(&self) -> &Term {
        match self {
            Self::Role(term) => term,
            Self::Shard(shard) => shard,
        }
    }
}

/// A term or a shard. Any thread or task can release it.
#[pyclass(frozen, name = "Ownership", module = "rmlock._native")]
pub(crate) struct PyOwnership {
    #[pyo3(get)]
    fence: u64,
    /// The number of a shard.
    #[pyo3(get)]
    index: Option<usize>,
    lock: ResourceKey,
    /// The hold, until it is released.
    hold: ProcessBound<Mutex<Option<Box<TermHold>>>>,
}

struct TermHold {
    /// The task that waits for the revocation. A waiting Python thread therefore has no reference
    /// to the term, which would delay its release.
    _revocation: Task,
    owned: Arc<Owned>,
    /// A channel that is closed by the revocation or the release.
    is_current: watch::Receiver<()>,
    session: RoleSession,
    on_collection: OnCollection,
    /// The token that makes the closing of a local client wait for this hold.
    _counted: Option<watch::Receiver<()>>,
}

impl TermHold {
    fn is_valid(&self) -> bool {
        let is_valid = self.owned.term().is_valid();
        if !is_valid {
            on_loss();
        }
        is_valid
    }
}

impl PyOwnership {
    pub(super) fn new(session: &RoleSession, owned: Owned) -> Self {
        let owned = Arc::new(owned);
        let (current, is_current) = watch::channel(());
        let watched = Arc::clone(&owned);
        let revocation = Task::spawn(session.client(), async move {
            watched.term().revoked().await;
            drop((watched, current));
        });

        Self {
            fence: owned.term().fence(),
            index: match &*owned {
                Owned::Role(_) => None,
                Owned::Shard(shard) => Some(shard.index()),
            },
            lock: owned.term().fencing().1.clone(),
            hold: ProcessBound::new(Mutex::new(Some(Box::new(TermHold {
                _revocation: revocation,
                owned,
                is_current,
                session: session.clone(),
                on_collection: OnCollection::Release,
                _counted: session.backend.local().map(LocalSession::count_guard),
            })))),
        }
    }

    /// Returns `None` if the hold was released or is inherited.
    fn with_hold<R>(&self, read: impl FnOnce(&mut TermHold) -> R) -> Option<R> {
        if ProcessBound::is_inherited(&self.hold) {
            return None;
        }
        self.hold.lock().unpoisoned().as_deref_mut().map(read)
    }

    fn take_hold(&self) -> Option<Box<TermHold>> {
        if ProcessBound::is_inherited(&self.hold) {
            return None;
        }
        self.hold.lock().unpoisoned().take()
    }
}

#[pymethods]
impl PyOwnership {
    fn is_valid(&self) -> bool {
        self.with_hold(|hold| hold.is_valid()).unwrap_or(false)
    }

    fn valid_for(&self) -> f64 {
        match self.with_hold(|hold| hold.owned.term().valid_for()) {
            Some(Some(left)) => left.as_secs_f64(),
            Some(None) => f64::INFINITY,
            None => 0.0,
        }
    }

    fn is_revoked(&self) -> bool {
        let is_revoked =
            |hold: &mut TermHold| !hold.is_valid() || hold.is_current.has_changed().is_err();
        self.with_hold(is_revoked).unwrap_or(true)
    }

    /// Waits for the revocation or the release. The result is `False` after `timeout`.
    fn revoked(&self, timeout: Option<Seconds>) -> PyResult<PyOperation> {
        let deadline = arguments::deadline(timeout)?;
        let is_current = self.with_hold(|hold| hold.is_valid().then(|| hold.is_current.clone()));
        Ok(PyOperation::flag(deadline, async move {
            if let Some(mut is_current) = is_current.flatten() {
                let _closed = is_current.changed().await;
            }
            true
        }))
    }

    /// Makes the hold outlast this object, unless it is released.
    fn hold_until_close(&self) {
        self.with_hold(|hold| hold.on_collection = OnCollection::HoldUntilClose);
    }

    fn release(&self) {
        drop(self.take_hold());
    }
}

impl Drop for PyOwnership {
    fn drop(&mut self) {
        if let Some(hold) = self.take_hold()
            && let OnCollection::HoldUntilClose = hold.on_collection
        {
            discarded::keep(&Arc::clone(&hold.session.owner), Kind::Term, hold);
            report_misuse("unreleased_term", &self.lock);
        }
    }
}
