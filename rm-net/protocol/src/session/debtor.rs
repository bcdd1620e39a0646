//! The debtor's side of one session. It starts with the `Hello` packet and ends with the lease.
//!
//! ```text
//! Connecting --Welcome--> Live --deadline, Gone, bye--> Terminated
//!      \------refused, broken, no answer in time---------^
//! ```
//!
//! A live session can safely lose its connection ([`SessionEffect::Disconnected`]). Borrowed credit
//! stays usable until the lease deadline, and outgoing messages are queued. On the next connection
//! ([`reconnect`](DebtorSession::reconnect)), the debtor sends another `Hello` with the sequence
//! number that it expects next. The creditor's `Welcome` contains the number that the creditor
//! expects. Both sides retransmit from those numbers, and the debtor first renews its lease.
//!
//! The session cannot be resumed ([`SessionEffect::Ended`]) if the creditor stops, refuses the
//! session or violates the protocol. The session then just waits for its lease to expire. A caller
//! that holds nothing can terminate it immediately with [`bye`](DebtorSession::bye).
//!
//! # Invariants
//!
//! * Every input checks the clock first. After the deadline the session is terminated, and the
//!   input has no other effect. This covers a process that wakes up after a long pause.
//! * Termination is permanent, and so is the end of communication.
//! * A session resumes only with the same incarnation of the creditor and the same lease terms.
//! * A renewal is sent as soon as the session is established, before any credit message. A debtor
//!   therefore has an answer to a renewal before it receives credit.
//! * Each renewal identifies the last answer received. The creditor can thus detect a link that
//!   works in only one direction, and avoids repeatedly lending to a debtor that cannot receive.

use core::time::Duration;

use rm_core::id::Boot;
use rm_core::item::{Capital, Item};
use rm_core::lease::{DebtorLease, LeaseTerms};
use rm_core::time::Time;

use self::renewal::IdleRequest;
use self::resume::Resuming;
use super::effect::{
    EndReason, Misbehaviour, Refusal, SessionEffect, SessionEffects, TerminationReason,
};
use super::link::{
    Data, SessionLink, driver_packet, earliest, has_grant, link_accessors, unexpected,
};
use super::packet::{Body, Hello, Welcome};
use super::priority::Queued;
use super::sequence::{Outgoing, Window, WindowFull};
use super::ticket::Ticket;

/// The settings with which a debtor opens a session.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "a plain configuration struct")]
pub struct DebtorConfig {
    /// The debtor's configured name, 1 to 255 bytes.
    pub name: Vec<u8>,
    /// The debtor's incarnation.
    pub boot: Boot,
    /// The secret with which the debtor proves its process identity. If the creditor checks it,
    /// [`Ticket::boot`] must equal `boot`.
    pub ticket: Ticket,
    /// The sequence number of this session among those that this process has opened with this
    /// creditor. Numbers start at 1 and increase by one.
    pub session: u64,
    /// The creditor's expected registration number, or 0 to accept any.
    pub reg: u64,
    /// The total credit per resource that the debtor defines for each of its resource types
    /// ([`Driver::capitals`](rm_core::driver::Driver::capitals)).
    pub capitals: Vec<Capital>,
    /// The limit on messages that the creditor has not yet acknowledged.
    pub window: Window,
    /// How long to wait for the `Welcome`, and then for the first answer to a lease renewal. When a
    /// session is resumed, the wait for the `Welcome` is at most a quarter of the lease.
    pub patience: Duration,
}

