//! The passage of time, and the faults that occur between steps.
//!
//! The server and the clients have one clock, and tokio has another. Both advance by the same
//! amounts: when all tasks are blocked, when a fault takes time, and during a long run of steps.

use core::task::{Context, Poll};
use core::time::Duration;
use std::sync::Arc;
use std::task::Wake as _;

use super::{Cancellation, Execution, ModelTask, Pause, Stop, TaskStatus};
use crate::app::choice::Fault;
use crate::app::trace::Site;

/// How much time may pass before blocked tasks count as deadlocked.
const STALL_MAX: Duration = Duration::from_secs(366 * 24 * 3_600);

/// Maximum number of lock timers to fire one by one while all tasks are blocked. A blocked lock
/// transaction sends deadlock probes forever, so its timers never run out.
const STALL_TIMERS_MAX: usize = 1_000;

/// The corresponding limits for a timer that fires early.
const DELAY_MAX: Duration = Duration::from_secs(24 * 3_600);
const DELAY_TIMERS_MAX: usize = 80;

/// Number of steps that take one second, so that a task that polls lets other tasks' timers fire.
const STEPS_PER_SECOND: usize = 4_096;

impl Execution {
    /// Lets the search inject faults before the next step.
    pub(in crate::app) fn inject_faults(&self) {
        if self.steps.get() >= self.time_passed_at.get() + STEPS_PER_SECOND {
            self.advance_clock(Duration::from_secs(1), DELAY_TIMERS_MAX);
        }
        while !self.has_stopped() {
            let fault = self.chooser.borrow_mut().fault(|| self.possible_faults());
            match fault {
                Some(Fault::EarlyTimer) if self.advance_clock(DELAY_MAX, DELAY_TIMERS_MAX) => {}
                Some(Fault::EarlyTimer) => self.stop(Stop::Redundant),
                Some(Fault::LeaseLoss(node)) => self.expire_lease(node),
                Some(Fault::Cancel(task)) => self.cancel(task),
                Some(Fault::Unavailable | Fault::Timeout) | None => return,
            }
            self.settle();
        }
    }

    fn possible_faults(&self) -> Vec<Fault> {
        let (model, mut faults) = (&self.setup.model, Vec::new());
        let is_stalled = self.count(|it| matches!(it.status, TaskStatus::Ready(_))) == 0;
        if model.fires_timers_early && !is_stalled && self.count(can_be_woken) > 0 {
            faults.push(Fault::EarlyTimer);
        }
        for (node, (_, domain)) in (0..).zip(self.nodes.borrow().iter()) {
            if model.loses_leases && domain.totals().holds > 0 {
                faults.push(Fault::LeaseLoss(node));
            }
        }
        for (index, task) in (0..).zip(self.tasks.borrow().iter()) {
            if task.cancellation == Cancellation::Possible && is_blocked(task) {
                faults.push(Fault::Cancel(index));
            }
        }
        faults
    }

    /// Returns `Pending` if the current task is to be dropped at this `.await`.
    pub(in crate::app) fn poll_await(&self, cx: &Context<'_>) -> Poll<()> {
        let Some(task) = self.current_task() else {
            return Poll::Ready(());
        };
        if self.with_task(task, |it| it.cancellation == Cancellation::Possible)
            && !self.has_stopped()
            && (self
                .chooser
                .borrow_mut()
                .fault(|| vec![Fault::Cancel(task)]))
            .is_some()
        {
            self.cancel(task);
        }
        if self.must_end(task) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    fn cancel(&self, task: u8) {
        let name = self.with_task(task, |it| {
            it.cancellation = Cancellation::Requested;
            Arc::clone(&it.wake_flag).wake();
            it.name.clone()
        });
        self.trace_fault(format!("{name} is canceled"));
    }

    fn expire_lease(&self, node: u8) {
        self.trace_fault(format!("the lease of {} expires", self.node_name(node)));
        (self.waits.borrow_mut()).lose(|task| self.with_task(task, |it| it.node == node));
        let mut deployment = self.deployment.borrow_mut();
        let start = deployment.now();
        deployment.expire_lease(node.into());
        let mut remaining = deployment.now().since(start);
        drop(deployment);
        while !remaining.is_zero() {
            remaining = remaining.saturating_sub(self.clock.advance(remaining));
        }
    }

    fn trace_fault(&self, action: String) {
        self.trace
            .borrow_mut()
            .push("*".into(), action, Site::Fault);
    }

    /// Handles a state in which no task is ready: advances the clock, or stops the execution.
    pub(in crate::app) fn on_stall(&self) {
        if !self.has_foreground_task() {
            self.stop(Stop::Finished);
        } else if !self.advance_clock(STALL_MAX, STALL_TIMERS_MAX) {
            self.fail(format!("deadlock: {}", self.blocked()));
        }
        self.settle();
    }

    /// Wakes the tasks that wait for something other than a lock.
    pub(in crate::app) fn wake_spuriously(&self) {
        for (index, task) in (0..).zip(self.tasks.borrow().iter()) {
            if self.waits.borrow().awaited_by(index).next().is_none() {
                Arc::clone(&task.wake_flag).wake();
            }
        }
        self.settle();
    }

    /// Advances both clocks until a blocked task is woken. Returns `false` if none is woken within
    /// `limit`. After `timers_max` lock timers, only tokio's timers stop the clocks.
    fn advance_clock(&self, limit: Duration, timers_max: usize) -> bool {
        self.time_passed_at.set(self.steps.get());
        (self.waits.borrow_mut()).find_cycle(|task| self.with_task(task, |it| is_blocked(it)));
        let (blocked, mut elapsed) = (self.count(can_be_woken), Duration::ZERO);
        for timers in 0.. {
            let (now, next) = {
                let deployment = self.deployment.borrow();
                (deployment.now(), deployment.next_timer())
            };
            let until_timer = match next {
                Some(next) if timers < timers_max => next.since(now),
                Some(_) | None => Duration::MAX,
            };
            let passed = self.clock.advance(until_timer.min(limit - elapsed));
            elapsed += passed;
            self.deployment.borrow_mut().pass_until(now.after(passed));
            self.settle();
            if self.count(can_be_woken) < blocked || elapsed >= limit {
                break;
            }
        }
        let has_woken = self.count(can_be_woken) < blocked;
        if has_woken {
            let action = format!("{:.3} s pass", elapsed.as_secs_f64());
            self.trace
                .borrow_mut()
                .push("*".into(), action, Site::Unknown);
        }
        has_woken
    }
}

fn is_blocked(task: &ModelTask) -> bool {
    task.status == TaskStatus::Blocked
}

fn can_be_woken(task: &ModelTask) -> bool {
    is_blocked(task)
        || (task.status == TaskStatus::Ready(Pause::Interruptible) && !task.wake_flag.is_set())
}
