//! Tests of overtime, and of `try` requests that fail behind an older request in a brief outage.

use core::time::Duration;
use std::sync::Arc;

use super::units::*;
use crate::error::{Denied, LostReason};
use crate::id::{GroupId, LoanId, PeerId, Version};
use crate::message::{Blocker, DenialCause, Message, Refusal, Want};
use crate::owner::effect::{Effect, Undecided};
use crate::owner::{Owner, Request, Settings};
use crate::policy::Policy;
use crate::time::Time;

const DEBTOR: PeerId = PeerId(1);
const LATER: Time = Time::from_nanos(2_000);

/// Creates a debtor without a session, at which request 1 waits for all credit.
fn disconnected_debtor() -> UnitsOwner {
    let mut leaf: UnitsOwner = Owner::debtor(Arc::default(), Units(ALL), 0, LoanId::default());
    leaf.acquire(NOW, request(1, ALL), &mut Fx::new());
    leaf
}

/// Connects `leaf` to a new root, and delivers all messages. Returns the debtor's local grants.
fn connect(leaf: &mut UnitsOwner) -> Vec<u32> {
    let mut up = Fx::new();
    leaf.on_creditor_up(NOW, CREDITOR, 0, &mut up);
    let mut root = root(Policy::Exact);
    let (_, _, granted) = run((&mut root, DEBTOR), leaf, up, Fx::new());

    // The root's timer answers the inquiries.
    let mut down = Fx::new();
    root.on_deadline(NOW, &mut down);
    run((&mut root, DEBTOR), leaf, Fx::new(), down);
    granted
}

#[test]
fn tries_wait_for_the_first_session() {
    for count in [1, 200] {
        let (mut leaf, mut fx) = (disconnected_debtor(), Fx::new());
        for index in 0..count {
            leaf.acquire(NOW, tried(2 + index, ALL), &mut fx);
        }
        assert_eq!(fx.as_slice(), []);

        assert_eq!(connect(&mut leaf), [1]);
        assert_eq!(leaf.waiting().len(), 0);
    }
}

#[test]
fn try_without_a_session_ends_at_its_time_limit() {
    let (mut leaf, mut fx) = (disconnected_debtor(), Fx::new());
    leaf.acquire(NOW, tried(2, ALL), &mut Fx::new());

    let limit = leaf.next_deadline().expect("the try has a time limit");
    leaf.on_deadline(limit, &mut fx);
    let is_denial = |effect: &Effect<_>| match effect {
        Effect::Deny { token, why } => token.index == 2 && matches!(why, Denied::Busy { .. }),
        _ => false,
    };
    assert!(fx.as_slice().iter().any(is_denial), "{fx:?}");
}

#[test]
fn inquiry_is_repeated_in_the_next_session() {
    let mut leaf = disconnected_debtor();
    leaf.on_creditor_up(NOW, CREDITOR, 0, &mut Fx::new());
    leaf.acquire(NOW, tried(2, ALL), &mut Fx::new());
    leaf.on_creditor_down(NOW, LostReason::SessionEnded, &mut Fx::new());

    assert_eq!(connect(&mut leaf), [1]);
    assert_eq!(leaf.waiting().len(), 0);
}

#[test]
fn try_is_decided_although_its_group_moves_it_during_its_inquiry() {
    let in_group = |request| Request {
        group: Some(GroupId(1)),
        ..request
    };
    let (mut leaf, mut up) = (debtor(Policy::Exact), Fx::new());
    leaf.acquire(NOW, in_group(request(1, 1)), &mut up);
    leaf.acquire(NOW, request(2, ALL), &mut up);
    leaf.acquire(NOW, in_group(tried(3, ALL)), &mut up);

    let (_, _, granted) = run((&mut root(Policy::Exact), DEBTOR), &mut leaf, up, Fx::new());
    assert_eq!(granted, [1, 3]);
}

/// Answers the inquiry in `fx` with an outage. Returns that inquiry and the debtor's reaction.
fn report_outage(leaf: &mut UnitsOwner, fx: &Fx) -> (Want<Units>, Fx) {
    let [Message::Want(inquiry)] = &sent(fx)[..] else {
        panic!("expected an inquiry: {fx:?}");
    };
    let denial = Message::Deny {
        order: inquiry.order,
        version: inquiry.version,
        why: Refusal::Deadline,
        blockers: Blocker::cause(DenialCause::Unavailable),
    };

    let mut reaction = Fx::new();
    let delivered = leaf.on_message(NOW, CREDITOR, denial, &mut reaction);
    delivered.expect("a valid denial");
    (inquiry.clone(), reaction)
}

