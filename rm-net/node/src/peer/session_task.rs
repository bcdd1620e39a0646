//! The task that runs a session: it reads, ticks and hands over what comes, over one connection after the other.
//!
//! **Connections.** Whoever accepts or makes one hands it over ([`Peer::offer`]); one waits at a time.
//! The task takes it between two inputs, and lets go of the one before. So all that came over that one has been
//! handed over by then, and what lies unread in it comes again: it was not acknowledged.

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
use crate::peer::node_state::NodeStanding;
use crate::sys::clock::{look_at_clock, recent};
use crate::sys::executor::AbortOnDrop;

const LOG_TARGET: &str = "rm_net::peer::session_task";

/// So much is read at once.
const READ_BYTES: usize = 64 << 10;

/// A debtor is given so long to take a goodbye, and then to hear it.
const GOODBYE: Duration = Duration::from_millis(500);
/// A creditor is given so long to hear a goodbye.
const PARTING: Duration = Duration::from_secs(1);
/// The same where something goes before the goodbye: from one sign of work on it to the next. After that it may be lost.
const PARTING_STEP: Duration = Duration::from_secs(15);
/// All of a goodbye to a creditor takes no longer than this.
pub(crate) const PARTING_MAX: Duration = Duration::from_secs(60);

/// Longest wait for a timer while messages are under way: then other tasks write to the peer as well, and what they write may
/// change when something is due.
const NAP: Duration = Duration::from_millis(250);

/// After so many reads in a row timers and other tasks have their turn, however much a peer sends.
const READS_IN_A_ROW: u32 = 16;

/// A connection as the session's task reads it.
pub(crate) struct Reading {
    connection: Arc<Connection>,
    codec: PacketCodec,
    input: BytesMut,
    /// It belongs to a view that is still to be adopted. Nothing more is read meanwhile.
    held: Option<Box<Packet>>,
}

/// The end of one connection of a session.
enum Close {
    /// The session has no use for the connection any more, or the connection broke.
    Over,
    /// The other side broke the rules.
    Offence(String),
    /// The session goes on over a later one.
    Replaced(Reading),
}

