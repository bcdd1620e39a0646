//! Writing to a peer: by whoever has queued something, and by a task for the rest.
//!
//! **Coalescing.** A batch of grants wakes many tasks, which ask again one after the other. A write for each would cost both sides
//! more than the requests do. So they leave it to the writer task, which first yields the processor once: where they share it, the
//! askers finish their turn. That lasts until fewer grants come, or the answer to a renewal.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard, TryLockError};

use bytes::Buf;
use rm_core::message::Message;
use rm_core::session::packet::{Body, Item, Packet};
use rm_core::session::{Membership, Session};
use rm_process::Unpoisoned as _;
use tokio_util::codec::Encoder as _;

use super::Peer;
use crate::peer::connection::{Connection, WriteBuffer};
use crate::sys::clock::{look_at_clock, stamp_now};
use crate::sys::executor;

const LOG_TARGET: &str = "rm_net::peer::writing";

/// So many bytes are gathered before they are written.
const WRITE_BYTES: usize = 64 << 10;

/// Where so many items are under way, the other side is busy with them: then whoever has just queued one leaves it to the
/// writer task, which writes what others queue as well by its turn. Fewer than one batch of a peer that works
/// off what came before it answers.
const BUSY: usize = 8;

/// So many grants in one packet are a batch.
const BATCH_GRANTS: usize = 16;

/// The result of writing: whether everything there was to say has been written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wrote {
    All,
    /// The socket takes no more at the moment.
    Blocked,
    /// The connection is over.
    Closed,
}

impl Peer {
    /// Writes what is queued, as far as the socket takes it; the writer task does the rest.
    pub(crate) fn flush(&self) {
        // Relaxed: the session's lock orders this with the reader, which stores `false` before it takes that
        // lock to look for what is to be written. If we queued before it looked, it saw that; if after, we
        // see `false`.
        if self.is_reading.load(Ordering::Relaxed) {
            return;
        }
        let Some(connection) = self.connection() else {
            return;
        };
        if self.had_batch() || self.state().session.under_way() >= BUSY {
            connection.work.notify_one();
        } else {
            self.write_or_wake(&connection);
        }
    }

    /// Notes whether a packet that has come begins or ends the coalescing.
    pub(super) fn note_batch(&self, body: &Body) {
        let is_grant = |item: &&Item| matches!(item.message, Message::Grant(_));
        let is_batch = match body {
            Body::Data { items, .. } => match items.iter().filter(is_grant).count() {
                0 => return,
                grants => grants >= BATCH_GRANTS,
            },
            _ => false,
        };
        // Relaxed: it decides who writes, and not whether anybody does.
        self.had_batch.store(is_batch, Ordering::Relaxed);
    }

    fn had_batch(&self) -> bool {
        // Relaxed: see `note_batch`.
        self.had_batch.load(Ordering::Relaxed)
    }

    /// Writes what is queued, as far as the socket takes it, however much is under way: for whoever cannot wait for a task.
    pub(crate) fn write_now(&self) {
        if let Some(connection) = self.connection() {
            self.write_or_wake(&connection);
        }
    }

    /// Writes what is queued, and waits for a thread that writes at the moment: the process may end after this call.
    pub(crate) fn write_last(&self) {
        if let Some(connection) = self.connection() {
            let output = connection.output.lock();
            let output = output.unpoisoned();
            if self.write_to(&connection, output) != Wrote::All {
                connection.work.notify_one();
            }
        }
    }

    /// Writes as far as the socket takes it; the writer task does the rest.
    fn write_or_wake(&self, connection: &Connection) {
        if self.write(connection) != Wrote::All {
            connection.work.notify_one();
        }
    }

    fn write(&self, connection: &Connection) -> Wrote {
        let output = match connection.output.try_lock() {
            Ok(output) => output,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            // Whoever writes may have looked before we queued: let the task look again.
            Err(TryLockError::WouldBlock) => return Wrote::Blocked,
        };
        self.write_to(connection, output)
    }

    fn write_to(&self, connection: &Connection, mut output: MutexGuard<'_, WriteBuffer>) -> Wrote {
        loop {
            if output.bytes.is_empty() && !self.fill(connection.number, &mut output) {
                // What the stream took, and the socket did not.
                match connection.stream.try_flush() {
                    Ok(()) => {}
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                        return Wrote::Blocked;
                    }
                    Err(_) => return Wrote::Closed,
                }
                let state = self.state();
                let is_used = state.connection == connection.number;
                return if is_used && state.session.is_connected() {
                    Wrote::All
                } else {
                    Wrote::Closed
                };
            }
            match connection.stream.try_write(&output.bytes) {
                Ok(count) => output.bytes.advance(count),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Wrote::Blocked,
                Err(_) => return Wrote::Closed,
            }
        }
    }

    /// Gathers what is to be said over the connection of that number. Returns whether there was anything.
    fn fill(&self, connection: u64, output: &mut WriteBuffer) -> bool {
        while output.bytes.len() < WRITE_BYTES {
            let mut state = self.state();
            let mut membership = Membership::Suspended;
            if state.session.owes_answer() {
                // Without the session's lock: it takes locks of the domain.
                drop(state);
                membership = self.standing.membership();
                state = self.state();
            }
            if state.connection != connection {
                break;
            }
            let next = state.session.transmit(look_at_clock, membership);
            let tells = matches!(state.session, Session::Creditor(_));
            drop(state);
            let next = next.or_else(|| self.aside().pop_front());
            // After what is to be said was taken out: an answer to what came after a view was adopted goes after that view.
            let is_first = matches!(next, Some(Body::Welcome(_)));
            if tells
                && !is_first
                && let Some(view) = self.standing.view_after(output.told)
            {
                output.told = view.epoch();
                self.encode(Body::View(view), tells, output);
            }
            let Some(body) = next else {
                break;
            };
            self.encode(body, tells, output);
        }
        !output.bytes.is_empty()
    }

    fn encode(&self, body: Body, tells: bool, output: &mut WriteBuffer) {
        let packet = Packet {
            // A creditor speaks under the view that it has told.
            epoch: match &body {
                // Whoever has not adopted that view yet keeps it until then.
                Body::Report(report) => output.told.max(report.epoch),
                _ if tells => output.told,
                _ => self.standing.epoch(),
            },
            stamp: self.standing.highest_stamp(),
            wall_nanos: match body {
                Body::Renew { .. } => stamp_now().as_nanos(),
                _ => 0,
            },
            body,
        };
        if let Err(error) = output.codec.encode(&packet, &mut output.bytes) {
            // Only an answer to a question can be too large; whoever asked hears nothing, and asks for less.
            tracing::warn!(target: LOG_TARGET, peer = %self.id, %error, "a packet could not be encoded");
        }
    }

    /// Writes until the connection is over.
    pub(super) async fn run_writer(self: Arc<Self>, connection: Arc<Connection>) {
        loop {
            match self.write(&connection) {
                Wrote::All => {
                    connection.work.notified().await;
                    if self.had_batch() {
                        executor::yield_processor();
                    }
                }
                Wrote::Closed => return,
                Wrote::Blocked => {
                    tokio::select! {
                        ready = connection.stream.writable() => if ready.is_err() { return },
                        () = connection.work.notified() => {}
                    }
                    tokio::task::yield_now().await;
                }
            }
        }
    }
}
