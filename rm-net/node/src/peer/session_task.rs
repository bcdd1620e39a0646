//! The task that runs a session across its successive connections. It reads packets, fires timers
//! and delivers the results.
//!
//! **Connections.** The code that accepts or dials a connection hands it over with [`Peer::offer`],
//! and at most one connection is pending. The task switches to it between two inputs and drops the
//! previous connection. Everything read from the previous connection has been delivered by then.
//! Unread data was not acknowledged, so the peer resends it.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use rm_core::session::packet::{Body, Packet, RefuseCode};
use rm_core::session::{EndReason, SessionEffects};
use rm_core::time::Time;
use rm_process::Unpoisoned as _;
use rm_wire::frame::PacketCodec;

use super::timer::Alarm;
use super::{Handler, NextConnection, Peer, tell};
use crate::peer::connection::{Connection, PendingConnection};
use crate::peer::node_state::SharedNodeState;
use crate::sys::clock::{read_lease_clock, recent};
use crate::sys::executor::AbortOnDrop;

const LOG_TARGET: &str = "rm_net::peer::session_task";

/// Maximum number of bytes per read.
const READ_BYTES: usize = 64 << 10;

/// The timeout for writing a `Bye` to a debtor. The same timeout then applies to waiting for the
/// debtor to receive it.
const DISCONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long to wait for a creditor to receive a `Bye`.
const BYE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for the creditor to make progress when other messages are queued ahead of the
/// `Bye` packet. After this timeout, those messages may be lost.
const DISCONNECT_STEP: Duration = Duration::from_secs(15);
/// Maximum total duration of a disconnect from a creditor.
pub(crate) const DISCONNECT_MAX: Duration = Duration::from_secs(60);

/// Maximum time that the session's task sleeps while messages are in flight. During that time other
/// tasks also write to the peer, and their writes may move the next deadline.
const NAP: Duration = Duration::from_millis(250);

/// Number of consecutive reads after which the task yields to timers and other tasks, no matter how
/// much the peer sends.
const READS_IN_A_ROW: u32 = 16;

/// The read state of a connection, owned by the session's task.
pub(crate) struct Reading {
    connection: Arc<Connection>,
    codec: PacketCodec,
    input: BytesMut,
    /// A packet that belongs to a cluster view that this node has not adopted yet. Reading pauses
    /// until the view is adopted.
    held: Option<Box<Packet>>,
}

/// The reason why a session stopped using a connection.
enum Close {
    /// The session no longer needs the connection, or the connection broke.
    Over,
    /// The peer violated the protocol.
    Offense(String),
    /// The session continues over a newer connection.
    Replaced(Reading),
}

impl Peer {
    /// Offers a new connection to the session, and closes any previously offered connection that is
    /// still pending. If the session has already ended, notifies the peer instead.
    pub(crate) fn offer(&self, pending: PendingConnection) {
        let mut next = self.next.lock().unpoisoned();
        let former = match &mut *next {
            NextConnection::Open(place) => place.replace(Box::new(pending)),
            NextConnection::Closed => {
                drop(next);
                return turn_away(&self.node_state, pending, "the session has ended");
            }
        };
        drop(next);
        drop(former);
        self.changed.notify_one();
    }

    fn take_pending(&self) -> Option<PendingConnection> {
        let mut next = self.next.lock().unpoisoned();
        match &mut *next {
            NextConnection::Open(place) => place.take().map(|pending| *pending),
            NextConnection::Closed => None,
        }
    }

    /// Closes an unresponsive connection. The session's task then treats it as broken.
    pub(crate) fn hang_up(&self) {
        if let Some(connection) = self.connection() {
            connection.close();
        }
    }