impl Peer {
    /// Hands over another connection for the session. One that was handed over before and not taken yet is closed. Where
    /// the session is over, the other side is told.
    pub(crate) fn offer(&self, pending: PendingConnection) {
        let mut next = self.next.lock().unpoisoned();
        let former = match &mut *next {
            NextConnection::Open(place) => place.replace(Box::new(pending)),
            NextConnection::Closed => {
                drop(next);
                return turn_away(&self.standing, pending, "it is over");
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

    /// Gives the connection up, where nothing is heard over it: the session's task finds it broken.
    pub(crate) fn hang_up(&self) {
        if let Some(connection) = self.connection() {
            connection.close();
        }
    }

    /// Reads, ticks and hands over what comes, over one connection after the other, until the session is over.
    pub(crate) async fn run(self: &Arc<Self>, first: PendingConnection, handler: &mut dyn Handler) {
        self.state().connection += 1;
        let mut next = Some(self.install(first));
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
            turn_away(&self.standing, *pending, "it is over");
        }
    }

    /// The session uses this connection from now on. Its number is the session's.
    fn install(&self, pending: PendingConnection) -> Reading {
        let PendingConnection {
            stream,
            // The session's: no other is admitted to it.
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
        // Questions over the former one have been given up, or will be.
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

    /// Goes on over a connection that was handed over, if there is one and the session can.
    fn take_over(&self, handler: &mut dyn Handler) -> Option<Reading> {
        let pending = self.take_pending()?;
        let mut fx = SessionEffects::new();
        let mut resumed = Ok(());
        self.input(|state| {
            let hello = pending.hello.as_ref();
            resumed = state.session.resume(look_at_clock(), hello, &mut fx);
            if resumed.is_ok() {
                // At once: the former one must not get the answer.
                state.connection += 1;
            }
        });
        let reading = match resumed {
            Ok(()) => Some(self.install(pending)),
            Err(why) => {
                turn_away(&self.standing, pending, &format!("it {why}"));
                None
            }
        };
        tell(handler)(look_at_clock(), &mut fx);
        reading
    }

    /// One connection, until the session needs it no longer or it breaks. Returns a later one that replaced it.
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
            Close::Offence(why) => {
                tracing::warn!(target: LOG_TARGET, peer = %self.id, name = self.name, why, "closing the connection");
                let text = why.clone();
                handler.on_offence(&text);
                self.act(tell(handler), |session, now, fx| {
                    session.abandon(now, EndReason::Wronged { why }, fx);
                });
                let code = RefuseCode::Protocol;
                self.say(Body::Refuse { code, text });
                // The writer task may have ended with the session.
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

    /// The part of [`run_connection`](Self::run_connection) with packets both ways.
    async fn converse(
        &self,
        reading: &mut Reading,
        writer: &mut AbortOnDrop<()>,
        handler: &mut dyn Handler,
    ) -> Close {
        // Both outlive a turn of the loop, so that a packet costs neither a timer nor a place among those that are notified.
        let mut alarm = Alarm::new();
        let mut changed = pin!(self.changed.notified());
        let mut reads = 0;
        loop {
            if let Some(close) = self.look_around(handler) {
                return close;
            }
            let Reading {
                connection,
                codec,
                input,
                held,
            } = reading;
            if let Err(why) = self.on_input(connection, (codec, input, held), handler) {
                return Close::Offence(why);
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
                // First: where something has come, nothing else need be asked. What others want is looked at before
                // each input, and time after so many.
                ready = connection.stream.readable(), if held.is_none() => {
                    match ready.and_then(|()| connection.stream.try_read_buf(input, READ_BYTES)) {
                        Ok(0) => return Close::Over,
                        Ok(_) => reads += 1,
                        // Counted too: of TLS there may be work in which nothing is said, and more of it at once.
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
                () = adopted(&self.standing, held.as_deref()), if held.is_some() => {}
                // It ends when the connection does.
                () = writer.ended() => return Close::Over,
                // Last: nothing else is ready, so the row of reads is over.
                () = async { reads = 0; self.tick_due(&mut alarm).await } => self.on_tick(handler),
            }
        }
    }

    /// Waits until the debtor has a later session. Cancel safe.
    async fn superseded(&self) {
        while !self.is_superseded() {
            self.changed.notified().await;
        }
    }

    /// Looks at what others want of the session, before anything else is handed over. Returns why the connection is to be closed,
    /// if it is.
    fn look_around(&self, handler: &mut dyn Handler) -> Option<Close> {
        // The debtor has dropped this session.
        if self.is_superseded() {
            self.on_superseded(handler);
            return Some(Close::Over);
        }
        if self.is_dismissed() && self.can_resume() {
            let why = "this node lets its debtors go: connect again";
            self.act(tell(handler), |session, now, fx| session.bye(now, why, fx));
            return Some(Close::Over);
        }
        if let Some(&full) = self.overrun.get()
            && self.can_resume()
        {
            tracing::warn!(target: LOG_TARGET, peer = %self.id, name = self.name, "takes nothing: {full}");
            self.act(tell(handler), |session, now, fx| {
                session.abandon(now, EndReason::Overrun(full), fx);
            });
            return Some(Close::Over);
        }
        self.take_over(handler).map(Close::Replaced)
    }

    /// The session without a connection, until it has another one; `None`: until it is void.
    async fn wait_for_connection(&self, handler: &mut dyn Handler) -> Option<Reading> {
        while !self.is_void() {
            match self.look_around(handler) {
                Some(Close::Replaced(reading)) => return Some(reading),
                // Others may want more of it, and have said so at the same time.
                Some(Close::Over | Close::Offence(_)) => continue,
                None => {}
            }
            if self.is_void() {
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

    /// Waits until the last words are written, and until the other side has heard them: not for long, unless it is a
    /// creditor that is busy with what was queued before them.
    async fn part(&self, writer: &mut AbortOnDrop<()>, reading: &mut Reading) {
        let (step, most) = if self.is_creditor() {
            (GOODBYE, 2 * GOODBYE)
        } else if self.state().is_bye_early {
            (PARTING_STEP, PARTING_MAX)
        } else {
            (PARTING, PARTING_MAX)
        };
        let connection = Arc::clone(&reading.connection);
        let parting = async {
            loop {
                let unwritten = self.unwritten(&connection);
                if tokio::time::timeout(step, writer.ended()).await.is_ok() {
                    return hear_out(reading, step).await;
                }
                if self.unwritten(&connection) == unwritten {
                    return;
                }
            }
        };
        let _ = tokio::time::timeout(most, parting).await;
    }

    /// The number of items that were taken out to be written, and the number of their bytes that were not: it changes while the
    /// socket takes anything.
    fn unwritten(&self, connection: &Connection) -> (usize, usize) {
        let output = connection.output.lock();
        let bytes = output.unpoisoned().bytes.len();
        (self.state().session.under_way(), bytes)
    }

    /// Waits until the session has something to do for time.
    ///
    /// The timer stands still while the machine is suspended: then the [watch for that](crate::sys::suspend) wakes the session.
    async fn tick_due(&self, alarm: &mut Alarm) {
        let (next, is_busy) = {
            let session = &self.state().session;
            (session.next_tick(), session.has_unheard())
        };
        // A time that lags ends the nap early, and the tick reads the clock.
        let latest = if is_busy {
            recent().after(NAP)
        } else {
            Time::MAX
        };
        let due = next.map_or(latest, |next| next.min(latest));
        alarm.rings(look_at_clock, due).await;
    }
}

/// Waits until a packet that is held need not be.
async fn adopted(standing: &NodeStanding, held: Option<&Packet>) {
    if let Some(packet) = held {
        standing.adopted(packet.epoch).await;
    }
}

/// Waits until the other side has closed too: then it has heard the last words. It may be silent for no longer than
/// `step`.
async fn hear_out(reading: &mut Reading, step: Duration) {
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
            // A peer that talks on keeps the socket readable, so that nothing here ever waits: the caller's timeout would
            // not be looked at, and this thread of the runtime would do nothing else.
            Ok(_) => tokio::task::yield_now().await,
        }
    }
}

/// Tells whoever connected that there is no session to go on with.
fn turn_away(standing: &NodeStanding, pending: PendingConnection, why: &str) {
    // Who called says no more than that: the other side has not answered yet.
    if pending.hello.is_some() {
        let packet = Packet {
            epoch: standing.epoch(),
            stamp: standing.highest_stamp(),
            wall_nanos: 0,
            body: Body::Gone {
                reason: format!("{why}: open a new one"),
            },
        };
        tokio::spawn(pending.turn_away(packet));
    }
}
