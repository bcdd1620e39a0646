//! The server's liveness check. It verifies that the server's threads are running tasks and that
//! the ledger mutexes can be locked.
//!
//! Only one check runs at a time. If a check is stuck, later callers wait for it and time out,
//! instead of each blocking another thread. One check serves all callers that arrived before it
//! started.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rm_node::Node;
use rm_node::internal::NodeExt as _;
use tokio::sync::Mutex;

/// Timeout of a check. It leaves enough time to compute totals over millions of resources.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A liveness check for a node.
#[derive(Clone, Debug)]
pub(crate) struct LivenessCheck {
    node: Node,
    /// The sequence number of the last completed check. The task that locks this mutex runs the
    /// next check.
    turn: Arc<Mutex<u64>>,
    /// The number of checks that have started.
    begun: Arc<AtomicU64>,
    timeout: Duration,
}

impl LivenessCheck {
    pub(crate) fn of(node: &Node) -> Self {
        Self {
            node: node.clone(),
            turn: Arc::default(),
            begun: Arc::default(),
            timeout: TIMEOUT,
        }
    }

    /// Returns `true` if the server is alive. This method is cancel safe: a check that has started
    /// runs to completion.
    pub(crate) async fn beats(&self) -> bool {
        let look = async {
            // Relaxed is enough. This value only decides whether a later check can answer this
            // call, and that check's result is read under the mutex.
            let asked = self.begun.load(Ordering::Relaxed);
            let mut turn = Arc::clone(&self.turn).lock_owned().await;
            if *turn > asked {
                return true;
            }
            let number = self.begun.fetch_add(1, Ordering::Relaxed) + 1;
            let node = self.node.clone();
            let check = move || {
                drop(node.status());
                *turn = number;
            };
            self.node.run_health_check(check).await
        };
        tokio::time::timeout(self.timeout, look)
            .await
            .unwrap_or(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_check_serves_all_callers_that_arrived_before_it() {
        let liveness = LivenessCheck::of(&Node::in_process());
        let stuck = Arc::clone(&liveness.turn).lock_owned().await;
        let beats: Vec<_> = (0..100)
            .map(|_| {
                let liveness = liveness.clone();
                tokio::spawn(async move { liveness.beats().await })
            })
            .collect();
        // Let all callers start waiting.
        tokio::task::yield_now().await;
        drop(stuck);
        for beat in beats {
            assert!(beat.await.expect("no panic"));
        }
        assert_eq!(liveness.begun.load(Ordering::Relaxed), 1);
    }

    #[tokio::test]
    async fn node_is_alive_unless_a_check_is_stuck() {
        let mut liveness = LivenessCheck::of(&Node::in_process());
        assert!(liveness.beats().await);
        liveness.timeout = Duration::from_millis(1);
        let stuck = Arc::clone(&liveness.turn).lock_owned().await;
        assert!(!liveness.beats().await);
        drop(stuck);
        liveness.timeout = TIMEOUT;
        assert!(liveness.beats().await);
    }
}
