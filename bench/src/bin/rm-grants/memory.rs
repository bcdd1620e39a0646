//! Measures resident memory per idle lock on the server and the client, including names, hash
//! tables and allocator overhead. `cargo xtask bench footprint` reports the requested allocation
//! sizes instead.

use std::time::Duration;

use rm_bench::table;

use crate::server::{Server, Usage};
use crate::work::runtime;

const LOCKS: u64 = 100_000;

/// Target memory use per lock, in bytes.
const AT_ROOT: u64 = 200;
const AT_CLIENT: u64 = 300;

/// How long to wait for all idle locks to be compacted.
const COMPACTION_WAIT: Duration = Duration::from_secs(25);

fn print(what: &str, bytes: u64, target: u64) {
    let status = table::target_status(bytes <= target);
    println!("| {what} | {bytes} | {target}: {status} |");
}

/// Prints the table.
///
/// # Errors
///
/// Fails if the server dies or an acquire fails.
pub(crate) fn run() -> Result<(), String> {
    table::print_header(&format!(
        "| resident bytes for each of {LOCKS} locks | | target |"
    ));
    runtime().block_on(async {
        let (at_client, at_root) = measure(Handles::Dropped).await?;
        print(
            "at the root: lent to a client that does not use it",
            at_root,
            AT_ROOT,
        );
        print(
            "at a client: cached, no handle is kept",
            at_client,
            AT_CLIENT,
        );
        let (at_client, _) = measure(Handles::Kept).await?;
        print(
            "at a client: cached, its handle is kept",
            at_client,
            AT_CLIENT,
        );
        Ok(())
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Handles {
    Dropped,
    Kept,
}

/// Returns the client's and the server's bytes per lock while the client caches every lock.
async fn measure(handles: Handles) -> Result<(u64, u64), String> {
    let mut server = Server::start(&[])?;
    let client = rm_bench::client::connect(&server.address).await;
    let client = client.map_err(|error| format!("cannot connect: {error}"))?;
    let mut kept = Vec::with_capacity(LOCKS as usize);
    let (mine, its) = (Usage::now(), server.usage()?);
    for number in 0..LOCKS {
        let lock = client.rw_lock(format!("volume-{number:012}"));
        // A client soon returns credit that it has used only once.
        for _ in 0..2 {
            drop(lock.read().await.map_err(|error| error.to_string())?);
        }
        if handles == Handles::Kept {
            kept.push(lock);
        }
    }
    // A sweep runs once per second and visits 256 locks in each of 64 shards. A lock is compacted
    // only after two visits.
    tokio::time::sleep(COMPACTION_WAIT).await;
    let each = |before: Usage, after: Usage| after.resident.saturating_sub(before.resident) / LOCKS;
    let result = (each(mine, Usage::now()), each(its, server.usage()?));
    drop(kept);
    server.end();
    Ok(result)
}
