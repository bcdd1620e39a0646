//! The state of a node that operators see, and their order to drain it.
//!
//! Nothing is decided by it but when the node is to go, and that by whoever runs it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use rm_core::inspect::CoordinatorView;
use rm_process::Unpoisoned as _;
use tokio::sync::watch;

use crate::data_dir::DataDirMonitor;

/// The entry of a status that is 1 if the server keeps objects.
pub const KEEPS_OBJECTS: &str = "keeps_objects";
/// The entry of a status that is 1 while the server's objects are suspended.
pub const OBJECTS_SUSPENDED: &str = "objects_suspended";

/// The facts that only the node knows, its counters, and the order that was given. All parts of a node share them.
#[derive(Debug, Default)]
pub(crate) struct OperatorState {
    /// How a member stands with its coordinator; `None`: it has none.
    coordinator: Mutex<Option<CoordinatorView>>,
    /// How many views were adopted since the start.
    views: AtomicU64,
    /// How often a lease of what is borrowed was in jeopardy.
    jeopardies: AtomicU64,
    /// How often a debtor was silent for a whole lease while it had something.
    leases_lost: AtomicU64,
    /// How many loans were taken back by order.
    forced_releases: AtomicU64,
    /// In what time the node is to hand over and go.
    drain: watch::Sender<Option<Duration>>,
    pub(crate) data_dir: OnceLock<DataDirMonitor>,
    keeps_objects: AtomicBool,
    objects_suspended: AtomicBool,
}

impl OperatorState {
    /// The state of the connection with its coordinator; `None`: it has none.
    pub(crate) fn coordinator(&self) -> Option<CoordinatorView> {
        let view = self.coordinator.lock();
        view.unpoisoned().clone()
    }

    /// Something about the coordinator has changed.
    #[cfg(feature = "etcd")]
    pub(crate) fn set_coordinator(&self, view: CoordinatorView) {
        let mut present = self.coordinator.lock().unpoisoned();
        *present = Some(view);
    }

    pub(crate) fn count_view(&self) {
        // Relaxed: a count for people.
        self.views.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_jeopardy(&self) {
        // Relaxed: a count for people.
        self.jeopardies.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_lease_lost(&self) {
        // Relaxed: a count for people.
        self.leases_lost.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_forced_releases(&self, loans: usize) {
        // Relaxed: a count for people.
        self.forced_releases
            .fetch_add(loans as u64, Ordering::Relaxed);
    }

    /// The number of times that a lease of what is borrowed was in jeopardy.
    #[cfg(feature = "metrics")]
    pub(crate) fn jeopardies(&self) -> u64 {
        // Relaxed: a count for people.
        self.jeopardies.load(Ordering::Relaxed)
    }

    /// Records that the node keeps objects, and whether they are suspended.
    #[cfg(feature = "objects")]
    pub(crate) fn set_objects(&self, are_suspended: bool) {
        // Relaxed: both flags are only reported.
        self.keeps_objects.store(true, Ordering::Relaxed);
        self.objects_suspended
            .store(are_suspended, Ordering::Relaxed);
    }

    /// The counters, by name.
    pub(crate) fn counters(&self) -> [(String, u64); 6] {
        // Relaxed: counts for people.
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let flag = |flag: &AtomicBool| u64::from(flag.load(Ordering::Relaxed));
        [
            (KEEPS_OBJECTS.into(), flag(&self.keeps_objects)),
            (OBJECTS_SUSPENDED.into(), flag(&self.objects_suspended)),
            ("views_adopted".into(), read(&self.views)),
            ("jeopardies".into(), read(&self.jeopardies)),
            ("leases_lost".into(), read(&self.leases_lost)),
            ("forced_releases".into(), read(&self.forced_releases)),
        ]
    }

    /// An operator wants the node to hand over and go. The first one is listened to.
    pub(crate) fn order_drain(&self, within: Duration) {
        self.drain.send_if_modified(|order| {
            let is_first = order.is_none();
            order.get_or_insert(within);
            is_first
        });
    }

    /// Returns whether one wants that.
    pub(crate) fn is_draining(&self) -> bool {
        self.drain.borrow().is_some()
    }

    /// Waits until an operator wants that, and says how long holders are to be waited for. Cancel safe.
    pub(crate) async fn drain_ordered(&self) -> Duration {
        let mut drain = self.drain.subscribe();
        loop {
            if let Some(within) = *drain.borrow_and_update() {
                return within;
            }
            if drain.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_first_order_to_drain_stands_and_late_comers_hear_it() {
        let state = OperatorState::default();
        state.order_drain(Duration::from_secs(1));
        state.order_drain(Duration::from_secs(2));
        assert_eq!(state.drain_ordered().await, Duration::from_secs(1));
        assert_eq!(state.drain_ordered().await, Duration::from_secs(1));
    }
}
