//! Tests of what `rm_loom::app` explores and how it reports mistakes in a model.

use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;
use std::time::{Duration, Instant};

use rm_loom::app::sync::atomic::{AtomicU32, Ordering};
use rm_loom::app::sync::{Arc, Mutex};
use rm_loom::app::{Model, Report, TASKS_MAX, World};
use rm_net::{Guarded, RwLock};

use super::tickers::Verdict as _;

const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn assert_fails(expected: &str, scenario: impl Fn(&World) + 'static) {
    let failure = Model::lenient().verdict(scenario).expect_err(expected);
    assert!(failure.message.contains(expected), "{failure}");
    assert!(failure.trace.lines().count() < 70, "{failure}");
}

#[test]
fn deadline_ends_a_deadlock_on_one_node() {
    Model::lenient().check(|world| {
        for names in [["a", "b"], ["b", "a"]] {
            world.node("web").spawn(async move |node| {
                let [first, second] = names.map(|name| node.rw_lock(name));
                let _first = first.write().await?;
                let _second = second.write().deadline(Instant::now() + SECOND).await?;
                Ok(())
            });
        }
    });
}

#[test]
fn timeout_can_expire_while_the_holder_is_running() {
    assert_fails("Timeout", |world| {
        for name in ["a", "b"] {
            world.node(name).spawn(async |node| {
                drop(
                    node.rw_lock("x")
                        .write()
                        .timeout(SECOND)
                        .await
                        .expect("granted"),
                );
                Ok(())
            });
        }
    });
}

#[test]
fn race_on_a_loom_atomic_under_a_read_lock_is_found() {
    assert_fails("lost", |world| {
        let count = Rc::new(AtomicU32::new(0));
        for count in [Rc::clone(&count), Rc::clone(&count)] {
            world.node("web").spawn(async move |node| {
                let _reader = node.rw_lock("x").read_owned().await?;
                count.store(count.load(Ordering::SeqCst) + 1, Ordering::SeqCst);
                Ok(())
            });
        }
        world.finally(move || assert_eq!(count.load(Ordering::SeqCst), 2, "lost"));
    });
}

#[test]
fn process_local_lock_serializes_three_tasks() {
    Model::lenient().preemptions(1).check(|world| {
        let count = Guarded::new(RwLock::default(), 0);
        for count in vec![count.clone(); 3] {
            world.node("web").spawn(async move |_| {
                *count.write().await? += 1;
                Ok(())
            });
        }
        world.finally(move || assert_eq!(count.try_read_cached().as_deref(), Some(&3)));
    });
}

#[test]
fn polling_loop_that_sleeps_terminates() {
    Model::lenient().check(|world| {
        for name in ["a", "b"] {
            world.node(name).spawn(async |node| {
                while node.path_lock("x").try_write().await.is_err() {
                    node.sleep(SECOND).await;
                }
                Ok(())
            });
        }
    });
}

#[test]
fn task_that_never_succeeds_is_reported() {
    assert_fails("in every execution", |world| {
        world
            .node("web")
            .spawn(async |node| Ok(node.rw_lock("").read().await.map(drop)?));
    });
}

#[test]
fn blocking_call_is_reported() {
    assert_fails("await the request", |world| {
        world
            .node("web")
            .spawn(async |node| Ok(node.rw_lock("x").read().blocking().map(drop)?));
    });
}

#[test]
fn task_limit_is_reported() {
    assert_fails("at most 200 tasks", |world| {
        (0..=TASKS_MAX).for_each(|_| world.node("web").spawn(async |_| Ok(())));
    });
}

#[test]
fn missing_release_ordering_is_found_by_loom() {
    let failure = Model::lenient().verdict(|world| {
        let cells = Rc::new([AtomicU32::new(0), AtomicU32::new(0)]);
        let published = Rc::clone(&cells);
        world.node("web").spawn(async move |_| {
            published
                .iter()
                .for_each(|it| it.store(1, Ordering::Relaxed));
            Ok(())
        });
        world.node("web").spawn(async move |_| {
            let flag = cells[1].load(Ordering::Relaxed);
            assert!(cells[0].load(Ordering::Relaxed) >= flag, "stale");
            Ok(())
        });
    });
    assert!(failure.unwrap_err().message.contains("stale"));
}

/// Counts in a loom atomic in five tasks, one of which comes from `tokio::spawn`.
fn count_with_helpers(world: &World, add: fn(&AtomicU32)) {
    let count = std::sync::Arc::new(AtomicU32::new(0));
    let spawned = std::sync::Arc::clone(&count);
    let client = world.node("worker").client().clone();
    tokio::spawn(async move {
        tokio::time::sleep(SECOND).await;
        let _guard = client.rw_lock("x").write_owned().await;
        spawned.fetch_add(1, Ordering::SeqCst);
    });
    for count in vec![std::sync::Arc::clone(&count); 4] {
        world.node("web").spawn(async move |_| {
            add(&count);
            Ok(())
        });
    }
    world.finally(move || assert_eq!(count.load(Ordering::SeqCst), 5, "lost"));
}

