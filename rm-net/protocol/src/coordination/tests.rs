//! Tests of the membership protocol against a store that commits immediately. Each test checks one
//! rule.

mod reachability;

use core::time::Duration;
use std::sync::Arc;

use rm_core::lease::LEASE_DEFAULT;
use rm_core::view::{ANCESTORS_MAX, MemberState, View};

use super::*;

const M: Duration = Duration::from_secs(4);
const MS: Duration = Duration::from_millis(1);
const FIRST: u32 = 3_000_000;

/// An in-memory store.
#[derive(Default)]
struct Store(Snapshot);

impl Store {
    fn commit(&mut self, transaction: &Transaction) -> Answer {
        let revisions = |key: &Key| match key {
            Key::View => self.0.view.as_ref().map(|it| (it.created, it.modified)),
            Key::Record(key) => self.0.records.get(key).map(|it| (it.created, it.modified)),
        };
        let holds = |compare: &Compare| match compare {
            Compare::Absent(key) => revisions(key).is_none(),
            Compare::Created(key, is) => revisions(key).is_some_and(|it| it.0 == *is),
            Compare::Modified(key, is) => revisions(key).is_some_and(|it| it.1 == *is),
        };
        if !transaction.compares.iter().all(holds) {
            return Answer::Refused;
        }
        self.0.revision += 1;
        let modified = self.0.revision;
        for change in transaction.changes.clone() {
            match change {
                Change::Delete(key) => drop(self.0.records.remove(&key)),
                Change::PutRecord(key, value) => {
                    let created = self.0.records.get(&key).map_or(modified, |it| it.created);
                    let stored = Stored {
                        created,
                        modified,
                        value,
                    };
                    self.0.records.insert(key, stored);
                }
                Change::PutView(value) => {
                    let created = self.0.view.as_ref().map_or(modified, |it| it.created);
                    self.0.view = Some(Stored {
                        created,
                        modified,
                        value,
                    });
                }
            }
        }
        Answer::Done { revision: modified }
    }

    fn view(&self) -> &View {
        &self.0.view.as_ref().expect("a view").value
    }

    fn names(&self) -> Vec<&str> {
        let members = self.view().members().iter();
        members
            .map(|it| str::from_utf8(&it.name).unwrap())
            .collect()
    }
}

/// A store and a set of nodes with synchronized clocks.
struct Room {
    now: Time,
    store: Store,
    nodes: Vec<Coordination>,
    /// The indices of the nodes that are paused.
    silent: Vec<usize>,
    /// The interval at which each node is polled.
    step: Duration,
}

fn record(lease: Duration) -> Record {
    Record::new("10.0.0.1:7600".into(), LeaseTerms::new(lease).unwrap())
}

fn node(now: Time, name: &str, run: u64) -> Coordination {
    let mut node = Coordination::new(now, name.as_bytes(), run, record(LEASE_DEFAULT)).unwrap();
    node.on_connected(now);
    node
}

impl Room {
    fn of(names: &[&str]) -> Self {
        let mut room = Self::empty(names);
        room.pass(3 * EPOCH_EVERY);
        room
    }

    fn empty(names: &[&str]) -> Self {
        let now = Time::from_nanos(1_000_000_000_000);
        let nodes = names.iter().map(|name| node(now, name, 7)).collect();
        Self {
            now,
            store: Store::default(),
            nodes,
            silent: Vec::new(),
            step: 10 * MS,
        }
    }

    /// Advances the time in steps and runs each node's due work.
    fn pass(&mut self, duration: Duration) {
        let until = self.now.after(duration);
        while self.now < until {
            self.now = self.now.after(self.step);
            for index in 0..self.nodes.len() {
                if !self.silent.contains(&index) {
                    self.work(index);
                }
            }
        }
    }

    fn work(&mut self, index: usize) {
        let (now, node) = (self.now, &mut self.nodes[index]);
        node.on_store(now, &self.store.0);
        while let Some(command) = node.poll(now, FIRST) {
            match command {
                Command::Register(it) => node.on_registered(now, self.store.commit(&it)),
                Command::Heartbeat(beat, it) => {
                    node.on_heartbeat(now, beat, self.store.commit(&it));
                }
                Command::Propose(it) => node.on_proposed(now, self.store.commit(&it)),
            }
            node.on_store(now, &self.store.0);
        }
    }

