//! Models of path locks and of `lock_all`, whose operations consist of several parts.

use std::cell::Cell;
use std::error::Error;

use rm_loom::app::{Model, Node, World};
use rm_net::{AcquireError, LockSpec};

use super::model_mutexes::assert_fails;

type Outcome = Result<(), Box<dyn Error>>;

#[derive(Clone, Debug, Default)]
struct Table {
    records: u32,
    mark: u64,
}

impl Table {
    fn write(&mut self, token: u64, change: impl FnOnce(u32) -> u32) -> Result<(), &'static str> {
        if token < self.mark {
            return Err("the token is stale");
        }
        (self.records, self.mark) = (change(self.records), token);
        Ok(())
    }
}

/// A compaction that loses an append after one fault and two preemptions, because its read does not
/// raise the mark. Both tasks first take the uncontended locks of `pin`.
fn lose_an_append<G>(
    pin: impl AsyncFn(&Node) -> Result<G, AcquireError> + Copy + 'static,
) -> impl Fn(&World) {
    move |world| {
        let table = world.shared("table", Table::default());
        let appended = world.shared("appended", 0);

        let store = table.clone();
        world.node("a").spawn(async move |node| {
            let _pin = pin(&node).await?;
            let guard = node.rw_lock("table").upgradable_read_owned().await?;
            let merged = store.send_update(|table| table.records).await;
            let guard = guard.upgrade().or_release().await?;
            let token = guard.fence();
            let write = store.send_update(move |table| table.write(token, |_| merged));
            Ok(write.await?)
        });

        let (store, done) = (table.clone(), appended.clone());
        world.node("b").spawn(async move |node| {
            let _pin = pin(&node).await?;
            let guard = node.rw_lock("table").write_owned().await?;
            let token = guard.fence();
            let write = store.send_update(move |table| table.write(token, |records| records + 1));
            write.await?;
            done.set(1);
            Ok(())
        });

        world.finally(move || assert!(table.get().records >= appended.get(), "an append was lost"));
    }
}

#[track_caller]
fn assert_finds_the_lost_append(scenario: impl Fn(&World) + 'static) {
    match Model::strict().explore(scenario) {
        Ok(report) => panic!("the model missed the bug: {report}"),
        Err(failure) => assert_eq!(
            failure.message,
            "the final check panicked: an append was lost"
        ),
    }
}

#[test]
fn uncontended_path_hides_no_bug() {
    let pin = async |node: &Node| node.path_lock("tenant/table").read().await;
    assert_finds_the_lost_append(lose_an_append(pin));
}

#[test]
fn uncontended_set_of_locks_hides_no_bug() {
    let pin = async |node: &Node| Ok(node.lock_all(["x", "y", "z"].map(LockSpec::read)).await?);
    assert_finds_the_lost_append(lose_an_append(pin));
}

/// Returns the number of orders in which two tasks can run `task` and then access a store.
fn count_orders(task: impl AsyncFn(&Node, &str) -> Outcome + Copy + 'static) -> u64 {
    let model = Model::lenient().faults(0).preemptions(1).exhaustive();
    let report = model.explore(move |world| {
        let row = world.shared("row", 0);
        for (name, row) in [("a", row.clone()), ("b", row)] {
            world.node(name).spawn(async move |node| {
                task(&node, name).await?;
                row.set(1);
                Ok(())
            });
        }
    });
    report.unwrap().executions
}

/// Returns the number of orders for tasks that take `steps` steps each, apart from their last one.
fn orders_of_steps(steps: usize) -> u64 {
    count_orders(async move |node, _| take_steps(node, steps))
}

fn take_steps(node: &Node, steps: usize) -> Outcome {
    (0..steps).for_each(|_| drop(node.lock_transaction()));
    Ok(())
}

#[test]
fn writers_of_sibling_paths_do_not_contend() {
    let orders = count_orders(async |node, name| {
        let _guard = node.path_lock(format!("t/{name}")).write().await?;
        Ok(())
    });
    assert_eq!(orders, orders_of_steps(2));
}

#[test]
fn each_operation_on_an_uncontended_path_is_one_step() {
    let orders = count_orders(async |node, name| {
        if name == "b" {
            return take_steps(node, 6);
        }

        let mut guard = node.path_lock("t/u/v").read().await?;
        guard.upgrade().await?;
        assert!(guard.is_valid() && guard.valid_for().is_some());
        Ok(guard.downgrade()?)
    });
    assert_eq!(orders, orders_of_steps(6));
}

#[test]
fn each_operation_on_an_uncontended_set_is_one_step() {
    let orders = count_orders(async |node, name| {
        let specs = [
            LockSpec::read("x"),
            LockSpec::read("y"),
            LockSpec::write(name),
        ];
        let guards = node.lock_all(specs.clone()).await?;
        assert!(guards.is_valid() && guards.valid_for().is_some());
        drop(guards);
        Ok(node.lock_all(specs).await?.release().await?)
    });
    assert_eq!(orders, orders_of_steps(6));
}

