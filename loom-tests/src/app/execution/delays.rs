//! The [disruption](super::disruptions) in which tasks and store requests are slow.
//!
//! A delay applies to everything that could happen next when it starts. A task that is about to
//! take a step does not run. A task that awaits a store still runs when its timers fire, but the
//! messages that were in flight do not arrive.

use core::ops::Range;
use core::task::{Context, Poll, Waker};

use super::disruptions::{Disruption, RoundKind};
use super::{Execution, ModelTask, Pause, TaskPhase, TaskStatus};
use crate::app::blind_spot;
use crate::app::ids::{NodeId, TaskId};

pub(super) struct Delay {
    tasks: Vec<TaskId>,
    /// The numbers of the slow messages.
    messages: Range<u64>,
    /// The wakers of the futures that wait for those messages.
    wakers: Vec<Waker>,
}

impl Disruption {
    const fn as_delay(&mut self) -> Option<&mut Delay> {
        match self {
            Self::Delay(delay) => Some(delay),
            Self::Outage(_) => None,
        }
    }
}

impl Execution {
    /// Makes the ready tasks and the messages in flight slow, and lets the next timer fire.
    pub(super) fn start_delay(&self) {
        // Under loom, a task outside an `.await` may hold a mutex that would block other threads.
        let can_be_slow = |&task: &TaskId| {
            self.scheduler.can_delay_polls()
                || self.with_task(task, |task| task.phase == TaskPhase::BetweenPolls)
        };
        let ready = self.task_ids().filter(|&task| self.is_ready(task));
        let (tasks, exempt): (Vec<_>, Vec<_>) = ready.partition(can_be_slow);
        for &task in &tasks {
            self.with_task(task, slow_down);
            self.trace_slow(task);
        }

        // The messages of an earlier delay stay with that delay.
        let mut disruptions = self.disruptions.borrow_mut();
        let earlier = disruptions
            .active
            .iter_mut()
            .rev()
            .find_map(Disruption::as_delay);
        let first_message = earlier.map_or(0, |delay| delay.messages.end);
        drop(disruptions);

        self.start_disruption(Disruption::Delay(Delay {
            tasks,
            messages: first_message..self.messages_sent.get(),
            wakers: Vec::new(),
        }));
        self.start_round(RoundKind::New);
        if !exempt.is_empty() {
            self.note_blind_spot(blind_spot::SHORT_DELAY);
        }
    }

    fn trace_slow(&self, task: TaskId) {
        let name = self.task_name(task);
        self.trace_fault(match self.with_task(task, |task| task.pause()) {
            Some(Pause::Interruptible) => format!("the store is slow to answer {name}"),
            _ => format!("{name} is slow"),
        });
    }

    /// Lets the search delay the abandoned requests in flight, if nothing else can run.
    pub(in crate::app) fn delay_requests(&self) {
        let is_ready_request = |task: &ModelTask| task.is_ready() && task.node == NodeId::STORE;
        let requests = self.count(is_ready_request);
        if requests > 0
            && requests == self.count(ModelTask::is_ready)
            && self.may_have_timer()
            && self.chooser.borrow_mut().delay()
        {
            self.start_delay();
        }
    }

    /// Adds the task that delivers an abandoned request to the latest delay, if there is one.
    pub(super) fn add_to_delay(&self, task: TaskId) {
        let mut disruptions = self.disruptions.borrow_mut();
        if let Some(delay) = disruptions
            .active
            .iter_mut()
            .rev()
            .find_map(Disruption::as_delay)
        {
            delay.tasks.push(task);
            self.with_task(task, slow_down);
        }
    }

    /// Returns `Pending` while the message with this number is slow.
    pub(super) fn poll_delay(&self, cx: &Context<'_>, number: u64) -> Poll<()> {
        let mut disruptions = self.disruptions.borrow_mut();
        let mut delays = disruptions
            .active
            .iter_mut()
            .filter_map(Disruption::as_delay);
        let Some(delay) = delays.find(|delay| delay.messages.contains(&number)) else {
            return Poll::Ready(());
        };

        delay.wakers.push(cx.waker().clone());
        Poll::Pending
    }

    pub(super) fn end_delay(&self, delay: Delay) {
        for task in delay.tasks {
            self.with_task(task, |task| {
                if let TaskStatus::Slow(pause) = task.status {
                    task.status = TaskStatus::Ready(pause);
                }
            });
        }
        delay.wakers.into_iter().for_each(Waker::wake);
    }
}

const fn slow_down(task: &mut ModelTask) {
    task.status = match task.status {
        TaskStatus::Ready(_) if task.turn.is_for_message => TaskStatus::Slow(Pause::Interruptible),
        TaskStatus::Ready(pause) => TaskStatus::Slow(pause),
        status => status,
    };
}