#[test]
fn try_waits_out_a_brief_outage_of_its_creditor() {
    let (mut leaf, mut fx) = (disconnected_debtor(), Fx::new());
    leaf.on_creditor_up(NOW, CREDITOR, 0, &mut Fx::new());
    leaf.acquire(NOW, tried(2, ALL), &mut fx);

    let mut waits = Vec::new();
    while leaf.waiting().len() == 2 && waits.len() < 100 {
        let (inquiry, reaction) = report_outage(&mut leaf, &fx);
        waits.extend(inquiry.deadline);
        fx = reaction;
    }

    // The creditor's last answer must arrive within the time limit of a debtor's try.
    let total = waits.iter().sum::<Duration>();
    let limit = Settings::default().try_limit;
    assert!((limit / 2..limit).contains(&total), "{waits:?}");
    assert!(waits.len() < 10, "{waits:?}");
}

/// The older request arrives late, as one does whose inquiry has just been answered.
#[test]
fn try_that_an_older_request_displaces_sends_an_inquiry() {
    let (mut leaf, mut fx) = (debtor(Policy::Exact), Fx::new());
    leaf.acquire(NOW, tried(2, ALL), &mut Fx::new());
    leaf.acquire(NOW, tried(1, ALL), &mut fx);
    assert_eq!(leaf.waiting().len(), 2, "only the creditor knows the cause");

    // An inquiry that preceded the older want would recall credit.
    let [
        Message::Want(older),
        Message::Unwant { .. },
        Message::Want(inquiry),
    ] = &sent(&fx)[..]
    else {
        panic!("expected a want, a withdrawal and an inquiry: {fx:?}");
    };
    assert_eq!((older.order, inquiry.order), (order(1), order(2)));
    assert_eq!(inquiry.deadline, Some(Duration::ZERO));
}

/// Answers the want of request `index` with an early grant. Returns `true` if the debtor withdraws
/// that want. Request 1 waits for all credit, and request 2 is a `try` that has sent an inquiry.
fn withdraws_after_early_grant(index: usize) -> bool {
    let (mut leaf, mut fx) = (disconnected_debtor(), Fx::new());
    leaf.on_creditor_up(NOW, CREDITOR, 0, &mut fx);
    leaf.acquire(NOW, tried(2, ALL), &mut fx);
    let Message::Want(Want { order, .. }) = sent(&fx)[index - 1] else {
        panic!("expected a want: {fx:?}");
    };

    let loan = LoanId {
        epoch: 0,
        counter: 1,
    };
    let Message::Grant(mut early) = grant(loan, 1, 1) else {
        unreachable!("`grant` creates a grant");
    };
    (early.order, early.version) = (order, Version(0));

    let mut reaction = Fx::new();
    let delivered = leaf.on_message(NOW, CREDITOR, Message::Grant(early), &mut reaction);
    delivered.expect("a valid grant");
    sent(&reaction).contains(&Message::Unwant { order })
}

#[test]
fn early_grant_ends_an_inquiry() {
    assert!(withdraws_after_early_grant(2));
}

#[test]
fn early_grant_leaves_a_want_pending() {
    assert!(!withdraws_after_early_grant(1));
}

/// Creates a debtor with one cached unit, at which request 1 has expired while it waited for two.
fn debtor_with_expired_request() -> (UnitsOwner, LoanId) {
    let (mut leaf, mut fx) = (debtor(Policy::Exact), Fx::new());
    let loan = LoanId {
        epoch: 0,
        counter: 1,
    };
    let delivered = leaf.on_message(NOW, CREDITOR, grant(loan, 0, 1), &mut fx);
    delivered.expect("a valid grant");

    let timed = Request {
        deadline: Some(LATER),
        ..request(1, 2)
    };
    leaf.acquire(NOW, timed, &mut fx);
    leaf.on_deadline(LATER, &mut fx);
    assert_eq!(leaf.waiting().len(), 1, "the request is in overtime");
    (leaf, loan)
}

#[test]
fn expired_request_asks_for_nothing() {
    let ((mut leaf, _), mut fx) = (debtor_with_expired_request(), Fx::new());
    leaf.acquire(LATER, request(2, 1), &mut fx);

    assert_eq!(grants(&fx), [2]);
    assert_eq!(sent(&fx), []);
}

#[test]
fn expired_request_gets_a_free_lock() {
    let ((mut leaf, loan), mut fx) = (debtor_with_expired_request(), Fx::new());
    let delivered = leaf.on_message(LATER, CREDITOR, grant(loan, 1, 1), &mut fx);
    delivered.expect("a valid grant");

    assert_eq!(grants(&fx), [1]);
}

#[test]
fn insufficient_grant_ends_overtime_without_an_outage() {
    let ((mut leaf, loan), mut fx) = (debtor_with_expired_request(), Fx::new());
    leaf.acquire(LATER, request(2, 1), &mut Fx::new());
    let delivered = leaf.on_message(LATER, CREDITOR, grant(loan, 1, 1), &mut fx);
    delivered.expect("a valid grant");
    leaf.on_deadline(LATER, &mut fx);

    assert_eq!(leaf.waiting().len(), 0);
    let is_unanswered = |(_, cause)| cause == Undecided::Unanswered;
    assert!(!fx.take_undecided().into_iter().any(is_unanswered));
}
