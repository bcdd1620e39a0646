//! Tests of how a domain and its host manage resources of any type on a single node.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rm_core::credit::Classes;
use rm_core::credit::Opaque;
use rm_core::driver::Driver;
use rm_core::error::LostReason;
use rm_core::fake::FakeHost;
use rm_core::id::{Class, Incarnation, LoanId, Order, PeerId, ResourceKey, Stamp, TypeId, Version};
use rm_core::item::Item;
use rm_core::message::{Grant, Message, Steps, Want};
use rm_core::owner::Settings;
use rm_core::policy::{Decision, Policy};
use rm_core::resource::ResourceType;
use rm_core::runtime::{
    Acquire, AcquireError, Ask, Domain, DomainSettings, GracefulShutdown, Handle, Held, Host,
    LeaseDeadline, Role, Scope, ShutdownBlockerKind, ShutdownReport, WaitMode,
};
use rm_core::time::Time;
use rm_core::value::Value;
use rm_core::view::{Member, MemberState, View};
use rm_rwlock::{RwCredit, RwLockType};

use crate::single_node::{self, CREDITOR, DEBTOR, ROOT, order};

/// A second resource type. Unlike the read-write lock, it has a single unit of read credit and no
/// extra unit for reserving an upgrade.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Mutual;

impl ResourceType for Mutual {
    type Credit = RwCredit;
    type Level = RwCredit;
    const ID: TypeId = TypeId(2001);
    const NAME: &'static str = "mutual";

    fn capital(&self, _: &ResourceKey) -> RwCredit {
        RwCredit::READ
    }
}

/// A resource type with 8 shares that sets its own lending policy for one resource.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Pool;

impl ResourceType for Pool {
    type Credit = RwCredit;
    type Level = RwCredit;
    const ID: TypeId = TypeId(2002);
    const NAME: &'static str = "pool";

    fn capital(&self, _: &ResourceKey) -> RwCredit {
        shares(8)
    }

    fn policy(&self, key: &ResourceKey) -> Option<Policy> {
        (key.as_bytes() == b"exact").then_some(Policy::Exact)
    }
}

const fn shares(shares: u64) -> RwCredit {
    RwCredit { shares, intent: 0 }
}

fn domain(role: Role, change: impl FnOnce(&mut DomainSettings)) -> (Domain, Arc<FakeHost>) {
    let mut settings = DomainSettings::new("here", Settings::default());
    change(&mut settings);
    let fake_host = Arc::new(FakeHost::default());
    let domain = Domain::new(settings, role, Arc::clone(&fake_host) as Arc<dyn Host>)
        .with_type(RwLockType::default())
        .with_type(Mutual)
        .with_type(Pool);
    (domain, fake_host)
}

fn key(name: &str) -> ResourceKey {
    ResourceKey::new(name.as_bytes()).expect("a name")
}

fn ask(credit: RwCredit, wait_mode: WaitMode) -> Ask<RwCredit> {
    Ask {
        patience: wait_mode,
        ..Ask::new(credit)
    }
}

fn now_or_never<T: ResourceType<Credit = RwCredit, Level = RwCredit>>(
    handle: Handle<T>,
    credit: RwCredit,
) -> Option<Held<T, Handle<T>>> {
    let mut acquire = pin!(Acquire::new(handle, ask(credit, WaitMode::Forever)));
    match acquire
        .as_mut()
        .poll(&mut Context::from_waker(Waker::noop()))
    {
        Poll::Ready(outcome) => outcome.ok(),
        Poll::Pending => None,
    }
}

/// Builds a request for the read-write lock `name`. `level` is the credit to request.
fn want(name: &str, level: RwCredit) -> Item {
    Item {
        key: key(name),
        ..single_node::want(level)
    }
}

