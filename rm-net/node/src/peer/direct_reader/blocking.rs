//! Direct reading by a thread that blocks until its request is answered.
//!
//! Such a thread does not watch the socket between its requests, so only the watchdog would see a
//! recall. Clients that cache credit therefore do not read this way.

use std::cell::Cell;
use std::fmt;
use std::sync::Arc;

use crate::handoff::readers::unlock_and_wake;
use crate::peer::Peer;
use crate::peer::connection::Connection;
use crate::sys::clock::read_lease_clock;
use crate::sys::{AsFd, BorrowedFd};

thread_local! {
    /// Whether this thread has offered to read the answer to its next request.
    static IS_OFFERING: Cell<bool> = const { Cell::new(false) };
    static ACCEPTED: Cell<Option<AnswerReader>> = const { Cell::new(None) };
}

/// The duty to read the answer to a request. Call [`read`](Self::read) whenever the descriptor is
/// readable. Keep waiting for the request's waker too, because the background thread can take over.
pub struct AnswerReader {
    peer: Arc<Peer>,
    connection: Arc<Connection>,
}

impl AnswerReader {
    /// Calls `send`, and offers to read the answer to the request that it sends. The client accepts
    /// the offer if its requests are frequent and do not overlap.
    pub fn offer<R>(send: impl FnOnce() -> R) -> (R, Option<Self>) {
        IS_OFFERING.set(ACCEPTED.try_with(|_| ()).is_ok());
        let result = send();
        IS_OFFERING.set(false);
        (result, ACCEPTED.try_with(Cell::take).ok().flatten())
    }

    /// Delivers the messages that have arrived. Returns `None` if the background thread has taken
    /// over.
    #[must_use]
    pub fn read(self) -> Option<Self> {
        let (peer, direct) = (&self.peer, self.peer.direct.as_ref()?);
        let mut is_handled = false;
        direct.state.read(|reading| {
            is_handled = Arc::ptr_eq(&reading.connection, &self.connection)
                && peer.read_directly(direct, reading, || peer.write_now())
                && direct.is_exclusive();
            is_handled
        });

        if !is_handled {
            let mut control = direct.control();
            let wake = control.mode.on_unhandled_input();
            unlock_and_wake(control, wake, &direct.state);
        }
        is_handled.then_some(self)
    }
}

impl AsFd for AnswerReader {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.connection.as_fd()
    }
}

impl Drop for AnswerReader {
    fn drop(&mut self) {
        if let Some(direct) = &self.peer.direct {
            direct.control().mode.on_blocked_read_end();
        }
    }
}

impl fmt::Debug for AnswerReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AnswerReader").field(&self.peer).finish()
    }
}

impl Peer {
    /// Prepares to read the answer to a request that this thread is about to send. Returns `false`
    /// if the thread has not offered to read it, or if another reader exists.
    pub(in crate::peer) fn expect_blocking_answer(self: &Arc<Self>) -> bool {
        let Some(direct) = &self.direct else {
            return false;
        };
        if !IS_OFFERING.take() {
            return false;
        }
        let Some(connection) = self.connection() else {
            return false;
        };

        let mut control = direct.control();
        let Some(wake) = control.mode.on_blocking_request(read_lease_clock()) else {
            return false;
        };
        let is_accepted = control.mode.is_blocked_thread();
        unlock_and_wake(control, wake, &self.changed);

        if is_accepted {
            let peer = Arc::clone(self);
            ACCEPTED.set(Some(AnswerReader { peer, connection }));
        }
        true
    }
}
