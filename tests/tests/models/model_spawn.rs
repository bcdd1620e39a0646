//! Tasks that the code under test starts itself, and task-local values.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rm_loom::app::{Model, Shared, World};
use rm_net::{AcquireError, Client};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::model_basics::assert_fails;
use super::tickers::Verdict as _;

const SECOND: Duration = Duration::from_secs(1);

/// Moves one unit between two accounts in two updates, with a pause between them.
async fn transfer(client: Client, accounts: Shared<[i32; 2]>) -> Result<(), AcquireError> {
    let _guard = client.rw_lock("accounts").write_owned().await?;
    accounts.send_update(|accounts| accounts[0] -= 1).await;
    sleep(SECOND).await;
    accounts.send_update(|accounts| accounts[1] += 1).await;
    Ok(())
}

fn one_transfer(world: &World, handler: impl AsyncFnOnce(Client, Shared<[i32; 2]>) + 'static) {
    let accounts = world.shared("accounts", [0, 0]);
    let store = accounts.clone();
    world.node("web").spawn(async move |node| {
        handler(node.client().clone(), store).await;
        Ok(())
    });
    world.finally(move || assert!(accounts.get().iter().sum::<i32>() == 0, "half finished"));
}

#[test]
fn spawned_task_outlives_its_canceled_parent() {
    let report = Model::strict().verdict(|world| {
        one_transfer(world, async |client, store| {
            drop(tokio::spawn(transfer(client, store)).await)
        });
    });
    assert!(report.unwrap().is_exhaustive());
}

#[test]
fn join_set_aborts_its_tasks_when_the_parent_is_canceled() {
    let failure = Model::lenient().cancellation().verdict(|world| {
        one_transfer(world, async |client, store| {
            drop(
                JoinSet::from_iter([transfer(client, store)])
                    .join_all()
                    .await,
            );
        });
    });
    assert!(failure.unwrap_err().message.contains("half finished"));
}

#[test]
fn spawned_task_crashes_with_its_node() {
    let failure = Model::lenient().crashes().verdict(|world| {
        one_transfer(world, async |client, store| {
            drop(tokio::spawn(transfer(client, store)))
        });
    });
    assert!(failure.unwrap_err().trace.contains("web crashes"));
}

#[test]
fn race_between_spawned_tasks_is_found() {
    let failure = Model::lenient().verdict(|world| {
        let count = world.shared("count", 0);
        for (name, count) in [("a", count.clone()), ("b", count)] {
            world.node(name).spawn(async move |_| {
                tokio::spawn(async move {
                    let old = count.read_async(|count| *count).await;
                    count
                        .send_update(move |count| {
                            assert!(std::mem::replace(count, old + 1) == old, "lost")
                        })
                        .await;
                });
                Ok(())
            });
        }
    });
    let failure = failure.unwrap_err();
    assert!(
        failure.message.contains("lost") && failure.replay.is_some(),
        "{failure}"
    );
    assert!(
        failure.trace.contains("a#2") && failure.trace.contains("b#2"),
        "{failure}"
    );
}

#[test]
fn deadlock_between_spawned_tasks_is_found() {
    assert_fails(
        "deadlock: a#2 waits for `y`, and b#2 waits for `x`",
        |world| {
            for (name, locks) in [("a", ["x", "y"]), ("b", ["y", "x"])] {
                world.node(name).spawn(async move |node| {
                    tokio::spawn(async move {
                        let _first = node.rw_lock(locks[0]).write_owned().await;
                        let _second = node.rw_lock(locks[1]).write_owned().await;
                    });
                    Ok(())
                });
            }
        },
    );
}

#[test]
fn cycle_through_a_mutex_of_spawned_tasks_is_found() {
    let failure = Model::lenient().forbid_wait_cycles().verdict(|world| {
        world.node("web").spawn(async |node| {
            let (mutex, lock) = (Arc::new(tokio::sync::Mutex::new(())), node.rw_lock("x"));
            let (other_mutex, other_lock) = (mutex.clone(), lock.clone());
            tokio::spawn(async move {
                let _connection = mutex.lock().await;
                drop(lock.write().timeout(SECOND).await);
            });
            tokio::spawn(async move {
                let _guard = other_lock.write().await;
                drop(other_mutex.lock().await);
            });
            Ok(())
        });
    });
    assert!(failure.unwrap_err().message.contains("such as a mutex"));
}

#[test]
fn spawned_task_that_waits_for_its_own_lock_qualifies_the_pass() {
    let report = Model::lenient().verdict(|world| {
        world.node("web").spawn(async |node| {
            let lock = node.rw_lock("x");
            tokio::spawn(async move { drop((lock.write().await, lock.write().await)) });
            Ok(())
        });
    });
    assert!(report.unwrap().to_string().contains("may be deadlocked"));
}

