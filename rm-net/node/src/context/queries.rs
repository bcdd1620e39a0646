//! Inquiries: questions to peers outside the sequence, and their answers.

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rm_core::id::PeerId;
use rm_core::inspect::{Answer, Query};
use rm_core::session::packet::Body;
use rm_process::Unpoisoned as _;
use tokio::sync::oneshot;

use crate::error::InspectError;
use crate::peer::Peer;
use crate::sys::executor::Executor;

/// The questions that this node has asked and that have not been answered.
#[derive(Debug, Default)]
pub(crate) struct Inquiries {
    next: AtomicU64,
    /// By who was asked, and what the question is called: nobody answers for somebody else.
    open: Mutex<Open>,
}

type Open = HashMap<(PeerId, u64), oneshot::Sender<Answer>>;

impl Inquiries {
    /// Asks a peer, and waits for its answer.
    pub(crate) async fn ask(
        &self,
        executor: &Executor,
        peer: &Peer,
        query: Query,
        patience: Duration,
    ) -> Result<Answer, InspectError> {
        let question = |id| Body::Inspect { id, query };
        self.send(executor, peer, question, patience).await
    }

    /// Sends the packet that `question` builds from a new ID, and waits for the answer.
    pub(crate) async fn send(
        &self,
        executor: &Executor,
        peer: &Peer,
        question: impl FnOnce(u64) -> Body,
        patience: Duration,
    ) -> Result<Answer, InspectError> {
        // Relaxed: only uniqueness counts.
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let (sender, receiver) = oneshot::channel();
        let asked = (peer.id, id);
        self.lock().insert(asked, sender);
        let _forget = Forget {
            inquiries: self,
            asked,
        };
        if !peer.say(question(id)) {
            return Err(InspectError::Unavailable);
        }
        match executor.within(patience, receiver).await {
            Some(Ok(Answer::NotAllowed { text })) => Err(InspectError::NotAllowed { text }),
            Some(Ok(answer)) => Ok(answer),
            Some(Err(_)) => Err(InspectError::Unavailable),
            None => Err(InspectError::Timeout(patience)),
        }
    }

    /// An answer came. One that nobody waits for is dropped.
    pub(crate) fn on_answer(&self, from: PeerId, id: u64, answer: Answer) {
        if let Some(sender) = self.lock().remove(&(from, id)) {
            // Whoever asked may have gone.
            let _ = sender.send(answer);
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Open> {
        self.open.lock().unpoisoned()
    }
}

/// A guard that forgets a question when its asker is gone.
struct Forget<'a> {
    inquiries: &'a Inquiries,
    asked: (PeerId, u64),
}

impl Drop for Forget<'_> {
    fn drop(&mut self) {
        self.inquiries.lock().remove(&self.asked);
    }
}