/// The debtor's side of one session. See the [module documentation](super) for how to drive it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DebtorSession {
    state: DebtorState,
    pub(super) link: SessionLink,
    /// Whether this node lends the borrowed credit to debtors of its own.
    is_relay: bool,
    /// The time at which the last packet arrived.
    received_at: Time,
    /// The hello that [withdraws](Self::take_withdrawal) early data. Cleared by the first lease.
    withdrawal: Option<Box<Hello>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "nearly all sessions are live, and every packet reads the state"
)]
enum DebtorState {
    Connecting {
        /// The `Hello` packet that opens the session.
        hello: Hello,
        /// Whether the `Hello` has been sent.
        said: bool,
        /// The deadline for the creditor's `Welcome` packet.
        until: Time,
        /// The timeout for the first answer to a lease renewal, measured from the arrival of the
        /// `Welcome`.
        timeout: Duration,
    },
    Live(Live),
    Terminated(TerminationReason),
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Live {
    /// The `Hello` packet for later connections. Only `next_expected` changes between connections.
    hello: Hello,
    /// The packet that accepted the session.
    welcome: Welcome,
    /// The state of a new connection on which the `Welcome` has not arrived yet.
    resuming: Option<Resuming>,
    timeout: Duration,
    terms: LeaseTerms,
    lease: DebtorLease,
    /// Identifies the newest answered lease renewal by its send time.
    heard: u64,
    /// Whether to send a renewal as soon as the connection is writable.
    renew_due: bool,
    /// Whether the session has reported that the lease is about to expire.
    in_jeopardy: bool,
    /// The pending announcement that all claims are complete. Set once all claims for a view have
    /// been queued.
    claims: Option<Claims>,
    /// The epoch of the newest claim that was queued.
    claim_epoch: Option<u32>,
    idle: IdleRequest,
}

/// A notification that the debtor has claimed all its loans from this creditor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Claims {
    /// The epoch of the view in which the claims were made.
    epoch: u32,
    /// The sequence number of the last message that must be sent before announcing that all claims
    /// are complete.
    last: u64,
    /// Whether the end of the claims has been announced over the current connection.
    is_said: bool,
}

impl Live {
    /// Returns the `ClaimsSaid` packet once all claims have been sent.
    fn next_claims(&mut self, outgoing: &Outgoing) -> Option<Body> {
        let claims = self.claims.as_mut().filter(|claims| !claims.is_said)?;
        let have_left = outgoing.has_sent(claims.last);
        claims.is_said = have_left;
        have_left.then_some(Body::ClaimsSaid {
            epoch: claims.epoch,
        })
    }
}

impl DebtorSession {
    /// Handles a received packet.
    ///
    /// The driver handles [`Body::Inspect`], [`Body::Command`] and their answers. The session
    /// treats these packets only as evidence that the creditor is alive.
    pub fn on_packet(&mut self, now: Time, body: Body, fx: &mut SessionEffects) {
        // Check the deadline first, so that no message is delivered under an expired lease.
        if self.expire(now, fx) || !self.link.is_open() {
            return;
        }

        self.received_at = now;
        if self.resuming().is_some() {
            return self.on_answer(now, body, fx);
        }

        self.link.on_received(now, fx);
        match body {
            Body::Bye { reason, .. } => self.end(EndReason::Bye { reason }, fx),
            Body::Data { ack, first, items } => self.on_data(now, Data { ack, first, items }, fx),
            Body::Gone { reason } => self.terminate(TerminationReason::Gone { reason }, None, fx),
            Body::Hello(_) => self.end(unexpected("Hello"), fx),
            Body::ClaimsSaid { .. } => self.end(unexpected("ClaimsSaid"), fx),
            driver_packet!() | Body::ReportAck { .. } => {}
            Body::Refuse { code, text } => {
                self.end(EndReason::Refused(Refusal { code, text }), fx);
            }
            Body::Renew { .. } | Body::RenewIdle { .. } => self.end(unexpected("Renew"), fx),
            Body::RenewAck { sent, length } => self.on_renew_ack(now, sent, length, fx),
            Body::Welcome(welcome) => self.on_welcome(now, welcome, fx),
        }

        self.mark_renewal(now);
    }

    /// Queues a credit message to the creditor. Messages are not sent before the welcome arrives.
    ///
    /// While the session is disconnected, the message is held for the next connection. Once the
    /// session has ended, the message is dropped, and any outstanding loans end when the lease
    /// expires.
    ///
    /// # Errors
    ///
    /// Returns [`WindowFull`] if the queue exceeds its limit even after superseded messages have
    /// been dropped. The message is lost and the session is unusable, so the caller must
    /// [`abandon`](Self::abandon) it.
    ///
    /// # Panics
    ///
    /// Panics if the message is one that only a creditor may send.
    pub fn push(&mut self, item: Item) -> Result<(), WindowFull> {
        if let DebtorState::Live(live) = &mut self.state {
            live.before_sending(&item);
        }
        self.link.push(item)
    }

    /// Queues a packet that the driver handles on both sides.
    pub fn push_out_of_band(&mut self, body: Body) -> Queued {
        // An idle lease cannot cover the orphaned loans, so an ordinary renewal must come first.
        if let (Body::RenewOrphans(_), DebtorState::Live(live)) = (&body, &mut self.state) {
            live.on_activity();
        }
        self.link.out_of_band.push(body)
    }

