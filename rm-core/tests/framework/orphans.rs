//! Tests of a loan whose claim at a new root has not been answered.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Waker};
use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::error::LostReason;
use rm_core::fake::FakeHost;
use rm_core::id::{LoanId, PeerId};
use rm_core::item::{Item, OrphanRenewal};
use rm_core::message::{Claimed, Message};
use rm_core::owner::Settings;
use rm_core::runtime::{Domain, DomainSettings, Host, LeaseDeadline, Role};
use rm_core::time::Time;
use rm_core::view::{Member, MemberState, RootId, View};
use rm_protocol::cluster::borrower::BorrowerSession;
use rm_protocol::session::TerminationReason;
use rm_rwlock::RwLockType;

use crate::net::Woken;
use crate::single_node::{
    CREDITOR, DEBTOR, Hold, LEASE, READ, domain, hold, item, lend_all, lock, want,
};

const NEW_ROOT: PeerId = PeerId(7);
/// The deadline of the session with the new root, which precedes that of the loan.
const EARLIER: Time = Time::from_nanos(50);

/// Adopts the view of `epoch`, and returns its only member.
fn adopt(domain: &Domain, epoch: u32) -> RootId {
    let member = Member {
        name: b"root".to_vec(),
        reg: epoch.into(),
        address: "root".into(),
        state: MemberState::Full,
        weight: 1,
    };
    let root = member.id();
    let view = View::new(epoch, Duration::from_secs(15), vec![member]);
    Driver::of(domain).adopt(&Arc::new(view.expect("a valid view")));
    root
}

/// Makes `peer` the only member of the view of `epoch`.
fn move_to(domain: &Domain, epoch: u32, peer: PeerId, deadline: Time) -> Arc<LeaseDeadline> {
    let root = adopt(domain, epoch);
    let lease = Arc::new(LeaseDeadline::until(deadline));
    Driver::of(domain).on_root_up(root, peer, Arc::clone(&lease));
    lease
}

fn claiming() -> (Domain, Arc<FakeHost>, Hold, Arc<LeaseDeadline>) {
    let (domain, host) = domain(Role::Debtor);
    move_to(&domain, 1, CREDITOR, LEASE);
    lend_all(&domain);
    let held = hold(&lock(&domain), READ);
    let lease = move_to(&domain, 2, NEW_ROOT, EARLIER);
    (domain, host, held, lease)
}

#[test]
fn the_expiry_of_the_new_session_does_not_shorten_a_hold() {
    let (domain, host, held, lease) = claiming();
    host.clock.set(EARLIER);
    Driver::of(&domain).on_creditor_down(NEW_ROOT, LostReason::LeaseExpired);
    assert!(held.is_valid());
    assert_eq!(lease.claims_valid_until(), LEASE);
    host.clock.set(LEASE);
    assert!(!held.is_valid());
}

#[test]
fn the_next_session_waits_for_the_loans_that_the_expired_session_claimed() {
    let (domain, host) = domain(Role::Debtor);
    move_to(&domain, 1, CREDITOR, LEASE);
    lend_all(&domain);
    let _held = hold(&lock(&domain), READ);
    let session = BorrowerSession::new(NEW_ROOT);
    assert!(session.establish(&domain, Some(adopt(&domain, 2)), EARLIER));

    host.clock.set(EARLIER);
    session.on_terminated(&domain, &TerminationReason::Expired);
    let after_the_loan = session.next_session_at(LEASE);
    assert_eq!(session.next_session_at(EARLIER), after_the_loan);
}

#[test]
fn the_timer_wakes_a_holder_when_its_unconfirmed_loan_expires() {
    let (domain, host, held, _) = claiming();
    host.clock.set(EARLIER);
    Driver::of(&domain).on_creditor_down(NEW_ROOT, LostReason::LeaseExpired);

    // No session remains that could report the expiry.
    let woken = Arc::new(Woken(AtomicBool::new(false)));
    let waker = Waker::from(Arc::clone(&woken));
    let mut lost = pin!(held.lost());
    let mut cx = Context::from_waker(&waker);
    assert!(lost.as_mut().poll(&mut cx).is_pending());
    assert_eq!(Driver::of(&domain).next_deadline(), Some(LEASE));

    host.clock.set(LEASE);
    Driver::of(&domain).on_deadline(LEASE);
    assert!(woken.0.load(Ordering::Relaxed));
}

#[test]
fn a_confirmation_under_an_expired_lease_wakes_the_holder() {
    let (domain, host, held, _) = claiming();
    let woken = Arc::new(Woken(AtomicBool::new(false)));
    let waker = Waker::from(Arc::clone(&woken));
    let mut lost = pin!(held.lost());
    let mut cx = Context::from_waker(&waker);
    assert!(lost.as_mut().poll(&mut cx).is_pending());

    // The timer runs after the session has accepted the confirmation, but before its delivery.
    host.clock.set(EARLIER);
    Driver::of(&domain).on_deadline(EARLIER);
    assert!(!woken.0.load(Ordering::Relaxed));

    let first_loan = |epoch| LoanId { epoch, counter: 1 };
    let confirmation = Message::Claimed(Claimed {
        epoch: 2,
        old: first_loan(1),
        loan: first_loan(2),
        fence: 2,
        limit: 100,
        value: None,
    });
    let delivered = Driver::of(&domain).deliver(NEW_ROOT, item(confirmation));
    delivered.expect("no protocol violation");
    assert!(woken.0.load(Ordering::Relaxed));
}

