//! One query about a resource, which a server or relay sends to many nodes concurrently.
//!
//! The round lasts as long as the nodes keep responding, so a large crowd gets more time than a
//! small one. A relay may be silent because it runs a round of its own. Each silent node therefore
//! gets a trivial query too, whose answer also extends the round.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rm_core::inspect::{Answer, Query, ResourceView};
use rm_core::runtime::Host as _;
use rm_core::time::Time;
use rm_protocol::session::packet::{Body, HolderQuery, HolderScope, Holders};

use crate::context::NodeContext;
use crate::error::InspectError;
use crate::peer::Peer;
use crate::sys::task::TaskSet;

/// The longest duration of a round, as a multiple of the time that it may be silent.
const SILENCES_MAX: u32 = 8;

/// A node's response.
enum Response {
    /// The answer to the query of the round, or the reason why it cannot arrive.
    Answer(Result<Answer, InspectError>),
    /// The node has answered a trivial query.
    Alive,
    /// The node has not answered a trivial query.
    Missing,
}

/// Whether a node that has yet to answer was sent a trivial query.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Liveness {
    Unchecked,
    Checking,
}

/// The queries of one round. Dropping the round cancels them.
pub(super) struct Round<'a> {
    context: &'a Arc<NodeContext>,
    peers: &'a [Arc<Peer>],
    /// The nodes that have yet to answer, by their index in `peers`.
    pending: BTreeMap<usize, Liveness>,
    responses: TaskSet<(usize, Response)>,
    /// How long after the latest response the round ends.
    silence: Duration,
    heard_at: Time,
    ends_at: Time,
}

impl<'a> Round<'a> {
    /// Asks each of `peers` for its `holders` of the resource that `view` shows.
    pub(super) fn begin(
        context: &'a Arc<NodeContext>,
        peers: &'a [Arc<Peer>],
        view: &ResourceView,
        holders: Holders,
        silence: Duration,
    ) -> Self {
        let now = context.now();
        let mut round = Self {
            context,
            peers,
            pending: (0..peers.len())
                .map(|index| (index, Liveness::Unchecked))
                .collect(),
            responses: TaskSet::default(),
            silence,
            heard_at: now,
            ends_at: now.after(silence * SILENCES_MAX),
        };

        for index in 0..peers.len() {
            let query = HolderQuery {
                type_id: view.type_id,
                key: view.key.clone(),
                scope: HolderScope::Below(holders),
            };
            let question = move |id| Body::FindHolders { id, query };
            round.send(index, question, Response::Answer);
        }
        round
    }

    /// Returns the index of a node with its answer. Returns `None` once each node has had its turn.
    pub(super) async fn next(&mut self) -> Option<(usize, Result<Answer, InspectError>)> {
        while !self.pending.is_empty() {
            let Some((index, response)) = self.next_response().await else {
                let (index, _) = self.pending.pop_first()?;
                return Some((index, Err(InspectError::Timeout(self.silence))));
            };

            match response {
                Response::Answer(answer) if self.pending.remove(&index).is_some() => {
                    self.heard_at = self.context.now();
                    return Some((index, answer));
                }
                Response::Alive if self.pending.contains_key(&index) => {
                    self.heard_at = self.context.now();
                    self.pending.insert(index, Liveness::Unchecked);
                }
                Response::Answer(_) | Response::Alive | Response::Missing => {}
            }
        }
        None
    }

    /// Waits for a response. Returns `None` if the round has ended.
    async fn next_response(&mut self) -> Option<(usize, Response)> {
        if self.responses.count() == 0 {
            return None;
        }

        let half = self.silence / 2;
        let mut response = self.response_by(self.heard_at.after(half)).await;
        if response.is_none() {
            // The time counts from now, because this node itself may have been too busy to check.
            self.check_liveness();
            response = self.response_by(self.context.now().after(half)).await;
        }

        if response.is_none() {
            self.responses = TaskSet::default();
        }
        response
    }

    /// Waits for a response until `deadline`. Returns `None` earlier if the runtime is stopping.
    async fn response_by(&mut self, deadline: Time) -> Option<(usize, Response)> {
        if let Some(joined) = self.responses.try_join_next() {
            return joined.ok();
        }

        let timeout = deadline.min(self.ends_at).since(self.context.now());
        let joined = self.responses.join_next();
        self.context.executor.within(timeout, joined).await??.ok()
    }

    /// Sends a trivial query to each pending node that has none in flight.
    fn check_liveness(&mut self) {
        let pending = self.pending.iter_mut();
        let unchecked = pending.filter_map(|(&index, liveness)| {
            let former = std::mem::replace(liveness, Liveness::Checking);
            (former == Liveness::Unchecked).then_some(index)
        });

        for index in Vec::from_iter(unchecked) {
            let question = |id| Body::Inspect {
                id,
                query: Query::Unknown,
            };
            self.send(index, question, |answer| match answer {
                Ok(_) => Response::Alive,
                Err(_) => Response::Missing,
            });
        }
    }

    fn send(
        &mut self,
        index: usize,
        question: impl FnOnce(u64) -> Body + Send + 'static,
        response: fn(Result<Answer, InspectError>) -> Response,
    ) {
        let (context, peer) = (Arc::clone(self.context), Arc::clone(&self.peers[index]));
        let timeout = self.silence * SILENCES_MAX;
        self.responses.spawn(async move {
            let executor = &context.executor;
            let sent = context.queries.send(executor, &peer, question, timeout);
            (index, response(sent.await))
        });
    }
}
