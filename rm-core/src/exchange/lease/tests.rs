//! Tests of leases: rounding, late answers, and clocks that jump.

use super::*;

const L: Duration = Duration::from_secs(10);
const VALIDITY: Duration = Duration::from_millis(9_780);
const WAIT: Duration = Duration::from_millis(10_220);

fn ms(millis: u64) -> Time {
    Time::from_nanos(millis * 1_000_000)
}

fn terms() -> LeaseTerms {
    LeaseTerms::new(L).expect("10 s is a valid lease")
}

#[test]
fn a_lease_is_from_one_second_to_one_hour() {
    assert!(LeaseTerms::new(LEASE_MIN).is_ok() && LeaseTerms::new(LEASE_MAX).is_ok());
    let short = Duration::from_nanos(999_999_999);
    assert_eq!(
        LeaseTerms::new(short),
        Err(BadLease::TooShort { length: short })
    );
    let long = Duration::MAX;
    assert_eq!(
        LeaseTerms::new(long),
        Err(BadLease::TooLong { length: long })
    );
}

#[test]
fn validity_is_rounded_down_and_wait_up() {
    assert_eq!(LeaseTerms::local_validity(L), VALIDITY);
    assert_eq!(LeaseTerms::wait(L), WAIT);
    let odd = L + Duration::from_nanos(1);
    assert_eq!(LeaseTerms::local_validity(odd), VALIDITY);
    assert_eq!(LeaseTerms::wait(odd), WAIT + Duration::from_nanos(2));
}

#[test]
fn duration_below_guard_gives_no_validity_and_longest_does_not_overflow() {
    assert_eq!(LeaseTerms::local_validity(GUARD), Duration::ZERO);
    let forever = Duration::from_nanos(u64::MAX);
    assert_eq!(LeaseTerms::wait(Duration::MAX), forever + GUARD);
}

#[test]
fn validity_starts_at_send_time_and_ends_at_deadline() {
    let mut lease = DebtorLease::new(ms(0), terms());
    assert_eq!(lease.renew_at(), ms(0));
    lease.on_renew_sent(ms(100));
    assert!(!lease.is_valid(ms(100)));
    assert_eq!(lease.on_renew_ack(ms(5_000), ms(100), L), Renewed::Extended);
    assert_eq!(lease.deadline(), Some(ms(100).after(VALIDITY)));
    assert_eq!(lease.jeopardy_at(), Some(ms(100 + 9_780 - 2_500)));
    assert!(lease.is_valid(ms(9_879)));
    assert!(!lease.is_valid(ms(9_880)));
    assert_eq!(lease.renew_at(), ms(2_600));
}

#[test]
fn answer_without_outstanding_renewal_changes_nothing() {
    let mut lease = DebtorLease::new(ms(0), terms());
    lease.on_renew_sent(ms(100));
    for never_sent in [ms(99), ms(101), Time::MAX] {
        assert_eq!(
            lease.on_renew_ack(ms(200), never_sent, L),
            Renewed::Unchanged
        );
    }
    assert_eq!(lease.on_renew_ack(ms(200), ms(100), L), Renewed::Extended);
    assert_eq!(lease.on_renew_ack(ms(200), ms(100), L), Renewed::Unchanged);
    assert_eq!(lease.deadline(), Some(ms(100).after(VALIDITY)));
}

#[test]
fn older_answer_never_shortens_lease() {
    let mut lease = DebtorLease::new(ms(0), terms());
    lease.on_renew_sent(ms(0));
    lease.on_renew_sent(ms(2_500));
    lease.on_renew_ack(ms(2_600), ms(2_500), L);
    assert_eq!(lease.on_renew_ack(ms(2_700), ms(0), L), Renewed::Unchanged);
    lease.on_renew_sent(ms(5_000));
    let brief = Duration::from_secs(1);
    assert_eq!(
        lease.on_renew_ack(ms(5_100), ms(5_000), brief),
        Renewed::Unchanged
    );
    assert_eq!(lease.deadline(), Some(ms(2_500).after(VALIDITY)));
}

#[test]
fn answer_may_grant_less_than_full_lease_but_never_more() {
    let mut lease = DebtorLease::new(ms(0), terms());
    lease.on_renew_sent(ms(0));
    lease.on_renew_ack(ms(1), ms(0), Duration::from_secs(5));
    assert_eq!(lease.deadline(), Some(ms(4_880)));
    lease.on_renew_sent(ms(10));
    lease.on_renew_ack(ms(11), ms(10), Duration::MAX);
    assert_eq!(lease.deadline(), Some(ms(10).after(VALIDITY)));
}

