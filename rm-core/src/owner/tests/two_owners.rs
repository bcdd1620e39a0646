//! Tests of a root and one debtor, and of the messages between them.

use core::time::Duration;
use std::sync::Arc;

use super::units::*;
use crate::credit::Classes;
use crate::error::{Denied, LostReason, PeerMisbehaved};
use crate::id::{LoanId, PeerId};
use crate::message::{Blockers, Grant, Message, Steps};
use crate::owner::effect::Effect;
use crate::owner::{Owner, Request, Settings};
use crate::policy::Policy;
use crate::time::Time;

const DEBTOR: PeerId = PeerId(1);

/// Creates a root and a debtor whose request 1 holds `units`.
fn lent(policy: Policy, units: u64) -> (UnitsOwner, UnitsOwner) {
    let (mut top, mut leaf, mut fx) = (root(policy), debtor(policy), Fx::new());
    leaf.acquire(NOW, request(1, units), &mut fx);
    let (count, _, below) = run((&mut top, DEBTOR), &mut leaf, fx, Fx::new());
    assert_eq!(
        (count, below),
        (2, vec![1]),
        "an uncontended request should take two messages"
    );
    (top, leaf)
}

#[test]
fn policy_determines_how_much_is_lent() {
    assert_eq!(lent(Policy::Exact, 1).1.borrowed(), &Units(1));
    assert_eq!(lent(Policy::slice(2), 1).1.borrowed(), &Units(1 + 3));
    assert_eq!(lent(Policy::Max, 1).1.borrowed(), &Units(ALL));
}

#[test]
fn compacted_ledger_remembers_an_unresponsive_debtor() {
    let (mut top, _) = lent(Policy::Exact, 1);
    top.on_debtor_unresponsive(NOW, DEBTOR, &mut Fx::new());
    let compact = top.compact().expect("nothing waits");
    let mut top = UnitsOwner::restore(settings(Policy::Exact), Units(ALL), 0, &compact);

    let mut fx = Fx::new();
    top.on_message(NOW, DEBTOR, want(2, 2), &mut fx)
        .expect("a valid want");
    assert_eq!(sent(&fx), []);
}

#[test]
fn cached_credit_is_reacquired_without_a_message() {
    let (_, mut leaf) = lent(Policy::Exact, 1);
    leaf.release(NOW, token(1), &mut Fx::new());
    assert!(leaf.take(NOW, token(1), &Units(1), None).is_some());
}

#[test]
fn writer_at_root_recalls_and_waits_for_reader_at_debtor() {
    let (mut top, mut leaf) = lent(Policy::Exact, 1);
    let mut down = Fx::new();
    top.acquire(NOW, request(2, ALL), &mut down);
    let (count, above, _) = run((&mut top, DEBTOR), &mut leaf, Fx::new(), down);
    assert_eq!(
        (count, above),
        (1, vec![]),
        "expected a recall, and no answer while the credit is held"
    );
    let mut up = Fx::new();
    leaf.release(NOW, token(1), &mut up);
    let (count, above, _) = run((&mut top, DEBTOR), &mut leaf, up, Fx::new());
    assert_eq!((count, above), (1, vec![2]));
    assert!(leaf.is_idle());
}

#[test]
fn newer_reader_at_debtor_waits_for_writer_at_root() {
    let (mut top, mut leaf) = lent(Policy::slice(2), 1);
    let mut down = Fx::new();
    top.acquire(NOW, request(2, ALL), &mut down);
    run((&mut top, DEBTOR), &mut leaf, Fx::new(), down);
    assert!(leaf.take(NOW, token(3), &Units(1), None).is_none());
    let mut up = Fx::new();
    leaf.acquire(NOW, request(3, 1), &mut up);
    leaf.release(NOW, token(1), &mut up);
    let (_, above, below) = run((&mut top, DEBTOR), &mut leaf, up, Fx::new());
    assert_eq!((above, below), (vec![2], vec![]));
    let mut down = Fx::new();
    top.release(NOW, token(2), &mut down);
    let (_, _, below) = run((&mut top, DEBTOR), &mut leaf, Fx::new(), down);
    assert_eq!(below, [3]);
}

