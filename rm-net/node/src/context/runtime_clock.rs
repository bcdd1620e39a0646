//! The host of an in-process node whose timeouts follow tokio's clock, which a test can pause.
//!
//! Only a node without sessions may use this host. A lease must run on the system clock, because
//! the other side of a connection does not pause.

use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::id::{PeerId, ResourceKey, TypeId};
use rm_core::item::Item;
use rm_core::runtime::{Host, Observation, ObserveAt};
use rm_core::time::Time;
use rm_process::Unpoisoned as _;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::context::NodeContext;
use crate::sys::executor::Threads;

/// A [`NodeContext`] with the clock of a runtime.
pub(crate) struct RuntimeClock {
    context: Arc<NodeContext>,
    reading: Mutex<ClockReading>,
    rearmed: Notify,
}

/// The last reading of the clock, from which the next one continues.
struct ClockReading {
    time: Time,
    instant: Instant,
    /// `None` after the runtime has shut down. The system clock then takes over, because the node
    /// may be stored in a `static`.
    runtime: Option<Handle>,
}

impl RuntimeClock {
    /// Returns the host for `context` if the caller's runtime is paused, or if that runtime runs the
    /// node and can be paused later.
    pub(crate) fn for_node(context: &Arc<NodeContext>, threads: Threads) -> Option<Arc<Self>> {
        let runtime = Handle::try_current().ok()?;
        let can_pause = runtime.runtime_flavor() == RuntimeFlavor::CurrentThread;
        if !can_pause || (threads == Threads::Own && !is_paused()) {
            return None;
        }
        Some(Arc::new(Self {
            context: Arc::clone(context),
            reading: Mutex::new(ClockReading {
                time: context.now(),
                instant: Instant::now(),
                runtime: Some(runtime),
            }),
            rearmed: Notify::new(),
        }))
    }

    /// Starts the timer on the caller's runtime, so that a paused clock advances to each deadline.
    pub(crate) fn start_timer(self: Arc<Self>) {
        let timer = RuntimeTimer(self);
        crate::sys::task::spawn(async move {
            while let Some(pause) = timer.fire() {
                let rearmed = timer.0.rearmed.notified();
                match pause {
                    Duration::MAX => rearmed.await,
                    pause => drop(tokio::time::timeout(pause, rearmed).await),
                }
            }
        });
    }
}

/// Returns `true` if tokio's clock stands still while the system clock advances.
pub(crate) fn is_paused() -> bool {
    let (before, system) = (Instant::now(), std::time::Instant::now());
    while system.elapsed().is_zero() {}
    Instant::now() == before
}

/// The state of the timer task. Dropping it switches the node to the system clock.
struct RuntimeTimer(Arc<RuntimeClock>);

impl RuntimeTimer {
    /// Handles the deadlines that have passed. Returns the time until the next one, or `None` if the
    /// domain no longer exists.
    fn fire(&self) -> Option<Duration> {
        let domain = self.0.context.domain()?;
        let _work = self.0.context.timer_work.lock().unpoisoned();
        let now = self.0.now();
        Driver::of(&domain).on_deadline(now);

        // A saturated deadline means no limit. A paused clock would skip ahead to it.
        let next = Driver::of(&domain)
            .next_deadline()
            .filter(|&next| next < Time::MAX);
        Some(next.map_or(Duration::MAX, |next| next.since(now)))
    }
}

impl Drop for RuntimeTimer {
    fn drop(&mut self) {
        let mut reading = self.0.reading.lock().unpoisoned();
        (reading.runtime, reading.instant) = (None, std::time::Instant::now().into());
    }
}

impl Host for RuntimeClock {
    fn now(&self) -> Time {
        let mut reading = self.reading.lock().unpoisoned();
        let instant = match &reading.runtime {
            None => std::time::Instant::now().into(),
            // An exiting thread, which may still drop guards, cannot enter a runtime.
            Some(_) if Handle::try_current().is_err_and(|it| it.is_thread_local_destroyed()) => {
                reading.instant
            }
            Some(runtime) => {
                let _entered = runtime.enter();
                Instant::now()
            }
        };
        (reading.time, reading.instant) = (reading.time.after(instant - reading.instant), instant);
        reading.time
    }

    fn stamp_now(&self) -> Time {
        self.context.stamp_now()
    }

    fn queue(&self, _: PeerId, _: Item) {}

    fn flush(&self, _: PeerId) {}

    fn observe<'a>(
        &'a self,
        type_id: TypeId,
        key: &'a ResourceKey,
        at: ObserveAt,
    ) -> Observation<'a> {
        self.context.observe(type_id, key, at)
    }

    fn observer(&self) -> Option<Arc<dyn rm_core::runtime::Observer>> {
        self.context.observer()
    }

    fn poll_proceed(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.context.poll_proceed(cx)
    }

    fn may_block(&self) -> bool {
        self.context.may_block()
    }

    fn on_domain_dropped(&self) {
        self.context.on_domain_dropped();
        self.rearmed.notify_one();
    }

    fn rearm(&self) {
        self.context.rearm();
        self.rearmed.notify_one();
    }
}