fn grant(name: &str, credit: RwCredit) -> Item {
    Item {
        type_id: RwLockType::ID,
        let_go: None,
        capital: None,
        key: key(name),
        message: Message::Grant(Grant {
            loan: LoanId {
                epoch: 1,
                counter: 1,
            },
            order: order(),
            version: Version(1),
            delta: Opaque::of(&credit),
            steps: Steps::new(),
            fence: 2,
            limit: 100,
            value: None,
            classes: Classes::NONE,
        }),
    }
}

#[test]
fn resources_with_the_same_name_and_different_types_are_independent() {
    let (domain, _) = domain(ROOT, |_| {});
    let lock: Handle<RwLockType> = domain.resource(&key("x")).expect("room");
    let mutual: Handle<Mutual> = domain.resource(&key("x")).expect("room");
    let writer = now_or_never(lock.clone(), *lock.capital()).expect("free");
    let first = now_or_never(mutual.clone(), RwCredit::READ).expect("free");
    assert!(now_or_never(mutual.clone(), RwCredit::READ).is_none());
    drop(first);
    assert!(now_or_never(mutual, RwCredit::READ).is_some());
    assert!(now_or_never(lock, RwCredit::READ).is_none());
    drop(writer);
    assert_eq!(domain.totals().resources, 2);
}

#[test]
fn host_is_notified_when_the_last_user_is_dropped_despite_a_background_task() {
    let (domain, fake_host) = domain(ROOT, |_| {});
    let ends = || fake_host.ends();
    let handle = domain.resource::<Mutual>(&key("x")).expect("room");
    let weak = domain.downgrade();
    let task = weak.upgrade().expect("the domain is in use");
    drop(task.clone());
    drop(domain);
    assert_eq!(ends(), 0, "a handle keeps the domain in use");
    drop(handle);
    assert_eq!(ends(), 1);
    assert!(weak.upgrade().is_none());
    drop(task);
    assert_eq!(ends(), 1);
}

#[test]
fn grant_beyond_the_resource_limit_is_returned() {
    let (domain, fake_host) = domain(Role::Debtor, |settings| settings.resources_max = 1);
    let _full: Handle<RwLockType> = domain.resource(&key("x")).expect("room");
    Driver::of(&domain).on_creditor_up(
        CREDITOR,
        Arc::new(LeaseDeadline::until(Time::from_nanos(100))),
    );
    Driver::of(&domain)
        .deliver(CREDITOR, grant("y", RwCredit::READ))
        .expect("no protocol violation");
    let said = fake_host.said();
    let [(CREDITOR, item)] = &said[..] else {
        panic!("one answer: {said:?}");
    };
    assert!(matches!(item.message, Message::Return { .. }), "{item:?}");
    assert_eq!(item.key, key("y"));
}

#[test]
fn resource_that_moves_to_an_unconnected_root_and_back_is_claimed() {
    let (domain, fake_host) = domain(Role::Debtor, |_| {});
    let member = |(name, reg): (&str, u64)| Member {
        name: name.into(),
        reg,
        address: format!("{name}:1"),
        state: MemberState::Full,
        weight: 1,
    };
    let view = |epoch, members: &[(&str, u64)]| {
        let members = members.iter().copied().map(member).collect();
        let view = View::new(epoch, Duration::from_secs(15), members);
        Arc::new(view.expect("a few members"))
    };
    let (stays, comes) = (("stays", 1), ("comes", 2));
    let both = view(2, &[stays, comes]);
    let moves = (0..).map(|number| key(&number.to_string()));
    let moves = moves
        .into_iter()
        .find(|key| both.root_id(RwLockType::ID, key) == Some(member(comes).id()));
    let moves = moves.expect("the new member is the root of half of the keys");
    assert!(Driver::of(&domain).adopt(&view(1, &[stays])).is_some());
    Driver::of(&domain).on_root_up(
        member(stays).id(),
        CREDITOR,
        Arc::new(LeaseDeadline::until(Time::MAX)),
    );
    let lent = Item {
        key: moves,
        ..grant("x", RwCredit::READ)
    };
    Driver::of(&domain)
        .deliver(CREDITOR, lent)
        .expect("a correct creditor");
    assert!(Driver::of(&domain).adopt(&both).is_some());
    assert!(
        fake_host.said().is_empty(),
        "there is no session with the new root"
    );
    assert!(Driver::of(&domain).adopt(&view(3, &[stays])).is_some());
    let said = fake_host.said();
    assert!(
        matches!(&said[..], [(CREDITOR, item)] if matches!(item.message, Message::Claim(_))),
        "{said:?}"
    );
}

