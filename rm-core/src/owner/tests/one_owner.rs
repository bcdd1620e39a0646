//! Tests of a root owner that has only local requests.

use super::units::*;
use crate::credit::Classes;
use crate::credit::Credit;
use crate::error::Denied;
use crate::id::{LoanId, PeerId};
use crate::owner::Conversion;
use crate::owner::effect::Effect;
use crate::policy::Policy;

#[test]
fn cached_credit_is_granted_immediately() {
    let (mut owner, mut fx) = (root(Policy::Exact), Fx::new());
    owner.acquire(NOW, request(1, 3), &mut fx);
    assert_eq!(grants(&fx), [1]);
    assert_eq!(owner.cached(), &Units(5));
}

/// With debug assertions, the owner checks its whole state after each input, but only while that
/// state is small.
#[test]
fn debug_check_cost_does_not_grow_with_many_holds() {
    let cost_beside = |holds: u32| {
        let capital = Units(10_000);
        let settings = settings(Policy::Exact);
        let mut owner = UnitsOwner::root(settings, capital, 1, 0, LoanId::default());
        let mut fx = Fx::new();
        (0..holds).for_each(|index| owner.acquire(NOW, request(index, 1), &mut fx));
        joins_during(|| owner.acquire(NOW, request(holds, 1), &mut fx))
    };
    assert_eq!(cost_beside(500), cost_beside(1_000));
}

#[test]
fn newer_small_request_does_not_overtake_older_large_one() {
    let (mut owner, mut fx) = (root(Policy::Exact), Fx::new());
    owner.acquire(NOW, request(1, 1), &mut fx);
    owner.acquire(NOW, request(2, ALL), &mut fx);
    owner.acquire(NOW, request(3, 1), &mut fx);
    assert_eq!(grants(&fx), [1]);
    let mut fx = Fx::new();
    owner.release(NOW, token(1), &mut fx);
    assert_eq!(grants(&fx), [2]);
    let mut fx = Fx::new();
    owner.release(NOW, token(2), &mut fx);
    assert_eq!(grants(&fx), [3]);
}

#[test]
fn canceling_large_request_unblocks_small_one_behind_it() {
    let (mut owner, mut fx) = (root(Policy::Exact), Fx::new());
    owner.acquire(NOW, request(1, 1), &mut fx);
    owner.acquire(NOW, request(2, ALL), &mut fx);
    owner.acquire(NOW, request(3, 1), &mut fx);
    let mut fx = Fx::new();
    assert!(owner.cancel(NOW, token(2), &mut fx));
    assert_eq!(grants(&fx), [3]);
}

#[test]
fn older_request_that_arrives_late_overtakes() {
    let (mut owner, mut fx) = (root(Policy::Exact), Fx::new());
    owner.acquire(NOW, request(5, ALL), &mut fx);
    owner.acquire(NOW, request(7, ALL), &mut fx);
    owner.acquire(NOW, request(6, ALL), &mut fx);
    let mut fx = Fx::new();
    owner.release(NOW, token(5), &mut fx);
    assert_eq!(grants(&fx), [6]);
}

#[test]
fn try_blocked_by_holder_fails_immediately() {
    let (mut owner, mut fx) = (root(Policy::Exact), Fx::new());
    owner.acquire(NOW, request(1, 1), &mut fx);
    let mut fx = Fx::new();
    owner.acquire(NOW, tried(2, ALL), &mut fx);
    let [
        Effect::Deny {
            why: Denied::Busy { blockers },
            ..
        },
    ] = fx.as_slice()
    else {
        panic!("busy: {fx:?}");
    };
    assert_eq!(blockers.len(), 1);
}

#[test]
fn request_exceeding_capital_is_refused() {
    let (mut owner, mut fx) = (root(Policy::Exact), Fx::new());
    owner.acquire(NOW, request(1, ALL + 1), &mut fx);
    assert_eq!(
        fx.as_slice(),
        [Effect::Deny {
            token: token(1),
            why: Denied::Refused
        }]
    );
}

