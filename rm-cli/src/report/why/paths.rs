//! Search for wait-for paths across resources. A path starts at a holder that is itself waiting,
//! and ends at the final blocker or in a cycle.
//!
//! A server cannot see tasks, so it needs [`Evidence`] that a holder is waiting. A lock transaction
//! and nested `rmctl lock` commands provide it. An equal node or label is only a hint, because one
//! node runs many tasks, and a label often names a host or a kind of work. The HTTP callers of an
//! agent are separate programs with one node, so only their labels connect them. The default label
//! of such a caller names its process, and connects requests only within one agent.
//!
//! **Limits.** The search queries at most [`NAMES_MAX`] resources, to a depth of [`DEPTH_MAX`], in
//! at most [`STEPS_MAX`] steps. It reports at most [`PATHS_MAX`] paths.

use std::collections::HashMap;

use rm_core::id::{Boot, ResourceKey, TypeId};
use rm_core::inspect::LongWait;
use rm_core::resource::ResourceType as _;
use rm_node::internal::HTTP_CALLERS;
use rm_types::{ByteRangeType, SemaphoreType};

use super::graph::{Graph, GraphHolder, GraphWait, Possession};
use crate::io::exit::{Exit, Failure};
use crate::remote::activity::{Activity, Wanted};
use crate::remote::nesting::is_inside;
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

/// The reason to connect a holder with a waiting request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Evidence {
    /// Their nodes or labels match, but they may belong to independent tasks.
    Hint,
    /// The holder cannot finish before the request ends.
    Confirmed,
}

/// A holder that may itself be waiting.
#[derive(Clone, Debug)]
pub(crate) struct WaitingHolder {
    /// The resource that is held.
    pub(crate) held: ResourceKey,
    /// The node that holds the resource. `label` is the label of that hold.
    pub(crate) node: String,
    pub(crate) boot: Option<Boot>,
    pub(crate) label: String,
    /// Whether the node has reported the hold.
    pub(crate) has: Possession,
    /// The waiting request.
    pub(crate) wait: LongWait,
    /// The amount of the request. Empty if it is unknown or the type has fixed modes.
    pub(crate) amount: String,
    pub(crate) evidence: Evidence,
    /// Whether the request may be granted although the next holder on the path keeps its hold.
    has_alternative: bool,
}

impl WaitingHolder {
    fn new(held: &ResourceKey, holder: &GraphHolder, wait: LongWait, evidence: Evidence) -> Self {
        Self {
            held: held.clone(),
            node: holder.node.clone(),
            boot: holder.boot,
            label: holder.label.clone(),
            has: holder.has,
            wait,
            amount: String::new(),
            evidence,
            has_alternative: false,
        }
    }

    /// Records the details of the request, and returns the holders that it waits for in `graph`.
    fn complete(&mut self, graph: &Graph) -> Vec<GraphHolder> {
        let is_request = |wait: &GraphWait| wait.order == self.wait.order;
        let Some(place) = graph.waits.iter().position(is_request) else {
            return Vec::new();
        };
        self.amount.clone_from(&graph.waits[place].amount);

        // Any holder of interchangeable units may supply the missing ones.
        let has_amounts = graph.holders.iter().any(|holder| !holder.amount.is_empty());
        let is_pool = graph.type_id == SemaphoreType::ID
            || (has_amounts && graph.type_id != ByteRangeType::ID);
        self.has_alternative = is_pool && (graph.holders.len() > 1 || graph.omitted > 0);

        let blocking = graph.transitive_holders(place).into_iter();
        let blocking = blocking.map(|index| graph.holders[index].clone());
        blocking.filter(may_wait).collect()
    }
}

/// Returns `false` for `PROGRAM (pid N)`, which the HTTP clients use as their default label.
fn names_a_task(node: &str, label: &str) -> bool {
    let suffix = label
        .strip_suffix(')')
        .and_then(|rest| rest.rsplit_once(" (pid "));
    let has_process_id = suffix.is_some_and(|(_, id)| id.parse::<u32>().is_ok());
    !(has_process_id && node.ends_with(HTTP_CALLERS))
}

/// Returns the reason to assume that `holder`, a holder of `name`, is waiting for `wait`.
fn evidence(name: &Name, holder: &GraphHolder, wait: &LongWait) -> Option<Evidence> {
    let encloses = |boot| is_inside(&wait.node, &holder.node, boot);
    if holder.boot.is_some_and(encloses) {
        return Some(match holder.has {
            Possession::Held => Evidence::Confirmed,
            Possession::Cached | Possession::Unknown => Evidence::Hint,
        });
    }

    // Within one node, such a request is a conversion or belongs to another task.
    if (wait.type_id, &wait.key) == (name.0, &name.1) {
        return None;
    }
    match holder.transaction.zip(wait.transaction) {
        Some((held, waiting)) => (held == waiting).then_some(Evidence::Confirmed),
        None => may_be_one_task(holder, wait).then_some(Evidence::Hint),
    }
}

