//! The wait-for graph of one resource, built from a server's view of that resource.
//!
//! A request has an edge to each older request that it is queued behind, and to each holder that
//! was asked to release the resource for that request. The edges are read from the same state that
//! decides which requests are granted, at the servers and at the holders' own nodes. If a node does
//! not report an edge, the edge is omitted, never guessed.

use std::time::Duration;

use rm_core::id::{Boot, Order, ResourceKey, TypeId};
use rm_core::inspect::{ENTRIES_MAX, Entry, EntryKind, NodeRef, ResourceView};
use rm_node::internal::{BEFORE_RESTART, is_behind};
use schemars::JsonSchema;
use serde::Serialize;

use crate::report::usage::Usage;

/// With this many holders and loans in an answer, its omitted entries need not be requests.
const CROWD: usize = 64;
/// The modes in which an ancestor covers no path below it.
pub(super) const INTENTIONS: [&str; 2] = ["IntentRead", "IntentWrite"];

/// The holders and waiting requests of one resource, and the wait-for edges between them.
#[derive(Clone, Debug)]
pub(crate) struct Graph {
    pub(crate) type_id: TypeId,
    pub(crate) type_name: String,
    pub(crate) key: ResourceKey,
    /// The holders, and the nodes whose credit blocks a request.
    pub(crate) holders: Vec<GraphHolder>,
    /// The waiting requests except the standbys, oldest first.
    pub(crate) waits: Vec<GraphWait>,
    /// The requests that are expected to wait indefinitely, oldest first. They have no edges.
    pub(crate) standbys: Vec<GraphWait>,
    /// The length of the queue, including the requests that the server omitted.
    pub(crate) queue: QueueLength,
    /// The number of nodes that have the resource cached and block no request.
    pub(crate) caches: usize,
    /// The number of entries that the server omitted.
    pub(crate) omitted: u32,
    /// Human-readable reasons why there may be unreported holders.
    pub(crate) doubts: Vec<String>,
    pub(crate) fence: u64,
    /// Whether a forced release waits for some of the holders.
    pub(crate) is_revoked: bool,
}

/// The number of requests that wait for a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QueueLength {
    pub(crate) count: u64,
    pub(crate) precision: Precision,
}

/// How a count relates to the true number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, JsonSchema, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Precision {
    /// The count is the true number.
    Exact,
    /// The count includes omitted entries, of which nearly all are requests.
    About,
    /// The true number may be higher.
    AtLeast,
}

impl std::fmt::Display for QueueLength {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let prefix = match self.precision {
            Precision::Exact => "",
            Precision::About => "about ",
            Precision::AtLeast => "at least ",
        };
        write!(f, "{prefix}{}", self.count)
    }
}

/// Whether a node is using the resource, has only cached it, or is in an unknown state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Possession {
    /// The credit is cached at a node that was asked to return it.
    Cached,
    /// The resource is in use.
    Held,
    /// The node has not answered the query, and may be using the resource.
    Unknown,
}

/// A node that holds the resource, or whose credit blocks a request.
#[derive(Clone, Debug)]
pub(crate) struct GraphHolder {
    /// The holder's index in the entries of the server's view.
    pub(crate) entry: usize,
    pub(crate) has: Possession,
    pub(crate) node: String,
    pub(crate) boot: Option<Boot>,
    pub(crate) via: String,
    pub(crate) mode: String,
    pub(crate) amount: String,
    pub(crate) label: String,
    /// The ordering key of the hold's lock transaction.
    pub(crate) transaction: Option<Order>,
    pub(crate) age: Duration,
    pub(crate) fence: Option<u64>,
    pub(crate) guards: u32,
    /// The remaining lease time, if the node is disconnected.
    pub(crate) lease_left: Option<Duration>,
    /// Indices of the requests for which this holder was asked to release the resource.
    pub(crate) wanted_by: Vec<usize>,
    /// The time since this holder was asked to release the resource.
    pub(crate) asked: Option<Duration>,
    /// Whether the holder has waited as a standby, and is thus expected to keep the resource.
    pub(crate) is_leader: bool,
}

