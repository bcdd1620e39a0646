//! A member's attempts to reach the nodes that want to join its cluster.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rm_core::view::Member;
use rm_protocol::session::packet::{Body, HelloOptions, RefuseCode};

use super::{ClusterMember, POLL_INTERVAL};
use crate::context::warning_kind::UNREACHED;
use crate::peer::role::MEMBER_PROBE;
use crate::sys::task::TaskSet;
use crate::upstream::view_query::query;

/// Timeout for resolving a candidate's address, connecting to it and reading its answer.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

impl ClusterMember {
    /// Tries the address of each candidate, until the member is asked to stop.
    pub(super) async fn reach_candidates(self: Arc<Self>) {
        let mut states = self.states.clone();
        let rounds = async {
            loop {
                let candidates = states.borrow_and_update().unreached.clone();
                let retries = async {
                    loop {
                        self.reach_all(&candidates).await;
                        tokio::time::sleep(POLL_INTERVAL).await;
                    }
                };

                // A new candidate must not wait for the timeout of an unreachable one.
                tokio::select! {
                    () = retries => {}
                    changed = states.wait_for(|state| state.unreached != candidates) => {
                        if changed.is_err() {
                            return;
                        }
                    }
                }
            }
        };
        let stopping = &self.cluster.context().stopping;
        stopping.run_until_cancelled(rounds).await;
    }

    /// Tries all `candidates` concurrently.
    async fn reach_all(self: &Arc<Self>, candidates: &[Member]) {
        let mut attempts = TaskSet::default();
        for candidate in candidates {
            attempts.spawn(Arc::clone(self).reach(candidate.clone()));
        }

        let mut warnings = Vec::new();
        while let Some(outcome) = attempts.join_next().await {
            warnings.extend(outcome.ok().and_then(Result::err));
        }

        if let Some(lender) = self.registration() {
            lender.server.warn_of_unreached(warnings);
        }
    }

    /// Reports to the coordinator that `candidate` answers, or else returns a warning.
    async fn reach(self: Arc<Self>, candidate: Member) -> Result<(), String> {
        let address = &candidate.address;
        let attempt = async {
            let dialed = self.cluster.transport.dial(address).await;
            let stream = dialed.map_err(io::Error::other)?;
            let options = HelloOptions {
                candidate: candidate.reg,
                ..HelloOptions::default()
            };
            query(self.cluster.context(), MEMBER_PROBE, options, stream).await
        };

        let cause = match tokio::time::timeout(ATTEMPT_TIMEOUT, attempt).await {
            // This is how the candidate answers before it has joined.
            Ok(Ok(Body::Refuse {
                code: RefuseCode::Stopping,
                ..
            })) => {
                self.coordinator.on_reached(candidate.reg).await;
                return Ok(());
            }
            // Another member has just admitted the candidate.
            Ok(Ok(Body::View(view))) if view.has(candidate.id()) => return Ok(()),
            Ok(Ok(Body::Refuse { text, .. })) => text,
            Ok(Ok(_)) => "another server answers there".into(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "timed out".into(),
        };
        let name = String::from_utf8_lossy(&candidate.name);
        Err(format!("{UNREACHED}{name} at {address}: {cause}"))
    }
}
