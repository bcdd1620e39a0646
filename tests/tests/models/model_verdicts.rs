//! Models that must not pass, must not fail, or must qualify their pass.

use std::sync::Arc;
use std::time::Duration;

use rm_loom::app::{Failure, Model, Report, Shared, World};
use tokio::time::{sleep, timeout};

use super::tickers::Verdict as _;

const SECOND: Duration = Duration::from_secs(1);

/// Runs the basic pattern of the manual in `tasks` tasks, on a store that ignores fencing tokens.
fn unfenced(tasks: usize) -> impl Fn(&World) + Copy {
    move |world| {
        let count = world.shared("count", 0);
        for task in 0..tasks {
            let count = count.clone();
            world
                .node(&format!("web-{}", task % 3))
                .spawn(async move |node| {
                    let guard = node
                        .rw_lock("count")
                        .write_owned()
                        .timeout(5 * SECOND)
                        .await?;
                    let work = async {
                        let old = count.read_async(|count| *count).await;
                        count
                            .update_async(|count| {
                                assert!(std::mem::replace(count, old + 1) == old, "lost")
                            })
                            .await;
                    };
                    tokio::select! {
                        () = work => Ok(()),
                        why = guard.lost() => Err(why.into()),
                    }
                });
        }
    }
}

#[test]
fn unfenced_write_is_found_and_replayed_with_the_default_budget() {
    for tasks in [2, 8] {
        let failure = Model::strict().verdict(unfenced(tasks)).unwrap_err();
        assert!(failure.message.contains("lost"), "{failure}");
        let replay = Model::strict().replay(failure.replay.as_deref().expect("a schedule"));
        assert_eq!(
            replay.explore(unfenced(tasks)).unwrap_err().message,
            failure.message
        );
    }
}

/// Writes `true` with a timeout, and undoes the write after a timeout.
fn undo_after_timeout(
    save: impl AsyncFn(&Shared<bool>, bool) + Copy + 'static,
) -> Result<Report, Failure> {
    Model::lenient().verdict(move |world| {
        let (flag, is_saved) = (world.shared("flag", false), world.shared("is_saved", true));
        let (store, answer) = (flag.clone(), is_saved.clone());
        world.node("web").spawn(async move |_| {
            if timeout(SECOND, save(&store, true)).await.is_err() {
                sleep(SECOND).await;
                save(&store, false).await;
                answer.set(false);
            }
            Ok(())
        });
        world.finally(move || assert_eq!(flag.get(), is_saved.get()));
    })
}

#[test]
fn dropped_request_can_overtake_a_later_one() {
    let failure =
        undo_after_timeout(async |store, new| store.send_update(move |flag| *flag = new).await);
    assert!(failure.unwrap_err().trace.contains("in flight"));
}

#[test]
fn dropped_request_that_borrows_qualifies_the_pass() {
    let report =
        undo_after_timeout(async |store, new| store.update_async(|flag| *flag = new).await);
    let report = report.unwrap();
    assert!(!report.is_exhaustive() && report.to_string().contains("use `send_update`"));
}

#[test]
fn write_of_a_canceled_or_crashed_task_can_arrive_late() {
    for model in [Model::lenient().cancellation(), Model::lenient().crashes()] {
        let failure = model.verdict(|world| {
            let highest = world.shared("highest", 0);
            for (name, highest) in [("a", highest.clone()), ("b", highest)] {
                world.node(name).spawn(async move |node| {
                    let guard = node.rw_lock("x").write_owned().await?;
                    let token = guard.fence();
                    highest
                        .send_update(move |old| {
                            assert!(std::mem::replace(old, token) < token, "late")
                        })
                        .await;
                    Ok(())
                });
            }
        });
        assert!(failure.unwrap_err().message.contains("late"));
    }
}

fn lock_in_opposite_orders(world: &World, is_background: bool) {
    for (name, locks) in [("a", ["x", "y"]), ("b", ["y", "x"])] {
        let task = async move |node: rm_loom::app::Node| {
            let _first = node.rw_lock(locks[0]).write_owned().await?;
            let _second = node.rw_lock(locks[1]).write_owned().await?;
            Ok(())
        };
        match is_background {
            true => world.node(name).spawn_background(task),
            false => world.node(name).spawn(task),
        }
    }
}

#[test]
fn deadlock_of_background_tasks_fails() {
    let failure = Model::lenient().verdict(|world| {
        lock_in_opposite_orders(world, true);
        world.node("web").spawn(async |_| Ok(()));
    });
    assert!(
        failure
            .unwrap_err()
            .message
            .starts_with("deadlock: a waits for `y`")
    );
}

#[test]
fn heartbeat_does_not_hide_a_deadlock() {
    let failure = Model::lenient().verdict(|world| {
        lock_in_opposite_orders(world, false);
        let beats = world.shared("beats", 0);
        world.node("a").spawn_background(async move |_| {
            loop {
                sleep(SECOND).await;
                beats.update_async(|beats| *beats += 1).await;
            }
        });
    });
    let Failure { message, trace, .. } = failure.unwrap_err();
    assert_eq!(message, "deadlock: a waits for `y`, and b waits for `x`");
    assert!(
        trace.contains("requests `x`") && trace.contains("similar steps"),
        "{trace}"
    );
}