/// Returns `true` if the holder and the request have the same program or the same task's label.
/// Different non-empty labels indicate different tasks.
fn may_be_one_task(holder: &GraphHolder, wait: &LongWait) -> bool {
    let is_same_node = holder.owner().is(wait.owner());
    if holder.label.is_empty() || wait.label.is_empty() {
        return is_same_node && !holder.node.ends_with(HTTP_CALLERS);
    }
    holder.label == wait.label && (is_same_node || names_a_task(&holder.node, &holder.label))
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
    /// Whether the last request waits for the first holder.
    pub(crate) is_cycle: bool,
}

impl Path {
    /// Returns the index of the youngest lock transaction in a deadlock, whose request is denied
    /// automatically. Returns `None` if the path is no deadlock or a request has no transaction.
    pub(crate) fn youngest(&self) -> Option<usize> {
        if !self.is_deadlock() {
            return None;
        }

        let born = self.links.iter().map(|link| link.wait.transaction);
        let born: Vec<_> = born.collect::<Option<_>>()?;
        let latest = born.iter().max()?;
        born.iter().position(|one| one == latest)
    }

    /// Returns `true` if the path is a cycle in which no request can be granted.
    pub(crate) fn is_deadlock(&self) -> bool {
        let is_stuck =
            |link: &WaitingHolder| link.evidence == Evidence::Confirmed && !link.has_alternative;
        self.is_cycle && self.links.iter().all(is_stuck)
    }

    /// Returns `true` if every holder on the path is known to wait.
    pub(crate) fn is_confirmed(&self) -> bool {
        (self.links.iter()).all(|link| link.evidence == Evidence::Confirmed)
    }
}

type Name = (TypeId, ResourceKey);

/// The state of a path search, including the graphs fetched so far.
struct PathSearch<'a> {
    servers: &'a mut Servers,
    /// The queried resource.
    start: Name,
    waits: Vec<LongWait>,
    graphs: HashMap<Name, Option<Graph>>,
    paths: Vec<Path>,
    steps: usize,
}

