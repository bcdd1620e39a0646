//! Resumption of a session on a new connection, in which the debtor repeats the `Hello` and
//! `Welcome` handshake.
//!
//! No other packet may be sent or received between the `Hello` and the `Welcome`. If the `Welcome`
//! comes from a different creditor or has different terms, communication ends but the lease stays
//! valid. If it reveals an unrecoverable gap in the message sequence, the session is terminated.

use rm_core::time::Time;

use super::super::effect::{
    EndReason, Misbehaviour, Refusal, SessionEffect, SessionEffects, TerminationReason,
};
use super::super::link::{driver_packet, unexpected};
use super::super::packet::{Body, RefuseCode, WIRE_VERSION, Welcome};
use super::{DebtorSession, DebtorState};

/// The handshake state of a connection that resumes a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Resuming {
    pub(super) said: bool,
    /// The time at which to give up and try another connection.
    pub(super) until: Time,
}

impl DebtorSession {
    /// Resumes the session on a new connection. The first packet to transmit is the hello. Any
    /// previous connection is no longer used.
    ///
    /// Does nothing if the session cannot be resumed (see [`can_resume`](Self::can_resume)).
    pub fn reconnect(&mut self, now: Time, fx: &mut SessionEffects) {
        if self.expire(now, fx) {
            return;
        }
        if let DebtorState::Live(live) = &mut self.state
            && !self.link.is_over()
        {
            let timeout = live.timeout.min(live.terms.length() / 4);
            live.renew_due = false;
            live.resuming = Some(Resuming {
                said: false,
                until: now.after(timeout),
            });
            self.link.on_connection(now);
        }
    }

    /// Handles the answer to a hello that resumes the session.
    pub(super) fn on_answer(&mut self, now: Time, body: Body, fx: &mut SessionEffects) {
        match body {
            Body::Bye { reason, .. } => self.end(EndReason::Bye { reason }, fx),
            Body::Data { .. } => self.end(unexpected("Data"), fx),
            Body::Gone { reason } => self.end(EndReason::Gone { reason }, fx),
            Body::Hello(_) => self.end(unexpected("Hello"), fx),
            Body::ClaimsSaid { .. } => self.end(unexpected("ClaimsSaid"), fx),
            driver_packet!() | Body::ReportAck { .. } => {}
            Body::Refuse { code, text } => {
                let why = EndReason::Refused(Refusal { code, text });
                match code {
                    // A refusal for one of the following reasons may be temporary.
                    RefuseCode::Limit | RefuseCode::Stamp | RefuseCode::Stopping => {
                        self.disconnect(why, fx);
                    }
                    RefuseCode::Denied | RefuseCode::Protocol | RefuseCode::Version => {
                        self.end(why, fx);
                    }
                }
            }
            Body::Renew { .. } | Body::RenewIdle { .. } => self.end(unexpected("Renew"), fx),
            Body::RenewAck { .. } => self.end(unexpected("RenewAck"), fx),
            Body::Welcome(welcome) => self.on_welcome_back(now, &welcome, fx),
        }
    }

    fn on_welcome_back(&mut self, now: Time, welcome: &Welcome, fx: &mut SessionEffects) {
        let DebtorState::Live(live) = &mut self.state else {
            return;
        };

        // Identify the creditor first. Another creditor's sequence number could look like a gap,
        // which would terminate a session whose lease is still valid.
        let is_same = welcome.version == WIRE_VERSION
            && welcome.reg == live.hello.reg
            && welcome.boot == live.welcome.boot
            && welcome.lease == live.terms.length();
        if !is_same || live.resuming.is_none_or(|resuming| !resuming.said) {
            return self.end(EndReason::Misbehaved(Misbehaviour::WrongSession), fx);
        }

        // An agent keeps its incarnation if it is rolled back. An upgraded agent repeats its saved
        // welcome, so a release that this session has already accepted proves nothing.
        let has_changed = welcome.release != live.welcome.release;
        if has_changed && let Some(refusal) = welcome.unsupported_release() {
            return self.end(EndReason::Refused(refusal), fx);
        }

        match self.link.resume(welcome.next_expected) {
            Ok(()) => {
                live.resuming = None;
                live.renew_due = true;
                if let Some(claims) = &mut live.claims {
                    claims.is_said = false;
                }
                fx.push(SessionEffect::Resumed);
                self.link.on_received(now, fx);
            }
            // A relay sends no `Bye`, because its debtors may still be using the credit.
            Err(why) if self.is_relay => self.terminate(TerminationReason::Gap(why), None, fx),
            // The missing messages cannot be recovered. Send `Bye` so that the creditor need not
            // wait for the lease to expire.
            Err(why) => self.terminate_with_bye(TerminationReason::Gap(why), fx),
        }
    }
}
