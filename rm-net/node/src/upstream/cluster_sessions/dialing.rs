//! The choice of an address on which a borrower's server answers.

use std::future::pending;
use std::sync::Arc;

use rm_core::id::{ResourceKey, TypeId};
use rm_core::view::{RootId, View};
use rm_process::{escape_name, escape_text};
use tokio::time::timeout;

use super::ClusterSessions;
use crate::sys::task::TaskSet;
use crate::transport::{DialError, Stream, Transport};
use crate::upstream::supervisor::ATTEMPT;
use crate::upstream::view_query::ask_for_view;

/// The reason for a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    NewSession,
    /// The session itself verifies that the server is the same process as before.
    Resumption,
}

impl ClusterSessions {
    /// Connects to `endpoint`. If its name does not work, connects to the last address that
    /// worked, provided that the same lock service answers there. Cancel safe.
    pub(crate) async fn dial(&self, endpoint: &str, purpose: Purpose) -> Result<Stream, DialError> {
        if let Some(proxy) = self.context.proxy() {
            return Ok((proxy.connect)()?);
        }
        if let Some(stream) = self.context.early_connections.take(endpoint).await {
            return Ok(stream);
        }

        let by_name = self.transport.dial(endpoint);
        let by_address = |route| self.dial_last_address(route, endpoint, purpose);
        self.transport
            .or_last_address(endpoint, by_name, by_address)
            .await
    }

    /// Updates the addresses at which a supervisor opens its sessions with the member `root`.
    ///
    /// The borrower's own endpoints serve only while that member is alone. Even then, they may
    /// name only the servers that are down, so the advertised address follows them.
    pub(crate) fn update_endpoints(&self, root: RootId, endpoints: &mut Vec<String>) {
        let newest = self.newest.borrow().clone();
        let Some(view) = newest.filter(|view| !view.is_standalone()) else {
            return;
        };
        let Some(member) = view.member(root) else {
            return;
        };

        if view.members().len() > 1 {
            endpoints.clear();
        }
        if !endpoints.contains(&member.address) {
            endpoints.push(member.address.clone());
        }
    }

    /// Shows each renewed certificate to the server at `endpoint`, which would otherwise keep warning
    /// about the old one. The session's own connection stays open, in case the server rejects the
    /// new certificate. Never returns.
    pub(crate) async fn present_renewed_certificates(&self, endpoint: &str) {
        loop {
            self.transport.certificates_reloaded().await;
            let _ = timeout(ATTEMPT, self.transport.dial(endpoint)).await;
        }
    }

    /// Asks the addresses of `endpoint` for a view until one returns it. Cancel safe.
    pub(super) async fn view_at(&self, endpoint: &str) -> Option<Arc<View>> {
        let ask = |route: Transport| async move {
            let view = ask_for_view(&self.context, &route, endpoint).await;
            view.ok().flatten().ok_or(())
        };
        let by_name = async {
            let routes = self.transport.routes_to(endpoint).await;
            Transport::first_route(endpoint, routes, ask, |()| false).await
        };
        let by_address = |route| async move {
            let view = ask(route).await.ok()?;
            let known = self.newest.borrow().clone()?;
            (!view.is_of_other_service(&known)).then_some(view)
        };
        let view = self
            .transport
            .or_last_address(endpoint, by_name, by_address);
        view.await.ok()
    }

    async fn dial_last_address(
        &self,
        route: Transport,
        endpoint: &str,
        purpose: Purpose,
    ) -> Option<Stream> {
        let known = self.newest.borrow().clone();
        let is_same = match known {
            Some(known) => {
                let view = ask_for_view(&self.context, &route, endpoint).await.ok()??;
                !view.is_of_other_service(&known)
            }
            // The creditor is a relay, which has no view to compare.
            None => purpose == Purpose::Resumption,
        };
        if !is_same {
            return None;
        }
        route.dial(endpoint).await.ok()
    }

    /// Explains that the root of a resource is unreachable, if other members are reachable.
    pub(crate) fn describe_unreachable_root(
        &self,
        type_id: TypeId,
        key: &ResourceKey,
    ) -> Option<String> {
        let root = self.newest.borrow().as_ref()?.root_id(type_id, key)?;
        self.describe_unreachable(root)
    }

    /// Explains that the member `root` is unreachable, if other members are reachable.
    pub(crate) fn describe_unreachable(&self, root: RootId) -> Option<String> {
        let view = self.newest.borrow().clone()?;
        let member = view.member(root).filter(|_| self.peer(root).is_none())?;
        let mut members = view.members().iter();
        members.any(|other| self.peer(other.id()).is_some()).then(|| {
            format!(
                "the member {} is not responding at its advertised address {}; unless it has just \
                 failed, make every member reachable, or connect through a relay",
                escape_name(&member.name),
                escape_text(&member.address)
            )
        })
    }

    /// Returns `true` if a server answers on a new connection to `endpoint`.
    pub(crate) async fn answers_at(&self, endpoint: &str) -> bool {
        let by_name = ask_for_view(&self.context, &self.transport, endpoint);
        let by_address =
            |route| async move { ask_for_view(&self.context, &route, endpoint).await.ok() };
        let answer = (self.transport).or_last_address(endpoint, by_name, by_address);
        matches!(timeout(ATTEMPT, answer).await, Ok(Ok(_)))
    }

    /// Returns the index of the endpoint that is quickest to return a view, and makes the address
    /// that answered its first. Ignores the first address of the first endpoint. Never completes if
    /// no other address answers.
    pub(crate) async fn responsive_endpoint(self: &Arc<Self>) -> usize {
        let mut queries = TaskSet::default();
        for index in 0..self.endpoints().len() {
            let cluster = Arc::clone(self);
            queries.spawn(async move { Some((index, cluster.responsive_route(index).await?)) });
        }

        let Some((index, route)) = first_answer(queries).await else {
            return pending().await;
        };
        route.prefer_route(&self.endpoints()[index]);
        index
    }

    /// Returns the route to the endpoint at `index` that is quickest to return a view.
    async fn responsive_route(&self, index: usize) -> Option<Transport> {
        let endpoint = &self.endpoints()[index];
        let routes = self.transport.routes_to(endpoint).await;

        let mut queries = TaskSet::default();
        for (_, route) in routes.into_iter().skip(usize::from(index == 0)) {
            let (context, endpoint) = (Arc::clone(&self.context), endpoint.clone());
            queries.spawn(async move {
                let view = timeout(ATTEMPT, ask_for_view(&context, &route, &endpoint));
                matches!(view.await, Ok(Ok(Some(_)))).then_some(route)
            });
        }
        first_answer(queries).await
    }
}

async fn first_answer<T: Send + 'static>(mut queries: TaskSet<Option<T>>) -> Option<T> {
    while let Some(answer) = queries.join_next().await {
        if let Ok(Some(answer)) = answer {
            return Some(answer);
        }
    }
    None
}
