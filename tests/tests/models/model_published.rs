//! Six kinds of published races on a node's memory, which need `rm_loom::app::steps`.

use std::sync::atomic::Ordering::SeqCst;

use rm_loom::app::steps::atomic::{AtomicBool, AtomicU32};
use rm_loom::app::steps::{Arc, Mutex, RwLock};
use rm_loom::app::{Model, Node, Report, Shared, World};
use tokio::sync::{Notify, broadcast, mpsc, oneshot};

async fn wait_until_idle(workers: &AtomicU32, idle: &Notify) {
    if workers.load(SeqCst) > 0 {
        idle.notified().await;
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Version {
    Buggy,
    Fixed,
}

use Version::{Buggy, Fixed};

/// Asserts that the bug is found and replayed. Returns the report of the fixed version.
#[track_caller]
fn find_and_fix(expected: &str, scenario: fn(Node, Shared<u32>, Version)) -> Report {
    let of =
        |version| move |world: &World| scenario(world.node("web"), world.shared("row", 0), version);
    super::model_mutexes::assert_fails(expected, of(Buggy));
    Model::lenient().exhaustive().explore(of(Fixed)).unwrap()
}

async fn work(node: &Node, row: &Shared<u32>) {
    let _guard = node.rw_lock("row").write_owned().await.unwrap();
    row.send_update(|row| *row += 1).await;
}

#[test]
fn work_after_the_stop_flag_is_found() {
    let report = find_and_fix("work after the stop", |node, row, version| {
        let state = Arc::<(AtomicBool, AtomicU32, AtomicBool)>::default();
        let worker = Arc::clone(&state);
        node.spawn(async move |node| {
            let (is_stopping, active, has_stopped) = &*worker;
            if version == Fixed {
                active.fetch_add(1, SeqCst);
            }
            if is_stopping.load(SeqCst) {
                return Ok(());
            }
            if version == Buggy {
                active.fetch_add(1, SeqCst);
            }
            work(&node, &row).await;
            assert!(!has_stopped.load(SeqCst), "work after the stop");
            active.fetch_sub(1, SeqCst);
            Ok(())
        });
        node.spawn(async move |_| {
            let (is_stopping, active, has_stopped) = &*state;
            is_stopping.store(true, SeqCst);
            has_stopped.store(active.load(SeqCst) == 0, SeqCst);
            Ok(())
        });
    });
    assert!(report.is_exhaustive(), "{report}");
}

#[test]
fn missed_end_of_the_last_worker_is_found() {
    let report = find_and_fix("deadlock", |node, row, version| {
        let state = Arc::new((AtomicU32::new(1), Notify::new()));
        let worker = Arc::clone(&state);
        node.spawn(async move |node| {
            let (workers, idle) = &*worker;
            work(&node, &row).await;
            if workers.fetch_sub(1, SeqCst) == 1 {
                idle.notify_waiters();
            }
            Ok(())
        });
        node.spawn(async move |_| {
            let (workers, idle) = &*state;
            let early = idle.notified();
            match version {
                Buggy => wait_until_idle(workers, idle).await,
                Fixed if workers.load(SeqCst) > 0 => early.await,
                Fixed => {}
            }
            Ok(())
        });
    });
    assert!(report.is_exhaustive(), "{report}");
}

#[test]
fn late_listener_is_found() {
    #[derive(Clone, Copy, PartialEq)]
    enum Load {
        Absent,
        Running,
        Done,
    }

    let report = find_and_fix("deadlock", |node, row, version| {
        let state = Arc::new((Mutex::new(Load::Absent), Notify::new(), row));
        for state in [Arc::clone(&state), state] {
            node.spawn(async move |node| {
                let (load, loaded, row) = &*state;
                let (before, early) = {
                    let mut load = load.lock().unwrap();
                    let before = *load;
                    if before == Load::Absent {
                        *load = Load::Running;
                    }
                    (before, loaded.notified())
                };
                match before {
                    Load::Absent => {
                        work(&node, row).await;
                        *load.lock().unwrap() = Load::Done;
                        loaded.notify_waiters();
                    }
                    Load::Running if version == Fixed => early.await,
                    Load::Running => loaded.notified().await,
                    Load::Done => {}
                }
                Ok(())
            });
        }
    });
    assert!(report.is_exhaustive(), "{report}");
}

#[test]
fn subscription_after_a_snapshot_is_found() {
    let report = find_and_fix("deadlock", |node, row, version| {
        let state = Arc::new((RwLock::new(0), broadcast::Sender::new(1)));
        let publisher = Arc::clone(&state);
        node.spawn(async move |node| {
            let (latest, events) = &*publisher;
            work(&node, &row).await;
            *latest.write().unwrap() = 1;
            let _ = events.send(1);
            Ok(())
        });
        node.spawn(async move |_| {
            let (latest, events) = &*state;
            let early = (version == Fixed).then(|| events.subscribe());
            if *latest.read().unwrap() == 0 {
                early.unwrap_or_else(|| events.subscribe()).recv().await?;
            }
            Ok(())
        });
    });
    assert!(report.is_exhaustive(), "{report}");
}

#[test]
fn registration_after_a_send_is_found() {
    let report = find_and_fix("deadlock", |node, row, version| {
        let pending = Arc::new(Mutex::new(None::<oneshot::Sender<()>>));
        let (requests, mut inbox) = mpsc::channel(1);
        let (peer, table) = (node.clone(), Arc::clone(&pending));
        tokio::spawn(async move {
            while inbox.recv().await.is_some() {
                work(&peer, &row).await;
                if let Some(reply) = table.lock().unwrap().take() {
                    let _ = reply.send(());
                }
            }
        });
        node.spawn(async move |_| {
            let (reply, answer) = oneshot::channel();
            if version == Buggy {
                requests.try_send(())?;
            }
            *pending.lock().unwrap() = Some(reply);
            if version == Fixed {
                requests.try_send(())?;
            }
            Ok(answer.await?)
        });
    });
    assert!(report.to_string().contains("used a mutex"), "{report}");
}

#[test]
fn registration_after_a_spawn_is_found() {
    let report = find_and_fix("a finished job is listed", |node, row, version| {
        node.spawn(async move |node| {
            let jobs = Arc::new(Mutex::new(Vec::new()));
            let table = Arc::clone(&jobs);
            if version == Fixed {
                jobs.lock().unwrap().push("job");
            }
            let job = tokio::spawn(async move {
                work(&node, &row).await;
                table.lock().unwrap().pop();
            });
            if version == Buggy {
                jobs.lock().unwrap().push("job");
            }
            job.await?;
            assert!(jobs.lock().unwrap().is_empty(), "a finished job is listed");
            Ok(())
        });
    });
    assert!(report.to_string().contains("used a mutex"), "{report}");
}
