//! The heavy workloads. Each one starts its own servers, and prints one row for each of its phases.

use std::sync::Arc;

use rm_core::inspect::{Answer, Query};
use rm_net::{AcquireError, Client, Operator};
use rm_rwlock::OwnedWriteGuard;
use rm_test_support::cli::{Daemon, http};
use rm_types::byte_range::WAITING_MAX;
use tokio::sync::Barrier;
use tokio::task::JoinSet;

use crate::{LEASE, Neighbors, Outcome};

/// Number of concurrent requests with which a client takes many locks.
const TASKS: usize = 64;

/// Number of times that the listing and the scrape are repeated.
const REPEATS: usize = 5;

/// Lets one client hold many ranges of one lock, and another request all of them.
pub(super) async fn ranges(count: usize) -> Outcome {
    let server = Daemon::start_with_lease("15s");
    let mut neighbors = Neighbors::start(&server.address, 2).await?;
    let [holder, rival] = [0, 1].map(|client| neighbors.heavy[client].byte_range("file"));
    // The rival holds one byte, so that the server lends each range separately.
    let last_byte = rival.write(u64::MAX..).await?;
    let mut guards = Vec::new();
    for index in 0..count as u64 {
        let first = (index * 7_919 % 1_000_003) * 8_192;
        guards.push(holder.write(first..first + 4_096).await?);
    }
    drop(last_byte);
    neighbors.row(&format!("Taking {count} ranges")).await?;
    let whole = submit(rival.write(..)).await?;
    // An error means that the guard was lost, which the row reports.
    let _ = guards[0].wanted().await;
    tokio::time::sleep(LEASE).await;
    drop(guards);
    drop(whole.await);
    let title = format!("One request that overlaps {count} ranges");
    neighbors.row(&title).await
}

/// Creates cycles of two transactions, first on separate locks and then on ranges of one lock.
pub(super) async fn deadlocks(count: usize) -> Outcome {
    let server = Daemon::start_with_lease("15s");
    let mut neighbors = Neighbors::start(&server.address, 10).await?;
    let barrier = Arc::new(Barrier::new(2 * count));
    let tasks = (0..2 * count).map(|index| {
        let names = [index, index ^ 1].map(|it| format!("cycle/{it}"));
        let client = neighbors.heavy[index % 10].clone();
        join_cycle(client, names, Arc::clone(&barrier))
    });
    join(tasks.collect()).await?;
    neighbors.row(&format!("{count} deadlocks")).await?;
    let clients = (2 * count).div_ceil(WAITING_MAX).clamp(2, 10);
    let tasks = (0..2 * count).map(|index| {
        let client = neighbors.heavy[index % clients].clone();
        join_range_cycle(client, index as u64, Arc::clone(&barrier))
    });
    join(tasks.collect()).await?;
    let title = format!("{count} deadlocks on ranges of one lock");
    neighbors.row(&title).await
}