#[test]
fn expired_request_waits_limited_time_for_creditor_to_report_blockers() {
    let late = |nanos| Time::from_nanos(NOW.as_nanos() + nanos);
    let settings = Settings::default().with_answer_limit(Duration::from_nanos(100));
    let mut leaf: UnitsOwner = Owner::debtor(Arc::new(settings), Units(ALL), 0, LoanId::default());
    leaf.on_creditor_up(NOW, CREDITOR, 0, &mut Fx::new());
    for (number, duration, ends) in [(1, 30, 130), (2, 300, 400)] {
        let limited = Request {
            deadline: Some(late(duration)),
            ..request(number, 1)
        };
        leaf.acquire(NOW, limited, &mut Fx::new());
        leaf.on_deadline(late(duration), &mut Fx::new());
        assert_eq!(leaf.next_deadline(), Some(late(ends)));
        let mut fx = Fx::new();
        leaf.on_deadline(late(ends), &mut fx);
        let is_denied = |one: &Effect<_>| {
            let why = Denied::Timeout {
                blockers: Blockers::new(),
                ahead: 0,
            };
            *one == Effect::Deny {
                token: token(number),
                why,
            }
        };
        assert!(fx.as_slice().iter().any(is_denied), "{fx:?}");
    }
}

#[test]
fn locally_blocked_request_times_out_on_schedule() {
    let settings = Settings::default().with_answer_limit(Duration::from_nanos(100));
    let mut top: UnitsOwner = Owner::root(Arc::new(settings), Units(ALL), 1, 0, LoanId::default());
    top.acquire(NOW, request(1, ALL), &mut Fx::new());
    let deadline = Some(Time::from_nanos(2_000));
    let limited = Request {
        deadline,
        ..request(2, 1)
    };
    top.acquire(NOW, limited, &mut Fx::new());
    top.on_deadline(Time::from_nanos(2_000), &mut Fx::new());
    assert_eq!(top.waiting().len(), 0);
}

#[test]
fn debtors_limit_is_reset_when_its_creditor_loses_the_loan() {
    let (mut relay, mut fx) = (debtor(Policy::Exact), Fx::new());
    let lend = |number, limit| {
        let loan = LoanId {
            epoch: 1,
            counter: number,
        };
        let Message::Grant(lent) = grant(loan, u64::from(number), ALL) else {
            unreachable!("expected a grant")
        };
        Message::Grant(Grant { limit, ..lent })
    };
    let ask = |relay: &mut UnitsOwner, number: u32, limit| {
        let mut fx = Fx::new();
        relay
            .on_message(NOW, DEBTOR, want(u64::from(number), ALL), &mut fx)
            .expect("valid want");
        relay
            .on_message(
                NOW,
                relay.creditor().expect("one"),
                lend(number, limit),
                &mut fx,
            )
            .expect("valid grant");
        let limit = |message: &Message<Units>| match message {
            Message::Grant(grant) => Some(grant.limit),
            _ => None,
        };
        sent(&fx)
            .iter()
            .find_map(limit)
            .expect("the relay has lent the credit")
    };
    assert!(ask(&mut relay, 1, 1 << 20) > 100);
    relay
        .on_message(NOW, DEBTOR, want(9, 1), &mut fx)
        .expect("valid want");
    relay.on_creditor_down(NOW, LostReason::SessionEnded, &mut fx);
    relay.on_creditor_up(NOW, PeerId(101), 0, &mut fx);
    assert_eq!(ask(&mut relay, 2, 100), 100);
}

#[test]
fn failed_debtors_loan_is_reclaimed_and_later_tokens_exceed_its_limit() {
    let (mut top, leaf) = lent(Policy::Exact, ALL);
    let limit = leaf.fence().limit();
    let mut fx = Fx::new();
    top.acquire(NOW, request(2, ALL), &mut fx);
    let mut fx = Fx::new();
    top.on_debtor_down(NOW, DEBTOR, &mut fx);
    let [Effect::Grant { fence, .. }] = fx.as_slice() else {
        panic!("granted: {fx:?}")
    };
    assert!(*fence > limit);
}

#[test]
fn nothing_is_lent_to_unresponsive_debtor_until_it_responds() {
    let (mut top, mut leaf) = lent(Policy::Exact, 1);
    let (mut down, mut up) = (Fx::new(), Fx::new());
    top.acquire(NOW, request(2, ALL - 1), &mut down);
    leaf.acquire(NOW, request(3, 1), &mut up);
    run((&mut top, DEBTOR), &mut leaf, up, Fx::new());
    top.on_debtor_unresponsive(NOW, DEBTOR, &mut Fx::new());
    let mut fx = Fx::new();
    top.release(NOW, token(2), &mut fx);
    assert_eq!(sent(&fx), []);
    assert_eq!(top.lent(), &Units(1));
    let mut fx = Fx::new();
    top.on_debtor_heard(NOW, DEBTOR, &mut fx);
    assert!(matches!(sent(&fx)[..], [Message::Grant(_)]));
}