#[test]
fn renewal_and_jeopardy_follow_granted_duration() {
    let mut lease = DebtorLease::new(ms(0), terms());
    lease.on_renew_sent(ms(0));
    lease.on_renew_ack(ms(1), ms(0), Duration::from_secs(2));
    assert_eq!(lease.renew_at(), ms(500));
    assert_eq!(lease.jeopardy_at(), Some(ms(1_940 - 500)));
    // The debtor keeps renewing every 500 ms until the creditor grants a longer lease.
    lease.on_renew_sent(ms(500));
    assert_eq!(lease.renew_at(), ms(1_000));
    lease.on_renew_ack(ms(600), ms(500), L);
    assert_eq!(lease.renew_at(), ms(3_000));
}

#[test]
fn tiny_lease_does_not_cause_continuous_renewals() {
    let mut lease = DebtorLease::new(ms(0), terms());
    lease.on_renew_sent(ms(0));
    lease.on_renew_ack(ms(0), ms(0), Duration::ZERO);
    assert_eq!(lease.renew_at(), Time::ZERO.after(GUARD));
}

#[test]
fn relayed_lease_ends_before_upstream_lease_despite_drift() {
    let own = Duration::from_secs(5);
    let passed_on = terms().within(own);
    assert_eq!(passed_on, Duration::from_millis(4_900));
    // The right-hand side is the real time after which a clock with maximum drift shows five
    // seconds.
    assert!(passed_on < own * 1_000 / (1_000 + DRIFT_PER_MILLE as u32));
    assert_eq!(terms().within(Duration::from_secs(60)), L);
    assert_eq!(terms().within(Duration::ZERO), Duration::ZERO);
}

#[test]
fn expired_lease_is_not_revived_by_answer() {
    let mut lease = DebtorLease::new(ms(0), terms());
    lease.on_renew_sent(ms(0));
    lease.on_renew_ack(ms(1), ms(0), L);
    lease.on_renew_sent(ms(9_700));
    assert!(lease.is_over(ms(9_780)));
    assert_eq!(
        lease.on_renew_ack(ms(9_781), ms(9_700), L),
        Renewed::Unchanged
    );
    assert_eq!(lease.deadline(), None);
    // The lease stays expired even when queried with an earlier time.
    assert!(lease.is_over(ms(5)) && !lease.is_valid(ms(5)));
}

#[test]
fn late_answer_is_rejected_even_if_expiry_was_not_yet_observed() {
    let mut lease = DebtorLease::new(ms(0), terms());
    lease.on_renew_sent(ms(0));
    lease.on_renew_ack(ms(1), ms(0), L);
    lease.on_renew_sent(ms(9_700));
    assert_eq!(
        lease.on_renew_ack(ms(9_780), ms(9_700), L),
        Renewed::Unchanged
    );
    assert!(lease.is_over(ms(9_780)));
}

#[test]
fn without_a_first_answer_the_lease_is_over_after_its_length() {
    let mut lease = DebtorLease::new(ms(1_000), terms());
    lease.on_renew_sent(ms(1_000));
    assert!(!lease.is_over(ms(10_999)));
    assert!(lease.is_over(ms(11_000)));
}

#[test]
fn first_answer_after_its_own_deadline_grants_nothing() {
    let mut lease = DebtorLease::new(ms(0), terms());
    lease.on_renew_sent(ms(0));
    assert_eq!(lease.on_renew_ack(ms(9_800), ms(0), L), Renewed::Unchanged);
    assert_eq!(lease.deadline(), None);
}

#[test]
fn the_oldest_of_too_many_unanswered_renewals_is_forgotten() {
    let mut lease = DebtorLease::new(ms(0), terms());
    for sent in 0..=UNANSWERED_MAX as u64 {
        lease.on_renew_sent(ms(sent));
    }
    assert_eq!(lease.on_renew_ack(ms(20), ms(0), L), Renewed::Unchanged);
    assert_eq!(lease.on_renew_ack(ms(20), ms(1), L), Renewed::Extended);
}

#[test]
fn creditor_waits_from_newest_renewal_receipt() {
    let mut lease = CreditorLease::new(ms(0), terms());
    assert_eq!(lease.take_back_at(), ms(0).after(WAIT));
    lease.on_renew(ms(4_000));
    assert_eq!(lease.take_back_at(), ms(14_220));
    lease.on_renew(ms(3_000));
    assert_eq!(lease.take_back_at(), ms(14_220));
}

#[test]
fn creditor_waits_exactly_for_longest_granted_lease() {
    let mut lease = CreditorLease::new(ms(0), terms());
    lease.on_renew(ms(1_000));
    assert_eq!(lease.take_back_at(), ms(1_000).after(WAIT));
    lease.on_answer(Duration::from_secs(5));
    assert_eq!(lease.take_back_at(), ms(1_000 + 5_120));
    lease.on_renew(ms(2_000));
    // The renewal may still be answered with the full lease.
    assert_eq!(lease.take_back_at(), ms(2_000).after(WAIT));
    lease.on_answer(Duration::from_secs(1));
    assert_eq!(lease.take_back_at(), ms(1_000 + 5_120));
}
