//! The locks for which the order of the tasks' operations can matter.
//!
//! A lock is *contended* if two tasks use it in one execution, unless all requests have the same
//! shared mode. Even two compatible modes contend, because a change of mode advances the token.
//!
//! The search predicts that a lock is uncontended until an execution shows otherwise. It then
//! starts again, because it may have skipped orders that matter. A skipped order cannot hide the
//! contention: the conflicting operation also occurs in the order that the search has run instead.

use std::collections::BTreeMap;

use rm_core::id::ResourceKey;

use super::ids::TaskId;

/// Maximum number of restarts, after which all locks count as contended. A scenario may invent new
/// names in each execution.
const RESTARTS_MAX: usize = 8;

/// Maximum number of known locks. Further locks count as contended.
const LOCKS_MAX: usize = 65_536;

/// The contention that a search has seen or predicted.
#[derive(Debug, Default)]
pub(super) struct Contention {
    locks: BTreeMap<ResourceKey, Knowledge>,
    restarts: usize,
    /// Whether a prediction has turned out to be wrong since the last restart.
    is_refuted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Knowledge {
    PredictedUncontended,
    Contended,
}

impl Contention {
    /// Returns `true` if `lock` counts as contended. Otherwise, records the prediction.
    pub(super) fn predict(&mut self, lock: &ResourceKey) -> bool {
        if self.restarts >= RESTARTS_MAX {
            return true;
        }

        match self.locks.get(lock) {
            Some(&knowledge) => knowledge == Knowledge::Contended,
            None if self.locks.len() >= LOCKS_MAX => true,
            None => {
                let prediction = Knowledge::PredictedUncontended;
                self.locks.insert(lock.clone(), prediction);
                false
            }
        }
    }

    /// Records that `lock` is contended.
    pub(super) fn add(&mut self, lock: &ResourceKey) {
        if let Some(knowledge) = self.locks.get_mut(lock) {
            self.is_refuted |= *knowledge == Knowledge::PredictedUncontended;
            *knowledge = Knowledge::Contended;
        } else if self.locks.len() < LOCKS_MAX {
            self.locks.insert(lock.clone(), Knowledge::Contended);
        }
    }

    /// Returns `true` if the search must start again, and assumes that it does.
    pub(super) fn take_restart(&mut self) -> bool {
        let is_needed = core::mem::take(&mut self.is_refuted) && self.restarts < RESTARTS_MAX;
        self.restarts += usize::from(is_needed);
        is_needed
    }
}

/// The uses of each lock in one execution.
#[derive(Debug, Default)]
pub(super) struct LockUsers(BTreeMap<ResourceKey, Uses>);

/// The way in which an operation uses a lock.
#[derive(Clone, Copy, Debug)]
pub(super) enum LockUse<'a> {
    /// The operation concerns an existing hold.
    Hold,
    /// The operation requests the shared mode with this name.
    Shared(&'a str),
    /// The operation can conflict with any other.
    Exclusive,
}

#[derive(Debug)]
struct Uses {
    first_task: TaskId,
    has_other_task: bool,
    modes: Modes,
}

/// The modes in which a lock has been requested.
#[derive(Debug, PartialEq, Eq)]
enum Modes {
    None,
    OneShared(String),
    Conflicting,
}

impl LockUsers {
    /// Records a use of `lock`. Returns `true` if the lock is contended in this execution.
    pub(super) fn add(&mut self, task: TaskId, lock: &ResourceKey, usage: LockUse<'_>) -> bool {
        let uses = self.0.entry(lock.clone()).or_insert(Uses {
            first_task: task,
            has_other_task: false,
            modes: Modes::None,
        });

        uses.has_other_task |= task != uses.first_task;
        match (&uses.modes, usage) {
            (_, LockUse::Hold) => {}
            (Modes::None, LockUse::Shared(mode)) => uses.modes = Modes::OneShared(mode.into()),
            (Modes::OneShared(earlier), LockUse::Shared(mode)) if earlier == mode => {}
            _ => uses.modes = Modes::Conflicting,
        }
        uses.has_other_task && uses.modes == Modes::Conflicting
    }
}