    fn is_good(&self, index: usize) -> bool {
        self.nodes[index].good_until() > Some(self.now)
    }
}

#[test]
fn empty_store_starts_at_given_epoch_and_all_nodes_join() {
    let room = Room::of(&["a", "b", "c"]);
    assert_eq!(room.store.names(), ["a", "b", "c"]);
    assert!((FIRST..FIRST + 2).contains(&room.store.view().epoch()));
    assert!((0..3).all(|index| room.is_good(index)));
}

#[test]
fn unresponsive_member_is_evicted_only_after_timeout() {
    let mut room = Room::of(&["a", "b"]);
    room.pass(M / 4);
    let heard = room.nodes[0]
        .liveness
        .unresponsive_since(room.nodes[1].reg().unwrap())
        .unwrap();
    room.silent.push(1);
    let wait = LeaseTerms::wait(M);
    room.pass(heard.after(wait).since(room.now) - 10 * MS);
    assert_eq!(room.store.names(), ["a", "b"]);
    room.pass(20 * MS);
    assert_eq!(room.store.names(), ["a"]);
    assert!(
        !room.is_good(1),
        "the membership expired before the eviction"
    );
}

#[test]
fn evicted_node_rejoins_with_new_registration() {
    let mut room = Room::of(&["a", "b"]);
    let before = room.nodes[1].reg();
    room.silent.push(1);
    room.pass(2 * M);
    room.silent.clear();
    room.work(1);
    assert_eq!(room.nodes[1].good_until(), None);
    room.pass(3 * EPOCH_EVERY);
    assert_eq!(room.store.names(), ["a", "b"]);
    assert!(room.nodes[1].reg() > before && room.is_good(1));
}

#[test]
fn node_is_suspended_while_heartbeats_fail_and_then_resumes() {
    let mut room = Room::of(&["a"]);
    let (reg, good) = (room.nodes[0].reg(), room.nodes[0].good_until().unwrap());
    room.silent.push(0);
    room.pass(good.since(room.now));
    assert!(!room.is_good(0));
    room.silent.clear();
    room.pass(20 * MS);
    assert!(room.is_good(0) && room.nodes[0].reg() == reg);
}

#[test]
fn at_most_one_epoch_starts_per_second() {
    let mut room = Room::of(&["a"]);
    let epoch = room.store.view().epoch();
    for _ in 0..300 {
        room.nodes[0].request_epoch(room.now);
        room.pass(10 * MS);
    }
    assert!((epoch + 2..=epoch + 3).contains(&room.store.view().epoch()));
}

#[test]
fn requested_epoch_keeps_the_same_members() {
    let mut room = Room::of(&["a", "b"]);
    let before = room.store.view().clone();
    room.nodes[0].request_epoch(room.now);
    room.pass(3 * EPOCH_EVERY);
    assert_eq!(room.store.view().epoch(), before.epoch() + 1);
    assert_eq!(room.store.view().members(), before.members());
}

#[test]
fn lease_mismatch_is_refused_and_names_both_leases() {
    let mut room = Room::of(&["a"]);
    let other = record(Duration::from_secs(30));
    let mut other = Coordination::new(room.now, b"b", 1, other).unwrap();
    other.on_connected(room.now);
    room.nodes.push(other);
    room.pass(M);
    let refusal = room.nodes[1].refusal().unwrap().to_string();
    assert!(
        refusal.contains("30s") && refusal.contains("15s"),
        "{refusal}"
    );
    assert_eq!(room.store.names(), ["a"]);
}

#[test]
fn node_with_duplicate_name_joins_only_after_first_is_evicted() {
    let mut room = Room::of(&["a", "b"]);
    let first = room.nodes[1].reg().unwrap();
    room.nodes.push(node(room.now, "b", 8));
    room.pass(M);
    assert_eq!(room.nodes[2].waits_for(), Some(first));
    assert!(room.is_good(1) && !room.is_good(2));
    room.silent.push(1);
    room.pass(2 * M);
    assert!(room.is_good(2) && !room.is_good(1));
}

