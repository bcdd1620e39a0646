//! Models of roles and groups.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rm_loom::app::{Failure, Model, Node, Shared, World};
use rm_net::rwlock::fencing::HighWaterMark;
use rm_net::{Observed, Shard};
use tokio::sync::watch;

const SHARDS: usize = 2;
/// The time between a load and its save. It exceeds the lease, so one outage makes the save stale.
const WORK: Duration = Duration::from_secs(20);
/// The duration of a search that finds no failure.
const TIME_LIMIT: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, PartialEq)]
enum Fencing {
    Checked,
    Ignored,
}

#[derive(Debug, Default)]
struct Row {
    mark: HighWaterMark,
    counter: u32,
}

/// The storage of all shards, and the member that has most recently finished its work on each.
#[derive(Clone)]
struct Service {
    rows: Shared<[Row; SHARDS]>,
    fencing: Fencing,
    owners: watch::Sender<[(u64, &'static str); SHARDS]>,
}

impl Service {
    /// Increments the shard's counter, in a load and a save.
    async fn increment(&self, shard: &Shard) {
        let (index, token, fencing) = (shard.index(), shard.fence(), self.fencing);
        let load = self.rows.send_update(move |rows| {
            rows[index].mark = rows[index].mark.raise_for_load(token);
            rows[index].counter
        });
        let loaded = load.await;
        tokio::time::sleep(WORK).await;

        let save = self.rows.send_update(move |rows| {
            let row = &mut rows[index];
            if fencing == Fencing::Ignored || row.mark.admit_write(token).is_ok() {
                assert_eq!(row.counter, loaded, "a stale owner overwrites a save");
                row.counter = loaded + 1;
            }
        });
        save.await;
    }

    async fn run_member(&self, node: &Node, name: &'static str) {
        let mut member = node.client().group("g").join(name, SHARDS);
        while let Some(shard) = member.next().await.unwrap() {
            let service = self.clone();
            node.spawn_background(async move |_| {
                service.increment(&shard).await;
                service.owners.send_modify(|owners| {
                    owners[shard.index()] = owners[shard.index()].max((shard.fence(), name));
                });
                shard.revoked().await;
                Ok(())
            });
        }
    }
}

/// `b` joins `a`, and leaves as soon as each has one shard. A lost notification is an endless wait.
fn two_members(world: &World, fencing: Fencing) {
    let (owners, mut seen) = watch::channel([(0, ""); SHARDS]);
    let service = Service {
        rows: world.shared("rows", Default::default()),
        fencing,
        owners,
    };

    let copy = service.clone();
    world.node("a").spawn_background(async move |node| {
        copy.run_member(&node, "a").await;
        Ok(())
    });
    world.node("b").spawn(async move |node| {
        tokio::select! {
            biased;
            _ = seen.wait_for(|[one, other]| one.0 > 0 && other.0 > 0 && one.1 != other.1) => {}
            () = service.run_member(&node, "b") => unreachable!("the client stays open"),
        }
        seen.wait_for(|owners| owners.iter().all(|owner| owner.1 == "a"))
            .await?;
        Ok(())
    });
}

#[test]
fn two_members_with_fenced_storage_pass_a_strict_model() {
    let model = Model::strict().time_limit(TIME_LIMIT);
    model.check(|world| two_members(world, Fencing::Checked));
}

#[test]
fn two_members_without_the_fence_fail_a_strict_model() {
    let explored = Model::strict().explore(|world| two_members(world, Fencing::Ignored));
    let failure = explored.expect_err("a lost lease allows a stale save");
    assert!(
        failure.message.contains("a stale owner overwrites a save"),
        "{failure}"
    );
}

#[test]
fn watcher_sees_the_leader_of_a_role() {
    Model::strict().time_limit(TIME_LIMIT / 4).check(|world| {
        world.node("leader").spawn_background(async |node| {
            while let Some(term) = node.client().role("x").campaign("leader:80").await? {
                term.revoked().await;
            }
            Ok(())
        });
        world.node("watcher").spawn(async |node| {
            let mut leaders = node.client().role("x").watch();
            loop {
                if let Some(Observed::Known(Some(leader))) = leaders.next().await? {
                    assert_eq!(leader.label, "leader:80");
                    return Ok(());
                }
            }
        });
    });
}

/// Two members run the loop of the guide, and update a store that ignores tokens.
fn guide_loop_without_tokens(world: &World, updates: usize) {
    let count = world.shared("count", 0_u32);
    for name in ["web-1", "web-2"] {
        let count = count.clone();
        world.node(name).spawn(async move |node| {
            let mut member = node.client().group("count").join(name, 1);
            let shard = member.next().await?;
            let serve = tokio::spawn(async move {
                let _shard = shard;
                for _ in 0..updates {
                    let seen = count.read_async(|count| *count).await;
                    let save = count.send_update(move |count| {
                        assert_eq!(*count, seen, "an update was lost");
                        *count += 1;
                    });
                    save.await;
                }
            });
            Ok(serve.await?)
        });
    }
}

/// Returns the failure of the default search, and its number of executions.
fn search_guide_loop(updates: usize) -> (Failure, usize) {
    let executions = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&executions);
    let explored = Model::strict().explore(move |world| {
        counter.fetch_add(1, Ordering::Relaxed);
        guide_loop_without_tokens(world, updates);
    });

    let failure = explored.expect_err("a lost lease allows a stale save");
    assert!(failure.message.contains("an update was lost"), "{failure}");
    (failure, executions.load(Ordering::Relaxed))
}

#[test]
fn missing_token_check_is_found_early_and_without_internal_locks() {
    let (failure, executions) = search_guide_loop(1);
    assert!(executions <= 1_000, "{executions} executions");
    assert!(failure.trace.contains("`count/@shard/0`"), "{failure}");
    for internal in ["@seat", "@bell", "@alive", "@shards"] {
        assert!(!failure.trace.contains(internal), "{failure}");
    }
}

#[test]
fn missing_token_check_is_found_with_ten_updates() {
    search_guide_loop(10);
}

#[test]
fn library_tasks_cause_no_warning() {
    let explored = Model::strict().explore(|world| {
        let count = world.shared("count", 0_u32);
        for name in ["a", "b"] {
            let count = count.clone();
            world.node(name).spawn(async move |node| {
                let _term = node.client().role("x").campaign(name).await?;
                count.update(|count| *count += 1);
                Ok(())
            });
        }
    });
    let report = explored.expect("the leaders exclude each other");
    assert!(
        !report.to_string().contains("a task of `tokio::spawn`"),
        "{report}"
    );
}

#[test]
fn watcher_that_waits_for_no_leader_is_a_deadlock() {
    let explored = Model::lenient().explore(|world| {
        world.node("watcher").spawn(async |node| {
            let mut leaders = node.client().role("x").watch();
            while !matches!(leaders.next().await?, Some(Observed::Known(Some(_)))) {}
            Ok(())
        });
    });
    let failure = explored.expect_err("no leader ever comes");
    assert!(failure.message.contains("deadlock"), "{failure}");
}

#[test]
fn watcher_sees_a_leader_that_did_not_campaign() {
    Model::lenient().check(|world| {
        world.node("leader").spawn_background(async |node| {
            let guard = node.rw_lock("x").write_owned().label("plain").await?;
            guard.lost().await;
            Ok(())
        });
        world.node("watcher").spawn(async |node| {
            let mut leaders = node.client().role("x").watch();
            loop {
                if let Some(Observed::Known(Some(leader))) = leaders.next().await? {
                    assert_eq!(leader.label, "plain");
                    return Ok(());
                }
            }
        });
    });
}
