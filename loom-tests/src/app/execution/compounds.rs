//! *Compound operations*, which consist of one *part* for each of several locks. Examples are the
//! request, the upgrade and the release of a path, and `lock_all`.
//!
//! A task pauses before each part. The search deviates at such a pause only if another task could
//! observe the difference, so the uncontended parts of an operation act as one step:
//!
//! - The pause before the first part is open, like that before any other step.
//! - A part on an [uncontended](crate::app::contention) lock commutes with all steps of other
//!   tasks. A preemption before that part is equivalent to a preemption after it.
//! - A preemption before the first contended part is equivalent to one at the previous open pause.
//! - A request ends by checking that none of its locks was lost. The node's lease can expire before
//!   those checks, because no other fault produces that error.
//!
//! **Invariant.** A closed pause keeps its points. It only withholds alternatives from the search,
//! so a schedule has the same meaning whatever the search has learned about contention.

use rm_core::id::ResourceKey;
use rm_core::monitor::{Operation, RequestEnd, Sharing};

use super::{Execution, Pause};
use crate::app::choice::Openness;
use crate::app::contention::LockUse;
use crate::app::ids::TaskId;

/// The progress of one task through its compound operations.
#[derive(Debug, Default)]
pub(super) struct CompoundState {
    stage: Stage,
    /// Whether other tasks can observe something that the task has done since its last open pause.
    pub(super) has_effect: bool,
    /// The deviations that the search needs while the task is suspended on its own stack.
    openness: Openness,
}

/// The latest event in the current poll or call of a compound operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Outside,
    Entered,
    AfterGrant,
    AfterOtherPart,
}

impl Execution {
    /// Starts a compound operation of the running task. Returns that task, unless the operation is
    /// nested in another one, or loom chooses the preemptions.
    pub(super) fn enter_compound(&self) -> Option<TaskId> {
        let task = self.running_task()?;
        if self.stage(task) != Stage::Outside || !self.scheduler.can_delay_polls() {
            return None;
        }

        self.with_task(task, |task| task.compound.stage = Stage::Entered);
        Some(task)
    }

    pub(super) fn leave_compound(&self, task: TaskId) {
        self.with_task(task, |task| task.compound.stage = Stage::Outside);
    }

    /// Prepares the pause before `operation`, and returns the deviations that the search needs.
    pub(super) fn prepare_pause(
        &self,
        task: TaskId,
        lock: &ResourceKey,
        operation: Operation<'_>,
    ) -> Openness {
        let (node, has_effect) = self.with_task(task, |task| (task.node, task.compound.has_effect));
        let openness = match (self.stage(task), operation) {
            (Stage::Outside | Stage::Entered, _) => Openness::Open,
            (Stage::AfterGrant, Operation::Check) if has_effect => Openness::Open,
            (Stage::AfterGrant, Operation::Check) => Openness::LeaseLoss(node),
            (Stage::AfterOtherPart, Operation::Check) => Openness::Closed,
            // A conversion starts with a check, before which no task of the same node could run.
            (Stage::AfterOtherPart, Operation::Convert(..)) if self.may_share_memory(task) => {
                Openness::Open
            }
            _ if has_effect && self.is_contended(lock) => Openness::Open,
            _ => Openness::Closed,
        };

        if openness == Openness::Open {
            self.with_task(task, |task| task.compound.has_effect = false);
        } else {
            self.close_stretch(task);
        }
        openness
    }

    /// Runs `trace`, which adds `operation` to the trace, and records the operation's effect.
    pub(super) fn note_part(
        &self,
        task: TaskId,
        lock: &ResourceKey,
        operation: Operation<'_>,
        trace: impl FnOnce(),
    ) {
        let usage = match operation {
            Operation::Acquire(mode, sharing) | Operation::Convert(mode, sharing) => {
                match sharing {
                    Sharing::Shared => LockUse::Shared(mode),
                    Sharing::Exclusive => LockUse::Exclusive,
                }
            }
            _ => LockUse::Hold,
        };
        self.note_lock_use(task, lock, usage);

        let has_effect = self.stage(task) == Stage::Outside
            || self.with_task(task, |task| task.compound.has_effect)
            || !matches!(operation, Operation::Check) && self.is_contended(lock);
        trace();
        self.with_task(task, |task| task.compound.has_effect = has_effect);
        self.advance_stage(task, Stage::AfterOtherPart);
    }

    /// Records the outcome of a request, which may be a part.
    pub(super) fn note_part_end(&self, task: TaskId, end: RequestEnd<'_>) {
        match end {
            RequestEnd::Granted(_) => self.advance_stage(task, Stage::AfterGrant),
            RequestEnd::Failed(_) => self.advance_stage(task, Stage::AfterOtherPart),
            RequestEnd::Dropped => {}
        }
    }

    /// Lets the other tasks of the node run after a grant, if the order can matter.
    pub(super) fn step_after_grant(&self, task: TaskId, lock: &ResourceKey) {
        let openness = match self.stage(task) == Stage::Outside || self.is_contended(lock) {
            true => Openness::Open,
            false => Openness::Closed,
        };
        self.pause_with(task, openness, || self.step_within_node(Pause::WithinPoll));
    }

    /// Runs `pause`, during which the search makes only the deviations that `openness` allows.
    pub(super) fn pause_with<R>(
        &self,
        task: TaskId,
        openness: Openness,
        pause: impl FnOnce() -> R,
    ) -> R {
        self.with_task(task, |task| task.compound.openness = openness);
        let output = pause();
        self.with_task(task, |task| task.compound.openness = Openness::Open);
        output
    }

    /// Returns the deviations that the search needs in the current pause of `task`. A spawned task
    /// can pause only by requesting a turn.
    pub(in crate::app) fn openness_of(&self, task: TaskId) -> Openness {
        match self.is_spawned(task) {
            true => self.with_task(task, |task| task.turn.openness),
            false => self.with_task(task, |task| task.compound.openness),
        }
    }

    pub(super) fn note_lock_use(&self, task: TaskId, lock: &ResourceKey, usage: LockUse<'_>) {
        if self.lock_users.borrow_mut().add(task, lock, usage) {
            self.setup.contention.borrow_mut().add(lock);
        }
    }

    fn is_contended(&self, lock: &ResourceKey) -> bool {
        self.setup.contention.borrow_mut().predict(lock)
    }

    fn stage(&self, task: TaskId) -> Stage {
        self.with_task(task, |task| task.compound.stage)
    }

    fn advance_stage(&self, task: TaskId, stage: Stage) {
        if self.stage(task) != Stage::Outside {
            self.with_task(task, |task| task.compound.stage = stage);
        }
    }
}
