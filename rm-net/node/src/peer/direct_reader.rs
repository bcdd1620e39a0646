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
//! See [`SharedReader`].

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rm_core::id::PeerId;
use rm_core::message::Message;
use rm_core::session::packet::{Body, Packet};
use rm_core::session::{SessionEffect, SessionEffects, SharedReader};
use rm_core::time::Time;
use rm_process::{Process, Unpoisoned as _};
use tokio::runtime::{Handle, Id};

use super::connection::Connection;
use super::inbox::InputFailure;
use super::node_state::SharedNodeState;
use super::reading::Reading;
use super::{Handler, Peer, ProtocolResult};
use crate::handoff::read_mode::{ReadMode, Wake};
use crate::sys::clock::read_lease_clock;
use crate::sys::executor::AbortOnDrop;
use crate::sys::os::socket::{Registration, poll_input};

pub(crate) mod blocking;

/// How often the session's task reads the socket in exclusive mode.
pub(super) const WATCHDOG_INTERVAL: Duration = Duration::from_millis(4);

/// The direct reader of one session.
#[derive(Default)]
pub(super) struct DirectReader {
    state: SharedReader<Box<Reading>>,
    control: Mutex<ReaderControl>,
    /// Whether the direct reader has received input since the watchdog's last check. All accesses
    /// are relaxed, because the flag only selects which task reads.
    has_progressed: AtomicBool,
}

#[derive(Default)]
struct ReaderControl {
    mode: ReadMode<Id>,
    /// The reader's task, which is kept only to abort it.
    task: Option<AbortOnDrop<()>>,
    waker: Option<Waker>,
    due: ReaderWork,
}

/// The work that the reader performs when it next runs.
#[derive(Clone, Copy, Default)]
struct ReaderWork {
    read: bool,
    write: bool,
}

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
    fn control(&self) -> MutexGuard<'_, ReaderControl> {
        self.control.lock().unpoisoned()
    }

    pub(super) fn is_exclusive(&self) -> bool {
        self.control().mode.is_exclusive()
    }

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
            if !socket.may_have_input() {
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

    /// Ends the reader's task and exclusive mode. Later requests start a new task.
    pub(super) fn stop(&self) {
        let mut control = self.control();
        let wake = control.mode.on_stop();
        control.due = ReaderWork::default();
        let former = (control.task.take(), control.waker.take());
        drop(control);

        drop(former);
        if wake == Wake::Session {
            self.wake_session();
        }
    }

    /// Makes the session's task read and check the mode.
    fn wake_session(&self) {
        self.state.read(|_| false);
    }
}

/// Records work for the reader, and wakes it after unlocking.
fn schedule(mut control: MutexGuard<'_, ReaderControl>, add: impl FnOnce(&mut ReaderWork)) {
    add(&mut control.due);
    let waker = control.waker.take();
    drop(control);
    if let Some(waker) = waker {
        waker.wake();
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
        self.unlock_and_wake(control, wake);

        if wants_task
            && let Some(runtime) = runtime
            && let Some(connection) = self.connection()
        {
            let reader = run(Arc::downgrade(self), Arc::downgrade(&connection));
            let reader = Process::current().confine(reader);
            let task = AbortOnDrop::new(runtime.spawn(async {
                reader.await;
            }));

            let mut control = direct.control();
            let former = control.task.replace(task);
            let wake = control.mode.on_task_start(runtime.id());
            self.unlock_and_wake(control, wake);
            drop(former);
        }
    }

    /// Unlocks `control`, and wakes a task. This does not wait for a read that is in progress.
    fn unlock_and_wake(&self, control: MutexGuard<'_, ReaderControl>, wake: Wake) {
        match wake {
            Wake::Neither => {}
            Wake::Reader => schedule(control, |_| {}),
            Wake::Session => {
                drop(control);
                self.changed.notify_one();
            }
        }
    }

    /// Leaves a queued return to the direct reader, which runs when the current task yields. The
    /// return then shares a packet with the task's next request. Returns `false` if the caller must
    /// write the return.
    ///
    /// If another node waits for the return, it is deferred only if the previous returns were
    /// promptly followed by a request.
    pub(super) fn defer_return(&self, runtime: Option<&Handle>, is_awaited: bool) -> bool {
        let Some(direct) = self.direct.as_ref() else {
            return false;
        };

        let control = direct.control();
        let may_wait = !is_awaited || control.mode.pattern.expects_request();
        let defers =
            may_wait && runtime.is_some_and(|runtime| control.mode.is_exclusive_on(runtime.id()));
        if defers {
            schedule(control, |due| due.write = true);
        }
        defers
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
        let direct = self.direct.as_ref();
        if let Some(control) = direct.map(|direct| direct.control())
            && control.mode.is_exclusive()
        {
            schedule(control, |due| due.read = true);
        }
    }

    /// Performs the direct reader's work. Returns `Ready` if the reader should stop.
    fn poll_direct(
        &self,
        direct: &DirectReader,
        registration: &Registration,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        let mut control = direct.control();
        let waker = control.waker.as_ref();
        if !waker.is_some_and(|waker| waker.will_wake(cx.waker())) {
            control.waker = Some(cx.waker().clone());
        }
        let due = std::mem::take(&mut control.due);
        let wake = control.mode.on_reader_poll();
        let is_exclusive = control.mode.is_exclusive();
        let is_idle = !is_exclusive && control.mode.pattern.is_idle(read_lease_clock());
        drop(control);

        if wake == Wake::Session {
            direct.wake_session();
        }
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
        // Relaxed: the flag only selects which task writes.
        let has_return = self.ends_with_return.load(Ordering::Relaxed)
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
            reading.connection.stream.socket().note_input();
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
            if let Err(why) = self.on_input(reading, &mut handler) {
                reading.failure = Some(InputFailure::Violation(why));
            }
            reading.deferred = (!handler.deferred.is_empty()).then(|| Box::new(handler.deferred));
            write_responses();
        }

        !reading.is_paused() && !reading.connection.stream.socket().may_have_input()
    }
}

/// Runs the direct reader. It holds only weak references, because its runtime may never run again.
async fn run(peer: Weak<Peer>, connection: Weak<Connection>) {
    let registered = connection
        .upgrade()
        .map(|connection| connection.stream.socket().register());
    let poll = |cx: &mut Context<'_>| {
        let peer = peer.upgrade()?;
        let direct = peer.direct.as_ref()?;
        if let Some(Ok(registration)) = &registered
            && peer.poll_direct(direct, registration, cx).is_pending()
        {
            return Some(Poll::Pending);
        }
        direct.stop();
        direct.wake_session();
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
                result = domain.deliver(self.peer, item).and(result);
            }
        }
        result.map_err(|violation| violation.to_string())
    }

    fn on_broken(&mut self, _: &io::Error) {}
}
