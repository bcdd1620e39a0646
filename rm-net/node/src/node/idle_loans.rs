//! The recall of idle credit before a standalone server stops without waiting for its holders.
//!
//! The server keeps lending during the recall, so the recall delays no request. It is only an
//! optimization: the stop saves the remaining loans, and their holders claim them after a restart.

use std::time::{Duration, Instant};

use rm_core::driver::Driver;

use super::Node;

/// How long the debtors may make no progress before the recall stops waiting for them.
const PROGRESS_TIMEOUT: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Node {
    /// Asks the clients for their idle credit, and waits while they return it. Holders are not
    /// notified. Returns `true` if no loan remains. Cancel safe.
    pub(crate) async fn collect_idle_credit(&self) -> bool {
        self.send_idle_recalls().await;
        self.wait_while_loans_return().await
    }

    /// Waits until no loan remains, or none has been returned for a moment. Returns `true` in the
    /// first case. Cancel safe.
    pub(super) async fn wait_while_loans_return(&self) -> bool {
        let (mut fewest, mut progress_at) = (self.totals().loans, Instant::now());
        while fewest > 0 && progress_at.elapsed() < PROGRESS_TIMEOUT {
            self.context.executor.pause(POLL_INTERVAL).await;
            let loans = self.totals().loans;
            if loans < fewest {
                (fewest, progress_at) = (loans, Instant::now());
            }
        }
        fewest == 0
    }

    /// Sends the recalls as fast as the debtors read them.
    async fn send_idle_recalls(&self) {
        let mut debtors = self.context.peers.all();
        for () in Driver::of(&self.domain).recall_idle() {
            let started = Instant::now();
            while !debtors.iter().all(|debtor| debtor.has_room()) {
                if started.elapsed() >= PROGRESS_TIMEOUT {
                    debtors.retain(|debtor| debtor.has_room());
                }
                self.context.executor.pause(POLL_INTERVAL).await;
            }
        }
    }
}
