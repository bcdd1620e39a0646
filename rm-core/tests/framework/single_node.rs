//! A test fixture with a single node and a fake host. The node has a manual clock, peers that never
//! respond, and one read-write lock that it owns or has borrowed.

#![allow(dead_code, reason = "each test binary uses only some of the items")]

use std::sync::Arc;
use std::task::{Context, Waker};

use rm_core::credit::Classes;
use rm_core::credit::Opaque;
use rm_core::driver::Driver;
use rm_core::fake::FakeHost;
use rm_core::id::{Class, Incarnation, LoanId, Order, PeerId, ResourceKey, Stamp, Version};
use rm_core::item::Item;
use rm_core::message::{Grant, Message, Steps, Want};
use rm_core::owner::Settings;
use rm_core::resource::ResourceType as _;
use rm_core::runtime::{Domain, DomainSettings, Handle, Held, Host, LeaseDeadline, Role};
use rm_core::time::Time;
use rm_rwlock::{RwCredit, RwLockType};

pub(crate) const CREDITOR: PeerId = PeerId(1);
pub(crate) const DEBTOR: PeerId = PeerId(2);
pub(crate) const LEASE: Time = Time::from_nanos(100);
pub(crate) const READ: RwCredit = RwCredit::READ;
pub(crate) const UPGRADABLE: RwCredit = RwCredit::UPGRADABLE;
pub(crate) const ROOT: Role = Role::Root {
    epoch: 1,
    grace: false,
};

pub(crate) type Lock = Handle<RwLockType>;
pub(crate) type Hold = Held<RwLockType, Lock>;

pub(crate) fn domain(role: Role) -> (Domain, Arc<FakeHost>) {
    let fake_host = Arc::new(FakeHost::default());
    let settings = DomainSettings::new("here", Settings::default());
    let host = Arc::clone(&fake_host) as Arc<dyn Host>;
    let domain = Domain::new(settings, role, host).with_type(RwLockType::default());
    (domain, fake_host)
}

pub(crate) fn lock(domain: &Domain) -> Lock {
    let key = ResourceKey::new(b"x").expect("a name");
    domain.resource(&key).expect("room")
}

pub(crate) fn hold(lock: &Lock, credit: RwCredit) -> Hold {
    Held::try_cached(lock.clone(), &credit, None, None).expect("it is cached")
}

pub(crate) fn is_free(lock: &Lock, credit: RwCredit) -> bool {
    Held::try_cached(lock.clone(), &credit, None, None).is_some()
}

pub(crate) fn order() -> Order {
    Order {
        class: Class::New,
        stamp: Stamp(0),
        party: Incarnation::default(),
        seq: 0,
    }
}

pub(crate) fn item(message: Message<Opaque>) -> Item {
    Item {
        type_id: RwLockType::ID,
        let_go: None,
        capital: None,
        key: ResourceKey::new(b"x").expect("a name"),
        message,
    }
}

/// Returns a debtor's request for `level`.
pub(crate) fn want(level: RwCredit) -> Item {
    item(Message::Want(Want {
        order: order(),
        version: Version(1),
        level: Opaque::of(&level),
        is_increment: false,
        try_only: false,
        deadline: None,
        note: None,
    }))
}

/// Creates a debtor that has borrowed the whole lock until its lease expires.
pub(crate) fn debtor() -> (Domain, Arc<FakeHost>) {
    let (domain, fake_host) = domain(Role::Debtor);
    Driver::of(&domain).on_creditor_up(CREDITOR, Arc::new(LeaseDeadline::until(LEASE)));
    lend_all(&domain);
    (domain, fake_host)
}

/// Delivers a grant of the whole lock from the creditor.
pub(crate) fn lend_all(domain: &Domain) {
    let counter = 1 + lock(domain).with_owner(|owner| owner.last_loan().counter);
    let grant = Message::Grant(Grant {
        loan: LoanId { epoch: 1, counter },
        order: order(),
        version: Version(1),
        delta: Opaque::of(lock(domain).capital()),
        steps: Steps::new(),
        fence: 2,
        limit: 100,
        value: None,
        classes: Classes::NONE,
    });
    let delivered = Driver::of(domain).deliver(CREDITOR, item(grant));
    delivered.expect("no protocol violation");
}

pub(crate) fn cx() -> Context<'static> {
    Context::from_waker(Waker::noop())
}