#[test]
fn the_end_of_the_new_session_ends_an_unconfirmed_hold() {
    let (domain, _) = domain(Role::Debtor);
    move_to(&domain, 1, CREDITOR, LEASE);
    lend_all(&domain);
    let held = hold(&lock(&domain), READ);
    let session = BorrowerSession::new(NEW_ROOT);
    assert!(session.establish(&domain, Some(adopt(&domain, 2)), LEASE));

    let woken = Arc::new(Woken(AtomicBool::new(false)));
    let waker = Waker::from(Arc::clone(&woken));
    let mut lost = pin!(held.lost());
    let mut cx = Context::from_waker(&waker);
    assert!(lost.as_mut().poll(&mut cx).is_pending());

    session.on_terminated(&domain, &TerminationReason::Closed);
    assert!(woken.0.load(Ordering::Relaxed));
    assert_eq!(held.why_lost(), Some(LostReason::SessionEnded));
}

#[test]
fn a_final_close_invalidates_an_unconfirmed_hold() {
    let (domain, _, held, _) = claiming();
    Driver::of(&domain).end_leases();
    assert!(!held.is_valid());
}

#[test]
fn no_lease_starts_after_a_final_close() {
    let (domain, ..) = claiming();
    Driver::of(&domain).end_leases();
    assert_eq!(move_to(&domain, 3, PeerId(8), LEASE).deadline(), None);
}

/// The deadline of the session with the new root, after a renewal.
const LATER: Time = LEASE.after(Duration::from_secs(1));

/// Returns the deadline of a hold after an answer to a renewal of orphans has arrived at `now`.
fn renewed_until(now: Time, epoch: u32, deadline: Time) -> Option<Time> {
    let (domain, host, held, lease) = claiming();
    assert!(lease.extend(LATER));
    host.clock.set(now);
    Driver::of(&domain).on_orphans_renewed(NEW_ROOT, OrphanRenewal { epoch, deadline });
    held.valid_for().map(|left| now.after(left))
}

#[test]
fn the_new_root_renews_a_loan_up_to_the_deadline_of_its_session() {
    assert_eq!(renewed_until(EARLIER, 2, Time::MAX), Some(LATER));
}

#[test]
fn a_renewal_from_another_epoch_extends_nothing() {
    assert_eq!(renewed_until(EARLIER, 1, LATER), Some(LEASE));
}

#[test]
fn a_late_renewal_does_not_revive_a_loan() {
    assert!(renewed_until(LEASE, 2, LATER) <= Some(LEASE));
}

/// A host whose session with the new root has no room for claims.
struct Congested;

impl Host for Congested {
    fn now(&self) -> Time {
        Time::ZERO
    }

    fn stamp_now(&self) -> Time {
        Time::ZERO
    }

    fn queue(&self, to: PeerId, _: Item) {
        assert_ne!(to, NEW_ROOT, "the claim must stay queued");
    }

    fn has_room(&self, to: PeerId) -> bool {
        to != NEW_ROOT
    }

    fn flush(&self, _: PeerId) {}

    fn rearm(&self) {}
}

/// Returns a node that has borrowed the whole lock, and cannot claim it at the new root.
fn congested() -> Domain {
    let settings = DomainSettings::new("here", Settings::default());
    let domain = Domain::new(settings, Role::Debtor, Arc::new(Congested));
    let domain = domain.with_type(RwLockType::default());
    move_to(&domain, 1, CREDITOR, LEASE);
    lend_all(&domain);
    domain
}

#[test]
fn a_client_keeps_the_session_for_which_the_claim_of_a_held_lock_is_queued() {
    let domain = congested();
    let held = hold(&lock(&domain), READ);
    let session = BorrowerSession::new(NEW_ROOT);
    assert!(session.establish(&domain, Some(adopt(&domain, 2)), LEASE));
    assert!(!session.try_abandon(&domain));

    drop(held);
    assert!(session.try_abandon(&domain));
}

#[test]
fn a_relay_keeps_the_session_for_which_the_claim_of_a_lent_lock_is_queued() {
    let domain = congested();
    let delivered = Driver::of(&domain).deliver(DEBTOR, want(READ));
    delivered.expect("no protocol violation");
    move_to(&domain, 2, NEW_ROOT, LEASE);

    let is_unlent_after_a_review = || {
        Driver::of(&domain).stop_lending(NEW_ROOT);
        Driver::of(&domain).review_leases();
        Driver::of(&domain).stop_lending(NEW_ROOT)
    };
    assert!(!is_unlent_after_a_review());

    Driver::of(&domain).on_debtor_down(DEBTOR);
    assert!(is_unlent_after_a_review());
}
