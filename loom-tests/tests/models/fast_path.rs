//! Models that race fast-path acquisitions, which use an atomic word instead of the resource mutex,
//! against operations that close the fast path.
//!
//! The standard suite also covers the fast path (see the `gated` module in `rw_lock.rs`). These
//! models cover what a race between two modes cannot: closing and reopening the fast path,
//! per-thread shards, lease expiry, shared holds, and fencing tokens issued without the mutex.

use std::sync::{Arc, Mutex};

use rm_core::driver::Driver;
use rm_core::runtime::{Held, LeaseDeadline};
use rm_loom::check::{Bound, check, check_each};
use rm_loom::engine::{block_on, join, thread};
use rm_loom::local::Local;
use rm_loom::lock::ModelLock;
use rm_loom::pair::{DEBTOR, LEASE_END, Pair, ROOT};
use rm_loom::rw::FastPathRw;
use rm_loom::rw::RwMode::{Read, Write};
use rm_loom::witness::Witness;

type FastPathState = Local<FastPathRw>;
type FastPathWitness = Arc<Witness<FastPathState>>;

/// The number of fast-path acquisitions that is enough, in a model, to make a thread take the
/// resource mutex and reevaluate the fast path.
const HEATING: usize = 5;

/// Returns a lock with an open fast path, and a checker for its critical sections.
fn open() -> (FastPathState, FastPathWitness) {
    let fast_path = FastPathState::new();
    drop(hold_read(&fast_path));
    (fast_path, FastPathWitness::default())
}

/// Returns a lock whose fast path is sharded, so that threads use different atomic words.
fn sharded() -> (FastPathState, FastPathWitness) {
    let (fast_path, witness) = open();
    heat(&fast_path);
    let other = fast_path.clone();
    join(thread::spawn(move || heat(&other)));
    (fast_path, witness)
}

fn heat(fast_path: &FastPathState) {
    for _ in 0..HEATING {
        drop(hold_read(fast_path));
    }
}

/// Takes a read lock whose credit must be cached.
fn hold_read(fast_path: &FastPathState) -> <FastPathState as ModelLock>::Guard {
    let guard = fast_path.take_cached(Read);
    guard.expect("the credit is cached, and there is no writer")
}

/// Takes and releases a read lock if that requires no waiting.
fn read(fast_path: &FastPathState, witness: &FastPathWitness) {
    if let Some(guard) = fast_path.take_cached(Read) {
        witness.visit(Read);
        drop(guard);
    }
}

fn write(fast_path: &FastPathState, witness: &FastPathWitness) {
    let guard = block_on(fast_path.acquire(Write));
    witness.visit(Write);
    drop(guard);
}

#[test]
fn closing_and_reopening_races_repeated_reader() {
    check(
        "fast_path::closing_and_reopening_races_repeated_reader",
        Bound::Full,
        || {
            let (fast_path, witness) = open();
            let (other, inside) = (fast_path.clone(), Arc::clone(&witness));
            let thread = thread::spawn(move || {
                read(&other, &inside);
                read(&other, &inside);
            });
            for _ in 0..2 {
                // Bypass the fast path, so that both acquisition and release lock the resource
                // mutex.
                let all = *fast_path.handle().capital();
                if let Some(held) = Held::try_cached(fast_path.handle().clone(), &all, None, None) {
                    witness.visit(Write);
                    drop(held);
                }
            }
            join(thread);
            fast_path.assert_idle();
        },
    );
}

#[test]
fn two_writers_and_reader_race_on_fast_path() {
    check(
        "fast_path::two_writers_and_reader_race_on_fast_path",
        Bound::Given,
        || {
            let (fast_path, witness) = open();
            let spawn = |mode| {
                let (fast_path, witness) = (fast_path.clone(), Arc::clone(&witness));
                thread::spawn(move || {
                    if let Some(guard) = fast_path.take_cached(mode) {
                        witness.visit(mode);
                        drop(guard);
                    }
                })
            };
            let threads = [spawn(Write), spawn(Read)];
            if let Some(guard) = fast_path.take_cached(Write) {
                witness.visit(Write);
                drop(guard);
            }
            threads.into_iter().for_each(join);
            fast_path.assert_idle();
        },
    );
}

