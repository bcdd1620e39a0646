//! A paused tokio runtime, which gives the tasks their timers and their cooperative budget.
//!
//! The runtime fires the timers of all tasks, but polls only those of `tokio::spawn`.

use core::cell::Cell;
use core::pin::pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, mpsc};
use std::task::Wake;

use tokio::runtime::{Builder, Handle, Runtime, RuntimeMetrics};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::execution::Execution;
use super::ids::TaskId;

/// Number of times in a row that a spawned task may yield before the model's other tasks run.
const YIELDS_MAX: usize = 3;

/// Maximum real time for the closures of `spawn_blocking` in one step.
const BLOCKING_TIMEOUT: Duration = Duration::from_secs(45);

pub(super) struct Clock {
    /// `None` only while the clock is dropped.
    runtime: Option<Runtime>,
    metrics: RuntimeMetrics,
    phase: Cell<ClockPhase>,
    /// Whether the model was called from an async test, whose thread cannot drive another runtime.
    is_nested: bool,
    has_started_thread: Arc<AtomicBool>,
    any_wakeup: Arc<Notify>,
    /// How many more timers may fire. A spawned task can sleep in a loop without a step.
    timers_left: Arc<AtomicUsize>,
    watch: Arc<TimerWatch>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ClockPhase {
    /// The runtime has not run since it polled all woken tasks.
    Settled,
    Unsettled,
    Advancing,
}

/// A detector of timers that wake a spawned task, which tokio does not report.
///
/// Each park of a paused runtime advances its clock, unless a task was woken since the previous
/// park. Two parks at the same instant therefore reveal a wakeup. Tokio behaves this way since
/// 1.53.3, and in the 1.51 series since 1.51.6.
#[derive(Default)]
struct TimerWatch(Mutex<WatchState>);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum WatchState {
    #[default]
    Off,
    /// The runtime has not parked in the current call of [`Clock::advance`].
    Armed,
    Parked {
        first: Instant,
        last: Instant,
    },
    Fired,
}

impl TimerWatch {
    fn state(&self) -> MutexGuard<'_, WatchState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a park. Returns `true` if a timer has woken a spawned task.
    fn on_park(&self) -> bool {
        let mut state = self.state();
        *state = match (*state, Instant::now()) {
            (WatchState::Off | WatchState::Fired, _) => *state,
            (WatchState::Armed, now) => WatchState::Parked {
                first: now,
                last: now,
            },
            (WatchState::Parked { first, last }, now) if now == last && now > first => {
                WatchState::Fired
            }
            (WatchState::Parked { first, .. }, now) => WatchState::Parked { first, last: now },
        };
        *state == WatchState::Fired
    }
}

/// The waker of one task.
// Relaxed ordering suffices because the flag guards no data.
pub(super) struct WakeFlag {
    task: TaskId,
    is_set: AtomicBool,
    any_wakeup: Arc<Notify>,
}

impl WakeFlag {
    pub(super) fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Relaxed)
    }

    /// Wakes the task on behalf of the model.
    pub(super) fn set(&self) {
        self.is_set.store(true, Ordering::Relaxed);
        self.any_wakeup.notify_waiters();
    }

    pub(super) fn clear(&self) {
        self.is_set.store(false, Ordering::Relaxed);
    }
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        let was_set = self.is_set();
        self.set();
        if !was_set && let Some(execution) = Execution::current() {
            execution.on_wake(self.task, &self);
        }
    }
}

