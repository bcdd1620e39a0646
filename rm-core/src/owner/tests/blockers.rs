//! Tests of sure obstacles: what surely keeps a request waiting, and what only may.

use core::time::Duration;

use super::units::*;
use crate::id::{LoanId, Order, PeerId, Version};
use crate::message::{Message, Want};
use crate::owner::blockers::OwnerObstacles;
use crate::owner::{AskedFrom, Blocked, Request};
use crate::policy::Policy;

const DEBTORS: [PeerId; 3] = [PeerId(1), PeerId(2), PeerId(3)];

/// Returns what is in the way of the request of that number, which asks for so much.
fn in_the_way(owner: &UnitsOwner, number: u64, units: u64, from: AskedFrom) -> OwnerObstacles {
    owner.in_the_way(Blocked {
        level: &Units(units),
        want: order(number),
        from,
        turn: 0,
    })
}

fn numbers(orders: &[Order]) -> Vec<u64> {
    orders.iter().map(|order| order.seq).collect()
}

fn want(owner: &mut UnitsOwner, from: PeerId, number: u64, units: u64) {
    let want = Want {
        order: order(number),
        version: Version(number),
        level: Units(units),
        try_only: false,
        deadline: None,
        note: None,
    };
    owner
        .on_message(NOW, from, Message::Want(want), &mut Fx::new())
        .expect("a want");
}

#[test]
fn a_hold_is_in_the_way_only_where_both_are_more_than_there_is() {
    let (mut owner, mut fx) = (root(Policy::Exact), Fx::new());
    for (index, units) in [(1, 1), (2, 1), (3, ALL)] {
        owner.acquire(NOW, request(index, units), &mut fx);
    }
    let found = in_the_way(&owner, 3, ALL, AskedFrom::Here);
    assert_eq!(found.holds[..], [token(1), token(2)]);

    // Two hold half each, and a third waits for one unit: either could give it.
    let (mut owner, mut fx) = (root(Policy::Exact), Fx::new());
    for (index, units) in [(1, ALL / 2), (2, ALL / 2), (3, 1)] {
        owner.acquire(NOW, request(index, units), &mut fx);
    }
    assert_eq!(
        in_the_way(&owner, 3, 1, AskedFrom::Here),
        OwnerObstacles::default()
    );
}

#[test]
fn a_holder_that_promised_to_give_way_is_in_nobodys_way() {
    let (mut owner, mut fx) = (root(Policy::Exact), Fx::new());
    let promising = Request {
        gives_way: Some(Duration::from_secs(60)),
        ..request(1, ALL)
    };
    owner.acquire(NOW, promising, &mut fx);
    owner.acquire(NOW, request(2, ALL), &mut fx);
    assert_eq!(
        in_the_way(&owner, 2, ALL, AskedFrom::Here),
        OwnerObstacles::default()
    );
}

#[test]
fn of_older_requests_those_are_named_that_wait_for_more_than_the_younger_does() {
    let (mut owner, mut fx) = (root(Policy::Exact), Fx::new());
    for (index, units) in [(1, 1), (2, ALL), (3, ALL), (4, 1), (5, ALL)] {
        owner.acquire(NOW, request(index, units), &mut fx);
    }
    let of_a_reader = in_the_way(&owner, 4, 1, AskedFrom::Here);
    assert_eq!(numbers(&of_a_reader.older), [2, 3]);
    assert!(of_a_reader.holds.is_empty(), "readers share");
    let of_a_writer = in_the_way(&owner, 5, ALL, AskedFrom::Here);
    assert_eq!(
        numbers(&of_a_writer.older),
        [],
        "it waits for all that they wait for"
    );
    assert_eq!(of_a_writer.holds[..], [token(1)]);
}

#[test]
fn a_look_goes_on_to_other_debtors_with_a_loan_and_only_for_a_want_that_stands() {
    let mut owner = root(Policy::Exact);
    let [one, two, three] = DEBTORS;
    want(&mut owner, one, 1, 1);
    want(&mut owner, two, 2, 1);
    want(&mut owner, three, 3, ALL);
    let found = in_the_way(&owner, 3, ALL, AskedFrom::Debtor(three));
    assert_eq!(found.debtors, [one, two]);
    assert_eq!(
        in_the_way(&owner, 3, ALL, AskedFrom::Debtor(one)),
        OwnerObstacles::default()
    );
    assert_eq!(
        in_the_way(&owner, 4, ALL, AskedFrom::Debtor(three)),
        OwnerObstacles::default()
    );
}

#[test]
fn a_request_stands_at_the_creditor_by_its_want_or_by_an_older_one_that_covers_it() {
    let (mut owner, mut fx) = (debtor(Policy::Exact), Fx::new());
    for (index, units) in [(1, ALL), (2, ALL), (3, 1)] {
        owner.acquire(NOW, request(index, units), &mut fx);
    }
    for (number, units) in [(1, ALL), (2, ALL), (3, 1)] {
        let found = in_the_way(&owner, number, units, AskedFrom::Here);
        assert_eq!(found.want, Some(order(1)), "of request {number}");
    }
}

#[test]
fn a_request_that_misses_nothing_elsewhere_does_not_ask_the_creditor() {
    let (mut owner, mut fx) = (debtor(Policy::Exact), Fx::new());
    owner.acquire(NOW, request(1, ALL), &mut fx);
    let loan = LoanId {
        epoch: 1,
        counter: 1,
    };
    owner
        .on_message(NOW, CREDITOR, grant(loan, 1, ALL), &mut fx)
        .expect("a grant");
    owner.acquire(NOW, request(2, 1), &mut fx);
    let found = in_the_way(&owner, 2, 1, AskedFrom::Here);
    assert_eq!((found.holds.len(), found.want), (1, None));
}