/// A waiting request.
#[derive(Clone, Debug)]
pub(crate) struct GraphWait {
    /// The request's index in the entries of the server's view.
    #[cfg_attr(
        not(feature = "http"),
        expect(dead_code, reason = "only the web page needs it")
    )]
    pub(crate) entry: usize,
    pub(crate) node: String,
    pub(crate) boot: Option<Boot>,
    pub(crate) via: String,
    pub(crate) mode: String,
    pub(crate) amount: String,
    pub(crate) label: String,
    pub(crate) age: Duration,
    pub(crate) order: Order,
    /// Whether this is a conversion request from an existing holder.
    pub(crate) converts: bool,
    is_standby: bool,
    /// Indices of the nearest older requests that this request is queued behind.
    pub(crate) behind: Vec<usize>,
    /// Indices of the holders that this request waits for.
    pub(crate) holders: Vec<usize>,
}

impl GraphHolder {
    /// Returns `true` if the holder is known to have one of the given modes.
    pub(crate) fn holds_one_of(&self, modes: &[String]) -> bool {
        self.has == Possession::Held && modes.contains(&self.mode)
    }

    pub(crate) fn owner(&self) -> NodeRef<'_> {
        NodeRef::new(&self.node, self.boot)
    }

    pub(crate) fn usage(&self, type_id: TypeId) -> Usage<'_> {
        Usage {
            type_id,
            mode: &self.mode,
            amount: &self.amount,
        }
    }

    fn of(position: usize, entry: &Entry, has: Possession, wanted_by: Vec<usize>) -> Self {
        Self {
            entry: position,
            has,
            node: entry.node.clone(),
            boot: entry.boot(),
            via: entry.via.clone(),
            mode: entry.mode.clone(),
            amount: entry.amount.clone(),
            label: entry.label.clone(),
            transaction: entry.transaction,
            age: entry.age,
            fence: entry.fence,
            guards: entry.guards,
            lease_left: entry.lease_left,
            wanted_by,
            asked: None,
            is_leader: entry.is_standby,
        }
    }
}

impl GraphWait {
    /// Returns the request of `entry`, without edges.
    fn of(position: usize, entry: &Entry) -> Option<Self> {
        let order = entry.order?;
        Some(Self {
            entry: position,
            node: entry.node.clone(),
            boot: entry.boot(),
            via: entry.via.clone(),
            mode: entry.mode.clone(),
            amount: entry.amount.clone(),
            label: entry.label.clone(),
            age: entry.age,
            order,
            converts: entry.converts || rm_dlm::manager::is_conversion(order, &entry.label),
            is_standby: entry.is_standby,
            behind: Vec::new(),
            holders: Vec::new(),
        })
    }

    pub(crate) fn usage(&self, type_id: TypeId) -> Usage<'_> {
        Usage {
            type_id,
            mode: &self.mode,
            amount: &self.amount,
        }
    }
}

/// Returns what the node of `entry` has, unless it waits or other entries describe its credit.
fn possession_of(view: &ResourceView, entry: &Entry) -> Option<Possession> {
    match entry.kind {
        EntryKind::Holds => Some(Possession::Held),
        EntryKind::Silent => Some(Possession::Unknown),
        EntryKind::Caches if !is_detailed(view, entry) => Some(Possession::Cached),
        EntryKind::Caches | EntryKind::Waits => None,
    }
}

impl Graph {
    pub(crate) fn new(view: ResourceView) -> Self {
        let mut graph = Self::with_all_requests(view);
        if graph.waits.iter().any(|wait| wait.is_standby) {
            graph.separate_standbys();
        }
        graph
    }