impl Clock {
    /// Creates a runtime. With `--cfg tokio_unstable`, `seed` decides the choices of `select!`.
    pub(super) fn new(seed: u8) -> Self {
        let mut builder = Builder::new_current_thread();
        builder
            .enable_time()
            .start_paused(true)
            .event_interval(1_024);
        #[cfg(tokio_unstable)]
        builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&[seed]));
        #[cfg(not(tokio_unstable))]
        let _ = seed;

        // Unlike `on_thread_start`, this hook runs within the call of `spawn_blocking`.
        let has_started_thread = Arc::<AtomicBool>::default();
        let started = Arc::clone(&has_started_thread);
        builder.max_blocking_threads(1).thread_name_fn(move || {
            started.store(true, Ordering::Relaxed);
            "rm-loom-blocking".into()
        });

        // The runtime parks once for each timer.
        let (any_wakeup, timers_left) = (Arc::<Notify>::default(), Arc::<AtomicUsize>::default());
        let (wakeup, left) = (Arc::clone(&any_wakeup), Arc::clone(&timers_left));
        let watch = Arc::<TimerWatch>::default();
        let own_watch = Arc::clone(&watch);
        builder.on_thread_park(move || match left.load(Ordering::Relaxed).checked_sub(1) {
            Some(fewer) if !own_watch.on_park() => left.store(fewer, Ordering::Relaxed),
            Some(_) | None => wakeup.notify_waiters(),
        });

        let runtime = builder.build();
        let runtime = runtime.expect("a runtime without I/O needs no system resources");
        Self {
            metrics: runtime.metrics(),
            runtime: Some(runtime),
            phase: Cell::new(ClockPhase::Unsettled),
            is_nested: Handle::try_current().is_ok(),
            has_started_thread,
            any_wakeup,
            timers_left,
            watch,
        }
    }

    const fn runtime(&self) -> &Runtime {
        self.runtime.as_ref().expect("the clock is in use")
    }

    pub(super) const fn is_nested(&self) -> bool {
        self.is_nested
    }

    pub(super) fn owns(&self, flag: &WakeFlag) -> bool {
        Arc::ptr_eq(&self.any_wakeup, &flag.any_wakeup)
    }

    pub(super) fn wake_flag(&self, task: TaskId) -> Arc<WakeFlag> {
        Arc::new(WakeFlag {
            task,
            is_set: AtomicBool::new(false),
            any_wakeup: Arc::clone(&self.any_wakeup),
        })
    }

    /// Returns the number of tasks of `tokio::spawn` that have not ended.
    pub(super) fn alive_tasks(&self) -> usize {
        self.metrics.num_alive_tasks()
    }

    /// Returns `true` if `spawn_blocking` has been called.
    pub(super) fn has_blocking_thread(&self) -> bool {
        self.has_started_thread.load(Ordering::Relaxed)
    }

    /// Waits for the closures of `spawn_blocking`, which run in order. Returns `false` on a timeout.
    pub(super) fn wait_for_blocking_thread(&self) -> bool {
        let (done, is_done) = mpsc::channel();
        self.runtime().spawn_blocking(move || done.send(()));
        is_done.recv_timeout(BLOCKING_TIMEOUT).is_ok()
    }

    /// Polls the spawned tasks that have been woken. No time passes.
    pub(super) fn run_woken_tasks(&self) {
        // A task that is woken from outside the runtime enters the global queue.
        let was_settled = self.phase.replace(ClockPhase::Settled) == ClockPhase::Settled;
        if was_settled && self.metrics.global_queue_depth() == 0 {
            return;
        }

        self.runtime().block_on(async {
            for _ in 0..YIELDS_MAX {
                tokio::task::yield_now().await;
            }
        });
    }

    /// Ends the current call of [`advance`](Self::advance).
    pub(super) fn interrupt(&self) {
        if self.phase.get() == ClockPhase::Advancing {
            self.any_wakeup.notify_waiters();
        }
    }

    /// Sets the number of timers after which [`advance`](Self::advance) returns early.
    pub(super) fn allow_timers(&self, count: usize) {
        self.timers_left.store(count, Ordering::Relaxed);
    }

    pub(super) fn may_fire_timer(&self) -> bool {
        self.timers_left.load(Ordering::Relaxed) > 0
    }

    /// Runs `code`, in which [`advance`](Self::advance) also stops at the timers of spawned tasks.
    pub(super) fn watch_spawned_timers<R>(&self, code: impl FnOnce() -> R) -> R {
        *self.watch.state() = WatchState::Armed;
        let output = code();
        *self.watch.state() = WatchState::Off;
        output
    }

    /// Returns `true` if this version of tokio behaves as [`TimerWatch`] assumes.
    pub(super) fn can_watch_spawned_timers() -> bool {
        static CAN_WATCH: OnceLock<bool> = OnceLock::new();

        // The current thread may already run a runtime.
        let check = || std::thread::spawn(Self::detects_spawned_timer).join();
        *CAN_WATCH.get_or_init(|| check().unwrap_or(false))
    }

    /// Returns `true` if a new clock detects the timer of a spawned task.
    fn detects_spawned_timer() -> bool {
        const SECOND: Duration = Duration::from_secs(1);

        let clock = Self::new(0);
        let sleeper = async { tokio::time::sleep(SECOND).await };
        clock.runtime().spawn(sleeper);
        clock.run_woken_tasks();

        clock.allow_timers(usize::MAX);
        clock.watch_spawned_timers(|| {
            clock.advance(2 * SECOND);
            clock.has_woken_spawned_task()
        })
    }

    /// Returns `true` if a [watched](Self::watch_spawned_timers) timer has fired.
    pub(super) fn has_woken_spawned_task(&self) -> bool {
        *self.watch.state() == WatchState::Fired
    }

    /// Runs `code` as one poll of a tokio task, so that a loop of ready operations still yields.
    pub(super) fn run(&self, code: impl FnOnce()) {
        if self.is_nested {
            return self.enter(code);
        }

        self.phase.set(ClockPhase::Unsettled);
        self.runtime().block_on(async {
            code();
            // Deliver the wakeups that tokio has deferred.
            tokio::task::yield_now().await;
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
        let mut watch = self.watch.state();
        if let WatchState::Parked { .. } = *watch {
            *watch = WatchState::Armed;
        }
        drop(watch);

        let any_wakeup = &self.any_wakeup;
        self.block_on(async {
            let start = Instant::now();
            let _ = tokio::time::timeout(limit, any_wakeup.notified()).await;
            start.elapsed()
        })
    }

    /// Advances the clock by `duration` in one step. All timers that are then due fire together.
    pub(super) fn jump(&self, duration: Duration) {
        self.block_on(tokio::time::advance(duration));
    }

    fn block_on<R: Send>(&self, timer: impl Future<Output = R> + Send) -> R {
        let runtime = self.runtime();
        let run = || runtime.block_on(timer);

        self.phase.set(ClockPhase::Advancing);
        let output = if self.is_nested {
            std::thread::scope(|scope| scope.spawn(run).join()).expect("timers do not panic")
        } else {
            run()
        };
        self.phase.set(ClockPhase::Unsettled);
        output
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