/// Acquires one lock, and requests the second once all transactions hold their first.
async fn join_cycle(client: Client, names: [String; 2], barrier: Arc<Barrier>) -> Outcome {
    let [first, second] = names.map(|name| client.rw_lock(name));
    let transaction = client.lock_transaction();
    let _first = first.write_owned().transaction(&transaction).await?;
    barrier.wait().await;
    match second.write_owned().transaction(&transaction).await {
        Ok(_) | Err(AcquireError::WouldDeadlock { .. }) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Acquires one range, and requests its neighbor once all transactions hold their first range.
async fn join_range_cycle(client: Client, index: u64, barrier: Arc<Barrier>) -> Outcome {
    let [first, second] = [index, index ^ 1].map(|it| 10 * it..10 * it + 5);
    let (file, transaction) = (client.byte_range("file"), client.lock_transaction());
    let _first = file.write_owned(first).transaction(&transaction).await?;
    barrier.wait().await;
    match file.write_owned(second).transaction(&transaction).await {
        Ok(_) | Err(AcquireError::WouldDeadlock { .. }) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Queues the requests of ten clients for one lock, and serves them. A tenth are writers.
pub(super) async fn waiters(count: usize) -> Outcome {
    let server = Daemon::start_with_lease("15s");
    let mut neighbors = Neighbors::start(&server.address, 11).await?;
    let holder = neighbors.heavy[10].rw_lock("hot").write_owned().await?;
    let tasks = (0..count).map(|index| {
        let lock = neighbors.heavy[index % 10].rw_lock("hot");
        async move {
            match index / 10 % 10 {
                0 => drop(lock.write_owned().await?),
                _ => drop(lock.read_owned().await?),
            }
            Ok(())
        }
    });
    let tasks = tasks.collect();
    tokio::time::sleep(LEASE).await;
    drop(holder);
    join(tasks).await?;
    let title = format!("{count} waiters for one lock");
    neighbors.row(&title).await
}

/// Takes many locks, lists them, scrapes the metrics and disconnects.
pub(super) async fn names(count: usize) -> Outcome {
    let (server, page) = http::daemon(&[]);
    let mut neighbors = Neighbors::start(&server.address, 4).await?;
    let guards = take(&neighbors.heavy, count).await?;
    neighbors.guards.extend(guards);
    neighbors.row(&format!("Taking {count} locks")).await?;
    let mut operator = Operator::connect(&server.address, LEASE).await?;
    for _ in 0..REPEATS {
        if list(&mut operator).await? < count {
            return Err("the listing is incomplete".into());
        }
    }
    let title = format!("{REPEATS} listings of those locks");
    neighbors.row(&title).await?;
    for _ in 0..REPEATS {
        if http::get(&page, "/metrics").status != 200 {
            return Err("the scrape failed".into());
        }
    }
    let title = format!("{REPEATS} metrics scrapes with those locks");
    neighbors.row(&title).await?;
    neighbors.close_heavy().await;
    neighbors.row("Closing the clients of those locks").await
}

/// Lists all locks, and returns their number.
async fn list(operator: &mut Operator) -> Outcome<usize> {
    let (mut count, mut after) = (0, None);
    loop {
        let (prefix, limit) = (Vec::new(), u32::MAX);
        let answer = operator
            .ask(Query::List {
                prefix,
                after,
                limit,
            })
            .await?;
        let Answer::List { resources, more } = answer else {
            return Err("the server did not answer with a list".into());
        };
        count += resources.len();
        after = resources.last().map(|it| (it.type_id, it.key.clone()));
        if !more {
            return Ok(count);
        }
    }
}

/// Acquires `count` locks, which are spread over the clients.
async fn take(clients: &[Client], count: usize) -> Outcome<Vec<OwnedWriteGuard>> {
    let step = TASKS * clients.len();
    let tasks = (0..step).map(|task| {
        let client = clients[task % clients.len()].clone();
        async move {
            let mut guards = Vec::new();
            for number in (task..count).step_by(step) {
                let lock = client.rw_lock(format!("heavy/{number}"));
                guards.push(lock.write_owned().await?);
            }
            Ok(guards)
        }
    });
    Ok(join(tasks.collect()).await?.into_iter().flatten().collect())
}

async fn join<T: 'static>(tasks: JoinSet<Outcome<T>>) -> Outcome<Vec<T>> {
    tasks.join_all().await.into_iter().collect()
}

/// Submits a request that has to wait, and returns its future.
async fn submit<R: IntoFuture>(request: R) -> Outcome<impl Future<Output = R::Output>> {
    // Without `unconstrained`, the request might yield to the runtime before it is submitted.
    let mut request = Box::pin(tokio::task::unconstrained(request.into_future()));
    tokio::select! {
        biased;
        _ = &mut request => Err("a request did not wait for a conflicting holder".into()),
        () = std::future::ready(()) => Ok(request),
    }
}
