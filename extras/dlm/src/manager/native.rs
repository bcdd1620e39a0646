//! The background task (driver) of one lock that follows the native rules. It sends the lock
//! owner's requests to the cluster and reports the results to the lock's state machine.
//!
//! The native rules are released, so they stay. Add new features only to the Linux rules.
//!
//! Only the lock's background task (the driver) waits for the cluster. To end a call early, the
//! driver drops the call's future, which cancels the request.

use core::time::Duration;
use std::sync::Arc;

use rm_core::owner::Precedence;
use rm_core::runtime::{AcquireError, Resource, WaitMode};
use rm_core::value::Value;

use super::call::{Flags, ValidCall};
use super::delay::as_conflict;
use super::lock::{LockEvent, ManagedLock, StepOutcome};
use super::machine::{Release, Work};
use super::notice::{GrantFlags, Status};
use super::transfer::Transfer;
use crate::credit::DlmType;
use crate::guard::OwnedGuard;
use crate::lock::DlmLock;
use crate::mode::Mode;

/// The priority of a request that goes to the head of the queue, expressed as a head start over
/// other requests. The node's `priority_max` setting caps it.
const HEAD_START: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// The flags that put a request at the head of the queue.
const HEAD_OF_QUEUE_FLAGS: Flags = Flags::HEADQUE.union(Flags::NOORDER);

/// Acquires a lock, then executes its owner's calls until the lock is released or lost.
///
/// `label` identifies the owner in diagnostics.
pub(super) async fn drive(lock: Arc<ManagedLock>, request: ValidCall, mut label: String) {
    let asked = lock
        .unless_stopped(ask(lock.resource(), &request, &label))
        .await;
    let mut guard = match asked.unwrap_or(Err(Status::Cancelled)) {
        // This node is no longer a member of the lockspace, which may since have been recreated, so
        // fail the request.
        Ok(_) | Err(Status::Cancelled) if !lock.is_in_space() => {
            return lock.decided(StepOutcome::of(None, Status::NotConnected));
        }
        Ok(guard) => guard,
        Err(status) => return lock.decided(StepOutcome::of(None, status)),
    };
    lock.decided(granted(&guard, &request, Mode::Nl, GrantFlags::empty()).await);
    loop {
        match lock.event(&guard).await {
            LockEvent::Work(Work::Convert(request)) => {
                let mut outcome = convert(&lock, &mut guard, &request, &label).await;
                if !lock.is_in_space() {
                    outcome = StepOutcome::of(None, Status::NotConnected);
                }
                if outcome.mode.is_none() {
                    lock.record_loss();
                    release_lock(guard, Release::Doubt);
                    return lock.decided(outcome);
                }
                lock.decided(outcome);
                if guard.is_wanted() {
                    // Requests that were waiting before the conversion are still blocked, so notify
                    // the owner again that its lock blocks them.
                    lock.wanted(Mode::Ex);
                }
            }
            LockEvent::Work(Work::Release(release)) => {
                let flags = release_lock(guard, release);
                return lock.decided(StepOutcome {
                    flags,
                    ..StepOutcome::of(None, Status::Unlocked)
                });
            }
            LockEvent::Wanted(mode) => lock.wanted(mode),
            LockEvent::Adopted(new) => {
                label = new;
                guard.set_label(&label);
            }
            LockEvent::Lost => {
                lock.record_loss();
                // Release the guard explicitly. If this node lost only its lockspace membership and
                // not the lock itself, the guard is still valid.
                release_lock(guard, Release::Doubt);
                return lock.lost();
            }
        }
    }
}

impl StepOutcome {
    pub(super) fn of(mode: Option<Mode>, status: Status) -> Self {
        Self {
            mode,
            status,
            flags: GrantFlags::empty(),
            value: None,
        }
    }
}

/// Builds the outcome of a granted request. The outcome includes the lock's value block if a change
/// from mode `from` to the granted mode reads the block.
async fn granted(
    guard: &OwnedGuard,
    request: &ValidCall,
    from: Mode,
    mut flags: GrantFlags,
) -> StepOutcome {
    let mode = guard.mode();
    flags.set(GrantFlags::ALTMODE, mode != request.mode);
    let mut value = None;
    if request.value.is_some() && Transfer::of(from, mode) == Transfer::Read {
        let read = guard.read_value().await;
        // If the read fails, a value may still exist, so report it as unknown.
        let read = read.unwrap_or_else(|_| Some(Arc::new(Value::unknown())));
        let read = read.unwrap_or_else(|| Arc::new(Value::not_written()));
        flags.set(GrantFlags::VALNOTVALID, read.may_be_stale());
        value = Some(read);
    }
    StepOutcome {
        mode: Some(mode),
        status: Status::Granted,
        flags,
        value,
    }
}

