//! A paused tokio runtime, which gives the tasks their timers and their cooperative budget.
//!
//! The runtime never runs a task of the model. It only fires timers, which wake those tasks.

use core::pin::pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Wake;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Notify;
use tokio::time::Instant;

pub(super) struct Clock {
    /// `None` only while the clock is dropped.
    runtime: Option<Runtime>,
    /// Whether the model was called from an async test, whose thread cannot drive another runtime.
    is_nested: bool,
    has_started_thread: Arc<AtomicBool>,
    any_wakeup: Arc<Notify>,
}

/// The waker of one task.
// Relaxed ordering suffices because the flag guards no data.
pub(super) struct WakeFlag {
    is_set: AtomicBool,
    any_wakeup: Arc<Notify>,
}

impl WakeFlag {
    pub(super) fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Relaxed)
    }

    pub(super) fn clear(&self) {
        self.is_set.store(false, Ordering::Relaxed);
    }
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.is_set.store(true, Ordering::Relaxed);
        self.any_wakeup.notify_waiters();
    }
}

impl Clock {
    pub(super) fn new() -> Self {
        let has_started_thread = Arc::<AtomicBool>::default();
        let started = Arc::clone(&has_started_thread);
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            // Unlike `on_thread_start`, this hook runs within the call of `spawn_blocking`.
            .thread_name_fn(move || {
                started.store(true, Ordering::Relaxed);
                "rm-loom-blocking".into()
            })
            .build();
        Self {
            runtime: Some(runtime.expect("a runtime without I/O needs no system resources")),
            is_nested: Handle::try_current().is_ok(),
            has_started_thread,
            any_wakeup: Arc::default(),
        }
    }

    const fn runtime(&self) -> &Runtime {
        self.runtime.as_ref().expect("the clock is in use")
    }

    pub(super) const fn is_nested(&self) -> bool {
        self.is_nested
    }

    pub(super) fn wake_flag(&self) -> Arc<WakeFlag> {
        Arc::new(WakeFlag {
            is_set: AtomicBool::new(false),
            any_wakeup: Arc::clone(&self.any_wakeup),
        })
    }

    /// Returns the function of tokio with which application code has escaped from the model.
    pub(super) fn escape(&self) -> Option<&'static str> {
        if self.has_started_thread.load(Ordering::Relaxed) {
            return Some("tokio::task::spawn_blocking");
        }
        (self.runtime().metrics().num_alive_tasks() > 0).then_some("tokio::spawn")
    }

    /// Runs `code` as one poll of a tokio task, so that a loop of ready operations still yields.
    pub(super) fn run(&self, code: impl FnOnce()) {
        if self.is_nested {
            return self.enter(code);
        }
        self.runtime().block_on(async {
            code();
            if self.escape().is_none() {
                // Deliver the wakeups that tokio has deferred.
                tokio::task::yield_now().await;
            }
        });
    }

    /// Runs `code` with access to the timers, and without a cooperative budget.
    pub(super) fn enter<R>(&self, code: impl FnOnce() -> R) -> R {
        let _entered = self.runtime().enter();
        let unconstrained = pin!(tokio::task::unconstrained(async { code() }));
        match unconstrained.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => output,
            Poll::Pending => unreachable!("the block has no await"),
        }
    }

    /// Advances the clock by `limit`, or until a timer wakes a task. Returns the elapsed time.
    pub(super) fn advance(&self, limit: Duration) -> Duration {
        let (runtime, any_wakeup) = (self.runtime(), &self.any_wakeup);
        let advance = || {
            runtime.block_on(async {
                let start = Instant::now();
                let _ = tokio::time::timeout(limit, any_wakeup.notified()).await;
                start.elapsed()
            })
        };
        if self.is_nested {
            std::thread::scope(|scope| scope.spawn(advance).join()).expect("timers do not panic")
        } else {
            advance()
        }
    }
}

impl Drop for Clock {
    fn drop(&mut self) {
        // A plain drop panics in an async test, and waits for the threads of `spawn_blocking`.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
