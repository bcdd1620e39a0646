//! The locks that each task holds and waits for, and the cycles among those waits.

use std::collections::BTreeSet;

use rm_core::id::ResourceKey;

use super::ids::TaskId;

/// A task, and a lock that it holds or waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TaskLock {
    pub(super) task: TaskId,
    pub(super) lock: ResourceKey,
}

impl TaskLock {
    fn new(task: TaskId, lock: &ResourceKey) -> Self {
        let lock = lock.clone();
        Self { task, lock }
    }
}

#[derive(Debug, Default)]
pub(super) struct Waits {
    holds: Vec<TaskLock>,
    requests: Vec<OpenRequest>,
    /// The requests that were deadlocked when time last passed.
    cycle: Vec<TaskLock>,
    suspects: Vec<SuspectedCycle>,
}

/// A cycle that was real unless one of its guards had moved to another task.
#[derive(Debug)]
struct SuspectedCycle {
    message: String,
    /// The holds that have not been released yet.
    holds: Vec<TaskLock>,
    evidence: Evidence,
}

/// What it takes for a suspected cycle to be reported at the end of an execution.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    /// No other task has released one of the cycle's guards.
    Unrefuted,
    /// The tasks that acquired the guards have released them all.
    Confirmed,
}

#[derive(Debug)]
pub(super) struct OpenRequest {
    task: TaskId,
    lock: ResourceKey,
    pub(super) is_conversion: bool,
    is_traced: bool,
}

impl Waits {
    pub(super) fn request(&mut self, task: TaskId, lock: &ResourceKey, is_conversion: bool) {
        self.requests.push(OpenRequest {
            task,
            lock: lock.clone(),
            is_conversion,
            is_traced: false,
        });
    }

    pub(super) fn end_request(&mut self, task: TaskId, lock: &ResourceKey) -> Option<OpenRequest> {
        let is_ended = |request: &OpenRequest| request.task == task && request.lock == *lock;
        let index = self.requests.iter().position(is_ended)?;
        Some(self.requests.remove(index))
    }

    pub(super) fn hold(&mut self, task: TaskId, lock: &ResourceKey) {
        self.holds.push(TaskLock::new(task, lock));
    }

    /// Ends a hold. The guard may have been moved from another task.
    pub(super) fn release(&mut self, task: TaskId, lock: &ResourceKey) {
        let is_own = |hold: &TaskLock| hold.task == task && hold.lock == *lock;
        let own = self.holds.iter().position(is_own);
        if let Some(index) = own.or_else(|| self.holds.iter().position(|hold| hold.lock == *lock)) {
            self.holds.remove(index);
        }
        self.take_cycle(lock);

        // A task that releases a guard which it did not acquire refutes the cycles of that lock.
        self.suspects.retain_mut(|suspect| {
            let known = suspect.holds.iter().position(is_own);
            if let Some(index) = known {
                suspect.holds.remove(index);
            }
            known.is_some() || own.is_some() || suspect.holds.iter().all(|hold| hold.lock != *lock)
        });
    }

    /// Records a cycle of `waits` that a timeout or the end of the execution has ended.
    pub(super) fn suspect(&mut self, waits: &[TaskLock], message: String, evidence: Evidence) {
        let is_awaited = |hold: &&TaskLock| waits.iter().any(|wait| wait.lock == hold.lock);
        let holds = self.holds.iter().filter(is_awaited).cloned().collect();
        self.suspects.push(SuspectedCycle {
            message,
            holds,
            evidence,
        });
    }

    /// Returns a suspected cycle whose holds were all released by the tasks that acquired them.
    pub(super) fn confirmed_cycle(&self) -> Option<String> {
        let confirmed = self
            .suspects
            .iter()
            .find(|suspect| suspect.holds.is_empty());
        confirmed.map(|suspect| suspect.message.clone())
    }

    /// Returns a suspected cycle that has the evidence that it needs.
    pub(super) fn unrefuted_cycle(&self) -> Option<String> {
        let mut suspects = self.suspects.iter();
        let unrefuted = suspects
            .find(|suspect| suspect.evidence == Evidence::Unrefuted || suspect.holds.is_empty());
        unrefuted.map(|suspect| suspect.message.clone())
    }

