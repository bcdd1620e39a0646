//! Tests of the rule that a member must reach a node before the node joins.

use super::*;

/// Starts nodes whose driver reaches no address by itself.
fn start(room: &mut Room, names: &[&str]) {
    for name in names {
        let run = room.nodes.len() as u64;
        let node = Coordination::new(room.now, name.as_bytes(), run, record(LEASE_DEFAULT));
        let mut node = node.unwrap().checking_addresses();
        node.on_connected(room.now);
        room.nodes.push(node);
    }
    room.pass(M);
}

/// Starts `a` and `b`, of which only `a` is contacted, and then `c`.
fn pair_and_newcomer() -> Room {
    let mut room = Room::empty(&[]);
    start(&mut room, &["a", "b"]);
    let reg = room.nodes[0].reg().unwrap();
    room.nodes[0].on_contacted(reg);
    start(&mut room, &["c"]);
    room.pass(M);
    room
}

#[test]
fn unreached_node_stays_out_and_says_why() {
    let room = pair_and_newcomer();
    assert!(room.is_good(0) && room.is_good(1) && !room.is_good(2));
    assert!(room.nodes[2].address_refusal(room.now).is_some());
}

#[test]
fn node_joins_once_any_member_has_reached_it() {
    let mut room = pair_and_newcomer();
    assert_eq!(room.nodes[2].unreached(room.now), []);

    let candidates = room.nodes[1].unreached(room.now);
    room.nodes[1].on_reached(candidates[0].reg);
    room.pass(EPOCH_EVERY);
    assert!(room.is_good(2));
}

#[test]
fn unreached_node_joins_once_only_uncontacted_roots_remain() {
    let mut room = pair_and_newcomer();
    room.nodes[0].drain(room.now);
    room.pass(M);
    assert!(room.is_good(2));
}

#[test]
fn unreached_node_joins_after_all_members_have_failed() {
    let mut room = pair_and_newcomer();
    room.silent.extend([0, 1]);
    room.pass(2 * M);
    assert!(room.is_good(2));
}
