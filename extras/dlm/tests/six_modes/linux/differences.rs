//! The manual's table of differences from Linux (`extras/libdlm/libdlm.md`), as conditions on the
//! reference model. A script replaces each step that meets a condition.
//!
//! The differences that are not deliberate have these causes:
//!
//! - A host does not know of other hosts' requests, and only the host that has credit knows whether
//!   it is in use. A host cannot tell a conversion that passed the queue from a late one.
//! - A host learns whether its credit allows CW or PR only when the credit arrives.
//! - A want has one mode and one position, so the agent polls for alternate modes and `NOORDER`.
//! - Only a waiting request that needs more credit reaches a holder. Requests below EX need the
//!   same credit from a holder in CW or PR.
//! - Recalls are sent immediately. Recalls, credit and values arrive separately.
//! - A downgrade sends no message.
//! - An unresponsive agent may have an NL lock. So may a host with the native rules, which also
//!   keeps its own order.
//! - Leases replace corosync and fencing, and membership in a lockspace is a lock.
//! - Agents have no devices and no connections to each other.
//! - Calls, callbacks, wakeups and the kill switch each need a descriptor. A call must finish its
//!   exchange with the agent before its thread can be canceled.

use rm_dlm::Mode::{self, Cr, Cw, Ex, Nl, Pr};
use rm_dlm::manager::{Flags, GrantFlags, Status};

use super::model::{Lock, Model, conflict};
use super::script::{Event, Events, Step};

/// A row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Difference {
    CompatibleRequest,
    StandingDeadlock,
    LateBlockingCallback,
    RepeatedBlockingCallback,
    StepwiseBlockingCallbacks,
    OrderOfCwAndPr,
    HiddenNoqueuebast,
    CompetingBypass,
    InvalidMarkWithoutRead,
    CanceledDemotion,
    WaitingOrphan,
}

/// One step of the model.
pub(super) struct Transition<'a> {
    pub(super) before: &'a Model,
    pub(super) step: &'a Step,
    pub(super) after: &'a Model,
    pub(super) events: &'a Events,
}