/// Requests a new lock.
async fn ask(resource: &DlmLock, request: &ValidCall, label: &str) -> Result<OwnedGuard, Status> {
    let ask = |mode, wait_mode| {
        let asked = match wait_mode {
            WaitMode::Try => resource.try_lock_owned(mode),
            WaitMode::AtMost(time) => resource.lock_owned(mode).timeout(time),
            _ => resource.lock_owned(mode),
        };
        let asked = asked.label(label);
        let asked = match &request.transaction {
            Some(transaction) => asked.transaction(transaction),
            None => asked,
        };
        if request.flags.contains(Flags::NOORDER) && wait_mode == WaitMode::Try {
            // Also overtake waiting requests that were placed at the head of the queue.
            asked.priority(HEAD_START * 2)
        } else if request.flags.intersects(HEAD_OF_QUEUE_FLAGS) {
            asked.priority(HEAD_START)
        } else {
            asked
        }
    };
    let tries_first = request.flags.contains(Flags::NOORDER) && request.wait_mode != WaitMode::Try;
    let asked = match request.other.or(tries_first.then_some(request.mode)) {
        Some(other) => {
            let now = ask(request.mode, WaitMode::Try);
            now.or(ask(other, request.wait_mode)).await
        }
        None => ask(request.mode, request.wait_mode).await,
    };
    asked.map_err(|error| request.status(error, resource.resource().map(|it| &**it)))
}

impl ValidCall {
    /// Maps an error to a status. A `NOQUEUEBAST` request waits only to notify the holders, so its
    /// timeout is reported as `Busy`.
    fn status(&self, error: AcquireError, resource: Option<&Resource<DlmType>>) -> Status {
        match &as_conflict(error, resource, self.wait_mode) {
            AcquireError::Timeout { .. } if self.flags.contains(Flags::NOQUEUE) => Status::Busy,
            error => error.into(),
        }
    }
}

/// Converts a lock to another mode, and reads or writes its value block.
async fn convert(
    lock: &ManagedLock,
    guard: &mut OwnedGuard,
    request: &ValidCall,
    label: &str,
) -> StepOutcome {
    let from = guard.mode();
    let mut flags = GrantFlags::empty();
    if Transfer::of(from, request.mode) == Transfer::Write {
        // Write the value block before converting. A conversion that writes the value is never
        // denied, and other holders may write once it completes.
        flags = match &request.value {
            _ if request.flags.contains(Flags::IVVALBLK) => doubt(guard),
            Some(value) => write(guard, value),
            None => flags,
        };
    }
    let first = async {
        if from == Mode::Nl && guard.is_valid() && request.flags.intersects(HEAD_OF_QUEUE_FLAGS) {
            // Only new requests can have a priority. A conversion from null mode (NL) queues like a
            // new request anyway, so request a new lock instead of converting.
            *guard = ask(lock.resource(), request, label).await?;
            return Ok(());
        }
        change(guard, request).await
    };
    let mut asked = lock.unless_stopped(first).await;
    if asked == Some(Err(Status::Deadlock)) && request.flags.contains(Flags::CONVDEADLK) {
        lock.demoted();
        flags |= GrantFlags::DEMOTED;
        drop(guard.reduce(Mode::Nl));
        asked = lock.unless_stopped(change(guard, request)).await;
    }
    let status = match asked {
        Some(Ok(())) => return granted(guard, request, from, flags).await,
        // The conversion may have been granted just as it was canceled.
        None if guard.mode() == request.mode => {
            return granted(guard, request, from, flags).await;
        }
        None => Status::Cancelled,
        Some(Err(status)) => status,
    };
    let mode = guard.is_valid().then(|| guard.mode());
    StepOutcome {
        flags,
        ..StepOutcome::of(mode, status)
    }
}

async fn change(guard: &mut OwnedGuard, request: &ValidCall) -> Result<(), Status> {
    let mut change = async |mode, wait_mode| {
        let change = match wait_mode {
            WaitMode::Try => guard.try_convert(mode),
            WaitMode::AtMost(time) => guard.convert(mode).timeout(time),
            _ => guard.convert(mode),
        };
        let change = change.precedence(Precedence::Classic);
        match &request.transaction {
            Some(transaction) => change.transaction(transaction).await,
            None => change.await,
        }
    };
    let changed = match request.other {
        Some(other) => match change(request.mode, WaitMode::Try).await {
            Err(AcquireError::Busy { .. } | AcquireError::Unavailable) => {
                change(other, request.wait_mode).await
            }
            changed => changed,
        },
        None => change(request.mode, request.wait_mode).await,
    };
    changed.map_err(|error| request.status(error, Some(guard.held.resource())))
}

/// Releases a lock after updating its value block as specified by `release`.
fn release_lock(guard: OwnedGuard, release: Release) -> GrantFlags {
    match (Transfer::at_release(guard.mode()), release) {
        (Transfer::Write, Release::Write(value)) => write(&guard, &value),
        (Transfer::Write, Release::Doubt) => doubt(&guard),
        (Transfer::Write, Release::Keep) | (Transfer::Nothing | Transfer::Read, _) => {
            GrantFlags::empty()
        }
    }
}

/// Writes the value block. If the write fails, for example because the value is too large, marks
/// the block as possibly stale.
fn write(guard: &OwnedGuard, value: &[u8]) -> GrantFlags {
    match guard.set_value(value) {
        Ok(()) => GrantFlags::empty(),
        Err(_) => doubt(guard),
    }
}

fn doubt(guard: &OwnedGuard) -> GrantFlags {
    // Marking the value as possibly stale fails only if the lock was lost, in which case the value
    // is already marked.
    drop(guard.mark_value_stale());
    GrantFlags::VALNOTVALID
}