/// Runs two tasks on the nodes with these names.
fn two_tasks(
    nodes: [&'static str; 2],
    first: impl AsyncFn(Node) -> Outcome + Copy + 'static,
    second: impl AsyncFn(Node) -> Outcome + Copy + 'static,
) -> impl Fn(&World) + Copy {
    move |world| {
        world.node(nodes[0]).spawn(first);
        world.node(nodes[1]).spawn(second);
    }
}

/// Takes `x` and then `z`, with an uncontended lock between them, and keeps them forever.
async fn keep_set(node: Node) -> Outcome {
    let specs = ["x", "y", "z"].map(LockSpec::write);
    std::mem::forget(rm_net::rwlock::all::try_lock_all(node.domain(), specs).await);
    Ok(())
}

#[test]
fn rival_runs_between_two_contended_requests() {
    // Only a rival that has seen the lock on `x` touches `z`, so the contention appears late.
    let rival = async |node: Node| {
        if node.rw_lock("x").try_read().await.is_err() {
            assert!(node.rw_lock("z").try_read().await.is_err(), "half taken");
        }
        Ok(())
    };
    let spawned = async |node: Node| {
        let set = node.lock_all(["x", "y", "z"].map(LockSpec::write));
        std::mem::forget(tokio::spawn(set).await?);
        Ok(())
    };

    assert_fails("half taken", two_tasks(["a", "b"], keep_set, rival));
    assert_fails("half taken", two_tasks(["a", "a"], keep_set, rival));
    assert_fails("half taken", two_tasks(["a", "b"], spawned, rival));
}

#[test]
fn rival_runs_between_two_contended_releases() {
    let holder = async |node: Node| Ok(node.path_lock("t/u").write().await.map(drop)?);
    let rival = async |node: Node| {
        // A try that fails while the holder takes its ancestors would look the same.
        let path = node.path_lock("t/u");
        if path.try_read().await.is_err() && path.try_read().await.is_ok() {
            assert!(
                node.path_lock("t").try_read().await.is_ok(),
                "half released"
            );
        }
        Ok(())
    };

    let model = Model::lenient().faults(0).preemptions(3).exhaustive();
    let failure = model
        .explore(two_tasks(["a", "b"], holder, rival))
        .unwrap_err();
    assert!(failure.message.contains("half released"), "{failure}");
}

#[test]
fn reader_can_have_an_older_token_for_the_root_and_a_newer_one_for_the_path() {
    let verdict = Model::lenient().explore(|world| {
        let tokens = world.shared("tokens", [[0; 2]; 2]);
        for (index, name) in ["reader", "writer"].into_iter().enumerate() {
            let tokens = tokens.clone();
            world.node(name).spawn(async move |node| {
                let path = node.path_lock("t");
                let guard = if index == 0 {
                    path.read()
                } else {
                    path.write()
                }
                .await?;
                let own = [guard.fences()[0].token, guard.fence()];
                tokens.update(|tokens| tokens[index] = own);
                Ok(())
            });
        }
        world.finally(move || {
            let [reader, writer] = tokens.get();
            assert!(reader[0] >= writer[0] || reader[1] < writer[1], "mixed");
        });
    });
    assert!(verdict.unwrap_err().message.contains("mixed"));
}

#[test]
fn lease_can_expire_within_an_uncontended_request() {
    let verdict = Model::lenient().lease_loss().explore(|world| {
        world.node("a").spawn(async |node| {
            let outcome = node.lock_all(["x"].map(LockSpec::read)).await;
            let error = outcome.err().map(AcquireError::from);
            assert!(!matches!(error, Some(AcquireError::SessionLost(_))), "lost");
            Ok(())
        });
    });
    let failure = verdict.unwrap_err();
    assert!(failure.trace.contains("granted"), "{failure}");
}

#[test]
fn search_ends_if_each_execution_contends_for_new_names() {
    let executions = Cell::new(0);
    Model::lenient()
        .faults(0)
        .preemptions(0)
        .check(move |world| {
            let name = executions.replace(executions.get() + 1).to_string();
            for node in ["a", "b"] {
                let path = world.node(node).path_lock(&name);
                world
                    .node(node)
                    .spawn(async move |_| Ok(path.write().await.map(drop)?));
            }
        });
}

#[test]
fn trace_names_the_intention_on_the_root() {
    let verdict = Model::lenient().explore(|world| {
        world.node("a").spawn(async |node| {
            let _guard = node.path_lock("t").write().await?;
            panic!("traced");
        });
    });
    let trace = verdict.unwrap_err().trace;
    assert!(trace.contains("requests `/` (IntentWrite)"), "{trace}");
}
