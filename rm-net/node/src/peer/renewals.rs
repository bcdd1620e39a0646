//! Lease renewals for a session that has fallen behind.
//!
//! The session's task normally processes renewals in order with all other packets. The task can be
//! late for many reasons: a single expensive message, a backlog of cheap ones, a contended resource,
//! or other tasks on its thread. None of these must cost a lease. If a session misses a renewal,
//! the [lease thread](crate::sys::executor) therefore takes over. It sends a debtor's renewal, reads
//! ahead, and feeds the renewals and answers that it finds to the session. All other packets stay in
//! the [inbox](super::inbox), and the session's effects wait for the session's task.
//!
//! **Invariant.** This code locks no resource and calls no [`Handler`](super::Handler).
//! [`read_ahead`](crate::handoff::read_ahead) keeps the packets and their effects in order.

use std::sync::{Arc, Weak};
use std::time::Duration;

use rm_core::lease::LEASE_MIN;
use rm_core::time::Time;
use rm_protocol::session::Session;
use rm_protocol::session::packet::Packet;

use super::connection::Connection;
use super::inbox::Inbox;
use super::{Peer, SessionState};
use crate::sys::clock::read_lease_clock;
use crate::sys::executor::{AbortOnDrop, Executor};

/// Maximum factor by which a short granted lease shortens the interval between checks.
const SHORTENING_MAX: u32 = 16;

/// Number of checks per granted lease while a session is behind.
const CHECKS_PER_LEASE: u32 = 16;

/// Number of check intervals between two renewals of a session that is not behind.
const CHECKS_PER_RENEWAL: u32 = 4;

impl Peer {
    /// Makes the lease thread watch the session while it uses `connection`. Returns `None` if the
    /// session does not run on a background thread.
    pub(super) fn watch_renewals(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
    ) -> Option<AbortOnDrop<()>> {
        let executor = Executor::current_background()?;
        let watch = watch(Arc::downgrade(self), Arc::downgrade(connection));
        executor.spawn_urgent(watch).ok().map(AbortOnDrop::new)
    }

    /// Serves the session's renewals if it has missed one. Returns the time until the next check.
    pub(super) fn catch_up(&self, connection: &Connection) -> Duration {
        let now = read_lease_clock();
        let (full, granted, renewed_at) = {
            let state = self.state();
            let (full, renewed_at) = match &state.session {
                Session::Creditor(session) => (session.terms().length(), state.renewed_at),
                Session::Debtor(session) => (
                    session.welcome().map_or(LEASE_MIN, |welcome| welcome.lease),
                    state.renewed_at.filter(|_| !session.is_idle()),
                ),
            };
            (full, state.session.granted_lease(), renewed_at)
        };

        // A relay grants only the rest of its own lease, which could expire before a check that is
        // timed by the full duration.
        let lease = granted.map_or(full, |granted| granted.clamp(full / SHORTENING_MAX, full));
        let interval = lease / CHECKS_PER_LEASE;
        let late_at = (renewed_at.unwrap_or(now)).after(interval * (CHECKS_PER_RENEWAL + 1));
        if now >= late_at {
            self.serve_renewals(connection);
        }

        // Round up to a power of two, so that one wakeup serves sessions with different leases.
        let step = 1 << (interval.as_nanos() as u64).ilog2();
        let next = (late_at.max(now).as_nanos() + 1).next_multiple_of(step);
        Time::from_nanos(next).since(now)
    }

    /// Processes the renewals and answers that wait behind other packets, and sends the responses.
    fn serve_renewals(&self, connection: &Connection) {
        let mut inbox = connection.inbox();
        if !self.is_open() {
            return;
        }
        inbox.read_ahead(&connection.stream);

        // An answer must not extend the loans that its view has moved to another root. A renewal
        // has the same meaning in every view.
        let is_creditor = self.is_creditor();
        let is_ready = |packet: &Packet| {
            is_creditor || (self.lease().is_some() && !self.node_state.has_to_adopt(packet.epoch))
        };
        let take = |inbox: &mut Inbox| inbox.packets.renewal_if(is_ready);
        SessionState::serve_ahead(&self.state, inbox, take, |state, packet, fx| {
            if state.connection == connection.number && state.session.is_open() {
                state.on_packet(read_lease_clock(), packet.body, fx);
                self.end_lease_locked(state);
            }
        });

        // If the lease has ended, the session's task finds out when it applies the effects.
        self.as_debtor(|session| self.borrower.renew(session));
        self.as_debtor(|session| session.renew_if_due(read_lease_clock()));
        self.write_now();

        // The socket does not report the packets that were read ahead.
        connection.stream.socket().input.hand_over(&self.changed);
    }
}

/// Checks a session until its connection is gone.
async fn watch(peer: Weak<Peer>, connection: Weak<Connection>) {
    let check = || Some(peer.upgrade()?.catch_up(&*connection.upgrade()?));

    // The first checks come early, because the granted lease is unknown until the first answer.
    let mut pause_max = LEASE_MIN / CHECKS_PER_RENEWAL;
    while let Some(pause) = check() {
        tokio::time::sleep(pause.min(pause_max)).await;
        pause_max = pause_max.saturating_mul(2);
    }
}