#[test]
fn proof_of_death_evicts_immediately() {
    let mut room = Room::of(&["a", "b"]);
    room.silent.push(1);
    let dead = room.nodes[1].reg().unwrap();
    room.nodes[0].on_proof_of_death(room.now, dead);
    room.pass(20 * MS);
    assert_eq!(room.store.names(), ["a"]);
}

#[test]
fn published_proof_of_death_applies_only_to_the_process_that_it_names() {
    let mut room = Room::of(&["a", "b"]);
    let mut successor = node(room.now, "b", 9);
    successor.record.succeeds = Some(8);
    room.nodes.push(successor);
    room.pass(M);
    assert!(room.is_good(1) && room.nodes[2].waits_for() == room.nodes[1].reg());
}

#[test]
fn long_lease_does_not_lengthen_a_probation() {
    let mut room = Room::empty(&[]);
    let start = |room: &mut Room, name: &[u8], run| {
        let mut node = Coordination::new(room.now, name, run, record(20 * LEASE_DEFAULT)).unwrap();
        node.on_connected(room.now);
        room.nodes.push(node);
        room.pass(2 * EPOCH_EVERY);
    };
    start(&mut room, b"a", 1);
    start(&mut room, b"b", 2);
    room.silent.push(1);
    let dead = room.nodes[1].reg().unwrap();
    room.nodes[0].on_proof_of_death(room.now, dead);
    start(&mut room, b"b", 3);
    room.pass(2 * EPOCH_EVERY);
    assert!(room.is_good(2));
}

#[test]
fn draining_node_stays_member_and_leaving_node_is_evicted_immediately() {
    let mut room = Room::of(&["a", "b"]);
    room.nodes[1].drain(room.now);
    room.pass(2 * EPOCH_EVERY);
    assert_eq!(room.store.view().members()[1].state, MemberState::Leaving);
    assert!(room.is_good(1));
    room.nodes[1].leave(room.now);
    assert!(
        !room.is_good(1),
        "the membership ends before other nodes are notified"
    );
    room.pass(2 * EPOCH_EVERY);
    assert_eq!(room.store.names(), ["a"]);
    assert!(room.nodes[1].has_left());
}

#[test]
fn outdated_record_does_not_end_a_drain() {
    let mut room = Room::of(&["a", "b"]);
    room.nodes[1].drain(room.now);
    room.pass(2 * EPOCH_EVERY);

    room.nodes[1].set_state(RecordState::Full);
    room.pass(2 * EPOCH_EVERY);
    assert_eq!(room.store.view().members()[1].state, MemberState::Leaving);
}

#[test]
fn new_weight_appears_in_view() {
    let mut room = Room::of(&["a", "b"]);
    room.nodes[1].set_weight(room.now, 3).unwrap();
    assert!(room.nodes[1].set_weight(room.now, 17).is_err());
    room.pass(2 * EPOCH_EVERY);
    assert_eq!(room.store.view().members()[1].weight, 3);
}

#[test]
fn unconfirmed_registration_never_joins() {
    let mut room = Room::of(&["a"]);
    let mut untrusted = node(room.now, "z", 1);
    let Some(Command::Register(registration)) = untrusted.poll(room.now, FIRST) else {
        panic!("the node should register");
    };
    room.store.commit(&registration);
    room.pass(2 * M);
    assert_eq!(room.store.names(), ["a"]);
}

#[test]
fn emptied_store_gets_higher_epoch_and_nodes_rejoin_with_other_registrations() {
    let mut room = Room::of(&["a", "b"]);
    let before = room.store.view().epoch();
    room.store.0 = Snapshot::default();
    for index in 0..2 {
        room.nodes[index].on_disconnected(room.now);
        room.nodes[index].on_connected(room.now);
    }
    room.work(0);
    assert!(matches!(
        room.nodes[0].refusal(),
        Some(Refusal::WentBack { .. })
    ));
    assert!(!room.is_good(0));
    room.nodes.push(node(room.now, "c", 1));
    room.nodes[2].view = room.nodes[1].view.clone();
    room.pass(M);
    assert!(room.store.view().epoch() > before);
    room.pass(2 * M);
    assert!(room.is_good(0) && room.nodes[0].refusal().is_none());
    assert!(room.store.names().contains(&"a"));
    let records = room.store.0.records.keys();
    assert_eq!(records.filter(|key| key.name == b"a").count(), 1);
}