    /// Announces that the debtor has claimed all its loans from this creditor in the view `epoch`.
    /// The announcement is sent after the messages pushed so far, and is repeated on each new
    /// connection.
    pub fn say_claims(&mut self, epoch: u32) {
        if let DebtorState::Live(live) = &mut self.state {
            live.claims = Some(Claims {
                epoch,
                last: self.link.outgoing().last_kept(),
                is_said: false,
            });
        }
    }

    /// Runs the session's timers. Call this at [`next_tick`](Self::next_tick). Extra calls are
    /// harmless.
    pub fn on_tick(&mut self, now: Time, fx: &mut SessionEffects) {
        if self.expire(now, fx) {
            return;
        }

        if let DebtorState::Live(live) = &mut self.state {
            if let Some(deadline) = live.lease.deadline()
                && !live.in_jeopardy
                && live.lease.jeopardy_at().is_some_and(|at| now >= at)
            {
                live.in_jeopardy = true;
                fx.push(SessionEffect::JeopardyStarted { deadline });
            }

            self.link.on_tick(now, live.silence(), fx);
            if live.resuming.is_some_and(|resuming| now >= resuming.until) {
                self.disconnect(EndReason::Unanswered, fx);
            }
        }

        self.mark_renewal(now);
    }

    /// Handles a broken connection. Borrowed credit stays valid until the lease deadline, and
    /// outgoing messages are queued.
    pub fn on_disconnect(&mut self, now: Time, fx: &mut SessionEffects) {
        if !self.expire(now, fx) {
            self.disconnect(EndReason::Disconnected, fx);
        }
        self.link.on_disconnect();
    }

    /// Abandons an unusable session, for example after its send queue overflowed or the driver
    /// detected a protocol violation. Borrowed credit stays valid until the lease deadline.
    pub fn abandon(&mut self, now: Time, why: EndReason, fx: &mut SessionEffects) {
        if !self.expire(now, fx) {
            self.end(why, fx);
        }
    }

    /// Terminates the session immediately. If the connection is open, notifies the creditor, which
    /// then reclaims all loans. The caller must have no holds, or must give them up.
    ///
    /// The `Bye` packet follows all queued messages, which include the values written on this node.
    /// Keep the connection open while [`is_connected`](Self::is_connected) returns `true`, so that
    /// the creditor can read them. Without a connection, the queued messages are lost.
    pub fn bye(&mut self, now: Time, reason: &str, fx: &mut SessionEffects) {
        let (reason, is_final) = (reason.to_owned(), false);
        self.leave(now, Body::Bye { reason, is_final }, fx);
    }

    /// Like [`bye`](Self::bye), but sends the final close. The caller must have invalidated its
    /// holds at every creditor, and must never use borrowed credit again.
    pub fn close(&mut self, now: Time, reason: &str, fx: &mut SessionEffects) {
        let (reason, is_final) = (reason.to_owned(), true);
        self.leave(now, Body::Bye { reason, is_final }, fx);
    }

    fn leave(&mut self, now: Time, words: Body, fx: &mut SessionEffects) {
        if self.expire(now, fx) {
            return;
        }
        // Flush the queue only if the lease is valid and the session is not resuming. Before the
        // first renewal is answered, no credit has been received. While resuming, it is unknown which
        // messages the creditor has received.
        if self.deadline().is_some() && self.resuming().is_none() {
            self.link.part(words.clone());
        }
        self.terminate(TerminationReason::Closed, Some(words), fx);
    }

    /// Terminates the session because a holder has already observed that the lease expired. The
    /// expiry is final, even if a later renewal response has extended the deadline.
    pub fn lapse(&mut self, fx: &mut SessionEffects) {
        if let DebtorState::Live(_) = self.state {
            self.terminate(TerminationReason::Expired, None, fx);
        }
    }

    /// Returns the next packet to send, or `None` if there is none. Call this when the connection
    /// is writable.
    ///
    /// Read `now` immediately before the call, and apply all effects first. `batch` limits the
    /// credit messages in one packet. If [`is_connected`](Self::is_connected) returns `false`
    /// afterward, close the connection.
    #[must_use]
    pub fn transmit(&mut self, now: Time, batch: Window) -> Option<Body> {
        let next = self.next_packet(now, batch);
        next.or_else(|| self.link.out_of_band.after_messages.pop_front())
    }