impl Transition<'_> {
    /// Returns the documented difference that this step runs into, if any.
    pub(super) fn difference(&self) -> Option<Difference> {
        let after = self.after;
        let rows = [
            (
                self.delays_compatible_request(),
                Difference::CompatibleRequest,
            ),
            (
                after.converting.iter().any(|id| after.is_deadlocked(*id)),
                Difference::StandingDeadlock,
            ),
            (
                after.locks.iter().any(|lock| self.lacks_callback(lock)),
                Difference::LateBlockingCallback,
            ),
            (
                self.any_event(is_repeated),
                Difference::RepeatedBlockingCallback,
            ),
            (self.hides_noqueuebast(), Difference::HiddenNoqueuebast),
            (self.has_competing_bypass(), Difference::CompetingBypass),
            (
                self.any_event(|old, new, event| self.marks_without_read(old, new, event)),
                Difference::InvalidMarkWithoutRead,
            ),
            (
                self.any_event(cancels_demotion),
                Difference::CanceledDemotion,
            ),
            (
                after
                    .orphans
                    .iter()
                    .any(|id| after.locks[*id].held.is_none()),
                Difference::WaitingOrphan,
            ),
            (
                self.any_event(|old, new, _| self.decides_class(old, new))
                    || self.leaves_only_class_conflict(),
                Difference::OrderOfCwAndPr,
            ),
        ];
        rows.into_iter()
            .find_map(|(applies, row)| applies.then_some(row))
    }

    /// Tests the events of each lock that existed before the step, with its old and new state.
    fn any_event(&self, test: impl Fn(&Lock, &Lock, &[Event]) -> bool) -> bool {
        let mut locks = self.before.locks.iter().zip(&self.after.locks);
        locks.any(|(old, new)| {
            old.process
                .is_some_and(|it| test(old, new, &self.events[it]))
        })
    }

    fn is_refused(&self) -> bool {
        let events = &self.events[self.step.process];
        matches!(events[..], [Event::Completed(Status::Busy, ..)])
    }

    fn delays_compatible_request(&self) -> bool {
        let (model, step) = (self.after, self.step);
        let could_pass = |id: usize, lock: &Lock, ahead: &[usize]| {
            lock.modes().into_iter().any(|mode| {
                let mut ahead = ahead.iter().filter_map(|id| model.locks[*id].requested);
                let is_weaker = lock.held.is_some_and(|held| held.includes(mode));
                let has_turn = lock.has(Flags::NOORDER) || !ahead.any(|it| conflict(it, mode));
                model.fits(id, mode) && (is_weaker || has_turn)
            })
        };
        let queue = queue(model);
        if self.is_refused() {
            let converted = model.lock_of(step.process);
            let id = converted.unwrap_or(model.locks.len() - 1);
            let mut lock = model.locks[id];
            lock.requested = Some(step.mode);
            return could_pass(id, &lock, converted.map_or(&queue, |_| &model.converting));
        }
        (0..queue.len()).any(|at| could_pass(queue[at], &model.locks[queue[at]], &queue[..at]))
    }

    /// Returns `true` if a queued request gets CW or PR while another host waits for the other one.
    fn decides_class(&self, old: &Lock, new: &Lock) -> bool {
        let is_rival = |other: &Lock| {
            let is_opposite = |mode| matches!((new.held, mode), (Some(Cw), Pr) | (Some(Pr), Cw));
            other.host != new.host && other.modes().into_iter().any(is_opposite)
        };
        let mut queued = self.before.locks.iter().filter(|it| it.requested.is_some());
        old.requested.is_some() && old.held != new.held && queued.any(is_rival)
    }

    /// Returns `true` if a queued request for CW or PR is left waiting only for queued requests, the
    /// first of which is from another host and asks for the other of the two modes.
    fn leaves_only_class_conflict(&self) -> bool {
        let is_exposed = |model: &Model, id: usize| {
            let lock = model.locks[id];
            lock.requested.is_some()
                && lock.modes().into_iter().any(|mode| {
                    let mut ahead = queue(model)
                        .into_iter()
                        .take_while(|it| *it != id)
                        .map(|it| model.locks[it]);
                    let first = ahead.find(|it| it.requested.is_some_and(|it| conflict(it, mode)));
                    let is_rival = |it: Lock| {
                        it.host != lock.host
                            && matches!((it.requested, mode), (Some(Cw), Pr) | (Some(Pr), Cw))
                    };
                    model.fits(id, mode) && first.is_some_and(is_rival)
                })
        };
        queue(self.before)
            .into_iter()
            .any(|id| is_exposed(self.after, id) && !is_exposed(self.before, id))
    }

    fn lacks_callback(&self, lock: &Lock) -> bool {
        let mut modes = self.after.locks.iter().filter_map(|it| it.requested);
        lock.requested.is_none() && modes.any(|mode| lock.blocks(mode) && lock.notified < mode)
    }

    fn hides_noqueuebast(&self) -> bool {
        let has_other_waiter = queue(self.after).len() > 1;
        let mut locks = self.before.locks.iter().zip(&self.after.locks);
        self.is_refused()
            && has_other_waiter
            && locks.any(|(old, new)| new.requested.is_some() && old.notified != new.notified)
    }

    /// Returns `true` if a queued request with `NOORDER` or an alternate mode is granted, and
    /// another queued request was eligible for a conflicting mode, or a lock that is granted in
    /// the same step conflicts with the mode that the request first asked for.
    fn has_competing_bypass(&self) -> bool {
        let (queue, before, after) = (queue(self.before), self.before, self.after);
        let is_granted = |id: &&usize| {
            after.locks[**id].held.unwrap_or(Nl) != before.locks[**id].held.unwrap_or(Nl)
        };
        let mut released = after.clone();
        for id in queue
            .iter()
            .filter(is_granted)
            .filter(|id| after.locks[**id].held.is_some())
        {
            released.locks[*id].held = None;
        }
        queue.iter().filter(is_granted).any(|id| {
            let winner = &after.locks[*id];
            let competes = |other: &usize| {
                let is_eligible = |mode: Mode| winner.blocks(mode) && released.fits(*other, mode);
                other != id && before.locks[*other].modes().into_iter().any(is_eligible)
            };
            let bypasses =
                winner.has(Flags::NOORDER) || winner.result.contains(GrantFlags::ALTMODE);
            let is_notified_first = self.any_event(|_, new, events| {
                new.process != winner.process
                    && before.locks[*id]
                        .requested
                        .is_some_and(|mode| new.blocks(mode))
                    && matches!(events, [Event::Completed(..), ..])
            });
            bypasses && (is_notified_first || queue.iter().any(competes))
        })
    }

    fn marks_without_read(&self, old: &Lock, new: &Lock, events: &[Event]) -> bool {
        let is_unknown = (old.held, new.held) == (Some(Cr), Some(Nl)) || self.after.value.is_none();
        let is_marked = new.result.contains(GrantFlags::VALNOTVALID);
        is_unknown && is_marked && matches!(events, [Event::Completed(Status::Granted, ..), ..])
    }
}

/// Merges the blocking callbacks that follow a grant, if there is at most one for each mode that
/// the lock blocks. Returns the number of locks for which it did so.
pub(super) fn merge_callbacks_after_grants(model: &Model, found: &mut Events) -> u64 {
    let mut merged = 0;
    for lock in &model.locks {
        let Some(process) = lock.process else {
            continue;
        };
        let is_requested = |mode| model.locks.iter().any(|it| it.requested == Some(mode));
        let blocked = Mode::ALL
            .into_iter()
            .filter(|mode| lock.blocks(*mode) && is_requested(*mode));
        if let [Event::Completed(Status::Granted, ..), rest @ ..] = &found[process][..]
            && (2..=blocked.count()).contains(&rest.len())
            && rest.iter().all(|event| *event == Event::Blocking)
        {
            found[process].truncate(2);
            merged += 1;
        }
    }
    merged
}

fn queue(model: &Model) -> Vec<usize> {
    [&model.converting[..], &model.waiting].concat()
}

fn is_repeated(old: &Lock, new: &Lock, events: &[Event]) -> bool {
    let is_granted = matches!(events, [Event::Completed(Status::Granted, ..), ..]);
    let callbacks = events.iter().filter(|it| **it == Event::Blocking).count();
    let earlier = usize::from(!is_granted && old.notified != Nl);
    matches!(new.held, Some(Cw | Pr)) && new.notified != Ex && earlier + callbacks > 1
}

fn cancels_demotion(old: &Lock, _: &Lock, events: &[Event]) -> bool {
    let is_demoted = old.requested.is_some() && old.result.contains(GrantFlags::DEMOTED);
    is_demoted
        && matches!(
            events,
            [
                Event::Completed(Status::Cancelled | Status::Deadlock, ..),
                ..
            ]
        )
}
