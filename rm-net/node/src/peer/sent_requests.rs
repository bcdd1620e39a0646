//! A flag that tells the supervisor when a request may be waiting at the creditor.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

/// Whether a request was sent since the supervisor last checked.
#[derive(Debug, Default)]
pub(crate) struct SentRequests {
    /// Relaxed: the flag guards no data. A request is queued under its resource's lock, which the
    /// supervisor takes after it has cleared the flag.
    is_set: AtomicBool,
    changed: Notify,
}

impl SentRequests {
    pub(crate) fn note(&self) {
        if !self.is_set.load(Ordering::Relaxed) {
            self.is_set.store(true, Ordering::Relaxed);
            self.changed.notify_one();
        }
    }

    /// Clears the flag. Returns `true` if it was set.
    pub(crate) fn take(&self) -> bool {
        self.is_set.swap(false, Ordering::Relaxed)
    }

    /// Waits until the flag is set. Cancel safe.
    pub(crate) async fn until_sent(&self) {
        while !self.is_set.load(Ordering::Relaxed) {
            self.changed.notified().await;
        }
    }
}