    fn with_all_requests(view: ResourceView) -> Self {
        let is_queued = |entry: &Entry| entry.kind == EntryKind::Waits && entry.order.is_some();
        let entries = view.entries.iter().enumerate();
        let mut waits: Vec<_> = entries.clone().filter(|(_, it)| is_queued(it)).collect();
        waits.sort_by_key(|(_, entry)| entry.order);
        waits.dedup_by_key(|(_, entry)| entry.order);
        let place = |order: &Order| waits.iter().position(|(_, it)| it.order == Some(*order));
        let age = |wait: &usize| waits[*wait].1.age;
        let mut holders: Vec<GraphHolder> = Vec::new();
        let mut caches = view.omitted_caches as usize;
        for (position, entry) in entries {
            let Some(has) = possession_of(&view, entry) else {
                continue;
            };

            let asked_for = if has == Possession::Held && !has_seen_recall(&view, entry) {
                recalled_through(&view, entry)
            } else {
                &entry.wanted_by
            };
            let wanted_by: Vec<usize> = asked_for.iter().filter_map(place).collect();
            if has == Possession::Cached && wanted_by.is_empty() && entry.lease_left.is_none() {
                caches += 1;
                continue;
            }
            // The holder cannot have been asked to release the resource before the request arrived
            // or before the hold began.
            let asked = wanted_by.iter().map(age).max().map(|asked| match has {
                Possession::Held => asked.min(entry.age),
                Possession::Cached | Possession::Unknown => asked,
            });
            let holder = GraphHolder::of(position, entry, has, wanted_by);
            holders.push(GraphHolder { asked, ..holder });
        }
        let queue = queue_length(&view, waits.len());
        inherit_recalls(&view, &mut holders, &waits);
        let waits = waits
            .iter()
            .enumerate()
            .filter_map(|(index, &(position, entry))| {
                let behind = entry.behind.iter().filter_map(place);
                let wants = |holder: &(usize, &GraphHolder)| holder.1.wanted_by.contains(&index);
                let blocking = holders.iter().enumerate().filter(wants);
                Some(GraphWait {
                    // Keep only older requests, so that a faulty report cannot create a cycle.
                    behind: behind.filter(|&older| older < index).collect(),
                    holders: blocking.map(|(holder, _)| holder).collect(),
                    ..GraphWait::of(position, entry)?
                })
            });
        let waits = waits.collect();
        Self {
            type_id: view.type_id,
            type_name: view.type_name,
            key: view.key,
            holders,
            waits,
            standbys: Vec::new(),
            queue,
            caches,
            omitted: view.omitted,
            doubts: Vec::new(),
            fence: view.fence,
            is_revoked: view.entries.iter().any(|entry| entry.is_revoked),
        }
    }

    /// Removes the standbys from the queue. A request that is queued behind a standby gets the edges
    /// of that standby.
    fn separate_standbys(&mut self) {
        // For each request, the edges by which a newer request replaces its edge to that request.
        let mut replacements: Vec<(Vec<usize>, Vec<usize>)> = Vec::new();
        for mut wait in std::mem::take(&mut self.waits) {
            let (mut behind, mut holders) = (Vec::new(), std::mem::take(&mut wait.holders));
            for older in std::mem::take(&mut wait.behind) {
                behind.extend(&replacements[older].0);
                holders.extend(&replacements[older].1);
            }
            behind.sort_unstable_by_key(|&older| std::cmp::Reverse(older));
            behind.dedup();
            holders.sort_unstable();
            holders.dedup();

            if wait.is_standby {
                replacements.push((behind, holders));
                self.standbys.push(wait);
            } else {
                replacements.push((vec![self.waits.len()], Vec::new()));
                self.waits.push(GraphWait {
                    behind,
                    holders,
                    ..wait
                });
            }
        }
        self.queue.count -= self.standbys.len() as u64;
        if self.omitted > 0 {
            // The omitted entries may all be standbys.
            self.queue = QueueLength {
                count: self.waits.len() as u64,
                precision: Precision::AtLeast,
            };
        }

        for (index, holder) in self.holders.iter_mut().enumerate() {
            let waits = self.waits.iter().enumerate();
            let wanting = waits.filter(|(_, wait)| wait.holders.contains(&index));
            let longest_wait = wanting.clone().map(|(_, wait)| wait.age).max();
            holder.asked = holder.asked.min(longest_wait);
            holder.wanted_by = wanting.map(|(place, _)| place).collect();
        }
    }

