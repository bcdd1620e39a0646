//! An example of a job queue that stores jobs in a database and tolerates worker crashes. Run it
//! with `cargo run -p rm-integrations --example job_queue`.
//!
//! The reusable parts are [`work`] and [`finish`]. Jobs are rows in a table. The table does not
//! record which worker has a job. Instead, each job has a lock:
//!
//! - **A worker takes the first job whose lock is free** (`try_write`). This needs no lease column,
//!   no timestamp comparison and no process that scans for abandoned jobs. If a worker dies, its
//!   lock is released when its lease expires.
//! - **Each job runs at least once.** If a worker fails during a job, another worker restarts the
//!   job. Side effects outside the database must therefore be idempotent.
//! - **Each result is written once.** The transaction that writes the result checks the fencing
//!   token, so a worker that was presumed dead cannot overwrite the result later.
//! - **If all remaining jobs are taken**, a worker waits for the lock of the first one instead of
//!   polling.
//!
//! The rest of the file is a demonstration. It starts three worker processes and kills one in the
//! middle of a job.

#[path = "../../../rm-net/examples/children/mod.rs"]
mod children;

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use children::{Children, TIMEOUT};
use rm_net::{Client, Node};
use rm_rwlock::fencing::sql::{SQLITE, bind};
use rm_rwlock::{AcquireError, OwnedWriteGuard};
use rusqlite::{Connection, OptionalExtension as _, TransactionBehavior, params};
use rustix::process::Signal;

type Failure = Box<dyn Error + Send + Sync>;

const JOBS: u32 = 12;
/// The shortest allowed lease. The job of a dead worker is delayed by this long.
const LEASE: Duration = Duration::from_secs(1);
/// The job that hangs on its first attempt.
const HANGS: u32 = 3;

/// Processes jobs one at a time until all are done.
async fn work(name: &str, address: &str, database: &Path) -> Result<(), Failure> {
    let client = Client::from_env().name(name).endpoint(address).await?;
    client.connected().await?; // a try request does not wait for a server
    let mut db = open(database)?;
    while let Some((job, lock)) = take(&client, &db, name).await? {
        if is_done(&db, job)? {
            continue; // another worker finished the job before we got the lock
        }
        println!("{name} has job {job}");
        tokio::select! {
            result = run(&db, name, job) => {
                let is_first = finish(&mut db, job, lock.fence(), &result?)?;
                println!("{name} has done job {job}, first: {is_first}");
            }
            why = lock.lost() => println!("{name} lost job {job}: {why}"),
        }
    }
    client.close().await;
    Ok(())
}

/// Returns an unfinished job with its lock guard, or `None` if all jobs are done.
async fn take(
    client: &Client,
    db: &Connection,
    worker: &str,
) -> Result<Option<(u32, OwnedWriteGuard)>, Failure> {
    let open = jobs_to_do(db)?;
    for &job in &open {
        let lock = client.rw_lock(name_of(job));
        match lock.try_write_owned().label(worker).await {
            Ok(guard) => return Ok(Some((job, guard))),
            Err(AcquireError::Busy { .. }) => {}
            Err(other) => return Err(other.into()),
        }
    }
    let Some(&first) = open.first() else {
        return Ok(None);
    };
    // The current worker holds the lock until it finishes the job or loses its lease.
    let lock = client.rw_lock(name_of(first));
    let guard = lock.write_owned().label(worker).timeout(TIMEOUT).await?;
    Ok(Some((first, guard)))
}

/// Writes the result, unless the job already has one or a later lock holder has written. Returns
/// whether the result was written.
fn finish(db: &mut Connection, job: u32, fence: u64, result: &str) -> Result<bool, Failure> {
    let lock = name_of(job);
    let transaction = db.transaction_with_behavior(TransactionBehavior::Immediate)?;
    transaction.execute(SQLITE.register, params![lock.as_bytes()])?;
    if transaction.execute(SQLITE.admit_write, params![lock.as_bytes(), bind(fence)?])? == 0 {
        return Ok(false); // dropping the transaction rolls it back
    }
    let update = "UPDATE jobs SET result = ? WHERE id = ? AND result IS NULL";
    let is_first = transaction.execute(update, params![result, job])? == 1;
    transaction.commit()?;
    Ok(is_first)
}

/// Performs the job and counts the attempt.
async fn run(db: &Connection, name: &str, job: u32) -> Result<String, Failure> {
    db.execute(
        "UPDATE jobs SET begun = begun + 1 WHERE id = ?",
        params![job],
    )?;
    let begun: u32 = db.query_row("SELECT begun FROM jobs WHERE id = ?", [job], |row| {
        row.get(0)
    })?;
    if job == HANGS && begun == 1 {
        println!("{name} hangs in job {job}");
        std::future::pending::<()>().await;
    }
    Ok(format!("{job} squared is {}", job * job))
}

fn jobs_to_do(db: &Connection) -> rusqlite::Result<Vec<u32>> {
    let mut query = db.prepare("SELECT id FROM jobs WHERE result IS NULL ORDER BY id")?;
    query.query_map([], |row| row.get(0))?.collect()
}

fn is_done(db: &Connection, job: u32) -> rusqlite::Result<bool> {
    let query = "SELECT result FROM jobs WHERE id = ? AND result IS NOT NULL";
    let found = db.query_row(query, [job], |row| row.get::<_, String>(0));
    Ok(found.optional()?.is_some())
}

fn name_of(job: u32) -> String {
    format!("jobs/{job}")
}

fn open(database: &Path) -> Result<Connection, Failure> {
    let db = Connection::open(database)?;
    db.busy_timeout(TIMEOUT)?;
    Ok(db)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [name, address, database] => work(name, address, Path::new(database)).await,
        _ => factory().await,
    }
}

async fn factory() -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    let database = dir.path().join("jobs.db");
    let db = open(&database)?;
    db.execute(SQLITE.create_table, [])?;
    db.execute_batch("CREATE TABLE jobs (id INTEGER PRIMARY KEY, begun INTEGER, result TEXT)")?;
    for job in 1..=JOBS {
        db.execute("INSERT INTO jobs VALUES (?, 0, NULL)", params![job])?;
    }
    let server = Node::builder().listen("127.0.0.1:0").lease(LEASE);
    let server = server.data_dir(dir.path().join("server")).start().await?;
    let address = server
        .local_addr()
        .ok_or("the server has no address")?
        .to_string();
    tokio::task::spawn_blocking(move || play(&address, &database)).await??;
    server.stop().await;

    let done = "SELECT count(*), sum(begun) FROM jobs WHERE result IS NOT NULL";
    let (done, begun): (u32, u32) = db.query_row(done, [], |row| Ok((row.get(0)?, row.get(1)?)))?;
    println!("{done} of {JOBS} jobs are done; they were begun {begun} times");
    if done == JOBS && begun > JOBS {
        Ok(())
    } else {
        Err("a job is missing".into())
    }
}

fn play(address: &str, database: &Path) -> Result<(), Failure> {
    let database = database.to_str().ok_or("the path is not valid UTF-8")?;
    let mut workers = Children::new();
    for name in ["anna", "ben", "carla"] {
        workers.start(name, &[name, address, database])?;
    }
    let line = workers.next(&format!("hangs in job {HANGS}"))?;
    let victim = line
        .split(' ')
        .next()
        .ok_or("the line does not name a worker")?;
    println!("-- {victim} is killed");
    workers.signal(victim, Signal::KILL)?;
    workers.next(&format!("has done job {HANGS}, first: true"))?;
    Ok(workers.join()?)
}
