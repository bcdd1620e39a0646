//! The delay of the failures that a process's exit causes on the process's other threads.
//!
//! An exit shuts each client down while other threads still run. If such a thread saw its request
//! fail, its error handling could turn a normal exit into an abort. During the delay, the domain
//! therefore wakes no task, and only the exiting thread sees those failures.
//!
//! **Ordering.** The delay starts before the shutdown locks any resource. A thread that has read a
//! result of the shutdown under a resource's mutex therefore also sees the delay.
//!
//! **Locking.** The mutex is a leaf lock. No waker is woken or dropped under it.

use core::task::{Poll, Waker};
use std::sync::OnceLock;

use crate::runtime::unwind::shielded;
use crate::sync::{Mutex, thread_number};

/// The delay of one domain. It has no state until the process exits.
#[derive(Debug, Default)]
pub(in crate::runtime) struct ExitDelay(OnceLock<Mutex<DelayState>>);

#[derive(Debug)]
enum DelayState {
    Delaying {
        /// The [`thread_number`] of the thread that runs the exit handlers.
        exiting_thread: usize,
        /// The tasks to wake when the delay ends.
        wakers: Vec<Waker>,
    },
    Ended,
}

impl ExitDelay {
    /// Starts the delay, unless it has already started or ended.
    pub(crate) fn start(&self, exiting_thread: usize) {
        self.0.get_or_init(|| {
            Mutex::new(DelayState::Delaying {
                exiting_thread,
                wakers: Vec::new(),
            })
        });
    }

    /// Ends the delay permanently, and wakes the delayed tasks.
    pub(crate) fn end(&self) {
        let state = self.0.get_or_init(|| Mutex::new(DelayState::Ended));
        let former = core::mem::replace(&mut *state.lock(), DelayState::Ended);

        if let DelayState::Delaying { wakers, .. } = former {
            wakers.into_iter().for_each(|waker| self.wake(waker));
        }
    }

    /// Wakes a task now, or when the delay ends.
    #[inline]
    pub(crate) fn wake(&self, waker: Waker) {
        if let Some(state) = self.0.get()
            && let DelayState::Delaying { wakers, .. } = &mut *state.lock()
        {
            return wakers.push(waker);
        }
        shielded(|| waker.wake());
    }

    /// Returns `Ready` if the calling thread may report a result of the shutdown. Otherwise `waker`
    /// is woken when the delay ends.
    pub(crate) fn poll(&self, waker: &Waker) -> Poll<()> {
        let Some(state) = self.0.get() else {
            return Poll::Ready(());
        };

        match &mut *state.lock() {
            DelayState::Delaying {
                exiting_thread,
                wakers,
            } if *exiting_thread != thread_number() => {
                if !wakers.last().is_some_and(|last| last.will_wake(waker)) {
                    wakers.push(waker.clone());
                }
                Poll::Pending
            }
            DelayState::Delaying { .. } | DelayState::Ended => Poll::Ready(()),
        }
    }
}