    /// Runs the session across successive connections until it ends. A restored session has no
    /// first connection.
    pub(crate) async fn run(
        self: &Arc<Self>,
        first: Option<PendingConnection>,
        handler: &mut dyn Handler,
    ) {
        self.state().connection += 1;
        let mut next = match first {
            Some(first) => Some(self.install(first)),
            None => self.wait_for_connection(handler).await,
        };
        while let Some(reading) = next.take() {
            next = match self.run_connection(reading, handler).await {
                Some(later) => Some(later),
                None => self.wait_for_connection(handler).await,
            };
        }
        let mut next = self.next.lock().unpoisoned();
        let late = std::mem::replace(&mut *next, NextConnection::Closed);
        drop(next);
        if let NextConnection::Open(Some(pending)) = late {
            turn_away(&self.node_state, *pending, "the session has ended");
        }
    }

    /// Makes `pending` the session's connection, using the session's current connection number.
    fn install(&self, pending: PendingConnection) -> Reading {
        let PendingConnection {
            stream,
            // This is the same as the session's identity, because only that identity may resume the
            // session.
            identity: _,
            mut codec,
            input,
            hello,
            room,
            call,
        } = pending;
        if hello.is_some() {
            codec.on_session();
        }
        let number = self.state().connection;
        // Discard the out-of-band packets of the previous connection. The queries that they belong
        // to have timed out or soon will.
        self.aside().clear();
        let connection = Arc::new(Connection::new(number, stream, (room, call)));
        let place = self.connection.write();
        *place.unpoisoned() = Some(Arc::clone(&connection));
        Reading {
            connection,
            codec,
            input,
            held: None,
        }
    }

    /// Resumes the session over the offered connection, if there is one and the session can be
    /// resumed.
    fn take_over(&self, handler: &mut dyn Handler) -> Option<Reading> {
        let pending = self.take_pending()?;
        let mut fx = SessionEffects::new();
        let mut resumed = Ok(());
        self.input(|state| {
            let hello = pending.hello.as_ref();
            resumed = state.session.resume(read_lease_clock(), hello, &mut fx);
            if resumed.is_ok() {
                // Increment the connection number under the same lock, so that the response is not
                // sent over the previous connection.
                state.connection += 1;
            }
        });
        let reading = match resumed {
            Ok(()) => Some(self.install(pending)),
            Err(why) => {
                turn_away(&self.node_state, pending, &format!("it {why}"));
                None
            }
        };
        tell(handler)(read_lease_clock(), &mut fx);
        reading
    }

    /// Runs one connection until it breaks or is no longer needed. Returns the connection that
    /// replaced it, if any.
    async fn run_connection(
        self: &Arc<Self>,
        mut reading: Reading,
        handler: &mut dyn Handler,
    ) -> Option<Reading> {
        let connection = Arc::clone(&reading.connection);
        let writer = Arc::clone(self).run_writer(Arc::clone(&connection));
        let mut writer = AbortOnDrop::new(tokio::spawn(writer));
        handler.on_connection();
        let close = self.converse(&mut reading, &mut writer, handler).await;
        match close {
            Close::Replaced(later) => {
                connection.close();
                return Some(later);
            }
            Close::Offense(why) => {
                tracing::warn!(target: LOG_TARGET, peer = %self.id, name = self.name, why, "closing the connection");
                let text = why.clone();
                handler.on_violation(&text);
                self.act(tell(handler), |session, now, fx| {
                    session.abandon(now, EndReason::Wronged { why }, fx);
                });
                let code = RefuseCode::Protocol;
                self.say(Body::Refuse { code, text });
                // Write directly, because the writer task may have ended with the session.
                self.write_last();
            }
            Close::Over => {
                if self.is_open() {
                    self.on_disconnect(handler);
                }
            }
        }
        if !self.can_resume() {
            tokio::select! {
                () = self.part(&mut writer, &mut reading) => {}
                () = self.superseded() => {}
            }
            self.on_disconnect(handler);
        }
        drop(writer);
        connection.close();
        let place = self.connection.write();
        *place.unpoisoned() = None;
        None
    }

