//! The check that keeps a new client or relay from joining a stray standalone server.
//!
//! A borrower without a view cannot recognize its lock service. If that service is down, a
//! standalone server at one of the endpoints would grant locks that are already held. The borrower
//! therefore accepts a standalone server only if at least half of its endpoints lead there.
//!
//! With one or two endpoints, the server's own answer suffices. With more, the borrower ends the
//! session before its first lease, surveys the endpoints, and connects again if enough agree.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rm_core::view::View;
use rm_process::Unpoisoned as _;

use super::ClusterSessions;
use super::services::THOROUGH_TIMEOUT;
use super::survey::Survey;
use crate::error::ConnectError;

impl ClusterSessions {
    /// Returns `true` if this borrower must not use `view` until
    /// [`confirm_standalone`](Self::confirm_standalone) has succeeded.
    pub(crate) fn may_be_stray(&self, view: &View) -> bool {
        let confirmed = self.confirmed_standalone.lock().unpoisoned().clone();
        view.is_standalone()
            && self.newest.borrow().is_none()
            && !self.is_half_of_endpoints(1)
            && confirmed.is_none_or(|confirmed| confirmed.is_of_other_service(view))
    }

    /// Checks that enough endpoints lead to the standalone server that sent `view` at `endpoint`.
    /// Cancel safe.
    pub(crate) async fn confirm_standalone(
        self: &Arc<Self>,
        endpoint: &str,
        view: Arc<View>,
    ) -> Result<(), ConnectError> {
        let is_confirmed = |survey: &Survey| {
            let reached: BTreeSet<_> = survey.endpoints_of(&view).chain([endpoint]).collect();
            self.is_half_of_endpoints(reached.len())
        };
        let is_decided = |survey: &Survey| is_confirmed(survey) || survey.conflict().is_some();
        let mut survey = self.survey(1, Duration::ZERO).await;
        survey.receive_until(THOROUGH_TIMEOUT, is_decided).await;

        if is_confirmed(&survey) {
            *self.confirmed_standalone.lock().unpoisoned() = Some(view);
            return Ok(());
        }

        let stray = ConnectError::StrayServer {
            endpoint: endpoint.to_owned(),
        };
        let error = survey.conflict().unwrap_or(stray);
        self.on_refusal(None, endpoint, error.clone());
        Err(error)
    }

    fn is_half_of_endpoints(&self, count: usize) -> bool {
        2 * count >= BTreeSet::from_iter(self.endpoints().iter()).len()
    }
}
