//! Ordinary tokio code in a model.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rm_loom::app::{Model, World};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep, timeout};

use super::model_basics::assert_fails;
use super::tickers::Verdict as _;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn select_on_a_lost_guard_passes() {
    Model::lenient()
        .lease_loss()
        .time_limit(SECOND)
        .check(|world| {
            for name in ["web-1", "web-2"] {
                world.node(name).spawn(async |node| {
                    let job = node.rw_lock("job").write_owned().await?;
                    tokio::select! {
                        row = node.rw_lock("row").write_owned() => drop(row?),
                        why = job.lost() => return Err(why.into()),
                    }
                    Ok(())
                });
            }
        });
}

fn lock_in_hash_order(world: &World) {
    world.node("web").spawn(async |node| {
        for name in HashSet::from(["a", "b", "c"]) {
            drop(node.rw_lock(name).write().await?);
        }
        Ok(())
    });
}

#[test]
fn order_of_a_hash_set_makes_the_search_sampled() {
    let report = Model::lenient()
        .time_limit(SECOND / 4)
        .verdict(lock_in_hash_order);
    let report = report.unwrap().to_string();
    assert!(
        report.contains("sampled") && report.contains("random"),
        "{report}"
    );
}

#[test]
fn random_code_fails_a_search_that_must_be_exhaustive() {
    let failure = Model::lenient().exhaustive().verdict(lock_in_hash_order);
    assert!(failure.unwrap_err().message.contains("biased;"));
}

#[test]
fn bug_in_either_branch_of_a_select_is_found() {
    assert_fails("second", |world| {
        world.node("web").spawn(async |_| {
            tokio::select! {
                () = async {} => Ok(()),
                () = async {} => panic!("second"),
            }
        });
    });
}

fn use_channels_and_timers(world: &World) {
    let ((tx, mut rx), done) = (mpsc::channel(1), Arc::new(Notify::new()));
    let (notified, start) = (Arc::clone(&done), Instant::now());
    world.node("producer").spawn(async move |_| {
        for item in 0..2 {
            sleep(3_600 * SECOND).await;
            tokio::task::yield_now().await;
            tx.send(item).await?;
        }
        notified.notified().await;
        Ok(())
    });
    world.node("consumer").spawn(async move |_| {
        assert_eq!((rx.recv().await, rx.recv().await), (Some(0), Some(1)));
        assert!(start.elapsed() >= 7_200 * SECOND);
        assert!(timeout(SECOND, rx.recv()).await.is_err());
        done.notify_one();
        Ok(())
    });
}

#[test]
fn channels_and_timers_work() {
    Model::lenient().exhaustive().check(use_channels_and_timers);
}

#[tokio::test]
async fn model_runs_within_an_async_test() {
    Model::lenient()
        .time_limit(SECOND)
        .check(use_channels_and_timers);
}

#[test]
fn timers_of_tokio_and_of_requests_share_one_order() {
    Model::lenient().exhaustive().check(|world| {
        world.node("web").spawn(async |node| {
            let lock = node.rw_lock("x");
            let _holder = lock.write().await?;
            assert!(
                timeout(SECOND, lock.write().timeout(3 * SECOND))
                    .await
                    .is_err()
            );
            assert!(
                timeout(3 * SECOND, lock.write().timeout(SECOND))
                    .await
                    .is_ok()
            );
            Ok(())
        });
    });
}

#[test]
fn task_that_spins_lets_a_sleeping_task_continue() {
    Model::lenient().time_limit(SECOND / 2).check(|world| {
        let flag = world.shared("flag", false);
        let seen = flag.clone();
        world.node("a").spawn(async move |_| {
            while !seen.get() {}
            Ok(())
        });
        world.node("b").spawn(async move |_| {
            sleep(SECOND).await;
            flag.set(true);
            Ok(())
        });
    });
}

#[test]
fn guard_can_be_checked_and_dropped_under_a_mutex_of_the_node() {
    Model::lenient().exhaustive().check(|world| {
        let slot = Arc::new(Mutex::new(Vec::new()));
        for slot in [Arc::clone(&slot), slot] {
            world.node("web").spawn(async move |node| {
                let guard = node.rw_lock("x").read_owned().await?;
                let mut slot = slot.lock().unwrap();
                slot.push(guard);
                slot.retain(|guard| !guard.is_valid());
                Ok(())
            });
        }
    });
}

#[test]
fn background_task_and_spawned_task_run() {
    Model::lenient().time_limit(SECOND).check(|world| {
        let (ticks, node) = (world.shared("ticks", 0), world.node("web"));
        let (counted, awaited) = (ticks.clone(), ticks.clone());
        node.spawn_background(async move |_| {
            loop {
                counted.update(|ticks| *ticks += 1);
                sleep(SECOND).await;
            }
        });
        node.spawn(async move |node| {
            node.spawn(async move |_| {
                while awaited.get() < 2 {
                    sleep(SECOND).await;
                }
                Ok(())
            });
            Ok(())
        });
        world.finally(move || assert!(ticks.get() >= 2));
    });
}

#[test]
fn panic_in_the_drop_of_a_background_task_is_reported() {
    struct Bomb;

    impl Drop for Bomb {
        fn drop(&mut self) {
            panic!("dropped");
        }
    }

    assert_fails("dropped", |world| {
        world.node("web").spawn_background(async |_| {
            let _bomb = Bomb;
            std::future::pending().await
        });
        world.node("web").spawn(async |_| Ok(()));
    });
}

mod stress {
    use super::*;

    #[test]
    fn loop_on_a_closed_channel_is_reported() {
        assert_fails("still running", |world| {
            world.node("web").spawn(async |_| {
                let (_, mut rx) = mpsc::channel::<()>(1);
                loop {
                    rx.recv().await;
                }
            });
        });
    }
}