#[test]
fn possibly_stale_state_survives_eviction_of_the_resource() {
    let (domain, _) = domain(ROOT, |_| {});
    let all = RwLockType::default().capital(&key("x"));
    let wanted = Driver::of(&domain).deliver(DEBTOR, want("x", all));
    wanted.expect("no protocol violation");
    Driver::of(&domain).on_debtor_down(DEBTOR);
    Driver::of(&domain).sweep();
    assert_eq!(domain.totals().resources, 0);
    let lock: Handle<RwLockType> = domain.resource(&key("x")).expect("room");
    let reader = now_or_never(lock, RwCredit::READ).expect("free");
    let value = reader.value().expect("held");
    assert_eq!(value.as_deref(), Some(&Value::unknown()));
}

#[test]
fn restarted_root_reports_values_as_unknown() {
    let (domain, _) = domain(ROOT, |_| {});
    Driver::of(&domain).doubt_values();
    let lock: Handle<RwLockType> = domain.resource(&key("x")).expect("room");
    let all = *lock.capital();
    let writer = now_or_never(lock, all).expect("free");
    assert_eq!(
        writer.value().expect("held").as_deref(),
        Some(&Value::unknown())
    );
    writer.set_value(b"v").expect("held");
    assert!(
        !writer
            .value()
            .expect("held")
            .expect("written")
            .may_be_stale()
    );
}

#[test]
fn a_resource_with_a_value_stays_until_the_value_is_empty() {
    let (domain, _) = domain(ROOT, |_| {});
    for (bytes, resources) in [(&b"v"[..], 1), (b"", 0)] {
        let lock: Handle<RwLockType> = domain.resource(&key("x")).expect("room");
        let all = *lock.capital();
        let writer = now_or_never(lock, all).expect("free");
        writer.set_value(bytes).expect("held");
        drop(writer);
        Driver::of(&domain).sweep();
        assert_eq!(domain.totals().resources, resources);
    }
}

#[test]
fn timer_of_a_granted_request_is_removed_with_its_resource() {
    let (domain, _) = domain(ROOT, |_| {});
    {
        let lock: Handle<RwLockType> = domain.resource(&key("x")).expect("room");
        let reader = now_or_never(lock.clone(), RwCredit::READ).expect("free");
        let hour = WaitMode::AtMost(Duration::from_secs(3600));
        let all = *lock.capital();
        let mut writing = pin!(Acquire::new(lock, ask(all, hour)));
        let mut cx = Context::from_waker(Waker::noop());
        assert!(writing.as_mut().poll(&mut cx).is_pending());
        assert!(Driver::of(&domain).next_deadline().is_some());
        drop(reader);
        assert!(writing.as_mut().poll(&mut cx).is_ready());
    }
    Driver::of(&domain).sweep();
    assert_eq!(domain.totals().resources, 0);
    assert_eq!(Driver::of(&domain).next_deadline(), None);
}

#[test]
fn deadline_expires_even_if_the_host_clock_lags_behind() {
    let (domain, fake_host) = domain(ROOT, |_| {});
    let lock: Handle<RwLockType> = domain.resource(&key("x")).expect("room");
    let _reader = now_or_never(lock.clone(), RwCredit::READ).expect("free");
    let all = *lock.capital();
    let second = WaitMode::AtMost(Duration::from_secs(1));
    let mut writing = pin!(Acquire::new(lock, ask(all, second)));
    let mut cx = Context::from_waker(Waker::noop());
    assert!(writing.as_mut().poll(&mut cx).is_pending());
    // Fire the timer without advancing the host's own clock.
    Driver::of(&domain).on_deadline(Time::from_nanos(2_000_000_000));
    assert_eq!(fake_host.now(), Time::ZERO);
    assert!(writing.as_mut().poll(&mut cx).is_ready());
}

