//! The queue of resources that have yet to send their claims and requests over a new creditor
//! session.

use std::collections::VecDeque;

use crate::item::IN_FLIGHT_ITEMS;
use crate::sync::{AtomicU64, Mutex, Ordering};

/// Maximum total size of the unanswered claims on one session. The answers have about the same
/// size.
const CLAIMS_BYTES_MAX: u64 = 16 << 20;

/// The resources that have yet to send their claims and requests over one session.
pub(in crate::runtime) struct ConnectQueue<R> {
    list: Mutex<ConnectList<R>>,
    /// The total size of the unanswered claims, in bytes.
    pub(super) claims: AtomicU64,
}

/// The use of a queued resource, from the most to the least urgent. A root may refuse to renew a
/// loan before it has confirmed the claim, so the loans at the end of a long queue may expire.
#[derive(Clone, Copy, Debug)]
pub(in crate::runtime) enum Urgency {
    /// The resource has a holder or a waiter.
    Used,
    /// A relay has lent the credit, so a debtor may hold it.
    Lent,
    /// The credit is only cached.
    Idle,
}

impl Urgency {
    /// Returns the bytes that a claim counts toward [`CLAIMS_BYTES_MAX`], without its value.
    pub(super) const fn claim_weight(self) -> u64 {
        match self {
            Self::Used | Self::Lent => 1 << 10,
            // A session sends in order. A backlog of these claims would delay the urgent claims of
            // the next view, so they are limited to the messages of one round trip.
            Self::Idle => CLAIMS_BYTES_MAX / IN_FLIGHT_ITEMS as u64,
        }
    }
}

struct ConnectList<R> {
    /// One queue for each [`Urgency`].
    queues: [VecDeque<R>; 3],
    /// Whether the job that connects the queued resources has started and not yet finished.
    is_job_running: bool,
    /// The number of table scans that are still adding resources to this queue.
    scans: usize,
    /// The epoch of the view for which all resources have been queued. Cleared when the creditor is
    /// told that all claims are complete.
    queued_epoch: Option<u32>,
}

impl<R> ConnectList<R> {
    fn is_empty(&self) -> bool {
        self.queues.iter().all(VecDeque::is_empty)
    }
}

impl<R> Default for ConnectQueue<R> {
    fn default() -> Self {
        let list = ConnectList {
            queues: Default::default(),
            is_job_running: false,
            scans: 0,
            queued_epoch: None,
        };
        Self {
            list: Mutex::new(list),
            claims: AtomicU64::new(0),
        }
    }
}

impl<R> ConnectQueue<R> {
    pub(crate) fn add(&self, resource: R, urgency: Urgency) {
        self.list.lock().queues[urgency as usize].push_back(resource);
    }

    /// Registers the start of a scan of the resource tables that adds resources to this queue.
    pub(super) fn begin_listing(&self) {
        let mut list = self.list.lock();
        list.scans += 1;
        list.queued_epoch = None;
    }

    /// Registers the end of a scan that added resources to this queue. `epoch` identifies the view
    /// that the resources use.
    pub(crate) fn end_listing(&self, epoch: u32) {
        let mut list = self.list.lock();
        list.scans -= 1;
        if list.scans == 0 {
            list.queued_epoch = Some(epoch);
        }
    }

    /// Returns `true` if the caller must start the job that connects the queued resources, because
    /// there is work and no job is running.
    pub(crate) fn begin(&self) -> bool {
        let mut list = self.list.lock();
        let has_work = list.queued_epoch.is_some() || !list.is_empty();
        has_work && !core::mem::replace(&mut list.is_job_running, true)
    }

    /// Returns the number of queued resources.
    pub(crate) fn queued(&self) -> usize {
        self.list.lock().queues.iter().map(VecDeque::len).sum()
    }

    /// Takes the most urgent resource.
    pub(crate) fn next(&self) -> Option<R> {
        let mut list = self.list.lock();
        list.queues.iter_mut().find_map(VecDeque::pop_front)
    }

    /// Ends the job that connects the queued resources, if it is done. It is done when the queue is
    /// empty and either all claims are answered or the session has ended (`is_over`).
    ///
    /// Returns `None` if work remains. Otherwise returns `Some(Some(epoch))` if the claims for the
    /// view `epoch` are complete and the creditor has not been told yet, or `Some(None)` if there
    /// is nothing to report.
    pub(crate) fn finish(&self, is_over: bool) -> Option<Option<u32>> {
        let mut list = self.list.lock();

        // A claim counts only once it is answered, because it may have to be sent again. Acquire
        // pairs with the release when the last claim is answered.
        let has_claims = !is_over && self.claims.load(Ordering::Acquire) > 0;
        if has_claims || !list.is_empty() {
            return None;
        }

        list.is_job_running = false;
        Some(list.queued_epoch.take())
    }

    /// Returns `true` if the creditor has yet to be notified that all claims are complete.
    pub(crate) fn is_busy(&self) -> bool {
        let list = self.list.lock();
        list.scans > 0 || list.queued_epoch.is_some() || list.is_job_running
    }

    /// Returns `true` if the unanswered claims are below their size limit.
    pub(crate) fn has_room(&self) -> bool {
        // Relaxed: see `OpenClaim::new`.
        self.claims.load(Ordering::Relaxed) < CLAIMS_BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_complete_once_all_scans_end_and_all_claims_are_answered() {
        let queue = ConnectQueue::<u8>::default();
        queue.begin_listing();
        queue.begin_listing();
        queue.add(1, Urgency::Used);
        queue.end_listing(7);
        assert!(queue.begin());
        assert_eq!(queue.finish(false), None, "one resource is not connected");
        assert!(queue.next().is_some());
        assert_eq!(queue.finish(false), Some(None), "a view is being adopted");
        queue.end_listing(8);
        assert!(queue.begin() && !queue.begin());
        queue.claims.store(1, Ordering::Relaxed);
        assert_eq!(queue.finish(false), None, "a claim is unanswered");
        queue.claims.store(0, Ordering::Relaxed);
        assert_eq!(queue.finish(false), Some(Some(8)));
        assert!(!queue.begin());
    }
}
