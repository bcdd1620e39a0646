//! Tests of a resource's value: propagation, write permission, validation and staleness.

use std::sync::Arc;

use super::units::*;
use crate::credit::Classes;
use crate::error::{LostReason, PeerMisbehaved};
use crate::id::{GroupId, LoanId, PeerId};
use crate::message::{Grant, Message, Steps};
use crate::owner::Conversion;
use crate::owner::Request;
use crate::policy::Policy;
use crate::value::{VALUE_BYTES_MAX, Value, ValueState, WriteError};

const DEBTOR: PeerId = PeerId(1);
const OTHER: PeerId = PeerId(2);
/// The ID of the first loan that a root issues.
const LOAN: LoanId = LoanId {
    epoch: 1,
    counter: 1,
};

/// Issues a request for `units` at the debtor, and delivers messages until it is granted.
fn borrow(top: &mut UnitsOwner, name: PeerId, leaf: &mut UnitsOwner, index: u32, units: u64) {
    let mut fx = Fx::new();
    leaf.acquire(NOW, request(index, units), &mut fx);
    let (_, _, below) = run((top, name), leaf, fx, Fx::new());
    assert_eq!(below, [index]);
}

/// Makes the debtor return all its unused credit to its creditor.
fn return_unused(top: &mut UnitsOwner, name: PeerId, leaf: &mut UnitsOwner) {
    let mut fx = Fx::new();
    leaf.return_spare(NOW, &mut fx);
    run((top, name), leaf, fx, Fx::new());
}

fn write(owner: &mut UnitsOwner, index: u32, bytes: &[u8]) {
    owner
        .write_value(token(index), bytes)
        .expect("the holder may write");
    owner.check();
}

/// Creates a root and a debtor that has written `a` and still holds all credit.
fn written() -> (UnitsOwner, UnitsOwner) {
    let (mut top, mut leaf) = (root(Policy::Exact), debtor(Policy::Exact));
    borrow(&mut top, DEBTOR, &mut leaf, 1, ALL);
    write(&mut leaf, 1, b"a");
    (top, leaf)
}

fn returned(delta: u64, fence: u64, value: Value) -> Message<Units> {
    Message::Return {
        loan: LOAN,
        delta: Units(delta),
        fence,
        value: Some(Arc::new(value)),
        classes: Classes::NONE,
    }
}

fn value(version: u64, bytes: &[u8]) -> Value {
    Value {
        version,
        state: ValueState::Sure,
        bytes: bytes.into(),
    }
}

fn known(owner: &UnitsOwner) -> Option<(&[u8], ValueState)> {
    let value = owner.value()?;
    Some((&value.bytes, value.state))
}

const CURRENT_A: Option<(&[u8], ValueState)> = Some((b"a", ValueState::Sure));
const STALE_A: Option<(&[u8], ValueState)> = Some((b"a", ValueState::Doubtful));
const UNKNOWN: Option<(&[u8], ValueState)> = Some((b"", ValueState::Doubtful));

#[test]
fn only_exclusive_holder_can_write() {
    let (mut top, mut fx) = (root(Policy::Exact), Fx::new());
    top.acquire(NOW, request(1, ALL - 1), &mut fx);
    assert_eq!(
        top.write_value(token(1), b"a"),
        Err(WriteError::NotExclusive)
    );
    let conversion = Conversion::new(token(1), converting(2), Units(ALL));
    top.convert(NOW, conversion, &mut fx);
    assert_eq!(top.write_value(token(1), b"a"), Ok(()));
    top.reduce(NOW, token(1), &Units(1), &mut fx);
    assert_eq!(
        top.write_value(token(1), b"b"),
        Err(WriteError::NotExclusive)
    );
    assert_eq!(known(&top), CURRENT_A);
}

#[test]
fn a_value_over_the_limit_is_not_written() {
    let mut top = root(Policy::Exact);
    top.acquire(NOW, request(1, ALL), &mut Fx::new());
    assert_eq!(top.write_value(token(1), &[0; 1024]), Ok(()));
    let error = top.write_value(token(1), &[0; 1025]);
    let (bytes, max) = (1025, 1024);
    assert_eq!(error, Err(WriteError::TooLarge { bytes, max }));
}

#[test]
fn version_is_the_writers_fencing_token() {
    let (_, leaf) = written();
    let fence = leaf.hold(token(1)).expect("held").fence;
    assert_eq!(leaf.value().map(|value| value.version), Some(fence));
}

