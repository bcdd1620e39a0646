//! The transport of messages between members that have no working link.
//!
//! A member writes a batch of messages to its own key, `detour/<reg>`, and the other members
//! receive the batch through their watches. Delivery is unreliable, because the lender retransmits.
//!
//! A batch is a sequence of entries. Each has the recipient's registration number (8 bytes), the
//! length of the packet (4 bytes), and the packet in the wire format. Numbers are big-endian.

use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use rm_core::time::Time;
use rm_protocol::session::packet::Body;

use crate::transport::packets;

/// Maximum size of a batch, which is below etcd's default request limit. Further messages are
/// dropped until the batch has been written.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Minimum interval between two writes, which limits the growth of etcd's history.
const WRITE_EVERY: Duration = Duration::from_millis(20);
/// How long the last batch stays in etcd. Every node that connects has to read it.
const CLEAR_AFTER: Duration = Duration::from_secs(1);
const ENTRY_HEAD_BYTES: usize = 12;

/// The messages that are waiting to be written to etcd.
#[derive(Debug, Default)]
pub(super) struct DetourQueue {
    batch: BytesMut,
    /// The registration number of the sender of `batch`.
    from: u64,
    is_writing: bool,
    written_at: Time,
    /// Whether the sender's key still contains a batch.
    is_stored: bool,
}

impl DetourQueue {
    /// Queues a message from registration `from` to registration `to`, if it fits.
    pub(super) fn push(&mut self, from: u64, to: u64, body: Body) {
        if std::mem::replace(&mut self.from, from) != from {
            self.batch.clear();
        }
        let mut bytes = BytesMut::new();
        if rm_wire::encode(&packets::bare(body), &mut bytes).is_ok()
            && self.batch.len() + ENTRY_HEAD_BYTES + bytes.len() <= BATCH_BYTES_MAX
        {
            self.batch.put_u64(to);
            self.batch.put_u32(bytes.len() as u32);
            self.batch.put(bytes);
        }
    }

    /// Returns the time of the next write, or [`Time::MAX`] if none is planned.
    pub(super) fn next_write(&self) -> Time {
        match (self.is_writing, self.batch.is_empty()) {
            (false, false) => self.written_at.after(WRITE_EVERY),
            (false, true) if self.is_stored => self.written_at.after(CLEAR_AFTER),
            _ => Time::MAX,
        }
    }

    /// Returns the sender and the batch if a write is due. An empty batch deletes the key.
    pub(super) fn take(&mut self, now: Time) -> Option<(u64, Bytes)> {
        (now >= self.next_write()).then(|| {
            self.is_writing = true;
            self.written_at = now;
            self.is_stored = !self.batch.is_empty();
            (self.from, std::mem::take(&mut self.batch).freeze())
        })
    }

    /// Records that the write in flight has ended, whether or not it succeeded.
    pub(super) const fn on_written(&mut self) {
        self.is_writing = false;
    }
}

/// Returns the messages in `batch` that are addressed to registration `reg`. Damaged entries are
/// skipped.
pub(super) fn messages_for(reg: u64, mut batch: Bytes) -> Vec<Body> {
    let mut messages = Vec::new();
    while batch.len() >= ENTRY_HEAD_BYTES {
        let (to, length) = (batch.get_u64(), batch.get_u32() as usize);
        if length > batch.len() {
            break;
        }
        let packet = batch.split_to(length);
        if to == reg {
            messages.extend(rm_wire::decode(packet).map(|packet| packet.body));
        }
    }
    messages
}

#[cfg(test)]
mod tests {
    use rm_core::handover::report::{MemberNote, Report};

    use super::*;

    const NOW: Time = Time::from_nanos(1 << 40);

    fn ping(epoch: u32) -> Body {
        Body::Report(Report::of_note(1, MemberNote::Ping { epoch }))
    }

    #[test]
    fn recipient_gets_only_its_own_complete_messages() {
        let mut queue = DetourQueue::default();
        for (to, epoch) in [(2, 10), (3, 11), (2, 12)] {
            queue.push(1, to, ping(epoch));
        }
        let (_, batch) = queue.take(NOW).expect("a write is due");
        assert_eq!(messages_for(2, batch.slice(..batch.len() - 1)), [ping(10)]);
        assert_eq!(messages_for(2, batch), [ping(10), ping(12)]);
    }

    #[test]
    fn key_is_cleared_once_after_the_last_batch() {
        let mut queue = DetourQueue::default();
        queue.push(1, 2, ping(10));
        assert!(queue.take(NOW).is_some());
        queue.on_written();
        assert_eq!(queue.take(NOW.after(WRITE_EVERY)), None);
        assert_eq!(queue.take(NOW.after(CLEAR_AFTER)), Some((1, Bytes::new())));
        queue.on_written();
        assert_eq!(queue.next_write(), Time::MAX);
    }
}
