//! The tasks that application code starts with `tokio::spawn`.
//!
//! Tokio polls these tasks, so the model can suspend them only where it returns `Pending`: at a lock
//! request, and at each leg of an asynchronous access to a store. A woken task runs up to the next
//! such point, and waits there for its [turn](super::turns).
//!
//! A task is added at its first call of the model, to its [origin](super::origins). If that is
//! unknown, the model guesses, and the task's lock requests correct the guess.

use core::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use rm_core::testing::quiet::take_panic_text;

use super::observations::Poller;
use super::{Execution, Lifetime};
use crate::app::blind_spot;
use crate::app::ids::{NodeId, TaskId};

const NESTED: &str = "`tokio::spawn` needs the thread that runs this async test; call the model \
    from a plain `#[test]`";

const BLOCKING: &str = "a closure of `spawn_blocking` does not end; it cannot wait for a task or a \
    lock of the model";

#[derive(Debug, Default)]
pub(super) struct SpawnedTasks {
    ids: RefCell<BTreeMap<tokio::task::Id, TaskId>>,
    /// The node whose turn last increased the number of tasks.
    spawning_node: Cell<Option<NodeId>>,
    /// The number of times that these tasks have called the model.
    pub(super) calls: Cell<u64>,
    /// The number of these tasks that belong to the library, and have not ended.
    pub(super) library_tasks: Cell<usize>,
    pub(super) pollers: RefCell<Vec<Poller>>,
}

impl Execution {
    /// Returns the task that tokio is polling, if any.
    pub(super) fn current_spawned_task(&self) -> Option<TaskId> {
        let id = self.tokio_task()?;
        self.note_spawned_call();

        let known = self.spawned.ids.borrow().get(&id).copied();
        let task = known.unwrap_or_else(|| self.add_spawned_task(id));
        self.with_task(task, |task| task.calls += 1);

        // A turn can wake the task of another node, which may spawn tasks too.
        if self.running_node().is_some() {
            self.set_running_node(self.known_node(task));
        }
        Some(task)
    }

    /// Stops the clock, because a call of the model may send messages or make its task ready.
    pub(super) fn note_spawned_call(&self) {
        self.spawned.calls.update(|calls| calls + 1);
        self.clock.interrupt();
    }

    /// Returns the running task, if it is known. This does not count as a call of the model.
    pub(super) fn running_task(&self) -> Option<TaskId> {
        match self.tokio_task() {
            _ if std::thread::panicking() => None,
            Some(id) => self.spawned.ids.borrow().get(&id).copied(),
            None => self.scheduler.current(),
        }
    }

    /// Returns tokio's ID of the running code, unless that is the ID of the test or of a helper.
    fn tokio_task(&self) -> Option<tokio::task::Id> {
        let is_own = !self.clock.is_nested() && self.mutexes.helper.get().is_none();
        is_own.then(tokio::task::try_id)?
    }

    /// Records that a spawned task cannot pause after its release. Warns if a task that shares its
    /// memory could have run there.
    pub(super) fn note_spawned_release(&self, task: TaskId) {
        let name = self.task_name(task).to_string();
        self.setup.spawned_releasers.borrow_mut().insert(name);

        let node = self.with_task(task, |task| task.node);
        let is_rival = |id: TaskId| {
            let other = &self.tasks.borrow()[id.index()];
            let is_woken = other.is_blocked() && other.wake_flag.is_set();
            let can_run = other.is_ready() || is_woken || self.awaits_lock(id);
            other.node == node && !other.is_library && can_run
        };
        let mut others = self.task_ids().filter(|&id| id != task);
        if others.any(|id| !self.must_end(id) && is_rival(id)) {
            self.note_blind_spot(blind_spot::SPAWNED_RELEASE);
        }
    }

