//! Preemptions after a release and at tokio's types.

use std::cell::RefCell;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use rm_loom::app::{Failure, Model, Node, Report, World};
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;

use super::tickers::Verdict as _;

/// Runs `handler` in the tasks 0 and 1 of one node, which share a `T`.
pub(crate) fn pair<T: Default + 'static>(
    handler: impl AsyncFn(Node, Arc<T>, usize) + Copy + 'static,
) -> impl Fn(&World) + Copy {
    move |world| {
        let state = Arc::<T>::default();
        for index in 0..2 {
            let state = Arc::clone(&state);
            world.node("web").spawn(async move |node| {
                handler(node, state, index).await;
                Ok(())
            });
        }
    }
}

fn model() -> Model {
    Model::lenient().faults(0).preemptions(1)
}

#[track_caller]
pub(crate) fn assert_warns(verdict: Result<Report, Failure>, warning: &str) {
    let report = verdict.unwrap().to_string();
    assert!(report.contains(warning), "{report}");
}

#[track_caller]
fn assert_replays(expected: &str, scenario: impl Fn(&World) + Copy + 'static) {
    let model = Model::lenient().faults(0);
    let failure = model.verdict(scenario).unwrap_err();
    assert!(failure.message.contains(expected), "{failure}");
    assert!(failure.trace.contains("is preempted"), "{failure}");

    let replay = model.replay(failure.replay.as_deref().unwrap());
    assert_eq!(replay.explore(scenario), Err(failure));
}

async fn check_and_sell(sold: &Mutex<u8>) {
    if *sold.lock().await == 0 {
        let mut sold = sold.lock().await;
        *sold += 1;
        assert_eq!(*sold, 1, "oversold");
    }
}

#[test]
fn cache_update_after_a_release_is_found() {
    let scenario = pair::<Mutex<u64>>(async |node, cache, _| {
        let token = node.rw_lock("row").write().await.unwrap().fence();
        let cached = std::mem::replace(&mut *cache.lock().await, token);
        assert!(cached < token, "stale");
    });
    assert_replays("stale", scenario);
}

#[test]
fn check_and_act_under_separate_locks_is_found() {
    assert_replays(
        "oversold",
        pair(async |_, sold, _| check_and_sell(&sold).await),
    );
}

#[test]
fn check_and_act_in_spawned_tasks_is_found() {
    let scenario = pair(async |node, sold, _| {
        tokio::spawn(async move {
            let _catalog = node.rw_lock("catalog").read_owned().await;
            check_and_sell(&sold).await;
        });
    });
    assert_replays("oversold", scenario);
}

#[test]
fn opposite_orders_of_two_mutexes_are_a_deadlock() {
    let scenario = pair::<[Mutex<()>; 2]>(async |_, mutexes, index| {
        let _first = mutexes[index].lock().await;
        let _second = mutexes[1 - index].lock().await;
    });
    let failure = model().explore(scenario).unwrap_err();
    assert!(failure.message.starts_with("deadlock"), "{failure}");
}

#[test]
fn correct_use_of_a_mutex_is_exhaustive() {
    let report = model().explore(|world| {
        let row = world.shared("row", 0);
        let mutex = Rc::new(Mutex::new(row.clone()));
        for mutex in [Rc::clone(&mutex), mutex] {
            world.node("web").spawn(async move |_| {
                let row = mutex.lock().await;
                row.set(row.get() + 1);
                Ok(())
            });
        }
        world.finally(move || assert_eq!(row.get(), 2));
    });
    assert!(report.unwrap().is_exhaustive());
}

#[test]
fn forced_yield_does_not_fail_a_single_poll() {
    let verdict = model().explore(pair::<()>(async |_, _, _| {
        let mutex = Mutex::new(());
        let outcome = pin!(mutex.lock()).poll(&mut Context::from_waker(Waker::noop()));
        let is_ready = outcome.is_ready();
        drop(outcome);
        drop(mutex.lock().await);
        assert!(is_ready);
    }));
    assert_warns(verdict, "noticed the forced yield");
}

#[test]
fn forced_yield_does_not_select_a_later_branch() {
    model().check(pair::<()>(async |_, _, _| {
        let mutex = Mutex::new(());
        tokio::select! {
            biased;
            () = async { for _ in 0..2 { drop(mutex.lock().await) } } => {}
            () = async {} => panic!("the mutex is busy"),
        }
    }));
}

