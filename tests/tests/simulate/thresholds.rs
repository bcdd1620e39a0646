//! Checks that small scenarios reach each tiny threshold. A scenario reaches a threshold if its
//! outcome changes when only that threshold has its real value.

use core::pin::pin;
use core::task::{Context, Waker};
use std::sync::Arc;

use rm_core::driver::Driver;
use rm_core::handover::pseudo_debtors::PseudoDebtor;
use rm_core::id::{Class, Incarnation, LoanId, Order, Stamp, Token};
use rm_core::ledger::LoanHolder;
use rm_core::owner::effect::Effects;
use rm_core::owner::{Conversion, Owner, Request, Settings, Thresholds};
use rm_core::resource::ResourceType;
use rm_core::testing::random::Random;
use rm_core::testing::simulate::{Clients, DurationRange, Simulation, Tree};
use rm_core::testing::work;
use rm_core::time::Time;
use rm_rwlock::all::lock_all;
use rm_rwlock::{LockMode, LockSpec, RwCredit, RwLockType};
use rm_tests::star::Star;
use rm_types::ByteRangeType;

use super::MS;
use super::rw_lock::{LOCK, modes, up_or_down};

const FILE: ByteRangeType = ByteRangeType::with_shares(1 << 32);

/// Asserts that each scenario reaches the thresholds that follow it. All must be listed.
macro_rules! assert_reached {
    ($($scenario:ident: $($field:ident),+;)+) => {
        let Thresholds { $($($field,)+)+ } = Thresholds::REAL;
        $(assert_reaches($scenario, vec![
            $((stringify!($field), Thresholds { $field, ..Thresholds::TINY })),+
        ]);)+
    };
}

#[test]
fn small_scenarios_reach_every_threshold() {
    assert_reached! {
        lock: walk_limit, due_max, indexed_queue_min, unparked_max, steps_max,
            wants_max, lowered_wants_max, block_doublings,
            unbatched_work_max, work_before_batching, batch_saving_min;
        byte_ranges: blocks_max, interval_steps_max, merged_steps_max,
            merged_intervals_max, unfragmented_max, interval_waiters_min;
        range_tries: leaders_max;
        upgrade: passes_max;
        two_readers: indexed_holds_min, updates_before_index;
        handover: ledger_waiting_max, ledger_loans_max;
        two_locks: lock_batch_max;
    }
}

fn assert_reaches<O: PartialEq>(
    scenario: fn(Thresholds, u64) -> O,
    mut unreached: Vec<(&str, Thresholds)>,
) {
    for seed in 0..400 {
        let tiny = scenario(Thresholds::TINY, seed);
        unreached.retain(|&(_, other)| scenario(other, seed) == tiny);
        if unreached.is_empty() {
            return;
        }
    }

    let names = Vec::from_iter(unreached.iter().map(|(name, _)| name));
    panic!("no seed reaches {names:?}");
}

/// Simulates a root, a relay and two leaves. Returns the report and the owners' work.
fn simulate<T: ResourceType>(
    resource_type: &T,
    clients: Clients<T>,
    thresholds: Thresholds,
    seed: u64,
) -> impl PartialEq + use<T> {
    let clients = clients
        .thinking(DurationRange::between(MS / 10, 5 * MS))
        .holding(DurationRange::between(MS / 10, 3 * MS))
        .with_deadline(30, 5 * MS);
    let simulation = Simulation::new(resource_type, Tree::chain(2).with(1))
        .thresholds(thresholds)
        .clients(clients)
        .until(15 * MS)
        .seed(seed);

    let mut report = None;
    let work = work(|| report = Some(simulation.run()));
    let report = report.expect("the simulation has run");
    (report.unwrap_or_else(|failure| panic!("{failure}")), work)
}

fn lock(thresholds: Thresholds, seed: u64) -> impl PartialEq {
    let clients = Clients::everywhere()
        .each(4)
        .asking(modes)
        .trying(15)
        .converting(50, up_or_down);
    simulate(&LOCK, clients, thresholds, seed)
}

