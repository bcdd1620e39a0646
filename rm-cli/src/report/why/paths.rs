//! Search for wait-for paths across resources. A path starts at a holder that is itself waiting,
//! and ends at the final blocker or in a cycle.
//!
//! To find what a holder is waiting for, the search looks for requests for other resources that
//! have the holder's node or label. Labels are needed because one task may use two nodes, as with
//! nested `rmctl lock` commands. One node may also run unrelated tasks, which a server cannot
//! distinguish. A cycle is therefore confirmed only if the node and a non-empty label match for
//! every holder on it. The HTTP callers of an agent are separate programs with one node, so only
//! their labels connect them. The default label of such a caller names its process. It connects
//! requests only within one agent, and confirms nothing.
//!
//! **Limits.** The search queries at most [`NAMES_MAX`] resources, to a depth of [`DEPTH_MAX`], in
//! at most [`STEPS_MAX`] steps. It reports at most [`PATHS_MAX`] paths.

use std::collections::HashMap;

use rm_core::id::{Boot, ResourceKey, TypeId};
use rm_core::inspect::{LongWait, NodeRef};
use rm_node::internal::HTTP_CALLERS;

use super::graph::{Graph, GraphHolder, Possession};
use crate::io::exit::{Exit, Failure};
use crate::remote::activity::{Activity, Wanted};
use crate::remote::servers::Servers;

/// Maximum number of resources to query.
const NAMES_MAX: usize = 16;
/// Maximum number of holders on one path.
const DEPTH_MAX: usize = 8;
/// Maximum number of holders that the search examines. A holder counts once per path that reaches
/// it.
const STEPS_MAX: usize = 4_096;
/// Maximum number of paths to report.
const PATHS_MAX: usize = 8;
/// Maximum number of paths to collect. Cycles take priority when the list is truncated.
const FOUND_MAX: usize = 2 * PATHS_MAX;

/// A holder that is itself waiting for another resource.
#[derive(Clone, Debug)]
pub(crate) struct WaitingHolder {
    /// The resource that is held.
    pub(crate) held: ResourceKey,
    /// The node that holds the resource. `label` is the label of that hold.
    pub(crate) node: String,
    pub(crate) boot: Option<Boot>,
    pub(crate) label: String,
    /// The holder's waiting request.
    pub(crate) wait: LongWait,
}

impl WaitingHolder {
    fn owner(&self) -> NodeRef<'_> {
        NodeRef::new(&self.node, self.boot)
    }

    /// Returns `true` if the hold and the request have the same node and the same, possibly empty,
    /// label.
    pub(crate) fn is_one_task(&self) -> bool {
        self.owner().is(self.wait.owner()) && self.label == self.wait.label
    }

    /// Returns `true` if the hold and the request have the same node and the same non-empty label.
    fn is_confirmed_one_task(&self) -> bool {
        is_confirmed_same(self.owner(), &self.label, &self.wait)
    }
}

fn is_confirmed_same(node: NodeRef<'_>, label: &str, wait: &LongWait) -> bool {
    node.is(wait.owner()) && names_a_task(&wait.node, label) && label == wait.label
}

/// Returns `false` for an empty label, and for `PROGRAM (pid N)`, which the HTTP clients use by
/// default.
fn names_a_task(node: &str, label: &str) -> bool {
    let suffix = label
        .strip_suffix(')')
        .and_then(|rest| rest.rsplit_once(" (pid "));
    let has_process_id = suffix.is_some_and(|(_, id)| id.parse::<u32>().is_ok());
    let is_default = has_process_id && node.ends_with(HTTP_CALLERS);
    !label.is_empty() && !is_default
}

/// Returns `true` if the holder and the request have the same program or the same task's label.
fn is_same(holder: &GraphHolder, wait: &LongWait) -> bool {
    let has_same_label = !holder.label.is_empty() && holder.label == wait.label;
    let by_label = has_same_label && names_a_task(&holder.node, &holder.label);
    let by_node =
        holder.owner().is(wait.owner()) && (has_same_label || !holder.node.ends_with(HTTP_CALLERS));
    by_node || by_label
}