#[test]
fn hold_reports_its_remaining_validity_and_zero_after_the_session_ends() {
    let (domain, _) = domain(Role::Debtor, |_| {});
    let lock: Handle<RwLockType> = domain.resource(&key("x")).expect("room");
    Driver::of(&domain).on_creditor_up(
        CREDITOR,
        Arc::new(LeaseDeadline::until(Time::from_nanos(100))),
    );
    Driver::of(&domain)
        .deliver(CREDITOR, grant("x", RwCredit::READ))
        .expect("no protocol violation");
    let held = now_or_never(lock, RwCredit::READ).expect("it was granted");
    assert_eq!(held.valid_for(), Some(Duration::from_nanos(100)));
    Driver::of(&domain).on_creditor_down(CREDITOR, LostReason::SessionEnded);
    assert_eq!(held.valid_for(), Some(Duration::ZERO));
}

#[test]
fn debtor_over_its_cache_limit_returns_only_the_excess() {
    let (domain, fake_host) = domain(Role::Debtor, |settings| settings.cached_max = 3);
    Driver::of(&domain).on_creditor_up(
        CREDITOR,
        Arc::new(LeaseDeadline::until(Time::from_nanos(100))),
    );
    for name in ["a", "b", "c", "d", "e"] {
        Driver::of(&domain)
            .deliver(CREDITOR, grant(name, RwCredit::READ))
            .expect("no protocol violation");
    }
    // The first eviction sweep only marks the resources as unused.
    Driver::of(&domain).sweep();
    assert_eq!(fake_host.said().len(), 0);
    Driver::of(&domain).sweep();
    assert_eq!(fake_host.said().len(), 2);
    Driver::of(&domain).sweep();
    assert_eq!(domain.totals().resources, 3);
}

/// Polls a graceful shutdown and returns its report if it has finished.
fn report(end: &mut GracefulShutdown) -> Option<ShutdownReport> {
    let mut cx = Context::from_waker(Waker::noop());
    match Pin::new(end).poll(&mut cx) {
        Poll::Ready(report) => Some(report),
        Poll::Pending => None,
    }
}

const SOON: Duration = Duration::from_secs(5);

#[test]
fn graceful_shutdown_waits_for_holders_and_rejects_all_new_requests() {
    let (domain, _) = domain(ROOT, |_| {});
    let lock: Handle<RwLockType> = domain.resource(&key("x")).expect("room");
    let held = now_or_never(lock.clone(), RwCredit::READ).expect("free");
    let mut end = domain.shut_down_gracefully(Scope::Everything, SOON);
    assert_eq!(report(&mut end), None);
    let fresh: Handle<RwLockType> = domain.resource(&key("y")).expect("room");
    for lock in [lock, fresh] {
        let mut acquire = pin!(Acquire::new(lock, ask(RwCredit::READ, WaitMode::Forever)));
        let refused = acquire
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()));
        assert!(matches!(
            refused,
            Poll::Ready(Err(AcquireError::ShuttingDown))
        ));
    }
    drop(held);
    let report = report(&mut end).expect("all credit was returned");
    assert!(report.is_complete && report.in_the_way.is_empty());
}