    /// Exchanges packets in both directions. This is the main phase of
    /// [`run_connection`](Self::run_connection).
    async fn converse(
        &self,
        reading: &mut Reading,
        writer: &mut AbortOnDrop<()>,
        handler: &mut dyn Handler,
    ) -> Close {
        // Reuse `alarm` and `changed` across iterations, so that a packet costs neither a new timer
        // nor a new waiter registration.
        let mut alarm = Alarm::new();
        let mut changed = pin!(self.changed.notified());
        let mut reads = 0;
        loop {
            if let Some(close) = self.check_requests(handler) {
                return close;
            }
            let Reading {
                connection,
                codec,
                input,
                held,
            } = reading;
            if let Err(why) = self.on_input(connection, (codec, input, held), handler) {
                return Close::Offense(why);
            }
            if reads == READS_IN_A_ROW {
                reads = 0;
                self.on_tick(handler);
                tokio::task::yield_now().await;
            }
            if !self.is_open() {
                return Close::Over;
            }
            tokio::select! {
                biased;
                // Poll this first, so that the other branches are skipped when data is available.
                // Requests from other tasks are still checked before each input, and timers after
                // `READS_IN_A_ROW` reads.
                ready = connection.stream.readable(), if held.is_none() => {
                    match ready.and_then(|()| connection.stream.try_read_buf(input, READ_BYTES)) {
                        Ok(0) => return Close::Over,
                        Ok(_) => reads += 1,
                        // Count this as a read too, because a peer can keep TLS busy with records
                        // that carry no data.
                        Err(error) if error.kind() == io::ErrorKind::WouldBlock => reads += 1,
                        Err(error) => {
                            handler.on_broken(&error);
                            return Close::Over;
                        }
                    }
                }
                () = &mut changed => {
                    changed.set(self.changed.notified());
                    alarm.unset();
                }
                () = adopted(&self.node_state, held.as_deref()), if held.is_some() => {}
                // The writer task ends when the connection does.
                () = writer.ended() => return Close::Over,
                // Poll this last. No other branch is ready, so the run of consecutive reads has
                // ended.
                () = async { reads = 0; self.tick_due(&mut alarm).await } => self.on_tick(handler),
            }
        }
    }

    /// Waits until the debtor opens a newer session or exits. Cancel safe.
    async fn superseded(&self) {
        while !self.is_superseded() && !self.has_exited() {
            self.changed.notified().await;
        }
    }

    /// Handles other tasks' requests to this session, before any further input is delivered. If the
    /// connection must be closed, returns the reason.
    fn check_requests(&self, handler: &mut dyn Handler) -> Option<Close> {
        // The debtor has abandoned this session and opened a newer one.
        if self.is_superseded() {
            self.on_superseded(handler);
            return Some(Close::Over);
        }
        if self.node_state.is_handing_over() {
            return Some(Close::Over);
        }
        if self.has_exited() {
            // A forked child may keep the socket open. Data that has arrived remains readable.
            self.hang_up();
        }
        if self.is_dismissed() && self.can_resume() {
            let why = "this node is closing the session: connect again";
            self.act(tell(handler), |session, now, fx| session.bye(now, why, fx));
            return Some(Close::Over);
        }
        if let Some(&full) = self.overrun.get()
            && self.can_resume()
        {
            tracing::warn!(target: LOG_TARGET, peer = %self.id, name = self.name, "the peer is not reading: {full}");
            self.act(tell(handler), |session, now, fx| {
                session.abandon(now, EndReason::Overrun(full), fx);
            });
            return Some(Close::Over);
        }
        self.take_over(handler).map(Close::Replaced)
    }

    /// Runs the session without a connection until it gets a new one. Returns `None` if the session
    /// is terminated first.
    async fn wait_for_connection(&self, handler: &mut dyn Handler) -> Option<Reading> {
        while !self.is_terminated() {
            if self.has_exited() {
                self.on_exited(handler);
                break;
            }
            if self.node_state.is_handing_over() {
                self.park().await;
            }
            match self.check_requests(handler) {
                Some(Close::Replaced(reading)) => return Some(reading),
                // Check again, because one notification may cover several requests.
                Some(Close::Over | Close::Offense(_)) => continue,
                None => {}
            }
            if self.is_terminated() {
                break;
            }
            let mut alarm = Alarm::new();
            tokio::select! {
                () = self.changed.notified() => {}
                () = self.tick_due(&mut alarm) => self.on_tick(handler),
            }
        }
        None
    }

