//! Measures how much memory each resource uses. The figures count bytes requested from the
//! allocator, and exclude the allocator's own overhead.
//!
//! This file has a single test, because tests in one binary share the allocator and would count
//! each other's allocations.

use std::alloc::System;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use cap::Cap;
use rm_core::credit::Classes;
use rm_core::credit::Opaque;
use rm_core::fake::FakeHost;
use rm_core::id::{Class, Incarnation, LoanId, Order, PeerId, ResourceKey, Stamp, Version};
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

/// Returns a realistic name, which is short enough to be stored inline.
fn key(number: u64) -> ResourceKey {
    ResourceKey::new(format!("volume-{number:012}").as_bytes()).expect("a name")
}

fn order(seq: u64) -> Order {
    Order {
        class: Class::New,
        stamp: Stamp(seq),
        party: Incarnation::default(),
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

/// Builds a debtor's want for a read lock.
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
            classes: Classes::NONE,
        }),
    )
}

/// Creates each resource with one message. Returns the bytes per resource, measured once right
/// after creation and again after the idle resources have been compacted.
fn bytes_each(domain: &Domain, made_by: impl Fn(u64) -> Item) -> [u64; 2] {
    let before = ALLOCATOR.allocated();
    let each = || {
        assert_eq!(domain.totals().resources, RESOURCES);
        (ALLOCATOR.allocated() - before) as u64 / RESOURCES
    };
    for number in 0..RESOURCES {
        domain
            .deliver(PEER, made_by(number))
            .expect("no protocol violation");
    }
    let used = each();
    // Two eviction sweeps cover every resource once. The first pass clears a resource's used flag,
    // and the second pass compacts the resource.
    for _ in 0..5 {
        domain.sweep();
    }
    [used, each()]
}

/// Measures like `bytes_each`, but keeps a handle to each lock. The vector of handles is not
/// counted.
fn bytes_each_kept(domain: &Domain, made_by: impl Fn(u64) -> Item) -> [u64; 2] {
    let mut handles = Vec::with_capacity(RESOURCES as usize);
    let before = ALLOCATOR.allocated();
    let each = || (ALLOCATOR.allocated() - before) as u64 / RESOURCES;
    for number in 0..RESOURCES {
        let delivered = domain.deliver(PEER, made_by(number));
        delivered.expect("no protocol violation");
        let handle = domain.resource::<RwLockType>(&key(number));
        handles.push(handle.expect("room"));
    }
    let used = each();
    for _ in 0..5 {
        domain.sweep();
    }
    [used, each()]
}

/// Acquires a lock that must first be borrowed from the creditor.
fn fetch(domain: &Domain, number: u64) -> Held<RwLockType, Handle<RwLockType>> {
    let mut cx = Context::from_waker(Waker::noop());
    // Avoid `RwLock`, whose guards record their call site in builds with debug assertions.
    let lock = domain.resource::<RwLockType>(&key(number)).expect("room");
    let mut asking = pin!(Acquire::new(lock, Ask::new(RwCredit::READ)));
    assert!(asking.as_mut().poll(&mut cx).is_pending());
    domain
        .deliver(PEER, grant(number))
        .expect("no protocol violation");
    let Poll::Ready(Ok(guard)) = asking.poll(&mut cx) else {
        panic!("it was granted");
    };
    guard
}

/// Returns the bytes per lock after a single use and before any eviction sweep.
fn bytes_each_used_once(domain: &Domain) -> u64 {
    let before = ALLOCATOR.allocated();
    (0..RESOURCES).for_each(|number| drop(fetch(domain, number)));
    let totals = domain.totals();
    assert_eq!((totals.asked_acquires, totals.holds), (RESOURCES, 0));
    (ALLOCATOR.allocated() - before) as u64 / RESOURCES
}

/// Returns the bytes per held lock, including its guard. The first value is measured after the
/// grant, and the second after checking each guard and running eviction sweeps.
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
    println!("bytes [recently used, at rest] of a resource at the root with one loan: {lent:?}");
    println!("bytes [recently used, at rest] of a lock cached at a client: {cached:?}");
    drop(client);
    let keeper = domain(Role::Debtor);
    let lease = Arc::new(LeaseDeadline::until(Time::from_nanos(u64::MAX)));
    keeper.on_creditor_up(PEER, lease);
    let kept = bytes_each_kept(&keeper, grant);
    println!("bytes [recently used, at rest] of a lock with a live handle: {kept:?}");
    let holder = domain(Role::Debtor);
    holder.on_creditor_up(PEER, Arc::new(LeaseDeadline::until(Time::MAX)));
    let held = bytes_each_held(&holder);
    println!("bytes [granted, checked] of a held lock: {held:?}");
    let passer = domain(Role::Debtor);
    passer.on_creditor_up(PEER, Arc::new(LeaseDeadline::until(Time::MAX)));
    let once = bytes_each_used_once(&passer);
    println!("bytes of a lock immediately after a single use: {once}");
    assert!(once <= 250, "{once}");
    assert!(held.iter().all(|&bytes| bytes <= 400), "{held:?}");
    assert!(kept[1] <= 300, "{kept:?}");
    // The limit includes about six bytes per lent lock for the index of each debtor's resources.
    assert!(lent.iter().all(|&bytes| bytes <= 160), "{lent:?}");
    assert!(cached[1] <= 200, "{cached:?}");
}