#[test]
fn graceful_shutdown_wakes_its_caller_after_the_last_release() {
    struct Count(AtomicU64);
    impl std::task::Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }
    let (domain, _) = domain(ROOT, |_| {});
    let lock: Handle<RwLockType> = domain.resource(&key("x")).expect("room");
    let held = now_or_never(lock.clone(), RwCredit::READ).expect("free");
    let last = now_or_never(lock, RwCredit::READ).expect("free");
    let mut end = pin!(domain.shut_down_gracefully(Scope::Type(RwLockType::ID), SOON));
    let count = Arc::new(Count(AtomicU64::new(0)));
    let waker = Waker::from(Arc::clone(&count));
    let mut cx = Context::from_waker(&waker);
    assert!(end.as_mut().poll(&mut cx).is_pending());
    drop(held);
    assert_eq!(count.0.load(Ordering::Relaxed), 0);
    drop(last);
    assert_eq!(count.0.load(Ordering::Relaxed), 1);
    assert!(end.as_mut().poll(&mut cx).is_ready());
    assert_eq!(
        Driver::of(&domain).next_deadline(),
        None,
        "the shutdown leaves no timer"
    );
}

#[test]
fn graceful_shutdown_that_times_out_reports_blockers_and_continues() {
    let (domain, fake_host) = domain(Role::Debtor, |_| {});
    Driver::of(&domain).on_creditor_up(CREDITOR, Arc::new(LeaseDeadline::until(Time::MAX)));
    Driver::of(&domain)
        .deliver(CREDITOR, grant("x", RwCredit::READ))
        .expect("no protocol violation");
    let lock: Handle<RwLockType> = domain.resource(&key("x")).expect("room");
    let held = Held::try_cached(lock, &RwCredit::READ, None, Some("backup")).expect("it is cached");
    let mut end = domain.shut_down_gracefully(Scope::Everything, SOON);
    fake_host.clock.set(Time::from_nanos(6_000_000_000));
    Driver::of(&domain).on_deadline(fake_host.now());
    let report = report(&mut end).expect("the shutdown timed out");
    assert!(!report.is_complete);
    let [held_here] = &report.in_the_way[..] else {
        panic!("one holder: {report:?}");
    };
    assert_eq!(held_here.what, ShutdownBlockerKind::Held);
    assert_eq!(
        held_here.to_string(),
        "rw-lock x: held by here (read) \"backup\" for 6.0s"
    );
    assert_eq!(fake_host.said().len(), 0);
    drop(held);
    assert_eq!(fake_host.said().len(), 1, "the credit is still returned");
}

#[test]
fn graceful_shutdown_continues_after_its_future_is_dropped() {
    let (domain, fake_host) = domain(Role::Debtor, |_| {});
    Driver::of(&domain).on_creditor_up(CREDITOR, Arc::new(LeaseDeadline::until(Time::MAX)));
    Driver::of(&domain)
        .deliver(CREDITOR, grant("x", RwCredit::READ))
        .expect("no protocol violation");
    let lock: Handle<RwLockType> = domain.resource(&key("x")).expect("room");
    let held = now_or_never(lock, RwCredit::READ).expect("it is cached");
    drop(domain.shut_down_gracefully(Scope::Everything, SOON));
    drop(held);
    let said = fake_host.said();
    assert!(matches!(
        said[..],
        [(
            CREDITOR,
            Item {
                message: Message::Return { .. },
                ..
            }
        )]
    ));
}

#[test]
fn graceful_shutdown_of_one_type_or_resource_does_not_affect_others() {
    let (domain, _) = domain(ROOT, |_| {});
    let lock = |name| -> Handle<RwLockType> { domain.resource(&key(name)).expect("room") };
    let mutual = |name| -> Handle<Mutual> { domain.resource(&key(name)).expect("room") };
    let (x, y) = (lock("x"), lock("y"));
    let one = Scope::Resource(RwLockType::ID, key("x"));
    assert!(report(&mut domain.shut_down_gracefully(one, SOON)).is_some());
    assert!(now_or_never(x, RwCredit::READ).is_none());
    assert!(now_or_never(y, RwCredit::READ).is_some());
    let held = now_or_never(lock("z"), RwCredit::READ).expect("free");
    let mut end = domain.shut_down_gracefully(Scope::Type(Mutual::ID), SOON);
    assert!(report(&mut end).expect("nothing is held").is_complete);
    assert!(now_or_never(mutual("x"), RwCredit::READ).is_none());
    assert!(held.is_valid() && now_or_never(lock("y"), RwCredit::READ).is_some());
}

