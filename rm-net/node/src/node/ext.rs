//! The methods of a node that only `rm-cli` uses.
//!
//! They form a trait, because public methods would become part of the API of `rm-net`.

use std::sync::Arc;
use std::time::Duration;

use rm_core::access::Rules;
use rm_core::inspect::{Answer, Query};
#[cfg(feature = "etcd")]
use rm_core::runtime::Host as _;
use rm_core::view::RootId;
use rm_core::wait_histogram::Waits;

use super::Node;
use crate::error::InspectError;

/// Internal methods of [`Node`].
pub trait NodeExt {
    /// Returns a histogram of how long debtors waited for grants.
    fn waits(&self) -> Waits;

    /// Stops denying client requests during shutdown. The requests instead wait for the server that
    /// replaces this one, as they do after a crash, or until they time out.
    fn leave_clients_waiting(&self);

    /// Makes the node report that it will stop within the given time.
    fn announce_end(&self, within: Duration);

    /// Asks a server's clients for their idle credit. Returns `true` if no loan remains.
    fn collect_idle_credit(&self) -> impl Future<Output = bool> + Send;

    /// Returns `true` if this node is a cluster member that grants at least part of its share.
    fn is_granting_member(&self) -> bool;

    /// Returns `true` if access rules are configured.
    fn has_rules(&self) -> bool;

    /// Returns the current access rules.
    fn rules(&self) -> Arc<Rules>;

    /// Sends a read-only query to another cluster member. Cancel safe.
    ///
    /// # Errors
    ///
    /// Fails if there is no session with the member, the query times out, or the member's access
    /// rules forbid it.
    fn ask_member(
        &self,
        member: RootId,
        query: Query,
    ) -> impl Future<Output = Result<Answer, InspectError>> + Send;

    /// Spawns a task on a session thread, which in turn runs `check` on a blocking thread. Returns
    /// `true` if `check` completed, which also shows that the session threads are running.
    fn run_health_check(
        &self,
        check: impl FnOnce() + Send + 'static,
    ) -> impl Future<Output = bool> + Send;
}

impl NodeExt for Node {
    fn waits(&self) -> Waits {
        #[cfg(feature = "etcd")]
        if let Some(registration) = self.registration() {
            return registration.domain.waits();
        }
        self.domain.waits()
    }

    fn leave_clients_waiting(&self) {
        self.context.leave_clients_waiting();
    }

    fn announce_end(&self, within: Duration) {
        self.context.operators.order_drain(within);
    }

    fn collect_idle_credit(&self) -> impl Future<Output = bool> + Send {
        Self::collect_idle_credit(self)
    }

    fn is_granting_member(&self) -> bool {
        #[cfg(feature = "etcd")]
        if let Some(registration) = self.registration() {
            let (lender, now) = (registration.server.lender(), self.context.now());
            return lender.is_some_and(|lender| lender.is_granting(now));
        }
        false
    }

    fn has_rules(&self) -> bool {
        self.context.rules.has_any()
    }

    fn rules(&self) -> Arc<Rules> {
        self.context.rules.present()
    }

    async fn ask_member(&self, member: RootId, query: Query) -> Result<Answer, InspectError> {
        #[cfg(feature = "etcd")]
        if let Some(own) = &self.member {
            return own.ask(member, query).await;
        }
        let _ = (member, query);
        Err(InspectError::Unavailable)
    }

    async fn run_health_check(&self, check: impl FnOnce() + Send + 'static) -> bool {
        let executor = self.context.executor.clone();
        let task = async move { executor.spawn_blocking(check).await.is_ok() };
        self.context.executor.run(task).await.unwrap_or(false)
    }
}