    #[inline]
    fn next_packet(&mut self, now: Time, batch: Window) -> Option<Body> {
        if !self.link.is_open() {
            return self.link.next_last(batch);
        }

        match &mut self.state {
            DebtorState::Connecting { hello, said, .. } => {
                let first = !core::mem::replace(said, true);
                if let Some(early) = hello.options.early.as_mut().filter(|_| first) {
                    early.sent = now.as_nanos();
                }
                first.then(|| Body::Hello(hello.clone()))
            }
            DebtorState::Live(live) => {
                // Send nothing once the lease has ended. The next timer tick terminates the
                // session.
                if live.lease.is_over(now) {
                    return None;
                }

                if let Some(resuming) = &mut live.resuming {
                    let first = !core::mem::replace(&mut resuming.said, true);
                    let next_expected = self.link.next_expected();
                    return first.then(|| {
                        Body::Hello(Hello {
                            next_expected,
                            ..live.hello.clone()
                        })
                    });
                }

                // Renew before sending messages, so that the lease arrives before any grant.
                if live.renew_due {
                    if live.lease.expects_nothing() {
                        self.link.expect_answer(now);
                    }
                    return Some(live.next_renewal(now));
                }
                if let Some(body) = self.link.out_of_band.before_messages.pop_front() {
                    return Some(body);
                }

                // `ClaimsSaid` follows the claims. The root could otherwise reclaim a loan whose
                // claim is still queued.
                let data = self.link.next_data(batch);
                data.or_else(|| live.next_claims(self.link.outgoing()))
            }
            DebtorState::Terminated(_) => None,
        }
    }

    /// Returns the next time at which to call [`on_tick`](Self::on_tick), or `None` if no timer is
    /// pending.
    #[must_use]
    pub fn next_tick(&self) -> Option<Time> {
        match &self.state {
            DebtorState::Connecting { until, .. } => Some(*until),
            DebtorState::Live(live) => {
                let silence = live.silence();
                let renews = self.renews() && !live.renew_due;
                earliest([
                    Some(live.lease.over_at()),
                    live.lease.jeopardy_at().filter(|_| !live.in_jeopardy),
                    renews.then(|| live.lease.renew_at()),
                    live.resuming.map(|resuming| resuming.until),
                    self.link.next_tick(silence),
                ])
            }
            DebtorState::Terminated(_) => None,
        }
    }

    /// Returns `true` if borrowed credit may be used at `now`. Every use of a guard depends on this
    /// check.
    #[must_use]
    pub fn is_valid(&self, now: Time) -> bool {
        self.live().is_some_and(|live| live.lease.is_valid(now))
    }

