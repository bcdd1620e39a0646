//! The debtor's lease renewals, including those of an idle session.
//!
//! A debtor without credit or requests asks for an *idle lease*, which needs fewer renewals. An
//! idle lease covers no credit. The debtor sends an ordinary renewal ahead of its next message, and
//! the answer replaces the idle lease before any grant arrives. The first request after an idle
//! period therefore needs no extra round trip.

use core::time::Duration;

use rm_core::item::{Item, OrphanRenewal};
use rm_core::lease::Renewed;
use rm_core::message::Message;
use rm_core::time::Time;

use super::{DebtorSession, DebtorState, Live};
use crate::session::effect::{SessionEffect, SessionEffects};
use crate::session::link::unexpected;
use crate::session::packet::Body;

/// Number of renewals without a credit message after which a session may become idle.
const QUIET_RENEWALS: u32 = 8;

/// The state of a debtor's request for an idle lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct IdleRequest {
    /// The number of renewals answered since the last credit message.
    quiet_renewals: u32,
    /// Whether renewals ask for an idle lease.
    is_active: bool,
    /// Whether any renewal may have asked for an idle lease.
    was_active: bool,
    /// The duration of the last lease that was not an idle lease.
    ordinary_lease: Option<Duration>,
}

impl DebtorSession {
    /// Returns `true` if the driver should check whether it can [go idle](Self::go_idle). Call this
    /// after each renewal. The interval between checks doubles while no message is exchanged.
    #[must_use]
    pub const fn is_quiet(&self) -> bool {
        let DebtorState::Live(Live { idle, .. }) = &self.state else {
            return false;
        };
        let count = idle.quiet_renewals;
        !idle.is_active && count >= QUIET_RENEWALS && count.is_power_of_two()
    }

    /// Asks for an idle lease from the next renewal on. Does nothing if a message was queued after
    /// [`is_quiet`](Self::is_quiet) returned `true`. Between the two calls, the driver must verify
    /// that it has no credit and no requests at this creditor.
    pub fn go_idle(&mut self) {
        if self.is_quiet()
            && self.link.is_drained()
            && let DebtorState::Live(live) = &mut self.state
        {
            live.idle.is_active = true;
            live.idle.was_active = true;
        }
    }

    /// Returns `true` if the session has an idle lease.
    #[must_use]
    pub const fn is_idle(&self) -> bool {
        matches!(&self.state, DebtorState::Live(live) if live.lease.is_idle())
    }

    /// Limits the creditor's answer to a renewal of orphaned loans to the ordinary lease. The creditor
    /// may have confirmed those loans already, and reclaims them with the session.
    ///
    /// Returns `None` under an idle lease, whose deadline moves back with the next renewal.
    #[must_use]
    pub fn limit_to_lease(&self, answer: OrphanRenewal) -> Option<OrphanRenewal> {
        if self.is_idle() {
            return None;
        }
        let deadline = answer.deadline.min(self.deadline()?);
        Some(OrphanRenewal { deadline, ..answer })
    }

    /// Returns the duration of the last ordinary lease that was granted, if there was one.
    pub(in crate::session) fn granted(&self) -> Option<Duration> {
        self.live()?.idle.ordinary_lease
    }

    /// Sends the next renewal without waiting for the renewal interval.
    pub const fn renew_now(&mut self) {
        if let DebtorState::Live(live) = &mut self.state {
            live.renew_due = true;
        }
    }

    /// Sends the next renewal after a sixteenth of the lease. Call this after each extension, to
    /// keep 0.9 of the lease available for the callers of a proxy.
    pub fn renew_early(&mut self) {
        if let DebtorState::Live(live) = &mut self.state {
            live.lease.renew_early();
        }
    }

    /// Schedules a renewal if one is due, without running the session's other timers.
    pub fn renew_if_due(&mut self, now: Time) {
        self.mark_renewal(now);
    }

    pub(super) fn on_renew_ack(
        &mut self,
        now: Time,
        sent: u64,
        length: Duration,
        fx: &mut SessionEffects,
    ) {
        let DebtorState::Live(live) = &mut self.state else {
            return self.end(unexpected("RenewAck"), fx);
        };
        if live.on_answer(now, Time::from_nanos(sent), length) == Renewed::Unchanged {
            // The answer may have ended an idle lease without replacing it.
            self.expire(now, fx);
            return;
        }
        live.heard = live.heard.max(sent);
        self.withdrawal = None;
        if let Some(deadline) = live.lease.deadline() {
            fx.push(SessionEffect::Extended { deadline });
        }
        if live.in_jeopardy && live.lease.jeopardy_at().is_some_and(|at| now < at) {
            live.in_jeopardy = false;
            fx.push(SessionEffect::JeopardyCleared);
        }
    }
}

impl Live {
    /// Schedules a renewal ahead of `item` if the item needs one.
    pub(super) fn before_sending(&mut self, item: &Item) {
        self.on_activity();
        // A confirmed loan takes this session's deadline. A fresh renewal ensures that the
        // confirmation does not shorten the validity that the loan's holders have seen.
        if let Message::Claim(claim) = &item.message {
            self.renew_due |= self.claim_epoch.replace(claim.epoch) != Some(claim.epoch);
        }
    }

    /// Withdraws any request for an idle lease.
    pub(super) fn on_activity(&mut self) {
        self.idle.quiet_renewals = 0;
        self.renew_due |= core::mem::take(&mut self.idle.is_active);
    }

    pub(super) fn next_renewal(&mut self, now: Time) -> Body {
        self.renew_due = false;
        self.lease.on_renew_sent(now);
        let (sent, heard) = (now.as_nanos(), self.heard);
        if self.idle.is_active {
            Body::RenewIdle { sent, heard }
        } else {
            Body::Renew { sent, heard }
        }
    }

    fn on_answer(&mut self, now: Time, sent: Time, length: Duration) -> Renewed {
        self.idle.quiet_renewals = self.idle.quiet_renewals.wrapping_add(1);
        let is_idle_lease = self.idle.was_active && length > self.terms.length();
        match (is_idle_lease, self.idle.is_active) {
            (false, _) => {
                self.idle.ordinary_lease = Some(length);
                self.lease.on_renew_ack(now, sent, length)
            }
            (true, true) => self.lease.on_idle_ack(now, sent, length),
            // The request was withdrawn, and credit may have arrived since.
            (true, false) => Renewed::Unchanged,
        }
    }

    /// Returns how long the creditor may send nothing before it counts as unresponsive.
    pub(super) fn silence(&self) -> Duration {
        if self.lease.expects_nothing() {
            self.terms.idle_length()
        } else {
            self.terms.silence()
        }
    }
}
