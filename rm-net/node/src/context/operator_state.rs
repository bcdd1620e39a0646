//! The node state that is reported to operators, and the drain command that an operator may send.
//!
//! The only behavior that this state can affect is when the node shuts down. The application that
//! runs the node decides whether to shut it down.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use rm_core::inspect::CoordinatorView;
use rm_process::Unpoisoned as _;
use tokio::sync::watch;

#[cfg(feature = "rustls")]
use crate::context::warning_kind::CERTIFICATE_EXPIRY;
use crate::data_dir::DataDirMonitor;
use crate::error::ConnectError;

/// Name of the status counter that is 1 if the server stores objects.
pub const KEEPS_OBJECTS: &str = "keeps_objects";
/// Name of the status counter that is 1 while access to the server's objects is suspended.
pub const OBJECTS_SUSPENDED: &str = "objects_suspended";

/// A certificate that expires within this time should be renewed.
pub const RENEW_WITHIN: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// A node's status information, counters and pending drain command, shared by all parts of the
/// node.
#[derive(Debug, Default)]
pub(crate) struct OperatorState {
    /// State of the connection to the cluster coordinator, or `None` if the node has no
    /// coordinator.
    coordinator: Mutex<Option<CoordinatorView>>,
    /// The reasons why other servers currently refuse this node.
    refusals: Mutex<Vec<ConnectError>>,
    /// Number of cluster views adopted since startup.
    views: AtomicU64,
    /// Number of times that a lease on borrowed credit was in jeopardy (about to expire unrenewed).
    jeopardies: AtomicU64,
    /// Number of times that a debtor with outstanding loans was unresponsive for a whole lease.
    leases_lost: AtomicU64,
    /// Number of loans revoked by a forced release.
    forced_releases: AtomicU64,
    /// The timeout of the drain command, if one was received.
    drain: watch::Sender<Option<Duration>>,
    pub(crate) data_dir: OnceLock<DataDirMonitor>,
    /// The TLS files that the node uses, including those for etcd.
    #[cfg(feature = "rustls")]
    certificates: Mutex<Vec<crate::transport::TlsConfig>>,
    keeps_objects: AtomicBool,
    objects_suspended: AtomicBool,
}

impl OperatorState {
    /// Returns the state of the connection to the cluster coordinator, or `None` if the node has no
    /// coordinator.
    pub(crate) fn coordinator(&self) -> Option<CoordinatorView> {
        let view = self.coordinator.lock();
        view.unpoisoned().clone()
    }

    /// Updates the reported state of the cluster coordinator.
    #[cfg(feature = "etcd")]
    pub(crate) fn set_coordinator(&self, view: CoordinatorView) {
        let mut present = self.coordinator.lock().unpoisoned();
        *present = Some(view);
    }

    /// Returns the reasons why other servers currently refuse this node.
    pub(crate) fn refusals(&self) -> Vec<ConnectError> {
        self.refusals.lock().unpoisoned().clone()
    }

    pub(crate) fn set_refusals(&self, refusals: Vec<ConnectError>) {
        *self.refusals.lock().unpoisoned() = refusals;
    }

    /// Includes the certificates of `files` in the expiry warnings.
    #[cfg(feature = "rustls")]
    pub(crate) fn monitor_certificates(&self, files: crate::transport::TlsConfig) {
        self.certificates.lock().unpoisoned().push(files);
    }

    /// Returns a warning for each certificate of the node called `node` that should be renewed.
    #[cfg(feature = "rustls")]
    pub(crate) fn expiry_warnings(&self, node: &str) -> Vec<String> {
        let limit = std::time::SystemTime::now() + RENEW_WITHIN;
        let all = self.certificates.lock().unpoisoned();
        let expiring = all.iter().flat_map(|files| files.expiring_before(limit));
        let warning = |text| format!("{CERTIFICATE_EXPIRY}{text}, and {node} uses it");
        expiring.map(warning).collect()
    }

    pub(crate) fn count_view(&self) {
        // Relaxed: the counter is only reported.
        self.views.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_jeopardy(&self) {
        // Relaxed: the counter is only reported.
        self.jeopardies.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_lease_lost(&self) {
        // Relaxed: the counter is only reported.
        self.leases_lost.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_forced_releases(&self, loans: usize) {
        // Relaxed: the counter is only reported.
        self.forced_releases
            .fetch_add(loans as u64, Ordering::Relaxed);
    }

    /// Returns the number of times that a lease on borrowed credit was about to expire unrenewed.
    #[cfg(feature = "metrics")]
    pub(crate) fn jeopardies(&self) -> u64 {
        // Relaxed: the counter is only reported.
        self.jeopardies.load(Ordering::Relaxed)
    }

    /// Records that the node stores objects, and whether they are suspended.
    #[cfg(feature = "objects")]
    pub(crate) fn set_objects(&self, are_suspended: bool) {
        // Relaxed: both flags are only reported.
        self.keeps_objects.store(true, Ordering::Relaxed);
        self.objects_suspended
            .store(are_suspended, Ordering::Relaxed);
    }

    /// Returns the counters with their names.
    pub(crate) fn counters(&self) -> [(String, u64); 6] {
        // Relaxed: the counters are only reported.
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

    /// Records an operator's command to drain the node. Only the first command takes effect.
    pub(crate) fn order_drain(&self, within: Duration) {
        self.drain.send_if_modified(|order| {
            let is_first = order.is_none();
            order.get_or_insert(within);
            is_first
        });
    }

    /// Returns `true` if an operator has requested a drain.
    pub(crate) fn is_draining(&self) -> bool {
        self.drain.borrow().is_some()
    }

    /// Waits until an operator requests a drain, and returns how long to wait for holders. Cancel
    /// safe.
    pub(crate) async fn drain_ordered(&self) -> Duration {
        let mut drain = self.drain.subscribe();
        let ordered = drain.wait_for(Option::is_some).await;
        ordered.expect("`self` owns the sender").unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn first_drain_command_wins_and_late_waiters_see_it() {
        let state = OperatorState::default();
        state.order_drain(Duration::from_secs(1));
        state.order_drain(Duration::from_secs(2));
        assert_eq!(state.drain_ordered().await, Duration::from_secs(1));
        assert_eq!(state.drain_ordered().await, Duration::from_secs(1));
    }
}
