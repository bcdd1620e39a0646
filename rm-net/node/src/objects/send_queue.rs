//! The send queue of a connection. Either the sender or the connection's task writes the queued
//! items to the socket.
//!
//! Waking a task is slower than writing to the socket. A sender therefore writes as much as the
//! socket accepts, and the connection's task writes the rest.
//!
//! **Bounds.** If flow control has already reserved capacity for a request, the corresponding item
//! carries that permit (in `slot`) and is always accepted. No answer is therefore lost while the
//! connection is open. All other items count against a shared byte limit.

use std::fmt::Debug;
use std::io;
use std::sync::{Arc, Mutex, TryLockError};
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use rm_process::Unpoisoned as _;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, timeout, timeout_at};

use super::wire::{Said, frame};
use crate::transport::Stream;

/// Maximum memory for queued items that carry no flow-control permit. This is enough for more than
/// a million small messages between servers. If a message does not fit, the server resends it
/// later.
pub(crate) const SEND_QUEUE_MAX: usize = 512 << 20;
/// Queued items are batched into one write until it reaches this many bytes.
const WRITE_BYTES: usize = 256 << 10;
/// A ping is sent after the connection has been idle for this long.
const PING: Duration = Duration::from_secs(3);
/// The connection is closed if a blocked write makes no progress for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(120);

/// A guard that returns reserved memory when it is dropped.
pub(crate) type Reservation = Box<dyn Debug + Send + Sync>;

/// An entry of the send queue.
#[derive(Debug)]
pub(crate) struct SendItem {
    pub(crate) said: Said,
    /// The permit for the capacity that this item uses. The permit is released before the peer can
    /// receive the item, so a client that has received an answer can reuse the request's capacity.
    pub(crate) slot: Option<OwnedSemaphorePermit>,
    /// Memory that is freed after the item has been written.
    pub(crate) reserved: Vec<Reservation>,
}

impl From<Said> for SendItem {
    fn from(said: Said) -> Self {
        Self {
            said,
            slot: None,
            reserved: Vec::new(),
        }
    }
}

/// Returns the memory that a queued item occupies.
fn queued_bytes(said: &Said) -> usize {
    size_of::<SendItem>() + said.encoded_len()
}

/// The sending half of a connection's send queue. The connection ends when the last clone is
/// dropped.
#[derive(Clone, Debug)]
pub(crate) struct SendQueue {
    // This field is declared first so that it is dropped before `wake_on_drop`. The woken task then
    // sees that the channel is closed.
    queue: mpsc::UnboundedSender<SendItem>,
    /// The remaining capacity, in bytes, for items that carry no flow-control permit.
    capacity: Arc<Semaphore>,
    wake_on_drop: Arc<WakeOnDrop>,
}

/// A guard that wakes the connection's task when the guard is dropped.
#[derive(Debug)]
struct WakeOnDrop(Arc<QueueWriter>);

impl Drop for WakeOnDrop {
    fn drop(&mut self) {
        self.0.work.notify_one();
    }
}

/// The receiving half of a [`SendQueue`], which the connection's task takes over.
#[derive(Debug)]
pub(crate) struct Inlet {
    queue: mpsc::UnboundedReceiver<SendItem>,
    writer: Arc<QueueWriter>,
}

#[derive(Debug, Default)]
struct QueueWriter {
    /// The output buffer, which exists only while there is a connection.
    output: Mutex<Option<SendBuffer>>,
    work: Notify,
}

#[derive(Debug)]
struct SendBuffer {
    stream: Arc<Stream>,
    queue: mpsc::UnboundedReceiver<SendItem>,
    bytes: BytesMut,
    reserved: Vec<Reservation>,
    /// The total number of bytes written so far.
    wrote: u64,
}

/// The result of an attempt to write the queue to the socket.
#[derive(Debug)]
enum SendProgress {
    All,
    /// The socket's buffer is full, or another thread is writing.
    Blocked,
    /// The queue is empty, and all senders have been dropped.
    Over,
}

/// Creates a send queue in which items without a flow-control permit may occupy up to `max` bytes.
pub(crate) fn send_queue(max: usize) -> (SendQueue, Inlet) {
    let (sender, queue) = mpsc::unbounded_channel();
    let writer = Arc::<QueueWriter>::default();
    let send_queue = SendQueue {
        queue: sender,
        capacity: Arc::new(Semaphore::new(max)),
        wake_on_drop: Arc::new(WakeOnDrop(Arc::clone(&writer))),
    };
    (send_queue, Inlet { queue, writer })
}

impl SendQueue {
    /// Queues an item and writes it immediately if the socket is ready. Returns `false` if the
    /// queue is full or the connection has ended.
    pub(crate) fn say(&self, outgoing: impl Into<SendItem>) -> bool {
        let has_room = self.put(outgoing);
        if has_room {
            self.write();
        }
        has_room
    }

