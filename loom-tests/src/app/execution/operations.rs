//! The steps that lock operations take, and the faults of requests.

use core::fmt;
use core::task::{Context, Poll, ready};
use core::time::Duration;

use rm_core::id::{ResourceKey, TypeId};
use rm_core::monitor::{Monitor, Operation, RequestEnd};
use rm_core::runtime::{AcquireError, Domain, Observation, ObserveAt, WaitMode};
use rm_core::testing::trial::Deployment;
use rm_node::internal::roles::InternalLock;

use super::disruptions::ROUNDS_MAX;
use super::local::StretchStart;
use super::observations::observe_in_a_step;
use super::task::Attempt;
use super::{Execution, Pause, Stop};
use crate::app::blind_spot;
use crate::app::choice::Fault;
use crate::app::contention::LockUse;
use crate::app::ids::TaskId;
use crate::app::trace::CallSite;

/// The start of the name of each process-local lock.
const LOCAL_LOCK: &str = "local lock ";

/// Minimum time between two attempts of a loop that may have a time limit.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(1);

/// Number of retries after which a loop counts as endless. A delay lasts through at least as many.
const RETRIES_MAX: usize = ROUNDS_MAX / 2;

/// Returns `false` for the locks through which leaders and members only find each other. Their
/// operations run, but the search neither reorders nor traces them.
fn takes_steps(lock: &ResourceKey) -> bool {
    let internal = InternalLock::parse(lock.as_bytes());
    internal.is_none_or(|(_, lock)| matches!(lock, InternalLock::Shard(_)))
}

impl Execution {
    /// Returns the current task, if an operation on `lock` is one of its steps.
    fn stepping_task(&self, lock: &ResourceKey) -> Option<TaskId> {
        if !takes_steps(lock) {
            return None;
        }
        self.current_task()
    }

    fn record_operation(&self, task: TaskId, lock: &ResourceKey, operation: Operation<'_>) {
        let site = self.with_task(task, |task| match operation {
            Operation::Acquire(..) | Operation::Convert(..) => {
                let own = task.sites.remove(&Some(lock.clone()));
                own.or(task.sites.get(&None).copied())
            }
            Operation::Release => None,
            Operation::Check
            | Operation::Downgrade
            | Operation::ReadValue
            | Operation::WriteValue => task.sites.remove(&Some(lock.clone())),
        });
        let action = match operation {
            Operation::Acquire(mode, _) => format!("requests `{lock}` ({mode})"),
            Operation::Convert(mode, _) => format!("converts `{lock}` to {mode}"),
            Operation::Downgrade => format!("downgrades `{lock}`"),
            Operation::Check => format!("checks its guard of `{lock}`"),
            Operation::ReadValue => format!("reads the value of `{lock}`"),
            Operation::WriteValue => format!("writes the value of `{lock}`"),
            Operation::Release => format!("releases `{lock}`"),
        };
        let record = || self.record(action.clone(), action, site);
        self.note_part(task, lock, operation, record);
        self.trace_task(|trace, _| trace.expect_outcome(lock));
    }

    /// Returns `Ready` when `task` may submit a request.
    fn poll_request_turn(
        &self,
        cx: &Context<'_>,
        task: TaskId,
        lock: &ResourceKey,
        operation: Operation<'_>,
    ) -> Poll<()> {
        // A pause that another future of the task has requested stays open.
        if !self.with_task(task, |task| task.turn.is_unwanted()) {
            return self.poll_turn(cx);
        }

        let openness = self.prepare_pause(task, lock, operation);
        let turn = self.pause_with(task, openness, || self.poll_turn(cx));
        if turn.is_pending() {
            self.with_task(task, |task| task.turn.openness = openness);
        }
        turn
    }

    /// Returns the error with which the search makes a request fail, if any.
    pub(super) fn injected_error(
        &self,
        lock: &ResourceKey,
        wait_mode: WaitMode,
    ) -> Option<AcquireError> {
        let is_local = lock.as_bytes().starts_with(LOCAL_LOCK.as_bytes());
        let (possible, waited) = match wait_mode {
            _ if is_local || !self.setup.model.fails_requests => (Vec::new(), Duration::ZERO),
            WaitMode::AtMost(timeout) => (vec![Fault::Unavailable, Fault::Timeout], timeout),
            _ => (vec![Fault::Unavailable], Duration::ZERO),
        };
        Some(match self.chooser.borrow_mut().fault(|| possible)? {
            Fault::Timeout => AcquireError::Timeout {
                waited,
                holders: Vec::new(),
                ahead: 0,
            },
            _ => AcquireError::Unavailable,
        })
    }

    /// Records the start of a request, and warns about a loop that may be waiting for a real clock.
    fn note_attempt(&self, task: TaskId, lock: &ResourceKey) {
        let start = self.now();
        let retries = match self.with_task(task, |task| task.ungranted.take()) {
            Some(earlier) if earlier.lock == *lock => {
                earlier.retries + usize::from(start.since(earlier.start) >= RETRY_PAUSE_MIN)
            }
            Some(_) | None => 0,
        };
        let lock = lock.clone();
        self.with_task(task, |task| {
            task.ungranted = Some(Attempt {
                lock,
                start,
                retries,
            })
        });

        // Only a slow holder shows that a loop gives up without such a clock.
        if retries >= RETRIES_MAX || retries > 0 && !self.setup.model.has_slow_tasks() {
            self.note_blind_spot(blind_spot::RETRY_LOOP);
        }
    }
}

impl Monitor for Execution {
    fn on_call(&self, lock: Option<&ResourceKey>, site: CallSite) {
        if let Some(task) = self.current_task().filter(|&task| !self.is_library(task)) {
            self.with_task(task, |task| task.sites.insert(lock.cloned(), site));
        }
    }

