//! The first seconds of a client, in which it opens as few connections as possible.
//!
//! A new client makes one connection to each endpoint. If the endpoint is a member's address, the
//! connection carries the session with that member, and the session's view also shows the member's
//! lock service. Otherwise the connection only asks for the view.
//!
//! A client that uses only the locks that it prefetches also *defers* its sessions with the members
//! that it does not need. The deferral ends after [`STARTUP_MAX`], at the next view, or when any
//! connection fails. Recovery is as safe as before, because a new root waits for every process on
//! the borrower list, with or without a session.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rm_core::view::{RootId, View};
use rm_process::Unpoisoned as _;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::ClusterSessions;
use crate::transport::Transport;
use crate::upstream::view_query::ask_over;

/// How long early connections and prefetches wait for a session. A server waits longer for a hello.
const STARTUP_MAX: Duration = Duration::from_secs(2);

/// The least number of members with which a client has sessions. If one of them dies, the other
/// tells the client the next view, or records its final close.
const SESSIONS_MIN: usize = 2;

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
    /// discards the connections and the prefetches that no session has used.
    pub(crate) fn begin_startup(&self) {
        let Some(client) = self.context.client.get() else {
            return;
        };
        let others = self.endpoints.get(1..).unwrap_or_default();
        let has_prefetches = !client.prefetches.lock().unpoisoned().is_empty();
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
            if let Some(client) = context.client.get() {
                client.end_prefetching();
            }
        });
    }

    /// Defers the sessions that a client does not need in its first view. Returns their members.
    pub(super) fn defer_sessions(&self, view: &View) -> BTreeSet<RootId> {
        let client = self.context.client.get();
        let Some(mut needed) = client.and_then(|client| client.only_roots(view)) else {
            return BTreeSet::new();
        };
        needed.extend(self.members.lock().unpoisoned().keys());
        let deferred = unneeded_members(view, needed, &self.endpoints);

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

/// Returns the members that are neither `needed` nor at one of the `endpoints`, except those that
/// [`SESSIONS_MIN`] requires.
fn unneeded_members(
    view: &View,
    mut needed: BTreeSet<RootId>,
    endpoints: &[String],
) -> BTreeSet<RootId> {
    let members = view.members().iter();
    let at_endpoints = members
        .clone()
        .filter(|member| endpoints.contains(&member.address));
    needed.extend(at_endpoints.map(|member| member.id()));

    let others = members
        .map(|member| member.id())
        .filter(|id| !needed.contains(id));
    others
        .skip(SESSIONS_MIN.saturating_sub(needed.len()))
        .collect()
}

#[cfg(test)]
mod tests {
    use rm_core::view::{Member, MemberState};

    use super::*;

    /// Returns the registrations of the deferred members in a cluster of five.
    fn deferred(root: usize, endpoints: &[&str]) -> Vec<u64> {
        let members = (1..=5).map(|reg| Member {
            name: format!("n{reg}").into(),
            reg,
            address: format!("n{reg}:1"),
            state: MemberState::Full,
            weight: 1,
        });
        let view = View::new(1, Duration::from_secs(15), members.collect()).unwrap();
        let endpoints: Vec<_> = endpoints.iter().map(ToString::to_string).collect();

        let deferred = unneeded_members(&view, [view.members()[root - 1].id()].into(), &endpoints);
        let mut regs: Vec<_> = deferred.iter().map(|id| id.reg).collect();
        regs.sort_unstable();
        regs
    }

    #[test]
    fn members_that_are_neither_roots_nor_endpoints_are_deferred() {
        assert_eq!(deferred(4, &["n2:1", "n3:1"]), [1, 5]);
    }

    #[test]
    fn client_whose_only_endpoint_is_its_root_keeps_a_second_session() {
        assert_eq!(deferred(4, &["n4:1"]), [2, 3, 5]);
    }
}
