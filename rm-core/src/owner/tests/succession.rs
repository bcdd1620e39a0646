//! Tests of the state that a new root inherits in addition to the amounts of loans: their origin,
//! the value, and the positions of waiting requests.

use core::time::Duration;

use super::takeover::*;
use super::units::*;
use crate::id::{LoanId, Order, PeerId};
use crate::ledger::{LoanHolder, Opening};
use crate::message::{Claim, Message, Unclaimed, Want};

/// Returns the next root, which starts from the ledger of `former`.
fn handed_over(former: &UnitsOwner) -> UnitsOwner {
    let ledger = former.ledger(|peer| LoanHolder::Party(incarnation(peer)));
    activated(Opening::from_ledger(ledger, |_| ABSENT))
}

/// Returns a root that has closed a loan by force and granted the same debtor another, and the ID
/// of the closed loan.
fn after_closure_and_grant() -> (UnitsOwner, LoanId) {
    let mut root = activated(Opening::free());
    hear(&mut root, DEBTOR, want(1, 1));
    let closed = root.loan_id(DEBTOR).expect("lent");

    root.close_loans(NOW, None, &"maintenance".into(), &mut Fx::new());
    hear(&mut root, DEBTOR, want(2, 2));
    (root, closed)
}

fn answer_to(mut root: UnitsOwner, loan: LoanId, units: u64) -> Vec<(PeerId, Option<Unclaimed>)> {
    let claim = Message::Claim(claim_of(EPOCH, loan, units));
    answers(&hear(&mut root, DEBTOR, claim))
}

#[test]
fn later_grant_does_not_cover_the_claim_of_a_closed_loan() {
    let (mut root, closed) = after_closure_and_grant();
    for _ in 0..2 {
        root = handed_over(&root);
        let answer = answer_to(root.clone(), closed, 1);
        assert_eq!(answer, [(DEBTOR, Some(Unclaimed::Refused))]);
    }
}

#[test]
fn grant_after_a_closure_can_be_claimed_by_its_own_id() {
    let (root, _) = after_closure_and_grant();
    let granted = root.loan_id(DEBTOR).expect("lent");
    assert_eq!(answer_to(handed_over(&root), granted, 2), [(DEBTOR, None)]);
}

#[test]
fn confirmed_loan_can_be_claimed_by_its_former_id_at_later_roots() {
    let mut root = successor(2);
    hear(&mut root, DEBTOR, claim(2));
    for _ in 0..2 {
        root = handed_over(&root);
        assert_eq!(answer_to(root.clone(), OLD, 2), [(DEBTOR, None)]);
    }
}

#[test]
fn nonempty_claim_provides_the_current_value() {
    for known in [Some(value(4, b"v")), None] {
        let mut owner = root_without_ledger();
        owner.doubt_value();
        let claim = Claim {
            value: known.clone(),
            ..claim_of(EPOCH, OLD, 1)
        };
        hear(&mut owner, DEBTOR, Message::Claim(claim));
        assert_eq!(owner.value(), known.as_ref());
        owner.on_debtor_down(NOW, UNKNOWN, &mut Fx::new());
        assert_eq!(
            owner.value(),
            known.as_ref(),
            "no other node can have written"
        );
    }
}

#[test]
fn value_is_possibly_stale_if_unknown_debtor_may_have_written() {
    let mut owner = root_without_ledger();
    owner.on_debtor_down(NOW, UNKNOWN, &mut Fx::new());
    assert!(owner.value().is_some_and(|value| value.may_be_stale()));
}

#[test]
fn value_is_possibly_stale_if_writer_sends_empty_claim() {
    for (units, doubtful) in [(ALL, true), (ALL - 1, false)] {
        let mut opening = opening(units);
        opening.value = Some(value(4, b"v"));
        let mut owner = activated(opening);
        hear(&mut owner, DEBTOR, claim(0));
        let known = owner.value().expect("a value");
        assert_eq!(known.may_be_stale(), doubtful);
    }
}

fn of(peer: PeerId, number: u64) -> Order {
    Order {
        party: incarnation(peer),
        ..order(number)
    }
}

fn want_of(peer: PeerId, number: u64, units: u64) -> Message<Units> {
    let Message::Want(asked) = want(number, units) else {
        unreachable!("expected a want")
    };
    let order = of(peer, number);
    Message::Want(Want { order, ..asked })
}

#[test]
fn inherited_barrier_blocks_newer_requests_until_want_is_resent() {
    let mut opening = Opening::free();
    opening.waiting = vec![of(DEBTOR, 3)];
    let mut owner = activated(opening);
    let fx = hear(&mut owner, OTHER, want_of(OTHER, 4, 2));
    assert!(fx.is_empty());
    let fx = hear(&mut owner, OTHER, want_of(OTHER, 2, 1));
    assert_eq!(granted(&fx), [2], "an older request should not be blocked");
    let fx = hear(&mut owner, DEBTOR, want_of(DEBTOR, 3, ALL - 1));
    assert_eq!(granted(&fx), [3]);
}

#[test]
fn inherited_barrier_ends_with_newer_want_or_after_one_second() {
    let mut opening = Opening::free();
    opening.waiting = vec![of(DEBTOR, 3)];
    let mut owner = activated(opening.clone());
    let fx = hear(&mut owner, DEBTOR, want_of(DEBTOR, 9, 1));
    assert_eq!(granted(&fx), [9]);
    let mut owner = activated(opening);
    hear(&mut owner, OTHER, want_of(OTHER, 4, 2));
    let end = NOW.after(Duration::from_secs(1));
    assert_eq!(owner.next_deadline(), Some(end));
    let mut fx = Fx::new();
    owner.on_deadline(end, &mut fx);
    assert_eq!(granted(&fx), [4]);
    assert_eq!(owner.next_deadline(), None);
}

/// Returns a root that has shut down while the request `of(DEBTOR, 3)` waited.
fn shut_down_with_waiter() -> UnitsOwner {
    let mut root = activated(Opening::free());
    hear(&mut root, OTHER, want_of(OTHER, 1, 1));
    hear(&mut root, DEBTOR, want_of(DEBTOR, 3, ALL));
    root.shut_down(&mut Fx::new());
    root
}

fn saved_places(root: &UnitsOwner) -> Vec<Order> {
    let ledger = root.ledger(|peer| LoanHolder::Party(incarnation(peer)));
    ledger.waiting
}

#[test]
fn timer_after_shutdown_keeps_the_places_for_the_next_root() {
    let mut root = shut_down_with_waiter();
    root.on_deadline(NOW.after(Duration::from_secs(2)), &mut Fx::new());
    assert_eq!(saved_places(&root), [of(DEBTOR, 3)]);
}

#[test]
fn newer_want_after_shutdown_keeps_the_places_for_the_next_root() {
    let mut root = shut_down_with_waiter();
    hear(&mut root, DEBTOR, want_of(DEBTOR, 4, 1));
    assert_eq!(saved_places(&root).first(), Some(&of(DEBTOR, 3)));
}
