//! Checks that small scenarios reach each tiny threshold. A scenario reaches a threshold if its
//! outcome changes when only that threshold has its real value.

use core::fmt::Debug;
use core::pin::pin;
use core::task::{Context, Waker};
use std::sync::Arc;

use rm_core::driver::Driver;
use rm_core::handover::pseudo_debtors::PseudoDebtor;
use rm_core::id::{LoanId, Token};
use rm_core::ledger::LoanHolder;
use rm_core::owner::effect::Effects;
use rm_core::owner::{Owner, Settings, Thresholds};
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

/// Asserts that each scenario reaches the thresholds that follow it. Every threshold must be listed.
macro_rules! assert_reached {
    ($($scenario:ident: $($field:ident),+;)+) => {
        let Thresholds { $($($field,)+)+ } = Thresholds::REAL;
        let mut unreached = Vec::new();
        $($(
            if !is_reached($scenario, Thresholds { $field, ..Thresholds::TINY }) {
                unreached.push(stringify!($field));
            }
        )+)+
        assert!(unreached.is_empty(), "{unreached:?}");
    };
}

#[test]
fn small_scenarios_reach_every_threshold() {
    assert_reached! {
        lock: walk_limit, due_max, indexed_queue_min, unparked_max, repeated_amounts_max,
            passes_max, steps_max, wants_max, lowered_wants_max, block_doublings,
            unbatched_work_max, work_before_batching, batch_saving_min;
        byte_ranges: blocks_max, leaders_max, interval_steps_max, merged_steps_max,
            merged_intervals_max, unfragmented_max, interval_waiters_min;
        two_readers: indexed_holds_min, updates_before_index;
        handover: ledger_waiting_max, ledger_loans_max;
        two_locks: lock_batch_max;
    }
}

fn is_reached<O: PartialEq>(scenario: fn(Thresholds, u64) -> O, other: Thresholds) -> bool {
    (0..40).any(|seed| scenario(Thresholds::TINY, seed) != scenario(other, seed))
}

/// Simulates a root, a relay and two leaves. Returns the report and the owners' work.
fn simulate<T: ResourceType>(
    resource_type: &T,
    clients: Clients<T>,
    thresholds: Thresholds,
    seed: u64,
) -> impl PartialEq + Debug + use<T> {
    let clients = clients
        .thinking(DurationRange::between(MS / 10, 5 * MS))
        .holding(DurationRange::between(MS / 10, 3 * MS))
        .trying(15)
        .with_deadline(30, 5 * MS);
    let simulation = Simulation::new(resource_type, Tree::chain(2).with(1))
        .thresholds(thresholds)
        .clients(clients)
        .until(60 * MS)
        .seed(seed);

    let mut report = None;
    let work = work(|| report = Some(simulation.run()));
    let report = report.expect("the simulation has run");
    (report.unwrap_or_else(|failure| panic!("{failure}")), work)
}

fn lock(thresholds: Thresholds, seed: u64) -> impl PartialEq {
    // Repeats are skipped only while no other node is active.
    let clients = match seed % 4 {
        0 => Clients::at(0).each(6),
        _ => Clients::everywhere().each(4),
    };
    let clients = clients.asking(modes).converting(50, up_or_down);
    simulate(&LOCK, clients, thresholds, seed)
}

fn byte_ranges(thresholds: Thresholds, seed: u64) -> impl PartialEq {
    const FILE: ByteRangeType = ByteRangeType::with_shares(1 << 32);
    let byte = |random: &mut Random| {
        let position = 2 * random.below(8);
        match random.one_in(3) {
            true => FILE.write(position..=position),
            false => ByteRangeType::read(position..=position),
        }
    };
    let clients = Clients::everywhere().each(6).asking(byte);
    simulate(&FILE, clients, thresholds, seed)
}

/// Returns `true` if the holds of two readers get an index. Only large token indexes need one.
fn two_readers(thresholds: Thresholds, _: u64) -> bool {
    let mut settings = Settings::default();
    settings.thresholds = thresholds;
    let (settings, loan) = (Arc::new(settings), LoanId::default());
    let mut root = Owner::<RwLockType>::root(settings, LOCK.write(), 1, 0, loan);

    for index in [100, 101] {
        let generation = 0;
        root.take(
            Time::ZERO,
            Token { index, generation },
            &RwCredit::READ,
            None,
        );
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
