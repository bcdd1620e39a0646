//! Measures locks that a client has cached under a lease, so that acquiring them sends no packet.
//! The baseline is tokio's in-process lock. `rm-bench` measures locks in the server's own process.

use rm_net::Node;
use rm_rwlock::RwLock;

use crate::rounds::{ROUNDS, Rounds, line, timed};

/// Operations per round. A round is shorter than a scheduler time slice, so most rounds are not
/// interrupted.
const OPERATIONS: u64 = 10_000;

pub(crate) async fn run() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = Node::builder()
        .listen("127.0.0.1:0")
        .data_dir(dir.path())
        .start()
        .await;
    let server = server.expect("started");
    let endpoint = server
        .local_addr()
        .expect("the server is listening")
        .to_string();
    let client = rm_bench::client::connect(&endpoint)
        .await
        .expect("connected");
    compare(&client.rw_lock("bench")).await;
    client.close().await;
    server.stop().await;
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
