//! A caller without a session, for which the debtor holds a lock as a proxy.
//!
//! The caller has its own clock and pauses. Its requests and their answers are delayed, reordered
//! and lost. An operator revokes the lock, and the proxy is stopped, killed, replaced by a successor,
//! or loses its session.
//!
//! A rival takes the lock as soon as the proxy's credit is free. The invariant is that the caller
//! never relies on a hold that the rival has interrupted.

use std::time::Duration;

use rm_core::lease::LeaseTerms;
use rm_core::testing::random::Random;
use rm_core::time::Time;
use rm_protocol::session::{DebtorSession, ProxyLease, SessionEffects, Window};

use super::model::{InPause, MS, Process};
use super::{FAULTS_UNTIL, L, Verdict, World};

/// The rules of a run. Every variant except the first is broken and must cause two holders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProxyRules {
    AsTheyAre,
    /// The caller counts its validity from the answer.
    ValidityFromAnswer,
    /// The validity ignores that of the guard.
    OutlastsGuard,
    /// A closed connection releases the lock.
    CloseReleases,
    /// A renewal of an unknown hold acquires the lock again.
    RenewalAcquires,
    /// A stopping proxy sends `Bye`.
    StopSendsBye,
    /// The creditor learns of the proxy's exit.
    ProvesExit,
    /// A revocation returns the credit immediately.
    RevocationReturns,
    /// A proxy whose session has failed opens the next one immediately.
    NextSessionEarly,
    /// The proxy is the root, whose successor assumes that its holds have ended.
    ProxyIsRoot,
    /// A successor resumes the session although it could not restore the hold.
    ResumesWithoutHold,
    /// A successor loads the state that an earlier successor has already loaded.
    LoadsTwice,
    /// The proxy answers a renewal after it has saved its holds.
    AnswersAfterSave,
}

#[derive(Clone, Copy, Debug)]
enum CallerEvent {
    /// The caller sends its next request, if it still waits for the one with this number.
    Send(u64),
    Arrive(Request),
    /// The proxy answers a request that arrived at this time.
    Answer(Request, Time),
    /// The caller receives a validity, or learns that the hold is lost.
    Receive(Request, Option<Duration>),
    Expire,
    Fault,
}

#[derive(Clone, Copy, Debug)]
struct Request {
    number: u64,
    hold: u64,
    kind: RequestKind,
    /// The caller's clock before it sent the request.
    sent: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestKind {
    Put,
    Renew,
    Delete,
}

struct ProxyHold {
    id: u64,
    session: usize,
    lease: ProxyLease,
    is_revoked: bool,
}

pub(crate) struct Caller {
    rules: ProxyRules,
    process: Process,
    terms: LeaseTerms,
    /// Whether the caller accepts an answer after its deadline, as a simple script does.
    is_lax: bool,
    is_disturbed: bool,
    events: Vec<(u64, CallerEvent)>,
    requests: u64,
    /// The ID of the caller's current hold, and its deadline once it is granted.
    current: (u64, Option<Time>),
    at_proxy: Option<ProxyHold>,
    /// The ID and the session of the latest grant, until the rival has taken the lock.
    credit: Option<(u64, usize)>,
    /// The highest ID that the proxy has granted, and the highest that the rival has interrupted.
    granted: u64,
    interrupted: u64,
    /// The hold and the deadline in the first handover of that hold.
    first_saved: Option<(u64, Time)>,
    pub(crate) renewals: u32,
    /// The least validity that the caller had left when a renewal was answered.
    pub(crate) least_reserve: Duration,
}

impl Caller {
    pub(crate) fn new(rules: ProxyRules, random: &mut Random) -> Self {
        let lease = Duration::from_millis(1_000 + random.below(30_000));
        Self {
            rules,
            process: Process::new(random),
            terms: LeaseTerms::new(lease).expect("the lease is in range"),
            is_lax: random.one_in(2),
            is_disturbed: true,
            events: vec![(0, CallerEvent::Send(0)), (L, CallerEvent::Fault)],
            requests: 0,
            current: (1, None),
            at_proxy: None,
            credit: None,
            granted: 0,
            interrupted: 0,
            first_saved: None,
            renewals: 0,
            least_reserve: Duration::MAX,
        }
    }

