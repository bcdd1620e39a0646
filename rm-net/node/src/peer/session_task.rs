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

use rm_core::time::Time;
use rm_process::Unpoisoned as _;
use rm_protocol::session::packet::{Body, RefuseCode};
use rm_protocol::session::{CreditorSession, EndReason, SessionEffects};

use super::ending::Ending;
use super::inbox::InputFailure;
use super::reading::{Reading, TIME_SLICE};
use super::timer::Alarm;
use super::{Handler, NextConnection, Peer, forward_effects};
use crate::peer::connection::{Connection, PendingConnection};
use crate::peer::node_state::SharedNodeState;
use crate::sys::clock::{read_lease_clock, recent};
use crate::sys::executor::AbortOnDrop;
use crate::sys::task;

const LOG_TARGET: &str = "rm_net::peer::session_task";

/// Maximum time that the session's task sleeps while messages are in flight. During that time other
/// tasks also write to the peer, and their writes may move the next deadline.
const BUSY_SLEEP_MAX: Duration = Duration::from_millis(250);

/// Number of consecutive reads after which the task yields to timers and other tasks, no matter how
/// much the peer sends.
const CONSECUTIVE_READS_MAX: u32 = 16;

/// The reason why a session stopped using a connection.
enum Close {
    /// The session no longer needs the connection, or the connection broke.
    Ended,
    /// The peer violated the protocol.
    Violation(String),
    /// The session continues over a newer connection.
    Replaced(Box<Reading>),
}

/// The event that ended a wait of the session's task.
enum Wakeup {
    /// The socket is readable, or has failed.
    Input(io::Result<()>),
    /// Another task has offered a connection, made a request or changed the session.
    Changed,
    /// This node has adopted the view that the next packet waits for.
    ViewAdopted,
    /// The writer task has ended, because the connection cannot be written.
    WriterEnded,
    /// A timer of the session is due.
    Timer,
}

impl Peer {
    /// Offers a new connection to the session, and closes any previously offered connection that is
    /// still pending. If the session has already ended, notifies the peer instead.
    pub(crate) fn offer(&self, pending: PendingConnection) {
        let mut next = self.next.lock();
        let former = match &mut *next {
            NextConnection::Open(slot) => slot.replace(Box::new(pending)),
            NextConnection::Closed => {
                drop(next);
                return refuse_resumption(&self.node_state, pending, "the session has ended");
            }
        };
        drop(next);

        drop(former);
        self.changed.notify_one();
    }

