//! The path locks that block a name from another resource.
//!
//! A lock on `a` covers `a/b`, and a request for `a/b` waits at `a`. The resource `a/b` then shows
//! neither a holder nor a waiter. The path `/a/` is also locked under another name, which is `a`.

use rm_core::id::ResourceKey;
use rm_core::inspect::ResourceView;
use rm_core::resource::ResourceType as _;
use rm_types::PathType;

use super::graph::{Graph, GraphHolder, Possession};
use crate::io::output::{Output, readable};
use crate::remote::servers::Servers;

/// The modes that cover all paths below a path.
const COVERING_MODES: [&str; 2] = ["Read", "Write"];

/// Returns the path locks with another name that are known to cover `name`, nearest first.
///
/// Most names are not paths, so an ancestor that cannot be inspected is ignored.
pub(crate) async fn covering(servers: &mut Servers, name: &ResourceKey) -> Vec<ResourceView> {
    let steps = PathType::steps(name.as_bytes(), true).unwrap_or_default();
    let mut found = Vec::new();
    for (height, (path, _)) in steps.iter().rev().enumerate() {
        if let Ok(key) = ResourceKey::new(path)
            && key != *name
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
pub(crate) async fn held(servers: &mut Servers, name: &ResourceKey) -> Option<ResourceKey> {
    let covers = |holder: &GraphHolder| {
        holder.has != Possession::Cached && COVERING_MODES.contains(&holder.mode.as_str())
    };
    let mut graphs = covering(servers, name).await.into_iter().map(Graph::new);
    let held = graphs.find(|graph| graph.holders.iter().any(covers));
    held.map(|graph| graph.key)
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
