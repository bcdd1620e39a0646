//! `select!`, `timeout` and `join!` around asynchronous accesses to shared data.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use rm_loom::app::{Model, Shared, World};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::model_basics::assert_fails;
use super::tickers::Verdict as _;

const SECOND: Duration = Duration::from_secs(1);

async fn add_twice(count: &Shared<u32>) {
    count.update_async(|count| *count += 1).await;
    count.update_async(|count| *count += 1).await;
}

/// Runs `task` on a count, which must not end up as `forbidden`.
fn counting(
    forbidden: u32,
    task: impl AsyncFn(&Shared<u32>) + Copy + 'static,
) -> impl Fn(&World) + 'static {
    move |world| {
        let count = world.shared("count", 0);
        let store = count.clone();
        world.node("web").spawn(async move |_| {
            task(&store).await;
            Ok(())
        });
        world.finally(move || assert!(count.get() != forbidden, "forbidden count"));
    }
}

#[test]
fn timeout_interrupts_a_sequence_of_accesses() {
    let task = async |count: &Shared<u32>| drop(timeout(SECOND, add_twice(count)).await);
    assert_fails("forbidden", counting(1, task));
}

#[test]
fn timeout_hides_an_applied_write() {
    let task = async |count: &Shared<u32>| {
        let add = || count.update_async(|count| *count += 1);
        if timeout(SECOND, add()).await.is_err() {
            add().await;
        }
    };
    assert_fails("forbidden", counting(2, task));
}

#[test]
fn timeout_does_not_expire_without_early_timers() {
    let task = async |count: &Shared<u32>| drop(timeout(SECOND, add_twice(count)).await);
    let model = Model::lenient().without_early_timers().exhaustive();
    model.check(counting(1, task));
}

#[test]
fn select_interrupts_a_sequence_of_accesses() {
    assert_fails("half finished", |world| {
        let (count, (stop, stopped)) = (world.shared("count", 0), oneshot::channel::<()>());
        let store = count.clone();
        world.node("web").spawn(async move |_| {
            tokio::select! {
                biased;
                _ = stopped => {}
                () = add_twice(&store) => {}
            }
            Ok(())
        });
        world.node("operator").spawn(async move |_| {
            drop(stop);
            Ok(())
        });
        world.finally(move || assert!(count.get() != 1, "half finished"));
    });
}

#[test]
fn join_interleaves_accesses() {
    let task = async |count: &Shared<u32>| {
        let increment = async || {
            let old = count.read_async(|count| *count).await;
            count.update_async(|count| *count = old + 1).await;
        };
        tokio::join!(increment(), increment());
    };
    assert_fails("forbidden", counting(1, task));
}

#[test]
fn either_branch_of_a_join_can_finish_first() {
    let task = async |count: &Shared<u32>| {
        tokio::join!(add_twice(count), count.update_async(|count| *count *= 10));
    };
    for result in [2, 11, 20] {
        assert_fails("forbidden", counting(result, task));
    }
}

#[test]
fn failed_update_is_applied_lost_or_late() {
    let seen = Rc::new(RefCell::new(BTreeSet::new()));
    let all = Rc::clone(&seen);
    Model::lenient().failed_requests().check(move |world| {
        let (row, seen) = (world.shared("row", false), Rc::clone(&seen));
        let at_error = Rc::new(Cell::new(None));
        let (store, observed) = (row.clone(), Rc::clone(&at_error));
        world.node("web").spawn(async move |_| {
            if store.try_send_update(|row| *row = true).await.is_err() {
                observed.set(Some(store.get()));
            }
            Ok(())
        });
        world.finally(move || _ = seen.borrow_mut().insert((at_error.get(), row.get())));
    });

    let (success, applied) = ((None, true), (Some(true), true));
    let (lost, late) = ((Some(false), false), (Some(false), true));
    assert_eq!(all.take(), BTreeSet::from([success, applied, lost, late]));
}

#[test]
fn retry_after_a_failed_update_is_found_only_with_failed_requests() {
    let task = async |count: &Shared<u32>| {
        while count.try_send_update(|count| *count += 1).await.is_err() {}
    };
    Model::lenient().check(counting(2, task));
    assert!(
        Model::lenient()
            .failed_requests()
            .verdict(counting(2, task))
            .is_err()
    );
}
