//! Answers operators' queries, using the server's own loan records and the responses of a
//! resource's debtors.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use rm_core::error::LostReason;
use rm_core::id::{Incarnation, NodeId, Order, PeerId, ResourceKey, TypeId};
use rm_core::inspect::{
    Answer, EDGES_MAX, ENTRIES_MAX, ENTRIES_RESERVED, Entry, EntryKind, NodeRef, NodeRole,
    NodeState, Query, ResourceView, StatusView, TOP_MAX, TopView,
};
use rm_core::policy::Decision;
use rm_core::runtime::{Domain, Host as _, WeakDomain};
use rm_core::session::packet::Body;
use rm_process::Unpoisoned as _;

use self::via::Reporter;
use super::Server;
use super::access::CallerRole;
use crate::context::BEFORE_RESTART;
use crate::error::InspectError;
use crate::peer::Peer;
use crate::sys::task::TaskSet;

pub(crate) mod via;

const LOG_TARGET: &str = "rm_net::server::answers";

/// Maximum number of debtors that are queried about one resource.
const QUERIED_DEBTORS_MAX: usize = 64;
/// Maximum number of nodes without a loan that are queried about their waiting requests.
const QUERIED_WAITERS_MAX: usize = 64;
/// How long to wait for a debtor's response before reporting it as unresponsive. Halved if the
/// query came from a creditor.
const DEBTOR_QUERY_TIMEOUT: Duration = Duration::from_millis(400);
/// Maximum number of concurrent queries that visit all resources. Further queries wait, and each
/// session can have only a few waiting.
pub(super) const LONG_QUERIES_MAX: usize = 2;

impl Server {
    /// Answers a query, if the access rules allow it.
    pub(crate) fn on_query(self: &Arc<Self>, peer: &Arc<Peer>, id: u64, query: Query) {
        let (server, asker) = (Arc::clone(self), Arc::clone(peer));
        self.respond(peer, id, async move {
            let answer = match server.check_query(&asker, &query) {
                Ok(()) if is_long(&query) => server.answer_on_blocking_thread(&asker, query).await,
                Ok(()) => server.answer(Some(&asker), query).await,
                Err(why) => Answer::NotAllowed {
                    text: why.to_string(),
                },
            };
            server.redact(&asker, answer)
        });
    }

    /// Answers [`Body::FindRoots`].
    pub(crate) fn on_roots_query(self: &Arc<Self>, peer: &Arc<Peer>, id: u64) {
        let is_operator = matches!(self.role_of(&peer.identity), CallerRole::Operator);
        if !is_operator || self.check_query(peer, &Query::Members).is_ok() {
            return self.on_query(peer, id, Query::Members);
        }

        let (server, asker) = (Arc::clone(self), Arc::clone(peer));
        self.respond(peer, id, async move {
            let mut answer = server.answer(Some(&asker), Query::Members).await;
            if let Answer::Members(members) = &mut answer {
                // Errors and warnings can name other clients and etcd's addresses.
                let hidden = std::mem::take(&mut members.coordinator);
                members.coordinator.kind = hidden.kind;
            }
            answer
        });
    }

    /// Sends `answer` from a new task, so that the session keeps processing its other packets.
    fn respond(
        &self,
        peer: &Arc<Peer>,
        id: u64,
        answer: impl Future<Output = Answer> + Send + 'static,
    ) {
        let Ok(permit) = Arc::clone(&peer.queries).try_acquire_owned() else {
            tracing::debug!(target: LOG_TARGET, peer = %peer.id, name = peer.name, "too many concurrent queries");
            return;
        };

        let peer = Arc::clone(peer);
        self.context.executor.spawn(async move {
            let _permit = permit;
            let answer = answer.await;
            peer.send_out_of_band(Body::Inspected { id, answer });
        });
    }