/// Returns `true` if the holder may have made the request, which closes a cycle. Different
/// non-empty labels indicate different tasks.
fn is_closing(holder: &GraphHolder, wait: &LongWait) -> bool {
    let differs = !holder.label.is_empty() && !wait.label.is_empty() && holder.label != wait.label;
    is_same(holder, wait) && !differs
}

/// Returns `true` if the holder is or may be using the resource. A node that only caches credit
/// does not count, because it returns the credit even while it waits for other resources.
const fn may_wait(holder: &GraphHolder) -> bool {
    matches!(holder.has, Possession::Held | Possession::Unknown)
}

/// A wait-for path that starts at a holder of the queried resource.
#[derive(Clone, Debug)]
pub(crate) struct Path {
    pub(crate) links: Vec<WaitingHolder>,
    /// The holder at the end of the path, if that holder may have made the path's first request.
    /// The path is then a cycle.
    pub(crate) closing: Option<GraphHolder>,
}

impl Path {
    /// Returns `true` if the last holder on the path waits for a holder that may be the first one.
    pub(crate) const fn is_cycle(&self) -> bool {
        self.closing.is_some()
    }

    /// Returns the index of the youngest lock transaction in a cycle, whose request is denied
    /// automatically. Returns `None` if the path is not a cycle or a request has no transaction.
    pub(crate) fn youngest(&self) -> Option<usize> {
        self.closing.as_ref()?;
        let born = self.links.iter().map(|link| link.wait.transaction);
        let born: Vec<_> = born.collect::<Option<_>>()?;
        let latest = born.iter().max()?;
        born.iter().position(|one| one == latest)
    }

    /// Returns `true` if the path is a cycle, and each holder on it has the same node and non-empty
    /// label as the request that it is assumed to have made.
    pub(crate) fn is_deadlock(&self) -> bool {
        let Some((last, first)) = self.closing.as_ref().zip(self.links.first()) else {
            return false;
        };
        is_confirmed_same(last.owner(), &last.label, &first.wait)
            && self.links.iter().all(WaitingHolder::is_confirmed_one_task)
    }
}

type Name = (TypeId, ResourceKey);

/// The state of a path search, including the graphs fetched so far.
struct PathSearch<'a> {
    servers: &'a mut Servers,
    waits: Vec<LongWait>,
    graphs: HashMap<Name, Option<Graph>>,
    paths: Vec<Path>,
    steps: usize,
}

/// Returns the wait-for paths that start at the blocking holders of `start`.
pub(crate) async fn follow(servers: &mut Servers, start: &Graph) -> Result<Vec<Path>, Failure> {
    let blocking = start
        .holders
        .iter()
        .filter(|holder| !holder.wanted_by.is_empty() && may_wait(holder));
    let blocking: Vec<GraphHolder> = blocking.cloned().collect();
    if blocking.is_empty() {
        return Ok(Vec::new());
    }
    let activity = match Activity::of(servers, b"", Wanted::EachLock { prefix: b"" }).await {
        // Report no paths if the caller is not allowed to see other resources.
        Err(failure) if failure.exit == Exit::DENIED => return Ok(Vec::new()),
        activity => activity?,
    };
    let waits = activity.waits().cloned().collect();
    let name = (start.type_id, start.key.clone());
    let graphs = HashMap::from([(name.clone(), Some(start.clone()))]);
    let mut search = PathSearch {
        servers,
        waits,
        graphs,
        paths: Vec::new(),
        steps: 0,
    };
    let mut way = Vec::new();
    for holder in blocking {
        search.go_on(&name, &holder, &mut way).await?;
    }
    let mut paths = search.paths;
    // List cycles first, since they are more informative than the paths that lead into them.
    paths.sort_by_key(|path| !path.is_cycle());
    paths.truncate(PATHS_MAX);
    Ok(paths)
}

