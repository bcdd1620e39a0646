//! Tests of the wait for the holders of a revoked loan.

use core::time::Duration;

use super::super::units::*;
use crate::error::LostReason;
use crate::id::LoanId;
use crate::message::Message;
use crate::owner::{Origin, Request};
use crate::policy::Policy;
use crate::time::Time;

const LOAN: LoanId = LoanId {
    epoch: 1,
    counter: 1,
};

fn after(seconds: u64) -> Time {
    NOW.after(Duration::from_secs(seconds))
}

/// Creates a debtor that has borrowed 5 units for `first`, and then also holds 1 unit as request 2.
fn holding(first: Request<Units>) -> UnitsOwner {
    let mut leaf = debtor(Policy::Exact);
    leaf.acquire(NOW, first, &mut Fx::new());
    leaf.on_message(NOW, CREDITOR, grant(LOAN, 1, 5), &mut Fx::new())
        .expect("a valid message");
    leaf.acquire(NOW, request(2, 1), &mut Fx::new());
    leaf
}

/// Revokes the loan while the lease lasts for another 10 s.
fn revoke(leaf: &mut UnitsOwner, is_closed: bool) -> Fx {
    let origin = Origin {
        promised_until: after(10),
        ..CREDITOR.into()
    };
    let revocation = Message::Revoke {
        loan: LOAN,
        reason: "admin: maintenance".into(),
        is_closed,
    };

    let mut fx = Fx::new();
    leaf.on_message(NOW, origin, revocation, &mut fx)
        .expect("a valid message");
    leaf.check();
    fx
}

#[test]
fn guards_are_lost_at_once_and_only_cached_credit_returns() {
    let mut leaf = holding(request(1, 2));
    let fx = revoke(&mut leaf, false);

    let revoked = LostReason::Revoked;
    assert_eq!(losses(&fx), [(1, revoked), (2, revoked)]);
    assert_eq!(leaf.borrowed(), &Units(3));
}

#[test]
fn credit_returns_with_the_last_guard() {
    let mut leaf = holding(request(1, 2));
    revoke(&mut leaf, false);

    leaf.release_lost(NOW, token(1), &mut Fx::new());
    assert_eq!(leaf.borrowed(), &Units(3));
    leaf.release_lost(NOW, token(2), &mut Fx::new());
    assert_eq!(leaf.borrowed(), &Units(0));
}

#[test]
fn credit_returns_at_the_deadline() {
    let mut leaf = holding(request(1, 2));
    revoke(&mut leaf, false);

    leaf.on_deadline(after(9), &mut Fx::new());
    assert_eq!(leaf.borrowed(), &Units(3));
    leaf.on_deadline(after(10), &mut Fx::new());
    assert_eq!(leaf.borrowed(), &Units(0));
}

#[test]
fn closed_loan_ends_the_wait() {
    let mut leaf = holding(request(1, 2));
    revoke(&mut leaf, false);
    revoke(&mut leaf, true);
    assert_eq!(leaf.borrowed(), &Units(0));
}

#[test]
fn promise_to_yield_shortens_the_wait() {
    let mut leaf = holding(Request {
        gives_way: Some(Duration::from_secs(1)),
        ..request(1, 2)
    });
    leaf.release(NOW, token(2), &mut Fx::new());
    revoke(&mut leaf, false);
    assert_eq!(leaf.revoked_holds_expiry(), Some(after(1)));
}