    /// Returns a caller with the lease `length` that suffers no faults, and never releases its lock.
    pub(crate) fn undisturbed(length: Duration, random: &mut Random) -> Self {
        Self {
            terms: LeaseTerms::new(length).expect("the lease is in range"),
            is_disturbed: false,
            events: vec![(L, CallerEvent::Send(0))],
            ..Self::new(ProxyRules::AsTheyAre, random)
        }
    }

    fn new_lease(&self, received: Time) -> ProxyLease {
        ProxyLease::within(self.terms, LeaseTerms::default(), received)
    }

    /// Returns `true` if the proxy holds a guard for the caller.
    pub(crate) const fn is_held(&self) -> bool {
        self.at_proxy.is_some()
    }

    /// Returns `true` if the proxy must not open its next session yet.
    pub(crate) fn delays_next_session(&self) -> bool {
        self.is_held() && self.rules != ProxyRules::NextSessionEarly
    }

    /// Returns the time and the index of the earliest event.
    pub(crate) fn next_event(&self, proxy: &Process) -> Option<(u64, usize)> {
        let runs_at = |&(at, event): &(u64, CallerEvent)| match event {
            CallerEvent::Send(_) | CallerEvent::Receive(..) => at.max(self.process.paused_until),
            CallerEvent::Fault => at,
            _ => at.max(proxy.paused_until),
        };
        self.events.iter().map(runs_at).zip(0..).min()
    }

    fn let_rival_in(&mut self) {
        if let Some((id, _)) = self.credit.take() {
            self.interrupted = id;
        }
    }

    fn release(&mut self) {
        self.at_proxy = None;
        self.let_rival_in();
    }

    /// Delays or loses a request or an answer.
    fn transmit(&mut self, now: u64, event: CallerEvent, random: &mut Random) {
        let delay = match random.below(20) {
            0 if self.is_disturbed => return,
            1 if self.is_disturbed => random.below(L),
            _ => random.below(5 * MS),
        };
        self.events.push((now + delay, event));
    }

    fn send(&mut self, now: u64, random: &mut Random) {
        let (sent, (hold, deadline)) = (self.process.local(now), self.current);
        let has_expired = deadline.is_some_and(|deadline| sent >= deadline) && !self.is_lax;
        let kind = match deadline {
            None => RequestKind::Put,
            Some(_) if has_expired || (self.is_disturbed && random.one_in(12)) => {
                RequestKind::Delete
            }
            Some(_) => RequestKind::Renew,
        };
        if kind == RequestKind::Delete {
            self.current = (hold + 1, None);
        }
        self.requests += 1;
        let number = self.requests;
        let request = Request {
            number,
            hold,
            kind,
            sent,
        };
        self.transmit(now, CallerEvent::Arrive(request), random);
        let retry_at = now + self.terms.length().as_nanos() as u64 / 3;
        self.events.push((retry_at, CallerEvent::Send(number)));
    }

    fn receive(&mut self, now: u64, request: Request, validity: Option<Duration>) {
        let (local, (hold, deadline)) = (self.process.local(now), self.current);
        if request.hold != hold || (deadline.is_some_and(|it| local >= it) && !self.is_lax) {
            return;
        }
        let start = match self.rules {
            ProxyRules::ValidityFromAnswer => local,
            _ => request.sent,
        };
        self.renewals += u32::from(validity.is_some());
        if let Some(deadline) = deadline {
            self.least_reserve = self.least_reserve.min(deadline.since(local));
        }
        self.current = match validity {
            Some(validity) => (hold, deadline.max(Some(start.after(validity)))),
            None => (hold + 1, None),
        };
        let pause = if self.is_disturbed { 50 * MS } else { 0 };
        self.events
            .push((now + pause, CallerEvent::Send(request.number)));
    }
}

impl World {
    pub(crate) fn check_caller(&mut self) -> Verdict {
        let Some(caller) = &mut self.caller else {
            return Ok(());
        };
        let is_reclaimed = |(_, session)| self.taken_back.contains(&session);
        if caller.credit.is_some_and(is_reclaimed) && caller.rules != ProxyRules::ProxyIsRoot {
            caller.let_rival_in();
        }
        let (hold, deadline) = caller.current;
        if hold <= caller.interrupted && Some(caller.process.local(self.now)) < deadline {
            return Err(format!("at {} ms: two holders", self.now / MS));
        }
        Ok(())
    }

