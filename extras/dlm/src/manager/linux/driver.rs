//! The background task of one lock that follows the Linux rules.

use core::future::poll_fn;
use core::pin::pin;
use core::task::Poll;
use std::sync::Arc;

use rm_core::runtime::{QueueWatch, WaitMode};
use rm_core::value::Value;

use super::credit::{mode_of, within};
use super::names::NameUse;
use super::request::{GrantState, LinuxCall};
use super::value;
use super::waiters::{NotifiedMode, requested_mode};
use crate::label::LabelKind;
use crate::manager::call::{Flags, ValidCall};
use crate::manager::lock::{LockEvent, ManagedLock, StepOutcome};
use crate::manager::machine::{Release, Work};
use crate::manager::notice::{GrantFlags, Status};
use crate::manager::transfer::Transfer;
use crate::mode::Mode;

/// Acquires a lock, then executes its owner's calls until the lock is released or lost.
///
/// `label` identifies the owner in diagnostics.
pub(in crate::manager) async fn drive(
    lock: Arc<ManagedLock>,
    request: ValidCall,
    mut label: String,
) {
    let Some(resource) = lock.resource().resource() else {
        return lock.decided(StepOutcome::of(None, Status::Refused));
    };
    let name = NameUse::new(&lock.space().names, lock.name());
    let mut state = GrantState::default();
    let mut event = LockEvent::Work(Work::Convert(request));
    let (release, status) = loop {
        match event {
            LockEvent::Work(Work::Convert(call)) => {
                let (lock, name, call, label) = (&*lock, &name, &call, &*label);
                let call = LinuxCall {
                    lock,
                    resource,
                    name,
                    call,
                    label,
                };
                // The future is large, and an idle lock does not need it.
                let outcome = Box::pin(execute(&call, &mut state)).await;
                if outcome.mode.is_none() {
                    lock.record_loss();
                    break (Release::Doubt, Some(outcome.status));
                }
                lock.decided(outcome);
            }
            LockEvent::Work(Work::Release(release)) => break (release, Some(Status::Unlocked)),
            LockEvent::Wanted(mode) => lock.wanted(mode),
            LockEvent::Adopted(new) => {
                label = new;
                if let Some(hold) = &mut state.hold {
                    hold.set_label(&label);
                }
            }
            LockEvent::Lost => {
                lock.record_loss();
                break (Release::Doubt, None);
            }
        }
        event = next_event(&lock, &mut state).await;
    };
    if let Some(hold) = state.hold {
        value::update(&hold, &release);
    }
    drop(name);
    match status {
        Some(status) => lock.decided(StepOutcome::of(None, status)),
        None => lock.lost(),
    }
}

/// Waits for the next event on a held lock.
async fn next_event(lock: &ManagedLock, state: &mut GrantState) -> LockEvent {
    let (Some(hold), Some(held)) = (&state.hold, state.mode) else {
        return LockEvent::Lost;
    };
    let mut watch = QueueWatch::new(hold.resource());
    let mut wanted = pin!(hold.wanted());
    poll_fn(|cx| {
        if let Poll::Ready(event) = lock.poll_local_event(cx) {
            return Poll::Ready(event);
        }
        // A shutdown, or a request from a node with other rules, counts as a request for EX.
        let mut has_other_waiter = false;
        while let Poll::Ready(waiter) = wanted.as_mut().poll(cx) {
            let Ok(waiter) = waiter else {
                return Poll::Ready(LockEvent::Lost);
            };
            has_other_waiter |= !LabelKind::of(&waiter.label).follows_linux_rules();
            wanted.set(hold.wanted());
        }
        if !state.notified.can_rise(held) {
            return Poll::Pending;
        }
        let waiters = watch.waiters(cx.waker());
        let modes = waiters.iter().map(requested_mode);
        has_other_waiter |= modes.clone().any(|mode| mode.is_none()) && hold.is_wanted();
        let modes = modes.flatten().chain(has_other_waiter.then_some(Mode::Ex));
        let notice = state.notified.raise(held, modes);
        notice.map_or(Poll::Pending, |mode| Poll::Ready(LockEvent::Wanted(mode)))
    })
    .await
}

/// Executes a lock call, and returns its completion.
async fn execute(call: &LinuxCall<'_>, state: &mut GrantState) -> StepOutcome {
    state.flags = GrantFlags::empty();
    // After a downgrade, this node may no longer know the value.
    let was_invalid =
        state.mode.is_some_and(Mode::reads_value) && value::local(call.resource).may_be_stale();
    let status = call
        .lock
        .unless_stopped(run_with_timeout(call, state))
        .await;
    let mut status = status.unwrap_or(Status::Cancelled);
    let from = state.mode.unwrap_or_default();
    let mode = state.hold.as_ref().map(mode_of).unwrap_or_default();
    if !call.lock.is_in_space() || state.hold.as_ref().is_some_and(|hold| !hold.is_valid()) {
        return StepOutcome::of(None, Status::NotConnected);
    }
    if mode != from {
        // The request may have been granted just as it was canceled or timed out.
        status = Status::Granted;
    }
    if let Some(hold) = &mut state.hold {
        hold.set_label(call.label);
    }
    let mut value = None;
    if status == Status::Granted {
        match Transfer::of(from, mode) {
            Transfer::Read if call.has(Flags::VALBLK) => {
                value = read_value(call, state, mode).await
            }
            Transfer::Nothing => state.flags.set(GrantFlags::VALNOTVALID, was_invalid),
            Transfer::Read | Transfer::Write => {}
        }
        state.flags.set(GrantFlags::ALTMODE, mode != call.call.mode);
        state.mode = Some(mode);
        state.notified = NotifiedMode::default();
    }
    StepOutcome {
        mode: state.mode,
        status,
        flags: state.flags,
        value,
    }
}

async fn run_with_timeout(call: &LinuxCall<'_>, state: &mut GrantState) -> Status {
    let (space, name) = (call.lock.space(), call.lock.name());
    let now = || call.resource.next_stamp();
    let timeout = match call.call.wait_mode {
        _ if call.has(Flags::NOQUEUE) => {
            Some(space.unanswered.timeout(name, call.call.mode, now()))
        }
        WaitMode::AtMost(timeout) => Some(timeout),
        _ => None,
    };
    match within(space, timeout, call.run(state)).await {
        Some(outcome) => {
            // A grant of NL needs no answer from another node.
            if call.call.mode != Mode::Nl {
                space.unanswered.remove(name);
            }
            outcome.map_or_else(|error| Status::from(&error), |()| Status::Granted)
        }
        None if call.has(Flags::NOQUEUE) => {
            space.unanswered.insert(name, now());
            Status::Busy
        }
        None => Status::TimedOut,
    }
}

/// Reads the value block after a grant of `mode`. Returns the value for the caller's buffer, or
/// `None` if the buffer must stay unchanged.
async fn read_value(
    call: &LinuxCall<'_>,
    state: &mut GrantState,
    mode: Mode,
) -> Option<Arc<Value>> {
    let value = if mode.reads_value() {
        value::local(call.resource)
    } else {
        let fetch = value::fetch(call.lock.space(), call.resource);
        let fetched = call.lock.unless_stopped(fetch).await.flatten();
        fetched.unwrap_or_else(|| Arc::new(Value::unknown()))
    };
    state
        .flags
        .set(GrantFlags::VALNOTVALID, value.may_be_stale());
    // If no value was ever written, a new lock reads zeros and a conversion reads nothing.
    let is_read = state.mode.is_none() || !value.bytes.is_empty();
    is_read.then_some(value)
}
