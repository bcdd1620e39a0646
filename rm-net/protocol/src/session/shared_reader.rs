//! The handover of a connection's read state between two tasks.
//!
//! The session's task owns the read state, and lends it while it waits. A second task may use the
//! state during that time, but cannot keep it between two reads. The owner can therefore take the
//! state back even if the second task never runs again.

use core::task::{Context, Poll, Waker};

use rm_core::sync::Mutex;

/// A connection's read state, which its owner lends to a second reader.
#[derive(Debug)]
pub struct SharedReader<T>(Mutex<ReaderSlot<T>>);

#[derive(Debug)]
struct ReaderSlot<T> {
    lent: Option<T>,
    /// Whether the second reader has left work for the owner.
    needs_owner: bool,
    owner: Option<Waker>,
}

impl<T> Default for SharedReader<T> {
    fn default() -> Self {
        Self(Mutex::new(ReaderSlot {
            lent: None,
            needs_owner: false,
            owner: None,
        }))
    }
}

impl<T> SharedReader<T> {
    /// Lends the read state to the second reader.
    pub fn lend(&self, state: T) {
        self.0.lock().lent = Some(state);
    }

    /// Takes the read state back, after any read in progress has finished.
    pub fn take_back(&self) -> Option<T> {
        self.0.lock().lent.take()
    }

    /// Calls `read` with the state if it is lent. `read` returns `true` if it has handled all input.
    /// In every other case, the owner is woken to handle the input.
    pub fn read(&self, read: impl FnOnce(&mut T) -> bool) {
        let mut state = self.0.lock();
        if !state.lent.as_mut().is_some_and(read) {
            state.needs_owner = true;
            let owner = state.owner.take();
            drop(state);
            owner.into_iter().for_each(Waker::wake);
        }
    }

    /// Returns `Ready` if the owner must take the state back and read.
    pub fn poll_needed(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.0.lock();
        if core::mem::take(&mut state.needs_owner) {
            return Poll::Ready(());
        }
        state.owner = Some(cx.waker().clone());
        Poll::Pending
    }
}