    fn take_pending(&self) -> Option<PendingConnection> {
        match &mut *self.next.lock() {
            NextConnection::Open(slot) => slot.take().map(|pending| *pending),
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

        // A debtor whose connection arrives too late must learn that it needs a new session.
        let late = std::mem::replace(&mut *self.next.lock(), NextConnection::Closed);
        if let NextConnection::Open(Some(pending)) = late {
            refuse_resumption(&self.node_state, *pending, "the session has ended");
        }
    }

    /// Makes `pending` the session's connection, using the session's current connection number.
    fn install(&self, pending: PendingConnection) -> Box<Reading> {
        let number = self.state().connection;
        let connection = Arc::new(Connection::new(number, pending));
        *self.connection.write().unpoisoned() = Some(Arc::clone(&connection));
        Reading::new(connection)
    }

    /// Resumes the session over the offered connection, if there is one and the session can be
    /// resumed.
    fn resume_on_pending(&self, handler: &mut dyn Handler) -> Option<Box<Reading>> {
        let pending = self.take_pending()?;

        // A creditor rewinds its send queue to the message that the `Hello` expects next. A debtor
        // schedules its `Hello` here, and rewinds when the `Welcome` arrives.
        let mut fx = SessionEffects::new();
        let mut resumed = Ok(());
        self.update_session(&mut fx, |state, fx| {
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
                refuse_resumption(&self.node_state, pending, &format!("it {why}"));
                None
            }
        };

        forward_effects(handler)(read_lease_clock(), &mut fx);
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
        let close = self.serve_connection(reading, &mut writer, handler).await;

        // No other task may read the connection once the session has left it.
        drop(renewals);
        if let Some(direct) = &self.direct {
            direct.stop(None);
        }

        match close {
            Close::Replaced(newer) => {
                connection.close();
                return Some(newer);
            }
            Close::Violation(why) => self.on_violation(why, handler),
            Close::Ended if self.is_open() => self.on_disconnect(handler),
            Close::Ended => {}
        }

        // No later connection can resend the final packets, so they must leave on this one.
        if !self.can_resume() {
            tokio::select! {
                () = self.deliver_final_packets(&mut writer, &connection) => {}
                () = self.superseded() => {}
            }
            self.on_disconnect(handler);
        }

        drop(writer);
        connection.close();
        *self.connection.write().unpoisoned() = None;
        None
    }

    /// Abandons the session of a peer that has violated the protocol, and sends it the reason.
    fn on_violation(&self, why: String, handler: &mut dyn Handler) {
        tracing::warn!(target: LOG_TARGET, peer = %self.id, name = self.name, why, "closing the connection");
        let text = why.clone();
        handler.on_violation(&text);
        self.on_local_input(forward_effects(handler), |session, now, fx| {
            session.abandon(now, EndReason::Wronged { why }, fx);
        });

        // Write directly, because the writer task may have ended with the session.
        let code = RefuseCode::Protocol;
        self.send_out_of_band(Body::Refuse { code, text });
        self.write_last();
    }

    /// Processes input and runs timers until the session stops using the connection.
    async fn serve_connection(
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
        let mut consecutive_reads = 0;
        let mut is_tick_due = false;
        let mut has_writer = true;
        loop {
            let started = recent();
            if let Some(close) = self.process(&mut reading, handler) {
                return close;
            }

            // A peer that never pauses must not starve renewals, timers or other tasks.
            if has_used_time_slice(&connection, started) {
                consecutive_reads = CONSECUTIVE_READS_MAX;
                self.catch_up(&connection);
            }
            if std::mem::take(&mut is_tick_due) || consecutive_reads == CONSECUTIVE_READS_MAX {
                self.on_tick(handler);
            }
            if consecutive_reads == CONSECUTIVE_READS_MAX {
                consecutive_reads = 0;
                tokio::task::yield_now().await;
            }
            if !self.is_open() {
                return Close::Ended;
            }

            let awaited_view = reading.awaited_view;
            let due = self.next_wakeup();
            reading.wakes_at = due;
            let timer = async {
                // The timer is polled last, so nothing else is ready and the reads have paused.
                consecutive_reads = 0;
                alarm.rings(read_lease_clock, due).await;
            };

            // The direct reader may read only while this task waits, which keeps packets in order.
            let mut slot = Some(reading);
            let lent = self.direct.as_ref().map(|direct| direct.lend(&mut slot));
            let wakeup = tokio::select! {
                // Input comes first, so that a busy connection skips the other branches. `process`
                // still checks the requests of other tasks before each input.
                biased;
                ready = self.wait_for_input(&connection), if awaited_view.is_none() => {
                    Wakeup::Input(ready)
                }
                () = &mut changed => Wakeup::Changed,
                () = self.node_state.adopted(awaited_view.unwrap_or(0)),
                    if awaited_view.is_some() => Wakeup::ViewAdopted,
                result = writer.join(), if has_writer => match result {
                    // The runtime is shutting down, and the last write still needs the connection.
                    Err(error) if error.is_cancelled() => std::future::pending().await,
                    Ok(()) | Err(_) => Wakeup::WriterEnded,
                },
                () = timer => Wakeup::Timer,
            };
            drop(lent);
            reading = slot.expect("the read state returns when the loan ends");

            match wakeup {
                Wakeup::Input(_) | Wakeup::ViewAdopted => {}
                Wakeup::Changed => {
                    changed.set(self.changed.notified());
                    alarm.unset();
                    is_tick_due = !self.state().deferred.is_empty();
                }
                Wakeup::WriterEnded => {
                    has_writer = false;
                    self.stop_input(&connection);
                }
                Wakeup::Timer => is_tick_due = true,
            }

            // Count an empty read too, because a peer can keep TLS busy with records that carry no
            // data.
            consecutive_reads += u32::from(self.read_after(wakeup, &mut reading));
        }
    }

    /// Reads from the socket if it may have input after `wakeup`. Returns `true` if it was read.
    #[inline]
    fn read_after(&self, wakeup: Wakeup, reading: &mut Reading) -> bool {
        let is_readable = match wakeup {
            Wakeup::Input(Err(error)) => {
                reading.failure.get_or_insert(InputFailure::Broken(error));
                return false;
            }
            // The input that remains after the writer task has ended may include a `Bye`.
            Wakeup::Input(Ok(())) | Wakeup::WriterEnded => true,
            Wakeup::Changed | Wakeup::ViewAdopted | Wakeup::Timer => false,
        };

        // Earlier input comes first. Keep the readiness, because it is not reported again.
        if reading.is_paused() {
            if is_readable {
                reading.connection.stream.socket().input.set();
            }
            return false;
        }

        // In exclusive mode, this task does not watch the socket, so it reads at every wakeup.
        let direct = self.direct.as_ref();
        let should_read = is_readable || direct.is_some_and(|direct| direct.is_exclusive());
        if should_read {
            reading.fill();
        }
        should_read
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
        // The direct reader's effects belong to earlier packets, so they come first.
        if let Some(mut deferred) = reading.deferred.take()
            && let Err(why) = handler.on_effects(read_lease_clock(), &mut deferred)
        {
            return Some(Close::Violation(why));
        }

        match reading.failure.take() {
            Some(InputFailure::Closed) => Some(Close::Ended),
            Some(InputFailure::Broken(error)) => {
                handler.on_broken(&error);
                Some(Close::Ended)
            }
            Some(InputFailure::Violation(why)) if handler.is_resuming() => {
                let text = format!("the address answers, but not as a lock server: {why}");
                handler.on_broken(&io::Error::other(text));
                Some(Close::Ended)
            }
            Some(InputFailure::Violation(why)) => Some(Close::Violation(why)),
            None => self.check_requests(handler).or_else(|| {
                let process = || self.on_input(reading, handler);
                let result = self.responses.collect(process, || self.write_now());
                result.err().map(Close::Violation)
            }),
        }
    }

    /// Waits until the debtor opens a newer session or exits. Cancel safe.
    async fn superseded(&self) {
        while !self.is_ending(Ending::Superseded) && !self.is_ending(Ending::Exited) {
            self.changed.notified().await;
        }
    }

    /// Handles other tasks' requests to this session, before any further input is delivered. If the
    /// connection must be closed, returns the reason.
    fn check_requests(&self, handler: &mut dyn Handler) -> Option<Close> {
        // The debtor has abandoned this session and opened a newer one.
        if self.is_ending(Ending::Superseded) {
            self.terminate(handler, CreditorSession::on_superseded);
            return Some(Close::Ended);
        }

        if self.node_state.is_handing_over() {
            return Some(Close::Ended);
        }

        if self.is_ending(Ending::Exited) {
            // A forked child may keep the socket open. Data that has arrived remains readable.
            self.hang_up();
        }

        if self.is_dismissed() && self.can_resume() {
            let why = "this node is closing the session: connect again";
            self.on_local_input(forward_effects(handler), |session, now, fx| {
                session.bye(now, why, fx)
            });
            return Some(Close::Ended);
        }

        // A message was dropped, so the two ledgers would no longer agree.
        if let Some(&full) = self.overrun.get()
            && self.can_resume()
        {
            tracing::warn!(target: LOG_TARGET, peer = %self.id, name = self.name, "the peer is not reading: {full}");
            self.on_local_input(forward_effects(handler), |session, now, fx| {
                session.abandon(now, EndReason::Overrun(full), fx);
            });
            return Some(Close::Ended);
        }

        self.resume_on_pending(handler).map(Close::Replaced)
    }

    /// Runs the session without a connection until it gets a new one. Returns `None` if the session
    /// is terminated first.
    async fn wait_for_connection(&self, handler: &mut dyn Handler) -> Option<Box<Reading>> {
        while !self.is_terminated() {
            if self.is_ending(Ending::Exited) {
                self.terminate(handler, CreditorSession::on_exited);
                break;
            }
            if self.node_state.is_handing_over() {
                self.park().await;
            }

            match self.check_requests(handler) {
                Some(Close::Replaced(reading)) => return Some(reading),
                // Check again, because one notification may cover several requests.
                Some(Close::Ended | Close::Violation(_)) => continue,
                None => {}
            }
            if self.is_terminated() {
                break;
            }

            // The timers keep running, because the lease expires whether or not there is a
            // connection.
            let mut alarm = Alarm::new();
            tokio::select! {
                () = self.changed.notified() => {}
                () = alarm.rings(read_lease_clock, self.next_wakeup()) => self.on_tick(handler),
            }
        }
        None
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
            recent().after(BUSY_SLEEP_MAX)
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

/// Returns `true` if input remains although the task has been processing it since `started`, for
/// longer than a time slice.
#[inline]
fn has_used_time_slice(connection: &Connection, started: Time) -> bool {
    connection.stream.socket().input.is_set() && read_lease_clock().since(started) > TIME_SLICE
}

/// Tells a connecting peer that its session cannot be resumed.
fn refuse_resumption(node_state: &SharedNodeState, pending: PendingConnection, why: &str) {
    // Only an incoming connection gets a reply. An outgoing connection is simply dropped.
    if pending.hello.is_some() {
        let reason = format!("{why}: open a new one");
        let packet = node_state.packet(node_state.epoch(), Body::Gone { reason });
        task::spawn(pending.turn_away(packet));
    }
}
