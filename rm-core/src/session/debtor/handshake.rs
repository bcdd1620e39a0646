//! The handshake that opens a session: the debtor sends `Hello` and checks the creditor's
//! `Welcome`. A saved session is restored from the same two packets.

use core::time::Duration;

use super::renewal::IdleRequest;
use super::{DebtorConfig, DebtorSession, DebtorState, Live};
use crate::session::effect::{EndReason, Misbehaviour, SessionEffect, SessionEffects};
use crate::session::lease::{BadLease, DebtorLease, LeaseTerms};
use crate::session::link::{SessionLink, SessionSide, unexpected};
use crate::session::packet::{Hello, HelloOptions, WIRE_VERSION, Welcome};
use crate::session::saved::SavedSession;
use crate::session::sequence::Window;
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
            options: HelloOptions::default(),
        };
        Self {
            state: DebtorState::Connecting {
                hello,
                said: false,
                until: now.after(config.patience),
                timeout: config.patience,
            },
            link: SessionLink::new(now, SessionSide::Debtor, config.window),
            is_relay: false,
            received_at: now,
        }
    }

    /// Adds optional requests to the hello of a new session.
    #[must_use]
    pub fn with_options(mut self, options: HelloOptions) -> Self {
        if let DebtorState::Connecting { hello, .. } = &mut self.state {
            hello.options = options;
        }
        self
    }

    /// Marks this node as a relay. Once a relay has a lease, its session sends `Bye` only at the
    /// driver's request.
    #[must_use]
    pub const fn for_relay(mut self) -> Self {
        self.is_relay = true;
        self
    }

    /// Returns the state with which another process can continue the session. Returns `None` if the
    /// session cannot be resumed or has no ordinary lease.
    #[must_use]
    pub fn save(&self) -> Option<SavedSession> {
        let DebtorState::Live(live) = &self.state else {
            return None;
        };
        let deadline = live.lease.deadline()?;
        (self.can_resume() && !self.is_idle()).then(|| SavedSession {
            hello: live.hello.clone(),
            welcome: live.welcome.clone(),
            deadline,
            sequences: self.link.save(),
        })
    }

    /// Continues a relay's saved session. `timeout` limits each wait for a `Welcome`.
    ///
    /// # Errors
    ///
    /// Fails if the saved lease duration is invalid.
    pub fn restore(
        saved: SavedSession,
        window: Window,
        timeout: Duration,
    ) -> Result<Self, BadLease> {
        let terms = LeaseTerms::new(saved.welcome.lease)?;
        let lease = DebtorLease::restore(terms, saved.deadline);
        let live = Live::new(saved.hello, saved.welcome, terms, lease, timeout);
        Ok(Self {
            state: DebtorState::Live(live),
            link: SessionLink::restore(SessionSide::Debtor, window, saved.sequences),
            is_relay: true,
            received_at: Time::ZERO,
        })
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
                let lease = DebtorLease::new(now, terms).with_timeout(now, *timeout);
                let live = Live::new(hello.clone(), welcome.clone(), terms, lease, *timeout);
                self.state = DebtorState::Live(live);
                fx.push(SessionEffect::Established(welcome));
            }
        }
    }
}

impl Live {
    fn new(
        hello: Hello,
        welcome: Welcome,
        terms: LeaseTerms,
        lease: DebtorLease,
        timeout: Duration,
    ) -> Self {
        Self {
            hello: Hello {
                reg: welcome.reg,
                ..hello
            },
            welcome,
            resuming: None,
            timeout,
            terms,
            lease,
            heard: 0,
            renew_due: true,
            in_jeopardy: false,
            claims: None,
            claim_epoch: None,
            idle: IdleRequest::default(),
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