    /// Answers a query that visits all resources. It runs on a blocking thread so that it does not
    /// delay sessions.
    async fn answer_on_blocking_thread(self: &Arc<Self>, peer: &Arc<Peer>, query: Query) -> Answer {
        let Ok(_permit) = self.long_queries.acquire().await else {
            return Answer::Unknown;
        };

        let (server, peer) = (Arc::clone(self), Arc::clone(peer));
        let answered = self.context.executor.spawn_blocking(move || {
            let domain = server.context.domain()?;
            Some(server.answer_from_ledgers(&domain, Some(&peer), &query))
        });
        answered.await.ok().flatten().unwrap_or(Answer::Unknown)
    }

    /// Answers a query, using the local loan records and the debtors' responses. If `asker` is
    /// `None`, the query comes from this process, which may see everything.
    pub(crate) async fn answer(self: &Arc<Self>, asker: Option<&Peer>, query: Query) -> Answer {
        let Some(domain) = self.context.domain() else {
            return Answer::Unknown;
        };
        match &query {
            Query::Members => {
                let mut members = self.members();
                // An operator goes on to a relay's creditor, and must recognize the right service.
                if self.role == NodeRole::Relay && asker.is_some() {
                    members.view = domain.view();
                }
                Answer::Members(Box::new(members))
            }
            Query::Health => Answer::Health(Box::new(self.health().await)),
            Query::Show { type_id, key } => {
                if asker.is_some_and(|asker| !self.may_inspect(asker, *type_id, key)) {
                    return Answer::Show(None);
                }

                let shown = self.show(&domain, *type_id, key, timeout(asker));
                Answer::Show(shown.await)
            }
            Query::List { .. } | Query::Status | Query::Top { .. } | Query::Unknown => {
                self.answer_from_ledgers(&domain, asker, &query)
            }
        }
    }

    /// Returns the state of a resource, including what other nodes report within `timeout`.
    async fn show(
        &self,
        domain: &Domain,
        type_id: TypeId,
        key: &ResourceKey,
        timeout: Duration,
    ) -> Option<ResourceView> {
        let (mut merged, debtors) = self.snapshot(domain, type_id, key)?;

        // Both groups are asked concurrently, so that their timeouts do not add up. Waiters get less
        // time, so that a paused one cannot make this node miss the deadline of its creditor.
        let waiters = self.waiters_to_ask(&mut merged, &debtors);
        let mut queues = self.ask_each(&waiters, &merged.view, timeout / 2);
        self.ask_debtors(&mut merged, &debtors, timeout).await;

        let all = [debtors, waiters].concat();
        while let Some(Ok((peer, answer))) = queues.join_next().await {
            match answer {
                Ok(Answer::Show(Some(mut theirs))) => {
                    // A hold would be newer than the snapshot, and would look like a second holder.
                    theirs.entries.retain(|it| it.kind == EntryKind::Waits);
                    merged.add(reporter(&peer, &all), theirs);
                }
                Ok(Answer::Show(None)) => {}
                _ => merged.omit(usize::from(is_relay(&merged.view, &peer))),
            }
        }
        Some(merged.finish())
    }

    /// Like [`show`](Self::show), but asks only the nodes that may hold the resource.
    pub(super) async fn show_holders(
        &self,
        domain: &Domain,
        type_id: TypeId,
        key: &ResourceKey,
    ) -> Option<ResourceView> {
        let (mut merged, debtors) = self.snapshot(domain, type_id, key)?;
        self.ask_debtors(&mut merged, &debtors, DEBTOR_QUERY_TIMEOUT)
            .await;
        Some(merged.finish())
    }

    /// Returns this node's own record of a resource, and the sessions of its debtors.
    fn snapshot(
        &self,
        domain: &Domain,
        type_id: TypeId,
        key: &ResourceKey,
    ) -> Option<(PartialAnswer, Vec<Arc<Peer>>)> {
        let (mut view, debtors) = domain.show(type_id, key, &|id| self.name_of(id))?;
        self.label_unclaimed(&mut view);
        let debtors = self.add_session_details(&mut view, &debtors);
        Some((PartialAnswer::new(view), debtors))
    }

