//! Tests for the harness itself. Incomplete, deadlocking and misnamed models must fail.

use std::sync::Arc;

use rm_core::sync::{AtomicU64, Mutex, Ordering};
use rm_loom::check::{Bound, check};
use rm_loom::engine::{join, thread};
use rm_loom::rw::{RwLocal, RwMode};
use rm_loom::witness::Witness;

/// Runs two threads with three modeled steps each, which yields a few dozen executions.
fn small_model() {
    let number = Arc::new(AtomicU64::new(0));
    let other = Arc::clone(&number);
    let add = |number: &AtomicU64| {
        for _ in 0..3 {
            number.fetch_add(1, Ordering::AcqRel);
        }
    };
    let thread = thread::spawn(move || add(&other));
    add(&number);
    join(thread);
    assert_eq!(number.load(Ordering::Acquire), 6);
}

#[cfg(rm_loom)]
mod loom {

    use std::time::Duration;

    use rm_loom::check::{Limits, explore};

    use super::*;

    #[test]
    fn complete_run_counts_executions() {
        let report = explore("small", Limits::new(Bound::Full), small_model);
        assert!(report.executions > 10, "{report}");
        assert!(report.search.contains("no bound"), "{report}");
    }

    #[test]
    fn preemption_bound_reduces_executions() {
        let full = explore("small", Limits::new(Bound::Full), small_model);
        let mut limits = Limits::new(Bound::Given);
        limits.preemptions = Some(1);
        let bounded = explore("small", limits, small_model);
        assert!(bounded.executions < full.executions);
    }

    #[test]
    #[should_panic(expected = "is incomplete: cut short after 7 executions")]
    fn run_truncated_by_execution_limit_fails() {
        let mut limits = Limits::new(Bound::Full);
        limits.executions_max = Some(8);
        limits.checkpoint_interval = 4;
        explore("small", limits, small_model);
    }

    #[test]
    #[should_panic(expected = "is incomplete: cut short after 3 executions")]
    fn run_truncated_by_time_limit_fails() {
        let mut limits = Limits::new(Bound::Full);
        limits.duration_max = Duration::ZERO;
        limits.checkpoint_interval = 4;
        explore("small", limits, small_model);
    }

    #[test]
    #[should_panic(expected = "thread 1 locks a mutex at loom-tests/tests/models/harness.rs")]
    fn failure_reports_preceding_steps() {
        let name = "harness::loom::failure_reports_preceding_steps";
        check(name, Bound::Full, || {
            let number = Arc::new(Mutex::new(0));
            let other = Arc::clone(&number);
            let thread = thread::spawn(move || *other.lock() += 1);
            let is_first = *number.lock() == 0;
            join(thread);
            assert!(is_first, "the other thread was first");
        });
    }

    #[test]
    #[should_panic(expected = "Causality violation")]
    fn unsynchronized_write_fails() {
        let name = "harness::loom::unsynchronized_write_fails";
        check(name, Bound::Full, || {
            let (turn, witness) = (
                Arc::new(AtomicU64::new(0)),
                Arc::<Witness<RwLocal>>::default(),
            );
            let (other, inside) = (Arc::clone(&turn), Arc::clone(&witness));
            let thread = thread::spawn(move || {
                inside.visit(RwMode::Write);
                // The relaxed ordering is the deliberate bug.
                other.store(1, Ordering::Relaxed);
            });
            if turn.load(Ordering::Acquire) == 1 {
                witness.visit(RwMode::Write);
            }
            join(thread);
        });
    }
}

#[cfg(rm_shuttle)]
mod shuttle {
    use rm_loom::check::{Limits, explore, replay};

    use super::*;

    #[test]
    fn runs_the_requested_number_of_schedules() {
        let mut limits = Limits::new(Bound::Full);
        limits.schedules = 7;
        let report = explore("small", limits, small_model);
        assert_eq!(report.executions, 7, "{report}");
    }

    #[test]
    #[should_panic(expected = "xtask shuttle harness::shuttle::failure_prints_replay_command")]
    fn failure_prints_replay_command() {
        check(
            "harness::shuttle::failure_prints_replay_command",
            Bound::Full,
            racy_model,
        );
    }

    #[test]
    #[should_panic(expected = "an update was lost")]
    fn replay_reproduces_failure() {
        replay(LOST_UPDATE, racy_model);
    }

    /// The schedule that `failure_prints_replay_command` printed with shuttle 0.9.
    const LOST_UPDATE: &str = "91010989efa2d6979094b18701a00800";

    fn racy_model() {
        let number = Arc::new(AtomicU64::new(0));
        let other = Arc::clone(&number);
        let add = |number: &AtomicU64| {
            let old = number.load(Ordering::SeqCst);
            number.store(old + 1, Ordering::SeqCst);
        };
        let thread = thread::spawn(move || add(&other));
        add(&number);
        join(thread);
        assert_eq!(number.load(Ordering::SeqCst), 2, "an update was lost");
    }
}

// The expected message differs by engine. Loom first detects the unsynchronized accesses, whereas
// shuttle detects the overlapping critical sections.
#[test]
#[cfg_attr(rm_loom, should_panic(expected = "Causality violation"))]
#[cfg_attr(
    rm_shuttle,
    should_panic(expected = "together in the critical section")
)]
fn conflicting_holder_fails() {
    let name = "harness::conflicting_holder_fails";
    check(name, Bound::Full, || {
        let witness = Arc::new(Witness::<RwLocal>::default());
        let other = Arc::clone(&witness);
        let thread = thread::spawn(move || other.visit(RwMode::Read));
        witness.visit(RwMode::Write);
        join(thread);
    });
}

#[test]
#[should_panic(expected = "deadlock")]
fn deadlocked_model_fails_with_reason() {
    let name = "harness::deadlocked_model_fails_with_reason";
    check(name, Bound::Full, || {
        let pair = Arc::new((Mutex::new(()), Mutex::new(())));
        let other = Arc::clone(&pair);
        let thread = thread::spawn(move || {
            let _first = other.0.lock();
            let _second = other.1.lock();
        });
        {
            let _first = pair.1.lock();
            let _second = pair.0.lock();
        }
        join(thread);
    });
}

#[test]
#[should_panic(expected = "model misnamed failed")]
fn model_name_must_match_test_name() {
    check("misnamed", Bound::Full, small_model);
}

/// Tracing must not change the code path of a request, or the trace ends before the second thread.
#[cfg(rm_loom)]
#[test]
#[should_panic(expected = "thread 1 locks a mutex")]
fn trace_of_a_lock_order_deadlock_shows_both_threads() {
    check(
        "harness::trace_of_a_lock_order_deadlock_shows_both_threads",
        Bound::Given,
        || {
            let node = rm_loom::rw::RwNode::root();
            let [a, b] = ["a", "b"].map(|name| rm_rwlock::RwLock::new(node.domain(), name));
            let both = |locks: [rm_rwlock::RwLock; 2]| {
                drop(locks.map(|lock| rm_loom::engine::block_on(lock.write_owned())))
            };
            let reversed = [b.clone(), a.clone()];
            let thread = thread::spawn(move || both(reversed));
            both([a, b]);
            join(thread);
        },
    );
}