    pub(crate) fn handle_caller(&mut self, index: usize) {
        let mut caller = self.caller.take().expect("the run has a caller");
        let (now, local) = (self.now, self.debtor_local());
        match caller.events.swap_remove(index).1 {
            CallerEvent::Send(number) if number == caller.requests => {
                caller.send(now, &mut self.random);
            }
            CallerEvent::Send(_) => {}
            CallerEvent::Arrive(request) => self.arrive_at_proxy(&mut caller, request),
            CallerEvent::Answer(request, received) => {
                let validity = self.grant(&mut caller, request, received);
                caller.transmit(
                    now,
                    CallerEvent::Receive(request, validity),
                    &mut self.random,
                );
            }
            CallerEvent::Receive(request, validity) => caller.receive(now, request, validity),
            CallerEvent::Expire => match caller.at_proxy.as_ref().map(|it| it.lease.kept_until()) {
                Some(until) if local >= until => caller.release(),
                Some(_) | None => {}
            },
            CallerEvent::Fault => self.proxy_fault(&mut caller),
        }
        self.caller = Some(caller);
    }

    fn arrive_at_proxy(&mut self, caller: &mut Caller, request: Request) {
        let (local, id) = (self.debtor_local(), request.hold);
        let acquires = match request.kind {
            RequestKind::Put => id > caller.granted,
            RequestKind::Renew => caller.rules == ProxyRules::RenewalAcquires,
            RequestKind::Delete if caller.at_proxy.as_ref().is_some_and(|it| it.id == id) => {
                return caller.release();
            }
            RequestKind::Delete => return,
        };
        if acquires && caller.at_proxy.is_none() && caller.credit.is_none() && self.trusts() {
            let session = self.sessions - 1;
            (caller.granted, caller.credit) = (caller.granted.max(id), Some((id, session)));
            caller.at_proxy = Some(ProxyHold {
                id,
                session,
                lease: caller.new_lease(local),
                is_revoked: false,
            });
        }
        let answer_at = match &caller.at_proxy {
            Some(hold) if hold.id == id && request.kind == RequestKind::Renew => {
                self.debtor_process.true_time(hold.lease.answer_at(local))
            }
            Some(_) | None => self.now,
        };
        caller
            .events
            .push((answer_at, CallerEvent::Answer(request, local)));
    }

    fn grant(&self, caller: &mut Caller, request: Request, received: Time) -> Option<Duration> {
        let hold = caller
            .at_proxy
            .as_mut()
            .filter(|it| it.id == request.hold)?;
        let (local, session) = (self.debtor_local(), self.debtor.as_ref());
        let deadline = session
            .and_then(|it| it.deadline())
            .filter(|it| local < *it);
        let valid_for = match caller.rules {
            ProxyRules::OutlastsGuard => deadline.map(|_| Duration::MAX),
            ProxyRules::ProxyIsRoot => Some(Duration::MAX),
            _ => deadline.map(|deadline| deadline.since(local)),
        };
        let is_valid = !hold.is_revoked && hold.session + 1 == self.sessions;
        let validity = valid_for.filter(|_| is_valid);
        let validity = validity.map(|valid_for| hold.lease.grant(received, local, valid_for));
        let expiry = self.debtor_process.true_time(hold.lease.kept_until());
        caller.events.push((expiry, CallerEvent::Expire));
        validity
    }

