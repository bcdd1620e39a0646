//! Reading, writing and discarding value blocks.
//!
//! In Linux, a value block exists only while its name has a lock or a request on some node. NL
//! takes no credit, so the lock's own credit cannot show that. Each node that uses a name therefore
//! also holds the name's *reference lock* in CR. A node that starts to use the name and can get the
//! reference lock in EX is the only user, and discards the old value.
//!
//! An unresponsive node may have cached all credit of the reference lock. NL must not wait for that
//! node, so a queued request for the reference lock is sufficient for NL. Any other mode needs the
//! grant, because the unresponsive node could otherwise discard a newer value.
//!
//! Nodes with other rules take no reference locks, so no value is discarded while such a node is in
//! the lockspace.

use core::time::Duration;
use std::sync::Arc;

use rm_core::id::Stamp;
use rm_core::runtime::{AcquireError, Handle, WaitMode};
use rm_core::value::Value;

use super::credit::{
    CreditRequest, DlmAcquire, DlmHold, TRIES_MAX, backoff, is_lasting, mode_of, within,
};
use super::position::FRONT;
use crate::credit::{DlmType, Level, Shares};
use crate::manager::machine::Release;
use crate::manager::space::Space;
use crate::mode::{Mode, PROTECTED_READ};

/// The label of the holds on reference locks.
const REFERENCE_LABEL: &str = "keeps the value block";

/// How long a request for NL waits for the reference lock.
const NULL_REFERENCE_TIMEOUT: Duration = Duration::from_secs(1);

/// This node's claim on a reference lock. Dropping it releases the lock.
#[derive(Debug)]
pub(super) enum ValueReference {
    Held { _hold: DlmHold },
    Queued { _request: Box<DlmAcquire> },
}

/// Returns this node's copy of the value block, which is current if a local lock is above CR.
pub(super) fn local(resource: &Handle<DlmType>) -> Arc<Value> {
    let value = resource.with_owner(|owner| owner.known_value());
    value.unwrap_or_else(|| Arc::new(Value::not_written()))
}

/// Reads the value block with a `try` request at `position`.
async fn peek(
    resource: &Handle<DlmType>,
    position: Option<Stamp>,
) -> Result<Arc<Value>, AcquireError> {
    let cached = local(resource);
    if !cached.may_be_stale() {
        return Ok(cached);
    }
    // One share of pool B excludes writers. Without a class, it is compatible with CW and PR.
    let shares = |b, class, position| CreditRequest {
        level: Level::new(Shares { a: 0, b }, class),
        ..CreditRequest::new(resource, Mode::Nl, position)
    };
    let mut hold = None;
    let mut outcome = shares(1, None, position).submit(&mut hold).await;
    if matches!(outcome, Err(AcquireError::NotAllowed { .. })) {
        // Read-only access permits only the class of PR.
        outcome = shares(1, Some(PROTECTED_READ), position)
            .submit(&mut hold)
            .await;
    }
    if let Err(AcquireError::Busy { holders }) = &outcome {
        let of_writers = holders.iter().filter_map(|holder| holder.value.clone());
        if let Some(value) = of_writers.max_by_key(|value| value.version) {
            return Ok(value);
        }
    }
    let value = outcome.map(|()| local(resource))?;
    if position.is_some() {
        // The share may have been reserved for a waiter on another node. Keep it for one more round
        // trip, so that the waiter's recall arrives before a newer local request can take it.
        drop(shares(2, None, position).submit(&mut hold).await);
    }
    Ok(value)
}

/// Reads the value block for a lock in NL or CR, without waiting for locks or queued requests.
/// Returns `None` if the value is unavailable.
pub(super) async fn fetch(space: &Space, resource: &Handle<DlmType>) -> Option<Arc<Value>> {
    for attempt in 0..TRIES_MAX {
        match peek(resource, (attempt > 0).then_some(FRONT)).await {
            Err(AcquireError::Busy { .. }) if attempt == 0 => {}
            Err(AcquireError::Busy { .. }) => space.sleep(backoff(attempt)).await,
            outcome => return outcome.ok(),
        }
    }
    None
}

/// Writes or invalidates the value block. Has no effect unless the hold is in PW or EX.
pub(super) fn update(hold: &DlmHold, update: &Release) {
    let is_valid = match update {
        Release::Keep => true,
        Release::Write(bytes) => hold.set_value(bytes).is_ok(),
        // In Linux, readers of a value that was never written do not see the invalid mark.
        Release::Doubt => local(hold.resource()).bytes.is_empty(),
    };
    if !is_valid {
        drop(hold.mark_value_stale());
    }
}

/// Acquires the reference lock of `name` for a lock in `mode`, and discards the value block if the
/// name was unused.
///
/// If no server is available, waits for one only if `may_wait` is set.
pub(super) async fn acquire_reference(
    space: &Space,
    name: &[u8],
    resource: &Handle<DlmType>,
    mode: Mode,
    may_wait: bool,
) -> Result<ValueReference, AcquireError> {
    let keeps_value = match peek(resource, None).await {
        Err(AcquireError::Unavailable) if !may_wait => return Err(AcquireError::Unavailable),
        Err(AcquireError::Busy { holders }) => holders.iter().any(is_lasting),
        outcome => outcome.is_ok_and(|value| value.bytes.is_empty() && !value.may_be_stale()),
    };
    let lock = space.reference_lock(name);
    let lock = lock.handle()?;
    let request = |mode, wait_mode| CreditRequest {
        wait_mode,
        label: REFERENCE_LABEL,
        ..CreditRequest::new(lock, mode, None)
    };
    let mut reference = None;
    if !keeps_value
        && request(Mode::Ex, WaitMode::Try)
            .submit(&mut reference)
            .await
            .is_ok()
        && space.presence.census.all_follow_linux_rules().await
    {
        let mut writer = None;
        let exclusive = CreditRequest::new(resource, Mode::Ex, None);
        if exclusive.decide(space, &mut writer, TRIES_MAX).await == Ok(true)
            && let Some(writer) = writer
        {
            update(&writer, &Release::Write(Box::default()));
        }
    }
    let shared = request(Mode::Cr, WaitMode::Forever);
    if reference.as_ref().map(mode_of) == Some(Mode::Ex) {
        shared.submit(&mut reference).await?;
        if let Some(hold) = reference {
            return Ok(ValueReference::Held { _hold: hold });
        }
    }
    let mut queued = shared.acquire(shared.level);
    let timeout = (mode == Mode::Nl).then_some(NULL_REFERENCE_TIMEOUT);
    Ok(match within(space, timeout, &mut queued).await {
        Some(hold) => ValueReference::Held { _hold: hold? },
        None => ValueReference::Queued {
            _request: Box::new(queued),
        },
    })
}
