//! The state of one resource, together with what its holders are waiting for.

use rm_core::id::ResourceKey;
use rm_core::resource::ResourceType as _;
use rm_node::internal::relays;
use rm_types::SemaphoreType;

use super::graph::{Graph, GraphHolder, Possession};
use super::paths::{Path, follow};
use super::subject::Subject;
use super::survey::{Survey, Surveyed, Verdict};
use crate::io::exit::Failure;
use crate::remote::servers::Servers;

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

#[cfg(test)]
pub(super) mod tests {
    use rm_core::inspect::ResourceView;

    use super::*;

    /// Explains a busy resource whose holders wait for nothing.
    pub(in crate::report::why) fn busy(view: ResourceView) -> Explanation {
        Explanation {
            graph: Graph::new(view),
            verdict: Verdict::Busy,
            paths: Vec::new(),
            unasked_relay: None,
            other_limit: None,
        }
    }
}
