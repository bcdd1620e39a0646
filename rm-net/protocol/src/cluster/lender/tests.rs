//! Tests of the reports that a lender accepts, and of the ledgers that it stores.

use core::fmt::Debug;
use core::time::Duration;
use std::sync::{Arc, Mutex};

use rm_core::credit::{Classes, Opaque};
use rm_core::handover::Release;
use rm_core::handover::report::Report;
use rm_core::id::{Incarnation, LoanId, ResourceKey, TypeId};
use rm_core::ledger::{Ledger, LedgerLoan, LoanHolder};
use rm_core::time::Time;
use rm_core::view::{Member, MemberState, RootId, View};
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use super::copies::{Copies, LedgerCopy};
use super::{Adopted, Lender};

/// Collects the fields of all logged errors.
#[derive(Clone, Default)]
struct Errors(Arc<Mutex<String>>);

impl Subscriber for Errors {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::ERROR
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |field: &Field, value: &dyn Debug| {
            *self.0.lock().expect("no panic") += &format!("{field}={value:?} ");
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

/// Gives a lender the report of the only other member, which runs `release`. Returns whether the
/// lender is then active, and the errors that it has logged.
fn receive_report(release: Release) -> (bool, String) {
    let member = |name: &str, reg| Member {
        name: name.into(),
        reg,
        address: "127.0.0.1:1".into(),
        state: MemberState::Full,
        weight: 1,
    };
    let (me, other) = (member("me", 1), member("other", 2));
    let view = View::new(10, Duration::from_secs(15), vec![me.clone(), other.clone()]);

    let domain = rm_core::doc::domain();
    let mut lender = Lender::new(me.id(), &domain);
    lender.on_good_until(Time::ZERO, Time::MAX);
    let adopted = lender.adopt(Time::ZERO, &Arc::new(view.expect("a view")), &|_| None);
    assert_eq!(adopted, Adopted::Present);

    let report = Report {
        epoch: 10,
        reg: other.reg,
        is_last: true,
        release,
        ..Report::default()
    };
    let errors = Errors::default();
    let receive = || lender.on_report(Time::ZERO, other.id(), report);
    let _ack = tracing::subscriber::with_default(errors.clone(), receive);

    let logged = errors.0.lock().expect("no panic").clone();
    (lender.is_active(), logged)
}

#[test]
fn member_of_the_oldest_supported_release_is_accepted() {
    assert_eq!(receive_report(Release::OLDEST), (true, String::new()));
}

#[test]
fn older_member_is_refused_with_its_name_and_the_upgrade_step() {
    let (is_active, errors) = receive_report(Release::default());
    assert!(!is_active);
    assert!(errors.contains(r#"member="other""#), "{errors}");
    assert!(errors.contains("upgraded to 0.2.0 or stopped"), "{errors}");
}

/// Adds the ledger of `name` as of the view `version`. Its only loan has expired.
fn store(copies: &mut Copies, name: &str, version: u32) {
    let loan = LedgerLoan {
        lessee: LoanHolder::Party(Incarnation::default()),
        credit: Opaque::default(),
        id: Some(LoanId::default()),
        is_granted: true,
        limit: 0,
    };
    let ledger = Ledger {
        loans: vec![loan],
        fence: 0,
        last_loan: LoanId::default(),
        value: None,
        classes: Classes::NONE,
        waiting: Vec::new(),
        capital_digest: None,
    };
    let key = ResourceKey::new(name.as_bytes()).expect("a name");
    let copy = LedgerCopy::own(version, ledger, vec![Time::ZERO]);
    copies.push((TypeId(2), key), copy);
}

#[test]
fn newest_copy_of_a_ledger_is_kept() {
    let mut copies = Copies::default();
    for version in [2, 3, 1] {
        store(&mut copies, "lock", version);
    }

    copies.keep_newest();
    assert_eq!(Vec::from_iter(copies.map(|(_, copy)| copy.version)), [3]);
}

#[test]
fn member_without_the_type_revokes_the_expired_loans_of_semaphores() {
    let domain = rm_core::doc::domain();
    let mut lender = Lender::new(RootId::default(), &domain);
    for name in ["slots#2", "lock"] {
        store(&mut lender.unserved, name, 1);
    }

    lender.check_recovered(Time::ZERO);
    let copies = lender.unserved.starting_at(0);
    let holders = Vec::from_iter(copies.map(|(_, copy)| copy.ledger.loans[0].lessee));
    let process = LoanHolder::Party(Incarnation::default());
    assert_eq!(holders, [LoanHolder::Revoked, process]);
}