#[test]
fn lease_expiry_loses_all_holds_and_keeps_waiting_requests() {
    let (_, mut leaf) = lent(Policy::Exact, 1);
    leaf.acquire(NOW, request(2, ALL), &mut Fx::new());
    let mut fx = Fx::new();
    leaf.on_creditor_down(NOW, LostReason::LeaseExpired, &mut fx);
    let lost = Effect::Lost {
        token: token(1),
        why: LostReason::LeaseExpired,
    };
    assert_eq!(fx.as_slice(), [lost]);
    let mut fx = Fx::new();
    leaf.on_creditor_up(NOW, PeerId(101), 0, &mut fx);
    assert!(matches!(sent(&fx)[..], [Message::Want(_)]));
}

#[test]
fn grant_for_ended_loan_is_returned() {
    let (_, mut leaf) = lent(Policy::Exact, 1);
    leaf.on_creditor_down(NOW, LostReason::LeaseExpired, &mut Fx::new());
    leaf.on_creditor_up(NOW, CREDITOR, 0, &mut Fx::new());
    let loan = LoanId {
        epoch: 1,
        counter: 1,
    };
    let mut fx = Fx::new();
    let late = Grant {
        loan,
        order: order(1),
        version: crate::id::Version(1),
        delta: Units(1),
        steps: Steps::new(),
        fence: 0,
        limit: 0,
        value: None,
        classes: Classes::NONE,
    };
    leaf.on_message(NOW, CREDITOR, Message::Grant(late), &mut fx)
        .expect("no violation");
    assert!(
        matches!(sent(&fx)[..], [Message::Return { loan: back, delta: Units(1), .. }] if back == loan)
    );
    assert_eq!(leaf.borrowed(), &Units(0));
}

#[test]
fn return_with_wrong_loan_id_is_ignored() {
    let (mut top, _) = lent(Policy::Exact, 1);
    let loan = LoanId {
        epoch: 1,
        counter: 9,
    };
    let message = return_message(loan, 1, 0);
    top.on_message(NOW, DEBTOR, message, &mut Fx::new())
        .expect("no violation");
    assert_eq!(top.lent(), &Units(1));
}

#[test]
fn a_return_of_more_than_was_lent_is_a_violation_and_changes_nothing() {
    let (mut top, _) = lent(Policy::Exact, 1);
    let before = top.clone();
    let loan = LoanId {
        epoch: 1,
        counter: 1,
    };
    let message = return_message(loan, 2, 0);
    let violation = top.on_message(NOW, DEBTOR, message, &mut Fx::new());
    assert_eq!(violation, Err(PeerMisbehaved::ReturnAboveLoan));
    assert_eq!(top, before);
}

#[test]
fn creditor_message_from_a_debtor_is_a_violation() {
    let (mut top, _) = lent(Policy::Exact, 1);
    let message = Message::Recall {
        loan: LoanId::default(),
        steps: Steps::new(),
    };
    let violation = top.on_message(NOW, DEBTOR, message, &mut Fx::new());
    assert_eq!(violation, Err(PeerMisbehaved::WrongDirection));
}

#[test]
fn continuous_writer_gets_higher_limit_before_tokens_run_out() {
    let (mut top, mut leaf) = lent(Policy::Exact, ALL);
    leaf.release(NOW, token(1), &mut Fx::new());
    let (mut last, mut messages) = (0, 0);
    for _ in 0..20_000 {
        let mut up = Fx::new();
        leaf.acquire(NOW, request(1, ALL), &mut up);
        assert_eq!(grants(&up), [1]);
        let fence = leaf.hold(token(1)).expect("held").fence;
        assert!(fence > last && fence <= leaf.fence().limit());
        last = fence;
        leaf.release(NOW, token(1), &mut up);
        messages += run((&mut top, DEBTOR), &mut leaf, up, Fx::new()).0;
    }
    assert!((2..=10).contains(&messages), "{messages} messages");
}

/// Creates a root and a debtor. The debtor has obtained a large fencing token range by writing
/// repeatedly, and has then returned its loan without exhausting that range.
fn with_room_from_a_former_loan() -> (UnitsOwner, UnitsOwner) {
    let (mut top, mut leaf) = lent(Policy::Exact, ALL);
    leaf.release(NOW, token(1), &mut Fx::new());
    for _ in 0..12_000 {
        write((&mut top, DEBTOR), &mut leaf);
    }
    let mut up = Fx::new();
    leaf.return_spare(NOW, &mut up);
    run((&mut top, DEBTOR), &mut leaf, up, Fx::new());
    assert_eq!(top.lent(), &Units(0));
    (top, leaf)
}

/// Acquires and releases a write lock, and returns its fencing token.
fn write(top: (&mut UnitsOwner, PeerId), leaf: &mut UnitsOwner) -> u64 {
    let mut up = Fx::new();
    leaf.acquire(NOW, request(1, ALL), &mut up);
    run(top, leaf, up, Fx::new());
    let token_number = leaf.hold(token(1)).expect("held").fence;
    leaf.release(NOW, token(1), &mut Fx::new());
    token_number
}