#[test]
fn reducing_a_hold_frees_credit_without_releasing_it() {
    let (mut owner, mut fx) = (root(Policy::Exact), Fx::new());
    owner.acquire(NOW, request(1, ALL), &mut fx);
    owner.acquire(NOW, request(2, 1), &mut fx);
    let mut fx = Fx::new();
    let fence = owner.reduce(NOW, token(1), &Units(1), &mut fx);
    assert_eq!(grants(&fx), [2]);
    assert_eq!(fence % 2, 0, "a reader's token is even");
    assert_eq!(owner.hold(token(1)).map(|hold| hold.credit), Some(Units(1)));
}

#[test]
fn expired_request_is_denied_with_its_queue_position() {
    let (mut owner, mut fx) = (root(Policy::Exact), Fx::new());
    owner.acquire(NOW, request(1, 1), &mut fx);
    owner.acquire(NOW, request(2, ALL), &mut fx);
    let late = crate::time::Time::from_nanos(2_000);
    let limited = crate::owner::Request {
        deadline: Some(late),
        ..request(3, ALL)
    };
    owner.acquire(NOW, limited, &mut fx);
    assert_eq!(owner.next_deadline(), Some(late));
    let mut fx = Fx::new();
    owner.on_deadline(late, &mut fx);
    let [
        Effect::Deny {
            token,
            why: Denied::Timeout { ahead, .. },
        },
    ] = fx.as_slice()
    else {
        panic!("expected a timeout: {fx:?}");
    };
    assert_eq!((token.index, *ahead), (3, 1));
}

#[test]
fn conversion_is_denied_if_an_older_one_may_need_its_units() {
    let (mut owner, mut fx) = (root(Policy::Exact), Fx::new());
    owner.acquire(NOW, request(1, 2), &mut fx);
    owner.acquire(NOW, request(2, 2), &mut fx);

    // Neither conversion needs every unit, so neither has exact blockers.
    let conversion = |holder: u32| {
        Conversion::new(
            token(holder),
            converting(u64::from(holder) + 2),
            Units(ALL - 1),
        )
    };
    owner.convert(NOW, conversion(1), &mut fx);
    let mut fx = Fx::new();
    owner.convert(NOW, conversion(2), &mut fx);

    let [Effect::Deny { token: denied, why }] = fx.as_slice() else {
        panic!("expected a denial: {fx:?}");
    };
    assert!(matches!(why, Denied::WouldDeadlock { .. }), "{why:?}");
    assert_eq!(*denied, token(2));
}

#[test]
fn newer_of_two_deadlocked_conversions_is_denied_immediately() {
    let (mut owner, mut fx) = (root(Policy::Exact), Fx::new());
    owner.acquire(NOW, request(1, 2), &mut fx);
    owner.acquire(NOW, request(2, 2), &mut fx);
    let mut fx = Fx::new();
    let conversion = Conversion::new(token(1), converting(3), Units(ALL));
    owner.convert(NOW, conversion, &mut fx);
    assert!(
        grants(&fx).is_empty(),
        "the conversion should wait for the other holder"
    );
    let mut fx = Fx::new();
    let conversion = Conversion::new(token(2), converting(4), Units(ALL));
    owner.convert(NOW, conversion, &mut fx);
    let [
        Effect::Deny {
            token: younger,
            why: Denied::WouldDeadlock { .. },
        },
    ] = fx.as_slice()
    else {
        panic!("expected a deadlock: {fx:?}");
    };
    assert_eq!(*younger, token(2));
    let mut fx = Fx::new();
    owner.release(NOW, token(2), &mut fx);
    assert_eq!(grants(&fx), [1]);
}

#[test]
fn split_holds_share_a_fencing_token_and_end_independently() {
    let (mut owner, mut fx) = (root(Policy::Exact), Fx::new());
    owner.acquire(NOW, request(1, ALL), &mut fx);
    owner.acquire(NOW, request(2, 3), &mut fx);
    owner.split_hold(token(1), &Units(3), token(3));
    owner.check();
    let hold = |owner: &UnitsOwner, index| {
        let hold = owner.hold(token(index)).expect("the hold exists");
        (hold.credit, hold.fence)
    };
    let (kept, parted) = (hold(&owner, 1), hold(&owner, 3));
    assert_eq!((kept.0, parted.0), (Units(ALL - 3), Units(3)));
    assert_eq!(kept.1, parted.1);
    let mut fx = Fx::new();
    owner.release(NOW, token(3), &mut fx);
    assert_eq!(grants(&fx), [2], "the released part should be free");
    assert_eq!(hold(&owner, 1), kept);
}

