//! Tests of counters in one process.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rm_core::credit::Units;
use rm_core::handover::report::{Report, ReportedMissing, ReportedPast};
use rm_core::handover::summary::NameSummary;
use rm_core::resource::ResourceType as _;
use rm_core::runtime::{Acquire, Ask, Domain};
use rm_core::time::Time;
use rm_core::view::{Member, MemberState, View};
use rm_dlm::counter::{CounterType, Width};
use rm_dlm::doc::{block_on, domain};
use rm_dlm::{AcquireError, Counter, CounterError, DlmType};
use rm_protocol::cluster::{Adopted, Lender};

fn add(counter: &Counter, by: u128) -> Result<u128, CounterError> {
    block_on(async { counter.add(by).await })
}

fn current(counter: &Counter) -> Result<u128, CounterError> {
    block_on(async { counter.current().await })
}

/// Returns a counter with the given bit width and value.
fn at(domain: &Domain, width: Width, number: u128) -> Counter {
    let counter = Counter::new(domain, "x").width(width);
    block_on(async { counter.set(number).await }).expect("the number should fit");
    counter
}

#[test]
fn new_counter_starts_at_0_and_is_shared_by_its_handles() {
    let domain = domain();
    let counter = Counter::new(&domain, "commits");
    assert_eq!(current(&counter).unwrap(), 0);
    assert_eq!(add(&counter, 3).unwrap(), 3);
    assert_eq!(add(&Counter::new(&domain, "commits"), 4).unwrap(), 7);
    assert_eq!(current(&counter).unwrap(), 7);
    assert_eq!(current(&Counter::new(&domain, "other")).unwrap(), 0);
}

#[test]
fn counter_wraps_around_at_each_width() {
    for bits in [32, 64, 96, 128] {
        let width = Width::from_bits(bits).expect("the width should be supported");
        let counter = at(&domain(), width, width.max());
        assert_eq!(current(&counter).unwrap(), width.max());
        assert_eq!(add(&counter, 1).unwrap(), 0, "{width}");
        assert_eq!(add(&counter, width.max()).unwrap(), width.max(), "{width}");
        assert_eq!(add(&counter, width.max()).unwrap(), width.max() - 1);
    }
    assert_eq!(Width::from_bits(33), None);
}

#[test]
fn at_least_raises_and_never_lowers() {
    let counter = at(&domain(), Width::Bits64, 10);
    let raised = |to| block_on(async { counter.at_least(to).await }).unwrap();
    assert_eq!([raised(7), raised(12), raised(11)], [10, 12, 12]);
}

#[test]
fn oversized_number_is_rejected_without_effect() {
    let counter = at(&domain(), Width::Bits32, 5);
    let large = 1 << 32;
    block_on(async {
        for refused in [
            counter.add(large).await.map(drop),
            counter.set(large).await,
            counter.at_least(large).await.map(drop),
        ] {
            let error = refused.expect_err("too large").to_string();
            assert!(error.contains("the maximum is 4294967295"), "{error}");
        }
    });
    assert_eq!(current(&counter).unwrap(), 5);
}

#[test]
fn width_mismatch_fails_until_counter_is_set() {
    let domain = domain();
    let narrow = at(&domain, Width::Bits32, 5);
    let wide = Counter::new(&domain, "x").width(Width::Bits128);
    let told = add(&wide, 1);
    assert!(
        matches!(
            told,
            Err(CounterError::OtherWidth {
                is: Width::Bits32,
                asked: Width::Bits128
            })
        ),
        "{told:?}"
    );
    block_on(async { wide.set(6).await }).unwrap();
    assert_eq!(add(&wide, 1).unwrap(), 7);
    assert!(matches!(
        current(&narrow),
        Err(CounterError::OtherWidth { .. })
    ));
}