    /// Returns the nodes that wait for a resource without having a loan. Such a node may forward
    /// only its oldest request, so only that node knows the rest of its queue.
    ///
    /// In a crowd, only relays are asked. A relay that is not asked counts as omitted.
    fn waiters_to_ask(&self, merged: &mut PartialAnswer, debtors: &[Arc<Peer>]) -> Vec<Arc<Peer>> {
        let entries = merged.view.entries.iter();
        let waits = entries.filter(|entry| entry.kind == EntryKind::Waits);
        let senders = waits.map(|wait| match &*wait.via {
            "" => wait.node_id,
            relay => NodeId::of_name(relay.as_bytes()),
        });
        let senders = BTreeSet::from_iter(senders).into_iter();
        let sessions = senders.flat_map(|node| self.context.peers.of_node(node));
        let has_no_loan = |peer: &Arc<Peer>| debtors.iter().all(|debtor| debtor.id != peer.id);
        let may_wait = |peer: &Arc<Peer>| peer.is_creditor() && has_no_loan(peer);
        let mut waiters = Vec::from_iter(sessions.filter(may_wait));

        if waiters.len() > QUERIED_WAITERS_MAX {
            waiters.retain(|peer| is_relay(&merged.view, peer));
            merged.omit(waiters.len().saturating_sub(QUERIED_WAITERS_MAX));
            waiters.truncate(QUERIED_WAITERS_MAX);
        }
        waiters
    }

    /// Answers a query that needs no information from other nodes.
    fn answer_from_ledgers(&self, domain: &Domain, asker: Option<&Peer>, query: &Query) -> Answer {
        let names = |id| self.name_of(id);
        let is_visible = |type_id, key: &ResourceKey| {
            asker.is_none_or(|asker| self.may_inspect(asker, type_id, key))
        };
        match query {
            Query::Status => Answer::Status(self.status(domain)),
            Query::Top { limit, .. } => {
                let Answer::Top(mut view) = domain.inspect(query, &names, &is_visible) else {
                    return Answer::Unknown;
                };
                view.uptime = self.context.now().since(self.started);

                // The proxy serves the callers of a cached lock without this relay.
                let proxy = self.context.proxy.lock().unpoisoned().clone();
                if let Some(proxy) = proxy.as_ref().and_then(WeakDomain::upgrade)
                    && let Answer::Top(callers) = proxy.inspect(query, &names, &is_visible)
                {
                    add_waits(&mut view, *callers, *limit);
                }
                Answer::Top(view)
            }
            Query::Health
            | Query::List { .. }
            | Query::Members
            | Query::Show { .. }
            | Query::Unknown => domain.inspect(query, &names, &is_visible),
        }
    }

    fn name_of(&self, id: PeerId) -> (String, NodeId) {
        match self.context.peers.get(id) {
            Some(peer) => (peer.name.clone(), NodeId::of_name(peer.name.as_bytes())),
            None => (BEFORE_RESTART.into(), NodeId::default()),
        }
    }

    /// Adds the holders and requests that a resource's debtors report. A debtor that was not
    /// queried, or that refuses the query, counts as omitted.
    async fn ask_debtors(
        &self,
        merged: &mut PartialAnswer,
        debtors: &[Arc<Peer>],
        timeout: Duration,
    ) {
        let asked = &debtors[..debtors.len().min(QUERIED_DEBTORS_MAX)];
        let mut unanswered = debtors.len();
        let mut answers = self.ask_each(asked, &merged.view, timeout);
        while let Some(Ok((peer, answer))) = answers.join_next().await {
            unanswered -= 1;
            match answer {
                Ok(Answer::Show(Some(theirs))) => merged.add(reporter(&peer, debtors), theirs),
                Ok(Answer::Show(None)) => {}
                // The debtor responded but withheld the information.
                Ok(_) | Err(InspectError::NotAllowed { .. }) => merged.omit(1),
                Err(_) => {
                    // A connected debtor may just be busy and may still renew its lease.
                    let left = (!peer.is_connected()).then(|| self.valid_for(peer.id));
                    merged.add_unresponsive(&peer.name, peer.incarnation, left);
                }
            }
        }

        // This includes the queries that a stopping runtime has canceled.
        merged.omit(unanswered);
    }