#[test]
fn merged_hold_has_larger_token_and_is_released_as_one() {
    let (mut owner, mut fx) = (root(Policy::Exact), Fx::new());
    // The parts of a split write hold keep the original fencing token. A hold acquired afterward
    // has a larger token.
    owner.acquire(NOW, request(1, ALL), &mut fx);
    owner.split_hold(token(1), &Units(3), token(2));
    owner.split_hold(token(1), &Units(2), token(3));
    owner.release(NOW, token(2), &mut fx);
    owner.acquire(NOW, request(4, 3), &mut fx);
    let fence = |owner: &UnitsOwner, index| owner.hold(token(index)).map(|hold| hold.fence);
    let (smaller, larger) = (fence(&owner, 3), fence(&owner, 4));
    assert!(smaller < larger);
    assert_eq!(owner.merge_holds(NOW, token(3), token(4), &mut fx), larger);
    assert!(owner.hold(token(4)).is_none());
    owner.release(NOW, token(3), &mut fx);
    assert_eq!(owner.cached(), &Units(5));
}

#[test]
fn merge_that_becomes_exclusive_gets_a_new_token() {
    let (mut owner, mut fx) = (root(Policy::Exact), Fx::new());
    owner.acquire(NOW, request(1, 1), &mut fx);
    owner.acquire(NOW, request(2, ALL - 1), &mut fx);
    let fence = owner
        .merge_holds(NOW, token(1), token(2), &mut fx)
        .expect("a fencing token is available");
    assert_eq!(fence % 2, 1, "a writer's token is odd");
    owner.release(NOW, token(1), &mut fx);
    owner.acquire(NOW, request(3, 1), &mut fx);
    let next = owner.hold(token(3)).map(|hold| hold.fence);
    assert!(next > Some(fence));
}

#[test]
fn split_writers_token_is_not_reused_after_partial_release() {
    let (mut owner, mut fx) = (root(Policy::Exact), Fx::new());
    owner.acquire(NOW, request(1, ALL), &mut fx);
    owner.split_hold(token(1), &Units(3), token(2));
    let shared = owner.hold(token(1)).map(|hold| hold.fence);
    owner.release(NOW, token(2), &mut fx);
    owner.acquire(NOW, request(3, 3), &mut fx);
    let merged = owner.merge_holds(NOW, token(1), token(3), &mut fx);
    assert!(merged > shared);
}

#[test]
fn merge_fails_if_no_fencing_token_is_available() {
    let mut owner = debtor(Policy::Exact);
    let mut fx = Fx::new();
    for (index, units) in [(1, 1), (2, ALL - 1)] {
        owner.acquire(NOW, request(index, units), &mut fx);
    }
    for message in sent(&fx) {
        let crate::message::Message::Want(want) = message else {
            panic!("expected only wants");
        };
        let grant = crate::message::Grant {
            loan: LoanId {
                epoch: 1,
                counter: 1,
            },
            order: want.order,
            version: want.version,
            delta: want.level.less(owner.borrowed()),
            steps: crate::message::Steps::new(),
            fence: 2,
            // Readers do not consume fencing tokens.
            limit: 2,
            value: None,
            classes: Classes::NONE,
        };
        owner
            .on_message(
                NOW,
                CREDITOR,
                crate::message::Message::Grant(grant),
                &mut fx,
            )
            .expect("valid creditor message");
    }
    assert_eq!(owner.merge_holds(NOW, token(1), token(2), &mut fx), None);
    owner.check();
    assert_eq!(owner.holds().count(), 2);
}

#[test]
fn parked_want_is_granted_although_all_older_debtors_are_unresponsive() {
    let (mut owner, mut fx) = (root(Policy::Exact), Fx::new());
    owner.acquire(NOW, request(0, ALL), &mut fx);
    for number in 1..=200 {
        let result = owner.on_message(NOW, PeerId(number), want(number, 1), &mut fx);
        result.expect("valid want");
    }
    assert!(owner.waiting.is_parked(order(200)));

    (1..200).for_each(|number| owner.on_debtor_unresponsive(NOW, PeerId(number), &mut fx));
    owner.release(NOW, token(0), &mut fx);
    assert_eq!(owner.loan(PeerId(200)), Some(&Units(1)));
}
