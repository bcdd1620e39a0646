//! Tests of resuming a session on a new connection.

use rm_core::credit::Classes;

use super::*;
use crate::session::packet::RefuseCode;
use crate::session::sequence::CannotResume;

#[test]
fn resume_exchanges_next_expected_and_retransmits_missing_items() {
    let mut bench = Bench::live();
    for n in 1..=3 {
        bench.session.push(want(n)).unwrap();
    }
    bench.sent(200);
    bench.packet(210, data(1, 1, &[grant(1)]));
    bench.disconnect(220);
    bench.session.push(want(4)).unwrap();
    assert_eq!(bench.reconnect(300), []);
    assert_eq!(bench.sent(300), [again(2)]);
    assert_eq!(bench.sent(301), []);
    // The second want arrived, although its acknowledgment was lost.
    let back = bench.packet(310, welcome_back(3));
    assert_eq!(back, [Resumed, Heard]);
    let rest = data(1, 3, &[want(3), want(4)]);
    assert_eq!(bench.sent(320), [renew(320), rest]);
    // Items that the creditor retransmits are delivered only once.
    let effects = bench.packet(330, data(4, 1, &[grant(1), recall()]));
    assert_eq!(effects, [Deliver(recall())]);
    assert_eq!(bench.packet(340, ack(320)), [extended(320)]);
}

#[test]
fn answer_lost_with_connection_is_replaced_by_immediate_renewal() {
    let mut bench = Bench::live();
    bench.tick(2_600);
    assert_eq!(bench.sent(2_600), [renew(2_600)]);
    bench.disconnect(2_610);
    bench.reconnect(2_620);
    bench.sent(2_620);
    bench.packet(2_630, welcome_back(1));
    assert_eq!(bench.sent(2_630), [renew(2_630)]);
    assert_eq!(bench.packet(2_640, ack(2_630)), [extended(2_630)]);
    assert_eq!(bench.session.next_tick(), Some(ms(2_630 + 2_500)));
}

#[test]
fn debtor_can_reconnect_after_broken_or_unanswered_connection() {
    let mut bench = Bench::live();
    bench.disconnect(200);
    bench.reconnect(300);
    assert_eq!(
        bench.disconnect(310),
        [Disconnected(EndReason::Disconnected)]
    );
    bench.reconnect(400);
    bench.sent(400);
    // Resuming times out after a quarter of the lease, which is shorter than the configured
    // timeout.
    assert_eq!(bench.session.next_tick(), Some(ms(2_900)));
    assert_eq!(bench.tick(2_900), [Disconnected(EndReason::Unanswered)]);
    assert!(!bench.session.is_connected());
    bench.reconnect(3_000);
    assert_eq!(bench.sent(3_000), [again(1)]);
    let (code, text) = (RefuseCode::Limit, "full".to_owned());
    let refused = bench.packet(3_010, Body::Refuse { code, text });
    assert!(matches!(refused[..], [Disconnected(EndReason::Refused(_))]));
    bench.reconnect(3_100);
    assert_eq!(bench.sent(3_100), [again(1)]);
    assert_eq!(bench.packet(3_110, welcome_back(1)), [Resumed, Heard]);
}

#[test]
fn lease_stays_valid_if_creditor_does_not_know_session() {
    let mut bench = Bench::live();
    bench.disconnect(200);
    bench.reconnect(300);
    bench.sent(300);
    let reason = || "never heard of it".to_owned();
    let gone = bench.packet(310, Body::Gone { reason: reason() });
    assert_eq!(gone, [Ended(EndReason::Gone { reason: reason() })]);
    assert!(bench.session.is_valid(ms(311)) && !bench.session.can_resume());
    assert_eq!(bench.reconnect(400), []);
    assert_eq!(bench.sent(400), []);
    bench.tick(9_000);
    assert_eq!(
        bench.tick(100 + VALIDITY),
        [Void(TerminationReason::Expired)]
    );
}

#[test]
fn creditor_that_forgot_acknowledged_items_terminates_session() {
    let mut bench = Bench::live();
    bench.session.push(want(1)).unwrap();
    bench.sent(200);
    bench.packet(210, data(1, 1, &[]));
    bench.disconnect(220);
    bench.reconnect(300);
    bench.sent(300);
    let why = TerminationReason::Gap(CannotResume::Forgotten {
        next_expected: 1,
        acked: 1,
    });
    assert_eq!(bench.packet(310, welcome_back(1)), [Void(why.clone())]);
    assert_eq!(bench.sent(310), [bye(&why)]);
}

