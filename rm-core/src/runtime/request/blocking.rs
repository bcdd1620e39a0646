//! The blocking API, which parks a thread until its future is ready.
//!
//! Each thread has one parker. Wakeups are recorded in the parker's own flag, because other code
//! that parks the thread could consume the token of [`thread::park`].

use core::future::Future;
use core::pin::pin;
use core::task::{Context, Poll, Waker};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Wake;
use std::thread::{self, Thread};

/// The waker of a thread that is blocked in [`block_on`].
struct Parker {
    thread: Thread,
    is_woken: AtomicBool,
}

impl Parker {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            thread: thread::current(),
            is_woken: AtomicBool::new(false),
        })
    }

    fn of_this_thread() -> Arc<Self> {
        // The thread-local is unavailable during thread teardown, but a new parker works too.
        PARKER.try_with(Arc::clone).unwrap_or_else(|_| Self::new())
    }
}

impl Wake for Parker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // Release: the swap in `block_on` acquires the waking thread's earlier writes. Use a swap,
        // because a plain store would break the release sequence of an earlier waker.
        self.is_woken.swap(true, Ordering::Release);
        self.thread.unpark();
    }
}

thread_local! {
    /// One parker for all of the thread's `block_on` calls, so that a lock type can recognize them
    /// as the same caller.
    static PARKER: Arc<Parker> = Parker::new();
}

/// Blocks the current thread until `future` is ready. No async runtime is needed, because the
/// future's waker unparks the thread.
///
/// The `blocking` methods of lock requests are built on this function. Do not call it from an async
/// task. It would stall every other task on the thread, possibly including the one that must
/// release the lock.
///
/// # Examples
///
/// ```
/// # mod rm_net { pub use rm_core as framework; }
/// assert_eq!(rm_net::framework::runtime::block_on(async { 42 }), 42);
/// ```
pub fn block_on<F: Future>(future: F) -> F::Output {
    let parker = Parker::of_this_thread();
    let waker = Waker::from(Arc::clone(&parker));
    let mut cx = Context::from_waker(&waker);
    let mut future = pin!(future);

    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut cx) {
            // An enclosing `block_on` may have been woken in the meantime, so make it poll again.
            waker.wake_by_ref();
            return output;
        }

        // Acquire pairs with the swap in `wake_by_ref`, so the next poll sees the waking thread's
        // writes.
        while !parker.is_woken.swap(false, Ordering::Acquire) {
            thread::park();
        }
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "another thread wakes this one")]
mod tests {
    use core::future::poll_fn;

    use super::*;

    #[test]
    fn wake_from_another_thread_ends_the_wait() {
        let (tx, rx) = std::sync::mpsc::channel::<Waker>();
        let other = thread::spawn(move || rx.recv().expect("a waker").wake());
        let mut is_asked = false;
        block_on(poll_fn(|cx| {
            if core::mem::replace(&mut is_asked, true) {
                return Poll::Ready(());
            }
            tx.send(cx.waker().clone())
                .expect("the other thread is waiting for the waker");
            Poll::Pending
        }));
        other.join().expect("woke");
    }

    #[test]
    fn wake_is_not_lost_in_nested_block_on() {
        let mut polls = 0;
        block_on(poll_fn(|cx| {
            polls += 1;
            if polls > 1 {
                return Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            let mut is_first = true;
            block_on(poll_fn(|cx| {
                if core::mem::take(&mut is_first) {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                Poll::Ready(())
            }));
            Poll::Pending
        }));
        assert_eq!(polls, 2);
    }

    #[test]
    fn wake_is_not_lost_when_park_token_is_consumed_elsewhere() {
        let mut is_asked = false;
        block_on(poll_fn(|cx| {
            if core::mem::replace(&mut is_asked, true) {
                return Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            thread::park();
            Poll::Pending
        }));
    }
}
