//! Steps before which a task pauses by returning `Pending`.
//!
//! Such a pause needs no stack of its own, so it works in a [spawned](super::spawned) task. It also
//! lets `task_local!` put its value away before another task runs.

use core::task::{Context, Poll, Waker};

use super::{Execution, Pause, TaskStatus};
use crate::app::blind_spot;
use crate::app::choice::Openness;
use crate::app::ids::TaskId;

/// The permission of one task to take a step.
#[derive(Debug, Default)]
pub(super) struct Turn {
    pub(super) state: TurnState,
    /// The wakers of a spawned task's futures that wait for the turn.
    wakers: Vec<Waker>,
    /// Whether several futures were waiting when the turn was granted.
    pub(super) is_contended: bool,
    /// Whether a message to or from a store waits for the turn.
    pub(super) is_for_message: bool,
    /// The deviations that the search needs before the requested turn.
    pub(super) openness: Openness,
}

impl Turn {
    /// Ends the pause for which the turn was requested, if any.
    pub(super) const fn set(&mut self, state: TurnState) {
        self.state = state;
        self.openness = Openness::Open;
    }

    /// Returns `true` if the task neither has the turn nor waits for it.
    pub(super) const fn is_unwanted(&self) -> bool {
        matches!(self.state, TurnState::Unwanted) && self.wakers.is_empty()
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum TurnState {
    #[default]
    Unwanted,
    Requested,
    Granted,
}

impl Execution {
    /// Returns `Ready` when the current task may take its next step.
    pub(in crate::app) fn poll_turn(&self, cx: &Context<'_>) -> Poll<()> {
        let Some(task) = self.current_task() else {
            return Poll::Ready(());
        };

        // A caller with a no-op waker polls only once.
        let is_ending = self.has_stopped() && !self.is_spawned(task);
        if is_ending || cx.waker().data().is_null() {
            self.step(Pause::WithinPoll);
            return Poll::Ready(());
        }

        if self.with_task(task, |task| task.turn.state == TurnState::Granted) {
            self.with_task(task, |task| task.turn.state = TurnState::Unwanted);
            return Poll::Ready(());
        }
        self.request_turn(task, cx);
        Poll::Pending
    }

    /// Arranges for the waker of `cx` to be woken when it is the turn of `task`.
    pub(super) fn request_turn(&self, task: TaskId, cx: &Context<'_>) {
        self.with_task(task, |task| task.turn.openness = Openness::Open);

        if !self.is_spawned(task) {
            // `wait` suspends the task when its poll has returned.
            self.with_task(task, |task| task.turn.state = TurnState::Requested);
            return cx.waker().wake_by_ref();
        }

        self.end_spawned_stretch(task);
        let is_misplaced = self.known_node(task).is_none() && !self.is_library(task);
        if self.setup.model.crashes_nodes && is_misplaced {
            self.note_blind_spot(blind_spot::UNKNOWN_NODE);
        }

        if !self.has_crashed(task) {
            self.count_step_of(task);
            self.with_task(task, |task| {
                if task.status != TaskStatus::Slow(Pause::Open) {
                    task.status = TaskStatus::Ready(Pause::Open);
                }
                task.turn.wakers.push(cx.waker().clone());
            });
        }
    }

    /// Lets a spawned task take one step, and run to its next pause.
    pub(in crate::app) fn give_turn(&self, task: TaskId) {
        self.grant_turn(task);
        self.run_spawned_tasks();

        // The future that requested the turn may have been dropped.
        self.with_task(task, |task| task.turn.state = TurnState::Unwanted);
    }

    /// Wakes a spawned task, which may then take one step.
    pub(super) fn grant_turn(&self, task: TaskId) {
        let wakers = self.with_task(task, |task| {
            task.status = TaskStatus::Blocked;
            task.turn.set(TurnState::Granted);
            task.turn.is_for_message = false;
            task.turn.is_contended = task.turn.wakers.len() > 1;
            core::mem::take(&mut task.turn.wakers)
        });
        self.deployment.borrow().tick();
        wakers.into_iter().for_each(Waker::wake);
    }
}