fn byte_ranges(thresholds: Thresholds, seed: u64) -> impl PartialEq {
    let byte = |random: &mut Random| {
        let position = 2 * random.below(8);
        match random.one_in(3) {
            true => FILE.write(position..=position),
            false => ByteRangeType::read(position..=position),
        }
    };
    let clients = Clients::everywhere().each(6).asking(byte).trying(15);
    simulate(&FILE, clients, thresholds, seed)
}

fn range_tries(thresholds: Thresholds, seed: u64) -> impl PartialEq {
    let byte = |random: &mut Random| {
        let position = random.below(2);
        ByteRangeType::read(position..=position)
    };
    let clients = Clients::at(2).each(8).rounds(1).asking(byte).trying(100);
    simulate(&FILE, clients, thresholds, seed)
}

fn root(thresholds: Thresholds) -> Owner<RwLockType> {
    let mut settings = Settings::default();
    settings.thresholds = thresholds;
    Owner::root(Arc::new(settings), LOCK.write(), 1, 0, LoanId::default())
}

const fn token(index: u32) -> Token {
    Token {
        index,
        generation: 0,
    }
}

/// Returns the class of an upgrade that has passed a writer, and then meets an older one.
fn upgrade(thresholds: Thresholds, _: u64) -> Option<Class> {
    let order = |class, seq: u64| Order {
        class,
        stamp: Stamp(seq << 20),
        party: Incarnation::default(),
        seq,
    };
    let writer = |index| Request::new(token(index), order(Class::New, index.into()), LOCK.write());
    let (mut root, fx) = (root(thresholds), &mut Effects::new());
    root.take(Time::ZERO, token(0), &RwCredit::READ, None);
    root.take(Time::ZERO, token(1), &RwCredit::UPGRADABLE, None);

    root.acquire(Time::ZERO, writer(3), fx);
    let conversion = Conversion::new(token(1), order(Class::Convert, 4), LOCK.write());
    root.convert(Time::ZERO, conversion, fx);
    root.acquire(Time::ZERO, writer(2), fx);
    root.waiting().next().map(|first| first.order.class)
}

/// Returns `true` if the holds of two readers get an index. Only large token indexes need one.
fn two_readers(thresholds: Thresholds, _: u64) -> bool {
    let mut root = root(thresholds);
    for index in [100, 101] {
        root.take(Time::ZERO, token(index), &RwCredit::READ, None);
        root.return_spare(Time::ZERO, &mut Effects::new());
    }
    format!("{root:?}").contains("HoldIndex")
}

fn star(debtors: usize, thresholds: Thresholds) -> Star {
    Star::with(debtors, |mut settings| {
        settings.owner.thresholds = thresholds;
        settings
    })
}

/// Returns the numbers of loans and waiters in the ledger of three readers and two writers.
fn handover(thresholds: Thresholds, _: u64) -> Vec<(usize, usize)> {
    let star = star(5, thresholds);
    let mut requests = Vec::new();
    for node in 1..=5 {
        let lock = star.lock(node, "a");
        let mut request = Box::pin(async move {
            match node {
                ..=3 => (Some(lock.read_owned().await), None),
                _ => (None, Some(lock.write_owned().await)),
            }
        });
        let _ = (request.as_mut()).poll(&mut Context::from_waker(Waker::noop()));
        star.advance(MS);
        requests.push(request);
    }

    let freeze = |_| PseudoDebtor {
        holder: LoanHolder::Unknown,
        until: Time::MAX,
    };
    let mut sizes = Vec::new();
    Driver::of(star.domain(0)).give_up(&|_, _| false, &freeze, &mut |_, removed| {
        sizes.push((removed.ledger.loans.len(), removed.ledger.waiting.len()));
    });
    sizes
}

/// Returns `true` if one poll acquires two free locks.
fn two_locks(thresholds: Thresholds, _: u64) -> bool {
    let star = star(0, thresholds);
    let locks = ["a", "b"].map(|name| LockSpec::new(name, LockMode::Write));
    let request = pin!(lock_all(star.domain(0), locks).into_future());
    (request.poll(&mut Context::from_waker(Waker::noop()))).is_ready()
}
