//! The reasons why servers currently refuse a borrower.
//!
//! A refusal is logged when it first occurs. It stays visible to the application and to operators
//! until the borrower connects, the server becomes unreachable or the member leaves.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use rm_core::runtime::Host as _;
use rm_core::view::RootId;
use rm_process::Unpoisoned as _;

use super::{ClusterSessions, LOG_TARGET};
use crate::error::ConnectError;
use crate::server::RefusalLog;

/// The server that has refused a connection.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RefusalSource {
    /// The member, or `None` until a view arrives.
    root: Option<RootId>,
    endpoint: String,
}

/// The latest refusal of each server.
type RefusalMap = BTreeMap<RefusalSource, ConnectError>;

#[derive(Debug, Default)]
pub(super) struct UpstreamRefusals {
    current: Mutex<RefusalMap>,
    log: RefusalLog,
    /// Set by the first session. Relaxed ordering suffices, because the flag only selects warnings.
    has_connected: AtomicBool,
}

impl ClusterSessions {
    /// Records that `endpoint` refused a connection to the member `root`.
    pub(crate) fn on_refusal(&self, root: Option<RootId>, endpoint: &str, error: ConnectError) {
        let endpoint = endpoint.to_owned();
        let source = RefusalSource { root, endpoint };
        let previous = self.change_refusals(|all| all.insert(source, error.clone()));
        if previous.as_ref() == Some(&error) {
            return;
        }

        let Some(suppressed) = self.refusals.log.note(self.context.now()) else {
            return;
        };
        // A stray server is accepted if more endpoints come to lead there, but it needs attention.
        if error.may_pass() && !matches!(error, ConnectError::StrayServer { .. }) {
            tracing::info!(
                target: LOG_TARGET,
                %error,
                suppressed,
                outage = true,
                "connection refused"
            );
            return;
        }
        tracing::warn!(target: LOG_TARGET, %error, suppressed, "connection refused");

        // A refusal of the first connection is the result of `connect`, and a survey warns of a
        // second service itself.
        let is_reported = matches!(error, ConnectError::SeveralClusters { .. });
        if !is_reported && self.refusals.has_connected.load(Ordering::Relaxed) {
            self.context.warnings.push(error.to_string());
        }
    }

    /// Warns of temporary refusals. Call this when they have lasted long enough to endanger a lease.
    pub(crate) fn warn_of_temporary_refusal(&self) {
        if let Some(error) = self.refusal().filter(ConnectError::may_pass) {
            self.context.warnings.push(error.to_string());
        }
    }

    /// Forgets a refusal, because its endpoint has become unreachable.
    pub(crate) fn on_unreachable(&self, endpoint: &str) {
        self.change_refusals(|all| all.retain(|source, _| source.endpoint != endpoint));
    }

    /// Records that the borrower has connected to `root`.
    pub(crate) fn on_connected(&self, root: Option<RootId>) {
        self.refusals.has_connected.store(true, Ordering::Relaxed);
        self.forget_refusals(root);
    }

    /// Forgets the refusals of `root`, and those from before the first view.
    pub(crate) fn forget_refusals(&self, root: Option<RootId>) {
        self.change_refusals(|all| {
            all.retain(|source, _| source.root.is_some() && source.root != root)
        });
    }

    /// Returns the most significant current refusal.
    pub(crate) fn refusal(&self) -> Option<ConnectError> {
        let all = self.refusals.current.lock().unpoisoned();
        all.values().min_by_key(|error| error.may_pass()).cloned()
    }

    /// Returns the refusal of a stray server, which explains why no other server was used instead.
    pub(crate) fn stray_server(&self) -> Option<ConnectError> {
        let all = self.refusals.current.lock().unpoisoned();
        let is_stray = |error: &&ConnectError| matches!(error, ConnectError::StrayServer { .. });
        all.values().find(is_stray).cloned()
    }

    fn change_refusals<R>(&self, change: impl FnOnce(&mut RefusalMap) -> R) -> R {
        let mut all = self.refusals.current.lock().unpoisoned();
        let result = change(&mut all);
        let refusals = all.values().cloned().collect();
        self.context.operators.set_refusals(refusals);
        result
    }
}