#[test]
fn last_reader_to_release_wakes_writer() {
    check(
        "fast_path::last_reader_to_release_wakes_writer",
        Bound::Given,
        || {
            let (fast_path, witness) = open();
            let guards = [(); 2].map(|()| hold_read(&fast_path));
            let threads = guards.map(|guard| {
                let witness = Arc::clone(&witness);
                thread::spawn(move || {
                    witness.visit(Read);
                    drop(guard);
                })
            });
            write(&fast_path, &witness);
            threads.into_iter().for_each(join);
            fast_path.assert_idle();
        },
    );
}

#[test]
fn reader_that_backs_off_wakes_writer() {
    check(
        "fast_path::reader_that_backs_off_wakes_writer",
        Bound::Full,
        || {
            let (fast_path, witness) = open();
            let guard = hold_read(&fast_path);
            let (other, inside) = (fast_path.clone(), Arc::clone(&witness));
            let thread = thread::spawn(move || read(&other, &inside));
            let writing = fast_path.ask(Write).expect_waiting();
            drop(guard);
            join(thread);
            let guard = writing
                .expect_woken()
                .expect("all readers have released the lock");
            witness.visit(Write);
            drop(guard);
            fast_path.assert_idle();
        },
    );
}

#[test]
fn canceled_writer_reopens_fast_path() {
    check(
        "fast_path::canceled_writer_reopens_fast_path",
        Bound::Full,
        || {
            let (fast_path, witness) = open();
            let guard = hold_read(&fast_path);
            let writing = fast_path.ask(Write).expect_waiting();
            let (other, inside) = (fast_path.clone(), Arc::clone(&witness));
            let thread = thread::spawn(move || {
                let guard = block_on(other.acquire(Read));
                inside.visit(Read);
                drop(guard);
            });
            drop(writing);
            join(thread);
            assert!(
                fast_path.take_cached(Read).is_some(),
                "there should be no waiter"
            );
            drop(guard);
            fast_path.assert_idle();
        },
    );
}

#[test]
fn a_writer_excludes_a_reader_of_another_word() {
    check(
        "fast_path::a_writer_excludes_a_reader_of_another_word",
        Bound::Full,
        || {
            let (fast_path, witness) = sharded();
            let (other, inside) = (fast_path.clone(), Arc::clone(&witness));
            let thread = thread::spawn(move || read(&other, &inside));
            write(&fast_path, &witness);
            join(thread);
            fast_path.assert_idle();
        },
    );
}

#[test]
fn a_writer_excludes_readers_of_two_words() {
    check(
        "fast_path::a_writer_excludes_readers_of_two_words",
        Bound::Given,
        || {
            let (fast_path, witness) = sharded();
            let threads = [(); 2].map(|()| {
                let (fast_path, witness) = (fast_path.clone(), Arc::clone(&witness));
                thread::spawn(move || read(&fast_path, &witness))
            });
            write(&fast_path, &witness);
            threads.into_iter().for_each(join);
            fast_path.assert_idle();
        },
    );
}

#[test]
fn reader_releases_its_own_word_from_another_thread() {
    check(
        "fast_path::reader_releases_its_own_word_from_another_thread",
        Bound::Full,
        || {
            let (fast_path, witness) = sharded();
            let here = hold_read(&fast_path);
            let there = hold_read(&fast_path);
            let inside = Arc::clone(&witness);
            let thread = thread::spawn(move || {
                inside.visit(Read);
                drop(there);
            });
            witness.visit(Read);
            drop(here);
            write(&fast_path, &witness);
            join(thread);
            fast_path.assert_idle();
        },
    );
}

#[test]
fn writer_waits_for_readers_of_all_words() {
    check(
        "fast_path::writer_waits_for_readers_of_all_words",
        Bound::Full,
        || {
            let (fast_path, witness) = open();
            heat(&fast_path);
            let other = fast_path.clone();
            // The thread that triggered sharding uses its own atomic word.
            let there = join(thread::spawn(move || {
                heat(&other);
                hold_read(&other)
            }));
            let here = hold_read(&fast_path);
            let mut writing = fast_path.ask(Write).expect_waiting();
            let inside = Arc::clone(&witness);
            let thread = thread::spawn(move || {
                inside.visit(Read);
                drop(there);
            });
            drop(here);
            let early = writing.poll();
            if early.is_ready() {
                witness.visit(Write);
            }
            join(thread);
            if early.is_pending() {
                let held = writing
                    .expect_woken()
                    .expect("both readers have released the lock");
                witness.visit(Write);
                drop(held);
            }
            drop(early);
            fast_path.assert_idle();
        },
    );
}

