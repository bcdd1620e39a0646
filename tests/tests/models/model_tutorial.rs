//! The code of docs/tutorial/model-checking.md: bugs, each found and then fixed.

use std::error::Error;

use rm_loom::app::{Failure, Model, Node, Shared};
use rm_net::AcquireError;

type Outcome = Result<(), Box<dyn Error>>;

#[derive(Clone, Debug, Default)]
struct Row {
    count: u32,
    token: u64,
}

async fn increment(node: Node, row: Shared<Row>) -> Outcome {
    let lock = node.rw_lock("count");
    let reader = lock.read().await?;
    let count = row.get().count;
    drop(reader);
    let _writer = lock.write().await?;
    row.update(|row| row.count = count + 1);
    Ok(())
}

fn two_increments(
    model: Model,
    increment: impl AsyncFn(Node, Shared<Row>) -> Outcome + Copy + 'static,
) -> Result<u64, Failure> {
    model.try_check(move |world| {
        let row = world.shared("row", Row::default());
        let done = world.shared("done", 0);
        for name in ["web-1", "web-2"] {
            let (row, done) = (row.clone(), done.clone());
            world.node(name).spawn(async move |node| {
                increment(node, row).await?;
                done.update(|done| *done += 1);
                Ok(())
            });
        }
        world.finally(move || assert!(row.get().count == done.get(), "an update was lost"));
    })
}

async fn increment_locked(node: Node, row: Shared<Row>) -> Outcome {
    let writer = node.rw_lock("count").write_owned().await?;
    let count = row.get().count;
    if !writer.is_valid() {
        return Err("the lock was lost".into());
    }
    row.update(|row| row.count = count + 1);
    Ok(())
}

impl Row {
    fn load(&mut self, token: u64) -> u32 {
        self.token = self.token.max(token);
        self.count
    }

    fn admit(&mut self, token: u64) -> Result<&mut u32, &'static str> {
        if token < self.token {
            return Err("the token is stale");
        }
        self.token = token;
        Ok(&mut self.count)
    }
}

async fn increment_fenced(node: Node, row: Shared<Row>) -> Outcome {
    let writer = node.rw_lock("count").write_owned().await?;
    let count = row.update(|row| row.load(writer.fence()));
    row.update(|row| row.admit(writer.fence()).map(|stored| *stored = count + 1))?;
    Ok(())
}

async fn transfer(node: Node, from: &str, to: &str) -> Outcome {
    let _from = node.rw_lock(from).write_owned().await?;
    let _to = node.rw_lock(to).write_owned().await?;
    Ok(())
}

fn opposite_transfers(
    transfer: impl AsyncFn(Node, &str, &str) -> Outcome + Copy + 'static,
) -> Result<u64, Failure> {
    Model::strict().try_check(move |world| {
        for (name, from, to) in [("web-1", "ann", "ben"), ("web-2", "ben", "ann")] {
            let node = world.node(name);
            node.spawn(async move |node| transfer(node, from, to).await);
        }
    })
}

async fn transfer_with_retry(node: Node, from: &str, to: &str) -> Outcome {
    let (from, to) = (node.rw_lock(from), node.rw_lock(to));
    let mut transaction = node.lock_transaction();
    loop {
        let attempt = async {
            let _from = from.write().transaction(&transaction).await?;
            let _to = to.write().transaction(&transaction).await?;
            Ok(())
        };
        match attempt.await {
            Err(AcquireError::WouldDeadlock { .. }) => transaction = transaction.retry(),
            outcome => return Ok(outcome?),
        }
    }
}

#[test]
fn tickers_hide_no_lost_update() {
    for ticker in super::tickers::Ticker::ALL {
        let increments = |model: Model, is_locked| {
            model.explore(move |world| {
                let row = world.shared("row", Row::default());
                let done = world.shared("done", 0);
                for name in ["web-1", "web-2"] {
                    let (row, done) = (row.clone(), done.clone());
                    world.node(name).spawn(async move |node| {
                        match is_locked {
                            true => increment_locked(node, row).await?,
                            false => increment(node, row).await?,
                        }
                        done.update(|done| *done += 1);
                        Ok(())
                    });
                }
                world.finally(move || assert_eq!(row.get().count, done.get()));
                ticker.add_to(world);
            })
        };
        assert!(increments(Model::lenient(), false).is_err());
        assert!(increments(Model::lenient().lease_loss(), true).is_err());
    }
}

const TUTORIAL: &str = include_str!("../../../docs/tutorial/model-checking.md");

/// Asserts that the tutorial shows the failure, apart from its source locations.
fn assert_shown(outcome: Result<u64, Failure>) {
    let failure = outcome.expect_err("the code has a bug").to_string();
    let words = |text: &str| -> String {
        text.split_whitespace()
            .filter(|word| !word.contains(".rs:"))
            .collect()
    };
    assert!(failure.contains(file!()), "{failure}");
    assert!(words(TUTORIAL).contains(&words(&failure)), "{failure}");
}

#[test]
fn lost_update_is_found() {
    assert_shown(two_increments(Model::lenient(), increment));
}

#[test]
fn write_lock_prevents_the_lost_update() -> Result<(), Failure> {
    two_increments(Model::lenient(), increment_locked).map(drop)
}

#[test]
fn write_after_lease_loss_is_found() {
    assert_shown(two_increments(Model::strict(), increment_locked));
}

#[test]
fn fencing_rejects_the_late_write() -> Result<(), Failure> {
    two_increments(Model::strict(), increment_fenced).map(drop)
}

#[test]
fn lock_order_deadlock_is_found() {
    assert_shown(opposite_transfers(transfer));
}

#[test]
fn lock_transaction_resolves_the_deadlock() -> Result<(), Failure> {
    opposite_transfers(transfer_with_retry).map(drop)
}

#[test]
fn tutorials_show_the_code_as_it_is() {
    let code = [
        include_str!("model_tutorial.rs"),
        include_str!("model_published.rs"),
        include_str!("../../integrations/tests/service_model.rs"),
        include_str!("../../orders/src/map.rs"),
        include_str!("../../orders/src/sync.rs"),
        include_str!("../applications/lock_type.rs"),
        include_str!("../../../rm-net/examples/paths.rs"),
    ]
    .concat();
    for page in [
        TUTORIAL,
        include_str!("../../../docs/tutorial/lock-type.md"),
    ] {
        for rest in page.split("```rust\n").skip(1) {
            let (block, _) = rest.split_once("```").expect("the block is closed");
            assert!(code.contains(block), "no file has this:\n{block}");
        }
    }
}

#[test]
fn reference_lists_the_start_of_each_warning() {
    let source = include_str!("../../../loom-tests/src/app/blind_spot.rs");
    let table = source.replace("\\\n    ", "");

    let rows = include_str!("../../../docs/reference/models.md").lines();
    let cells: Vec<_> = rows.filter_map(|row| row.split('|').nth(1)).collect();
    for warning in table.split('"').skip(1).step_by(2) {
        let is_listed = cells.iter().any(|cell| warning.starts_with(cell.trim()));
        assert!(is_listed, "{warning}");
    }
}
