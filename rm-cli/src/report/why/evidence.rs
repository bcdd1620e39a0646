//! Queries for the holders of a lock, each with the reasons why its answer may be incomplete.
//!
//! An empty answer proves that a lock is free only if its root knew all loans both before and after
//! the query. [`Observation::conclude`] decides this for every query.

use rm_core::id::{ResourceKey, TypeId};
use rm_core::inspect::ResourceView;
use rm_core::resource::ResourceType as _;
use rm_types::PathType;

use super::ancestors;
use super::graph::Graph;
use crate::io::exit::{Exit, Failure};
use crate::remote::keys::TYPES;
use crate::remote::servers::Servers;

/// The answer of a resource's root.
pub(crate) struct Observation {
    /// The resource, or `None` if the root has not reported it.
    pub(crate) view: Option<ResourceView>,
    /// The holders and waiters of `view`, and the doubts about them.
    pub(crate) graph: Graph,
}

impl Observation {
    /// Queries one resource.
    pub(crate) async fn of(
        servers: &mut Servers,
        type_id: TypeId,
        key: &ResourceKey,
    ) -> Result<Self, Failure> {
        let doubts = servers.doubts(&[type_id], key).await?;
        let view = match servers.show(type_id, key).await {
            // An unresponsive root is one of the doubts, and no other member knows the state.
            Err(failure) if failure.exit != Exit::DENIED && !doubts.is_empty() => None,
            view => view?,
        };
        Self::conclude(servers, &[type_id], key, view, doubts).await
    }

    /// Like [`of`](Self::of), but treats a resource that no server lists as unreported.
    pub(crate) async fn of_listed(
        servers: &mut Servers,
        type_id: TypeId,
        key: &ResourceKey,
    ) -> Result<Self, Failure> {
        let doubts = servers.doubts(&[type_id], key).await?;
        let listed = servers.called(key).await?;
        let view = match listed.iter().any(|summary| summary.type_id == type_id) {
            true => servers.show(type_id, key).await?,
            false => None,
        };
        Self::conclude(servers, &[type_id], key, view, doubts).await
    }

    /// Queries the resources that are called `name`, and then the path locks that cover `name`. If
    /// there are none, returns one observation without a view.
    pub(crate) async fn of_name(
        servers: &mut Servers,
        name: &ResourceKey,
    ) -> Result<Vec<Self>, Failure> {
        let doubts = servers.doubts(&TYPES, name).await?;
        let mut found = Vec::new();
        for summary in servers.called(name).await? {
            found.push(Self::of(servers, summary.type_id, &summary.key).await?);
        }

        // A resource may have been released since it was listed.
        found.retain(|seen| seen.view.is_some() || !seen.graph.is_complete());

        for view in ancestors::covering(servers, name).await {
            // A covered path must not be reported as free.
            found.retain(|seen| seen.graph.type_id != PathType::ID || !seen.graph.is_free());
            let key = view.key.clone();
            let covering = Self::conclude(servers, &[PathType::ID], &key, Some(view), Vec::new());
            found.push(covering.await?);
        }

        if found.is_empty() {
            servers.require_visible(None, name).await?;
            found.push(Self::conclude(servers, &TYPES, name, None, doubts).await?);
        }
        Ok(found)
    }

    /// Combines an answer with the `doubts` from before the query, or else with the current ones.
    async fn conclude(
        servers: &mut Servers,
        types: &[TypeId],
        key: &ResourceKey,
        view: Option<ResourceView>,
        mut doubts: Vec<String>,
    ) -> Result<Self, Failure> {
        // The root may have lost the resource during the query.
        if doubts.is_empty() {
            doubts = servers.doubts(types, key).await?;
        }

        let graph = match view.clone() {
            Some(view) => Graph {
                doubts,
                ..Graph::new(view)
            },
            None => Graph::unreported(key, doubts),
        };
        Ok(Self { view, graph })
    }
}