    /// Sends a `Show` query for the resource of `view` to each of `peers`.
    fn ask_each(
        &self,
        peers: &[Arc<Peer>],
        view: &ResourceView,
        timeout: Duration,
    ) -> TaskSet<(Arc<Peer>, Result<Answer, InspectError>)> {
        let mut answers = TaskSet::default();
        for peer in peers {
            let (context, peer) = (Arc::clone(&self.context), Arc::clone(peer));
            let query = Query::Show {
                type_id: view.type_id,
                key: view.key.clone(),
            };
            answers.spawn(async move {
                let asked = context
                    .queries
                    .ask(&context.executor, &peer, query, timeout);
                let answer = asked.await;
                (peer, answer)
            });
        }
        answers
    }

    /// Adds each node's incarnation, and the remaining lease time of disconnected debtors. Returns
    /// the sessions of the debtors, and reports each debtor without one as unresponsive.
    fn add_session_details(&self, view: &mut ResourceView, debtors: &[PeerId]) -> Vec<Arc<Peer>> {
        for entry in &mut view.entries {
            if entry.kind == EntryKind::Holds {
                entry.attribute_to(self.context.incarnation);
            }
        }

        // Both lists come from the same snapshot of the resource's ledger and are in the same
        // order. The snapshot counts the debtors that it does not list as omitted.
        let sessions = Vec::from_iter(debtors.iter().map(|&id| self.context.peers.get(id)));
        let is_cache = |entry: &&mut Entry| entry.kind == EntryKind::Caches;
        let caches = view.entries.iter_mut().filter(is_cache);
        let mut unclaimed = Vec::new();
        for ((entry, &id), peer) in caches.zip(debtors).zip(&sessions) {
            if peer.as_ref().is_none_or(|peer| !peer.is_connected()) {
                entry.lease_left = Some(self.valid_for(id));
            }
            match peer {
                Some(peer) => entry.attribute_to(peer.incarnation),
                // The debtor has not claimed its loan since a restart or a handover.
                None => unclaimed.push(Entry {
                    kind: EntryKind::Silent,
                    ..entry.clone()
                }),
            }
        }

        view.entries.extend(unclaimed);
        sessions.into_iter().flatten().collect()
    }

    pub(crate) fn status(&self, domain: &Domain) -> StatusView {
        // A member that is leaving remains responsible for a loan until the new root has it.
        let members = self.members();
        let mut totals = domain.totals();
        if members.standing == NodeState::Leaving {
            totals.loans += self.lender().map_or(0, |lender| lender.moving_loans());
        }

        let now = self.context.now();
        let sessions = self.sessions().len();
        let view_epoch = members.view.as_ref().map_or(0, |view| view.epoch());
        let mut counters = totals_by_name(&totals);
        counters.extend(self.context.operators.counters());
        StatusView {
            name: self.context.name.clone(),
            software: env!("CARGO_PKG_VERSION").into(),
            coordinator: self.coordinator.clone(),
            epoch: self.context.node_state.epoch().max(view_epoch),
            lease: self.config.terms.length(),
            uptime: now.since(self.started),
            grace: self.grace(),
            sessions: u32::try_from(sessions).unwrap_or(u32::MAX),
            resources: totals.resources,
            counters,
            role: members.role,
            standing: members.standing,
            view_epoch,
            members: members.view.map_or(0, |view| view.members().len() as u32),
            is_coordinator_connected: members.coordinator.is_connected,
        }
    }
}

/// Returns `true` if answering the query requires visiting all resources.
const fn is_long(query: &Query) -> bool {
    matches!(
        query,
        Query::List { .. } | Query::Status | Query::Top { .. }
    )
}

