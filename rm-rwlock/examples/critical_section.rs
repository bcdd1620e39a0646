//! Fault-injection testing of a critical section. The test runs the section repeatedly, and makes
//! it lose the lock at every possible point.
//!
//! Run it with `cargo run -p rm-rwlock --example critical_section`. In your own project, this would
//! be a test.
//!
//! Copy this example's structure for your own tests. The code under test ([`add_one`]) depends only
//! on a lock and on a trait for its store. In production, the store is a database. In the test, it
//! is a fake that yields to other nodes before each access. `rm_core::testing::trial` (feature
//! `testing` of `rm-core`) runs the code and injects the faults.

use std::cell::Cell;
use std::error::Error;
use std::rc::Rc;

use rm_core::testing::trial::{Failure, Node, Passed, Trial};
use rm_rwlock::fencing::{HighWaterMark, Refused};
use rm_rwlock::{RwLock, RwLockType};

/// A number in a store that checks fencing tokens.
trait Number {
    /// Reads the number. From now on, the store rejects the writes of earlier holders.
    async fn load(&self, token: u64) -> u64;
    /// Writes the number, unless the store has seen a higher token.
    async fn write(&self, token: u64, number: u64) -> Result<(), Refused>;
}

/// The code under test.
async fn add_one(lock: &RwLock, number: &impl Number) -> Result<(), Box<dyn Error>> {
    let writer = lock.write().await?;
    let old = number.load(writer.fence()).await;
    number.write(writer.fence(), old + 1).await?;
    Ok(())
}

/// A plausible but incorrect version of `add_one`. It checks its guard before writing, but the
/// process can be suspended between the check and the write.
async fn add_one_wrongly(lock: &RwLock, number: &FakeAt) -> Result<(), Box<dyn Error>> {
    let writer = lock.write().await?;
    let old = number.fake.number.get();
    if writer.is_valid() {
        number.node.step().await;
        number.fake.number.set(old + 1);
        return Ok(());
    }
    Err("the lock was lost".into())
}

/// A fake store shared by several nodes.
#[derive(Default)]
struct Fake {
    number: Cell<u64>,
    mark: Cell<HighWaterMark>,
}

/// One node's connection to the fake store.
struct FakeAt {
    fake: Rc<Fake>,
    node: Node,
}

impl Number for FakeAt {
    async fn load(&self, token: u64) -> u64 {
        self.node.step().await; // the request is in flight, so faults can occur here
        self.fake
            .mark
            .set(self.fake.mark.get().raise_for_load(token));
        self.fake.number.get()
    }

    async fn write(&self, token: u64, number: u64) -> Result<(), Refused> {
        self.node.step().await;
        self.fake.mark.set(self.fake.mark.get().admit_write(token)?);
        self.fake.number.set(number);
        Ok(())
    }
}

/// Runs `code`, which increments the number, on two nodes. Checks that no acknowledged update is
/// lost.
fn try_code(
    code: impl AsyncFn(&RwLock, &FakeAt) -> bool + Copy + 'static,
) -> Result<Passed, Failure> {
    Trial::new(RwLockType::default()).run(|stage| {
        let fake = Rc::new(Fake::default());
        let confirmed = Rc::new(Cell::new(0));
        for name in ["web-1", "web-2"] {
            let node = stage.node(name);
            let lock = RwLock::new(node.domain(), "volumes/42");
            let store = FakeAt {
                fake: Rc::clone(&fake),
                node: node.clone(),
            };
            let confirmed = Rc::clone(&confirmed);
            node.spawn(async move {
                if code(&lock, &store).await {
                    confirmed.set(confirmed.get() + 1);
                }
            });
        }
        stage.finally(move || assert_eq!(fake.number.get(), confirmed.get(), "an update was lost"));
    })
}

pub(crate) fn main() -> Result<(), Box<dyn Error>> {
    let passed = try_code(async |lock, store| add_one(lock, store).await.is_ok())?;
    println!("with the fencing token, the test passes: {passed}");
    match try_code(async |lock, store| add_one_wrongly(lock, store).await.is_ok()) {
        Err(failure) => println!("without it, the test fails: {failure}"),
        Ok(passed) => return Err(format!("the test missed a stale write: {passed}").into()),
    }
    Ok(())
}