#[test]
fn creditor_that_expects_unsent_items_terminates_session() {
    for next_expected in [2, u64::MAX] {
        let mut bench = Bench::live();
        bench.disconnect(220);
        bench.reconnect(300);
        bench.sent(300);
        let effects = bench.packet(310, welcome_back(next_expected));
        assert!(
            matches!(effects[..], [Void(TerminationReason::Gap(_))]),
            "{effects:?}"
        );
    }
}

#[test]
fn relay_sends_no_bye_after_a_gap() {
    let mut bench = Bench::live();
    bench.session = bench.session.for_relay();
    bench.disconnect(220);
    bench.reconnect(300);
    bench.sent(300);
    let effects = bench.packet(310, welcome_back(2));
    assert!(matches!(effects[..], [Void(TerminationReason::Gap(_))]));
    assert_eq!(bench.sent(310), []);
}

#[test]
fn a_renewal_precedes_the_first_claim_of_a_view() {
    let mut bench = Bench::live();
    let mut claim = want(1);
    claim.message = rm_core::message::Message::Claim(rm_core::message::Claim {
        epoch: 2,
        loan: rm_core::id::LoanId::default(),
        amount: rm_core::credit::Opaque::default(),
        fence: 0,
        value: None,
        classes: Classes::NONE,
    });
    bench.session.push(claim.clone()).unwrap();
    assert!(matches!(
        bench.sent(200)[..],
        [Body::Renew { .. }, Body::Data { .. }]
    ));
    bench.session.push(claim).unwrap();
    assert!(matches!(bench.sent(210)[..], [Body::Data { .. }]));
}

#[test]
fn resume_rejects_different_creditor_or_terms() {
    let (mut boot, mut reg, mut lease) = (welcome(), welcome(), welcome());
    boot.boot = Boot(7);
    reg.reg += 1;
    lease.lease = L * 2;
    for other in [boot, reg, lease] {
        let mut bench = Bench::live();
        bench.disconnect(200);
        bench.reconnect(300);
        bench.sent(300);
        let effects = bench.packet(310, Body::Welcome(other));
        let why = EndReason::Misbehaved(Misbehaviour::WrongSession);
        assert_eq!(effects, [Ended(why)]);
        assert!(bench.session.is_valid(ms(311)));
    }
}

#[test]
fn only_answer_to_hello_is_accepted_while_resuming() {
    for body in [data(0, 1, &[grant(1)]), ack(100), renew(1)] {
        let mut bench = Bench::live();
        bench.disconnect(200);
        bench.reconnect(300);
        bench.sent(300);
        let effects = bench.packet(310, body);
        assert!(
            matches!(effects[..], [Ended(EndReason::Misbehaved(_))]),
            "{effects:?}"
        );
    }
}

#[test]
fn new_connection_does_not_revive_expired_session() {
    let mut bench = Bench::live();
    bench.disconnect(200);
    assert_eq!(
        bench.reconnect(100 + VALIDITY),
        [Void(TerminationReason::Expired)]
    );
    assert_eq!(bench.sent(100 + VALIDITY), []);
    let mut bench = Bench::live();
    bench.disconnect(200);
    bench.reconnect(300);
    bench.sent(300);
    let late = bench.packet(100 + VALIDITY, welcome_back(1));
    assert_eq!(late, [Void(TerminationReason::Expired)]);
}

#[test]
fn bye_while_reconnecting_is_sent_only_after_hello() {
    for (said, words) in [(false, 0), (true, 1)] {
        let mut bench = Bench::live();
        bench.disconnect(200);
        bench.reconnect(300);
        if said {
            bench.sent(300);
        }
        bench.session.bye(ms(310), "done", &mut bench.fx);
        assert_eq!(bench.sent(310).len(), words);
    }
}

#[test]
fn claims_announcement_follows_claims_on_each_connection() {
    let said = Body::ClaimsSaid { epoch: 7 };
    let mut bench = Bench::live();
    bench.session.push(want(1)).unwrap();
    bench.session.say_claims(7);
    assert_eq!(bench.sent(200), [data(0, 1, &[want(1)]), said.clone()]);
    assert_eq!(bench.sent(210), []);
    // The announcement that all claims are complete may have been lost with the connection.
    bench.disconnect(220);
    bench.reconnect(300);
    bench.sent(300);
    bench.packet(310, welcome_back(1));
    let again = [renew(320), data(0, 1, &[want(1)]), said];
    assert_eq!(bench.sent(320), again);
}

#[test]
fn claims_count_as_unsent_until_the_resumption_is_answered() {
    let mut bench = Bench::live();
    bench.session.say_claims(7);
    bench.sent(200);
    assert!(!bench.session.has_unsent_claims());

    bench.disconnect(220);
    bench.reconnect(300);
    bench.sent(300);
    assert!(bench.session.has_unsent_claims());
}
