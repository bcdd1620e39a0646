//! The connected clients of any service, behind one object-safe trait.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use crate::peer::{Peer, failed};
use crate::workload::processes::{Writer, Writes};
use crate::workload::{Round, Sample, Workload, first_use, hold};

type Turn<'a, T> = Pin<Box<dyn Future<Output = Result<T, String>> + 'a>>;
/// A function that returns the memory use of the server and of the client, in bytes.
type MeasureMemory<'a> = &'a dyn Fn() -> Result<(u64, u64), String>;

/// One or more clients that use the same recipe. A method that needs one client uses the first.
pub(crate) trait Clients: fmt::Debug {
    /// Runs one round of a workload.
    fn run(&self, workload: Workload, round: Round) -> Turn<'_, Sample>;

    /// Lets every client acquire unused locks, and returns the time per lock of all together.
    fn first_use_by_all(&self, round: Round) -> Turn<'_, Sample>;

    /// Calls `measure` while holding `locks` locks.
    fn hold<'a>(&'a self, locks: usize, measure: MeasureMemory<'a>) -> Turn<'a, (u64, u64)>;

    /// Competes with another process for a write lock.
    fn write_in_turn(&self, writer: Writer) -> Turn<'_, Writes>;
}

/// Calls `connect` for each of `count` clients.
pub(crate) async fn connect<P: Peer>(
    count: usize,
    connect: impl AsyncFn() -> Result<P, String>,
) -> Result<Box<dyn Clients>, String> {
    let mut clients = Vec::new();
    for _ in 0..count {
        clients.push(Arc::new(connect().await?));
    }
    Ok(Box::new(clients))
}

impl<P: Peer> Clients for Vec<Arc<P>> {
    fn run(&self, workload: Workload, round: Round) -> Turn<'_, Sample> {
        Box::pin(workload.run(self, round))
    }

    fn first_use_by_all(&self, round: Round) -> Turn<'_, Sample> {
        Box::pin(first_use(self, self.len(), round))
    }

    fn hold<'a>(&'a self, locks: usize, measure: MeasureMemory<'a>) -> Turn<'a, (u64, u64)> {
        Box::pin(hold(&*self[0], locks, measure))
    }

    fn write_in_turn(&self, writer: Writer) -> Turn<'_, Writes> {
        let task = tokio::spawn(writer.run(Arc::clone(&self[0])));
        Box::pin(async { task.await.map_err(failed("the writer failed"))? })
    }
}
