//! The passage of time, and the faults that occur between steps.
//!
//! The server and the clients have one clock, and tokio has another. Both advance by the same
//! amounts: when all tasks are blocked, when a fault takes time, and during a long run of steps.

use core::task::{Context, Poll};
use core::time::Duration;
use std::sync::Weak;

use rm_core::testing::trial::Deployment;
use rm_core::time::Time;

use super::{Cancellation, Execution, ModelTask, TaskStatus};
use crate::app::choice::Fault;
use crate::app::ids::{NodeId, TaskId};
use crate::app::trace::Site;

/// Maximum wait for one timer during a delay, and maximum number of lock timers within that wait.
pub(super) const DELAY_MAX: Duration = Duration::from_secs(24 * 3_600);
pub(super) const DELAY_TIMERS_MAX: usize = 80;

/// How many of tokio's timers may fire for each lock timer that may.
const TOKIO_TIMERS_PER_TIMER: usize = 100;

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
                Some(Fault::Slow) => self.start_delay(),
                Some(Fault::Outage(node)) => self.start_outage(node),
                Some(Fault::LeaseLoss(node)) => self.expire_lease(node),
                Some(Fault::Cancel(task)) => self.cancel(task),
                Some(Fault::Crash(node)) => self.crash(node),
                Some(Fault::Unavailable | Fault::Timeout) | None => return,
            }
            self.settle();
        }
    }

    pub(super) fn may_have_timer(&self) -> bool {
        self.count(ModelTask::can_be_woken) + self.clock.alive_tasks() > 0
    }

    fn possible_faults(&self) -> Vec<Fault> {
        let (model, mut faults) = (&self.setup.model, Vec::new());
        let is_stalled = self.count(ModelTask::is_ready) == 0;
        if model.fires_timers_early && !is_stalled && self.may_have_timer() {
            faults.push(Fault::Slow);
        }
        for node in NodeId::in_order().take(self.nodes.borrow().len()) {
            if self.crashed_nodes.borrow().contains(&node) {
                continue;
            }
            if model.loses_leases && self.deployment.borrow().holds(node.index()) {
                faults.push(Fault::LeaseLoss(node));
                if is_stalled && self.can_reach_server(node) {
                    faults.push(Fault::Outage(node));
                }
            }
            if model.crashes_nodes && self.count(|task| task.node == node && !task.has_ended()) > 0
            {
                faults.push(Fault::Crash(node));
            }
        }
        for (id, task) in TaskId::in_order().zip(self.tasks.borrow().iter()) {
            let is_at_await = task.is_blocked() || task.traffic.has_request_in_flight;
            if task.cancellation == Cancellation::Possible && is_at_await && !task.has_ended() {
                faults.push(Fault::Cancel(id));
            }
        }
        faults
    }

    /// Returns `Pending` if the current task is to be dropped at this `.await`.
    pub(in crate::app) fn poll_await(&self, cx: &Context<'_>) -> Poll<()> {
        let Some(task) = self.current_task() else {
            return Poll::Ready(());
        };

        // The point exists with any options, so that enabling a fault changes no other execution.
        let is_possible = self.with_task(task, |task| task.cancellation == Cancellation::Possible);
        let possible = || Vec::from_iter(is_possible.then_some(Fault::Cancel(task)));
        if !self.has_stopped() && self.chooser.borrow_mut().fault(possible).is_some() {
            self.cancel(task);
        }
        if self.must_end(task) {
            if !self.is_spawned(task) {
                cx.waker().wake_by_ref();
            }
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    fn cancel(&self, task: TaskId) {
        let name = self.with_task(task, |task| {
            task.cancellation = Cancellation::Requested;
            task.wake_flag.set();
            task.name.clone()
        });
        self.trace_fault(format!("{name} is canceled"));
    }

    fn expire_lease(&self, node: NodeId) {
        self.trace_expiry(node);
        self.end_session(node, Deployment::expire_lease);
    }

    pub(super) fn trace_expiry(&self, node: NodeId) {
        self.trace_fault(format!("the lease of {} expires", self.node_name(node)));
    }

    fn crash(&self, node: NodeId) {
        self.trace_fault(format!("{} crashes", self.node_name(node)));
        self.crashed_nodes.borrow_mut().insert(node);
        let mut updates = Vec::new();
        for task in self.tasks.borrow_mut().iter_mut() {
            if task.node == node && !task.has_ended() {
                task.status = TaskStatus::Crashed;
                updates.append(&mut task.traffic.updates);
            }
        }

        // The requests that the node has sent are still on their way.
        for update in updates.iter().filter_map(Weak::upgrade) {
            if update.is_pending() && !self.chooser.borrow_mut().lose() {
                self.deliver_later(move || update.apply());
            }
        }

        if self.chooser.borrow_mut().linger() {
            self.end_session(node, Deployment::kill);
            self.start_outage(node);
        } else {
            self.end_session(node, Deployment::crash);
        }
    }

    /// Ends the holds of `node` with `end`.
    pub(super) fn end_session(&self, node: NodeId, end: fn(&mut Deployment, usize)) {
        self.forget_holds(node);
        self.change_deployment(node, end);
    }

    pub(super) fn forget_holds(&self, node: NodeId) {
        (self.waits.borrow_mut()).lose(|task| self.with_task(task, |task| task.node == node));
    }

    /// Applies `change` to `node`, and advances tokio's clock by the time that this takes.
    pub(super) fn change_deployment(&self, node: NodeId, change: fn(&mut Deployment, usize)) {
        let mut deployment = self.deployment.borrow_mut();
        let start = deployment.now();
        change(&mut deployment, node.index());
        let mut remaining = deployment.now().since(start);
        drop(deployment);

        while !remaining.is_zero() {
            self.was_stalled.set(false);
            self.timed_out.borrow_mut().clear();
            self.clock.allow_timers(usize::MAX);
            remaining = remaining.saturating_sub(self.clock.advance(remaining));
        }
    }

    pub(super) fn now(&self) -> Time {
        self.deployment.borrow().now()
    }

    pub(super) fn trace_fault(&self, action: String) {
        self.trace
            .borrow_mut()
            .push("*".into(), action, Site::Fault);
    }

    /// Wakes the tasks that wait for something other than a lock.
    pub(in crate::app) fn wake_spuriously(&self) {
        for (id, task) in TaskId::in_order().zip(self.tasks.borrow().iter()) {
            if !self.awaits_lock(id) {
                task.wake_flag.set();
            }
        }
        self.settle();
    }

    /// Advances both clocks until a blocked task is woken. Returns `false` if none is woken within
    /// `limit`. After `timers_max` lock timers, only tokio's timers stop the clocks.
    pub(super) fn advance_clock(&self, limit: Duration, timers_max: usize) -> bool {
        let (blocked, calls) = (
            self.count(ModelTask::can_be_woken),
            self.spawned.calls.get(),
        );
        self.advance_clock_until(limit, timers_max, || {
            self.count(ModelTask::can_be_woken) < blocked
                || self.spawned.calls.get() > calls
                || self.clock.has_woken_spawned_task()
        })
    }

    /// Like `advance_clock`, but stops when `is_done` returns `true` or an outage starts.
    pub(super) fn advance_clock_until(
        &self,
        limit: Duration,
        timers_max: usize,
        is_done: impl Fn() -> bool,
    ) -> bool {
        self.time_passed_at.set(self.steps.get());
        self.clock.allow_timers(TOKIO_TIMERS_PER_TIMER * timers_max);

        // During a disruption, a blocked task may be waiting for the end of that disruption.
        let is_undisturbed = !self.is_disrupted();
        self.was_stalled
            .set(is_undisturbed && self.count(ModelTask::is_ready) == 0);
        let is_blocked = |task| is_undisturbed && self.with_task(task, |task| task.is_blocked());
        self.waits.borrow_mut().find_cycle(is_blocked);

        let outages = self.outages_started.get();
        let is_done = || is_done() || self.outages_started.get() > outages;

        let mut elapsed = Duration::ZERO;
        for timers in 0.. {
            let (now, next) = {
                let deployment = self.deployment.borrow();
                (deployment.now(), deployment.next_timer())
            };
            let until_timer = match next {
                Some(next) if timers < timers_max => next.since(now),
                Some(_) | None => Duration::MAX,
            };
            self.timed_out.borrow_mut().clear();
            let passed = self.clock.advance(until_timer.min(limit - elapsed));
            elapsed += passed;
            self.check_spawned_panic();
            self.deployment.borrow_mut().pass_until(now.after(passed));
            self.settle();
            if is_done() || elapsed >= limit || !self.clock.may_fire_timer() || self.has_stopped() {
                break;
            }
        }

        let has_woken = is_done();
        if has_woken {
            self.trace_time(elapsed);
        }
        has_woken
    }

    /// Advances both clocks by `duration`, without running a task in between.
    pub(super) fn jump_clock(&self, duration: Duration) {
        self.trace_time(duration);
        self.clock.jump(duration);
        self.check_spawned_panic();

        let end = self.now().after(duration);
        self.deployment.borrow_mut().pass_until(end);
        self.settle();
    }

    fn trace_time(&self, elapsed: Duration) {
        if !self.has_stopped() {
            let action = format!("{:.3} s pass", elapsed.as_secs_f64());
            self.trace
                .borrow_mut()
                .push("*".into(), action, Site::Unknown);
        }
    }
}