#[test]
fn shared_hold_ends_with_last_guard() {
    check(
        "fast_path::shared_hold_ends_with_last_guard",
        Bound::Full,
        || {
            let (fast_path, witness) = open();
            let guard = hold_read(&fast_path);
            let inside = Arc::clone(&witness);
            let thread = thread::spawn(move || {
                let other = guard.share();
                drop(guard);
                inside.visit(Read);
                drop(other);
            });
            write(&fast_path, &witness);
            join(thread);
            fast_path.assert_idle();
        },
    );
}

#[test]
fn writers_get_distinct_tokens() {
    check(
        "fast_path::writers_get_distinct_tokens",
        Bound::Full,
        || {
            let (fast_path, witness) = open();
            let tokens = Arc::new(Mutex::new(Vec::new()));
            let (other, inside, listed) =
                (fast_path.clone(), Arc::clone(&witness), Arc::clone(&tokens));
            let thread = thread::spawn(move || {
                for _ in 0..2 {
                    write_if_free(&other, &inside, &listed);
                }
            });
            // This locks the resource mutex and reopens the fast path.
            fast_path.node().with_owner(|_| ());
            write_if_free(&fast_path, &witness, &tokens);
            join(thread);
            let tokens = tokens.lock().expect("no panic");
            assert!(
                tokens.is_sorted_by(|a, b| a < b),
                "tokens should increase: {tokens:?}"
            );
            drop(tokens);
            fast_path.assert_idle();
        },
    );
}

fn write_if_free(fast_path: &FastPathState, witness: &FastPathWitness, tokens: &Mutex<Vec<u64>>) {
    if let Some(guard) = fast_path.take_cached(Write) {
        tokens.lock().expect("no panic").push(guard.fence());
        witness.visit(Write);
        drop(guard);
    }
}

/// Returns a pair of nodes in which the debtor has cached all the credit and has an open fast path.
fn borrowed() -> Pair<FastPathRw> {
    let pair = Pair::default();
    drop(pair.debtor_holds(Write));
    drop(pair.debtor_holds(Read));
    pair
}

#[test]
fn fast_path_is_closed_after_lease_expires() {
    check_each(
        "fast_path::fast_path_is_closed_after_lease_expires",
        Bound::Full,
        &[Read, Write],
        |mode| {
            let pair = borrowed();
            let fast_path = Local::on(pair.debtor.clone());
            let clock = pair.debtor.clone();
            let thread = thread::spawn(move || clock.set_clock(LEASE_END));
            let early = fast_path.take_cached(mode);
            let is_early = early.is_some();
            drop(early);
            join(thread);
            assert!(
                fast_path.take_cached(mode).is_none(),
                "the lease has expired"
            );
            assert!(
                is_early || fast_path.take_cached(Read).is_none(),
                "expiry should be permanent"
            );
        },
    );
}

#[test]
fn fast_path_hold_is_lost_with_its_lease() {
    check(
        "fast_path::fast_path_hold_is_lost_with_its_lease",
        Bound::Full,
        || {
            let pair = borrowed();
            let fast_path = Local::on(pair.debtor.clone());
            let guard = hold_read(&fast_path);
            let clock = pair.debtor.clone();
            let thread = thread::spawn(move || clock.set_clock(LEASE_END));
            let other = fast_path.take_cached(Read);
            join(thread);
            assert!(!guard.is_valid(), "the lease has expired");
            assert!(
                !other.is_some_and(|guard| guard.is_valid()),
                "the hold should be lost"
            );
        },
    );
}

