//! The direct reader, a task that reads a client's credit messages on the application's runtime.
//!
//! Without it, a grant wakes the background thread, which then wakes the application's thread.
//! A client has a direct reader only with `read_on_runtime(true)`.
//! [`read_mode`](crate::handoff::read_mode) has the transitions between these modes:
//!
//! ```text
//! shared      both runtimes watch the socket, and the first to wake reads
//! exclusive   only the application's runtime watches it, while requests follow each other closely
//! ```
//!
//! **Watchdog.** In exclusive mode, the session's task reads the socket once per
//! [`WATCHDOG_INTERVAL`]. It returns to shared mode if the direct reader has read nothing in that
//! time, unless the client is waiting for its turn on a contended lock. A blocked runtime therefore
//! delays a recall by at most one interval. Timers, renewals and all packets except
//! credit messages remain with the session's task.
//!
//! A thread without a runtime can take the slot of the task. See [`blocking`].
//!
//! **Ordering.** The direct reader works only while the session's task has lent it the read state.
//! See [`Readers`].

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::id::PeerId;
use rm_core::message::Message;
use rm_core::time::Time;
use rm_process::Process;
use rm_protocol::session::packet::{Body, Packet};
use rm_protocol::session::{SessionEffect, SessionEffects};
use tokio::runtime::{Handle, Id};

use super::connection::Connection;
use super::inbox::InputFailure;
use super::node_state::SharedNodeState;
use super::reading::Reading;
use super::{Handler, Peer, ProtocolResult};
use crate::handoff::Signal as _;
use crate::handoff::readers::{Readers, schedule, unlock_and_wake};
use crate::sys::clock::read_lease_clock;
use crate::sys::executor::AbortOnDrop;
use crate::sys::os::socket::{Registration, poll_input};

pub(crate) mod blocking;

/// How often the session's task reads the socket in exclusive mode.
pub(super) const WATCHDOG_INTERVAL: Duration = Duration::from_millis(4);

/// The direct reader of one session.
pub(super) type DirectReader = Readers<Box<Reading>, Id, AbortOnDrop<()>>;

/// A guard that takes the read state back, even if the session's task is canceled.
pub(super) struct LentReading<'a> {
    reader: &'a DirectReader,
    slot: &'a mut Option<Box<Reading>>,
}

impl Drop for LentReading<'_> {
    fn drop(&mut self) {
        *self.slot = self.reader.state.take_back();
    }
}

impl DirectReader {
    /// Lends the read state in `slot` until the guard is dropped.
    pub(super) fn lend<'a>(&'a self, slot: &'a mut Option<Box<Reading>>) -> LentReading<'a> {
        if let Some(reading) = slot.take() {
            self.state.lend(reading);
        }
        LentReading { reader: self, slot }
    }

    /// Waits until the session's task should read. Cancel safe.
    pub(super) async fn wait_for_input(&self, connection: &Connection) -> io::Result<()> {
        let watched = async {
            if !self.is_exclusive() {
                return connection.stream.readable().await;
            }

            let socket = connection.stream.socket();
            socket.deregister();
            if !socket.input.is_set() {
                tokio::time::sleep(WATCHDOG_INTERVAL).await;
                if !self.has_progressed.swap(false, Ordering::Relaxed) {
                    self.control().mode.on_watchdog(read_lease_clock());
                }
            }
            Ok(())
        };

        tokio::select! {
            biased;
            () = poll_fn(|cx| self.state.poll_needed(cx)) => Ok(()),
            ready = watched => ready,
        }
    }
}

impl Peer {
    /// Prepares to read the answer to a request that this thread is about to send.
    pub(super) fn expect_answer(self: &Arc<Self>, runtime: Option<&Handle>) {
        let Some(direct) = &self.direct else { return };
        let id = runtime.map(Handle::id);
        let mut control = direct.control();
        let wake = control.mode.on_request(id, read_lease_clock());
        let wants_task = id.is_some_and(|id| control.mode.wants_task_on(id));
        unlock_and_wake(control, wake, &self.changed);

        if wants_task
            && let Some(runtime) = runtime
            && let Some(connection) = self.connection()
        {
            direct.start(runtime.id(), &self.changed, |generation| {
                let connection = Arc::downgrade(&connection);
                let reader = run(Arc::downgrade(self), connection, generation);
                let reader = Process::current().confine(reader);
                AbortOnDrop::new(runtime.spawn(async { _ = reader.await }))
            });
        }
    }

    /// Leaves a queued return to the direct reader, which runs when the current task yields. The
    /// return then shares a packet with the task's next request. Returns `false` if the caller must
    /// write the return.
    ///
    /// If another node waits for the return, it is deferred only if the previous returns were
    /// promptly followed by a request.
    pub(super) fn defer_return(&self, runtime: Option<&Handle>, is_awaited: bool) -> bool {
        let reader = self.direct.as_ref().zip(runtime);
        reader.is_some_and(|(direct, runtime)| direct.defer_write(runtime.id(), is_awaited))
    }

    /// Records that this thread has written or deferred a return.
    pub(super) fn note_return(&self) {
        if let Some(direct) = self.direct.as_ref() {
            direct.control().mode.pattern.on_return(read_lease_clock());
        }
    }

    /// Makes the direct reader check for input. A runtime that always has a task to run polls its
    /// sockets rarely.
    pub(crate) fn read_soon(&self) {
        if let Some(control) = self.direct.as_ref().map(|direct| direct.control())
            && control.mode.is_exclusive()
        {
            schedule(control, |due| due.read = true);
        }
    }

