//! The operators' side of a node: what people ask it, and what they order it to do.

use std::time::Duration;

use rm_core::id::NodeId;
use rm_core::inspect::{Answer, Query, StatusView};
#[cfg(feature = "etcd")]
use rm_core::inspect::{MembersView, NodeRole, Standing};
use rm_core::view::RootId;

use super::Node;
use crate::error::InspectError;

impl Node {
    /// The status of the node, as it tells it of itself. Of a node that does not listen, or is not registered at its cluster's
    /// coordinator, little more than its name and counters.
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
                    standing: Standing::Outside,
                    ..self.outline()
                },
            };
        }
        match &self.server {
            Some(server) => server.status(&self.domain),
            None => self.outline(),
        }
    }

    /// Answers a question as it would a client's: of a resource that others borrow from here, they are asked who holds
    /// it, and whoever does not answer within 400 ms is called silent. A list has what this node is the root of, or
    /// borrows.
    ///
    /// Sums and lists go over all resources: with millions of them that takes part of a second, so do not ask on a thread
    /// of a runtime that others need. Cancel safe.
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
                    standing: Standing::Outside,
                    good_for: Some(Duration::ZERO),
                    coordinator: self.context.operators.coordinator().unwrap_or_default(),
                    ..MembersView::default()
                })),
                (None, _) => self.answer_alone(&query),
            };
        }
        match &self.server {
            Some(server) => server.answer(None, query).await,
            None => self.answer_alone(&query),
        }
    }

    /// Asks another member of its cluster something. Read-only. Cancel safe.
    ///
    /// # Errors
    /// Where there is no session with it, no answer in time, or a rule there forbids it.
    pub(crate) async fn ask_member(
        &self,
        member: RootId,
        query: Query,
    ) -> Result<Answer, InspectError> {
        #[cfg(feature = "etcd")]
        if let Some(own) = &self.member {
            return own.ask(member, query).await;
        }
        let _ = (member, query);
        Err(InspectError::Unavailable)
    }

    /// Answers for a node that does not lend.
    fn answer_alone(&self, query: &Query) -> Answer {
        match query {
            Query::Status => Answer::Status(self.status()),
            _ => self
                .domain
                .inspect(query, &|_| (String::new(), NodeId::default()), &|_, _| true),
        }
    }

    /// The status of a node that does not lend.
    fn outline(&self) -> StatusView {
        StatusView {
            name: self.context.name.clone(),
            counters: crate::server::totals_by_name(&self.totals()),
            ..StatusView::default()
        }
    }

    /// Waits until an operator orders this node to hand over what it has and go (`rmctl drain`), and says how long its
    /// holders are to be waited for. Of several orders the first stands. Nothing happens by itself: whoever runs the
    /// node [winds it up](Self::wind_up) and [stops](Self::stop) it.
    ///
    /// Cancel safe: an order is not lost.
    pub async fn drain_ordered(&self) -> Duration {
        let ordered = self.context.operators.drain_ordered();
        match self.context.executor.process().confine(ordered).await {
            Some(within) => within,
            // Operators only reach the parent of a forked child.
            None => std::future::pending().await,
        }
    }
}