    /// Waits until the final packets are written and the peer has received them. The wait is short,
    /// unless the peer is a creditor that is still processing earlier messages.
    async fn part(&self, writer: &mut AbortOnDrop<()>, reading: &mut Reading) {
        let (step, most) = if self.is_creditor() {
            (DISCONNECT_TIMEOUT, 2 * DISCONNECT_TIMEOUT)
        } else if self.state().is_bye_early {
            (DISCONNECT_STEP, DISCONNECT_MAX)
        } else {
            (BYE_TIMEOUT, DISCONNECT_MAX)
        };
        let connection = Arc::clone(&reading.connection);
        let disconnecting = async {
            loop {
                let unwritten = self.unwritten(&connection);
                if tokio::time::timeout(step, writer.ended()).await.is_ok() {
                    return wait_for_peer_close(reading, step).await;
                }
                if self.unwritten(&connection) == unwritten {
                    return;
                }
            }
        };
        let _ = tokio::time::timeout(most, disconnecting).await;
    }

    /// Returns the number of in-flight items and the number of unwritten bytes. The pair changes as
    /// long as the socket accepts data.
    fn unwritten(&self, connection: &Connection) -> (usize, usize) {
        let output = connection.output.lock();
        let bytes = output.unpoisoned().bytes.len();
        (self.state().session.in_flight(), bytes)
    }

    /// Waits until the session's next timer is due.
    ///
    /// Timers stop while the machine is suspended. The [suspend detector](crate::sys::suspend)
    /// wakes the session when the machine resumes.
    async fn tick_due(&self, alarm: &mut Alarm) {
        let (next, is_busy) = {
            let session = &self.state().session;
            (session.next_tick(), session.has_unacknowledged())
        };
        // The cached time may be stale, but that only ends the sleep early. The tick then reads the
        // real clock.
        let latest = if is_busy {
            recent().after(NAP)
        } else {
            Time::MAX
        };
        let due = next.map_or(latest, |next| next.min(latest));
        alarm.rings(read_lease_clock, due).await;
    }
}

/// Waits until this node has adopted the view that the packet in `held` is waiting for.
async fn adopted(node_state: &SharedNodeState, held: Option<&Packet>) {
    if let Some(packet) = held {
        node_state.adopted(packet.epoch).await;
    }
}

/// Waits until the peer closes its end, which confirms that it received the final packets. Gives up
/// if the peer sends nothing for `step`.
async fn wait_for_peer_close(reading: &mut Reading, step: Duration) {
    let Reading {
        connection, input, ..
    } = reading;
    connection.stream.finish();
    loop {
        input.clear();
        let Ok(ready) = tokio::time::timeout(step, connection.stream.readable()).await else {
            return;
        };
        match ready.and_then(|()| connection.stream.try_read_buf(input, READ_BYTES)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Ok(0) | Err(_) => return,
            // Yield explicitly. A peer that keeps sending keeps the socket readable, so this loop
            // would never wait, the caller's timeout would never fire, and the runtime thread would
            // be monopolized.
            Ok(_) => tokio::task::yield_now().await,
        }
    }
}

/// Tells a connecting peer that its session cannot be resumed.
fn turn_away(node_state: &SharedNodeState, pending: PendingConnection, why: &str) {
    // Only an incoming connection gets a reply. An outgoing connection is simply dropped.
    if pending.hello.is_some() {
        let packet = Packet {
            epoch: node_state.epoch(),
            stamp: node_state.highest_stamp(),
            wall_nanos: 0,
            body: Body::Gone {
                reason: format!("{why}: open a new one"),
            },
        };
        tokio::spawn(pending.turn_away(packet));
    }
}