#[test]
fn forced_yield_does_not_cancel_a_branch() {
    model().check(pair::<watch::Sender<()>>(async |_, stop, index| {
        if index == 1 {
            return stop.send_replace(());
        }

        let mut stopped = stop.subscribe();
        let count = Mutex::new(0);
        tokio::select! {
            _ = stopped.changed() => {}
            () = async { for _ in 0..8 { *count.lock().await += 1 } } => {}
        }
        assert_eq!(count.into_inner() % 8, 0);
    }));
}

#[test]
fn forced_yield_does_not_cause_a_timeout() {
    Model::lenient().check(pair::<()>(async |_, _, index| {
        let mutex = Mutex::new(());
        let work = async {
            for _ in 0..3 {
                drop(mutex.lock().await);
            }
        };
        timeout(Duration::from_secs(index as u64), work)
            .await
            .unwrap();
    }));
}

#[test]
fn release_under_a_mutex_of_std_qualifies_the_pass() {
    let verdict = model().explore(pair::<std::sync::Mutex<()>>(async |node, mutex, _| {
        let guard = node.rw_lock("x").write_owned().await;
        let _locked = mutex.lock().unwrap();
        drop(guard);
    }));
    assert_warns(verdict, "unlock any mutex");
}

#[test]
fn release_under_a_mutex_that_a_spawned_task_needs_qualifies_the_pass() {
    let verdict = model().explore(pair::<std::sync::Mutex<()>>(async |node, mutex, _| {
        let guard = node.rw_lock("x").write_owned().await;
        let other = Arc::clone(&mutex);
        tokio::spawn(async move { drop(other.lock()) });
        let _locked = mutex.lock().unwrap();
        drop(guard);
    }));
    assert_warns(verdict, "unlock any mutex");
}

#[test]
fn release_under_nested_mutexes_of_std_qualifies_the_pass() {
    type Mutexes = [std::sync::Mutex<()>; 2];
    let verdict = model().explore(pair::<Mutexes>(async |node, mutexes, _| {
        let [outer, inner] = &*mutexes;
        let guard = node.rw_lock("x").write_owned().await;
        drop((outer.lock(), inner.lock()));
        drop((guard, inner.lock()));
        drop(outer.lock());
    }));
    assert_warns(verdict, "unlock any mutex");
}

#[test]
fn release_during_a_borrow_qualifies_the_pass() {
    let verdict = model().explore(pair::<RefCell<()>>(async |node, cell, _| {
        let guard = node.rw_lock("x").write_owned().await;
        let _borrowed = cell.borrow_mut();
        drop(guard);
    }));
    assert_warns(verdict, "`RefCell`");
}

#[test]
fn mutex_at_the_end_of_a_spawned_task_qualifies_the_pass() {
    let verdict = model().explore(pair::<Mutex<()>>(async |node, mutex, _| {
        let task = tokio::spawn(async move {
            drop(node.rw_lock("x").write().await);
            drop(mutex.lock().await);
        });
        task.await.unwrap();
    }));
    assert_warns(verdict, "only some orders");
}

#[test]
fn release_in_a_spawned_task_qualifies_the_pass_and_names_the_task() {
    let verdict = model()
        .exhaustive()
        .explore(pair::<()>(async |node, _, index| {
            let work = async move { drop(node.rw_lock("x").write().await) };
            match index {
                0 => tokio::spawn(work).await.unwrap(),
                _ => work.await,
            }
        }));
    assert_warns(
        verdict.clone(),
        "warning: a task of `tokio::spawn` continued",
    );
    assert_warns(verdict, "after a release in web#3,");
}

#[test]
fn pass_names_the_types_that_it_cannot_see() {
    let verdict = model().explore(pair::<()>(async |_, _, _| {}));
    assert_warns(
        verdict.clone(),
        "atomics of `std` itself, of parking_lot and of dashmap; replace them with the types of \
         `rm_loom::app::steps`",
    );
    assert_warns(verdict, "synchronous calls of tokio's types");
}

#[tokio::test]
async fn async_test_qualifies_the_pass() {
    let verdict = model().explore(pair(async |_, sold, _| check_and_sell(&sold).await));
    assert_warns(verdict, "plain `#[test]`");
}

#[test]
fn end_of_the_local_budget_does_not_fail_an_exhaustive_search() {
    let model = model().preemptions(2).exhaustive();
    let verdict = model.explore(pair::<()>(async |_, _, _| {
        for _ in 0..20 {
            drop(Mutex::new(()).lock().await);
        }
    }));
    assert_warns(verdict, "budget for local steps ran out");
}