    /// Follows the waits that start with a request. Returns them, and the holders at their ends,
    /// which wait for no lock.
    pub(super) fn blockers_of(
        &self,
        task: TaskId,
        lock: &ResourceKey,
    ) -> (Vec<TaskLock>, Vec<TaskId>) {
        let mut waits = vec![TaskLock::new(task, lock)];
        let mut ends = Vec::new();
        let mut seen = BTreeSet::from([task]);
        let mut next = 0;
        while let Some(awaited) = waits.get(next).map(|wait| wait.lock.clone()) {
            next += 1;
            let holds = self.holds.iter().filter(|hold| hold.lock == awaited);
            for holder in holds
                .map(|hold| hold.task)
                .filter(|&holder| seen.insert(holder))
            {
                let known = waits.len();
                waits.extend(
                    self.awaited_by(holder)
                        .map(|lock| TaskLock::new(holder, lock)),
                );
                ends.extend((waits.len() == known).then_some(holder));
            }
        }
        (waits, ends)
    }

    /// Ends the holds of the tasks whose lease has expired.
    pub(super) fn lose(&mut self, is_lost: impl Fn(TaskId) -> bool) {
        self.holds.retain(|hold| !is_lost(hold.task));
        self.cycle.clear();
    }

    pub(super) fn holds_any(&self, task: TaskId) -> bool {
        self.holds.iter().any(|hold| hold.task == task)
    }

    /// Returns `true` if `task` holds a lock that is being requested.
    pub(super) fn blocks_request(&self, task: TaskId) -> bool {
        let is_held =
            |request: &OpenRequest| self.holds.contains(&TaskLock::new(task, &request.lock));
        self.requests.iter().any(is_held)
    }

    /// Returns the locks that `task` waits for.
    pub(super) fn awaited_by(&self, task: TaskId) -> impl Iterator<Item = &ResourceKey> {
        let own = self
            .requests
            .iter()
            .filter(move |request| request.task == task);
        own.map(|request| &request.lock)
    }

    pub(super) fn has_untraced_request(&self) -> bool {
        self.requests.iter().any(|request| !request.is_traced)
    }

    /// Returns the locks that `task` has begun to wait for since the last call.
    pub(super) fn newly_awaited_by(&mut self, task: TaskId) -> Vec<ResourceKey> {
        let own = self
            .requests
            .iter_mut()
            .filter(|request| request.task == task);
        let new = own.filter(|request| !request.is_traced);
        new.map(|request| {
            request.is_traced = true;
            request.lock.clone()
        })
        .collect()
    }

    /// Records the [stuck](Self::stuck) requests, because time is about to pass.
    pub(super) fn find_cycle(&mut self, is_blocked: impl Fn(TaskId) -> bool) {
        self.cycle = self.stuck(is_blocked);
    }

    /// Returns the requests that can never be granted, because all holders of their locks wait in
    /// the same way. A holder that can continue excuses a request, so modes need not be compared.
    pub(super) fn stuck(&self, is_blocked: impl Fn(TaskId) -> bool) -> Vec<TaskLock> {
        let mut stuck: Vec<_> = self
            .requests
            .iter()
            .filter(|request| is_blocked(request.task))
            .collect();
        loop {
            let before = stuck.len();
            let tasks: BTreeSet<_> = stuck.iter().map(|request| request.task).collect();
            stuck.retain(|request| {
                let mut holders = self
                    .holds
                    .iter()
                    .filter(|hold| hold.lock == request.lock)
                    .peekable();
                holders.peek().is_some() && holders.all(|hold| tasks.contains(&hold.task))
            });
            if stuck.len() == before {
                break;
            }
        }
        stuck
            .iter()
            .map(|request| TaskLock::new(request.task, &request.lock))
            .collect()
    }

    /// Removes and returns the recorded cycle if `lock` is part of it.
    pub(super) fn take_cycle(&mut self, lock: &ResourceKey) -> Option<Vec<TaskLock>> {
        let is_part = self.cycle.iter().any(|wait| wait.lock == *lock);
        is_part.then(|| core::mem::take(&mut self.cycle))
    }
}
