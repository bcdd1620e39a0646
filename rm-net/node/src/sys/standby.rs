//! Wakes a sleeping worker of the server while another worker is in a long step.
//!
//! The worker that polls the sockets also runs the task that it finds, and the other workers keep
//! sleeping. No socket is then polled until that task yields. Waking a second worker for every task
//! would slow down every request, so the lease thread wakes one only when a step lasts long.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::Notify;

/// Interval between two checks while any worker is active.
const INTERVAL: Duration = Duration::from_millis(10);

/// The monitor of one runtime's workers.
#[derive(Default)]
pub(super) struct Standby {
    /// Whether the monitor waits for a worker to wake. It does not run on an idle server.
    is_asleep: AtomicBool,
    woken: Notify,
}

impl Standby {
    /// Records that a worker has woken.
    pub(super) fn on_unpark(&self) {
        // Relaxed: after a missed wakeup, the next timer of the runtime starts the monitor.
        if self.is_asleep.load(Ordering::Relaxed) && self.is_asleep.swap(false, Ordering::Relaxed) {
            self.woken.notify_one();
        }
    }

    /// Monitors the workers of `runtime`. Never returns.
    pub(super) async fn run(self: Arc<Self>, runtime: Handle) {
        let metrics = runtime.metrics();
        let mut counts = vec![0; metrics.num_workers()];
        loop {
            let (mut is_active, mut is_stuck) = (false, false);
            for (worker, former) in counts.iter_mut().enumerate() {
                // The count is even while the worker is awake.
                let count = metrics.worker_park_unpark_count(worker);
                let is_awake = count.is_multiple_of(2);
                is_stuck |= std::mem::replace(former, count) == count && is_awake;
                is_active |= is_awake;
            }
            if is_stuck {
                // The worker that runs this task then polls the sockets.
                super::task::spawn_on(&runtime, async {});
            }
            tokio::time::sleep(INTERVAL).await;
            let has_not_run = |(worker, &count)| metrics.worker_park_unpark_count(worker) == count;
            if !is_active && counts.iter().enumerate().all(has_not_run) {
                // Relaxed: see `on_unpark`.
                self.is_asleep.store(true, Ordering::Relaxed);
                self.woken.notified().await;
            }
        }
    }
}