#[test]
fn limit_of_ended_loan_does_not_carry_over_to_next_loan() {
    let (mut top, mut leaf) = with_room_from_a_former_loan();
    write((&mut top, DEBTOR), &mut leaf);
    let limit = leaf.fence().limit();
    top.on_debtor_down(NOW, DEBTOR, &mut Fx::new());
    assert!(
        top.fence().now() >= limit,
        "the failed debtor may have issued tokens above those of the next holder"
    );
}

#[test]
fn debtor_keeps_writing_under_new_loan_after_large_previous_limit() {
    let (mut top, mut leaf) = with_room_from_a_former_loan();
    let mut last = 0;
    for _ in 0..30_000 {
        let token = write((&mut top, DEBTOR), &mut leaf);
        assert!(token > last);
        last = token;
    }
}

#[test]
fn pending_limit_request_is_dropped_when_loan_ends() {
    let mut relay = debtor(Policy::Exact);
    let mut hear = |from, message| {
        let mut fx = Fx::new();
        relay
            .on_message(NOW, from, message, &mut fx)
            .expect("valid peer message");
        sent(&fx)
    };
    let asks = |sent: &[Message<Units>]| {
        let is_asked = |message| matches!(message, &Message::AskLimit { .. });
        sent.iter().any(is_asked)
    };
    let own = LoanId {
        epoch: 1,
        counter: 1,
    };
    let Message::Grant(some) = grant(own, 1, 4) else {
        unreachable!("expected a grant")
    };
    hear(DEBTOR, want(1, 4));
    // The range of fencing tokens is too small for more than one debtor.
    let lent = hear(CREDITOR, Message::Grant(Grant { limit: 100, ..some }));
    let [Message::Grant(lent)] = &*lent else {
        panic!("expected a grant from the relay: {lent:?}")
    };
    let loan = lent.loan;
    assert!(asks(&hear(DEBTOR, Message::AskLimit { loan })));
    // The debtor returns its loan and waits for more credit than the relay has.
    hear(DEBTOR, want(2, ALL));
    let back = return_message(loan, 4, 2);
    hear(DEBTOR, back);
    let limit = Message::Limit {
        loan: own,
        limit: 200,
    };
    assert!(!asks(&hear(CREDITOR, limit)));
}

#[test]
fn unused_credit_can_be_returned() {
    let (mut top, mut leaf) = lent(Policy::Max, 1);
    let mut up = Fx::new();
    leaf.return_spare(NOW, &mut up);
    run((&mut top, DEBTOR), &mut leaf, up, Fx::new());
    assert_eq!((top.lent(), leaf.borrowed()), (&Units(1), &Units(1)));
}

#[test]
fn debtor_waiting_for_fencing_tokens_gets_them_in_next_epoch() {
    let mut top = UnitsOwner::root(
        settings(Policy::Exact),
        Units(ALL),
        1,
        (2 << 32) - 64,
        LoanId::default(),
    );
    let (mut leaf, mut writes) = (debtor(Policy::Exact), 0);
    for _ in 0..100 {
        let mut up = Fx::new();
        leaf.acquire(NOW, request(1, ALL), &mut up);
        let (_, _, below) = run((&mut top, DEBTOR), &mut leaf, up, Fx::new());
        if below.is_empty() && leaf.hold(token(1)).is_none() {
            break;
        }
        writes += 1;
        leaf.release(NOW, token(1), &mut Fx::new());
    }
    assert!(writes < 64 && top.needs_epoch(), "{writes} writes");
    let mut down = Fx::new();
    top.on_epoch(NOW, 2, &mut down);
    let (_, _, below) = run((&mut top, DEBTOR), &mut leaf, Fx::new(), down);
    assert_eq!(below, [1]);
    assert!(!top.needs_epoch());
}

#[test]
fn owner_makes_no_decisions_after_shutdown() {
    let (mut top, mut fx) = (root(Policy::Exact), Fx::new());
    top.acquire(NOW, request(1, ALL), &mut fx);
    top.acquire(NOW, request(2, 1), &mut fx);
    let mut fx = Fx::new();
    top.shut_down(&mut fx);
    top.acquire(NOW, request(3, 1), &mut fx);
    let lost = Effect::Lost {
        token: token(1),
        why: LostReason::ShutDown,
    };
    let denied = |index| Effect::Deny {
        token: token(index),
        why: Denied::ShuttingDown,
    };
    assert_eq!(fx.as_slice(), [lost, denied(2), denied(3)]);
    assert!(top.take(NOW, token(4), &Units(1), None).is_none());
}