#[test]
fn spawned_heartbeat_need_not_end() {
    Model::lenient().exhaustive().check(|world| {
        world.node("web").spawn(async |node| {
            tokio::spawn(async {
                loop {
                    sleep(SECOND).await;
                }
            });
            Ok(node.rw_lock("x").write().await.map(drop)?)
        });
    });
}

#[test]
fn pass_with_a_blocking_closure_carries_a_warning() {
    let report = Model::lenient().verdict(|world| {
        let answer = world.shared("answer", 0);
        world.node("web").spawn(async move |_| {
            answer.set(tokio::task::spawn_blocking(|| 6 * 7).await?);
            Ok(())
        });
    });
    let report = report.unwrap();
    assert!(!report.is_exhaustive() && report.to_string().contains("`spawn_blocking`"));
}

#[tokio::test]
async fn spawn_within_an_async_test_names_the_remedy() {
    assert_fails("plain `#[test]`", |world| {
        world
            .node("web")
            .spawn(async |_| Ok(tokio::spawn(async {}).await?));
    });
}

#[test]
fn each_task_sees_its_own_task_local_value() {
    tokio::task_local!(static TENANT: u8);

    Model::lenient().preemptions(3).exhaustive().check(|world| {
        let row = world.shared("row", 0);
        for (tenant, name) in (0..).zip(["a", "a", "b"]) {
            let row = row.clone();
            world.node(name).spawn(async move |node| {
                let handler = async {
                    let guard = node.rw_lock("config").read_owned().await?;
                    assert_eq!(TENANT.get(), tenant);
                    if tenant == 0 {
                        row.read_async(|_| assert_eq!(TENANT.get(), tenant)).await;
                    }
                    drop(guard);
                    assert_eq!(TENANT.get(), tenant);
                    Ok(())
                };
                TENANT.scope(tenant, handler).await
            });
        }
    });
}

/// Starts a worker that logs each entry a second after it has received the entry.
fn start_logger(_: &Client, logged: Shared<u32>) -> mpsc::UnboundedSender<()> {
    let (entries, mut received) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while received.recv().await.is_some() {
            sleep(SECOND).await;
            logged.send_update(|logged| *logged += 1).await;
        }
    });
    entries
}

/// Builds a service in the scenario, after the scenario has named the nodes `earlier`.
fn log_in_background(earlier: &'static [&str]) -> impl Fn(&World) {
    move |world| {
        let (logged, granted) = (world.shared("logged", 0), world.shared("granted", 0));
        earlier.iter().for_each(|name| drop(world.node(name)));
        let node = world.node("web");
        let entries = start_logger(node.client(), logged.clone());
        let store = granted.clone();
        node.spawn(async move |_| {
            entries.send(())?;
            store.send_update(|granted| *granted += 1).await;
            Ok(())
        });
        drop(world.node("other"));
        world.finally(move || assert!(logged.get() >= granted.get(), "not logged"));
    }
}

#[test]
fn worker_of_a_constructor_crashes_with_its_node() {
    let failure = Model::lenient().crashes().verdict(log_in_background(&[]));
    assert!(failure.unwrap_err().message.contains("not logged"));
}

#[test]
fn worker_of_an_unknown_node_qualifies_the_pass() {
    let model = Model::lenient().crashes().without_early_timers();
    let report = model.verdict(log_in_background(&["other"])).unwrap();
    assert!(report.to_string().contains("may have survived a crash"));
}

#[test]
fn sleeping_task_belongs_to_the_node_that_spawned_it() {
    let failure = Model::lenient().verdict(|world| {
        let row = world.shared("row", "");
        for (name, row) in [("a", row.clone()), ("b", row)] {
            world.node(name).spawn(async move |_| {
                tokio::spawn(async move {
                    sleep(SECOND).await;
                    row.send_update(move |row| assert!(std::mem::replace(row, name).is_empty()))
                        .await;
                });
                Ok(())
            });
        }
    });
    let trace = failure.unwrap_err().trace;
    let update = trace.lines().find(|line| line.contains(r#"row = "a""#));
    assert!(update.unwrap().contains("a#2"), "{trace}");
}

#[test]
fn timer_of_a_task_that_only_changes_memory_fires_early() {
    assert_fails("expired", |world| {
        let row = world.shared("row", 0);
        world.node("web").spawn(async move |_| {
            // The entry is missing only between two timers.
            let is_cached = Arc::new(AtomicBool::new(true));
            let entry = Arc::clone(&is_cached);
            tokio::spawn(async move {
                for is_cached in [false, true] {
                    sleep(SECOND).await;
                    entry.store(is_cached, Ordering::Relaxed);
                }
            });
            row.read_async(|_| ()).await;
            assert!(is_cached.load(Ordering::Relaxed), "expired");
            Ok(())
        });
    });
}
