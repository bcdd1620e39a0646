//! The ways in which a node ends a session, or stops it for a handover.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use rm_core::session::{SavedSession, Session, SessionEffect, SessionEffects};
use rm_core::time::Time;

use super::{Handler, Peer, forward_effects};
use crate::sys::clock::read_lease_clock;
use crate::sys::executor::AbortOnDrop;
use crate::sys::task;

impl Peer {
    /// Requests the end of this session because the same debtor process has opened a newer one. The
    /// session's own task ends the session. If another task did so, the termination could overtake
    /// messages that were received but not yet delivered.
    pub(crate) fn supersede(&self) {
        // Release pairs with the acquire in `is_superseded`.
        self.is_superseded.store(true, Ordering::Release);
        self.changed.notify_one();
    }

    pub(super) fn is_superseded(&self) -> bool {
        self.is_superseded.load(Ordering::Acquire)
    }

    /// Requests the end of this session with a debtor. The session's task sends a `Bye` packet,
    /// then waits for the debtor to respond or for the debtor's lease to expire.
    pub(crate) fn dismiss(&self) {
        // Release pairs with the acquire in `is_dismissed`.
        self.is_dismissed.store(true, Ordering::Release);
        self.changed.notify_one();
    }

    pub(crate) fn is_dismissed(&self) -> bool {
        self.is_dismissed.load(Ordering::Acquire)
    }

    /// Requests the end of this session because the debtor's process is proved to have exited. The
    /// session's task first reads the data that has already arrived, which may include lock values.
    pub(crate) fn note_exit(&self) {
        // Relaxed: the flag guards no data, and the notification makes it visible.
        self.has_exited.store(true, Ordering::Relaxed);
        self.changed.notify_one();
    }

    pub(super) fn has_exited(&self) -> bool {
        self.has_exited.load(Ordering::Relaxed)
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

    pub(super) fn on_superseded(&self, handler: &mut dyn Handler) {
        self.on_local_input(forward_effects(handler), |session, _, fx| {
            if let Session::Creditor(session) = session {
                session.on_superseded(fx);
            }
        });
    }

    pub(super) fn on_exited(&self, handler: &mut dyn Handler) {
        self.on_local_input(forward_effects(handler), |session, _, fx| {
            if let Session::Creditor(session) = session {
                session.on_exited(fx);
            }
        });
    }

    /// Stops the disconnected session permanently, so that it can be saved. Never returns.
    pub(super) async fn park(&self) {
        // Release pairs with the acquire in `is_parked`.
        self.is_parked.store(true, Ordering::Release);
        std::future::pending().await
    }

    /// Returns `true` if the session has delivered its last input in this process.
    pub(crate) fn is_parked(&self) -> bool {
        self.is_parked.load(Ordering::Acquire)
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