#[test]
fn versions_never_decrease_when_group_members_write() {
    let mut top = root(Policy::Exact);
    for index in [1, 2] {
        let member = Request {
            group: Some(GroupId(1)),
            ..request(index, ALL)
        };
        top.acquire(NOW, member, &mut Fx::new());
    }
    write(&mut top, 2, b"b");
    let version = top.value().expect("written").version;
    write(&mut top, 1, b"a");
    assert_eq!(known(&top), CURRENT_A);
    assert!(top.value().expect("written").version >= version);
}

#[test]
fn write_sends_nothing_and_next_return_carries_value_once() {
    let (mut top, mut leaf) = written();
    assert_eq!(known(&top), None);
    let mut up = Fx::new();
    leaf.reduce(NOW, token(1), &Units(2), &mut up);
    assert_eq!(sent(&up), [], "no credit was recalled");
    leaf.return_spare(NOW, &mut up);
    let first = leaf.value().cloned();
    assert!(
        matches!(&sent(&up)[..], [Message::Return { value, .. }] if *value == first && first.is_some())
    );
    run((&mut top, DEBTOR), &mut leaf, up, Fx::new());
    assert_eq!((known(&top), known(&leaf)), (CURRENT_A, CURRENT_A));
    let mut up = Fx::new();
    leaf.reduce(NOW, token(1), &Units(1), &mut up);
    leaf.return_spare(NOW, &mut up);
    assert!(matches!(
        sent(&up)[..],
        [Message::Return { value: None, .. }]
    ));
}

#[test]
fn every_grant_carries_the_value() {
    let (mut top, mut leaf) = written();
    leaf.release(NOW, token(1), &mut Fx::new());
    return_unused(&mut top, DEBTOR, &mut leaf);
    for index in [2, 3] {
        let (mut up, mut down) = (Fx::new(), Fx::new());
        leaf.acquire(NOW, request(index, 1), &mut up);
        for message in sent(&up) {
            top.on_message(NOW, DEBTOR, message, &mut down)
                .expect("valid want");
        }
        let [Message::Grant(grant)] = &sent(&down)[..] else {
            panic!("granted: {down:?}");
        };
        assert!(grant.value.is_some(), "request {index}");
        run((&mut top, DEBTOR), &mut leaf, Fx::new(), down);
        assert_eq!(known(&leaf), CURRENT_A);
    }
}

#[test]
fn a_debtor_without_credit_knows_no_value() {
    let (mut top, mut leaf) = written();
    leaf.release(NOW, token(1), &mut Fx::new());
    assert!(leaf.unreturned_bytes().is_some());
    return_unused(&mut top, DEBTOR, &mut leaf);
    assert_eq!((known(&top), known(&leaf)), (CURRENT_A, None));
    assert!(leaf.is_idle() && leaf.unreturned_bytes().is_none());
}

#[test]
fn root_can_be_evicted_only_if_its_value_is_empty() {
    let mut top = root(Policy::Exact);
    for (bytes, may_evict) in [(&b"a"[..], false), (b"", true)] {
        top.acquire(NOW, request(1, ALL), &mut Fx::new());
        write(&mut top, 1, bytes);
        top.release(NOW, token(1), &mut Fx::new());
        assert_eq!(top.is_idle(), may_evict);
    }
}

#[test]
fn recall_that_crosses_writers_return_preserves_value() {
    let (mut top, mut leaf) = written();
    let (mut up, mut down) = (Fx::new(), Fx::new());
    leaf.release(NOW, token(1), &mut up);
    leaf.return_spare(NOW, &mut up);
    top.acquire(NOW, request(2, 1), &mut down);
    let (_, above, _) = run((&mut top, DEBTOR), &mut leaf, up, down);
    assert_eq!((above, known(&top)), (vec![2], CURRENT_A));
}

#[test]
fn next_writer_replaces_the_value() {
    let (mut top, mut leaf) = written();
    leaf.release(NOW, token(1), &mut Fx::new());
    let (mut other, mut fx) = (debtor(Policy::Exact), Fx::new());
    other.acquire(NOW, request(2, ALL), &mut fx);
    let mut recall = Fx::new();
    for message in sent(&fx) {
        top.on_message(NOW, OTHER, message, &mut recall)
            .expect("valid want");
    }
    // The root recalls the credit, the first debtor returns it, and the root grants it to the other
    // debtor.
    let mut grant = Fx::new();
    for message in sent(&recall) {
        let mut up = Fx::new();
        leaf.on_message(NOW, CREDITOR, message, &mut up)
            .expect("valid recall");
        for message in sent(&up) {
            top.on_message(NOW, DEBTOR, message, &mut grant)
                .expect("valid return");
        }
    }
    run((&mut top, OTHER), &mut other, Fx::new(), grant);
    assert_eq!(known(&other), CURRENT_A);
    write(&mut other, 2, b"b");
    other.release(NOW, token(2), &mut Fx::new());
    return_unused(&mut top, OTHER, &mut other);
    assert_eq!(known(&top), Some((&b"b"[..], ValueState::Sure)));
}

