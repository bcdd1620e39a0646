//! The state of one resource, together with what its holders are waiting for.

use rm_node::internal::relays;

use super::graph::{Graph, GraphHolder, Possession};
use super::paths::{Path, follow};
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
            graph,
            verdict,
            paths,
        })
    }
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
        }
    }
}