#[test]
fn tasks_without_a_loom_thread_do_not_hide_a_race() {
    assert_fails("lost", |world| {
        count_with_helpers(world, |count| {
            count.store(count.load(Ordering::SeqCst) + 1, Ordering::SeqCst);
        });
    });
}

#[test]
fn tasks_without_a_loom_thread_run_before_the_final_check() {
    let add = |count: &AtomicU32| _ = count.fetch_add(1, Ordering::SeqCst);
    let model = Model::lenient().faults(0).preemptions(1);
    let report = model.explore(move |world| count_with_helpers(world, add));
    assert!(report.unwrap().to_string().contains("only in three tasks"));
}

fn count_under_a_lock(world: &World) {
    let count = Rc::new(AtomicU32::new(0));
    for (name, count) in [("a", Rc::clone(&count)), ("b", Rc::clone(&count))] {
        world.node(name).spawn(async move |node| {
            let _writer = node.rw_lock("x").write_owned().await?;
            count.store(count.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
            Ok(())
        });
    }
    world.finally(move || assert_eq!(count.load(Ordering::Relaxed), 2));
}

#[test]
fn lock_orders_a_loom_atomic_while_a_spawned_task_exists() {
    Model::lenient().faults(0).preemptions(1).check(|world| {
        count_under_a_lock(world);
        tokio::spawn(std::future::pending::<()>());
    });
}

#[test]
fn lock_orders_a_loom_atomic_between_slow_tasks() {
    // In this schedule, the tasks are slow from the first sleep on.
    Model::lenient()
        .preemptions(1)
        .replay("0e0")
        .check(|world| {
            for name in ["timer", "other"] {
                world.node(name).spawn_background(async |_| {
                    loop {
                        tokio::time::sleep(SECOND).await;
                    }
                });
            }
            count_under_a_lock(world);
        });
}

#[test]
fn spawned_task_keeps_its_loom_atomic_until_it_is_dropped() {
    struct Ticks(AtomicU32);

    impl Drop for Ticks {
        fn drop(&mut self) {
            self.0.store(0, Ordering::Relaxed);
        }
    }

    Model::lenient().faults(0).preemptions(1).check(|world| {
        for seconds in [2, 3] {
            world.node("web").spawn(async move |node| {
                node.sleep(seconds * SECOND).await;
                Ok(())
            });
        }
        tokio::spawn(async {
            let ticks = Ticks(AtomicU32::new(0));
            for tick in 1.. {
                ticks.0.store(tick, Ordering::Relaxed);
                tokio::time::sleep(SECOND).await;
                assert_eq!(ticks.0.load(Ordering::Relaxed), tick);
            }
        });
    });
}

/// Counts under a write lock in a loom atomic, and returns the report.
fn count_with_loom(tasks: u32, is_random: bool) -> Report {
    let report = Model::lenient()
        .time_limit(SECOND / 2)
        .verdict(move |world| {
            let count = Arc::new(AtomicU32::new(0));
            for count in vec![count.clone(); tasks as usize] {
                world.node("web").spawn(async move |node| {
                    let _writer = node.rw_lock("x").write_owned().await?;
                    if is_random && RandomState::new().hash_one(0).is_multiple_of(2) {
                        drop(node.rw_lock("y").read().await?);
                    }
                    count.store(count.load(Ordering::SeqCst) + 1, Ordering::SeqCst);
                    Ok(())
                });
            }
            world.finally(move || assert_eq!(count.load(Ordering::SeqCst), tasks));
        });
    report.unwrap()
}

#[test]
fn loom_types_in_eight_tasks_are_sampled() {
    assert!(!count_with_loom(8, false).is_exhaustive());
}

#[test]
fn loom_types_in_random_code_are_sampled() {
    assert!(count_with_loom(2, true).to_string().contains("random"));
}

fn hold_loom_mutex_during_a_step(world: &World, tasks: usize) {
    let (mutex, row) = (Arc::new(Mutex::new(())), world.shared("row", 0));
    for (mutex, row) in vec![(mutex, row.clone()); tasks] {
        world.node("web").spawn(async move |_| {
            let _locked = mutex.lock();
            row.set(row.get() + 1);
            Ok(())
        });
    }
    world.finally(move || assert_eq!(row.get(), tasks));
}

#[test]
fn loom_mutex_protects_shared_data() {
    let model = Model::lenient().exhaustive();
    model.check(|world| hold_loom_mutex_during_a_step(world, 2));
}

#[test]
fn contended_loom_mutex_in_four_tasks_names_its_replacement() {
    assert_fails("use `tokio::sync`", |world| {
        hold_loom_mutex_during_a_step(world, 4)
    });
}

mod stress {
    use super::*;

    #[test]
    fn endless_loop_is_reported() {
        assert_fails("still running", |world| {
            world.node("web").spawn(async |node| {
                loop {
                    drop(node.rw_lock("x").read().await?);
                }
            });
        });
    }
}
