//! The two awaits of an asynchronous access to [`Shared`](crate::app::Shared) data.
//!
//! The request and the reply each leave the task's future pending. `select!` and `timeout` can
//! therefore interrupt the access on either side, and `join!` can interleave several accesses.

use core::task::{Context, Poll, ready};
use std::sync::{Arc, Weak};

use super::{Execution, Lifetime, Pause, TASKS_MAX, TaskStatus, TurnState};
use crate::app::choice::Fault;
use crate::app::clock::WakeFlag;
use crate::app::ids::{NodeId, TaskId};
use crate::app::trace::CallSite;

/// Maximum number of polls for which a slow message waits for the other messages of its task.
const DELAY_POLLS_MAX: usize = 16;

/// The direction of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::app) enum Leg {
    Reply,
    Request,
}

/// The progress of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::app) enum Transit {
    Unsent,
    /// The execution's messages are numbered in the order in which they are sent.
    Sent {
        number: u64,
    },
    /// The task's other messages overtake this one, for at most `polls` more polls.
    Overtaken {
        number: u64,
        polls: usize,
    },
}

/// The messages of one task.
#[derive(Default)]
pub(super) struct Traffic {
    /// The direction of the messages that are pending in the current poll. A request prevails.
    pending: Option<Leg>,
    /// Number of messages that the current poll has sent.
    sent: usize,
    /// Number of messages that the previous poll sent.
    arriving: usize,
    /// Whether the task has taken no step since other tasks could last run.
    pub(super) is_rested: bool,
    /// Whether a timer or another task has caused the current poll.
    is_interrupted: bool,
    /// Whether the task is paused while a request travels.
    pub(super) has_request_in_flight: bool,
    /// The updates that the task has sent, which survive a crash of its node.
    pub(super) updates: Vec<Weak<dyn SentUpdate>>,
}

/// An update of a store that can be applied without its future.
pub(in crate::app) trait SentUpdate {
    fn is_pending(&self) -> bool;

    /// Applies the update, unless that has happened already.
    fn apply(&self);
}