#[test]
fn relay_forwards_value_in_both_directions() {
    let (mut top, mut relay, mut leaf) = (
        root(Policy::Exact),
        debtor(Policy::Exact),
        debtor(Policy::Exact),
    );
    borrow(&mut top, DEBTOR, &mut relay, 1, ALL);
    relay.release(NOW, token(1), &mut Fx::new());
    borrow(&mut relay, OTHER, &mut leaf, 2, ALL);
    write(&mut leaf, 2, b"a");
    leaf.release(NOW, token(2), &mut Fx::new());
    return_unused(&mut relay, OTHER, &mut leaf);
    assert_eq!((known(&top), known(&relay)), (None, CURRENT_A));
    return_unused(&mut top, DEBTOR, &mut relay);
    assert_eq!((known(&top), known(&relay)), (CURRENT_A, None));
    borrow(&mut top, DEBTOR, &mut relay, 3, 1);
    relay.release(NOW, token(3), &mut Fx::new());
    borrow(&mut relay, OTHER, &mut leaf, 4, 1);
    assert_eq!((known(&relay), known(&leaf)), (CURRENT_A, CURRENT_A));
}

#[test]
fn losing_a_writer_marks_value_possibly_stale_until_next_write() {
    let (mut top, mut leaf) = written();
    leaf.release(NOW, token(1), &mut Fx::new());
    return_unused(&mut top, DEBTOR, &mut leaf);
    borrow(&mut top, DEBTOR, &mut leaf, 2, ALL);
    top.on_debtor_down(NOW, DEBTOR, &mut Fx::new());
    assert_eq!(known(&top), STALE_A);
    let version = top.value().expect("known").version;
    top.acquire(NOW, request(3, ALL), &mut Fx::new());
    write(&mut top, 3, b"b");
    assert_eq!(known(&top), Some((&b"b"[..], ValueState::Sure)));
    assert!(top.value().expect("known").version > version);
}

#[test]
fn losing_the_first_writer_leaves_empty_possibly_stale_value() {
    let (mut top, _) = written();
    top.on_debtor_down(NOW, DEBTOR, &mut Fx::new());
    assert_eq!(known(&top), UNKNOWN);
    assert!(top.is_idle(), "the root has no value to preserve");
}

#[test]
fn losing_a_reader_does_not_affect_the_value() {
    let (mut top, mut leaf) = written();
    leaf.reduce(NOW, token(1), &Units(1), &mut Fx::new());
    return_unused(&mut top, DEBTOR, &mut leaf);
    top.on_debtor_down(NOW, DEBTOR, &mut Fx::new());
    assert_eq!(known(&top), CURRENT_A);
}

#[test]
fn a_debtor_that_lost_its_creditor_forgets_the_value() {
    let (_, mut leaf) = written();
    leaf.on_creditor_down(NOW, LostReason::LeaseExpired, &mut Fx::new());
    assert_eq!(known(&leaf), None);
}

#[test]
fn relay_reports_staleness_even_if_version_is_unchanged() {
    let (mut top, mut relay) = written();
    relay.release(NOW, token(1), &mut Fx::new());
    return_unused(&mut top, DEBTOR, &mut relay);
    // The relay borrows all credit, lends it to its debtor, and then loses that debtor.
    borrow(&mut top, DEBTOR, &mut relay, 2, ALL);
    relay.release(NOW, token(2), &mut Fx::new());
    let mut leaf = debtor(Policy::Exact);
    borrow(&mut relay, OTHER, &mut leaf, 3, ALL);
    relay.on_debtor_down(NOW, OTHER, &mut Fx::new());
    assert_eq!((known(&top), known(&relay)), (CURRENT_A, STALE_A));
    return_unused(&mut top, DEBTOR, &mut relay);
    assert_eq!(known(&top), STALE_A);
}

#[test]
fn value_from_debtor_with_partial_credit_is_ignored() {
    let (mut top, mut leaf) = (root(Policy::Exact), debtor(Policy::Exact));
    borrow(&mut top, DEBTOR, &mut leaf, 1, ALL - 1);
    let message = returned(1, 0, value(1, b"forged"));
    top.on_message(NOW, DEBTOR, message, &mut Fx::new())
        .expect("no violation");
    assert_eq!(known(&top), None);
}

