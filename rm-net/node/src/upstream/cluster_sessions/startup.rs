//! The first seconds of a client, in which it opens as few connections as possible.
//!
//! A new client makes one connection to each endpoint. If the endpoint is a member's address, the
//! connection carries the session with that member, and the session's view also shows the member's
//! lock service. Otherwise the connection only asks for the view.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use rm_core::view::{RootId, View};
use rm_process::Unpoisoned as _;
use rm_protocol::cluster::borrower::STARTUP_MAX;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::ClusterSessions;
use crate::transport::Transport;
use crate::upstream::view_query::ask_over;

/// The state of a client's start.
#[derive(Debug, Default)]
pub(super) struct Startup {
    /// Canceled when no session may be deferred any longer.
    pub(super) end: CancellationToken,
    /// The view that a session has received at each endpoint.
    pub(super) views: Mutex<BTreeMap<String, Arc<View>>>,
}

impl ClusterSessions {
    /// Opens a client's [early connections](crate::transport::early). After [`STARTUP_MAX`],
    /// discards the connections and the prefetches that no session has used. A server waits longer
    /// than that for a hello.
    pub(crate) fn begin_startup(&self) {
        let Some(client) = self.context.client.get() else {
            return;
        };
        let endpoints = self.endpoints();
        let others = endpoints.get(1..).unwrap_or_default();
        let has_prefetches = self.context.node_state.borrower.has_prefetches();
        if client.proxy.is_some() || (others.is_empty() && !has_prefetches) {
            return;
        }

        let attempts = self.context.early_connections.open(&self.transport, others);
        let (context, startup_end) = (Arc::clone(&self.context), self.startup.end.clone());
        self.context.executor.spawn(async move {
            let _ = timeout(STARTUP_MAX, context.ended.cancelled()).await;
            startup_end.cancel();
            drop(attempts);
            context.early_connections.close();
            context.node_state.borrower.end_startup();
        });
    }

    /// Repeats the search for an agent if this borrower knows no server yet. Returns the endpoints
    /// in that case.
    pub(crate) fn rediscover(&self) -> Option<Vec<String>> {
        if self.newest.borrow().is_some() {
            return None;
        }

        self.endpoints.rediscover();
        Some(self.endpoints().to_vec())
    }

    /// Tells the borrower of `view`, and returns the members whose sessions are deferred.
    pub(super) fn defer_sessions(&self, view: &View) -> Vec<RootId> {
        let members = self.members.lock().unpoisoned().clone();
        let deferred = self.context.node_state.borrower.on_view(view, |member| {
            members.contains_key(&member.id()) || self.endpoints().contains(&member.address)
        });

        // Any of these members may take over a held lock, and the name servers may fail until then.
        for member in deferred.iter().filter_map(|&root| view.member(root)) {
            Transport::resolve_ahead(&member.address, 2 * STARTUP_MAX);
        }
        deferred
    }

    /// Returns the view of the server at `endpoint`, which has the single address `route`. Uses the
    /// connection that a new client already has, if possible. Cancel safe.
    pub(super) async fn first_view_at(
        &self,
        endpoint: &str,
        route: &Transport,
    ) -> Option<Arc<View>> {
        // A session receives a view before it is established or refused.
        let known = self.newest.borrow().clone();
        let mut members = known.iter().flat_map(|view| view.members());
        if let Some(member) = members.find(|member| member.address == endpoint) {
            let has_outcome = |_: &_| self.sessions().contains_key(&member.id());
            let _ = self.phase.subscribe().wait_for(has_outcome).await;
        }
        if let Some(view) = self.startup.views.lock().unpoisoned().remove(endpoint) {
            return Some(view);
        }

        let stream = match self.context.early_connections.take(endpoint).await {
            Some(stream) => stream,
            None => route.dial(endpoint).await.ok()?,
        };
        ask_over(&self.context, stream).await.ok()?
    }
}