    /// Performs the direct reader's work. Returns `Ready` if the reader should stop.
    fn poll_direct(
        &self,
        direct: &DirectReader,
        generation: u64,
        registration: &Registration,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        let work = direct.take_work(generation, cx.waker(), |mode| {
            let is_idle = !mode.is_exclusive() && mode.pattern.is_idle(read_lease_clock());
            (mode.is_exclusive(), is_idle)
        });
        let Some((due, (is_exclusive, is_idle))) = work else {
            return Poll::Ready(());
        };

        if due.write && self.as_debtor(|session| session.has_unsent()) == Some(true) {
            self.write_now();
        }

        // A closed socket and an idle client are left to the session's task.
        let mut should_read = due.read;
        while let Poll::Ready(is_open) = poll_input(registration, cx) {
            if !is_open || is_idle {
                return Poll::Ready(());
            }
            should_read = true;
        }

        if should_read {
            direct.state.read(|reading| {
                // In exclusive mode, the watchdog updates the session's timer often enough.
                self.read_directly(direct, reading, || self.write_responses(direct, cx))
                    && (is_exclusive || self.state().session.next_tick() >= Some(reading.wakes_at))
            });
        }
        Poll::Pending
    }

    /// Writes the responses to the input that the direct reader has read.
    ///
    /// A task that keeps reacquiring a cached lock requests it again right after a recall. In that
    /// case the return waits for the tasks that are ready, so that it shares the request's packet.
    fn write_responses(&self, direct: &DirectReader, cx: &mut Context<'_>) {
        let has_return = self.hints.ends_with_return.load(Ordering::Relaxed)
            && self.as_debtor(|session| session.has_unsent()) == Some(true);
        if !has_return || direct.control().mode.pattern.awaits_grant() {
            return self.write_now();
        }

        let mut control = direct.control();
        let defers = control.mode.is_exclusive() && control.mode.pattern.expects_request();
        control.due.write |= defers;
        drop(control);

        if defers {
            // Unlike a direct wakeup, this does not wake another worker that would write first.
            let _pending = pin!(tokio::task::yield_now()).poll(cx);
        } else {
            self.write_now();
        }
        self.note_return();
    }

    /// Reads and delivers credit messages. Returns `true` if no work remains for the session's task.
    fn read_directly(
        &self,
        direct: &DirectReader,
        reading: &mut Reading,
        write_responses: impl FnOnce(),
    ) -> bool {
        if reading.is_paused() {
            reading.connection.stream.socket().input.set();
            return false;
        }

        if reading.fill() {
            direct.has_progressed.store(true, Ordering::Relaxed);
            let mut handler = DirectHandler {
                node_state: &self.node_state,
                peer: self.id,
                deferred: SessionEffects::new(),
                direct,
            };
            let process = || self.on_input(reading, &mut handler);
            if let Err(why) = self.responses.collect(process, write_responses) {
                reading.failure = Some(InputFailure::Violation(why));
            }
            reading.deferred = (!handler.deferred.is_empty()).then(|| Box::new(handler.deferred));
        }

        !reading.is_paused() && !reading.connection.stream.socket().input.is_set()
    }
}

/// Runs the direct reader. It holds only weak references, because its runtime may never run again.
async fn run(peer: Weak<Peer>, connection: Weak<Connection>, generation: u64) {
    let register = |connection: Arc<Connection>| connection.stream.socket().register();
    let registered = connection.upgrade().map(register);
    let poll = |cx: &mut Context<'_>| {
        let peer = peer.upgrade()?;
        let direct = peer.direct.as_ref()?;
        if let Some(Ok(registration)) = &registered
            && peer.poll_direct(direct, generation, registration, cx) == Poll::Pending
        {
            return Some(Poll::Pending);
        }
        direct.stop(Some(generation));
        direct.state.wake();
        None
    };
    poll_fn(|cx| poll(cx).unwrap_or(Poll::Ready(()))).await;
}

/// A handler that delivers credit messages, and leaves everything else to the session's task.
struct DirectHandler<'a> {
    node_state: &'a SharedNodeState,
    peer: PeerId,
    deferred: SessionEffects,
    direct: &'a DirectReader,
}

impl Handler for DirectHandler<'_> {
    fn accepts(&self, packet: &Packet) -> bool {
        matches!(packet.body, Body::Data { .. })
            && packet.epoch <= self.node_state.epoch()
            && self.deferred.is_empty()
    }

    fn on_head(&mut self, _: Time, packet: &Packet) {
        self.node_state.observe(packet.stamp);
    }

    fn on_out_of_band(&mut self, _: Body) -> ProtocolResult {
        Ok(())
    }

    fn on_effects(&mut self, _: Time, fx: &mut SessionEffects) -> ProtocolResult {
        // Only the session's task may act on a change of the session's state.
        let is_delivery = |effect: &_| matches!(effect, SessionEffect::Deliver(_));
        if !fx.as_slice().iter().all(is_delivery) {
            std::mem::swap(&mut self.deferred, fx);
            return Ok(());
        }

        let domain = self.node_state.domain();
        let mut result = Ok(());
        for effect in fx.drain() {
            if let (Some(domain), SessionEffect::Deliver(item)) = (&domain, effect) {
                if matches!(item.message, Message::Grant(_)) {
                    self.direct.control().mode.pattern.on_grant();
                }
                result = Driver::of(domain).deliver(self.peer, item).and(result);
            }
        }
        result.map_err(|violation| violation.to_string())
    }

    fn on_broken(&mut self, _: &io::Error) {}
}
