//! Tests of `rm_core::testing::trial`, the fault-injection harness for code that uses locks. They
//! check that it finds known bugs and accepts correct code.

#[path = "../../examples/critical_section.rs"]
mod critical_section;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use rm_core::testing::trial::{Failure, Fault, Node, Passed, Stage, Trial};
use rm_rwlock::fencing::HighWaterMark;
use rm_rwlock::{AcquireError, LostReason, RwLock, RwLockType};

/// A stored number, its fencing high-water mark, and the number of acknowledged additions.
#[derive(Default)]
struct Store {
    number: Cell<u32>,
    mark: Cell<HighWaterMark>,
    confirmed: Cell<u32>,
}

/// The precautions that the code under test takes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Care {
    /// Takes no lock.
    None,
    /// Takes the lock and writes.
    Lock,
    /// Takes the lock, and checks the guard just before writing.
    Inspect,
    /// Passes the fencing token with the write, so the store rejects the write once a later holder
    /// has written.
    FenceOfWrite,
    /// Raises the store's high-water mark before reading, and passes the token again with the
    /// write.
    Fence,
}

impl Store {
    /// Returns `true` and raises the high-water mark if the store accepts `token`.
    fn admits(&self, token: u64) -> bool {
        let raised = self.mark.get().admit_write(token);
        raised.is_ok_and(|mark| {
            self.mark.set(mark);
            true
        })
    }
}

async fn add_one(node: &Node, lock: &RwLock, store: &Store, care: Care) {
    let writer = match care {
        Care::None => None,
        Care::Lock | Care::Inspect | Care::FenceOfWrite | Care::Fence => match lock.write().await {
            Ok(writer) => Some(writer),
            Err(_) => return,
        },
    };
    let token = writer.as_ref().map_or(0, |writer| writer.fence());
    node.step().await;
    if care == Care::Fence && !store.admits(token) {
        return;
    }
    let number = store.number.get();
    node.step().await;
    if care == Care::Inspect && writer.is_some_and(|writer| !writer.is_valid()) {
        return;
    }
    node.step().await; // the write is in flight
    if matches!(care, Care::Fence | Care::FenceOfWrite) && !store.admits(token) {
        return;
    }
    store.number.set(number + 1);
    store.confirmed.set(store.confirmed.get() + 1);
}

/// Returns a scenario in which two nodes each increment the stored number, taking the given
/// precautions.
fn additions(care: Care) -> impl Fn(&Stage) {
    move |stage| {
        let store = Rc::new(Store::default());
        for name in ["web-1", "web-2"] {
            let (node, store) = (stage.node(name), Rc::clone(&store));
            let lock = RwLock::new(node.domain(), "volumes/42");
            let place = node.clone();
            node.spawn(async move { add_one(&place, &lock, &store, care).await });
        }
        stage.finally(move || {
            assert!(
                store.number.get() >= store.confirmed.get(),
                "an update was lost"
            );
        });
    }
}

fn trial() -> Trial {
    Trial::new(RwLockType::default())
}

fn failure(result: Result<Passed, Failure>) -> Failure {
    result.expect_err("the code is wrong")
}

#[test]
fn fenced_section_survives_every_loss() -> Result<(), Failure> {
    let passed = trial().run(additions(Care::Fence))?;
    println!("{passed}");
    assert!(passed.losses > 100, "{passed}");
    Ok(())
}

#[test]
fn a_section_without_a_lock_fails_without_a_fault() {
    let failure = failure(trial().run(additions(Care::None)));
    assert!(failure.what.contains("an update was lost"), "{failure}");
    assert_eq!(failure.fault, "without a fault");
}

#[test]
fn unfenced_section_passes_without_faults_and_fails_after_a_pause() {
    let calm = trial().faults([]).run(additions(Care::Lock));
    assert!(calm.is_ok(), "{calm:?}");
    let failure = failure(trial().run(additions(Care::Lock)));
    assert!(failure.what.contains("an update was lost"), "{failure}");
    assert!(failure.fault.contains("is paused"), "{failure}");
}

#[test]
fn checking_the_guard_before_a_slow_write_is_not_enough() {
    let failure = failure(trial().faults([Fault::Pause]).run(additions(Care::Inspect)));
    assert!(failure.what.contains("an update was lost"), "{failure}");
}

#[test]
fn fencing_only_the_write_is_not_enough_after_a_read() {
    let failure = failure(trial().run(additions(Care::FenceOfWrite)));
    assert!(failure.what.contains("an update was lost"), "{failure}");
}

#[test]
fn opposite_lock_orders_deadlock() {
    let failure = failure(trial().faults([]).run(|stage| {
        for (name, [first, second]) in [("one", ["a", "b"]), ("other", ["b", "a"])] {
            let node = stage.node(name);
            let locks = [first, second].map(|name| RwLock::new(node.domain(), name));
            let place = node.clone();
            node.spawn(async move {
                let first = locks[0].write().await;
                place.step().await;
                let second = locks[1].write().await;
                drop((first, second));
            });
        }
    }));
    assert!(failure.what.contains("blocked forever"), "{failure}");
    assert!(failure.what.contains("task 1 of one"), "{failure}");
}