impl PathSearch<'_> {
    /// Extends the path from a holder of `name` to the resources that the holder is waiting for.
    async fn go_on(
        &mut self,
        name: &Name,
        holder: &GraphHolder,
        way: &mut Vec<WaitingHolder>,
    ) -> Result<(), Failure> {
        self.steps += 1;
        if self.steps > STEPS_MAX {
            return Ok(());
        }
        if let Some(first) = way.iter().position(|link| is_closing(holder, &link.wait)) {
            if self.paths.len() < FOUND_MAX {
                self.paths.push(Path {
                    links: way[first..].to_vec(),
                    closing: Some(holder.clone()),
                });
            }
            return Ok(());
        }
        let is_elsewhere = |wait: &&LongWait| {
            is_same(holder, wait) && (wait.type_id, &wait.key) != (name.0, &name.1)
        };
        // Tasks with different labels close no cycle, but can lead back to the same request.
        let is_new = |wait: &&LongWait| way.iter().all(|link| link.wait.order != wait.order);
        let waits = self.waits.iter().filter(is_elsewhere).filter(is_new);
        let mut waits: Vec<_> = waits.cloned().collect();
        // Follow requests with the holder's label first.
        waits.sort_by_key(|wait| wait.label != holder.label);
        let is_deep = way.len() >= DEPTH_MAX;
        if (waits.is_empty() || is_deep) && !way.is_empty() {
            self.end(way);
        }
        for wait in waits {
            if self.paths.len() >= FOUND_MAX || self.steps >= STEPS_MAX || is_deep {
                break;
            }
            let next = (wait.type_id, wait.key.clone());
            let order = wait.order;
            way.push(WaitingHolder {
                held: name.1.clone(),
                node: holder.node.clone(),
                boot: holder.boot,
                label: holder.label.clone(),
                wait,
            });
            let graph = self.graph(&next).await?;
            let before = graph.map_or_else(Vec::new, |graph| {
                let place = graph.waits.iter().position(|wait| wait.order == order);
                let holders = place.map_or_else(Vec::new, |place| graph.transitive_holders(place));
                holders
                    .into_iter()
                    .map(|index| graph.holders[index].clone())
                    .filter(may_wait)
                    .collect()
            });
            if before.is_empty() {
                self.end(way);
            }
            for holder in before {
                Box::pin(self.go_on(&next, &holder, way)).await?;
            }
            way.pop();
        }
        Ok(())
    }

    /// Records a path that cannot be followed further. At most `PATHS_MAX` such paths are kept, so
    /// that there is still space in the list for cycles.
    fn end(&mut self, way: &[WaitingHolder]) {
        if self.paths.len() >= PATHS_MAX {
            return;
        }
        self.paths.push(Path {
            links: way.to_vec(),
            closing: None,
        });
    }

    async fn graph(&mut self, name: &Name) -> Result<Option<&Graph>, Failure> {
        if !self.graphs.contains_key(name) {
            if self.graphs.len() >= NAMES_MAX {
                return Ok(None);
            }
            let view = self.servers.show(name.0, &name.1).await?;
            self.graphs.insert(name.clone(), view.map(Graph::new));
        }
        Ok(self.graphs.get(name).and_then(Option::as_ref))
    }
}

#[cfg(test)]
mod tests {
    use rm_core::inspect::EntryKind;

    use super::super::graph::tests::{entry, order, view};
    use super::*;

    fn holder(node: &str, label: &str) -> GraphHolder {
        let mut holds = entry(EntryKind::Holds, node, "write", 1);
        holds.label = label.into();
        let graph = Graph::new(view("x", vec![holds]));
        graph.holders[0].clone()
    }

    fn wait(node: &str, label: &str) -> LongWait {
        LongWait {
            type_id: TypeId(1),
            type_name: "rw-lock".into(),
            key: ResourceKey::new(b"x").expect("valid name"),
            node: node.into(),
            via: String::new(),
            mode: "write".into(),
            label: label.into(),
            age: std::time::Duration::ZERO,
            order: order(1),
            transaction: None,
        }
    }

    fn cycle(link: [(&str, &str); 2], closing: (&str, &str)) -> Path {
        let [(node, label), (wait_node, wait_label)] = link;
        Path {
            links: vec![WaitingHolder {
                held: ResourceKey::new(b"y").expect("valid name"),
                node: node.into(),
                boot: None,
                label: label.into(),
                wait: wait(wait_node, wait_label),
            }],
            closing: Some(holder(closing.0, closing.1)),
        }
    }

