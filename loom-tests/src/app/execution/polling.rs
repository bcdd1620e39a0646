//! The loop that polls a task, from its first poll to the drop of its future.

use core::mem::ManuallyDrop;
use core::task::{Context, Poll, Waker};
use std::error::Error;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use super::task::Cancellation;
use super::turns::TurnState;
use super::{Execution, Pause, TaskPhase, TaskStatus};
use crate::app::clock::WakeFlag;
use crate::app::ids::TaskId;

impl Execution {
    /// Polls a task until it ends, and then drops its future.
    pub(in crate::app) fn run_task(&self, task: TaskId) {
        let name = self.task_name(task);
        let flag = self.with_task(task, |task| Arc::clone(&task.wake_flag));
        let future = self.with_task(task, |task| task.future.take());

        // If loom unwinds this function, the future's loom objects can no longer be dropped.
        let mut future = ManuallyDrop::new(future.expect("a task runs only once"));
        let waker = Waker::from(Arc::clone(&flag));

        let mut output = None;
        while !self.must_end(task) {
            let poll = || future.as_mut().poll(&mut Context::from_waker(&waker));
            self.begin_poll(task);
            let outcome = self.catch(&name, poll);
            let is_control = self.is_control_yield();
            self.end_poll(task);

            match outcome {
                Some(Poll::Pending) if is_control => {}
                Some(Poll::Pending) if !self.must_end(task) => self.wait(task, &flag),
                Some(Poll::Ready(result)) => {
                    output = Some(result);
                    break;
                }
                Some(Poll::Pending) | None => break,
            }
        }

        // Destructors can take steps, and other tasks must be able to wait for their guards.
        self.with_task(task, |task| task.phase = TaskPhase::Ending);
        if let Some(result) = output {
            self.catch(&name, || self.on_return(task, result));
        }

        let drop_future = AssertUnwindSafe(|| drop(ManuallyDrop::into_inner(future)));
        if let Err(panic) = catch_unwind(drop_future)
            && !self.has_crashed(task)
        {
            // A background task is dropped after the other tasks have finished, and its panic must
            // still fail the execution. The payload `()` comes from `step` and is no failure.
            if !panic.is::<()>() {
                self.reopen_if_finished();
            }
            self.on_panic(&name, &*panic);
        }

        self.with_task(task, |task| task.status = TaskStatus::Done);
        self.setup.counters.last_steps().remove(task);
    }

    pub(super) fn must_end(&self, task: TaskId) -> bool {
        self.has_stopped()
            || self.with_task(task, |task| task.cancellation == Cancellation::Requested)
    }

    fn on_return(&self, task: TaskId, result: Result<(), Box<dyn Error>>) {
        let result = result.map_err(|error| error.to_string());
        if let Err(error) = &result {
            self.record("error", format!("returns an error: {error}"), None);
        }

        if !self.has_stopped() {
            self.with_task(task, |task| task.result = Some(result));
        }
    }

    /// Suspends a pending task until it is woken.
    fn wait(&self, task: TaskId, flag: &Arc<WakeFlag>) {
        let has_yielded = flag.is_set();
        self.wait_for_blocking_closures();
        self.deliver_messages();
        if flag.is_set() && !has_yielded {
            // The server answered immediately, which belongs to the step of the request.
            return;
        }

        self.trace_waits(task);
        if !has_yielded && !self.awaits_lock(task) && self.local.preempted.get().is_none() {
            self.trace_event(task, "waits for a wakeup".into());
        }

        let (status, turn) = match self.with_task(task, |task| task.turn.state) {
            TurnState::Requested => (TaskStatus::Ready(Pause::Open), TurnState::Granted),
            TurnState::Unwanted | TurnState::Granted => (TaskStatus::Blocked, TurnState::Unwanted),
        };
        if !self.pause_in_transit(task, flag) {
            let openness = self.with_task(task, |task| task.turn.openness);
            self.pause_with(task, openness, || self.suspend(task, status));
        }
        self.with_task(task, |task| task.turn.set(turn));
    }

    /// Adds the requests for which `task` has begun to wait to the trace.
    pub(super) fn trace_waits(&self, task: TaskId) {
        for lock in self.waits.borrow_mut().newly_awaited_by(task) {
            if !self.has_stopped() {
                self.trace
                    .borrow_mut()
                    .outcome(self.task_name(task), &lock, "waits");
            }
        }
    }
}
