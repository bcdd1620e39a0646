//! The handoff between a session's task and its direct reader.
//!
//! **Invariants.** Packets are delivered once and in order, because only the holder of the read
//! state reads. A reader always remains, because the session's task is woken when exclusive mode
//! ends. That wakeup also makes the task perform any write that was deferred to the direct reader.

use std::task::Waker;

use rm_core::sync::{AtomicBool, Mutex, MutexGuard};
use rm_protocol::session::SharedReader;

use super::Signal;
use super::read_mode::{ReadMode, Wake};

/// The readers of one session. `T` is the read state, `R` identifies a runtime, and dropping an `H`
/// aborts the direct reader's task.
pub(crate) struct Readers<T, R, H> {
    pub(crate) state: SharedReader<T>,
    control: Mutex<ReaderControl<R, H>>,
    /// Whether the direct reader has received input since the watchdog's last check. All accesses
    /// are relaxed, because the flag only selects which task reads.
    pub(crate) has_progressed: AtomicBool,
}

/// The mode, and the current task of the direct reader.
pub(crate) struct ReaderControl<R, H> {
    pub(crate) mode: ReadMode<R>,
    pub(crate) due: ReaderWork,
    /// The number of the current task. A former task can still be running after it was aborted.
    generation: u64,
    task: Option<H>,
    waker: Option<Waker>,
}

/// The work that the direct reader performs when it next runs.
#[derive(Clone, Copy, Default)]
pub(crate) struct ReaderWork {
    pub(crate) read: bool,
    pub(crate) write: bool,
}

/// The locked control state.
type Control<'a, R, H> = MutexGuard<'a, ReaderControl<R, H>>;

impl<T, R: Copy + PartialEq, H> Readers<T, R, H> {
    pub(crate) fn new() -> Box<Self> {
        Box::new(Self {
            state: SharedReader::default(),
            control: Mutex::new(ReaderControl {
                mode: ReadMode::default(),
                due: ReaderWork::default(),
                generation: 0,
                task: None,
                waker: None,
            }),
            has_progressed: AtomicBool::new(false),
        })
    }

    pub(crate) fn control(&self) -> Control<'_, R, H> {
        self.control.lock()
    }

    pub(crate) fn is_exclusive(&self) -> bool {
        self.control().mode.is_exclusive()
    }

    /// Replaces the direct reader's task. `spawn` starts the task with the given generation.
    pub(crate) fn start(&self, runtime: R, session: &impl Signal, spawn: impl FnOnce(u64) -> H) {
        // Change the mode first, because the task may end before `spawn` returns.
        let mut control = self.control();
        let former = control.retire_task();
        let generation = control.generation;
        let wake = control.mode.on_task_start(runtime);
        unlock_and_wake(control, wake, session);
        drop(former);

        let task = spawn(generation);
        let mut control = self.control();
        if control.generation == generation {
            control.task = Some(task);
        }
    }

    /// Begins a poll of the direct reader's task. Returns its work and the result of `inspect`, or
    /// `None` if the task has been stopped or replaced.
    #[inline]
    pub(crate) fn take_work<V>(
        &self,
        generation: u64,
        waker: &Waker,
        inspect: impl FnOnce(&ReadMode<R>) -> V,
    ) -> Option<(ReaderWork, V)> {
        let mut control = self.control();
        if control.generation != generation {
            return None;
        }

        let stored = control.waker.as_ref();
        if !stored.is_some_and(|stored| stored.will_wake(waker)) {
            control.waker = Some(waker.clone());
        }
        let wake = control.mode.on_reader_poll();
        let work = (std::mem::take(&mut control.due), inspect(&control.mode));
        unlock_and_wake(control, wake, &self.state);
        Some(work)
    }

    /// Leaves a write to the direct reader if it reads exclusively on `runtime`. A write that
    /// `is_awaited` is deferred only if a request is expected. Returns `false` if the caller must
    /// write.
    pub(crate) fn defer_write(&self, runtime: R, is_awaited: bool) -> bool {
        let control = self.control();
        let may_wait = !is_awaited || control.mode.pattern.expects_request();
        let defers = may_wait && control.mode.is_exclusive_on(runtime);
        if defers {
            schedule(control, |due| due.write = true);
        }
        defers
    }

    /// Ends exclusive mode and the direct reader's task. Later requests start a new task. A task
    /// that stops itself passes its `generation`, so that it cannot stop its successor.
    pub(crate) fn stop(&self, generation: Option<u64>) {
        let mut control = self.control();
        if generation.is_some_and(|generation| generation != control.generation) {
            return;
        }

        let wake = control.mode.on_stop();
        control.due = ReaderWork::default();
        let former = control.retire_task();
        unlock_and_wake(control, wake, &self.state);
        drop(former);
    }
}

/// Makes the session's task read, write and check the mode. This waits for a read in progress.
impl<T> Signal for SharedReader<T> {
    fn wake(&self) {
        self.read(|_| false);
    }
}

impl<R, H> ReaderControl<R, H> {
    /// Detaches the current task. Drop the result after unlocking, because that calls the runtime.
    fn retire_task(&mut self) -> (Option<H>, Option<Waker>) {
        self.generation += 1;
        (self.task.take(), self.waker.take())
    }
}

/// Unlocks `control`, and wakes a task.
pub(crate) fn unlock_and_wake<R, H>(control: Control<'_, R, H>, wake: Wake, session: &impl Signal) {
    match wake {
        Wake::Neither => {}
        Wake::Reader => schedule(control, |_| {}),
        Wake::Session => {
            drop(control);
            session.wake();
        }
    }
}

/// Records work for the direct reader, and wakes it after unlocking.
pub(crate) fn schedule<R, H>(mut control: Control<'_, R, H>, add: impl FnOnce(&mut ReaderWork)) {
    add(&mut control.due);
    let waker = control.waker.take();
    drop(control);
    if let Some(waker) = waker {
        waker.wake();
    }
}