    /// Returns `true` if `holder` is a responsive leader, which is not expected to release the lock.
    pub(crate) fn is_healthy_leader(&self, holder: &GraphHolder) -> bool {
        let is_responsive = holder.has == Possession::Held && holder.lease_left.is_none();
        is_responsive && (holder.is_leader || !self.standbys.is_empty())
    }

    /// Returns an empty graph for a name that no server reported.
    pub(crate) fn unreported(key: &ResourceKey, doubts: Vec<String>) -> Self {
        let nothing = Self::new(empty_view(key));
        Self { doubts, ..nothing }
    }

    /// Returns `true` if the resource is held or may be held.
    pub(crate) const fn is_held(&self) -> bool {
        !self.holders.is_empty()
    }

    /// Returns the holders that block a request, and then the others, each longest hold first. In
    /// each group, the holders of a path precede those that only hold something below it.
    pub(crate) fn holders_by_relevance(&self) -> Vec<&GraphHolder> {
        let mut holders = Vec::from_iter(&self.holders);
        holders.sort_by_key(|holder| {
            let is_intention = INTENTIONS.contains(&holder.mode.as_str());
            let is_unwanted = holder.wanted_by.is_empty();
            (is_unwanted, is_intention, std::cmp::Reverse(holder.age))
        });
        holders
    }

    /// Returns `true` if no holder is known, and the server cannot tell whether there is one.
    pub(crate) fn is_undecided(&self) -> bool {
        let is_unclaimed = |holder: &GraphHolder| holder.node == BEFORE_RESTART;
        self.holders.iter().all(is_unclaimed) && (self.is_held() || !self.doubts.is_empty())
    }

    /// Returns `true` if an unresponsive node may hold the resource, and no node is known to hold it
    /// in a mode outside `compatible`.
    pub(crate) fn is_only_possibly_held(&self, compatible: &[String]) -> bool {
        let conflicts = |holder: &GraphHolder| {
            holder.has == Possession::Held && !holder.holds_one_of(compatible)
        };
        let is_unresponsive = |holder: &GraphHolder| holder.has == Possession::Unknown;
        self.holders.iter().any(is_unresponsive) && !self.holders.iter().any(conflicts)
    }

    /// Returns `true` if a request is waiting without any known blocker.
    pub(crate) fn has_unexplained_wait(&self) -> bool {
        let is_bare = |wait: &GraphWait| wait.behind.is_empty() && wait.holders.is_empty();
        self.waits.iter().any(is_bare)
    }

    /// Returns the chain of requests that starts at `from`, follows the nearest older request at
    /// each step, and ends at a request that is not queued behind another.
    pub(crate) fn chain(&self, from: usize) -> Vec<usize> {
        // The loop terminates because each request is older than the previous one.
        let older = |&wait: &usize| self.waits[wait].behind.first().copied();
        std::iter::successors(Some(from), older).collect()
    }

    /// Returns all holders that a request waits for, directly or through older requests.
    pub(crate) fn transitive_holders(&self, wait: usize) -> Vec<usize> {
        let mut seen = vec![false; self.waits.len()];
        let mut left = vec![wait];
        let mut found = Vec::new();
        while let Some(index) = left.pop() {
            if std::mem::replace(&mut seen[index], true) {
                continue;
            }
            left.extend(&self.waits[index].behind);
            found.extend(&self.waits[index].holders);
        }
        found.sort_unstable();
        found.dedup();
        found
    }
}

