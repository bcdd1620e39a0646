//! The supervisor's reaction to a standalone server that may be a stray.

use super::rotation::EndpointRotation;
use super::{Attempt, SessionEnd, Supervisor};

impl Supervisor {
    /// Decides whether to return to `endpoint`, if the session there has ended only because its
    /// standalone server was unconfirmed.
    pub(super) async fn check_standalone(
        &self,
        endpoint: &str,
        mut end: SessionEnd,
        rotation: &mut EndpointRotation,
    ) -> Attempt {
        let Some(view) = end.unconfirmed.take() else {
            return Attempt::Ended(end);
        };

        // The timeout of `connect` may expire before the first check has a result.
        if self.cluster.stray_server().is_none() {
            self.report_failure(format!(
                "the standalone server at {endpoint} is used only if at least half of the \
                 endpoints lead to it"
            ));
        }

        let check = self.cluster.confirm_standalone(endpoint, view);
        match self.context.stopping.run_until_cancelled(check).await {
            Some(Ok(())) => {
                let index = self.endpoints.iter().position(|it| it == endpoint);
                rotation.skip_to(index.unwrap_or_default());
                Attempt::Answered
            }
            Some(Err(refusal)) => {
                end.refusal = Some(refusal);
                Attempt::Ended(end)
            }
            None => Attempt::Stopped,
        }
    }
}
