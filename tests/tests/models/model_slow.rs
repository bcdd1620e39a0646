//! Tasks and store requests that are slow while many timers fire.

use std::rc::Rc;
use std::time::Duration;

use rm_loom::app::sync::atomic::{AtomicBool, Ordering};
use rm_loom::app::{Model, Shared, World};
use tokio::time::{sleep, timeout};

use super::model_basics::assert_fails;

const SECOND: Duration = Duration::from_secs(1);

/// Charges a second time after a timeout, and reports its progress once in each `period`.
async fn charge(charges: Shared<u32>, period: Duration) {
    let work = async {
        let charge = || charges.send_update(|charges| *charges += 1);
        if timeout(30 * SECOND, charge()).await.is_err() {
            charge().await;
        }
    };
    let report_progress = async {
        loop {
            sleep(period).await;
        }
    };
    tokio::select! {
        biased;
        () = work => {}
        () = report_progress => {}
    }
}

#[test]
fn ticker_in_the_same_task_does_not_hide_a_timeout() {
    for (period, is_spawned) in [
        (SECOND, false),
        (SECOND / 1_000, false),
        (SECOND / 1_000, true),
    ] {
        assert_fails("charged twice", move |world| {
            let charges = world.shared("charges", 0);
            let work = charge(charges.clone(), period);
            world.node("web").spawn(async move |_| {
                match is_spawned {
                    true => tokio::spawn(work).await?,
                    false => work.await,
                }
                Ok(())
            });
            world.finally(move || assert!(charges.get() <= 1, "charged twice"));
        });
    }
}

/// Tries a lock `attempts` times. After that, a task works without the lock if `has_bug`.
fn retries(attempts: u32, has_bug: bool) -> impl Fn(&World) {
    move |world| {
        let count = world.shared("count", 0);
        for (name, count) in [("a", count.clone()), ("b", count)] {
            world.node(name).spawn(async move |node| {
                let mut guard = None;
                for _ in 0..attempts {
                    guard = node.rw_lock("count").try_write_owned().await.ok();
                    match guard {
                        Some(_) => break,
                        None => sleep(SECOND).await,
                    }
                }
                if guard.is_some() || has_bug {
                    let old = count.get();
                    assert!(
                        count.update(|count| std::mem::replace(count, old + 1)) == old,
                        "lost"
                    );
                }
                Ok(())
            });
        }
    }
}

#[test]
fn retry_loop_runs_out_with_one_fault() {
    for attempts in [3, 20] {
        assert_fails("lost", retries(attempts, true));
    }
}

#[test]
fn short_retry_loop_passes_without_a_warning() {
    let report = Model::lenient()
        .preemptions(1)
        .explore(retries(3, false))
        .unwrap();
    assert!(report.is_exhaustive(), "{report}");
}

#[test]
fn loop_that_outlasts_a_slow_task_is_reported() {
    let report = Model::lenient().preemptions(0).explore(|world| {
        let row = world.shared("row", 0);
        world.node("ticker").spawn_background(async |_| {
            loop {
                sleep(SECOND).await;
            }
        });
        world.node("web").spawn(async move |_| {
            row.set(1);
            Ok(())
        });
    });
    let report = report.unwrap();
    assert!(!report.is_exhaustive() && report.to_string().contains("reached its bound"));
}

/// Fails only if `web` reads the row between the second and the third of five timers.
fn read_in_window(world: &World) {
    let phase = world.shared("phase", 0);
    let seen = phase.clone();
    world.node("clock").spawn(async move |_| {
        for _ in 0..5 {
            sleep(SECOND).await;
            phase.update(|phase| *phase += 1);
        }
        Ok(())
    });
    world.node("web").spawn(async move |_| {
        assert!(seen.read_async(|phase| *phase).await != 2, "in the window");
        Ok(())
    });
}

#[test]
fn slow_task_can_resume_between_two_timers() {
    assert_fails("in the window", read_in_window);
}

#[test]
fn task_is_slow_for_several_timers_under_loom() {
    let failure = Model::lenient().explore(|world| {
        AtomicBool::new(false).store(true, Ordering::Relaxed);
        read_in_window(world);
    });
    assert!(failure.unwrap_err().message.contains("in the window"));
}

#[test]
fn slow_holder_of_a_tokio_mutex_is_no_cycle() {
    Model::lenient()
        .forbid_wait_cycles()
        .preemptions(1)
        .check(|world| {
            let (row, mutex) = (world.shared("row", 0), Rc::new(tokio::sync::Mutex::new(())));
            for (row, mutex) in [(row.clone(), Rc::clone(&mutex)), (row, mutex)] {
                world.node("web").spawn(async move |node| {
                    let _guard = node.rw_lock("x").write_owned().timeout(SECOND).await?;
                    let _connection = mutex.lock().await;
                    Ok(timeout(2 * SECOND, row.send_update(|row| *row += 1)).await?)
                });
            }
        });
}
