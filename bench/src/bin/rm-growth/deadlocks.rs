//! Lock transactions that deadlock. These workloads measure elapsed time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rm_bench::table;
use rm_net::{AcquireError, Client};
use tokio::sync::Barrier;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::fixture::{Fixture, Outcome};

/// The time after which a workload is abandoned.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn run(size: usize) -> Outcome {
    let fixture = Fixture::start(10, "15s").await?;
    let clients = &fixture.clients;
    table::print_header("| Deadlocks | Transactions finished | Elapsed time |");
    for (transfers, accounts) in [(100, 10), (300, 100), (size, 10)] {
        let mut random = fastrand::Rng::with_seed(1);
        let tasks = (0..transfers).map(|index| {
            let from = random.u64(..accounts);
            let to = (from + 1 + random.u64(..accounts - 1)) % accounts;
            transfer(clients[index % 4].clone(), from, to)
        });
        let title = format!("{transfers} transfers over {accounts} accounts");
        report(&title, tasks.collect()).await?;
    }
    for (cycles, length) in [(1, 100), (size, 2)] {
        let barrier = Arc::new(Barrier::new(cycles * length));
        let tasks = (0..cycles * length).map(|index| {
            let names = [index, index + 1].map(|it| format!("{}/{}", index / length, it % length));
            join_cycle(clients[index % 10].clone(), names, Arc::clone(&barrier))
        });
        let title = format!("cycles of {length} transactions, {cycles} concurrently");
        report(&title, tasks.collect()).await?;
    }
    let client = clients[0].clone();
    let twice = async move {
        match transfer(client, 0, 0).await {
            Ok(()) => Err("a transaction acquired the same write lock twice".into()),
            Err(_) => Ok(()),
        }
    };
    let title = "the same lock twice, until an error ends the retry loop";
    report(title, JoinSet::from_iter([twice])).await?;
    fixture.finish().await;
    Ok(())
}

async fn report(title: &str, mut tasks: JoinSet<Outcome>) -> Outcome {
    let (start, count) = (Instant::now(), tasks.len());
    let remaining = || TIMEOUT.saturating_sub(start.elapsed());
    while let Ok(Some(outcome)) = timeout(remaining(), tasks.join_next()).await {
        outcome??;
    }
    let (done, seconds) = (count - tasks.len(), start.elapsed().as_secs_f64());
    println!("| {title} | {done} of {count} | {seconds:.2} s |");
    tasks.shutdown().await;
    Ok(())
}

/// Locks two accounts for a millisecond, with the retry loop of the deadlock guide.
async fn transfer(client: Client, from: u64, to: u64) -> Outcome {
    let [from, to] = [from, to].map(|account| client.rw_lock(format!("accounts/{account}")));
    let mut transaction = client.lock_transaction();
    loop {
        let first = from.write_owned().transaction(&transaction).await?;
        match to.write_owned().transaction(&transaction).await {
            Ok(_second) => {
                sleep(Duration::from_millis(1)).await;
                return Ok(());
            }
            Err(AcquireError::WouldDeadlock { .. }) => drop(first),
            Err(error) => return Err(error.into()),
        }
        transaction = transaction.retry();
    }
}

/// Acquires one lock, and requests the second once all transactions hold their first.
pub(crate) async fn join_cycle(
    client: Client,
    names: [String; 2],
    barrier: Arc<Barrier>,
) -> Outcome {
    let [first, second] = names.map(|name| client.rw_lock(name));
    let transaction = client.lock_transaction();
    let _first = first.write_owned().transaction(&transaction).await?;
    barrier.wait().await;
    match second.write_owned().transaction(&transaction).await {
        Ok(_) | Err(AcquireError::WouldDeadlock { .. }) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