    /// Queues an item without writing it. Call [`write`](Self::write) or [`wake`](Self::wake) to
    /// send it. Returns `false` if the queue is full or the connection has ended.
    pub(crate) fn put(&self, outgoing: impl Into<SendItem>) -> bool {
        let mut item = outgoing.into();
        if item.slot.is_none() {
            let bytes = u32::try_from(queued_bytes(&item.said)).unwrap_or(u32::MAX);
            let slot = Arc::clone(&self.capacity).try_acquire_many_owned(bytes);
            item.slot = slot.ok();
        }
        item.slot.is_some() && self.queue.send(item).is_ok()
    }

    /// Writes as much of the queue as the socket accepts, and wakes the connection's task to write
    /// the rest.
    pub(crate) fn write(&self) {
        if !matches!(self.wake_on_drop.0.write(), Ok(SendProgress::All)) {
            self.wake();
        }
    }

    /// Wakes the connection's task, which then writes the queue.
    pub(crate) fn wake(&self) {
        self.wake_on_drop.0.work.notify_one();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.queue.is_closed()
    }

    /// Completes when the connection has ended.
    #[cfg(feature = "objects")]
    pub(crate) async fn closed(&self) {
        self.queue.closed().await;
    }

    /// Returns `true` if both send queues belong to the same connection.
    #[cfg(feature = "objects")]
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.queue.same_channel(&other.queue)
    }
}

impl QueueWriter {
    fn write(&self) -> io::Result<SendProgress> {
        let mut output = match self.output.try_lock() {
            Ok(output) => output,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            // Another thread is writing and may have checked the queue before this item arrived, so
            // the connection's task must check again.
            Err(TryLockError::WouldBlock) => return Ok(SendProgress::Blocked),
        };
        match &mut *output {
            Some(output) => output.write(),
            // Queued items are written as soon as the connection is established.
            None => Ok(SendProgress::All),
        }
    }

    fn set(&self, output: Option<SendBuffer>) {
        *self.output.lock().unpoisoned() = output;
    }

    /// Returns the total number of bytes written so far.
    fn wrote(&self) -> u64 {
        let output = self.output.lock().unpoisoned();
        output.as_ref().map_or(0, |output| output.wrote)
    }

    /// Appends a ping, which is an empty frame, after the frames that are already buffered.
    fn ping(&self) {
        let mut output = self.output.lock().unpoisoned();
        if let Some(output) = &mut *output {
            output.bytes.extend_from_slice(&[0; 4]);
        }
    }
}

impl SendBuffer {
    fn write(&mut self) -> io::Result<SendProgress> {
        loop {
            let is_over = self.fill();
            if self.bytes.is_empty() {
                self.reserved.clear();
                return match self.stream.try_flush() {
                    Ok(()) if is_over => Ok(SendProgress::Over),
                    Ok(()) => Ok(SendProgress::All),
                    Err(error) => blocked(error),
                };
            }
            match self.stream.try_write(&self.bytes) {
                Ok(count) => {
                    self.bytes.advance(count);
                    self.wrote += count as u64;
                }
                Err(error) => return blocked(error),
            }
            if self.bytes.is_empty() {
                self.reserved.clear();
                // Free the buffer after a large response instead of keeping it for small ones.
                if self.bytes.capacity() > 2 * WRITE_BYTES {
                    self.bytes = BytesMut::new();
                }
            }
        }
    }

    /// Encodes queued items into the buffer. Returns `true` if the queue is empty and all senders
    /// have been dropped.
    fn fill(&mut self) -> bool {
        while self.bytes.len() < WRITE_BYTES {
            match self.queue.try_recv() {
                Ok(next) => {
                    frame::append(next.said, &mut self.bytes);
                    self.reserved.extend(next.reserved);
                }
                Err(TryRecvError::Empty) => return false,
                Err(TryRecvError::Disconnected) => return true,
            }
        }
        false
    }
}

fn blocked(error: io::Error) -> io::Result<SendProgress> {
    match error.kind() {
        io::ErrorKind::WouldBlock => Ok(SendProgress::Blocked),
        _ => Err(error),
    }
}

/// A guard that detaches the connection from the writer when the connection's task ends or is
/// dropped.
struct Connected<'a>(&'a QueueWriter);

impl Drop for Connected<'_> {
    fn drop(&mut self) {
        self.0.set(None);
    }
}