    fn add_spawned_task(&self, id: tokio::task::Id) -> TaskId {
        let origin = self.origin_of(id);
        let guess = self.running_node().or(self.spawned.spawning_node.get());
        let node = origin.or(guess).unwrap_or(NodeId::UNKNOWN);

        let task = self.add_task(node, Lifetime::Spawned, None);
        self.with_task(task, |task| task.is_node_guessed = origin.is_none());
        self.spawned.ids.borrow_mut().insert(id, task);
        task
    }

    /// Returns the client on which `task` certainly runs, if any.
    pub(super) fn known_node(&self, task: TaskId) -> Option<NodeId> {
        self.with_task(task, |task| {
            (!task.is_node_guessed && task.node != NodeId::STORE).then_some(task.node)
        })
    }

    pub(in crate::app) fn is_spawned(&self, task: TaskId) -> bool {
        self.with_task(task, |task| task.lifetime == Lifetime::Spawned)
    }

    pub(super) fn is_library(&self, task: TaskId) -> bool {
        self.with_task(task, |task| task.is_library)
    }

    /// Marks the task that tokio is polling as one of the library. Such a task has its node's name.
    pub(super) fn mark_library_task(&self) {
        self.spawned.library_tasks.update(|count| count + 1);
        if let Some(task) = self.current_spawned_task() {
            let name = self.node_name(self.with_task(task, |task| task.node));
            self.with_task(task, |task| {
                (task.is_library, task.name) = (true, name.into())
            });
        }
    }

    /// Returns `true` if a task that the application has started with `tokio::spawn` is alive.
    pub(super) fn has_application_task(&self) -> bool {
        self.clock.alive_tasks() > self.spawned.library_tasks.get()
    }

    /// Runs `turn`, and attributes the tasks that it spawns to the node of `task`.
    pub(in crate::app) fn on_behalf_of(&self, task: TaskId, turn: impl FnOnce()) {
        let node = self.known_node(task);
        let alive = self.clock.alive_tasks();
        self.set_running_node(node);
        turn();
        self.set_running_node(None);

        if self.clock.alive_tasks() > alive {
            self.spawned.spawning_node.set(node);
        }
    }

    /// Moves a spawned task to the node whose client it uses.
    pub(super) fn correct_node(&self, task: TaskId, node: NodeId) {
        self.with_task(task, |task| task.is_node_guessed = false);
        if self.with_task(task, |task| task.node != node) {
            let name = match self.is_library(task) {
                true => self.node_name(node).into(),
                false => self.next_task_name(node),
            };
            self.with_task(task, |task| (task.node, task.name) = (node, name));
        }
    }

    /// Runs the woken tasks and delivers their messages, until the tasks make no further call.
    pub(super) fn run_spawned_tasks(&self) {
        while self.clock.alive_tasks() > 0 && !self.has_stopped() {
            if self.clock.is_nested() {
                return self.fail(NESTED.into());
            }

            let calls = self.spawned.calls.get();
            self.wait_for_blocking_closures();
            self.clock.run_woken_tasks();
            self.discard_stretch();
            self.check_spawned_panic();
            self.deliver_messages();
            self.resume_pollers();
            if self.spawned.calls.get() == calls {
                break;
            }
        }

        // The requests that are still open have to wait.
        if !self.waits.borrow().has_untraced_request() {
            return;
        }
        for task in self.task_ids().filter(|&task| self.is_spawned(task)) {
            self.trace_waits(task);
        }
    }

    /// Reports a panic that tokio has caught.
    pub(in crate::app) fn check_spawned_panic(&self) {
        if let Some(text) = take_panic_text() {
            self.on_panic("a spawned task", &text);
        }
    }

    /// Blocks until the closures of `spawn_blocking` have ended, so that they take no time.
    pub(super) fn wait_for_blocking_closures(&self) {
        if self.clock.has_blocking_thread() {
            self.note_blind_spot(blind_spot::BLOCKING_CLOSURE);
            self.help_all_holders();
            if !self.clock.wait_for_blocking_thread() {
                self.fail(BLOCKING.into());
            }
        }
    }
}