    /// Returns the time until which borrowed credit may be used, or `None` if there is no valid
    /// lease.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        self.live()?.lease.deadline()
    }

    /// Returns the reason why the session was terminated, or `None` if it has not been terminated.
    #[must_use]
    pub const fn termination_reason(&self) -> Option<&TerminationReason> {
        match &self.state {
            DebtorState::Terminated(reason) => Some(reason),
            DebtorState::Connecting { .. } | DebtorState::Live(_) => None,
        }
    }

    /// Returns `true` if the announcement that all claims are complete has not been sent yet.
    ///
    /// The result is also `true` during a resumption, because the server that answers may have
    /// restarted and then needs the claims again.
    #[must_use]
    pub fn has_unsent_claims(&self) -> bool {
        self.live().is_some_and(|live| {
            live.resuming.is_some() || live.claims.is_some_and(|claims| !claims.is_said)
        })
    }

    /// Returns `true` if the session can be resumed on another connection, either now or after the
    /// current connection closes.
    #[must_use]
    pub const fn can_resume(&self) -> bool {
        matches!(self.state, DebtorState::Live(_)) && !self.link.is_over()
    }

    link_accessors!();

    /// Returns how long the creditor has sent nothing, or `Duration::MAX` if the session has no
    /// established connection.
    #[must_use]
    pub fn silent_for(&self, now: Time) -> Duration {
        if self.renews() {
            now.since(self.received_at)
        } else {
            Duration::MAX
        }
    }

    fn on_data(&mut self, now: Time, data: Data, fx: &mut SessionEffects) {
        let DebtorState::Live(live) = &mut self.state else {
            return self.end(unexpected("Data"), fx);
        };

        if !data.items.is_empty() {
            live.on_activity();
        }

        // Check the lease before delivery, so that no grant is used without a lease.
        if live.lease.deadline().is_none() && has_grant(&data.items) {
            // The answer to early data may have arrived too late. No credit has been used.
            let why = match self.granted() {
                Some(_) => TerminationReason::Unanswered,
                None => TerminationReason::Ended(Misbehaviour::GrantBeforeAck.into()),
            };
            return self.terminate_with_bye(why, fx);
        }
        let outcome = if live.lease.is_idle() && has_grant(&data.items) {
            Err(Misbehaviour::GrantBeforeAck)
        } else {
            self.link.on_data(now, data, fx)
        };

        if let Err(why) = outcome {
            self.end(EndReason::Misbehaved(why), fx);
        }
    }

    /// Closes the current connection but keeps the session resumable. A session without a valid
    /// lease ends instead.
    fn disconnect(&mut self, why: EndReason, fx: &mut SessionEffects) {
        if !self.link.is_open() {
            return;
        }
        if self.deadline().is_none() {
            return self.end(why, fx);
        }
        if let DebtorState::Live(live) = &mut self.state {
            live.on_activity();
            live.resuming = None;
            live.renew_due = false;
        }
        self.link.on_disconnect();
        fx.push(SessionEffect::Disconnected(why));
    }

    /// Ends all communication. Also terminates the session unless it has a valid lease, in which
    /// case borrowed credit may still be in use.
    fn end(&mut self, why: EndReason, fx: &mut SessionEffects) {
        if self.link.is_over() {
            return;
        }
        if self.deadline().is_none() {
            return self.terminate(TerminationReason::Ended(why), None, fx);
        }
        if let DebtorState::Live(live) = &mut self.state {
            live.resuming = None;
            live.renew_due = false;
        }
        self.link.end(None);
        fx.push(SessionEffect::Ended(why));
    }

    /// Terminates the session if its deadline has passed. Returns `true` if the session is
    /// terminated.
    fn expire(&mut self, now: Time, fx: &mut SessionEffects) -> bool {
        match &mut self.state {
            DebtorState::Connecting { until, .. } => {
                if now < *until {
                    return false;
                }
                self.terminate_with_bye(TerminationReason::Unanswered, fx);
            }
            DebtorState::Live(live) => {
                if !live.lease.is_over(now) {
                    return false;
                }
                if live.lease.was_valid() {
                    // Do not send `Bye`, which would let the creditor reclaim the credit
                    // immediately. A holder's work may take a moment to stop, so the creditor must
                    // wait slightly longer than the lease.
                    self.terminate(TerminationReason::Expired, None, fx);
                } else {
                    self.terminate_with_bye(TerminationReason::Unanswered, fx);
                }
            }
            DebtorState::Terminated(_) => {}
        }

        true
    }

    /// Terminates the session and sends the reason to the creditor, so that the creditor need not
    /// wait for the lease to expire.
    fn terminate_with_bye(&mut self, why: TerminationReason, fx: &mut SessionEffects) {
        let (reason, is_final) = (why.to_string(), false);
        self.terminate(why, Some(Body::Bye { reason, is_final }), fx);
    }

    fn terminate(
        &mut self,
        why: TerminationReason,
        final_packet: Option<Body>,
        fx: &mut SessionEffects,
    ) {
        // No `Bye` is needed if no hello was sent over this connection.
        let is_unmet = |resuming: Resuming| !resuming.said;
        let met = !matches!(self.state, DebtorState::Connecting { said: false, .. })
            && !self.resuming().is_some_and(is_unmet);
        self.link.end(final_packet.filter(|_| met));
        self.state = DebtorState::Terminated(why.clone());
        fx.push(SessionEffect::Void(why));
    }

    /// Schedules a lease renewal if one is due. Renewals continue even while the creditor seems
    /// unresponsive, because a creditor that was paused may send nothing until it receives a
    /// renewal.
    fn mark_renewal(&mut self, now: Time) {
        let renews = self.renews();
        if let DebtorState::Live(live) = &mut self.state {
            live.renew_due |= renews && now >= live.lease.renew_at();
        }
    }

    /// Returns `true` if a renewal can be sent.
    fn renews(&self) -> bool {
        self.link.is_open() && self.resuming().is_none()
    }

    fn resuming(&self) -> Option<Resuming> {
        self.live()?.resuming
    }

    /// Returns the state of the session if it is established and not terminated.
    const fn live(&self) -> Option<&Live> {
        match &self.state {
            DebtorState::Live(live) => Some(live),
            DebtorState::Connecting { .. } | DebtorState::Terminated(_) => None,
        }
    }
}

mod handshake;
mod renewal;
mod resume;
#[cfg(test)]
mod tests;
mod withdrawal;
