//! Tests of the wait-for graph, and the views that other tests share.

use rm_core::id::{Incarnation, NodeId, Stamp};

use super::*;

pub(crate) fn order(number: u64) -> Order {
    Order {
        class: rm_core::id::Class::New,
        stamp: Stamp(number),
        party: Incarnation::default(),
        seq: number,
    }
}

pub(crate) fn entry(kind: EntryKind, node: &str, mode: &str, seconds: u64) -> Entry {
    Entry {
        age: Duration::from_secs(seconds),
        ..Entry::new(kind, node.into(), NodeId(0), mode.into())
    }
}

pub(crate) fn view(name: &str, entries: Vec<Entry>) -> ResourceView {
    ResourceView {
        type_id: TypeId(1),
        type_name: "rw-lock".into(),
        key: ResourceKey::new(name.as_bytes()).expect("valid name"),
        entries,
        omitted: 0,
        omitted_caches: 0,
        fence: 7,
    }
}

/// Returns a view in which `report` is queued behind `resize job 7`, which waits for `nightly`.
pub(crate) fn night() -> ResourceView {
    let holder = Entry {
        label: "nightly".into(),
        fence: Some(7),
        wanted_by: vec![order(1)],
        ..entry(EntryKind::Holds, "n2", "read", 240)
    };
    let writer = Entry {
        label: "resize job 7".into(),
        order: Some(order(1)),
        ..entry(EntryKind::Waits, "web-1", "write", 12)
    };
    let reader = Entry {
        label: "report".into(),
        order: Some(order(2)),
        behind: vec![order(1)],
        ..entry(EntryKind::Waits, "web-2", "read", 3)
    };
    let cache = Entry {
        wanted_by: vec![order(1)],
        ..entry(EntryKind::Caches, "n2", "1", 0)
    };
    view("volumes/42", vec![holder, cache, reader, writer])
}

/// Returns a view in which readers block a queue of writers.
pub(crate) fn crowd(readers: usize, writers: usize) -> ResourceView {
    let reader = |number| Entry {
        label: format!("nightly backup {number}"),
        fence: Some(1 << 53),
        wanted_by: vec![order(1)],
        ..entry(EntryKind::Holds, "backup-host/40123", "read", 240)
    };
    let writer = |number| Entry {
        label: format!("resize job {number}"),
        order: Some(order(number)),
        behind: Vec::from_iter((number > 1).then(|| order(number - 1))),
        ..entry(EntryKind::Waits, "web-1/40124", "write", 75)
    };
    let writers = (1..=writers as u64).map(writer);
    view(
        "volumes/42",
        (0..readers).map(reader).chain(writers).collect(),
    )
}

#[test]
fn chain_leads_from_the_youngest_request_through_the_barrier_to_the_holder() {
    let graph = Graph::new(night());
    assert_eq!(graph.chain(1), [1, 0]);
    assert_eq!(graph.transitive_holders(1), [0]);
    assert_eq!(graph.waits[0].holders, [0]);
    assert_eq!(graph.holders.len(), 1, "the debtor is the holder itself");
    assert_eq!(graph.holders[0].asked, Some(Duration::from_secs(12)));
    assert!(!graph.has_unexplained_wait());
}

#[test]
fn omitted_entries_count_as_requests_only_if_few_nodes_have_loans() {
    let length = |holders| {
        let mut view = crowd(holders, ENTRIES_MAX - holders);
        view.omitted = 1_000;
        Graph::new(view).queue.to_string()
    };
    assert_eq!([1, 200].map(length), ["about 1255", "at least 56"]);
}

#[test]
fn request_waits_for_a_holder_that_was_asked_to_release_for_an_older_one() {
    let mut view = crowd(1, 2);
    view.entries[0].via = "agent".into();
    view.entries[2].behind.clear();
    view.entries.push(Entry {
        wanted_by: vec![order(2)],
        ..entry(EntryKind::Caches, "agent", "1", 0)
    });
    assert_eq!(Graph::new(view).waits[1].holders, [0]);
}

#[test]
fn cached_credit_blocks_only_if_recalled() {
    let mut asked = entry(EntryKind::Caches, "a", "1", 0);
    asked.wanted_by = vec![order(1)];
    let mut waits = entry(EntryKind::Waits, "c", "write", 1);
    waits.order = Some(order(1));
    let idle = entry(EntryKind::Caches, "b", "1", 0);
    let graph = Graph::new(view("x", vec![asked, idle, waits]));
    assert_eq!((graph.holders.len(), graph.caches), (1, 1));
    assert_eq!(graph.holders[0].has, Possession::Cached);
}

#[test]
fn holder_inherits_the_recalls_of_its_debtor() {
    let mut cache = entry(EntryKind::Caches, "rack", "1", 0);
    cache.wanted_by = vec![order(1)];
    let mut holds = entry(EntryKind::Holds, "low", "write", 9);
    holds.via = "rack > agent".into();
    let mut waits = entry(EntryKind::Waits, "c", "write", 1);
    waits.order = Some(order(1));
    let graph = Graph::new(view("x", vec![cache, holds, waits]));
    assert_eq!(graph.waits[0].holders, [0]);
    assert_eq!(graph.holders[0].node, "low");
}

#[test]
fn relay_is_the_blocker_until_the_recall_reaches_a_node_below_it() {
    let told = |asked: Vec<Order>| {
        let mut relay = entry(EntryKind::Caches, "rack", "1", 0);
        relay.wanted_by = vec![order(1)];
        let mut below = entry(EntryKind::Caches, "low", "1", 0);
        below.via = "rack".into();
        below.wanted_by = asked;
        let mut waits = entry(EntryKind::Waits, "c", "write", 1);
        waits.order = Some(order(1));
        let graph = Graph::new(view("x", vec![relay, below, waits]));
        let nodes = graph.holders.iter().map(|holder| holder.node.clone());
        nodes.collect::<Vec<_>>()
    };
    assert_eq!(told(Vec::new()), ["rack"]);
    assert_eq!(told(vec![order(1)]), ["low"]);
}

#[test]
fn reported_cycle_between_two_requests_is_ignored() {
    let wait = |number, behind| Entry {
        order: Some(order(number)),
        behind: vec![order(behind)],
        ..entry(EntryKind::Waits, "n", "write", 1)
    };
    let graph = Graph::new(view("x", vec![wait(1, 2), wait(2, 1)]));
    assert_eq!(graph.chain(1), [1, 0]);
}

#[test]
fn hold_that_its_node_did_not_ask_to_release_blocks_nothing() {
    let mut view = night();
    view.entries.push(entry(EntryKind::Holds, "n2", "write", 1));
    assert_eq!(Graph::new(view).waits[0].holders, [0]);
}
