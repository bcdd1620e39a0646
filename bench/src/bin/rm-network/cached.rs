//! Measures locks that a client has cached under a lease, so that acquiring them sends no packet.
//! The baseline is tokio's in-process lock.

use std::sync::Arc;

use rm_bench::baseline::process_cpu_time;
use rm_bench::service::Service;
use rm_rwlock::RwLock;

use crate::rounds::{ROUNDS, Rounds, line, timed};

/// Operations per round. A round is shorter than a scheduler time slice, so most rounds are not
/// interrupted.
const OPERATIONS: u64 = 10_000;

pub(crate) async fn run(endpoint: &str) {
    let client = rm_bench::client::connect(endpoint)
        .await
        .expect("connected");
    compare(&client.rw_lock("bench")).await;
    compare_contended(Arc::new(client.rw_lock("bench"))).await;
    client.close().await;
}

async fn compare(ours: &RwLock) {
    let baseline = tokio::sync::RwLock::new(());
    let (mut read, mut read_beside) = (Rounds::default(), Rounds::default());
    let (mut write, mut write_beside) = (Rounds::default(), Rounds::default());
    let mut labeled = Rounds::default();
    // Acquire the write lock once to borrow all of the lock's credit, which then stays cached.
    drop(ours.write().await.expect("granted"));
    for _ in 0..ROUNDS {
        let spent = timed(async {
            for _ in 0..OPERATIONS {
                drop(ours.read().await.expect("cached"));
            }
        });
        read.add(spent.await, OPERATIONS);
        let spent = timed(async {
            for _ in 0..OPERATIONS {
                drop(ours.read().label("report").await.expect("cached"));
            }
        });
        labeled.add(spent.await, OPERATIONS);
        let spent = timed(async {
            for _ in 0..OPERATIONS {
                drop(baseline.read().await);
            }
        });
        read_beside.add(spent.await, OPERATIONS);
        let spent = timed(async {
            for _ in 0..OPERATIONS {
                drop(ours.write().await.expect("cached"));
            }
        });
        write.add(spent.await, OPERATIONS);
        let spent = timed(async {
            for _ in 0..OPERATIONS {
                drop(baseline.write().await);
            }
        });
        write_beside.add(spent.await, OPERATIONS);
    }
    let baseline_read = read_beside.median();
    line(
        "read, cached under a lease; tokio's",
        read.median(),
        baseline_read,
    );
    line(
        "read with a label, cached; tokio's without",
        labeled.median(),
        baseline_read,
    );
    line(
        "write, cached under a lease; tokio's",
        write.median(),
        write_beside.median(),
    );
}

/// Compares the CPU time per request while many tasks share the lock.
async fn compare_contended(ours: Arc<RwLock>) {
    const REQUESTS: u64 = 50_000;

    let baseline = Arc::new(tokio::sync::RwLock::new(()));
    for (tasks, writes) in [(8, 5), (64, 5), (1_000, 5), (1_000, 1)] {
        let service = Service {
            tasks,
            writes,
            work: 500,
        };
        let (mut our_rounds, mut baseline_rounds) = (Rounds::default(), Rounds::default());
        for _ in 0..7 {
            let start = process_cpu_time();
            service.run(&ours, REQUESTS).await;
            let middle = process_cpu_time();
            service.run(&baseline, REQUESTS).await;
            our_rounds.add(middle - start, REQUESTS);
            baseline_rounds.add(process_cpu_time() - middle, REQUESTS);
        }

        let what = format!("CPU, {tasks} tasks, {writes}% writes; tokio's");
        line(&what, our_rounds.median(), baseline_rounds.median());
    }
}