/// Returns how long debtors have to respond.
///
/// For a query from a creditor, debtors get half the time, so that one unresponsive debtor does not
/// make this node miss its own deadline. In a chain of two relays, both use the same halved
/// timeout, so an unresponsive debtor may cause the lower relay to be reported as unresponsive.
fn timeout(asker: Option<&Peer>) -> Duration {
    match asker {
        Some(asker) if !asker.is_creditor() => DEBTOR_QUERY_TIMEOUT / 2,
        _ => DEBTOR_QUERY_TIMEOUT,
    }
}

/// Adds the requests of `other` that `view` lacks, and keeps the `limit` longest waits.
fn add_waits(view: &mut TopView, other: TopView, limit: u32) {
    let known = BTreeSet::from_iter(view.waits.iter().map(|wait| wait.order));
    let added = other.waits.into_iter();
    (view.waits).extend(added.filter(|wait| !known.contains(&wait.order)));
    view.waits.sort_by_key(|wait| Reverse(wait.age));

    // Both views may have omitted the same requests.
    let limit = limit.clamp(1, TOP_MAX) as usize;
    let excess = view.waits.len().saturating_sub(limit);
    view.omitted = view.omitted.max(other.omitted) + excess as u64;
    view.waits.truncate(limit);
}

/// Returns `true` if `view` has an entry that `peer` has forwarded for another node.
fn is_relay(view: &ResourceView, peer: &Peer) -> bool {
    view.entries.iter().any(|entry| entry.via == peer.name)
}

/// Identifies `peer`, which is one of `all`, in the entries that it reports.
fn reporter<'a>(peer: &'a Peer, all: &[Arc<Peer>]) -> Reporter<'a> {
    Reporter {
        name: &peer.name,
        incarnation: peer.incarnation,
        has_namesake: all.iter().filter(|other| other.name == peer.name).count() > 1,
    }
}

/// The information about a resource that is collected while its debtors respond.
///
/// **Bound.** At most twice [`ENTRIES_MAX`] entries are kept, regardless of what the debtors send.
#[derive(Debug)]
struct PartialAnswer {
    view: ResourceView,
    /// The index in `view.entries` of each waiting request.
    waits: HashMap<Order, usize>,
    /// The number of entries that this node's own record omits. Other nodes may report or omit the
    /// same requests, so this number is not added to theirs.
    own_omitted: u32,
}

impl PartialAnswer {
    fn new(mut view: ResourceView) -> Self {
        let mut merged = Self {
            own_omitted: std::mem::take(&mut view.omitted),
            view,
            waits: HashMap::new(),
        };
        merged.index_waits();
        merged
    }

    /// Increases the count of omitted entries by the given number.
    fn omit(&mut self, count: usize) {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        self.view.omitted = self.view.omitted.saturating_add(count);
    }

    /// Adds the holders and requests that a debtor reports for itself and its own debtors.
    fn add(&mut self, debtor: Reporter<'_>, theirs: ResourceView) {
        self.view.omitted = self.view.omitted.saturating_add(theirs.omitted);
        for mut entry in theirs.entries {
            if entry.kind == EntryKind::Holds && entry.via.is_empty() {
                entry.attribute_to(debtor.incarnation);
            }

            let known = match (entry.kind, entry.order) {
                (EntryKind::Waits, Some(order)) => self.waits.get(&order),
                _ => None,
            };
            if let Some(&index) = known {
                // The same request is also queued at the debtor, where it may be waiting behind
                // other requests that only the debtor knows about. Merge those in.
                let known = &mut self.view.entries[index];
                if debtor.has_namesake {
                    known.via = debtor.path_of(&entry);
                }
                let blockers = entry.behind.into_iter().take(EDGES_MAX);
                let blockers = blockers.filter(|order| !known.behind.contains(order));
                let blockers: Vec<_> = blockers
                    .take(EDGES_MAX.saturating_sub(known.behind.len()))
                    .collect();
                known.behind.extend(blockers);
                continue;
            }

            self.push(Entry {
                via: debtor.path_of(&entry),
                ..entry
            });
        }
    }