/// Returns the wait-for paths that start at the blocking holders of `start`.
pub(crate) async fn follow(servers: &mut Servers, start: &Graph) -> Result<Vec<Path>, Failure> {
    let is_blocking = |holder: &&GraphHolder| !holder.wanted_by.is_empty() && may_wait(holder);
    let blocking = Vec::from_iter(start.holders.iter().filter(is_blocking));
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
        start: name.clone(),
        waits,
        graphs,
        paths: Vec::new(),
        steps: 0,
    };
    let mut way = Vec::new();
    for holder in blocking {
        search.go_on(&name, holder, &mut way).await?;
    }
    let mut paths = search.paths;
    // List facts before hints, and cycles before the paths that lead into them. A cycle through
    // the queried resource precedes other cycles.
    paths.sort_by_key(|path| {
        let is_elsewhere = path.links.iter().all(|link| link.held != start.key);
        let (is_deadlock, is_confirmed) = (path.is_deadlock(), path.is_confirmed());
        (!is_deadlock, !is_confirmed, !path.is_cycle, is_elsewhere)
    });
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

        let waits = self.waits_of(name, holder);
        for (wait, evidence) in &waits {
            if let Some(first) = way.iter().position(|link| link.wait.order == wait.order) {
                let closing = WaitingHolder::new(&name.1, holder, wait.clone(), *evidence);
                self.close(&way[first..], closing);
                return Ok(());
            }
        }

        let is_deep = way.len() >= DEPTH_MAX;
        if (waits.is_empty() || is_deep) && !way.is_empty() {
            self.end(way);
        }
        for (wait, evidence) in waits {
            if self.paths.len() >= FOUND_MAX || self.steps >= STEPS_MAX || is_deep {
                break;
            }

            let next = (wait.type_id, wait.key.clone());
            let mut link = WaitingHolder::new(&name.1, holder, wait, evidence);
            let graph = self.graph(&next).await?;
            let blocking = graph.map_or_else(Vec::new, |graph| link.complete(graph));
            way.push(link);

            if blocking.is_empty() {
                self.end(way);
            }
            for holder in blocking {
                Box::pin(self.go_on(&next, &holder, way)).await?;
            }
            way.pop();
        }
        Ok(())
    }

    /// Returns the requests that a holder of `name` may be waiting for, the most likely first.
    fn waits_of(&self, name: &Name, holder: &GraphHolder) -> Vec<(LongWait, Evidence)> {
        let with_evidence = |wait: &LongWait| {
            let evidence = evidence(name, holder, wait)?;
            Some((wait.clone(), evidence))
        };
        let mut waits = Vec::from_iter(self.waits.iter().filter_map(with_evidence));

        let is_confirmed = |(_, evidence): &(LongWait, Evidence)| *evidence == Evidence::Confirmed;
        if waits.iter().any(is_confirmed) {
            waits.retain(is_confirmed);
        }

        // The limits of the search must not hide a cycle through the queried resource.
        let is_for_start =
            |wait: &LongWait| (wait.type_id, &wait.key) == (self.start.0, &self.start.1);
        waits.sort_by_key(|(wait, _)| (wait.label != holder.label, !is_for_start(wait)));
        waits
    }

    /// Records a cycle. The path may have entered it through another holder than `closing`, which
    /// is the holder that the last request waits for.
    fn close(&mut self, way: &[WaitingHolder], closing: WaitingHolder) {
        if self.paths.len() >= FOUND_MAX {
            return;
        }

        let mut links = way.to_vec();
        links[0] = WaitingHolder {
            amount: way[0].amount.clone(),
            has_alternative: way[0].has_alternative,
            ..closing
        };
        self.paths.push(Path {
            links,
            is_cycle: true,
        });
    }

    /// Records a path that cannot be followed further. At most `PATHS_MAX` such paths are kept, so
    /// that there is still space in the list for cycles.
    fn end(&mut self, way: &[WaitingHolder]) {
        if self.paths.len() >= PATHS_MAX {
            return;
        }
        self.paths.push(Path {
            links: way.to_vec(),
            is_cycle: false,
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

    use super::super::graph::tests::{crowd, entry, order, view};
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

    fn name(key: &str) -> Name {
        let key = ResourceKey::new(key.as_bytes()).expect("valid name");
        (TypeId(1), key)
    }

    /// Returns the evidence that a holder of `y` waits for `x`.
    fn between(holder: &GraphHolder, wait: &LongWait) -> Option<Evidence> {
        evidence(&name("y"), holder, wait)
    }

    /// Returns a cycle of the lock transactions with these ordering keys.
    fn cycle(transactions: &[u64]) -> Path {
        let link = |&born: &u64| {
            let wait = LongWait {
                transaction: Some(order(born)),
                ..wait("n", "")
            };
            WaitingHolder::new(&name("y").1, &holder("n", ""), wait, Evidence::Confirmed)
        };
        Path {
            links: transactions.iter().map(link).collect(),
            is_cycle: true,
        }
    }

    #[tokio::test]
    async fn search_of_a_dense_graph_terminates_and_reports_paths() {
        // Each holder may be waiting for every other resource.
        let mut servers = Servers::default();
        let name = |number: u64| {
            let key = ResourceKey::new(&number.to_le_bytes()).expect("valid name");
            (TypeId(1), key)
        };
        let graph = |number: u64| {
            let mut holds = entry(EntryKind::Holds, "n", "write", 1);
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
            start: name(0),
            waits: waits.collect(),
            graphs: numbers
                .map(|number| (name(number), Some(graph(number))))
                .collect(),
            paths: Vec::new(),
            steps: 0,
        };
        let mut way = Vec::new();
        let first = holder("n", "");
        search
            .go_on(&name(0), &first, &mut way)
            .await
            .expect("no server is queried");
        assert!(search.steps <= STEPS_MAX + 1, "{}", search.steps);
        assert_eq!(search.paths.len(), FOUND_MAX);
        assert!(!search.paths.iter().any(Path::is_deadlock));
    }

    #[test]
    fn nodes_and_labels_are_at_most_a_hint() {
        let (hint, default) = (Some(Evidence::Hint), "billing (pid 1)");
        for (held, waiting, expected) in [
            (("n", "a"), ("n", "a"), hint),
            (("n", "a"), ("n", "b"), None),
            (("n", ""), ("n", "b"), hint),
            (("m", "a"), ("n", "a"), hint),
            (("m", ""), ("n", ""), None),
            (("a/http", "x"), ("a/http", "x"), hint),
            (("a/http", "x"), ("a/http", "y"), None),
            (("a/http", ""), ("a/http", ""), None),
            (("a/http", default), ("a/http", default), hint),
            (("a/http", default), ("b/http", default), None),
        ] {
            let found = between(&holder(held.0, held.1), &wait(waiting.0, waiting.1));
            assert_eq!(found, expected, "{held:?} and {waiting:?}");
        }
    }

    #[test]
    fn transactions_override_labels() {
        let (mut holder, mut wait) = (holder("n", "a"), wait("n", "a"));
        (holder.transaction, wait.transaction) = (Some(order(1)), Some(order(2)));
        assert_eq!(between(&holder, &wait), None);

        (wait.label, wait.transaction) = ("b".into(), holder.transaction);
        assert_eq!(between(&holder, &wait), Some(Evidence::Confirmed));
    }

    #[test]
    fn youngest_is_the_latest_transaction_of_a_deadlock() {
        let mut path = cycle(&[3, 7]);
        assert_eq!(path.youngest(), Some(1));
        path.links[0].evidence = Evidence::Hint;
        assert_eq!(path.youngest(), None);
    }

    #[test]
    fn cycle_through_one_of_several_permit_holders_is_no_deadlock() {
        let is_deadlock = |holders| {
            let mut semaphore = Graph::new(crowd(holders, 1));
            semaphore.type_id = SemaphoreType::ID;
            let mut path = cycle(&[3, 7]);
            path.links[0].complete(&semaphore);
            path.is_deadlock()
        };
        assert_eq!([1, 2].map(is_deadlock), [true, false]);
    }
}
