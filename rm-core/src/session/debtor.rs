//! The debtor's side of one session: from hello to the end of trust.
//!
//! ```text
//! Connecting --Welcome--> Live --deadline, Gone, bye--> Void
//!      \------refused, broken, no answer in time---------^
//! ```
//!
//! Live, the session may lose its connection ([`SessionEffect::Disconnected`]), which means nothing: what is borrowed
//! stays usable until the deadline, and what is to be said waits. Over the next connection
//! ([`reconnect`](DebtorSession::reconnect)) it says hello again, with the number that it expects next; the welcome
//! says what the creditor expects; both send again from there, and a renewal goes first.
//!
//! Where that cannot be ([`SessionEffect::Ended`]), because the creditor says that it is gone or stops, or breaks the
//! rules, the session only runs out. A caller that holds nothing ends it at once with [`bye`](DebtorSession::bye).
//!
//! # Invariants
//!
//! * Every input looks at the clock first: past the deadline the session is void, and the input changes
//!   nothing. A process that slept wakes up into this.
//! * Void is for good, and so is the end of what can be said.
//! * It goes on only with the run of the creditor that it began with, on the same terms.
//! * A renewal goes out at once when the session stands, and before all items: whoever is lent credit has an
//!   answer to a renewal by then.
//! * A renewal says which answer was heard last. So the creditor knows whether it is heard, and over a link
//!   that is dead one way parks no credit lease after lease.

use core::time::Duration;

use crate::id::Boot;
use crate::time::Time;

use self::resume::Resuming;
use super::effect::{EndReason, Misbehaviour, Refusal, SessionEffect, SessionEffects, VoidReason};
use super::lease::{DebtorLease, LeaseTerms, Renewed};
use super::link::{Data, SessionLink, earliest, has_grant, link_accessors, unexpected};
use super::packet::{Body, Capital, Hello, Item};
use super::sequence::{Outgoing, Window, WindowFull};
use super::ticket::Ticket;

/// The terms on which a debtor opens a session.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "a plain configuration")]
pub struct DebtorConfig {
    /// The debtor's configured name, 1 to 255 bytes.
    pub name: Vec<u8>,
    /// Its run.
    pub boot: Boot,
    /// The proof that it is that run: [`Ticket::boot`] is `boot`, if the creditor checks it.
    pub ticket: Ticket,
    /// The number of the session among those of that run with this creditor: from 1, one more each time.
    pub session: u64,
    /// The creditor's registration; 0: whoever answers.
    pub reg: u64,
    /// The capitals of its types, as it goes by them ([`Domain::capitals`](crate::runtime::Domain::capitals)).
    pub capitals: Vec<Capital>,
    /// The amount that may wait for the creditor to acknowledge it.
    pub window: Window,
    /// The time to wait for a welcome, and then for the first answer to a renewal. For the welcome to go on over another
    /// connection it waits a quarter of the lease, if that is shorter.
    pub patience: Duration,
}

/// The debtor's side of one session. The [module](super) says how to drive it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DebtorSession {
    state: DebtorState,
    link: SessionLink,
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "nearly all are live, and each packet looks at it"
)]
enum DebtorState {
    Connecting {
        /// What was or will be said.
        hello: Hello,
        /// It was said.
        said: bool,
        /// When to give up.
        until: Time,
        /// How long after the welcome to give up where no renewal is answered.
        patience: Duration,
    },
    Live(Live),
    Void(VoidReason),
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Live {
    /// What is said over a further connection, but for what is expected next.
    hello: Hello,
    /// The creditor's run.
    creditor: Boot,
    /// A further connection whose welcome has not come.
    resuming: Option<Resuming>,
    patience: Duration,
    terms: LeaseTerms,
    lease: DebtorLease,
    /// The number of the newest answer.
    heard: u64,
    /// A renewal goes out as soon as the connection takes it.
    renew_due: bool,
    /// Jeopardy was told.
    in_jeopardy: bool,
    /// All claims by some view are queued.
    claims: Option<Claims>,
}

/// Word that the debtor has claimed all that it had of the creditor's resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Claims {
    /// By that view.
    epoch: u32,
    /// It goes behind the items up to this number.
    last: u64,
    /// It was said over the present connection.
    is_said: bool,
}