    /// Records that a debtor did not respond in time.
    fn add_unresponsive(
        &mut self,
        debtor: &str,
        incarnation: Incarnation,
        lease_left: Option<Duration>,
    ) {
        let node = NodeRef::new(debtor, Some(incarnation.boot));
        let is_debtor_cache =
            |entry: &&Entry| entry.kind == EntryKind::Caches && entry.owner().is(node);
        let cache = self.view.entries.iter().find(is_debtor_cache).cloned();
        let mut entry = cache.unwrap_or_else(|| {
            let id = NodeId::of_name(debtor.as_bytes());
            Entry::new(EntryKind::Caches, debtor.into(), id, String::new())
        });

        entry.attribute_to(incarnation);
        self.push(Entry {
            kind: EntryKind::Silent,
            lease_left,
            ..entry
        });
    }

    fn push(&mut self, entry: Entry) {
        if let (EntryKind::Waits, Some(order)) = (entry.kind, entry.order) {
            self.waits.insert(order, self.view.entries.len());
        }
        self.view.entries.push(entry);
        if self.view.entries.len() >= 2 * ENTRIES_MAX {
            self.trim();
            self.index_waits();
        }
    }

    fn index_waits(&mut self) {
        let waits = self.view.entries.iter().enumerate();
        let waits = waits.filter(|(_, entry)| entry.kind == EntryKind::Waits);
        self.waits = waits
            .filter_map(|(index, entry)| Some((entry.order?, index)))
            .collect();
    }

    /// Drops excess entries, least informative first, so that blockers and the oldest requests are
    /// kept as long as possible.
    fn trim(&mut self) {
        self.view.entries.sort_by_key(|entry| match entry.kind {
            EntryKind::Holds => (0, None),
            EntryKind::Silent => (1, None),
            EntryKind::Caches if !entry.wanted_by.is_empty() => (2, None),
            EntryKind::Waits => (3, entry.order),
            EntryKind::Caches => (4, None),
        });

        let excess = self.view.entries.len().saturating_sub(ENTRIES_MAX);
        self.omit(excess);
        let reserved = reserved_entries(&self.view.entries);
        let others = (0..self.view.entries.len()).filter(|index| !reserved.contains(index));
        for index in others.rev().take(excess) {
            self.view.entries.remove(index);
        }
    }

    fn finish(mut self) -> ResourceView {
        self.trim();
        self.view.omitted = self.view.omitted.max(self.own_omitted);
        self.view
    }
}

/// Returns the indexes of the sorted `entries` that no crowd may displace: the oldest requests, and
/// for each other kind the first entry in each mode. Only this node's own loans count, because they
/// limit the modes of all holders below.
fn reserved_entries(entries: &[Entry]) -> BTreeSet<usize> {
    let of_kind = |kind| (0..entries.len()).filter(move |&index| entries[index].kind == kind);
    let mut reserved = BTreeSet::from_iter(of_kind(EntryKind::Waits).take(ENTRIES_RESERVED));

    for kind in [EntryKind::Holds, EntryKind::Silent, EntryKind::Caches] {
        let mut modes = BTreeSet::new();
        let firsts = of_kind(kind).filter(|&index| {
            let entry = &entries[index];
            (kind != EntryKind::Caches || entry.via.is_empty()) && modes.insert(&entry.mode)
        });
        reserved.extend(firsts.take(ENTRIES_RESERVED));
    }
    reserved
}

pub(crate) fn totals_by_name(totals: &rm_core::runtime::Totals) -> Vec<(String, u64)> {
    let decisions =
        Decision::ALL.map(|decision| (decision.name(), totals.decisions.count(decision)));
    let losses =
        LostReason::ALL.map(|why| (format!("lost_{}", why.name()), totals.losses.count(why)));
    [
        ("resources", totals.resources),
        ("holds", totals.holds),
        ("waiting", totals.waiting),
        ("loans", totals.loans),
        ("cached_acquires", totals.cached_acquires),
        ("asked_acquires", totals.asked_acquires),
        ("evictions", totals.evictions),
        ("idle_returns", totals.idle_returns),
        ("unknown", totals.unknown),
        ("claims_confirmed", totals.claims_confirmed),
        ("claims_refused", totals.claims_refused),
        ("grants", totals.grants),
    ]
    .into_iter()
    .chain(decisions)
    .map(|(name, value)| (name.to_owned(), value))
    .chain(losses)
    .collect()
}

