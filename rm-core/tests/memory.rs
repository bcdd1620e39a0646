//! A measurement of a resource's memory: bytes asked of the allocator, without the allocator's own overhead.
//!
//! One test, because all tests of a program share its allocator and would see each other's bytes.

use std::alloc::System;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use cap::Cap;
use rm_core::credit::Opaque;
use rm_core::fake::FakeHost;
use rm_core::id::{Class, LoanId, Order, Party, PeerId, ResourceKey, Stamp, Version};
use rm_core::message::{Grant, Message, Steps, Want};
use rm_core::owner::Settings;
use rm_core::resource::ResourceType;
use rm_core::runtime::{Acquire, Ask, Domain, DomainSettings, Handle, Held, LeaseDeadline, Role};
use rm_core::session::packet::Item;
use rm_core::time::Time;
use rm_rwlock::{RwCredit, RwLockType};

#[global_allocator]
static ALLOCATOR: Cap<System> = Cap::new(System, usize::MAX);

const RESOURCES: u64 = 20_000;
const PEER: PeerId = PeerId(1);

fn domain(role: Role) -> Domain {
    let settings = DomainSettings::new("here", Settings::default());
    let host = Arc::new(FakeHost::discarding(Time::from_nanos(1)));
    Domain::new(settings, role, host).with_type(RwLockType::default())
}

/// A name as they are in practice: short enough to be kept inline.
fn key(number: u64) -> ResourceKey {
    ResourceKey::new(format!("volume-{number:012}").as_bytes()).expect("a name")
}

fn order(seq: u64) -> Order {
    Order {
        class: Class::New,
        stamp: Stamp(seq),
        party: Party::default(),
        seq,
    }
}

fn item(number: u64, message: Message<Opaque, Opaque>) -> Item {
    Item {
        type_id: RwLockType::ID,
        let_go: None,
        capital: None,
        key: key(number),
        message,
    }
}

/// One debtor has asked for a lock and got it.
fn want(number: u64) -> Item {
    item(
        number,
        Message::Want(Want {
            order: order(number),
            version: Version(1),
            level: Opaque::of(&RwCredit::READ),
            try_only: false,
            deadline: None,
            note: None,
        }),
    )
}

fn grant(number: u64) -> Item {
    item(
        number,
        Message::Grant(Grant {
            loan: LoanId {
                epoch: 1,
                counter: 1,
            },
            order: order(number),
            version: Version(1),
            delta: Opaque::of(&RwCredit::READ),
            steps: Steps::new(),
            fence: 2,
            limit: 100,
            value: None,
            colour: None,
        }),
    )
}

/// Returns how many bytes each resource takes, each made by one message: just after it, and once all rest.
fn bytes_each(domain: &Domain, made_by: impl Fn(u64) -> Item) -> [u64; 2] {
    let before = ALLOCATOR.allocated();
    let each = || {
        assert_eq!(domain.totals().resources, RESOURCES);
        (ALLOCATOR.allocated() - before) as u64 / RESOURCES
    };
    for number in 0..RESOURCES {
        domain
            .deliver(PEER, made_by(number))
            .expect("no misbehaviour");
    }
    let used = each();
    // Every resource is visited once in two sweeps; the first visit finds it used, the second puts it to rest.
    for _ in 0..5 {
        domain.sweep();
    }
    [used, each()]
}

/// The same for locks whose handles somebody keeps, which are not counted.
fn bytes_each_kept(domain: &Domain, made_by: impl Fn(u64) -> Item) -> [u64; 2] {
    let mut handles = Vec::with_capacity(RESOURCES as usize);
    let before = ALLOCATOR.allocated();
    let each = || (ALLOCATOR.allocated() - before) as u64 / RESOURCES;
    for number in 0..RESOURCES {
        let delivered = domain.deliver(PEER, made_by(number));
        delivered.expect("no misbehaviour");
        let handle = domain.resource::<RwLockType>(&key(number));
        handles.push(handle.expect("room"));
    }
    let used = each();
    for _ in 0..5 {
        domain.sweep();
    }
    [used, each()]
}

/// Takes a lock that the creditor has.
fn fetch(domain: &Domain, number: u64) -> Held<RwLockType, Handle<RwLockType>> {
    let mut cx = Context::from_waker(Waker::noop());
    // Not by `RwLock`, whose guards note where they were taken in a build with debug assertions.
    let lock = domain.resource::<RwLockType>(&key(number)).expect("room");
    let mut asking = pin!(Acquire::new(lock, Ask::new(RwCredit::READ)));
    assert!(asking.as_mut().poll(&mut cx).is_pending());
    domain
        .deliver(PEER, grant(number))
        .expect("no misbehaviour");
    let Poll::Ready(Ok(guard)) = asking.poll(&mut cx) else {
        panic!("it was granted");
    };
    guard
}

/// Returns how many bytes each lock takes that was used once, before any sweep.
fn bytes_each_used_once(domain: &Domain) -> u64 {
    let before = ALLOCATOR.allocated();
    (0..RESOURCES).for_each(|number| drop(fetch(domain, number)));
    let totals = domain.totals();
    assert_eq!((totals.asked_acquires, totals.holds), (RESOURCES, 0));
    (ALLOCATOR.allocated() - before) as u64 / RESOURCES
}

/// The same for locks that are held, with their guards: as they are granted, and after each guard was looked at.
fn bytes_each_held(domain: &Domain) -> [u64; 2] {
    let before = ALLOCATOR.allocated();
    let each = || (ALLOCATOR.allocated() - before) as u64 / RESOURCES;
    let guards: Vec<_> = (0..RESOURCES).map(|number| fetch(domain, number)).collect();
    let granted = each();
    assert!(guards.iter().all(|guard| guard.is_valid()));
    for _ in 0..5 {
        domain.sweep();
    }
    [granted, each()]
}

#[test]
fn a_resource_at_rest_is_small() {
    let root = domain(Role::Root {
        epoch: 1,
        grace: false,
    });
    let lent = bytes_each(&root, want);
    let client = domain(Role::Debtor);
    let lease = Arc::new(LeaseDeadline::until(Time::from_nanos(u64::MAX)));
    client.on_creditor_up(PEER, lease);
    let cached = bytes_each(&client, grant);
    println!("bytes [lately used, at rest] of a resource at the root with one loan out: {lent:?}");
    println!("bytes [lately used, at rest] of a lock cached at a client: {cached:?}");
    drop(client);
    let keeper = domain(Role::Debtor);
    let lease = Arc::new(LeaseDeadline::until(Time::from_nanos(u64::MAX)));
    keeper.on_creditor_up(PEER, lease);
    let kept = bytes_each_kept(&keeper, grant);
    println!("bytes [lately used, at rest] of one whose handle is kept: {kept:?}");
    let holder = domain(Role::Debtor);
    holder.on_creditor_up(PEER, Arc::new(LeaseDeadline::until(Time::MAX)));
    let held = bytes_each_held(&holder);
    println!("bytes [granted, looked at] of one that is held: {held:?}");
    let passer = domain(Role::Debtor);
    passer.on_creditor_up(PEER, Arc::new(LeaseDeadline::until(Time::MAX)));
    let once = bytes_each_used_once(&passer);
    println!("bytes of one that was used once, at once: {once}");
    assert!(once <= 250, "{once}");
    assert!(held.iter().all(|&bytes| bytes <= 400), "{held:?}");
    assert!(kept[1] <= 300, "{kept:?}");
    // Some six of these tell where its debtor has something.
    assert!(lent.iter().all(|&bytes| bytes <= 160), "{lent:?}");
    assert!(cached[1] <= 200, "{cached:?}");
}
