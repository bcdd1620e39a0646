//! The locks that each task holds and waits for, and the cycles among those waits.

use std::collections::BTreeSet;

use rm_core::id::ResourceKey;

#[derive(Debug, Default)]
pub(super) struct Waits {
    holds: Vec<(u8, ResourceKey)>,
    requests: Vec<OpenRequest>,
    /// The requests that were deadlocked when time last passed.
    cycle: Vec<(u8, ResourceKey)>,
}

#[derive(Debug)]
pub(super) struct OpenRequest {
    task: u8,
    lock: ResourceKey,
    pub(super) is_conversion: bool,
    is_traced: bool,
}

impl Waits {
    pub(super) fn request(&mut self, task: u8, lock: &ResourceKey, is_conversion: bool) {
        self.requests.push(OpenRequest {
            task,
            lock: lock.clone(),
            is_conversion,
            is_traced: false,
        });
    }

    pub(super) fn end_request(&mut self, task: u8, lock: &ResourceKey) -> Option<OpenRequest> {
        let is_it = |it: &OpenRequest| (it.task, &it.lock) == (task, lock);
        let index = self.requests.iter().position(is_it)?;
        Some(self.requests.remove(index))
    }

    pub(super) fn hold(&mut self, task: u8, lock: &ResourceKey) {
        self.holds.push((task, lock.clone()));
    }

    /// Ends a hold. The guard may have been moved from another task.
    pub(super) fn release(&mut self, task: u8, lock: &ResourceKey) {
        let own = self
            .holds
            .iter()
            .position(|it| (it.0, &it.1) == (task, lock));
        if let Some(index) = own.or_else(|| self.holds.iter().position(|it| it.1 == *lock)) {
            self.holds.remove(index);
        }
        self.take_cycle(lock);
    }

    /// Ends the holds of the tasks whose lease has expired.
    pub(super) fn lose(&mut self, is_lost: impl Fn(u8) -> bool) {
        self.holds.retain(|(task, _)| !is_lost(*task));
        self.cycle.clear();
    }

    /// Returns the locks that `task` waits for.
    pub(super) fn awaited_by(&self, task: u8) -> impl Iterator<Item = &ResourceKey> {
        let own = self.requests.iter().filter(move |it| it.task == task);
        own.map(|request| &request.lock)
    }

    /// Returns the locks that `task` has begun to wait for since the last call.
    pub(super) fn newly_awaited_by(&mut self, task: u8) -> Vec<ResourceKey> {
        let own = self.requests.iter_mut().filter(|it| it.task == task);
        let new = own.filter_map(|it| (!core::mem::replace(&mut it.is_traced, true)).then_some(it));
        new.map(|request| request.lock.clone()).collect()
    }

    /// Records the requests that can never be granted, because all holders of their locks wait in
    /// the same way. A holder that can continue excuses a request, so modes need not be compared.
    pub(super) fn find_cycle(&mut self, is_blocked: impl Fn(u8) -> bool) {
        let mut stuck: Vec<_> = self
            .requests
            .iter()
            .filter(|it| is_blocked(it.task))
            .collect();
        loop {
            let (before, tasks) = (stuck.len(), stuck.iter().map(|it| it.task));
            let tasks: BTreeSet<_> = tasks.collect();
            stuck.retain(|request| {
                let mut holders = self
                    .holds
                    .iter()
                    .filter(|it| it.1 == request.lock)
                    .peekable();
                holders.peek().is_some() && holders.all(|(holder, _)| tasks.contains(holder))
            });
            if stuck.len() == before {
                break;
            }
        }
        self.cycle = stuck.iter().map(|it| (it.task, it.lock.clone())).collect();
    }

    /// Removes and returns the recorded cycle if `lock` is part of it.
    pub(super) fn take_cycle(&mut self, lock: &ResourceKey) -> Option<Vec<(u8, ResourceKey)>> {
        let is_part = self.cycle.iter().any(|(_, awaited)| awaited == lock);
        is_part.then(|| core::mem::take(&mut self.cycle))
    }
}