    fn before(&self, lock: &ResourceKey, operation: Operation<'_>) {
        let Some(task) = self.stepping_task(lock) else {
            return;
        };

        // Whether a request finds its credit in the cache depends even on other readers.
        if matches!(operation, Operation::Acquire(..)) {
            self.note_lock_use(task, lock, LockUse::Exclusive);
        }

        let openness = self.prepare_pause(task, lock, operation);
        self.pause_with(task, openness, || self.step(Pause::Exclusive));
        self.record_operation(task, lock, operation);
        if matches!(operation, Operation::Release) {
            self.check_woken_holders();
            self.waits.borrow_mut().release(task, lock);
            self.report_cycle(self.waits.borrow().confirmed_cycle());
        }
    }

    fn begin_compound(&self) -> Option<usize> {
        self.enter_compound().map(TaskId::index)
    }

    fn end_compound(&self, task: usize) {
        self.leave_compound(TaskId(task as u8));
    }

    fn on_missing_type(&self, id: TypeId) {
        let Some(register) = self.setup.unused_types.borrow_mut().remove(&id) else {
            return;
        };
        let types = &self.setup.types;
        types.replace_with(|types| types.clone().with_missing_type(id, register));

        // The scenario must not see the error.
        self.stop(Stop::NeedsType);
        if !std::thread::panicking() {
            std::panic::resume_unwind(Box::new(()));
        }
    }

    fn after_release(&self) {
        if let Some(task) = self.running_task().filter(|&task| !self.is_library(task)) {
            if self.is_spawned(task) {
                self.note_spawned_release(task);
            }
            self.begin_stretch(task, StretchStart::Handover);
        }
    }

    fn poll_request(
        &self,
        cx: &Context<'_>,
        lock: &ResourceKey,
        operation: Operation<'_>,
        wait_mode: WaitMode,
    ) -> Poll<Result<(), AcquireError>> {
        let Some(task) = self.stepping_task(lock) else {
            return Poll::Ready(Ok(()));
        };
        ready!(self.poll_request_turn(cx, task, lock, operation));
        ready!(self.poll_await(cx));
        self.record_operation(task, lock, operation);
        self.note_attempt(task, lock);
        if let Some(error) = self.injected_error(lock, wait_mode) {
            self.after(lock, format_args!("fails (injected): {error}"));
            self.return_to_task();
            return Poll::Ready(Err(error));
        }
        let is_conversion = matches!(operation, Operation::Convert(..));
        self.waits.borrow_mut().request(task, lock, is_conversion);
        Poll::Ready(Ok(()))
    }

    fn on_request_end(&self, lock: &ResourceKey, end: RequestEnd<'_>) {
        let Some(task) = self.stepping_task(lock) else {
            return;
        };
        match end {
            RequestEnd::Granted(fence) => self.after(lock, format_args!("granted, token {fence}")),
            RequestEnd::Failed(error) => self.after(lock, format_args!("{error}")),
            RequestEnd::Dropped => self.record("drop", format!("stops waiting for `{lock}`"), None),
        }
        self.note_part_end(task, end);
        self.check_wait_cycle(task, lock, end);
        let request = self.waits.borrow_mut().end_request(task, lock);
        if matches!(end, RequestEnd::Failed(error) if !error.is_temporary()) {
            self.with_task(task, |task| task.ungranted = None);
        }
        if let RequestEnd::Granted(_) = end {
            self.with_task(task, |task| task.ungranted = None);
            if request
                .as_ref()
                .is_none_or(|request| !request.is_conversion)
            {
                self.waits.borrow_mut().hold(task, lock);
            }
            if request.is_some() {
                self.step_after_grant(task, lock);
            }
        }
        self.return_to_task();
    }

    fn after(&self, lock: &ResourceKey, outcome: fmt::Arguments<'_>) {
        if self.stepping_task(lock).is_some() {
            self.trace_task(|trace, name| trace.outcome(name, lock, &outcome.to_string()));
        }
    }

    fn begin_library_task(&self) {
        self.mark_library_task();
    }

    fn end_library_task(&self) {
        let alive = &self.spawned.library_tasks;
        alive.update(|count| count.saturating_sub(1));
    }

    fn local_lock(&self) -> (Domain, String) {
        self.local_locks.update(|count| count + 1);
        let name = format!("{LOCAL_LOCK}{}", self.local_locks.get());
        (self.deployment.borrow().server().clone(), name)
    }

    fn on_node(&self, name: &str) {
        if let Some((task, node)) = self.current_spawned_task().zip(self.find_node(name)) {
            self.correct_node(task, node);
        }
    }

    fn observe(
        &self,
        type_id: TypeId,
        lock: &ResourceKey,
        at: ObserveAt,
    ) -> Option<Observation<'static>> {
        self.on_missing_type(type_id);

        let lock = lock.clone();
        Some(match self.current_task() {
            Some(task) if self.is_library(task) => {
                self.observe_for_library(task, type_id, lock, at)
            }
            Some(_) | None => Box::pin(observe_in_a_step(type_id, lock, at)),
        })
    }

    fn is_connected(&self, name: &str) -> bool {
        let Some(node) = self.find_node(name) else {
            return true;
        };
        if self.current_task().is_some() {
            self.may_start_outage(vec![node]);
        }
        self.can_reach_server(node)
    }

    fn close(&self, name: &str) {
        self.step(Pause::WithinPoll);
        self.record("close", "closes its client".into(), None);
        if let Some(node) = self.find_node(name) {
            self.end_session(node, Deployment::close);
        }
    }
}
