//! The ways in which a node ends a session, or stops it for a handover.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use rm_core::time::Time;
use rm_protocol::session::{CreditorSession, SavedSession, Session, SessionEffect, SessionEffects};

use super::{Handler, Peer, forward_effects};
use crate::sys::clock::read_lease_clock;
use crate::sys::executor::AbortOnDrop;
use crate::sys::task;

/// A reason why a session ends. Each is one bit, because several can apply: a dismissed debtor may
/// exit or open a newer session.
#[derive(Clone, Copy)]
pub(super) enum Ending {
    /// The debtor has opened a newer session.
    Superseded = 1,
    /// This node has asked the debtor to leave.
    Dismissed = 1 << 1,
    /// The debtor's process is proved to have exited.
    Exited = 1 << 2,
    /// The session's task has stopped for a handover.
    Parked = 1 << 3,
}

/// An input that terminates a creditor's session.
type Termination = fn(&mut CreditorSession, &mut SessionEffects);

impl Peer {
    /// Records a reason permanently, and wakes the session's task.
    fn note_ending(&self, reason: Ending) {
        // Release pairs with the acquire in `is_ending`.
        self.endings.fetch_or(reason as u8, Ordering::Release);
        self.changed.notify_one();
    }

    pub(super) fn is_ending(&self, reason: Ending) -> bool {
        self.endings.load(Ordering::Acquire) & reason as u8 != 0
    }

    /// Requests the end of this session because the same debtor process has opened a newer one. The
    /// session's own task ends the session. If another task did so, the termination could overtake
    /// messages that were received but not yet delivered.
    pub(crate) fn supersede(&self) {
        self.note_ending(Ending::Superseded);
    }

    /// Requests the end of this session with a debtor. The session's task sends a `Bye` packet,
    /// then waits for the debtor to respond or for the debtor's lease to expire.
    pub(crate) fn dismiss(&self) {
        self.note_ending(Ending::Dismissed);
    }

    pub(crate) fn is_dismissed(&self) -> bool {
        self.is_ending(Ending::Dismissed)
    }

    /// Requests the end of this session because the debtor's process is proved to have exited. The
    /// session's task first reads the data that has already arrived, which may include lock values.
    pub(crate) fn note_exit(&self) {
        self.note_ending(Ending::Exited);
    }

    /// Watches for the debtor's exit, if its current connection came with a means of proving it.
    pub(crate) fn watch_exit(self: &Arc<Self>) -> Option<AbortOnDrop<()>> {
        let watch = self.connection()?.stream.take_exit_watch()?;
        let peer = Arc::clone(self);
        Some(AbortOnDrop::new(task::spawn(async move {
            if watch.exited().await {
                peer.note_exit();
            }
        })))
    }

    /// Closes the connection if it may have passed proof of this process's exit, and returns `true`
    /// in that case. The creditor drops the proof when the session is resumed.
    pub(crate) fn drop_exit_proof(&self) -> bool {
        let Some(connection) = self.connection() else {
            return false;
        };
        let carries_proof = connection.stream.carries_exit_proof();
        if carries_proof {
            connection.close();
        }
        carries_proof
    }

    /// Ends the session with a `Bye` packet, and passes the effects to `f`. The packet is a final
    /// close if the node has given up all its leases.
    pub(crate) fn bye(&self, reason: &str, f: impl FnMut(SessionEffect)) {
        {
            let mut state = self.state();
            state.is_bye_early |= state.session.has_unacknowledged();
        }

        let bye = |session: &mut Session, now: Time, fx: &mut SessionEffects| match session {
            Session::Debtor(session) => self.node_state.borrower.bye(session, now, reason, fx),
            Session::Creditor(session) => session.bye(reason, fx),
        };
        self.on_local_input(|_, fx| fx.drain().for_each(f), bye);

        // Wake the session's task, which may be waiting for a connection that is no longer needed.
        self.changed.notify_one();
    }

    /// Ends the session with a debtor through `end`.
    pub(super) fn terminate(&self, handler: &mut dyn Handler, end: Termination) {
        self.on_local_input(forward_effects(handler), |session, _, fx| {
            if let Session::Creditor(session) = session {
                end(session, fx);
            }
        });
    }

    /// Stops the disconnected session permanently, so that it can be saved. Never returns.
    pub(super) async fn park(&self) {
        self.note_ending(Ending::Parked);
        std::future::pending().await
    }

    /// Returns `true` if the session has delivered its last input in this process.
    pub(crate) fn is_parked(&self) -> bool {
        self.is_ending(Ending::Parked)
    }

    /// Returns the state of a parked session, or `None` if the session must not continue.
    pub(crate) fn save(&self) -> Option<SavedSession> {
        if self.is_dismissed() || self.overrun.get().is_some() {
            return None;
        }

        match &self.state().session {
            Session::Creditor(session) => session.save(read_lease_clock()),
            Session::Debtor(session) => session.save(),
        }
    }
}
