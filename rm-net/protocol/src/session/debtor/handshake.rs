//! The handshake that opens a session: the debtor sends `Hello` and checks the creditor's
//! `Welcome`. A saved session is restored from the same two packets.

use core::time::Duration;

use rm_core::lease::{BadLease, DebtorLease, LeaseTerms};
use rm_core::time::Time;

use super::renewal::IdleRequest;
use super::{DebtorConfig, DebtorSession, DebtorState, Live};
use crate::session::effect::{EndReason, Misbehaviour, SessionEffect, SessionEffects};
use crate::session::link::{SessionLink, SessionSide, unexpected};
use crate::session::packet::{
    Body, EARLY_ITEMS_MAX, EarlyData, Hello, HelloOptions, Release, WIRE_VERSION, Welcome,
};
use crate::session::saved::SavedSession;
use crate::session::sequence::Window;

/// Maximum size of the variable-length parts of a hello that includes messages. It keeps the hello
/// below the size limit for a connection's first packet.
const HELLO_BYTES_MAX: usize = 2_800;

impl DebtorSession {
    /// Creates a session for a new connection. The first packet to transmit is the hello.
    #[must_use]
    pub fn connect(now: Time, config: DebtorConfig) -> Self {
        let hello = Hello {
            version: WIRE_VERSION,
            release: Release::CURRENT,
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
            withdrawal: None,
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

    /// Makes the hello count as the first renewal, which saves a round trip. The hello also carries
    /// as many of the queued messages as fit. If the creditor ignores them, they are sent again.
    #[must_use]
    pub fn with_early_data(mut self) -> Self {
        if let DebtorState::Connecting {
            hello, said: false, ..
        } = &mut self.state
        {
            let capitals = hello.capitals.iter().map(|it| it.amount.0.len() + 16);
            let room = Window {
                items: EARLY_ITEMS_MAX,
                bytes: HELLO_BYTES_MAX.saturating_sub(capitals.sum()),
            };
            let items = match self.link.next_data(room) {
                // A batch may consist of one message that exceeds the limit.
                Some(Body::Data { items, .. })
                    if items.iter().all(|it| it.weight() <= room.bytes) =>
                {
                    items
                }
                _ => Vec::new(),
            };

            // Copy the hello before adding the early data. The withdrawal must not repeat the
            // requests.
            if !items.is_empty() {
                self.withdrawal = Some(Box::new(Hello {
                    session: hello.session + 1,
                    ..hello.clone()
                }));
            }

            hello.options.early = Some(EarlyData { sent: 0, items });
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

    /// Returns the creditor's answer to the hello, if the session is established.
    #[must_use]
    pub fn welcome(&self) -> Option<&Welcome> {
        Some(&self.live()?.welcome)
    }

    /// Returns the state with which another process can continue the session. Returns `None` if the
    /// session cannot be resumed or has no ordinary lease.
    #[must_use]
    pub fn save(&self) -> Option<SavedSession> {
        let live = self.live()?;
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
            withdrawal: None,
        })
    }

    pub(super) fn on_welcome(&mut self, now: Time, welcome: Welcome, fx: &mut SessionEffects) {
        let DebtorState::Connecting {
            hello,
            said: true,
            timeout,
            ..
        } = &self.state
        else {
            return self.end(unexpected("Welcome"), fx);
        };

        if let Some(refusal) = welcome.unsupported_release() {
            return self.end(EndReason::Refused(refusal), fx);
        }

        match check_welcome(hello, &welcome) {
            Err(why) => self.end(EndReason::Misbehaved(why), fx),
            Ok(terms) => {
                let mut lease = DebtorLease::new(now, terms).with_timeout(now, *timeout);
                let mut hello = hello.clone();
                if let Some(early) = hello.options.early.take() {
                    let sent = Time::from_nanos(early.sent);
                    // After a slow admission, little of this lease would remain. Wait for the next
                    // renewal instead, unless a grant may precede its answer.
                    if now.since(sent) < terms.length() / 4 || welcome.next_expected > 1 {
                        lease.on_renew_sent(sent);
                    }
                    let resumed = self.link.resume(welcome.next_expected);
                    debug_assert!(resumed.is_ok(), "the welcome was checked");
                }

                let live = Live::new(hello, welcome.clone(), terms, lease, *timeout);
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
    let early = hello.options.early.as_ref().map_or(0, |it| it.items.len());
    if other_reg || ![1, 1 + early as u64].contains(&welcome.next_expected) {
        return Err(Misbehaviour::WrongSession);
    }
    Ok(LeaseTerms::new(welcome.lease)?)
}