#[test]
fn failure_has_a_trace_and_is_deterministic() {
    let once = || failure(trial().run(additions(Care::Lock)));
    let failure = once();
    assert_eq!(failure, once());
    assert!(
        failure.trace.contains("web-1 continues with task 1"),
        "{failure}"
    );
    assert!(failure.trace.contains("wakes up"), "{failure}");
    let command = format!("RM_SEED={} cargo test", failure.seed);
    assert!(failure.replay.starts_with(&command), "{failure}");
}

#[test]
fn partitioned_node_learns_of_its_loss_and_can_retry() -> Result<(), Failure> {
    let losses = Rc::new(Cell::new(0));
    let seen = Rc::clone(&losses);
    trial().faults([Fault::Loss]).run(move |stage| {
        let node = stage.node("web-1");
        let lock = RwLock::new(node.domain(), "volumes/42");
        let (place, seen) = (node.clone(), Rc::clone(&seen));
        node.spawn(async move {
            loop {
                let writer = match lock.write().await {
                    Ok(writer) => writer,
                    Err(AcquireError::SessionLost(_)) => continue,
                    Err(other) => panic!("{other}"),
                };
                place.step().await;
                place.step().await;
                let Err(why) = writer.release().await else {
                    return;
                };
                assert_eq!(why, LostReason::LeaseExpired);
                seen.set(seen.get() + 1);
            }
        });
    })?;
    assert!(losses.get() > 0);
    Ok(())
}

/// A value that counts how often it is dropped.
struct Witness(Rc<Cell<u32>>);

impl Drop for Witness {
    fn drop(&mut self) {
        self.0.set(self.0.get() + 1);
    }
}

#[test]
fn destructors_do_not_run_on_a_crashed_node() {
    let failure = failure(trial().faults([Fault::Crash]).run(|stage| {
        let node = stage.node("web-1");
        let cleaned = Rc::new(Cell::new(0));
        let (place, witness) = (node.clone(), Witness(Rc::clone(&cleaned)));
        node.spawn(async move {
            place.step().await;
            drop(witness);
        });
        stage.finally(move || assert_eq!(cleaned.get(), 1, "the destructor did not run"));
    }));
    assert!(
        failure.what.contains("the destructor did not run"),
        "{failure}"
    );
    assert!(failure.fault.contains("dies"), "{failure}");
}

#[test]
fn lock_of_a_crashed_node_passes_to_the_waiter() -> Result<(), Failure> {
    trial().faults([Fault::Crash]).run(|stage| {
        let done = Rc::new(Cell::new(0));
        for name in ["web-1", "web-2"] {
            let (node, done) = (stage.node(name), Rc::clone(&done));
            let lock = RwLock::new(node.domain(), "volumes/42");
            let place = node.clone();
            node.spawn(async move {
                let writer = lock.write().await.expect("the server keeps running");
                place.step().await;
                drop(writer);
                done.set(done.get() + 1);
            });
        }
        stage.finally(move || assert!(done.get() >= 1, "one node survives"));
    })?;
    Ok(())
}

#[test]
fn simulated_time_passes_while_tasks_sleep_and_requests_wait() -> Result<(), Failure> {
    trial().faults([]).run(|stage| {
        let [holder, other] = ["one", "other"].map(|name| stage.node(name));
        let lock = RwLock::new(holder.domain(), "x");
        let place = holder.clone();
        holder.spawn(async move {
            let writer = lock.write().await.expect("the server keeps running");
            place.sleep(Duration::from_secs(60)).await;
            assert!(writer.is_valid(), "the lease is renewed meanwhile");
        });
        let lock = RwLock::new(other.domain(), "x");
        let place = other.clone();
        other.spawn(async move {
            let outcome = lock.write().timeout(Duration::from_secs(20)).await;
            if outcome.is_err() {
                assert_eq!(place.now().as_secs(), 20);
            }
        });
    })?;
    Ok(())
}

#[test]
fn tasks_that_never_end_are_an_error() {
    let failure = failure(trial().run(|stage| {
        let node = stage.node("web-1");
        let place = node.clone();
        node.spawn(async move {
            loop {
                place.sleep(Duration::from_secs(1)).await;
            }
        });
    }));
    assert!(failure.what.contains("still running after"), "{failure}");
}

#[test]
fn scenario_with_too_many_fault_points_is_an_error() {
    let long = |stage: &Stage| {
        let node = stage.node("web-1");
        let place = node.clone();
        node.spawn(async move {
            for _ in 0..2_000 {
                place.step().await;
            }
        });
    };
    assert!(trial().faults([]).run(long).is_ok());
    let failure = failure(trial().run(long));
    assert!(failure.what.contains("make it shorter"), "{failure}");
}

#[test]
fn example_shows_a_correct_and_an_incorrect_version() {
    critical_section::main().expect("it shows both");
}

#[test]
fn deadlock_between_lock_transactions_is_resolved() -> Result<(), Failure> {
    let trial = Trial::new(RwLockType::default()).faults([]);
    trial
        .run(|stage| {
            for (from, to) in [("a", "b"), ("b", "a")] {
                let node = stage.node(from);
                let [from, to] = [from, to].map(|name| RwLock::new(node.domain(), name));
                node.clone().spawn(async move {
                    let transaction = node.domain().lock_transaction();
                    let _first = from.write().transaction(&transaction).await;
                    node.sleep(Duration::from_millis(1)).await;
                    let _second = to.write().transaction(&transaction).await;
                });
            }
        })
        .map(drop)
}
