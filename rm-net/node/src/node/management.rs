//! The operator API of a node: status queries and commands.

use std::time::Duration;

use rm_core::id::NodeId;
use rm_core::inspect::{Answer, Query, StatusView};
#[cfg(feature = "etcd")]
use rm_core::inspect::{MembersView, NodeRole, NodeState};

use super::Node;

impl Node {
    /// Returns the node's status. If the node is not listening, or is not registered with its
    /// cluster coordinator, the status contains little more than its name and counters.
    #[must_use]
    pub fn status(&self) -> StatusView {
        if self.is_inherited() {
            return self.outline();
        }
        #[cfg(feature = "etcd")]
        if let Some(member) = &self.member {
            return match member.registration() {
                Some(registration) => registration.server.status(&registration.domain),
                None => StatusView {
                    role: NodeRole::Member,
                    standing: NodeState::Outside,
                    ..self.outline()
                },
            };
        }
        match &self.server {
            Some(server) => server.status(&self.domain),
            None => self.outline(),
        }
    }

    /// Answers a query in the same way as a query from a client.
    ///
    /// For a resource with outstanding loans, the node asks the debtors for their holders. A debtor
    /// that does not respond within 400 ms is reported as unresponsive. A listing contains the
    /// resources for which this node is the root, and those that it has borrowed.
    ///
    /// Totals and listings visit every resource. With millions of resources this takes a noticeable
    /// fraction of a second, so avoid running them on a runtime thread that other tasks need. This
    /// method is cancel safe.
    pub async fn inspect(&self, query: Query) -> Answer {
        let answered = self.context.executor.process().confine(self.answer(query));
        answered.await.unwrap_or(Answer::Unknown)
    }

    async fn answer(&self, query: Query) -> Answer {
        #[cfg(feature = "etcd")]
        if let Some(member) = &self.member {
            return match (member.registration(), &query) {
                (Some(registration), _) => registration.server.answer(None, query).await,
                (None, Query::Status) => Answer::Status(self.status()),
                (None, Query::Members) => Answer::Members(Box::new(MembersView {
                    node: self.context.name.clone(),
                    role: NodeRole::Member,
                    standing: NodeState::Outside,
                    good_for: Some(Duration::ZERO),
                    coordinator: self.context.operators.coordinator().unwrap_or_default(),
                    ..MembersView::default()
                })),
                (None, _) => self.answer_locally(&query),
            };
        }

        match &self.server {
            Some(server) => server.answer(None, query).await,
            None => self.answer_locally(&query),
        }
    }

    /// Answers a query on a node that does not serve clients.
    fn answer_locally(&self, query: &Query) -> Answer {
        match query {
            Query::Status => Answer::Status(self.status()),
            _ => self
                .domain
                .inspect(query, &|_| (String::new(), NodeId::default()), &|_, _| true),
        }
    }

    /// Returns the status of a node that does not serve clients.
    fn outline(&self) -> StatusView {
        StatusView {
            name: self.context.name.clone(),
            counters: crate::server::totals_by_name(&self.totals()),
            ..StatusView::default()
        }
    }

    /// Waits until an operator requests a drain of this node (`rmctl drain`), and returns how long
    /// to wait for its holders. Only the first request counts.
    ///
    /// The node does not act on the request itself. The application must call
    /// [`shut_down_gracefully`](Self::shut_down_gracefully) and [`stop`](Self::stop).
    ///
    /// This method is cancel safe: a drain request is never lost.
    pub async fn drain_ordered(&self) -> Duration {
        let ordered = self.context.operators.drain_ordered();
        match self.context.executor.process().confine(ordered).await {
            Some(within) => within,
            // A forked child never receives a drain command, because commands go to the parent.
            None => std::future::pending().await,
        }
    }
}
