//! The domain's [`Limits`], and the timer that runs their work.
//!
//! **Locks.** The lock of the limits is taken under a resource's or a shard's lock, and never the
//! other way around. Work that needs another resource is therefore left to the timer.

use core::sync::atomic::{AtomicBool, Ordering};
use std::sync::Weak;

use super::DomainContext;
use super::timers::{Due, TimerKey};
use crate::id::TypeId;
use crate::semaphore_limits::Limits;
use crate::sync::Mutex;
use crate::time::Time;

#[derive(Default)]
pub(in crate::runtime) struct SharedLimits {
    state: Mutex<State>,
    /// Whether work is due immediately. It is only a hint, so loom does not model it.
    has_work: AtomicBool,
}

#[derive(Default)]
struct State {
    limits: Limits,
    /// The table of the semaphores, which runs the work.
    table: Option<Weak<dyn Due>>,
    armed: Option<TimerKey>,
}

impl SharedLimits {
    pub(in crate::runtime) fn set_table(&self, type_id: TypeId, table: Weak<dyn Due>) {
        let mut state = self.state.lock();
        state.limits.set_type(type_id);
        state.table = Some(table);
    }

    #[inline]
    pub(in crate::runtime) fn has_work(&self) -> bool {
        // Relaxed: the timer runs any work that this check misses.
        self.has_work.load(Ordering::Relaxed)
    }

    /// Records that the timer has fired, so that the next call sets it again.
    pub(in crate::runtime) fn on_due(&self, context: &DomainContext) {
        if let Some(armed) = self.state.lock().armed.take() {
            context.timers.remove(armed);
        }
    }
}

impl DomainContext {
    /// Calls `f` with the limits, and schedules the work and the messages that result.
    pub(in crate::runtime) fn with_limits<R>(&self, f: impl FnOnce(&mut Limits) -> R) -> R {
        let mut state = self.limits.state.lock();
        let result = f(&mut state.limits);
        let must_rearm = self.set_limits_timer(&mut state);
        let has_news = state.limits.take_news();
        drop(state);

        if must_rearm {
            self.host.rearm();
        }
        if has_news {
            self.host.on_borrowers_changed();
        }
        result
    }

    /// Returns `true` if the domain's earliest deadline has changed.
    fn set_limits_timer(&self, state: &mut State) -> bool {
        let due = state.limits.next_local_time();
        // Relaxed: see `has_work`.
        (self.limits.has_work).store(due == Some(Time::ZERO), Ordering::Relaxed);
        if due == state.armed.map(|armed| armed.at) {
            return false;
        }

        if let Some(former) = state.armed.take() {
            self.timers.remove(former);
        }
        let Some((at, table)) = due.zip(state.table.clone()) else {
            return false;
        };
        let (armed, is_first) = self.timers.set(None, at, table);
        state.armed = Some(armed);
        is_first
    }
}
