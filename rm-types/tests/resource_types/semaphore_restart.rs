//! Tests of a member that restarts with the saved ledger of a semaphore.

use std::sync::Arc;
use std::time::Duration;

use rm_core::credit::Classes;
use rm_core::handover::history::MissingValues;
use rm_core::handover::report::ReportedLedger;
use rm_core::id::{LoanId, ResourceKey};
use rm_core::ledger::Ledger;
use rm_core::resource::ResourceType as _;
use rm_core::time::Time;
use rm_core::view::{Member, MemberState, View};
use rm_protocol::cluster::{Lender, SavedLedgers};
use rm_protocol::session::packet::Body;
use rm_types::SemaphoreType;
use rm_types::doc::domain;

const LEASE: Duration = Duration::from_secs(15);

fn saved_semaphore() -> SavedLedgers {
    let ledger = ReportedLedger {
        is_listed: false,
        revoked_for: Duration::ZERO,
        type_id: SemaphoreType::ID,
        key: ResourceKey::new(b"slots#2").expect("a name"),
        version: 1,
        given: Vec::new(),
        book: Ledger {
            loans: Vec::new(),
            fence: 0,
            last_loan: LoanId::default(),
            value: None,
            classes: Classes::NONE,
            waiting: Vec::new(),
            capital_digest: None,
        },
        remaining: Vec::new(),
    };
    SavedLedgers {
        epoch: Some(1),
        lease: LEASE,
        renewal_pause: Duration::ZERO,
        missing: MissingValues::AllDoubted,
        books: vec![ledger],
    }
}

// The other members could otherwise open another limit before the ledger is restored.
#[test]
fn first_report_reveals_that_the_cluster_has_semaphores() {
    let members = [("a", 2), ("b", 3)].map(|(name, reg)| Member {
        name: name.into(),
        reg,
        address: "10.0.0.1:7600".into(),
        state: MemberState::Full,
        weight: 1,
    });
    let view = Arc::new(View::new(2, LEASE, members.to_vec()).expect("a view"));
    let domain = domain();
    let mut lender = Lender::new(members[0].id(), &domain);

    lender.succeed(saved_semaphore());
    let _ = lender.adopt(Time::ZERO, &view, &|_| None);
    let report = lender.say(Time::ZERO, members[1].id());
    assert!(matches!(report, Some(Body::Report(it)) if it.has_limits == Some(true)));
}