#[test]
fn version_above_writers_fencing_limit_is_ignored() {
    let (mut top, leaf) = written();
    let beyond = leaf.fence().limit() + 1;
    let message = returned(1, 0, value(beyond, b"forged"));
    top.on_message(NOW, DEBTOR, message, &mut Fx::new())
        .expect("no violation");
    assert_eq!((top.lent(), known(&top)), (&Units(ALL - 1), None));
}

#[test]
fn an_older_version_does_not_replace_a_newer_one() {
    let (mut top, mut leaf) = written();
    leaf.release(NOW, token(1), &mut Fx::new());
    return_unused(&mut top, DEBTOR, &mut leaf);
    borrow(&mut top, DEBTOR, &mut leaf, 2, ALL);
    let message = Message::Return {
        loan: LoanId { counter: 2, ..LOAN },
        delta: Units(1),
        fence: 0,
        value: Some(Arc::new(value(1, b"old"))),
        classes: Classes::NONE,
    };
    top.on_message(NOW, DEBTOR, message, &mut Fx::new())
        .expect("no violation");
    assert_eq!((top.lent(), known(&top)), (&Units(ALL - 1), CURRENT_A));
}

#[test]
fn next_write_exceeds_a_version_at_the_fencing_limit() {
    let (mut top, leaf) = written();
    let highest = leaf.fence().limit();
    // The return reports a fencing counter of 0, so the root must use the value's version to
    // advance its own counter.
    top.on_message(
        NOW,
        DEBTOR,
        returned(ALL, 0, value(highest, b"x")),
        &mut Fx::new(),
    )
    .expect("no violation");
    top.acquire(NOW, request(2, ALL), &mut Fx::new());
    write(&mut top, 2, b"y");
    assert!(top.value().expect("known").version > highest);
}

#[test]
fn a_value_over_the_limit_from_a_debtor_is_a_violation_and_changes_nothing() {
    let (mut top, _) = written();
    let before = top.clone();
    let message = returned(1, 0, value(1, &[0; 1025]));
    let violation = top.on_message(NOW, DEBTOR, message, &mut Fx::new());
    assert_eq!(violation, Err(PeerMisbehaved::ValueTooLarge));
    assert_eq!(top, before);
}

#[test]
fn value_from_creditor_may_have_the_global_maximum_size() {
    for (len, result) in [
        (VALUE_BYTES_MAX, Ok(())),
        (VALUE_BYTES_MAX + 1, Err(PeerMisbehaved::ValueTooLarge)),
    ] {
        let mut leaf = debtor(Policy::Exact);
        leaf.acquire(NOW, request(1, 1), &mut Fx::new());
        let grant = Grant {
            loan: LOAN,
            order: order(1),
            version: crate::id::Version(1),
            delta: Units(1),
            steps: Steps::new(),
            fence: 2,
            limit: 2,
            value: Some(Arc::new(value(1, &vec![0; len]))),
            classes: Classes::NONE,
        };
        let before = leaf.clone();
        let done = leaf.on_message(NOW, CREDITOR, Message::Grant(grant), &mut Fx::new());
        assert_eq!(done, result);
        assert_eq!(leaf == before, result.is_err());
    }
}

/// The creditor never saw the loan become empty, so it still believes that the debtor knows the
/// value when it sends the grant.
#[test]
fn grant_that_crosses_full_return_restores_the_value() {
    let (mut top, mut leaf) = (root(Policy::Exact), debtor(Policy::Exact));
    top.acquire(NOW, request(1, ALL), &mut Fx::new());
    write(&mut top, 1, b"a");
    top.release(NOW, token(1), &mut Fx::new());
    borrow(&mut top, DEBTOR, &mut leaf, 2, 1);
    let (mut up, mut down, mut fx) = (Fx::new(), Fx::new(), Fx::new());
    leaf.acquire(NOW, request(3, ALL), &mut up);
    for want in sent(&up) {
        top.on_message(NOW, DEBTOR, want, &mut down)
            .expect("valid want");
    }
    // While the grant is in flight, the debtor returns all of its credit.
    leaf.cancel(NOW, token(3), &mut fx);
    leaf.release(NOW, token(2), &mut fx);
    leaf.return_spare(NOW, &mut fx);
    assert_eq!(known(&leaf), None);
    for grant in sent(&down) {
        leaf.on_message(NOW, CREDITOR, grant, &mut fx)
            .expect("valid grant");
    }
    leaf.acquire(NOW, request(4, 1), &mut fx);
    assert_eq!(grants(&fx), [4]);
    assert_eq!(known(&leaf), CURRENT_A);
}
