//! An incarnation of a lockspace: from the first node that joins it until the last has left.
//!
//! Names of locks hold the incarnation in which they were used, as in `vg0/1c/lv_home`. So a lockspace that everybody has left begins
//! anew, without the values of before. Who has joined it holds CR on a lock of its name. The first takes EX, leaves its fencing
//! token there as the value, which is the incarnation, and reduces.
//!
//! Who comes asks for EX for a moment, also where others are in. So one who is just leaving is not taken for one who stays, and
//! all others are told. **The value may be lost**, with the root of that lock: then those who are told write it again.

use core::future::{Future, poll_fn};
use core::pin::pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::sync::{Arc, Mutex, MutexGuard};

use rm_core::runtime::AcquireError;
use rm_process::Unpoisoned as _;
use thiserror::Error;

use super::census::{Census, CensusHold};
use super::events::EventCount;
use crate::guard::OwnedGuard;
use crate::lock::DlmLock;
use crate::mode::Mode;

/// The time for which one who comes asks to be alone.
const TELL: Duration = Duration::from_millis(100);

/// The number of an incarnation, which stands in the names of its locks.
pub(super) type Incarnation = u64;

/// The reason why a lockspace was not joined.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum JoinError {
    /// The name is empty or too long, or has a slash.
    #[error("a lockspace has a name of 1 to 64 bytes, without a slash")]
    BadName,
    /// This node has joined it, and a new one was asked for.
    #[error("this node has joined the lockspace already")]
    Exists,
    /// The cluster did not let it in.
    #[error(transparent)]
    Failed(#[from] AcquireError),
}

/// The presence of this node in a lockspace, until it is dropped.
#[derive(Debug)]
pub(super) struct Presence {
    guard: Arc<OwnedGuard>,
    census: CensusHold,
    /// Counts the requests for EX by which other nodes announce that they join or have left.
    changes: Arc<EventCount>,
    departure: Arc<Mutex<LeaveSignal>>,
}

#[derive(Debug, Default)]
struct LeaveSignal {
    has_left: bool,
    /// The task that writes the incarnation again, while it waits.
    waker: Option<Waker>,
}

impl Presence {
    /// Comes in, and learns the incarnation.
    ///
    /// The caller must run the returned task, which completes when the presence is dropped or lost.
    pub(super) async fn enter(
        lock: DlmLock,
        census: DlmLock,
    ) -> Result<(Self, Incarnation, impl Future<Output = ()> + Send + 'static), AcquireError> {
        let (guard, incarnation) = enter(&lock).await?;
        let census = CensusHold::acquire(census).await?;
        let presence = Self {
            guard: Arc::new(guard),
            census,
            changes: Arc::default(),
            departure: Arc::default(),
        };
        let task = restore_value(
            lock,
            incarnation,
            Arc::clone(&presence.guard),
            Arc::clone(&presence.departure),
            Arc::clone(&presence.changes),
        );
        Ok((presence, incarnation, task))
    }

    /// Checks whether other nodes are in the lockspace.
    pub(super) async fn census(&self) -> Census<'_> {
        self.census.take(&self.changes).await
    }

    /// The hold that stands for it.
    pub(super) fn guard(&self) -> &OwnedGuard {
        &self.guard
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        let mut departure = lock(&self.departure);
        departure.has_left = true;
        let waker = departure.waker.take();
        drop(departure);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// Sends the nodes in a lockspace a blocking notice, which makes them repeat their census.
pub(super) async fn announce(lock: &DlmLock) {
    drop(lock.lock(Mode::Ex).timeout(TELL).await);
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unpoisoned()
}

async fn enter(lock: &DlmLock) -> Result<(OwnedGuard, Incarnation), AcquireError> {
    loop {
        match lock.lock_owned(Mode::Ex).timeout(TELL).await {
            Ok(mut guard) => {
                let incarnation = guard.fence();
                if guard.set_value(incarnation.to_be_bytes()).is_ok()
                    && guard.reduce(Mode::Cr).is_ok()
                {
                    return Ok((guard, incarnation));
                }
            }
            Err(AcquireError::Timeout { .. }) => {}
            Err(error) => return Err(error),
        }
        let mut guard = lock.lock_owned(Mode::Pr).await?;
        if let Some(incarnation) = incarnation(&guard)?
            && guard.reduce(Mode::Cr).is_ok()
        {
            return Ok((guard, incarnation));
        }
    }
}

/// The incarnation that a lock tells of. It is that one also where the value is doubtful: a later one would have begun with EX, and
/// nobody was in.
fn incarnation(guard: &OwnedGuard) -> Result<Option<Incarnation>, AcquireError> {
    let value = guard.value()?;
    let bytes = value.and_then(|value| (*value.bytes).try_into().ok());
    Ok(bytes.map(Incarnation::from_be_bytes))
}

/// Writes the incarnation again where it was lost, until this node leaves or is lost.
async fn restore_value(
    lock: DlmLock,
    incarnation: Incarnation,
    guard: Arc<OwnedGuard>,
    departure: Arc<Mutex<LeaveSignal>>,
    changes: Arc<EventCount>,
) {
    loop {
        let mut wanted = pin!(guard.wanted());
        let is_in = poll_fn(|cx| match poll_left(&departure, cx) {
            Poll::Ready(()) => Poll::Ready(false),
            Poll::Pending => wanted.as_mut().poll(cx).map(|told| told.is_ok()),
        });
        if !is_in.await {
            return;
        }
        changes.record();
        // Who asked has given up by then. If this fails, it asks again.
        let request = async { lock.lock_owned(Mode::Pw).timeout(TELL * 10).await };
        let Some(writer) = unless_lost(&guard, request).await else {
            return;
        };
        if let Ok(writer) = writer
            && self::incarnation(&writer) == Ok(None)
        {
            drop(writer.set_value(incarnation.to_be_bytes()));
        }
    }
}

/// Waits for `future`. Returns `None` if `guard` is lost first.
async fn unless_lost<F: Future>(guard: &OwnedGuard, future: F) -> Option<F::Output> {
    let (mut lost, mut future) = (pin!(guard.lost()), pin!(future));
    poll_fn(|cx| match lost.as_mut().poll(cx) {
        Poll::Ready(_) => Poll::Ready(None),
        Poll::Pending => future.as_mut().poll(cx).map(Some),
    })
    .await
}

fn poll_left(departure: &Mutex<LeaveSignal>, cx: &Context<'_>) -> Poll<()> {
    let mut departure = lock(departure);
    if departure.has_left {
        return Poll::Ready(());
    }
    let before = departure.waker.replace(cx.waker().clone());
    drop(departure);
    drop(before);
    Poll::Pending
}
