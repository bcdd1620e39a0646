//! Flushes the connections on which a batch has queued messages.

use crate::objects::send_queue::SendQueue;

/// The connections on which a batch has queued messages. Dropping this value flushes them.
///
/// The driver thread writes to the first few connections itself, because that is faster than waking
/// their tasks. Any further connections are flushed by their own tasks, concurrently with the next
/// disk write.
#[derive(Default)]
pub(super) struct PendingFlush {
    few: Vec<SendQueue>,
}

/// Maximum number of connections that the driver thread flushes itself after a batch.
const FEW: usize = 2;

impl Extend<SendQueue> for PendingFlush {
    fn extend<I: IntoIterator<Item = SendQueue>>(&mut self, send_queues: I) {
        for send_queue in send_queues {
            if self.few.iter().any(|known| known.is_same(&send_queue)) {
                continue;
            }
            if self.few.len() == FEW {
                send_queue.wake();
            } else {
                self.few.push(send_queue);
            }
        }
    }
}

impl Drop for PendingFlush {
    fn drop(&mut self) {
        self.few.iter().for_each(SendQueue::write);
    }
}
