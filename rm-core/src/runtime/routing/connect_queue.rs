//! The queue of the resources that are to be connected over one session with a creditor.

use std::collections::VecDeque;

use crate::sync::{AtomicU64, Mutex, Ordering};

/// The most that claims over one session may weigh which are not answered. About as much comes back with the answers.
const CLAIMS_BYTES_MAX: u64 = 16 << 20;
/// The resources that are to be connected over one session.
pub(in crate::runtime) struct ConnectQueue<R> {
    list: Mutex<ConnectList<R>>,
    /// The weight of the claims that are not answered.
    pub(super) claims: AtomicU64,
}

struct ConnectList<R> {
    /// Somebody holds or waits there.
    used: VecDeque<R>,
    /// Something is cached.
    unused: VecDeque<R>,
    is_under_way: bool,
    /// So many still list resources.
    listings: usize,
    /// The view by which all have been listed, until the creditor is told.
    listed: Option<u32>,
}

impl<R> Default for ConnectQueue<R> {
    fn default() -> Self {
        let list = ConnectList {
            used: VecDeque::new(),
            unused: VecDeque::new(),
            is_under_way: false,
            listings: 0,
            listed: None,
        };
        Self {
            list: Mutex::new(list),
            claims: AtomicU64::new(0),
        }
    }
}

impl<R> ConnectQueue<R> {
    pub(in crate::runtime) fn add(&self, resource: R, is_used: bool) {
        let mut list = self.list.lock();
        let ConnectList { used, unused, .. } = &mut *list;
        let queue = if is_used { used } else { unused };
        queue.push_back(resource);
    }

    /// Somebody begins to list resources.
    pub(super) fn begin_listing(&self) {
        let mut list = self.list.lock();
        list.listings += 1;
        list.listed = None;
    }

    /// Somebody has listed all there are. `epoch` is the view by which they go.
    pub(in crate::runtime) fn end_listing(&self, epoch: u32) {
        let mut list = self.list.lock();
        list.listings -= 1;
        if list.listings == 0 {
            list.listed = Some(epoch);
        }
    }

    /// Returns whether the caller is to begin.
    pub(in crate::runtime) fn begin(&self) -> bool {
        let mut list = self.list.lock();
        let is_needed = list.listed.is_some() || !list.used.is_empty() || !list.unused.is_empty();
        is_needed && !core::mem::replace(&mut list.is_under_way, true)
    }

    /// The next, if there is one.
    pub(in crate::runtime) fn next(&self) -> Option<R> {
        let mut list = self.list.lock();
        list.used.pop_front().or_else(|| list.unused.pop_front())
    }

    /// Ends the job if there is nothing left to do: everything is connected, and every claim answered, or the session `is_over`.
    /// Returns the view by which all is claimed, if that is news.
    pub(in crate::runtime) fn finish(&self, is_over: bool) -> Option<Option<u32>> {
        let mut list = self.list.lock();
        // Acquire pairs with the release of the last that was answered.
        let has_claims = !is_over && self.claims.load(Ordering::Acquire) > 0;
        if has_claims || !list.used.is_empty() || !list.unused.is_empty() {
            return None;
        }
        list.is_under_way = false;
        Some(list.listed.take())
    }

    /// Returns whether the creditor has still to be told that everything is claimed.
    pub(in crate::runtime) fn is_busy(&self) -> bool {
        let list = self.list.lock();
        list.listings > 0 || list.listed.is_some() || list.is_under_way
    }

    pub(in crate::runtime) fn has_room(&self) -> bool {
        // Relaxed: as in `OpenClaim::new`.
        self.claims.load(Ordering::Relaxed) < CLAIMS_BYTES_MAX
    }
}

impl<R> core::fmt::Debug for ConnectQueue<R> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("ConnectQueue").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_is_claimed_once_everything_that_anybody_lists_is_connected_and_answered() {
        let queue = ConnectQueue::<u8>::default();
        queue.begin_listing();
        queue.begin_listing();
        queue.add(1, true);
        queue.end_listing(7);
        assert!(queue.begin());
        assert_eq!(queue.finish(false), None, "one is not connected");
        assert!(queue.next().is_some());
        assert_eq!(queue.finish(false), Some(None), "a view is being adopted");
        queue.end_listing(8);
        assert!(queue.begin() && !queue.begin());
        queue.claims.store(1, Ordering::Relaxed);
        assert_eq!(queue.finish(false), None, "a claim is not answered");
        queue.claims.store(0, Ordering::Relaxed);
        assert_eq!(queue.finish(false), Some(Some(8)));
        assert!(!queue.begin());
    }
}
