//! Checks whether the server can be reached, especially while a request is waiting.
//!
//! A gateway can forget a connection without closing it. A waiter should not need half a lease to
//! notice that. If the server is silent, the supervisor therefore sends a renewal. If that is not
//! answered either, but a new connection is, the supervisor closes the old connection and resumes
//! the session. A server that is only slow keeps its connection.

use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::runtime::Host as _;
use rm_core::time::Time;
use rm_protocol::session::DebtorSession;
use tokio::time::sleep;

use super::{LOG_TARGET, Supervisor};
use crate::peer::Peer;

/// How long the server may take to acknowledge a request or to answer a renewal.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// Interval between two checks while acknowledged requests wait, in units of [`ANSWER_TIMEOUT`].
const QUIET_ROUNDS: u32 = 4;
/// How long the old connection may lag behind a new one.
const LAG_MAX: Duration = Duration::from_millis(250);

impl Supervisor {
    /// Checks the connection of `peer` whenever a request is pending. Never returns.
    pub(super) async fn check_while_waiting(&self, peer: &Peer) {
        loop {
            peer.requests.until_sent().await;
            let mut quiet_rounds = 0;
            loop {
                sleep(ANSWER_TIMEOUT).await;
                let has_sent = peer.requests.take();
                quiet_rounds = if has_sent { 0 } else { quiet_rounds + 1 };

                // Stop once no request waits, so that an idle client has no timer.
                let is_due = quiet_rounds == QUIET_ROUNDS;
                if is_due {
                    quiet_rounds = 0;
                    let has_waiters = |domain| Driver::of(&domain).has_waiters();
                    if !self.context.domain().is_some_and(has_waiters) {
                        break;
                    }
                }

                if self.silence(peer) >= ANSWER_TIMEOUT && (is_due || peer.has_unacknowledged()) {
                    self.probe_connection(peer).await;
                }
            }
        }
    }

    /// Warns if the member has been unreachable from the time `since` for longer than the eviction of
    /// a dead member takes. Returns `true` if it warned.
    pub(super) fn warn_if_cut_off(&self, since: Time) -> bool {
        let view = self.context.domain().and_then(|domain| domain.view());
        let elapsed = self.context.now().since(since);
        let is_due = view.is_some_and(|view| elapsed > view.lease().length() / 2);
        let member = self.member.as_ref().filter(|_| is_due);
        let Some(text) = member.and_then(|member| self.cluster.describe_unreachable(member.root))
        else {
            return false;
        };

        tracing::warn!(target: LOG_TARGET, "{text}");
        self.context.warnings.push(text);
        true
    }

    /// Returns how long the server has sent nothing, or zero if there is no connection to check.
    fn silence(&self, peer: &Peer) -> Duration {
        let silence = peer.as_debtor(|session| session.silent_for(self.context.now()));
        silence
            .filter(|&silence| silence < Duration::MAX)
            .unwrap_or_default()
    }

    /// Closes the connection if the server answers on a new connection, but not on this one.
    async fn probe_connection(&self, peer: &Peer) {
        let started = self.context.now();
        let is_silent = || self.silence(peer) >= self.context.now().since(started).max(LAG_MAX);

        peer.as_debtor(DebtorSession::renew_now);
        peer.flush();
        sleep(ANSWER_TIMEOUT).await;
        if !is_silent() || !self.cluster.answers_at(&peer.name).await {
            return;
        }

        // A server that was paused answers on both connections at about the same time.
        sleep(LAG_MAX).await;
        if is_silent() {
            let endpoint = &peer.name;
            tracing::info!(target: LOG_TARGET, endpoint, "the server answers only on a new connection: reconnecting");
            peer.hang_up();
        }
    }
}
