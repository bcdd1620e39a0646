//! The queries for the holders of a lock.

use core::future::poll_fn;
use core::task::Poll;
use core::time::Duration;

use rm_core::driver::Driver;
use rm_core::id::{ResourceKey, TypeId};
use rm_core::inspect::{EntryKind, ResourceView};
use rm_core::monitor::Monitor as _;
use rm_core::runtime::{AcquireError, Observation, ObserveAt, WaitMode};
use tokio::sync::oneshot;

use super::Execution;
use crate::app::contention::LockUse;
use crate::app::ids::{NodeId, TaskId};

/// The interval at which a client polls the holders of a lock.
const OBSERVATION_INTERVAL: Duration = Duration::from_millis(250);

/// A task of the library that polls a lock. The model omits its polls until the answer changes,
/// because endless polls would hide a deadlock.
#[derive(Debug)]
pub(super) struct Poller {
    caller: Option<NodeId>,
    type_id: TypeId,
    lock: ResourceKey,
    tokens: HolderTokens,
    /// A channel whose closing resumes the task.
    resume: oneshot::Sender<()>,
}

/// The tokens of a lock's holders, or `None` if a query gets no answer.
type HolderTokens = Option<Vec<Option<u64>>>;

/// Answers a query of the application.
pub(super) async fn observe_in_a_step(
    type_id: TypeId,
    lock: ResourceKey,
    at: ObserveAt,
) -> Result<Option<ResourceView>, AcquireError> {
    if at == ObserveAt::NextPoll {
        tokio::time::sleep(OBSERVATION_INTERVAL).await;
    }
    poll_fn(|cx| Execution::current().map_or(Poll::Ready(()), |execution| execution.poll_turn(cx)))
        .await;

    let execution = Execution::current().ok_or(AcquireError::ShuttingDown)?;
    execution.query_holds(type_id, &lock)
}

impl Execution {
    /// Answers a query of the library's `task`, without a step.
    pub(super) fn observe_for_library(
        &self,
        task: TaskId,
        type_id: TypeId,
        lock: ResourceKey,
        at: ObserveAt,
    ) -> Observation<'static> {
        let caller = self.known_node(task);
        let (resume, resumed) = oneshot::channel();
        if at == ObserveAt::NextPoll {
            self.spawned.pollers.borrow_mut().push(Poller {
                caller,
                type_id,
                tokens: self.holder_tokens(caller, type_id, &lock),
                lock: lock.clone(),
                resume,
            });
        }

        Box::pin(async move {
            if at == ObserveAt::NextPoll {
                let _closed = resumed.await;
                tokio::time::sleep(OBSERVATION_INTERVAL).await;
            }
            let execution = Self::current().ok_or(AcquireError::ShuttingDown)?;
            execution.note_spawned_call();
            execution.answer_query(caller, type_id, &lock)
        })
    }

    /// Resumes the pollers whose answer has changed.
    pub(super) fn resume_pollers(&self) {
        let mut pollers = self.spawned.pollers.take();
        let count = pollers.len();
        pollers.retain(|poller| {
            !poller.resume.is_closed()
                && self.holder_tokens(poller.caller, poller.type_id, &poller.lock) == poller.tokens
        });

        if pollers.len() < count {
            self.note_spawned_call();
        }
        self.spawned.pollers.borrow_mut().append(&mut pollers);
    }

    fn holder_tokens(
        &self,
        caller: Option<NodeId>,
        type_id: TypeId,
        lock: &ResourceKey,
    ) -> HolderTokens {
        let view = self.answer_query(caller, type_id, lock).ok()?;
        let holds = view.into_iter().flat_map(|view| view.entries);
        Some(holds.map(|hold| hold.fence).collect())
    }

    /// Answers the current task's query for the holds of a lock.
    fn query_holds(
        &self,
        type_id: TypeId,
        lock: &ResourceKey,
    ) -> Result<Option<ResourceView>, AcquireError> {
        if let Some(task) = self.current_task() {
            self.note_lock_use(task, lock, LockUse::Exclusive);
        }

        self.record("observe", format!("looks up the holders of `{lock}`"), None);
        self.trace_task(|trace, _| trace.expect_outcome(lock));
        if let Some(error) = self.injected_error(lock, WaitMode::Forever) {
            self.after(lock, format_args!("fails (injected): {error}"));
            return Err(error);
        }

        let caller = self.current_task().and_then(|task| self.known_node(task));
        let mut involved = self.debtors_of(type_id, lock);
        involved.extend(caller);
        self.may_start_outage(involved);

        let answer = self.answer_query(caller, type_id, lock);
        if answer.is_err() {
            self.after(lock, format_args!("no answer"));
        }
        answer
    }

    /// Returns the holds of a lock, unless an outage hides them from `caller`.
    fn answer_query(
        &self,
        caller: Option<NodeId>,
        type_id: TypeId,
        lock: &ResourceKey,
    ) -> Result<Option<ResourceView>, AcquireError> {
        let view = self.show_holds(type_id, lock);
        let has_holder = view.as_ref().is_some_and(|view| !view.entries.is_empty());
        let is_unreachable = |node| !self.can_reach_server(node);

        // An unreachable debtor may be a writer, unless another node holds the lock.
        let mut debtors = self.debtors_of(type_id, lock).into_iter();
        let may_miss_writer = !has_holder && debtors.any(is_unreachable);
        if caller.is_some_and(is_unreachable) || may_miss_writer {
            return Err(AcquireError::Unavailable);
        }
        Ok(view)
    }

    fn debtors_of(&self, type_id: TypeId, lock: &ResourceKey) -> Vec<NodeId> {
        let clients = self.deployment.borrow().debtors(type_id, lock).into_iter();
        clients.map(|client| NodeId(client as u8)).collect()
    }

    /// Returns the holds of a lock on all connected nodes.
    fn show_holds(&self, type_id: TypeId, lock: &ResourceKey) -> Option<ResourceView> {
        let nodes = self.nodes.borrow();
        let running = NodeId::in_order()
            .zip(nodes.iter())
            .filter(|&(node, _)| self.can_reach_server(node));
        let no_names = |_| (String::new(), rm_core::id::NodeId::default());
        let views = running
            .filter_map(|(_, client)| Driver::of(client.domain()).show(type_id, lock, &no_names));

        let mut all = views.map(|(view, _)| view).reduce(|mut all, mut view| {
            all.entries.append(&mut view.entries);
            all
        })?;
        all.entries.retain(|entry| entry.kind == EntryKind::Holds);
        Some(all)
    }
}
