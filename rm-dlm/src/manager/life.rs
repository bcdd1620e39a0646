//! The life of a lockspace: from the first node that joins it until the last has left.
//!
//! Names of locks hold the life in which they were used, as in `vg0/1c/lv_home`. So a lockspace that everybody has left begins
//! anew, without the values of before. Who has joined it holds CR on a lock of its name. The first takes EX, leaves its fencing
//! token there as the value, which is the life, and reduces.
//!
//! Who comes asks for EX for a moment, also where others are in. So one who is just leaving is not taken for one who stays, and
//! all others are told. **The value may be lost**, with the root of that lock: then those who are told write it again.

use core::future::{Future as _, poll_fn};
use core::pin::pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rm_core::runtime::AcquireError;
use thiserror::Error;

use crate::guard::OwnedGuard;
use crate::lock::DlmLock;
use crate::mode::Mode;

/// The time for which one who comes asks to be alone.
const TELL: Duration = Duration::from_millis(100);

/// The number of a life, which stands in the names of its locks.
pub(super) type Life = u64;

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
    /// CR on a second lock, by which each can find out whether it is alone. Out while it is asked.
    census: Mutex<Option<OwnedGuard>>,
    departure: Arc<Mutex<LeaveSignal>>,
}

#[derive(Debug, Default)]
struct LeaveSignal {
    has_left: bool,
    /// The task that keeps the life, while it waits.
    keeper: Option<Waker>,
}

impl Presence {
    /// Comes in, and learns the life. The task that comes with it has to run as long as the presence lasts.
    pub(super) async fn enter(
        lock: DlmLock,
        census: DlmLock,
    ) -> Result<(Self, Life, impl Future<Output = ()> + Send + 'static), AcquireError> {
        let (guard, life) = enter(&lock).await?;
        let census = census.lock_owned(Mode::Cr).await?;
        let presence = Self {
            guard: Arc::new(guard),
            census: Mutex::new(Some(census)),
            departure: Arc::default(),
        };
        let keeper = keep(
            lock,
            life,
            Arc::clone(&presence.guard),
            Arc::clone(&presence.departure),
        );
        Ok((presence, life, keeper))
    }

    /// Returns whether no other node is there. Where that cannot be found out, there are others.
    pub(super) async fn is_alone(&self) -> bool {
        let Some(guard) = lock(&self.census).take() else {
            return false;
        };
        let mut asked = BorrowedGuard {
            guard: Some(guard),
            back: &self.census,
        };
        let guard = asked.guard.as_mut().expect("it was put there above");
        guard.try_convert(Mode::Ex).await.is_ok()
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
        let keeper = departure.keeper.take();
        drop(departure);
        if let Some(keeper) = keeper {
            keeper.wake();
        }
    }
}

/// A guard that goes back where it was, also when its future is dropped: without it others would not count this node.
struct BorrowedGuard<'a> {
    guard: Option<OwnedGuard>,
    back: &'a Mutex<Option<OwnedGuard>>,
}

impl Drop for BorrowedGuard<'_> {
    fn drop(&mut self) {
        if let Some(mut guard) = self.guard.take() {
            // It was EX for a moment. What was lost cannot become weaker, and counts no more.
            drop(guard.reduce(Mode::Cr));
            *lock(self.back) = Some(guard);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn enter(lock: &DlmLock) -> Result<(OwnedGuard, Life), AcquireError> {
    loop {
        match lock.lock_owned(Mode::Ex).timeout(TELL).await {
            Ok(mut guard) => {
                let life = guard.fence();
                if guard.set_value(life.to_be_bytes()).is_ok() && guard.reduce(Mode::Cr).is_ok() {
                    return Ok((guard, life));
                }
            }
            Err(AcquireError::Timeout { .. }) => {}
            Err(error) => return Err(error),
        }
        let mut guard = lock.lock_owned(Mode::Pr).await?;
        if let Some(life) = life(&guard)?
            && guard.reduce(Mode::Cr).is_ok()
        {
            return Ok((guard, life));
        }
    }
}

/// The life that a lock tells of. It is that one also where the value is doubtful: a later one would have begun with EX, and
/// nobody was in.
fn life(guard: &OwnedGuard) -> Result<Option<Life>, AcquireError> {
    let value = guard.value()?;
    let bytes = value.and_then(|value| (*value.bytes).try_into().ok());
    Ok(bytes.map(Life::from_be_bytes))
}

/// Writes the life again where it was lost, until this node leaves or is lost.
async fn keep(
    lock: DlmLock,
    life: Life,
    guard: Arc<OwnedGuard>,
    departure: Arc<Mutex<LeaveSignal>>,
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
        // Who asked has given up by then. If this fails, it asks again.
        let writer = lock.lock_owned(Mode::Pw).timeout(TELL * 10).await;
        if let Ok(writer) = writer
            && self::life(&writer) == Ok(None)
        {
            drop(writer.set_value(life.to_be_bytes()));
        }
    }
}

fn poll_left(departure: &Mutex<LeaveSignal>, cx: &Context<'_>) -> Poll<()> {
    let mut departure = lock(departure);
    if departure.has_left {
        return Poll::Ready(());
    }
    let before = departure.keeper.replace(cx.waker().clone());
    drop(departure);
    drop(before);
    Poll::Pending
}
