//! Waits, deadlocks and poisoning of the locks in `rm_loom::app::steps`.

use std::future::poll_fn;
use std::panic::catch_unwind;
use std::pin::pin;
use std::task::{Context, Wake, Waker};

use rm_loom::app::steps::atomic::AtomicU8;
use rm_loom::app::steps::atomic::Ordering::SeqCst;
use rm_loom::app::steps::{Arc, Mutex, RwLock, TryLockError};
use rm_loom::app::{Failure, Model, Report, World, sync};

use super::model_local::{assert_warns, pair};
use super::tickers::Ticker;

/// Asserts that the scenario fails, and that a replay fails in the same way.
#[track_caller]
pub(crate) fn assert_fails(expected: &str, scenario: impl Fn(&World) + Copy + 'static) {
    let failure = Model::lenient().explore(scenario).unwrap_err();
    assert!(failure.message.contains(expected), "{failure}");

    let replay = Model::lenient().replay(failure.replay.as_deref().unwrap());
    assert_eq!(replay.explore(scenario), Err(failure));
}

/// A critical section that contains steps.
#[derive(Default)]
struct Section {
    mutex: Mutex<()>,
    inside: AtomicU8,
}

impl Section {
    fn run(&self) {
        let _guard = self.mutex.lock().unwrap();
        assert_eq!(self.inside.swap(1, SeqCst), 0);
        self.inside.store(0, SeqCst);
    }
}

struct LockOnDrop<'a>(&'a Mutex<()>);

impl Drop for LockOnDrop<'_> {
    fn drop(&mut self) {
        drop(self.0.lock().unwrap());
    }
}

fn lock_both(mutexes: &[Mutex<()>; 2], first: usize) {
    let _cleanup = LockOnDrop(&mutexes[first]);
    let _first = mutexes[first].lock().unwrap();
    let _second = mutexes[1 - first].lock().unwrap();
}

#[test]
fn steps_under_a_guard_are_exhaustive() {
    let verdict = Model::lenient().preemptions(1).explore(|world| {
        let state = Arc::new((Mutex::new(()), world.shared("row", 0)));
        for state in [Arc::clone(&state), Arc::clone(&state)] {
            world.node("web").spawn(async move |node| {
                let reader = node.rw_lock("x").read_owned().await;
                let (mutex, row) = &*state;
                let _guard = mutex.lock().unwrap();
                let before = row.get();
                drop(reader);
                assert_eq!(row.update(|row| std::mem::replace(row, before + 1)), before);
                Ok(())
            });
        }
    });
    assert_warns(verdict, "(exhaustive");
}

#[test]
fn state_under_a_guard_is_visible_without_the_mutex() {
    let scenario = pair::<Section>(async |_, section, index| match index {
        0 => section.run(),
        _ => assert_eq!(section.inside.load(SeqCst), 0, "seen"),
    });
    assert_fails("seen", scenario);
}

#[test]
fn try_lock_finds_an_empty_section_busy() {
    let scenario = pair::<Mutex<()>>(async |_, mutex, _| drop(mutex.try_lock().unwrap()));
    assert_fails("WouldBlock", scenario);
}

#[test]
fn readers_overlap() {
    let scenario = pair::<RwLock<AtomicU8>>(async |_, lock, _| {
        let inside = lock.read().unwrap();
        assert_eq!(inside.swap(1, SeqCst), 0, "overlap");
        inside.store(0, SeqCst);
    });
    assert_fails("overlap", scenario);
}

#[test]
fn spawned_task_waits_for_a_preempted_holder() {
    let verdict =
        Model::lenient().explore(pair::<Section>(async |_, section, index| match index {
            0 => section.run(),
            _ => tokio::spawn(async move { section.run() }).await.unwrap(),
        }));
    assert_warns(verdict, "used a mutex or an atomic");
}

#[test]
fn blocking_closure_waits_for_a_preempted_holder() {
    Model::lenient().check(pair::<Section>(async |_, section, index| match index {
        0 => section.run(),
        _ => tokio::task::spawn_blocking(move || section.run())
            .await
            .unwrap(),
    }));
}

#[test]
fn closure_of_a_store_stays_atomic() {
    Model::lenient().check(|world| {
        let row = world.shared("row", ());
        let section = Arc::<Section>::default();
        for _ in 0..2 {
            let (row, section) = (row.clone(), Arc::clone(&section));
            world.node("web").spawn(async move |_| {
                row.read(|()| section.run());
                section.run();
                Ok(())
            });
        }
    });
}

#[tokio::test]
async fn mutex_works_in_an_async_test() {
    Model::lenient().check(pair::<Section>(async |_, section, _| section.run()));
}

#[test]
fn contention_under_loom_is_sampled() {
    let scenario = pair::<(Section, sync::atomic::AtomicU8)>(async |_, state, _| state.0.run());
    assert_warns(
        Model::lenient().faults(0).explore(scenario),
        "cannot wait for a lock",
    );
}

