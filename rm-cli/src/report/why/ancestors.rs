//! The path locks that block a name from another resource.
//!
//! A lock on `a` covers `a/b`, and a request for `a/b` waits at `a`. The resource `a/b` then shows
//! neither a holder nor a waiter. The path `/a/` is also locked under another name, which is `a`.

use rm_core::id::ResourceKey;
use rm_core::inspect::ResourceView;
use rm_core::resource::ResourceType as _;
use rm_types::PathType;

use super::graph::{Graph, GraphHolder, Possession};
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Output, readable};
use crate::remote::keys::path_keys;
use crate::remote::servers::Servers;

/// The modes that cover all paths below a path.
const COVERING_MODES: [&str; 2] = ["Read", "Write"];

/// Returns the path locks with another name that are known to cover `name`, nearest first.
///
/// Most names are not paths, so an ancestor that cannot be inspected is ignored.
/// [`Servers::doubts`] reports an ancestor whose server cannot tell.
pub(crate) async fn covering(servers: &mut Servers, name: &ResourceKey) -> Vec<ResourceView> {
    let mut found = Vec::new();
    for (height, key) in path_keys(name).enumerate() {
        if key != *name
            && let Ok(Some(view)) = servers.show(PathType::ID, &key).await
        {
            let blocks = |mode: &str| height == 0 || COVERING_MODES.contains(&mode);
            let graph = Graph::new(view.clone());
            let mut holders = graph.holders.iter();
            if holders.any(|holder| holder.has != Possession::Cached && blocks(&holder.mode))
                || graph.waits.iter().any(|wait| blocks(&wait.mode))
            {
                found.push(view);
            }
        }
    }
    found
}

/// Returns the nearest of the [`covering`] path locks that has a holder, and not only waiters.
/// Fails if none is known, but one may exist.
pub(crate) async fn held(
    servers: &mut Servers,
    name: &ResourceKey,
) -> Result<Option<ResourceKey>, Failure> {
    let mut doubts = servers.doubts(&[PathType::ID], name).await?;
    let covers = |holder: &GraphHolder| {
        holder.has != Possession::Cached && COVERING_MODES.contains(&holder.mode.as_str())
    };
    let mut graphs = covering(servers, name).await.into_iter().map(Graph::new);
    if let Some(graph) = graphs.find(|graph| graph.holders.iter().any(covers)) {
        return Ok(Some(graph.key));
    }

    // A root may have failed during the queries.
    doubts.extend(servers.doubts(&[PathType::ID], name).await?);
    let Some(doubt) = doubts.first() else {
        return Ok(None);
    };
    let error = format!("a lock on an ancestor may cover this path: {doubt}");
    Err(Failure::new(Exit::UNAVAILABLE, error).hint("try again in a few seconds"))
}

/// Returns the sentence that explains why the path lock `covering` is reported for `name`.
pub(crate) fn describe(name: &ResourceKey, covering: &ResourceKey) -> String {
    format!(
        "the path '{}' is covered by the path lock '{}'",
        readable(name.as_bytes()),
        readable(covering.as_bytes())
    )
}

/// Prints a notice for each of `graphs` that belongs to a covering path lock.
pub(crate) fn notice(name: &ResourceKey, graphs: &[Graph], output: Output) {
    // The key of a semaphore also differs from its name.
    let is_covering = |graph: &&Graph| graph.type_id == PathType::ID && graph.key != *name;
    for graph in graphs.iter().filter(is_covering) {
        output.notice("rmctl", &describe(name, &graph.key));
    }
}