    #[tokio::test]
    async fn search_of_a_dense_graph_terminates_and_reports_paths() {
        // All labels differ, so no cycle ever closes.
        let mut servers = Servers::none();
        let name = |number: u64| {
            let key = ResourceKey::new(&number.to_le_bytes()).expect("valid name");
            (TypeId(1), key)
        };
        let graph = |number: u64| {
            let mut holds = entry(EntryKind::Holds, "n", "write", 1);
            holds.label = format!("holds {number}");
            holds.wanted_by = vec![order(number)];
            let mut waits = entry(EntryKind::Waits, "n", "write", 1);
            waits.order = Some(order(number));
            Graph::new(view("x", vec![holds, waits]))
        };
        let numbers = 0..NAMES_MAX as u64;
        let waits = numbers.clone().map(|number| LongWait {
            key: name(number).1,
            order: order(number),
            ..wait("n", &format!("waits {number}"))
        });
        let mut search = PathSearch {
            servers: &mut servers,
            waits: waits.collect(),
            graphs: numbers
                .map(|number| (name(number), Some(graph(number))))
                .collect(),
            paths: Vec::new(),
            steps: 0,
        };
        let mut way = Vec::new();
        let first = holder("n", "holds 0");
        search
            .go_on(&name(0), &first, &mut way)
            .await
            .expect("no server is queried");
        assert!(search.steps <= STEPS_MAX + 1, "{}", search.steps);
        assert_eq!(search.paths[0].links.len(), DEPTH_MAX);
        assert!(!search.paths[0].is_cycle());
    }

    #[test]
    fn different_labels_on_one_node_do_not_close_a_cycle() {
        assert!(!is_closing(&holder("n", "a"), &wait("n", "b")));
        assert!(is_closing(&holder("n", "a"), &wait("n", "a")));
        assert!(is_closing(&holder("n", ""), &wait("n", "b")));
        assert!(is_closing(&holder("m", "a"), &wait("n", "a")));
    }

    #[test]
    fn http_callers_of_one_agent_are_connected_only_by_labels() {
        assert!(!is_same(&holder("a/http", "x"), &wait("a/http", "y")));
        assert!(!is_same(&holder("a/http", ""), &wait("a/http", "")));
        assert!(is_same(&holder("a/http", "x"), &wait("a/http", "x")));
    }

    #[test]
    fn default_label_of_an_http_caller_names_a_process_and_not_a_task() {
        let label = "billing (pid 1)";
        assert!(is_same(&holder("a/http", label), &wait("a/http", label)));
        assert!(!is_same(&holder("a/http", label), &wait("b/http", label)));

        let caller = ("a/http", label);
        assert!(!cycle([caller, caller], caller).is_deadlock());
    }

    #[test]
    fn youngest_is_the_latest_transaction_and_requires_all_transactions() {
        let mut path = cycle([("n", "a"), ("n", "a")], ("n", "a"));
        path.links.push(path.links[0].clone());
        assert_eq!(path.youngest(), None, "the requests have no transactions");
        path.links[0].wait.transaction = Some(order(7));
        assert_eq!(path.youngest(), None);
        path.links[1].wait.transaction = Some(order(3));
        assert_eq!(path.youngest(), Some(0));
        path.closing = None;
        assert_eq!(path.youngest(), None, "not a cycle");
    }

    #[test]
    fn cycle_is_a_deadlock_only_if_all_labels_match() {
        let same = [("n", "a"), ("n", "a")];
        assert!(cycle(same, ("n", "a")).is_deadlock());
        assert!(!cycle(same, ("n", "")).is_deadlock());
        assert!(!cycle(same, ("m", "a")).is_deadlock());
        assert!(!cycle([("n", ""), ("n", "")], ("n", "")).is_deadlock());
        assert!(!cycle([("n", "b"), ("n", "a")], ("n", "a")).is_deadlock());
    }
}