impl Live {
    /// Word of the claims, once they have left.
    fn next_claims(&mut self, outgoing: &Outgoing) -> Option<Body> {
        let claims = self.claims.as_mut().filter(|claims| !claims.is_said)?;
        let have_left = outgoing.last_sent() >= claims.last || !outgoing.has_unsent();
        claims.is_said = have_left;
        have_left.then_some(Body::ClaimsSaid {
            epoch: claims.epoch,
        })
    }
}

impl DebtorSession {
    /// A packet came.
    ///
    /// [`Body::Inspect`], [`Body::Command`] and their answers belong to the driver; here they are a sign of life.
    pub fn on_packet(&mut self, now: Time, body: Body, fx: &mut SessionEffects) {
        if self.expire(now, fx) || !self.link.is_open() {
            return;
        }
        if self.resuming().is_some() {
            return self.on_answer(now, body, fx);
        }
        self.link.on_heard(now, fx);
        match body {
            Body::Bye { reason } => self.end(EndReason::Bye { reason }, fx),
            Body::Data { ack, first, items } => self.on_data(now, Data { ack, first, items }, fx),
            Body::Gone { reason } => self.void(VoidReason::Gone { reason }, None, fx),
            Body::Hello(_) => self.end(unexpected("Hello"), fx),
            Body::ClaimsSaid { .. } => self.end(unexpected("ClaimsSaid"), fx),
            // The driver's.
            Body::Command { .. }
            | Body::Commanded { .. }
            | Body::Inspect { .. }
            | Body::CheckHold { .. }
            | Body::Inspected { .. }
            | Body::Look(_)
            | Body::Report(_)
            | Body::ReportAck { .. }
            | Body::View(_) => {}
            Body::Refuse { code, text } => {
                self.end(EndReason::Refused(Refusal { code, text }), fx);
            }
            Body::Renew { .. } => self.end(unexpected("Renew"), fx),
            Body::RenewAck { sent, length } => self.on_renew_ack(now, sent, length, fx),
            Body::Welcome(welcome) => self.on_welcome(now, welcome, fx),
        }
        self.mark_renewal(now);
    }

    /// Queues a credit message to the creditor. Before the welcome it waits for it.
    ///
    /// Between two connections it waits for the next. Once the session has ended it is dropped: the lease settles
    /// what can no longer be said.
    ///
    /// # Errors
    /// [`WindowFull`] where more waits than may, though it was merged. The message is gone, so the session is of no
    /// more use: [`abandon`](Self::abandon) it.
    ///
    /// # Panics
    /// On a message that only a creditor sends.
    pub fn push(&mut self, item: Item) -> Result<(), WindowFull> {
        self.link.push(item)
    }

    /// The debtor has claimed all it had of the creditor's resources by the view of `epoch`, by messages that were
    /// pushed before. The creditor is told behind them, over each connection.
    pub fn say_claims(&mut self, epoch: u32) {
        if let DebtorState::Live(live) = &mut self.state {
            live.claims = Some(Claims {
                epoch,
                last: self.link.outgoing().last_kept(),
                is_said: false,
            });
        }
    }