#[cfg(test)]
mod tests {
    use rm_core::id::{Class, Stamp};

    use super::*;

    fn view(entries: Vec<Entry>) -> ResourceView {
        ResourceView {
            type_id: TypeId(1),
            type_name: "rw-lock".into(),
            key: ResourceKey::new(b"x").expect("a name"),
            entries,
            omitted: 0,
            fence: 0,
        }
    }

    fn entry(kind: EntryKind, node: &str) -> Entry {
        Entry::new(kind, node.into(), NodeId(0), String::new())
    }

    fn reporter(name: &str) -> Reporter<'_> {
        Reporter {
            name,
            incarnation: Incarnation::default(),
            has_namesake: false,
        }
    }

    fn wait(number: u64) -> Entry {
        Entry {
            order: Some(Order {
                class: Class::New,
                stamp: Stamp(number),
                party: Incarnation::default(),
                seq: number,
            }),
            ..entry(EntryKind::Waits, "w")
        }
    }

    #[test]
    fn holder_is_reported_and_excess_entries_are_counted() {
        let waits = (0..ENTRIES_MAX as u64).map(wait).collect();
        let caches = vec![entry(EntryKind::Caches, "c"); ENTRIES_MAX];
        for crowd in [waits, caches] {
            let mut merged = PartialAnswer::new(view(crowd));
            merged.add(reporter("a"), view(vec![entry(EntryKind::Holds, "a")]));
            let answer = merged.finish();
            assert_eq!(answer.entries.len(), ENTRIES_MAX);
            assert_eq!(answer.entries[0].kind, EntryKind::Holds);
            assert_eq!(answer.omitted, 1);
        }
    }

    #[test]
    fn debtor_entries_are_trimmed_incrementally_and_counted_once() {
        let mut merged = PartialAnswer::new(view(vec![wait(0)]));
        for debtor in 0..64 {
            let theirs = (0..256).map(|number| wait(debtor * 256 + number));
            merged.add(reporter("hostile"), view(theirs.collect()));
            assert!(merged.view.entries.len() < 2 * ENTRIES_MAX);
        }
        let answer = merged.finish();
        assert_eq!(answer.entries.len(), ENTRIES_MAX);
        assert_eq!(answer.omitted, 64 * 256 - ENTRIES_MAX as u32);
    }

    #[test]
    fn oldest_request_is_kept_even_if_it_is_reported_last() {
        let newer = (1..=ENTRIES_MAX as u64).map(wait).collect();
        let mut merged = PartialAnswer::new(view(newer));
        merged.add(reporter("a"), view(vec![wait(0)]));
        assert_eq!(merged.finish().entries[0].order, wait(0).order);
    }

    #[test]
    fn requests_that_a_relay_has_forwarded_are_omitted_only_once() {
        let crowd = || ResourceView {
            omitted: 1_000,
            ..view((0..ENTRIES_MAX as u64).map(wait).collect())
        };
        let mut merged = PartialAnswer::new(crowd());
        merged.add(reporter("a"), crowd());
        assert_eq!(merged.finish().omitted, 1_000);
    }

    #[test]
    fn omitted_entries_and_unresponsive_debtors_are_reported() {
        let mut theirs = view(Vec::new());
        theirs.omitted = u32::MAX;
        let mut merged = PartialAnswer::new(view(Vec::new()));
        merged.omit(1);
        merged.add(reporter("a"), theirs);
        merged.add_unresponsive("b", Incarnation::default(), None);
        let answer = merged.finish();
        assert_eq!(answer.omitted, u32::MAX);
        assert_eq!(
            (answer.entries[0].kind, &*answer.entries[0].node),
            (EntryKind::Silent, "b")
        );
        assert_eq!(answer.entries[0].lease_left, None);
    }
}