#[test]
fn crashed_holder_qualifies_the_pass() {
    let verdict = Model::lenient().crashes().preemptions(1).explore(|world| {
        let section = Arc::<Section>::default();
        for name in ["web-1", "web-2"] {
            let section = Arc::clone(&section);
            world.node(name).spawn(async move |_| {
                section.run();
                Ok(())
            });
        }
        world.finally(move || section.run());
    });
    assert_warns(verdict, "a crashed task held a mutex");
}

#[test]
fn equal_orders_pass() {
    Model::lenient().check(pair(async |_, mutexes, _| lock_both(&mutexes, 0)));
}

#[test]
fn opposite_orders_are_a_deadlock_that_leaves_statics_usable() {
    static MUTEXES: [Mutex<()>; 2] = [Mutex::new(()), Mutex::new(())];
    assert_fails(
        "deadlock",
        pair::<()>(async |_, _, index| lock_both(&MUTEXES, index)),
    );
    assert!(MUTEXES.iter().all(|mutex| mutex.try_lock().is_ok()));
}

#[test]
fn tickers_hide_no_deadlock_of_background_tasks() {
    for ticker in Ticker::ALL {
        assert_fails("deadlock", move |world| {
            pair(async |node, mutexes, index| {
                node.spawn_background(async move |_| {
                    lock_both(&mutexes, index);
                    Ok(())
                });
            })(world);
            ticker.add_to(world);
        });
    }
}

#[test]
fn deadlock_with_a_spawned_task_is_found() {
    let scenario = pair(async |_, mutexes, index| match index {
        0 => lock_both(&mutexes, 0),
        _ => drop(tokio::spawn(async move { lock_both(&mutexes, 1) })),
    });
    assert_fails("deadlock", scenario);
}

#[test]
fn second_lock_by_the_holder_is_a_deadlock() {
    let scenario = pair::<Mutex<()>>(async |_, mutex, _| drop((mutex.lock(), mutex.lock())));
    assert_fails("web already holds", scenario);
}

#[test]
fn second_read_behind_a_writer_is_a_deadlock() {
    let scenario = pair::<RwLock<()>>(async |_, lock, index| match index {
        0 => drop((lock.read(), lock.read())),
        _ => drop(lock.write()),
    });
    assert_fails("deadlock", scenario);
}

#[test]
fn try_read_fails_behind_a_waiting_writer() {
    let scenario = pair::<RwLock<()>>(async |_, lock, index| match index {
        0 => drop((lock.read(), lock.try_read().unwrap())),
        _ => drop(lock.write()),
    });
    assert_fails("WouldBlock", scenario);
}

#[test]
fn guard_across_an_await_is_a_deadlock() {
    let scenario = pair::<Mutex<()>>(async |_, mutex, _| {
        let _guard = mutex.lock();
        tokio::task::yield_now().await;
    });
    assert_fails("holds at an `.await`", scenario);
}

/// Calls a closure when it is dropped.
struct OnDrop<F: Fn()>(F);

impl<F: Fn()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        self.0();
    }
}

/// Explores a task that calls `cleanup` only if it is canceled, and a `rival` on the same node.
fn explore_cleanup<T: Default + 'static>(
    cleanup: fn(&T),
    rival: impl AsyncFn(&T) + Copy + 'static,
) -> Result<Report, Failure> {
    let scenario = pair::<T>(async move |node, state, index| {
        if index == 1 {
            return rival(&state).await;
        }
        let on_cancel = OnDrop(|| cleanup(&state));
        drop(node.rw_lock("x").write().await);
        std::mem::forget(on_cancel);
    });
    Model::lenient().cancellation().explore(scenario)
}

#[test]
fn destructor_of_a_canceled_task_can_contend() {
    explore_cleanup(Section::run, async |section| section.run()).unwrap();
}

#[test]
fn opposite_order_in_a_canceled_task_is_a_deadlock() {
    let verdict = explore_cleanup(
        |mutexes| lock_both(mutexes, 0),
        async |mutexes| lock_both(mutexes, 1),
    );
    let failure = verdict.unwrap_err();
    assert!(failure.message.contains("already holds"), "{failure}");
}

#[test]
fn canceled_task_behind_a_guard_across_an_await_is_a_deadlock() {
    let verdict = explore_cleanup(Section::run, async |section| {
        let _guard = section.mutex.lock();
        tokio::task::yield_now().await;
    });
    let failure = verdict.unwrap_err();
    let cause = "web#2 holds at an `.await`";
    assert!(failure.message.contains(cause), "{failure}");
}

#[test]
fn report_counts_the_operations_of_one_execution() {
    let verdict = Model::lenient().explore(pair::<Section>(async |_, section, _| section.run()));
    assert_warns(verdict, "operations of `steps`: up to 6 in one execution");
}

#[test]
fn report_explains_that_no_task_used_steps() {
    let verdict = Model::lenient().explore(|world| {
        Section::default().run();
        pair::<()>(async |_, _, _| {})(world);
    });
    assert_warns(verdict, "none; an import under `cfg(test)` has no effect");
}

