//! Writes to a peer, either directly from the thread that queued a message or from the writer task.
//!
//! **Coalescing.** A batch of grants wakes many tasks, which then send their next requests one
//! after another. One write per request would cost both sides more than the requests themselves.
//! The tasks therefore leave writing to the writer task. The writer task first yields the CPU once,
//! so that requesting threads on the same CPU can finish. Coalescing ends when a smaller set of
//! grants or a renewal response arrives.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Buf;
use rm_core::item::Item;
use rm_core::message::Message;
use rm_protocol::session::buffers::ITEMS;
use rm_protocol::session::packet::Body;
use rm_protocol::session::{Membership, Session};
use tokio::runtime::Handle;
use tokio_util::codec::Encoder as _;

use super::Peer;
use crate::handoff::writers::WriteOutcome;
use crate::peer::connection::{Connection, Pacing, WriteBuffer};
use crate::sys::clock::read_lease_clock;
use crate::sys::executor::{self, Executor};

const LOG_TARGET: &str = "rm_net::peer::writing";

/// Number of bytes to buffer before writing.
const WRITE_BYTES: usize = 64 << 10;
/// Number of bytes to buffer before writing, while the connection has a [backlog](Pacing::Backlog).
const BACKLOG_WRITE_BYTES: usize = 16 << 10;

/// Number of in-flight items at which the peer is considered busy. A thread that queues another
/// item then leaves it to the writer task, which batches it with items from other threads. The
/// threshold is lower than the batch size of a peer that reads all of its input before responding.
const BUSY_ITEMS: usize = 8;

/// Minimum number of grants in one packet that counts as a batch.
const BATCH_GRANTS: usize = 16;

/// The recent traffic of a session. All accesses are relaxed, because the hints only select which
/// task reads or writes.
#[derive(Default)]
pub(super) struct TrafficHints {
    /// Set if the most recent grants arrived as a large batch and no lease renewal response has
    /// arrived since. Writes are coalesced while this is set.
    had_batch: AtomicBool,
    /// Set if the most recently queued message returns credit.
    pub(super) ends_with_return: AtomicBool,
}

impl Peer {
    /// Writes as much queued output as the socket accepts, and leaves the rest to the writer task.
    pub(crate) fn flush(&self) {
        if self.responses.is_open() {
            return;
        }
        let Some(connection) = self.connection() else {
            return;
        };

        // More messages will probably follow, and the writer task sends them in one write.
        let had_batch = self.hints.had_batch.load(Ordering::Relaxed);
        if had_batch || self.state().session.in_flight() >= BUSY_ITEMS {
            connection.output.task.notify_one();
        } else {
            self.write_or_wake(&connection);
        }
    }

    /// Writes the messages that a client's own request or release has queued. `executor` runs the
    /// client's sessions.
    pub(crate) fn flush_for_client(self: &Arc<Self>, executor: &Executor, caches: bool) {
        let runtime = Handle::try_current().ok();
        let is_return = self.hints.ends_with_return.load(Ordering::Relaxed);
        let is_application = !self.responses.is_open()
            && !runtime
                .as_ref()
                .is_some_and(|runtime| executor.is_on(runtime));

        // Do not count the time of a write as part of the pause between a return and a request.
        if is_application && !is_return && (caches || !self.expect_blocking_answer()) {
            self.expect_answer(runtime.as_ref());
        }

        if !caches {
            // A client without a cache may exit as soon as a release completes.
            self.wait_and_write();
        } else if is_application && is_return {
            if !self.defer_return(runtime.as_ref(), true) {
                self.flush();
            }
            self.note_return();
        } else {
            self.flush();
        }
    }

    /// Lets another task write the queued `Return` messages. Use this when no node is waiting for
    /// the returned credit.
    pub(crate) fn flush_later(&self) {
        if !self.defer_return(Handle::try_current().ok().as_ref(), false)
            && let Some(connection) = self.connection()
        {
            connection.output.task.notify_one();
        }
    }

    /// Starts or stops write coalescing, depending on whether an incoming packet is a batch of
    /// grants.
    pub(super) fn note_batch(&self, body: &Body) {
        let is_grant = |item: &&Item| matches!(item.message, Message::Grant(_));
        let is_batch = match body {
            Body::Data { items, .. } => match items.iter().filter(is_grant).count() {
                0 => return,
                grants => grants >= BATCH_GRANTS,
            },
            _ => false,
        };
        self.hints.had_batch.store(is_batch, Ordering::Relaxed);
    }

    /// Writes as much queued output as the socket accepts, regardless of how much is in flight. Use
    /// this when the caller cannot wait for the writer task.
    pub(crate) fn write_now(&self) {
        if let Some(connection) = self.connection() {
            self.write_or_wake(&connection);
        }
    }

    /// Writes as much queued output as the socket's whole send buffer accepts. Use this for the last
    /// write before the session or the process ends, because it can delay later renewals.
    pub(crate) fn write_last(&self) {
        if let Some(connection) = self.connection() {
            connection.output.wait_and_write(|output| {
                if output.pacing != Pacing::Off {
                    output.pacing = Pacing::Off;
                    connection.stream.limit_unsent(i32::MAX);
                }
                self.write_to(&connection, output)
            });
        }
    }

    /// Writes the queued output, after waiting for any other thread to finish writing.
    fn wait_and_write(&self) {
        if let Some(connection) = self.connection() {
            let write = |output: &mut _| self.write_to(&connection, output);
            connection.output.wait_and_write(write);
        }
    }

