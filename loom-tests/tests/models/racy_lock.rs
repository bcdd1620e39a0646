//! A lock with a deliberate check-then-act race, which appears only when `try_acquire` runs
//! concurrently with `acquire`.

use core::future::{Future, poll_fn};
use core::task::{Poll, Waker};
use std::sync::Arc;

use rm_core::sync::{AtomicBool, Mutex, Ordering};
use rm_loom::lock::ModelLock;
use rm_loom::suite;

#[derive(Clone, Copy, Debug, PartialEq)]
struct Alone;

#[derive(Clone, Debug)]
struct RacyLock(Arc<(AtomicBool, Mutex<Vec<Waker>>)>);

impl RacyLock {
    fn take(&self) -> Option<Guard> {
        if self.0.0.load(Ordering::Acquire) {
            return None;
        }
        self.0.0.store(true, Ordering::Release);
        Some(Guard(self.clone()))
    }
}

#[derive(Debug)]
struct Guard(RacyLock);

impl Drop for Guard {
    fn drop(&mut self) {
        let (is_taken, waiting) = &*self.0.0;
        is_taken.store(false, Ordering::Release);
        let woken = core::mem::take(&mut *waiting.lock());
        woken.into_iter().for_each(Waker::wake);
    }
}

impl ModelLock for RacyLock {
    type Mode = Alone;
    type Guard = Guard;
    const MODES: &'static [Alone] = &[Alone];

    fn new() -> Self {
        Self(Arc::new((AtomicBool::new(false), Mutex::new(Vec::new()))))
    }

    fn acquire(&self, _: Alone) -> impl Future<Output = Guard> + Send + 'static {
        let lock = self.clone();
        poll_fn(move |cx| {
            let mut waiting = lock.0.1.lock();
            if let Some(guard) = lock.take() {
                return Poll::Ready(guard);
            }
            waiting.push(cx.waker().clone());
            Poll::Pending
        })
    }

    fn try_acquire(&self, _: Alone) -> impl Future<Output = Option<Guard>> + Send + 'static {
        let lock = self.clone();
        async move { lock.take() }
    }

    fn conflict(_: Alone, _: Alone) -> bool {
        true
    }

    fn assert_idle(&self) {
        assert!(!self.0.0.load(Ordering::Acquire));
    }
}

#[test]
fn requests_alone_do_not_expose_race() {
    suite::exclusion_of_two::<RacyLock>("racy_lock::requests_alone_do_not_expose_race");
}

// The expected message differs by engine. Loom first detects the unsynchronized accesses, whereas
// shuttle detects the overlapping critical sections.
#[test]
#[cfg_attr(rm_loom, should_panic(expected = "Causality violation"))]
#[cfg_attr(
    rm_shuttle,
    should_panic(expected = "together in the critical section")
)]
fn a_try_beside_a_request_shows_it() {
    suite::try_races_request::<RacyLock>("racy_lock::a_try_beside_a_request_shows_it");
}
