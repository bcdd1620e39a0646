//! The task that runs a session across its successive connections. It reads packets, fires timers
//! and delivers the results.
//!
//! **Connections.** The code that accepts or dials a connection hands it over with [`Peer::offer`],
//! and at most one connection is pending. The task switches to it between two inputs and drops the
//! previous connection. Everything read from the previous connection has been delivered by then.
//! Unread data was not acknowledged, so the peer resends it.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use rm_core::session::packet::{Body, RefuseCode};
use rm_core::session::{EndReason, SessionEffects};
use rm_core::time::Time;
use rm_process::Unpoisoned as _;

use super::inbox::{Inbox, InputFailure, READ_BYTES};
use super::reading::{Reading, TIME_SLICE};
use super::timer::Alarm;
use super::{Handler, NextConnection, Peer, tell};
use crate::peer::connection::{Connection, PendingConnection};
use crate::peer::node_state::SharedNodeState;
use crate::sys::clock::{read_lease_clock, recent};
use crate::sys::executor::AbortOnDrop;
use crate::sys::task;

const LOG_TARGET: &str = "rm_net::peer::session_task";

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

/// The reason why a session stopped using a connection.
enum Close {
    /// The session no longer needs the connection, or the connection broke.
    Over,
    /// The peer violated the protocol.
    Offense(String),
    /// The session continues over a newer connection.
    Replaced(Box<Reading>),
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