#[test]
fn immediate_shutdown_completes_a_graceful_shutdown() {
    let (domain, _) = domain(ROOT, |_| {});
    let lock: Handle<RwLockType> = domain.resource(&key("x")).expect("room");
    let held = now_or_never(lock, RwCredit::READ).expect("free");
    let mut end = domain.shut_down_gracefully(Scope::Everything, SOON);
    assert_eq!(report(&mut end), None);
    domain.shut_down();
    assert!(report(&mut end).is_some());
    assert!(!held.is_valid());
    assert!(report(&mut domain.shut_down_gracefully(Scope::Everything, SOON)).is_some());
}

/// The messages that return the credit would not fit into a session's window if they were all sent
/// together.
#[test]
fn graceful_shutdown_returns_many_resources_in_batches() {
    const MANY: usize = 20_000;
    let (domain, fake_host) = domain(Role::Debtor, |_| {});
    Driver::of(&domain).on_creditor_up(CREDITOR, Arc::new(LeaseDeadline::until(Time::MAX)));
    for number in 0..MANY {
        Driver::of(&domain)
            .deliver(CREDITOR, grant(&number.to_string(), RwCredit::READ))
            .expect("no protocol violation");
    }
    let mut end = domain.shut_down_gracefully(Scope::Everything, SOON);
    let first = fake_host.said().len();
    assert!((16_384..17_500).contains(&first), "{first} in one batch");
    assert_eq!(report(&mut end), None);
    let next = Driver::of(&domain)
        .next_deadline()
        .expect("another batch is scheduled");
    fake_host.clock.set(next);
    Driver::of(&domain).on_deadline(next);
    assert_eq!(first + fake_host.said().len(), MANY);
    assert!(
        report(&mut end)
            .expect("all credit was returned")
            .is_complete
    );
}

/// Requests one share of a pool from a root with the given settings. Returns the credit that the
/// root lends, and the number of grants that included extra credit.
fn lent_of(name: &str, change: impl FnOnce(&mut DomainSettings)) -> (RwCredit, u64) {
    let (domain, fake_host) = domain(ROOT, change);
    let want = Want {
        order: Order {
            class: Class::New,
            stamp: Stamp(1),
            party: Incarnation::default(),
            seq: 1,
        },
        version: Version(1),
        level: Opaque::of(&shares(1)),
        is_increment: false,
        try_only: false,
        deadline: None,
        note: None,
    };
    let item = Item {
        type_id: Pool::ID,
        let_go: None,
        capital: None,
        key: key(name),
        message: Message::Want(want),
    };
    Driver::of(&domain)
        .deliver(PeerId(7), item)
        .expect("a correct peer");
    let said = fake_host.said();
    let [(_, Item { message, .. })] = &said[..] else {
        panic!("one answer: {said:?}");
    };
    let Message::Grant(grant) = message else {
        panic!("a grant: {message:?}");
    };
    let extras = domain.totals().decisions.count(Decision::ExtraGranted);
    (grant.delta.read().expect("credit of the pool"), extras)
}

#[test]
fn policy_precedence_is_type_setting_then_resource_type_then_domain_default() {
    let halves = |settings: &mut DomainSettings| settings.owner.policy = Policy::slice(2);
    assert_eq!(lent_of("any", halves), (shares(1 + 3), 1));
    assert_eq!(lent_of("exact", halves), (shares(1), 0));
    let all = |settings: &mut DomainSettings| {
        settings.policies.insert(Pool::ID, Policy::Max);
    };
    assert_eq!(lent_of("exact", all), (shares(8), 1));
}