    /// Time passed: to be called at [`next_tick`](Self::next_tick). More often does no harm.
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
            self.link.on_tick(now, live.terms.silence(), fx);
            if self
                .resuming()
                .is_some_and(|resuming| now >= resuming.until)
            {
                self.disconnect(EndReason::Unanswered, fx);
            }
        }
        self.mark_renewal(now);
    }

    /// The connection broke. What is borrowed stays trusted until its deadline, and what is said waits.
    pub fn on_disconnect(&mut self, now: Time, fx: &mut SessionEffects) {
        if !self.expire(now, fx) {
            self.disconnect(EndReason::Disconnected, fx);
        }
        self.link.on_disconnect();
    }

    /// The session is of no more use: more is to be said than can be kept, or the other side broke rules that only
    /// the driver knows. What is borrowed stays trusted until its deadline.
    pub fn abandon(&mut self, now: Time, why: EndReason, fx: &mut SessionEffects) {
        if !self.expire(now, fx) {
            self.end(why, fx);
        }
    }

    /// Ends the session at once and, if the connection stands, tells the creditor, which takes back all it
    /// lent. The caller holds nothing, or gives up what it holds.
    ///
    /// The goodbye goes behind what is queued, and so do the values that were written here. So the connection is needed
    /// for as long as the creditor takes to read all of that: [`is_connected`](Self::is_connected). Without one, what is
    /// queued is lost.
    pub fn bye(&mut self, now: Time, reason: &str, fx: &mut SessionEffects) {
        if self.expire(now, fx) {
            return;
        }
        let reason = reason.to_owned();
        let words = Body::Bye { reason };
        // Before the first answer nothing was borrowed, and before another connection is welcomed nobody knows what
        // comes next.
        if self.deadline().is_some() && self.resuming().is_none() {
            self.link.part(words.clone());
        }
        self.void(VoidReason::Closed, Some(words), fx);
    }

    /// Somebody who used what was borrowed found the deadline past before an answer pushed it on, and has been
    /// told so: the lease is over, whatever has been answered since.
    pub fn lapse(&mut self, fx: &mut SessionEffects) {
        if let DebtorState::Live(_) = self.state {
            self.void(VoidReason::Expired, None, fx);
        }
    }

    /// The next packet to write, now that the connection takes one; `None`: nothing to say.
    ///
    /// `now` is read just before, and all effects have been worked off. `batch` bounds the credit messages
    /// of one packet. Where [`is_connected`](Self::is_connected) then is false, close the connection.
    #[must_use]
    pub fn transmit(&mut self, now: Time, batch: Window) -> Option<Body> {
        if !self.link.is_open() {
            return self.link.next_last(batch);
        }
        match &mut self.state {
            DebtorState::Connecting { hello, said, .. } => {
                let first = !*said;
                *said = true;
                first.then(|| Body::Hello(hello.clone()))
            }
            DebtorState::Live(live) => {
                // The next tick makes the session void.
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
                if live.renew_due {
                    live.renew_due = false;
                    live.lease.on_renew_sent(now);
                    return Some(Body::Renew {
                        sent: now.as_nanos(),
                        heard: live.heard,
                    });
                }
                let data = self.link.next_data(batch);
                data.or_else(|| live.next_claims(self.link.outgoing()))
            }
            DebtorState::Void(_) => None,
        }
    }

    /// The next time at which [`on_tick`](Self::on_tick) has something to do; `None`: never.
    #[must_use]
    pub fn next_tick(&self) -> Option<Time> {
        match &self.state {
            DebtorState::Connecting { until, .. } => Some(*until),
            DebtorState::Live(live) => {
                let silence = live.terms.silence();
                let renews = self.renews() && !live.renew_due;
                earliest([
                    Some(live.lease.over_at()),
                    live.lease.jeopardy_at().filter(|_| !live.in_jeopardy),
                    renews.then(|| live.lease.renew_at()),
                    live.resuming.map(|resuming| resuming.until),
                    self.link.next_tick(silence),
                ])
            }
            DebtorState::Void(_) => None,
        }
    }

    /// Returns whether what was borrowed may be used now: what every use of a guard asks.
    #[must_use]
    pub fn is_trusted(&self, now: Time) -> bool {
        match &self.state {
            DebtorState::Live(live) => live.lease.is_trusted(now),
            DebtorState::Connecting { .. } | DebtorState::Void(_) => false,
        }
    }

    /// The time until which what was borrowed may be used; `None`: it may not.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        match &self.state {
            DebtorState::Live(live) => live.lease.deadline(),
            DebtorState::Connecting { .. } | DebtorState::Void(_) => None,
        }
    }

    /// The reason why the session is over; `None` while it is not.
    #[must_use]
    pub const fn void_reason(&self) -> Option<&VoidReason> {
        match &self.state {
            DebtorState::Void(reason) => Some(reason),
            DebtorState::Connecting { .. } | DebtorState::Live(_) => None,
        }
    }

    /// Returns whether word that everything is claimed has not been said yet.
    #[must_use]
    pub fn has_claims_to_say(&self) -> bool {
        match &self.state {
            DebtorState::Live(live) => live.claims.is_some_and(|claims| !claims.is_said),
            _ => false,
        }
    }

    /// Returns whether the session can go on over another connection, now or once the present one is gone.
    #[must_use]
    pub const fn can_resume(&self) -> bool {
        matches!(self.state, DebtorState::Live(_)) && !self.link.is_over()
    }

    link_accessors!();

    fn on_renew_ack(&mut self, now: Time, sent: u64, length: Duration, fx: &mut SessionEffects) {
        let DebtorState::Live(live) = &mut self.state else {
            return self.end(unexpected("RenewAck"), fx);
        };
        let renewed = live.lease.on_renew_ack(now, Time::from_nanos(sent), length);
        if renewed == Renewed::Unchanged {
            return;
        }
        live.heard = live.heard.max(sent);
        if let Some(deadline) = live.lease.deadline() {
            fx.push(SessionEffect::Extended { deadline });
        }
        if live.in_jeopardy && live.lease.jeopardy_at().is_some_and(|at| now < at) {
            live.in_jeopardy = false;
            fx.push(SessionEffect::JeopardyCleared);
        }
    }

    fn on_data(&mut self, now: Time, data: Data, fx: &mut SessionEffects) {
        let DebtorState::Live(live) = &self.state else {
            return self.end(unexpected("Data"), fx);
        };
        let outcome = if live.lease.deadline().is_none() && has_grant(&data.items) {
            Err(Misbehaviour::GrantBeforeAck)
        } else {
            self.link.on_data(now, data, fx)
        };
        if let Err(why) = outcome {
            self.end(EndReason::Misbehaved(why), fx);
        }
    }

    /// The connection is over, and there may be another. Without trust there is nothing to go on with.
    fn disconnect(&mut self, why: EndReason, fx: &mut SessionEffects) {
        if !self.link.is_open() {
            return;
        }
        if self.deadline().is_none() {
            return self.end(why, fx);
        }
        if let DebtorState::Live(live) = &mut self.state {
            live.resuming = None;
            live.renew_due = false;
        }
        self.link.on_disconnect();
        fx.push(SessionEffect::Disconnected(why));
    }

    /// Nothing can be said any more. So the session is over, unless something may be borrowed over it.
    fn end(&mut self, why: EndReason, fx: &mut SessionEffects) {
        if self.link.is_over() {
            return;
        }
        if self.deadline().is_none() {
            return self.void(VoidReason::Ended(why), None, fx);
        }
        if let DebtorState::Live(live) = &mut self.state {
            live.resuming = None;
            live.renew_due = false;
        }
        self.link.end(None);
        fx.push(SessionEffect::Ended(why));
    }

    /// Makes the session void where its time is over. Returns whether it is void.
    fn expire(&mut self, now: Time, fx: &mut SessionEffects) -> bool {
        match &mut self.state {
            DebtorState::Connecting { until, .. } => {
                if now < *until {
                    return false;
                }
                self.void_with_bye(VoidReason::Unanswered, fx);
            }
            DebtorState::Live(live) => {
                if !live.lease.is_over(now) {
                    return false;
                }
                if live.lease.was_trusted() {
                    // No goodbye: what a holder set in motion may take a moment to stop, and the creditor
                    // waits a little longer than the lease for just that.
                    self.void(VoidReason::Expired, None, fx);
                } else {
                    self.void_with_bye(VoidReason::Unanswered, fx);
                }
            }
            DebtorState::Void(_) => {}
        }
        true
    }

    /// Void, and the creditor is told why, so that it need not wait.
    fn void_with_bye(&mut self, why: VoidReason, fx: &mut SessionEffects) {
        let reason = why.to_string();
        self.void(why, Some(Body::Bye { reason }), fx);
    }

    fn void(&mut self, why: VoidReason, last_words: Option<Body>, fx: &mut SessionEffects) {
        // Who never said hello over this connection needs no goodbye.
        let is_unmet = |resuming: Resuming| !resuming.said;
        let met = !matches!(self.state, DebtorState::Connecting { said: false, .. })
            && !self.resuming().is_some_and(is_unmet);
        self.link.end(last_words.filter(|_| met));
        self.state = DebtorState::Void(why.clone());
        fx.push(SessionEffect::Void(why));
    }

    /// Marks a renewal that is due. Also while nothing is heard: after a pause there may be nothing to hear before
    /// it is answered.
    fn mark_renewal(&mut self, now: Time) {
        let renews = self.renews();
        if let DebtorState::Live(live) = &mut self.state {
            live.renew_due |= renews && now >= live.lease.renew_at();
        }
    }

    /// Returns whether a renewal can be said.
    const fn renews(&self) -> bool {
        self.link.is_open() && self.resuming().is_none()
    }

    const fn resuming(&self) -> Option<Resuming> {
        match &self.state {
            DebtorState::Live(live) => live.resuming,
            DebtorState::Connecting { .. } | DebtorState::Void(_) => None,
        }
    }
}

mod handshake;
mod resume;
#[cfg(test)]
mod tests;