#[test]
fn report_names_the_hidden_locks_even_if_tasks_use_steps() {
    let verdict = Model::lenient().explore(pair::<Section>(async |_, section, _| section.run()));
    assert_warns(verdict, "locks and atomics of `std` itself");
}

#[test]
fn panic_does_not_poison_the_mutex_of_another_task() {
    Model::lenient().check(pair::<Section>(async |_, section, index| match index {
        0 => section.run(),
        _ => drop(catch_unwind(|| {
            let _cleanup = LockOnDrop(&section.mutex);
            panic!("caught");
        })),
    }));
}

#[test]
fn failure_under_a_guard_does_not_abort_in_another_task() {
    let scenario = pair::<Section>(async |_, section, index| {
        if index == 0 {
            let _guard = section.mutex.lock();
            return assert_eq!(section.inside.load(SeqCst), 0, "seen");
        }
        let _cleanup = LockOnDrop(&section.mutex);
        section.inside.store(1, SeqCst);
        drop(LockOnDrop(&section.mutex));
    });
    assert_fails("seen", scenario);
}

/// Locks the second mutex, and then the first one during a panic.
fn lock_both_in_a_panic(mutexes: &[Mutex<()>; 2]) {
    let _second = mutexes[1].lock();
    let _ = catch_unwind(|| {
        let _cleanup = LockOnDrop(&mutexes[0]);
        std::panic::resume_unwind(Box::new("caught"));
    });
}

#[test]
fn deadlock_with_an_unwinding_task_is_found() {
    for is_spawned in [false, true] {
        let scenario = pair(async move |_, mutexes, index| match index {
            0 => lock_both(&mutexes, 0),
            _ if is_spawned => drop(tokio::spawn(async move { lock_both_in_a_panic(&mutexes) })),
            _ => lock_both_in_a_panic(&mutexes),
        });
        assert_fails("deadlock", scenario);
    }
}

/// Asserts that the scenario deadlocks, and that its thread then refuses a correct model.
fn assert_never_unwinds(scenario: impl Fn(&World) + Send + 'static) {
    let correct = pair::<()>(async |_, _, _| {});
    let explore = move || {
        [
            Model::lenient().explore(scenario),
            Model::lenient().explore(correct),
        ]
    };
    let verdicts = std::thread::spawn(explore).join().unwrap();

    let [first, second] = verdicts.map(Result::unwrap_err);
    assert!(first.message.starts_with("deadlock: web"), "{first}");
    assert!(second.message.contains("another thread"), "{second}");
}

#[test]
fn unwinding_task_that_waits_for_itself_does_not_abort() {
    assert_never_unwinds(pair::<Mutex<()>>(async |_, mutex, _| {
        let _guard = mutex.lock();
        let _cleanup = LockOnDrop(&mutex);
        panic!("failed");
    }));
}

#[test]
fn unwinding_tasks_that_wait_for_each_other_do_not_abort() {
    assert_never_unwinds(pair::<[Mutex<()>; 2]>(async |_, mutexes, index| {
        let _first = mutexes[index].lock();
        let _cleanup = LockOnDrop(&mutexes[1 - index]);
        let _second = mutexes[1 - index].lock();
    }));
}

#[test]
fn waker_waits_for_a_preempted_holder() {
    struct LockingWaker(Arc<Section>, Waker);

    impl Wake for LockingWaker {
        fn wake(self: Arc<Self>) {
            self.0.run();
            self.1.wake_by_ref();
        }
    }

    Model::lenient().check(pair::<Section>(async |node, section, index| {
        if index == 0 {
            return section.run();
        }

        // The waker runs while the server's answer is delivered.
        let mut request = pin!(async { drop(node.rw_lock("x").write().await) });
        let poll = |cx: &mut Context<'_>| {
            let waker = Arc::new(LockingWaker(Arc::clone(&section), cx.waker().clone()));
            request
                .as_mut()
                .poll(&mut Context::from_waker(&waker.into()))
        };
        poll_fn(poll).await;
    }));
}

fn poison_and_recover() {
    let mutex = Mutex::new(7);
    let _ = catch_unwind(|| {
        let _guard = mutex.lock();
        panic!("caught");
    });
    assert!(mutex.is_poisoned());
    assert!(matches!(mutex.try_lock(), Err(TryLockError::Poisoned(_))));
    assert_eq!(*mutex.lock().unwrap_err().into_inner(), 7);

    mutex.clear_poison();
    assert_eq!(mutex.into_inner().unwrap(), 7);
}

#[test]
fn panic_poisons_within_and_outside_a_model() {
    poison_and_recover();
    Model::lenient()
        .preemptions(0)
        .check(pair::<()>(async |_, _, _| poison_and_recover()));
}

#[test]
fn mutex_excludes_threads_outside_a_model() {
    let section = Section::default();
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| (0..1_000).for_each(|_| section.run()));
        }
    });
}
