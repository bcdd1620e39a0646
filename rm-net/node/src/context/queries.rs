//! Tracks queries to peers and matches them with their responses. Both are sent out of band,
//! outside the session's ordered message stream.

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rm_core::id::PeerId;
use rm_core::inspect::Answer;
use rm_process::Unpoisoned as _;
use rm_protocol::session::packet::Body;
use tokio::sync::oneshot;

use crate::error::InspectError;
use crate::peer::Peer;
use crate::sys::executor::Executor;

/// The queries from this node that are waiting for a response.
#[derive(Debug, Default)]
pub(crate) struct PendingQueries {
    next: AtomicU64,
    /// The response channels, keyed by peer and query ID so that one peer cannot answer a query
    /// sent to another.
    open: Mutex<Open>,
}

type Open = HashMap<(PeerId, u64), oneshot::Sender<Answer>>;

impl PendingQueries {
    /// Calls `query` with a new query ID, sends the resulting packet, and waits for the answer.
    pub(crate) async fn send(
        &self,
        executor: &Executor,
        peer: &Peer,
        query: impl FnOnce(u64) -> Body,
        timeout: Duration,
    ) -> Result<Answer, InspectError> {
        // Relaxed: the ID only has to be unique.
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let (sender, receiver) = oneshot::channel();
        let asked = (peer.id, id);
        self.lock().insert(asked, sender);
        let _forget = PendingQueryGuard {
            queries: self,
            asked,
        };
        if !peer.send_out_of_band(query(id)) {
            return Err(InspectError::Unavailable);
        }
        match executor.within(timeout, receiver).await {
            Some(Ok(Answer::NotAllowed { text })) => Err(InspectError::NotAllowed { text }),
            Some(Ok(answer)) => Ok(answer),
            Some(Err(_)) => Err(InspectError::Unavailable),
            None => Err(InspectError::Timeout(timeout)),
        }
    }

    /// Delivers a response to the waiting caller. Drops the response if no caller is waiting.
    pub(crate) fn on_answer(&self, from: PeerId, id: u64, answer: Answer) {
        if let Some(sender) = self.lock().remove(&(from, id)) {
            // The caller may have stopped waiting.
            let _ = sender.send(answer);
        }
    }

    /// Fails the queries to `peer`, whose session has ended.
    pub(crate) fn on_session_end(&self, peer: PeerId) {
        // Drop the senders after unlocking, because that wakes the callers.
        let is_to_peer = |(to, _): &(PeerId, u64), _: &mut _| *to == peer;
        let failed: Vec<_> = self.lock().extract_if(is_to_peer).collect();
        drop(failed);
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Open> {
        self.open.lock().unpoisoned()
    }
}

/// A guard that removes a pending query when its caller stops waiting.
struct PendingQueryGuard<'a> {
    queries: &'a PendingQueries,
    asked: (PeerId, u64),
}

impl Drop for PendingQueryGuard<'_> {
    fn drop(&mut self) {
        self.queries.lock().remove(&self.asked);
    }
}