    fn proxy_fault(&mut self, caller: &mut Caller) {
        if self.now < FAULTS_UNTIL {
            caller
                .events
                .push((self.now + self.random.below(L), CallerEvent::Fault));
        }
        let (rules, local) = (caller.rules, self.debtor_local());
        match (self.random.below(8), &mut caller.at_proxy) {
            (0 | 1, _) => (caller.process).pause(self.now, self.random.below(2 * L), InPause::Runs),
            (2, Some(_)) if rules == ProxyRules::CloseReleases => caller.release(),
            (3, Some(_)) if rules == ProxyRules::RevocationReturns => caller.release(),
            (3, Some(hold)) => {
                hold.is_revoked = true;
                hold.lease.on_loss();
                let expiry = self.debtor_process.true_time(hold.lease.kept_until());
                caller
                    .events
                    .push((expiry.max(self.now), CallerEvent::Expire));
            }
            // The session fails, as after a gap in its sequence. A new one would end it.
            (4, Some(_)) => self.abandon_session(self.now),
            // The process ends. Its successor is another incarnation, which frees nothing.
            (5, Some(_)) => {
                caller.at_proxy = None;
                match (rules, &mut self.debtor) {
                    (ProxyRules::StopSendsBye, Some(session)) => {
                        session.bye(local, "stopping", &mut SessionEffects::new());
                        self.debtor_transmits();
                    }
                    (ProxyRules::ProvesExit | ProxyRules::ProxyIsRoot, _) => caller.let_rival_in(),
                    _ => {}
                }
                self.abandon_session(self.now + 2 * L);
            }
            (6 | 7, Some(_)) => self.hand_over(caller),
            _ => {}
        }
    }

    /// Replaces the proxy with a successor, which loads the session and the hold.
    fn hand_over(&mut self, caller: &mut Caller) {
        let saved_session = self.debtor.as_ref().and_then(DebtorSession::save);
        let (Some(session), Some(hold)) = (saved_session, &caller.at_proxy) else {
            return;
        };
        let mut saved = (hold.id, hold.lease.kept_until());
        match caller.first_saved {
            Some(first) if first.0 != hold.id => caller.first_saved = Some(saved),
            Some(first) if caller.rules == ProxyRules::LoadsTwice => saved = first,
            Some(_) => {}
            None => caller.first_saved = Some(saved),
        }

        // The requests that wait for an answer end with the process.
        for (at, event) in std::mem::take(&mut caller.events) {
            match event {
                CallerEvent::Answer(request, received) => {
                    if caller.rules == ProxyRules::AnswersAfterSave {
                        let validity = self.grant(caller, request, received);
                        let answer = CallerEvent::Receive(request, validity);
                        caller.events.push((self.now, answer));
                    }
                }
                _ => caller.events.push((at, event)),
            }
        }

        let started_at = self.now + self.random.below(L / 3);
        self.break_off();
        if self.random.one_in(4) && caller.rules != ProxyRules::ResumesWithoutHold {
            // The successor cannot restore the hold, so it leaves the session to expire.
            caller.at_proxy = None;
            return self.abandon_session(self.now + 2 * L);
        }
        let timeout = Duration::from_secs(10);
        self.debtor = DebtorSession::restore(session, Window::default(), timeout).ok();
        self.connect_at = Some(started_at);
        if caller.rules == ProxyRules::ResumesWithoutHold {
            return caller.release();
        }

        let lease = caller.new_lease(self.debtor_local()).restored(saved.1);
        assert_eq!(lease.kept_until(), saved.1, "a deadline has moved");
        caller
            .at_proxy
            .iter_mut()
            .for_each(|hold| hold.lease = lease);
        let expiry = self.debtor_process.true_time(saved.1).max(self.now);
        caller.events.push((expiry, CallerEvent::Expire));
    }

    /// Drops the session without notifying the creditor, and opens the next one at `connect_at`.
    fn abandon_session(&mut self, connect_at: u64) {
        self.debtor = None;
        self.connect_at = Some(connect_at);
    }
}