/// Returns the length of the queue of which `view` lists `listed` requests.
fn queue_length(view: &ResourceView, listed: usize) -> QueueLength {
    let others = view.entries.len() - listed;
    let omits_requests = view.entries.len() >= ENTRIES_MAX && others < CROWD;

    let (omitted, precision) = match view.omitted {
        0 => (0, Precision::Exact),
        omitted if omits_requests => (omitted, Precision::About),
        _ => (0, Precision::AtLeast),
    };
    let count = listed as u64 + u64::from(omitted);
    QueueLength { count, precision }
}

/// Gives each request without a blocker the holders below the relay that was asked to return credit
/// for it. A relay does not pass on a recall for credit that it has already recalled.
fn inherit_recalls(view: &ResourceView, holders: &mut [GraphHolder], waits: &[(usize, &Entry)]) {
    for (index, (_, wait)) in waits.iter().enumerate() {
        let is_listed = |holder: &GraphHolder| holder.wanted_by.contains(&index);
        if !wait.behind.is_empty() || holders.iter().any(is_listed) {
            continue;
        }
        for holder in &mut *holders {
            let recalls = recalled_through(view, &view.entries[holder.entry]);
            let is_recalled = wait.order.is_some_and(|order| recalls.contains(&order));
            if is_recalled && !holder.wanted_by.is_empty() {
                holder.wanted_by.push(index);
            }
        }
    }
}

fn of_kind(view: &ResourceView, kind: EntryKind) -> impl Iterator<Item = &Entry> {
    view.entries.iter().filter(move |entry| entry.kind == kind)
}

/// Returns `true` if the entry's node is `debtor` or is connected through `debtor`.
fn is_below(entry: &Entry, debtor: &Entry) -> bool {
    entry.owner().is(debtor.owner()) || is_behind(entry, debtor)
}

/// Returns `true` if other entries show how the debtor in `cache` uses its credit. Returns `false`
/// if that credit was recalled, but the recall has not yet reached any of the debtor's own debtors
/// that cache it. In that case, the debtor itself is the blocker.
pub(crate) fn is_detailed(view: &ResourceView, cache: &Entry) -> bool {
    let tells = |kind| of_kind(view, kind).any(|entry| is_below(entry, cache));
    let is_blocking = |entry: &Entry| !entry.wanted_by.is_empty() || entry.lease_left.is_some();
    let is_relay = |entry: &Entry| {
        let is_below = !entry.owner().is(cache.owner()) && is_below(entry, cache);
        is_below && (!is_blocking(cache) || is_blocking(entry))
    };
    tells(EntryKind::Holds)
        || tells(EntryKind::Silent)
        || of_kind(view, EntryKind::Caches).any(is_relay)
}

/// Returns `true` if the node of `holder` reports which of its holds were asked to release.
fn has_seen_recall(view: &ResourceView, holder: &Entry) -> bool {
    let is_asked = |hold: &Entry| !hold.wanted_by.is_empty() && hold.owner().is(holder.owner());
    of_kind(view, EntryKind::Holds).any(is_asked)
}

/// Returns the requests that caused credit to be recalled from `holder`'s node or from a relay
/// above it. The holder's own node may not report these requests, because it has not yet received
/// the recall.
fn recalled_through<'a>(view: &'a ResourceView, holder: &Entry) -> &'a [Order] {
    let mut debtors = of_kind(view, EntryKind::Caches);
    let debtor = debtors.find(|cache| is_below(holder, cache));
    debtor.map_or(&[], |cache| &cache.wanted_by)
}

/// Returns an empty view for a name that matches no resource of any type.
pub(crate) fn empty_view(name: &ResourceKey) -> ResourceView {
    ResourceView {
        type_id: TypeId(0),
        type_name: String::new(),
        key: name.clone(),
        entries: Vec::new(),
        omitted: 0,
        omitted_caches: 0,
        fence: 0,
    }
}

#[cfg(test)]
pub(crate) mod tests;