#[test]
fn lost_hold_is_never_shared() {
    check("fast_path::lost_hold_is_never_shared", Bound::Full, || {
        let pair = borrowed();
        let fast_path = Local::on(pair.debtor.clone());
        let lost = hold_read(&fast_path);
        let also_lost = hold_read(&fast_path);
        pair.creditor_down();
        Driver::of(pair.root.domain()).on_debtor_down(DEBTOR);
        let trust = Arc::new(LeaseDeadline::until(LEASE_END));
        Driver::of(pair.debtor.domain()).on_creditor_up(ROOT, trust);
        let thread = thread::spawn(move || drop(also_lost));
        drop(pair.debtor_holds(Read));
        let guard = fast_path.take_cached(Read).expect("borrowed again");
        assert!(guard.is_valid(), "there is a new session");
        assert!(!lost.is_valid(), "the old hold should remain lost");
        join(thread);
        drop(lost);
        assert!(guard.is_valid(), "the new hold should be unaffected");
        drop(guard);
        pair.settle();
        pair.assert_idle();
    });
}

#[test]
fn fast_path_is_closed_after_session_ends() {
    check(
        "fast_path::fast_path_is_closed_after_session_ends",
        Bound::Full,
        || {
            let pair = borrowed();
            let fast_path = Local::on(pair.debtor.clone());
            let ending = pair.clone();
            let thread = thread::spawn(move || ending.creditor_down());
            let early = fast_path.take_cached(Read);
            // The order of these reads matters, because the session may end between them.
            let is_over = pair.trust.deadline().is_none();
            let late = fast_path.take_cached(Read);
            assert!(!(is_over && late.is_some()), "granted after the session");
            let is_over = pair.trust.deadline().is_none();
            let is_valid = early.as_ref().is_some_and(|guard| guard.is_valid());
            assert!(!(is_over && is_valid), "valid after the session");
            join(thread);
            drop((early, late));
            let totals = pair.debtor.domain().totals();
            assert_eq!((totals.holds, totals.waiting), (0, 0));
        },
    );
}

#[test]
fn hold_is_invalid_after_loss_notification() {
    check(
        "fast_path::hold_is_invalid_after_loss_notification",
        Bound::Full,
        || {
            let pair = borrowed();
            let fast_path = Local::on(pair.debtor.clone());
            let guard = Arc::new(hold_read(&fast_path));
            let (ending, other) = (pair.clone(), Arc::clone(&guard));
            let thread = thread::spawn(move || {
                ending.creditor_down();
                assert!(!other.is_valid(), "the session is over");
            });
            let first = guard.is_valid();
            let second = guard.is_valid();
            assert!(first || !second, "lost, and valid again");
            join(thread);
            assert!(!guard.is_valid());
        },
    );
}

#[test]
fn ended_session_does_not_open_fast_path() {
    check(
        "fast_path::ended_session_does_not_open_fast_path",
        Bound::Full,
        || {
            let pair = Pair::<FastPathRw>::apart();
            let fast_path = Local::on(pair.debtor.clone());
            // The session may end before or while the debtor is notified that it is established.
            let trust = Arc::clone(&pair.trust);
            let thread = thread::spawn(move || trust.end());
            pair.join();
            let mut asking = fast_path.ask(Write);
            let _ = asking.poll();
            pair.settle();
            let _ = asking.poll();
            drop(asking);
            join(thread);
            assert!(fast_path.take_cached(Read).is_none(), "the session is over");
        },
    );
}

#[test]
fn recall_closes_fast_path_permanently() {
    check(
        "fast_path::recall_closes_fast_path_permanently",
        Bound::Given,
        || {
            let pair = borrowed();
            let fast_path = Local::on(pair.debtor.clone());
            let witness = FastPathWitness::default();
            let writing = pair.root.ask(Write).expect_waiting();
            let threads = [(); 2].map(|()| {
                let (fast_path, witness) = (fast_path.clone(), Arc::clone(&witness));
                thread::spawn(move || read(&fast_path, &witness))
            });
            pair.carry_down();
            assert!(
                fast_path.take_cached(Read).is_none(),
                "the credit has been recalled"
            );
            threads.into_iter().for_each(join);
            pair.settle();
            let guard = writing
                .expect_woken()
                .expect("the credit has been recalled");
            witness.visit(Write);
            drop(guard);
            pair.settle();
            pair.assert_idle();
        },
    );
}
