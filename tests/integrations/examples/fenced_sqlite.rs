//! An example of fencing, in which two clients write to SQLite under one lock. The first client is
//! suspended and loses its session. When it resumes, the database rejects its write. Run the
//! example with `cargo run -p rm-integrations --example fenced_sqlite`.
//!
//! Like most programs, both clients acquire the lock and write without checking that the guard is
//! still valid. A check would not help, because the process could be suspended between the check
//! and the write.

use std::error::Error;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use rm_net::{Client, Node};
use rm_rwlock::fencing::sql::{SQLITE, bind};
use rusqlite::{Connection, TransactionBehavior, params};
use tokio::runtime;
use tokio::sync::oneshot;

type Failure = Box<dyn Error + Send + Sync>;

const LOCK: &str = "volumes/42";
/// The shortest allowed lease. The second client waits this long for the first.
const LEASE: Duration = Duration::from_secs(1);
/// A generous timeout that allows for slow machines.
const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
pub(crate) async fn main() -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    let database = dir.path().join("volumes.db");
    let db = open(&database)?;
    db.execute_batch("CREATE TABLE volumes (id INTEGER, size INTEGER)")?;
    db.execute_batch("INSERT INTO volumes VALUES (42, 0)")?;

    let server = Node::builder().listen("127.0.0.1:0").lease(LEASE);
    let server = server.data_dir(dir.path().join("server")).start().await?;
    let address = server
        .local_addr()
        .ok_or("the server has no address")?
        .to_string();

    let (holds, held) = oneshot::channel();
    let (wake, suspension) = mpsc::channel();
    let first = {
        let (address, database) = (address.clone(), database.clone());
        tokio::task::spawn_blocking(move || suspended(&address, &database, holds, &suspension))
    };
    println!("first:  holds the lock, token {}", held.await?);

    let client = Client::from_env().endpoint(&address).await?;
    let lock = client.rw_lock(LOCK);
    // The server receives no renewal from the first client, waits for its lease to expire, and
    // reclaims the lock.
    let writer = lock.write().timeout(TIMEOUT).await?;
    println!("second: holds the lock, token {}", writer.fence());
    let is_admitted = resize(&database, writer.fence(), 20)?;
    println!("second: sets the size to 20, admitted: {is_admitted}");

    wake.send(())?;
    let late = first.await??;
    let size: u32 = db.query_row("SELECT size FROM volumes", [], |row| row.get(0))?;
    println!("the size is {size}");
    drop(writer);
    client.close().await;
    server.stop().await;
    if is_admitted && !late && size == 20 {
        Ok(())
    } else {
        Err("a late write got through".into())
    }
}

/// Runs the first client on a single thread, and blocks that thread while it holds the lock. The
/// client can then neither renew its lease nor notice the expiry. Returns whether its write was
/// admitted.
fn suspended(
    address: &str,
    database: &Path,
    holds: oneshot::Sender<u64>,
    suspension: &mpsc::Receiver<()>,
) -> Result<bool, Failure> {
    let runtime = runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        // The library's background thread would keep renewing the lease.
        let client = Client::from_env()
            .endpoint(address)
            .without_thread()
            .await?;
        let lock = client.rw_lock(LOCK);
        let writer = lock.write().timeout(TIMEOUT).await?;
        let fence = writer.fence();
        holds.send(fence).map_err(|_| "the receiver was dropped")?;
        suspension.recv_timeout(TIMEOUT)?;
        let is_admitted = resize(database, fence, 10)?;
        println!("first:  wakes up, sets the size to 10, admitted: {is_admitted}");
        println!("first:  its guard is valid: {}", writer.is_valid());
        drop(writer);
        client.close().await;
        Ok(is_admitted)
    })
}

/// Sets the size of the volume, unless a later holder of the lock has written.
fn resize(database: &Path, fence: u64, size: u32) -> Result<bool, Failure> {
    let mut db = open(database)?;
    let transaction = db.transaction_with_behavior(TransactionBehavior::Immediate)?;
    transaction.execute(SQLITE.register, params![LOCK.as_bytes()])?;
    let admit = params![LOCK.as_bytes(), bind(fence)?];
    if transaction.execute(SQLITE.admit_write, admit)? == 0 {
        return Ok(false); // dropping the transaction rolls it back
    }
    transaction.execute("UPDATE volumes SET size = ? WHERE id = 42", params![size])?;
    transaction.commit()?;
    Ok(true)
}

fn open(database: &Path) -> Result<Connection, Failure> {
    let db = Connection::open(database)?;
    db.busy_timeout(TIMEOUT)?;
    db.execute(SQLITE.create_table, [])?;
    Ok(db)
}