impl Execution {
    /// Polls a message between the current task and a store.
    pub(in crate::app) fn poll_message(
        &self,
        cx: &Context<'_>,
        leg: Leg,
        transit: &mut Transit,
    ) -> Poll<()> {
        let Some(task) = self.current_task() else {
            return Poll::Ready(());
        };
        if let Transit::Sent { number } | Transit::Overtaken { number, .. } = *transit {
            ready!(self.poll_delay(cx, number));
        }
        if self.is_spawned(task) {
            return self.poll_spawned_message(task, cx, transit);
        }

        // A request may be slower than the task's other messages, or than a timeout.
        let (arriving, is_interrupted) = self.with_task(task, |task| {
            (task.traffic.arriving, task.traffic.is_interrupted)
        });
        let may_be_slow = arriving > 1 || is_interrupted && leg == Leg::Request;
        *transit = match *transit {
            Transit::Unsent => {
                ready!(self.poll_await(cx));
                self.with_task(task, |task| task.traffic.sent += 1);
                self.send_message()
            }
            Transit::Sent { number } if may_be_slow && self.chooser.borrow_mut().delay() => {
                let polls = DELAY_POLLS_MAX;
                Transit::Overtaken { number, polls }
            }
            Transit::Overtaken { number, polls } if polls > 0 && arriving > 0 => {
                let polls = polls - 1;
                Transit::Overtaken { number, polls }
            }
            Transit::Sent { .. } | Transit::Overtaken { .. } => return Poll::Ready(()),
        };
        self.with_task(task, |task| {
            task.traffic.pending = task.traffic.pending.max(Some(leg));
        });
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    fn send_message(&self) -> Transit {
        let number = self.messages_sent.replace(self.messages_sent.get() + 1);
        Transit::Sent { number }
    }

    /// Delivers a message of a spawned task in one of the task's later turns.
    fn poll_spawned_message(
        &self,
        task: TaskId,
        cx: &Context<'_>,
        transit: &mut Transit,
    ) -> Poll<()> {
        let is_new = *transit == Transit::Unsent;
        if is_new {
            *transit = self.send_message();
        }

        let has_rival = self.with_task(task, |task| {
            task.turn.is_contended && task.turn.state == TurnState::Granted
        });
        let arrival = if is_new || has_rival && self.chooser.borrow_mut().delay() {
            self.request_turn(task, cx);
            Poll::Pending
        } else {
            self.poll_turn(cx)
        };
        self.with_task(task, |task| {
            task.turn.is_for_message |= arrival.is_pending()
        });
        arrival
    }

    /// Returns `true` if the search makes the current task's store request fail at this point.
    pub(in crate::app) fn store_request_fails(&self, site: CallSite) -> bool {
        if self.has_stopped() || self.current_task().is_none() {
            return false;
        }

        let possible = || {
            Vec::from_iter(
                self.setup
                    .model
                    .fails_requests
                    .then_some(Fault::Unavailable),
            )
        };
        let fails = self.chooser.borrow_mut().fault(possible).is_some();
        if fails {
            self.record(
                "store error",
                "gets an error from the store (injected)".into(),
                Some(site),
            );
            self.return_to_task();
        }
        fails
    }

    /// Decides whether a request still reaches the store, although its future has been dropped.
    pub(in crate::app) fn abandoned_request_arrives(&self, site: CallSite) -> bool {
        if self.has_stopped()
            || self
                .current_task()
                .is_none_or(|task| self.has_crashed(task))
        {
            return false;
        }
        let is_lost = self.chooser.borrow_mut().lose();
        let outcome = if is_lost { "is lost" } else { "is in flight" };
        self.record(
            "abandon",
            format!("drops a request that {outcome}"),
            Some(site),
        );
        !is_lost
    }

    /// Records an update that the current task is about to send.
    pub(in crate::app) fn note_update(&self, update: Weak<dyn SentUpdate>) {
        if let Some(task) = self.current_task() {
            self.with_task(task, |task| {
                task.traffic
                    .updates
                    .retain(|older| older.strong_count() > 0);
                task.traffic.updates.push(update);
            });
        }
    }

    /// Lets the search run `apply` at any later step.
    pub(in crate::app) fn deliver_later(&self, apply: impl FnOnce() + 'static) {
        // A loop of timeouts must not use up the tasks.
        if self.task_count() >= TASKS_MAX / 2 {
            return apply();
        }
        let delivery = Box::pin(async {
            apply();
            Ok(())
        });
        let task = self.add_task(NodeId::STORE, Lifetime::Foreground, Some(delivery));
        self.add_to_delay(task);
    }

    /// Lets other tasks run before a request reaches the store, unless they just have.
    pub(in crate::app) fn step_unless_rested(&self) {
        let take = |task| self.with_task(task, |task| core::mem::take(&mut task.traffic.is_rested));
        if !self.current_task().is_some_and(take) {
            self.step(Pause::WithinPoll);
        }
    }

    /// Pauses a pending task that has a message in transit. Returns `false` if it has none.
    pub(super) fn pause_in_transit(&self, task: TaskId, flag: &Arc<WakeFlag>) -> bool {
        let leg = self.with_task(task, |task| {
            task.traffic.arriving = core::mem::take(&mut task.traffic.sent);
            task.traffic.is_interrupted = false;
            task.traffic.pending.take()
        });
        let Some(leg) = leg else {
            return false;
        };
        self.with_task(task, |task| {
            task.traffic.has_request_in_flight = leg == Leg::Request
        });

        // The task, `run_task` and its waker own three references. Another one is a waker that a
        // timer or a channel has stored.
        if Arc::strong_count(flag) > 3 {
            flag.clear();
            self.suspend(task, TaskStatus::Ready(Pause::Interruptible));
            self.with_task(task, |task| task.traffic.is_interrupted = flag.is_set());
        } else if leg == Leg::Request {
            self.suspend(task, TaskStatus::Ready(Pause::Open));
        } else {
            self.step_within_node(Pause::Open);
            return true;
        }
        self.with_task(task, |task| {
            task.traffic.is_rested = true;
            task.traffic.has_request_in_flight = false;
        });
        true
    }
}
