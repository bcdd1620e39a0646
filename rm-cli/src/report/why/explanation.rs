//! The state of one resource, together with what its holders are waiting for.

use std::time::{Duration, Instant};

use rm_core::id::ResourceKey;
use rm_core::inspect::{Entry, EntryKind, ResourceView};
use rm_core::resource::ResourceType as _;
use rm_node::internal::relays;
use rm_types::{PathType, SemaphoreType};

use super::graph::{Graph, GraphHolder, INTENTIONS, Possession};
use super::paths::{Path, follow};
use super::subject::Subject;
use super::survey::{Survey, Surveyed, Verdict};
use crate::io::exit::Failure;
use crate::remote::pages::Pages;
use crate::remote::servers::Servers;
use crate::remote::servers::many::Shown;

/// Time after which no further path is searched for a blocker.
const PATH_SEARCH_TIME: Duration = Duration::from_millis(500);

/// Everything that `why` reports about one resource.
#[derive(Debug)]
pub(crate) struct Explanation {
    pub(crate) graph: Graph,
    pub(crate) verdict: Verdict,
    pub(crate) paths: Vec<Path>,
    /// The relay of a blocking holder, if it was not asked what that holder is waiting for.
    pub(super) unasked_relay: Option<String>,
    /// The semaphore that this one waits for, which has the same name and another limit.
    pub(crate) other_limit: Option<ResourceKey>,
    /// The paths below this one whose holders block a request for it.
    pub(crate) blocking_paths: Vec<ResourceKey>,
}

impl Explanation {
    /// Explains each resource of `survey`.
    pub(crate) async fn of_each(
        servers: &mut Servers,
        survey: Survey,
    ) -> Result<Vec<Self>, Failure> {
        let mut explanations = Vec::new();
        for resource in survey.resources {
            explanations.push(Self::of(servers, resource).await?);
        }
        Ok(explanations)
    }

    /// Follows the holders of `resource` to the other resources that they wait for.
    pub(crate) async fn of(servers: &mut Servers, resource: Surveyed) -> Result<Self, Failure> {
        let Surveyed { graph, verdict, .. } = resource;
        let paths = follow(servers, &graph).await?;

        let blocks = |it: &&GraphHolder| it.has == Possession::Held && !it.wanted_by.is_empty();
        let blocking = graph.holders.iter().filter(blocks);
        let mut nearest = blocking.filter_map(|holder| Some(relays(&holder.via).last()?.0));
        let unasked = nearest.find(|relay| paths.is_empty() && !servers.includes(relay));
        Ok(Self {
            unasked_relay: unasked.map(String::from),
            other_limit: find_other_limit(servers, &graph).await,
            blocking_paths: find_blocking_paths(servers, &graph).await,
            graph,
            verdict,
            paths,
        })
    }
}

/// Returns the held semaphore with the same name, if `graph` is a semaphore that has waiters but no
/// holder.
async fn find_other_limit(servers: &mut Servers, graph: &Graph) -> Option<ResourceKey> {
    if graph.type_id != SemaphoreType::ID || graph.is_held() || graph.waits.is_empty() {
        return None;
    }
    let (name, _) = SemaphoreType::split(&graph.key)?;
    let subject = Subject::named(&ResourceKey::new(name).ok()?, Some(SemaphoreType::ID));

    // The rest of the report is valid even if this query fails.
    let survey = Survey::of(servers, &subject).await.ok()?;
    let is_sibling = |key: &ResourceKey| {
        *key != graph.key && SemaphoreType::split(key).is_some_and(|(other, _)| other == name)
    };
    let resources = survey.resources.into_iter();
    let held = resources.filter(|resource| resource.is_held);
    held.map(|resource| resource.graph.key).find(is_sibling)
}

/// Returns the paths for which the blockers of the path in `graph` hold it, if all of those blockers
/// hold only an intention.
async fn find_blocking_paths(servers: &mut Servers, graph: &Graph) -> Vec<ResourceKey> {
    let blockers = graph
        .holders
        .iter()
        .filter(|holder| !holder.wanted_by.is_empty());
    let is_intention = |holder: &GraphHolder| INTENTIONS.contains(&&*holder.mode);
    let has_only_intentions =
        blockers.clone().next().is_some() && blockers.clone().all(is_intention);
    if graph.type_id != PathType::ID || !has_only_intentions {
        return Vec::new();
    }

    let deadline = Instant::now() + PATH_SEARCH_TIME;
    let below = paths_below(servers, &graph.key).await;
    let shown = servers.show_many(PathType::ID, &below, deadline).await;
    let is_blocker = |hold: &Entry| {
        blockers.clone().any(|blocker| {
            let has_mode = blocker.mode.strip_prefix("Intent") == Some(&hold.mode);
            has_mode && blocker.owner().is(hold.owner())
        })
    };
    let views = shown.into_iter().filter_map(|shown| match shown {
        Shown::View(view) => view,
        Shown::Failed | Shown::Unasked => None,
    });
    let has_blocker = |view: &ResourceView| {
        let mut holds = view
            .entries
            .iter()
            .filter(|entry| entry.kind == EntryKind::Holds);
        holds.any(is_blocker)
    };
    views.filter(has_blocker).map(|view| view.key).collect()
}

/// Returns the paths below `ancestor` that are on the first page of each server's list.
async fn paths_below(servers: &mut Servers, ancestor: &ResourceKey) -> Vec<ResourceKey> {
    let prefix = match ancestor.as_bytes() {
        b"/" => Vec::new(),
        path => [path, b"/"].concat(),
    };

    let mut paths = Vec::new();
    for server in servers.each() {
        let mut pages = Pages::from_type(PathType::ID, prefix.clone());
        let page = pages.next(&mut server.asked).await.ok().flatten();
        let listed = page.into_iter().flatten();
        paths.extend(
            listed
                .filter(|resource| resource.type_id == PathType::ID)
                .map(|resource| resource.key),
        );
    }
    paths
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Explains a busy resource whose holders wait for nothing.
    pub(in crate::report::why) fn busy(view: ResourceView) -> Explanation {
        Explanation {
            graph: Graph::new(view),
            verdict: Verdict::Busy,
            paths: Vec::new(),
            unasked_relay: None,
            other_limit: None,
            blocking_paths: Vec::new(),
        }
    }
}