    /// Returns the remote address of the connection, if it uses TCP.
    pub(crate) fn remote_address(&self) -> Option<SocketAddr> {
        let (_, remote) = self.connection()?.stream.ends()?;
        Some(remote)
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
    fn install(&self, pending: PendingConnection) -> Box<Reading> {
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
        let inbox = Inbox::new(codec, input);
        let connection = Arc::new(Connection::new(number, stream, inbox, (room, call)));
        let place = self.connection.write();
        *place.unpoisoned() = Some(Arc::clone(&connection));
        Reading::new(connection)
    }

    /// Resumes the session over the offered connection, if there is one and the session can be
    /// resumed.
    fn take_over(&self, handler: &mut dyn Handler) -> Option<Box<Reading>> {
        let pending = self.take_pending()?;
        let mut fx = SessionEffects::new();
        let mut resumed = Ok(());
        self.input(&mut fx, |state, fx| {
            let hello = pending.hello.as_ref();
            resumed = state.session.resume(read_lease_clock(), hello, fx);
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
        reading: Box<Reading>,
        handler: &mut dyn Handler,
    ) -> Option<Box<Reading>> {
        let connection = Arc::clone(&reading.connection);
        let writer = Arc::clone(self).run_writer(Arc::clone(&connection));
        let mut writer = AbortOnDrop::new(task::spawn(writer));
        let renewals = self.watch_renewals(&connection);
        handler.on_connection();
        let close = self.converse(reading, &mut writer, handler).await;
        drop(renewals);
        if let Some(direct) = &self.direct {
            direct.stop();
        }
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
                () = self.part(&mut writer, &connection) => {}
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
        mut reading: Box<Reading>,
        writer: &mut AbortOnDrop<()>,
        handler: &mut dyn Handler,
    ) -> Close {
        let connection = Arc::clone(&reading.connection);
        // Reuse `alarm` and `changed` across iterations, so that a packet costs neither a new timer
        // nor a new waiter registration.
        let mut alarm = Alarm::new();
        let mut changed = pin!(self.changed.notified());
        let (mut reads, mut is_tick_due, mut has_writer) = (0, false, true);
        loop {
            let started = recent();
            if let Some(close) = self.process(&mut reading, handler) {
                return close;
            }
            if connection.stream.socket().may_have_input()
                && read_lease_clock().since(started) > TIME_SLICE
            {
                reads = READS_IN_A_ROW;
                self.catch_up(&connection);
            }
            if std::mem::take(&mut is_tick_due) || reads == READS_IN_A_ROW {
                self.on_tick(handler);
            }
            if reads == READS_IN_A_ROW {
                reads = 0;
                tokio::task::yield_now().await;
            }
            if !self.is_open() {
                return Close::Over;
            }
            let (held, due) = (reading.awaited_view, self.next_wakeup());
            reading.wakes_at = due;
            let mut place = Some(reading);
            let loan = self.direct.as_ref().map(|it| it.lend(&mut place));
            let event = tokio::select! {
                biased;
                // Poll this first, so that the other branches are skipped when data is available.
                // Requests from other tasks are still checked before each input, and timers after
                // `READS_IN_A_ROW` reads.
                ready = self.wait_for_input(&connection), if held.is_none() => {
                    ready.map(|()| true).map_err(InputFailure::Broken)
                }
                () = &mut changed => {
                    changed.set(self.changed.notified());
                    alarm.unset();
                    is_tick_due = !self.state().deferred.is_empty();
                    Ok(false)
                }
                () = self.node_state.adopted(held.unwrap_or(0)), if held.is_some() => Ok(false),
                // The writer task ends when the connection does. Unread input may include a `Bye`.
                () = writer.ended(), if has_writer => {
                    has_writer = false;
                    self.stop_input(&connection);
                    Ok(true)
                }
                // Poll this last. No other branch is ready, so the run of consecutive reads has
                // ended.
                () = async { reads = 0; alarm.rings(read_lease_clock, due).await } => {
                    is_tick_due = true;
                    Ok(false)
                }
            };
            drop(loan);
            reading = place.expect("the read state returns when the loan ends");
            let is_unwatched = self.direct.as_ref().is_some_and(|it| it.is_exclusive());
            match event {
                Ok(is_ready) if (is_ready || is_unwatched) && !reading.is_paused() => {
                    // Count an empty read too, because a peer can keep TLS busy with records that
                    // carry no data.
                    reading.fill();
                    reads += 1;
                }
                Ok(true) => connection.stream.socket().note_input(),
                Ok(false) => {}
                Err(failure) => reading.failure = reading.failure.take().or(Some(failure)),
            }
        }
    }

    /// Ends the input of a connection that cannot be written, after the data that has arrived.
    fn stop_input(&self, connection: &Connection) {
        // A session that has sent its final packet still waits for the peer to close.
        if self.is_open() {
            connection.close();
        }
    }

    /// Handles everything that has been read. If the connection must be closed, returns the reason.
    fn process(&self, reading: &mut Reading, handler: &mut dyn Handler) -> Option<Close> {
        if let Some(mut deferred) = reading.deferred.take()
            && let Err(why) = handler.on_effects(read_lease_clock(), &mut deferred)
        {
            return Some(Close::Offense(why));
        }
        match reading.failure.take() {
            Some(InputFailure::Closed) => Some(Close::Over),
            Some(InputFailure::Broken(error)) => {
                handler.on_broken(&error);
                Some(Close::Over)
            }
            Some(InputFailure::Offense(why)) if handler.is_resuming() => {
                let text = format!("the address answers, but not as a lock server: {why}");
                handler.on_broken(&io::Error::other(text));
                Some(Close::Over)
            }
            Some(InputFailure::Offense(why)) => Some(Close::Offense(why)),
            None => self.check_requests(handler).or_else(|| {
                let conduct = self.on_input(reading, handler);
                self.write_now();
                conduct.err().map(Close::Offense)
            }),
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
    async fn wait_for_connection(&self, handler: &mut dyn Handler) -> Option<Box<Reading>> {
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
                () = alarm.rings(read_lease_clock, self.next_wakeup()) => self.on_tick(handler),
            }
        }
        None
    }

    /// Waits until the final packets are written and the peer has received them. The wait is short,
    /// unless the peer is a creditor that is still processing earlier messages.
    async fn part(&self, writer: &mut AbortOnDrop<()>, connection: &Connection) {
        // A withdrawal on a new connection follows, because this connection may be stuck.
        if self.as_debtor(|session| session.may_withdraw()) == Some(true) {
            return self.write_last();
        }

        let (step, most) = if self.is_creditor() {
            (DISCONNECT_TIMEOUT, 2 * DISCONNECT_TIMEOUT)
        } else if self.state().is_bye_early {
            (DISCONNECT_STEP, DISCONNECT_MAX)
        } else {
            (BYE_TIMEOUT, DISCONNECT_MAX)
        };
        let disconnecting = async {
            loop {
                let unwritten = self.unwritten(connection);
                if tokio::time::timeout(step, writer.ended()).await.is_ok() {
                    return wait_for_peer_close(connection, step).await;
                }
                if self.unwritten(connection) == unwritten {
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
        // The writer task may have found the output locked.
        connection.work.notify_one();
        (self.state().session.in_flight(), bytes)
    }

    /// Returns the time at which the session's next timer is due.
    ///
    /// Timers stop while the machine is suspended. The [suspend detector](crate::sys::suspend)
    /// wakes the session when the machine resumes.
    fn next_wakeup(&self) -> Time {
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
        next.map_or(latest, |next| next.min(latest))
    }

    /// Waits until the session's task should read from `connection`. Cancel safe.
    async fn wait_for_input(&self, connection: &Connection) -> io::Result<()> {
        match &self.direct {
            Some(direct) => direct.wait_for_input(connection).await,
            None => connection.stream.readable().await,
        }
    }
}

/// Waits until the peer closes its end, which confirms that it received the final packets. Gives up
/// if the peer sends nothing for `step`.
async fn wait_for_peer_close(connection: &Connection, step: Duration) {
    let input = &mut BytesMut::new();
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
        let reason = format!("{why}: open a new one");
        let packet = node_state.packet(node_state.epoch(), Body::Gone { reason });
        task::spawn(pending.turn_away(packet));
    }
}
