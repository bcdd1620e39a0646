//! The handshake that opens a session: the debtor sends `Hello` and checks the creditor's
//! `Welcome`.

use super::{DebtorConfig, DebtorSession, DebtorState, Live};
use crate::session::effect::{EndReason, Misbehaviour, SessionEffect, SessionEffects};
use crate::session::lease::{DebtorLease, LeaseTerms};
use crate::session::link::{SessionLink, SessionSide, unexpected};
use crate::session::packet::{Hello, WIRE_VERSION, Welcome};
use crate::time::Time;

impl DebtorSession {
    /// Creates a session for a new connection. The first packet to transmit is the hello.
    #[must_use]
    pub fn connect(now: Time, config: DebtorConfig) -> Self {
        let hello = Hello {
            version: WIRE_VERSION,
            name: config.name,
            boot: config.boot,
            ticket: config.ticket,
            session: config.session,
            reg: config.reg,
            next_expected: 1,
            capitals: config.capitals,
        };
        Self {
            state: DebtorState::Connecting {
                hello,
                said: false,
                until: now.after(config.patience),
                timeout: config.patience,
            },
            link: SessionLink::new(now, SessionSide::Debtor, config.window),
        }
    }

    pub(super) fn on_welcome(&mut self, now: Time, welcome: Welcome, fx: &mut SessionEffects) {
        let DebtorState::Connecting {
            hello,
            said,
            timeout,
            ..
        } = &self.state
        else {
            return self.end(unexpected("Welcome"), fx);
        };
        if !said {
            return self.end(unexpected("Welcome"), fx);
        }
        match check_welcome(hello, &welcome) {
            Err(why) => self.end(EndReason::Misbehaved(why), fx),
            Ok(terms) => {
                self.state = DebtorState::Live(Live {
                    hello: Hello {
                        reg: welcome.reg,
                        ..hello.clone()
                    },
                    creditor: welcome.boot,
                    resuming: None,
                    timeout: *timeout,
                    terms,
                    lease: DebtorLease::new(now, terms).with_timeout(now, *timeout),
                    heard: 0,
                    renew_due: true,
                    in_jeopardy: false,
                    claims: None,
                });
                fx.push(SessionEffect::Established(welcome));
            }
        }
    }
}

/// Checks that `welcome` matches `hello`, and returns the offered lease terms.
fn check_welcome(hello: &Hello, welcome: &Welcome) -> Result<LeaseTerms, Misbehaviour> {
    if welcome.version != WIRE_VERSION {
        let theirs = welcome.version;
        return Err(Misbehaviour::Version { theirs });
    }
    let other_reg = hello.reg != 0 && hello.reg != welcome.reg;
    if other_reg || welcome.next_expected != 1 {
        return Err(Misbehaviour::WrongSession);
    }
    Ok(LeaseTerms::new(welcome.lease)?)
}