#[test]
fn possibly_stale_counter_fails_until_it_is_set() {
    let domain = domain();
    let counter = at(&domain, Width::Bits64, 41);
    // Simulate the loss of the node that holds the credit.
    let doubted = || {
        let resource = counter.resource().expect("the name should be valid");
        let pen = block_on(async { Acquire::new(&**resource, Ask::new(Units(1))).await });
        pen.expect("free")
            .mark_value_stale()
            .expect("the holder may invalidate the value");
    };
    for (say, then) in [(40, 41), (50, 50)] {
        doubted();
        let doubt = |result| matches!(result, Err(CounterError::Doubtful { last: Some(41) }));
        assert!(doubt(current(&counter)) && doubt(add(&counter, 1)));
        let known = block_on(async { counter.at_least(say).await }).unwrap();
        assert_eq!((known, current(&counter).unwrap()), (then, then));
    }
    doubted();
    block_on(async { counter.set(3).await }).unwrap();
    assert_eq!(add(&counter, 1).unwrap(), 4);
}

#[test]
fn invalid_name_fails_on_first_call() {
    let nameless = Counter::new(&domain(), "");
    let refused = current(&nameless);
    assert!(matches!(
        refused,
        Err(CounterError::Acquire(AcquireError::BadName(_)))
    ));
    assert_eq!(nameless.name(), None);
}

#[test]
fn subtracting_stops_at_0() {
    let counter = at(&domain(), Width::Bits64, 5);
    let sub = |by| block_on(async { counter.sub(by).await });
    assert_eq!(sub(2).unwrap(), 3);
    let refused = sub(4);
    assert!(matches!(
        refused,
        Err(CounterError::Underflow { number: 3, by: 4 })
    ));
    assert_eq!(sub(3).unwrap(), 0);
}

#[test]
fn a_deleted_counter_starts_at_0_in_any_width() {
    let domain = domain();
    at(&domain, Width::Bits32, 5);
    let wide = Counter::new(&domain, "x");
    block_on(async { wide.delete().await }).unwrap();
    assert_eq!(add(&wide, 1).unwrap(), 1);
}

/// Simulates the handover of a never-used counter from one cluster member to another, and reads the
/// counter on the new member. `change` modifies the report that the old member sends.
fn read_after_handover(change: impl FnOnce(&mut Report)) -> Result<u128, CounterError> {
    let member = |name: &str, reg, state| Member {
        name: name.into(),
        reg,
        address: "127.0.0.1:1".into(),
        state,
        weight: 1,
    };
    let view =
        |epoch, members| Arc::new(View::new(epoch, Duration::from_secs(15), members).unwrap());
    let (old, new) = (
        member("old", 1, MemberState::Full),
        member("new", 2, MemberState::Full),
    );
    let domain = domain();
    let mut lender = Lender::new(new.id(), &domain);
    lender.on_good_until(Time::ZERO, Time::MAX);
    let present = view(10, vec![new, member("old", 1, MemberState::Leaving)]);
    assert_eq!(
        lender.adopt(Time::ZERO, &present, &|_| None),
        Adopted::Present
    );
    let mut report = Report {
        epoch: 10,
        reg: 1,
        part: 0,
        is_last: true,
        past: vec![ReportedPast {
            is_listed: false,
            view: view(9, vec![old.clone()]),
            missing: Some(ReportedMissing::Free(BTreeSet::new())),
            unclaimed: NameSummary::default(),
        }],
        books: Vec::new(),
        release: rm_core::handover::Release::CURRENT,
        renewals: Some(rm_core::handover::report::ReportedRenewals {
            floor: Duration::ZERO,
            pause: Duration::ZERO,
        }),
        ..Report::default()
    };
    change(&mut report);
    assert!(lender.on_report(Time::ZERO, old.id(), report).is_some());
    current(&Counter::new(&domain, "x"))
}

#[test]
fn handover_marks_counters_stale_only_if_a_counter_was_lost() {
    let doubting = |type_id| {
        read_after_handover(|report| {
            report.past[0].missing = Some(ReportedMissing::Free([type_id].into()));
        })
    };
    assert_eq!(doubting(DlmType::ID).unwrap(), 0);
    assert!(matches!(
        doubting(CounterType::ID),
        Err(CounterError::Doubtful { .. })
    ));
}