impl Inlet {
    /// Writes the items that senders could not write themselves, until the connection ends. Returns
    /// the reason why it ended.
    pub(super) async fn run(self, stream: Arc<Stream>) -> String {
        let Self { queue, writer } = self;
        writer.set(Some(SendBuffer {
            stream: Arc::clone(&stream),
            queue,
            bytes: BytesMut::new(),
            reserved: Vec::new(),
            wrote: 0,
        }));
        let _connected = Connected(&writer);
        let mut last = (0, Instant::now());
        loop {
            let wrote = writer.write();
            let now = (writer.wrote(), Instant::now());
            if now.0 > last.0 {
                last = now;
            }
            match wrote {
                Ok(SendProgress::All) => {
                    let is_quiet = timeout(PING, writer.work.notified()).await.is_err();
                    if is_quiet && writer.wrote() == last.0 {
                        writer.ping();
                    }
                    last.1 = Instant::now();
                }
                Ok(SendProgress::Blocked) => {
                    let ready = async {
                        tokio::select! {
                            ready = stream.writable() => ready,
                            () = writer.work.notified() => Ok(()),
                        }
                    };
                    match timeout_at(last.1 + WRITE_TIMEOUT, ready).await {
                        Ok(Ok(())) => tokio::task::yield_now().await,
                        Ok(Err(error)) => return error.to_string(),
                        Err(_) => return format!("the peer read nothing for {WRITE_TIMEOUT:?}"),
                    }
                }
                Ok(SendProgress::Over) => return "the send queue was closed".into(),
                Err(error) => return error.to_string(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixStream;

    use super::*;
    use crate::objects::wire::frame::ObjectFrame;
    use crate::objects::wire::pb;

    fn request(number: u64) -> Said {
        let query = None;
        Said::Request(pb::Request {
            number,
            question: query,
        })
    }

    /// Creates a send queue and a socket pair. The last element of the returned tuple is the socket
    /// that receives the sent items.
    fn connected(max: usize) -> (SendQueue, Inlet, Arc<Stream>, UnixStream) {
        let (near, far) = UnixStream::pair().expect("a pair");
        let (send_queue, inlet) = send_queue(max);
        (
            send_queue,
            inlet,
            Arc::new(Stream::unix(near).expect("a stream")),
            far,
        )
    }

    async fn next(far: &mut UnixStream, input: &mut BytesMut) -> u64 {
        loop {
            match frame::next(input).expect("whole frames") {
                Some(ObjectFrame::Said(Said::Request(request))) => return request.number,
                Some(ObjectFrame::Empty) => {}
                Some(other) => panic!("{other:?}"),
                None => {
                    let read = tokio::io::AsyncReadExt::read_buf(far, input).await;
                    assert!(read.expect("read") > 0, "the connection ended");
                }
            }
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn concurrent_senders_deliver_whole_frames_in_per_sender_order() {
        const EACH: u64 = 2_000;
        let (send_queue, inlet, stream, mut far) = connected(SEND_QUEUE_MAX);
        let task = tokio::spawn(inlet.run(stream));
        let speakers: Vec<_> = (0..3)
            .map(|speaker| {
                let send_queue = send_queue.clone();
                std::thread::spawn(move || {
                    for number in 0..EACH {
                        assert!(
                            send_queue.say(request(speaker * EACH + number)),
                            "the queue has capacity"
                        );
                    }
                })
            })
            .collect();
        let (mut input, mut expected) = (BytesMut::new(), [0; 3]);
        for _ in 0..3 * EACH {
            let number = next(&mut far, &mut input).await;
            let speaker = usize::try_from(number / EACH).expect("one of three");
            assert_eq!(
                number % EACH,
                expected[speaker],
                "order of sender {speaker}"
            );
            expected[speaker] += 1;
        }
        for speaker in speakers {
            speaker.join().expect("no panic");
        }
        drop(send_queue);
        let why = task.await.expect("no panic");
        assert_eq!(why, "the send queue was closed");
    }

    #[tokio::test]
    async fn items_queued_before_connecting_are_bounded_and_written_first() {
        let (send_queue, inlet, stream, mut far) = connected(2 * queued_bytes(&request(1)));
        assert!(send_queue.say(request(1)) && send_queue.say(request(2)));
        assert!(!send_queue.say(request(3)), "the queue is full");
        let task = tokio::spawn(inlet.run(stream));
        let mut input = BytesMut::new();
        assert_eq!(next(&mut far, &mut input).await, 1);
        assert_eq!(next(&mut far, &mut input).await, 2);
        assert!(send_queue.say(request(4)));
        assert_eq!(next(&mut far, &mut input).await, 4);
        drop(far);
        // The sender's write fails, and the sender wakes the task, which then ends.
        send_queue.say(request(5));
        assert!(!task.await.expect("no panic").is_empty());
        assert!(send_queue.is_closed() && !send_queue.say(request(6)));
    }
}