#[test]
fn timeout_that_ends_a_cycle_through_a_mutex_fails() {
    let failure = Model::lenient().forbid_wait_cycles().verdict(|world| {
        let (node, mutex) = (world.node("web"), Arc::new(tokio::sync::Mutex::new(())));
        let other = Arc::clone(&mutex);
        node.spawn(async move |node| {
            let _connection = mutex.lock().await;
            Ok(node
                .rw_lock("row")
                .write_owned()
                .timeout(SECOND)
                .await
                .map(drop)?)
        });
        node.spawn(async move |node| {
            let _guard = node.rw_lock("row").write_owned().await?;
            drop(other.lock().await);
            Ok(())
        });
    });
    assert!(failure.unwrap_err().message.contains("such as a mutex"));
}

#[test]
fn guard_that_moves_to_a_worker_is_no_cycle() {
    Model::strict().check(|world| {
        world.node("web").spawn(async |node| {
            for _ in 0..2 {
                let guard = node.rw_lock("job").write_owned().timeout(SECOND).await?;
                node.spawn(async move |_| {
                    sleep(SECOND / 2).await;
                    sleep(SECOND / 4).await;
                    drop(guard);
                    Ok(())
                });
            }
            Ok(())
        });
    });
}

#[test]
fn success_after_a_fault_does_not_excuse_a_task() {
    let failure = Model::strict().verdict(|world| {
        world
            .node("cron")
            .spawn(async |node| match node.rw_lock("x").try_write().await {
                Ok(_) => Err("the job is broken".into()),
                Err(_) => Ok(()),
            });
    });
    assert!(failure.unwrap_err().message.contains("the job is broken"));
}

#[test]
fn only_a_crash_skips_a_destructor() {
    struct Clear(Shared<bool>);

    impl Drop for Clear {
        fn drop(&mut self) {
            self.0.set(false);
        }
    }

    let scenario = |world: &World| {
        let is_busy = world.shared("is_busy", false);
        let row = is_busy.clone();
        world.node("web").spawn(async move |_| {
            let clear = Clear(row);
            clear.0.update_async(|is_busy| *is_busy = true).await;
            sleep(SECOND).await;
            Ok(())
        });
        world.finally(move || assert!(!is_busy.get()));
    };
    Model::strict().check(scenario);
    assert!(
        Model::lenient()
            .crashes()
            .verdict(scenario)
            .unwrap_err()
            .trace
            .contains("web crashes")
    );
}

#[test]
fn pass_without_shared_data_carries_a_warning() {
    let report = Model::lenient().verdict(|world| world.node("web").spawn(async |_| Ok(())));
    let report = report.unwrap();
    assert!(!report.is_exhaustive() && report.to_string().contains("no task used `Shared`"));
    assert!(!report.to_string().contains("exhaustive"), "{report}");
}

#[test]
fn background_task_that_waits_for_its_own_lock_fails() {
    let failure = Model::strict().verdict(|world| {
        world.node("worker").spawn_background(async |node| {
            let lock = node.rw_lock("x");
            let _reader = lock.read().await?;
            Ok(lock.write().await.map(drop)?)
        });
        world.node("web").spawn(async |node| {
            node.sleep(SECOND).await;
            Ok(())
        });
    });
    assert!(
        failure
            .unwrap_err()
            .message
            .contains("which it holds itself")
    );
}

#[test]
fn background_task_that_passed_its_guard_on_is_no_deadlock() {
    Model::lenient().forbid_wait_cycles().check(|world| {
        world.node("web").spawn(async |_| Ok(()));
        world.node("worker").spawn_background(async |node| {
            let lock = node.rw_lock("x");
            let guard = lock.write_owned().await?;
            node.spawn_background(async move |_| {
                let _guard = guard;
                std::future::pending().await
            });
            Ok(lock.write().await.map(drop)?)
        });
    });
}

#[test]
fn pass_with_a_retry_loop_warns_about_the_clocks_of_std() {
    let report = Model::lenient().preemptions(0).verdict(|world| {
        for name in ["a", "b"] {
            world.node(name).spawn(async |node| {
                loop {
                    let guard = node.rw_lock("x").try_write_owned().await;
                    sleep(SECOND).await;
                    if guard.is_ok() {
                        return Ok(());
                    }
                }
            });
        }
    });
    assert!(
        report
            .unwrap()
            .to_string()
            .contains("a task retried a lock")
    );
}

#[test]
fn rare_hidden_choice_is_not_called_exhaustive() {
    let executions = std::cell::Cell::new(0);
    let report = Model::lenient().verdict(move |world| {
        executions.update(|count| count + 1);
        let (row, is_rare) = (world.shared("row", 0), executions.get() % 199 == 0);
        world.node("web").spawn(async move |_| {
            (0..=u8::from(is_rare)).for_each(|_| row.set(1));
            Ok(())
        });
    });
    assert!(report.unwrap().to_string().contains("random choices, as"));
}