    /// Writes as much as the socket accepts, and wakes the writer task for the rest.
    fn write_or_wake(&self, connection: &Connection) {
        let write = |output: &mut _| self.write_to(connection, output);
        connection.output.write_or_wake(write);
    }

    /// Encodes and writes packets until none is left or the socket accepts no more.
    fn write_to(&self, connection: &Connection, output: &mut WriteBuffer) -> WriteOutcome {
        // A thread that queues a message after the queue was emptied asks for its own write.
        let mut has_more = true;
        loop {
            if output.bytes.is_empty() && has_more {
                let bytes = match output.pacing {
                    Pacing::Off | Pacing::Ready => WRITE_BYTES,
                    Pacing::Backlog if connection.stream.socket().is_writable() => {
                        BACKLOG_WRITE_BYTES
                    }
                    Pacing::Backlog => return WriteOutcome::Blocked,
                };
                has_more = self.fill(connection.number, output, bytes);
                output.pacing.set_backlog(has_more);
            }
            if output.bytes.is_empty() {
                return self.finish_write(connection);
            }

            match connection.stream.try_write(&output.bytes) {
                // Clearing lets the next packet reuse the same memory.
                Ok(count) if count == output.bytes.len() => output.bytes.clear(),
                Ok(count) => output.bytes.advance(count),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    output.pacing.set_backlog(true);
                    return WriteOutcome::Blocked;
                }
                Err(_) => return WriteOutcome::Closed,
            }
        }
    }

    /// Flushes the data that the stream has buffered, after the last packet has been written.
    #[inline]
    fn finish_write(&self, connection: &Connection) -> WriteOutcome {
        match connection.stream.try_flush() {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                return WriteOutcome::Blocked;
            }
            Err(_) => return WriteOutcome::Closed,
        }

        // The writer task must end when the session has nothing more to send on this connection.
        let state = self.state();
        if state.connection == connection.number && state.session.is_connected() {
            WriteOutcome::All
        } else {
            WriteOutcome::Closed
        }
    }

    /// Encodes pending packets for connection number `connection` into `output`, until `output` has
    /// `bytes`. Returns `true` if further packets may be pending.
    fn fill(&self, connection: u64, output: &mut WriteBuffer, bytes: usize) -> bool {
        while output.bytes.len() < bytes {
            // A creditor may renew a lease only for as long as its own right to lend is valid.
            let mut state = self.state();
            let mut membership = Membership::Suspended;
            if let Session::Creditor(session) = &state.session
                && state.session.owes_answer()
            {
                let terms = session.terms();
                // Release the session lock first, because `membership` takes domain locks.
                drop(state);
                membership = self.node_state.membership(self, terms);
                // Check for a dismissal after `membership`. A relay that loses a lease first
                // dismisses the affected debtors, and then stops limiting renewals by that lease.
                if self.is_dismissed() {
                    membership = Membership::Suspended;
                }
                state = self.state();
            }

            // A packet that is dequeued for an abandoned connection would be missing on the new
            // one.
            if state.connection != connection {
                return false;
            }

            let next = state.session.transmit(read_lease_clock, membership);
            let is_creditor = matches!(state.session, Session::Creditor(_));
            let renews = matches!(next, Some(Body::Renew { .. } | Body::RenewIdle { .. }));
            if !is_creditor && (renews || state.session.in_flight() > 0) {
                state.unanswered_since.get_or_insert_with(read_lease_clock);
            }
            drop(state);

            // Check the view after dequeuing, so that a response produced under a new view is sent
            // after that view.
            let is_welcome = matches!(next, Some(Body::Welcome(_)));
            if is_creditor
                && !is_welcome
                && let Some(view) = self.node_state.view_after(output.sent_epoch)
            {
                output.sent_epoch = view.epoch();
                self.encode(Body::View(view), is_creditor, output);
            }

            let Some(body) = next else {
                return false;
            };
            self.encode(body, is_creditor, output);
        }
        true
    }

    #[inline]
    fn encode(&self, body: Body, is_creditor: bool, output: &mut WriteBuffer) {
        // A creditor uses the epoch of the last view that it sent.
        let epoch = match &body {
            // Use at least the report's epoch, so that the receiver holds the report back until it
            // has adopted that view.
            Body::Report(report) => output.sent_epoch.max(report.epoch),
            _ if is_creditor => output.sent_epoch,
            _ => self.node_state.epoch(),
        };

        let packet = self.node_state.packet(epoch, body);
        if let Err(error) = output.codec.encode(&packet, &mut output.bytes) {
            // Only a query response can be too large. The requester then times out and can ask for
            // less.
            tracing::warn!(target: LOG_TARGET, peer = %self.id, %error, "a packet could not be encoded");
        }

        if let Body::Data { items, .. } = packet.body {
            ITEMS.recycle(items);
        }
    }

    /// Writes until the connection is closed.
    pub(super) async fn run_writer(self: Arc<Self>, connection: Arc<Connection>) {
        let write = |output: &mut _| self.write_to(&connection, output);
        loop {
            match connection.output.write(write) {
                WriteOutcome::All => {
                    connection.output.task.notified().await;
                    if self.hints.had_batch.load(Ordering::Relaxed) {
                        executor::yield_cpu();
                    }
                }
                WriteOutcome::Closed => return,
                WriteOutcome::Blocked => {
                    tokio::select! {
                        ready = connection.stream.writable() => if ready.is_err() { return },
                        () = connection.output.task.notified() => {}
                    }
                    tokio::task::yield_now().await;
                }
            }
        }
    }
}
