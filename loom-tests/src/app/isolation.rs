//! Keeps parallel models apart if they share a lock or an atomic of [`steps`](super::steps).
//!
//! Nothing reveals in advance that an object is a static, so every search starts as an optimistic
//! [`Attempt`]. Each object records the attempt that used it last. An attempt that finds the ID of
//! another running attempt there *disturbs* both. Their verdicts are discarded, and their searches
//! start again, one at a time.
//!
//! **Invariant.** An operation updates the record before it takes effect, so a verdict counts only
//! if no other model has used one of its objects meanwhile.
//!
//! **Termination.** Only one repeated attempt runs at a time, and only after all disturbed attempts
//! have ended. Each disturbance therefore ends at least one first attempt.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

/// The running attempts, by their IDs.
static RUNNING: Mutex<BTreeMap<u64, Arc<Attempt>>> = Mutex::new(BTreeMap::new());

/// The signal that an attempt has ended.
static ENDED: Condvar = Condvar::new();

/// One run of a model's search.
#[derive(Debug)]
pub(super) struct Attempt {
    id: u64,
    kind: AttemptKind,
    // SeqCst: an attempt that sees the effect of a foreign operation must also see this flag.
    is_disturbed: AtomicBool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AttemptKind {
    First,
    Repeated,
}

/// The ID of the attempt that used an object last, or zero.
#[derive(Debug, Default)]
pub(super) struct LastUser(AtomicU64);

/// An entry of [`RUNNING`], which is removed when this value is dropped.
struct Registration(Arc<Attempt>);

/// Calls `search` until no other model disturbs it, and returns that verdict.
pub(super) fn run<R>(search: impl Fn(&Arc<Attempt>) -> R) -> R {
    let mut kind = AttemptKind::First;
    loop {
        let registration = Registration::new(kind);
        let verdict = search(&registration.0);
        if !registration.0.is_disturbed() {
            return verdict;
        }
        kind = AttemptKind::Repeated;
    }
}

impl Attempt {
    /// Returns `true` if another running model has used one of the same objects.
    pub(super) fn is_disturbed(&self) -> bool {
        self.is_disturbed.load(Ordering::SeqCst)
    }

    /// Records that this attempt is about to use the object of `last_user`.
    pub(super) fn on_use(&self, last_user: &LastUser) {
        // SeqCst: the record must precede the operation, whatever ordering that has.
        let previous = last_user.0.swap(self.id, Ordering::SeqCst);

        // Most objects belong to one execution, and they need no global mutex.
        if previous != 0
            && previous != self.id
            && let Some(other) = running().get(&previous)
        {
            other.is_disturbed.store(true, Ordering::SeqCst);
            self.is_disturbed.store(true, Ordering::SeqCst);
        }
    }
}

impl LastUser {
    pub(super) const fn new() -> Self {
        Self(AtomicU64::new(0))
    }
}

impl Registration {
    /// Starts an attempt. A repeated attempt first waits for its turn.
    fn new(kind: AttemptKind) -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(1);

        // Relaxed: the IDs only have to differ.
        let attempt = Arc::new(Attempt {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            kind,
            is_disturbed: AtomicBool::new(false),
        });

        // These attempts are known to share objects with other models.
        let shares =
            |other: &Arc<Attempt>| other.kind == AttemptKind::Repeated || other.is_disturbed();
        let mut running = running();
        while kind == AttemptKind::Repeated && running.values().any(shares) {
            running = ENDED.wait(running).unwrap_or_else(PoisonError::into_inner);
        }

        running.insert(attempt.id, Arc::clone(&attempt));
        Self(attempt)
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        running().remove(&self.0.id);
        ENDED.notify_all();
    }
}

fn running() -> MutexGuard<'static, BTreeMap<u64, Arc<Attempt>>> {
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}