#[test]
fn rolled_back_store_advances_past_all_seen_epochs() {
    let mut room = Room::of(&["a"]);
    let old = room.store.0.view.clone();
    for _ in 0..2 {
        room.nodes[0].request_epoch(room.now);
        room.pass(2 * EPOCH_EVERY);
    }
    let seen = room.store.view().epoch();
    room.store.0.view = old;
    room.pass(3 * EPOCH_EVERY);
    assert_eq!(room.store.view().epoch(), seen + 1);
    assert_eq!(room.nodes[0].view().map(View::epoch), Some(seen + 1));
}

#[test]
fn restart_of_full_cluster_stays_within_transaction_limits() {
    let names: Vec<String> = (0..64).map(|index| format!("n{index:02}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut room = Room::empty(&names);
    room.step = M / 20;
    room.pass(3 * EPOCH_EVERY);
    assert_eq!(room.store.names().len(), 64);
    room.silent = (0..64).collect();
    let again = names.iter().map(|name| node(room.now, name, 9));
    room.nodes.extend(again);
    room.pass(2 * M);
    assert_eq!(room.store.names().len(), 64);
    assert!((64..128).all(|index| room.is_good(index)));
}

/// Returns the state that a node remembers from a data directory that records only a registration.
fn registered(reg: u64, minute: u32) -> Remembered {
    let lease = LEASE_DEFAULT;
    Remembered::Registration { reg, minute, lease }
}

/// Starts node "z" with `remembered`, and returns `true` if it resets the cluster.
fn resets(mut room: Room, remembered: Remembered) -> bool {
    let joiner = node(room.now, "z", 9).remembering(remembered);
    room.nodes.push(joiner);
    room.pass(20 * MS);
    room.nodes[0].reset_wait().is_some()
}

/// Returns a cluster whose view lacks an `Origin`.
fn without_origin() -> Room {
    let mut room = Room::of(&["a"]);
    let stored = room.store.0.view.as_mut().unwrap();
    stored.value = stored.value.clone().with_origin(None);
    room
}

#[test]
fn an_old_directory_resets_an_empty_store() {
    assert!(resets(Room::empty(&[]), registered(2, FIRST)));
}

#[test]
fn an_old_directory_resets_a_store_that_has_not_reached_its_registration() {
    assert!(resets(without_origin(), registered(1_000, FIRST)));
}

#[test]
fn an_old_directory_resets_a_cluster_that_was_founded_after_its_registration() {
    assert!(resets(without_origin(), registered(2, FIRST - 2)));
    assert!(resets(Room::of(&["a"]), registered(2, FIRST)));
}

#[test]
fn an_old_directory_does_not_reset_its_own_cluster() {
    assert!(!resets(without_origin(), registered(2, FIRST)));
}

#[test]
fn a_view_whose_origin_an_older_version_dropped_causes_no_reset() {
    let seen = Room::of(&["a"]).nodes[0].seen_view().unwrap();
    assert!(!resets(without_origin(), Remembered::View(seen)));
}

#[test]
fn a_node_that_returns_after_a_reset_causes_another_only_if_its_lease_was_longer() {
    for (lease, is_reset) in [(LEASE_DEFAULT, false), (2 * LEASE_DEFAULT, true)] {
        let seen = Room::of(&["a"]).nodes[0].seen_view().unwrap();
        let mut room = Room::empty(&[]);
        let first = node(room.now, "a", 8).remembering(Remembered::View(seen));
        room.nodes.push(first);
        room.pass(2 * M);
        assert!(room.is_good(0));
        let remembered = Remembered::View(SeenView { lease, ..seen });
        assert_eq!(resets(room, remembered), is_reset, "{lease:?}");
    }
}

#[test]
fn a_cluster_names_its_most_recent_ancestors_after_resets_in_a_row() {
    let mut seen = Room::of(&["a"]).nodes[0].seen_view().unwrap();
    let mut replaced = Vec::new();
    for run in 100..=100 + ANCESTORS_MAX as u64 {
        replaced.insert(0, seen.origin.unwrap().run);
        let mut room = Room::empty(&[]);
        room.step = M / 20;
        room.nodes
            .push(node(room.now, "a", run).remembering(Remembered::View(seen)));
        room.pass(3 * M);
        assert!(room.is_good(0));
        seen = room.nodes[0].seen_view().unwrap();
    }
    assert_eq!(seen.ancestors.runs(), &replaced[..ANCESTORS_MAX]);
}

#[test]
fn a_former_standalone_server_is_a_member_only_above_its_last_epoch() {
    for others in [&[][..], &["a"]] {
        let mut room = Room::of(others);
        let (index, floor) = (others.len(), FIRST + 500);
        room.nodes.push(node(room.now, "z", 9).above_epoch(floor));
        for _ in 0..400 {
            room.pass(10 * MS);
            assert!(!room.is_good(index) || room.store.view().epoch() > floor);
        }
        assert!(room.is_good(index));
    }
}

#[test]
fn a_member_resets_a_restored_store_that_has_another_view_with_its_epoch() {
    let mut room = Room::of(&["a", "b"]);
    // After the coordinator is restored from a backup, another node writes a different view on top
    // of the restored one.
    let stored = room.store.0.view.as_mut().unwrap();
    let view = &stored.value;
    let other = View::new(view.epoch(), LEASE_DEFAULT, view.members()[..1].to_vec()).unwrap();
    stored.value = other.founded_in(view.founded()).with_origin(view.origin());
    room.silent.push(1);
    room.pass(20 * MS);
    assert!(room.nodes[0].reset_wait().is_some());
}

/// Adds a node that remembers `view` and one other member. Returns the node's index.
fn add_former_member(room: &mut Room, view: &View) -> usize {
    let joiner = node(room.now, "z", 9).remembering(Remembered::View(SeenView::of(view)));
    let mut joiner = joiner.asking_former_members(vec!["10.0.0.2:7600".into()]);
    // A node does not ask its own address, which the other nodes of a room share.
    joiner.record.address = "10.0.0.9:7600".into();
    room.nodes.push(joiner);
    room.pass(M);
    room.nodes.len() - 1
}

/// Returns a view of the cluster of `view`, with a higher epoch and a member at another address.
fn later_view(view: &View) -> View {
    let mut members = view.members().to_vec();
    members[0].address = "10.0.0.3:7600".into();
    let later = View::new(view.epoch() + 500, LEASE_DEFAULT, members).unwrap();
    later.founded_in(view.founded()).with_origin(view.origin())
}

#[test]
fn a_node_writes_nothing_while_a_former_member_is_running() {
    let view = Room::of(&["a"]).store.view().clone();
    let mut room = Room::empty(&[]);
    add_former_member(&mut room, &view);
    room.nodes[0].on_former_members(room.now, &[Arc::new(later_view(&view))]);
    room.pass(4 * M);
    assert_eq!(room.store.0.revision, 0);
    let refusal = room.nodes[0].reset_refusal();
    assert_eq!(refusal, Some(Refusal::OtherCoordinator));
}

#[test]
fn a_reset_after_silence_waits_and_exceeds_the_epochs_of_earlier_answers() {
    let view = Room::of(&["a"]).store.view().clone();
    let mut room = Room::empty(&[]);
    add_former_member(&mut room, &view);
    room.nodes[0].on_former_members(room.now, &[Arc::new(later_view(&view))]);
    room.nodes[0].on_former_members(room.now, &[]);
    room.pass(20 * MS);
    assert!(room.nodes[0].reset_wait() > Some(M));
    assert!(room.store.view().epoch() > later_view(&view).epoch());
}

#[test]
fn a_former_member_that_runs_on_the_restored_store_prevents_no_reset() {
    let mut room = Room::of(&["a"]);
    let restored = room.store.view().clone();
    let index = add_former_member(&mut room, &later_view(&restored));
    room.nodes[index].on_former_members(room.now, &[Arc::new(restored)]);
    room.pass(20 * MS);
    assert!(room.nodes[index].reset_wait().is_some());
}
