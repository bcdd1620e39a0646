//! Simulation tests of lease safety between one debtor and one creditor under arbitrary faults.
//!
//! Both sides run the real state machines. Each has its own clock, with an arbitrary offset and a
//! rate within 1 ± 2 %. Half of the runs use the extreme rates.
//!
//! Connections are ordered streams with arbitrary delays. After a cut, which may affect only one
//! direction, nothing more is delivered. Either end may notice a cut late or never. A debtor that
//! receives nothing for half a lease period drops its connection, reconnects and resumes the
//! session. The hello of an earlier connection may arrive after that of a later one. Either process
//! may pause for up to two lease periods.
//!
//! These invariants are checked before and after every event, using the simulation's true time:
//!
//! * The debtor never considers its lease valid after the creditor has reclaimed the session's
//!   credit.
//! * No item arrives under an idle lease, which the creditor may end early.
//! * An expired lease never becomes valid again.
//! * A session that had a lease is never withdrawn.
//! * Items arrive in order and exactly once, across any number of connections.
//!
//! After the faults stop, the debtor must have a valid lease again, and every item sent in the last
//! session must have arrived. Without faults, the lease never expires. If the only faults are
//! broken connections, the first session lasts for the whole run. To show that the checks can fail,
//! each lease rule is broken in turn, and the simulation must find a violation.
//!
//! A run is determined by its seed, which is printed on failure. `RM_SEED=n` runs only that seed,
//! and `RM_SEEDS=n` runs the first `n` seeds.

#![allow(
    clippy::disallowed_methods,
    reason = "a test reads its seed from the environment"
)]

mod caller;
mod checks;
mod faults;
mod model;
mod options;
mod rules;
mod scenarios;
mod talk;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use caller::{Caller, ProxyRules};
use faults::Faults;
use model::{Connection, MS, Process, SEEDS, seeds};
use options::Options;
use rm_core::access::Identity;
use rm_core::id::{Boot, PeerId};
use rm_core::lease::LeaseTerms;
use rm_core::testing::random::Random;
use rm_core::time::Time;
use rm_protocol::session::packet::{Body, Hello};
use rm_protocol::session::{
    Admission, CreditorConfig, CreditorSession, CreditorSessions, DebtorConfig, DebtorSession,
    Membership, SessionEffect, SessionEffects, TerminationReason, Ticket, Window,
};
use rules::Rules;

const L: u64 = 15_000 * MS;
/// The time at which fault injection stops. The run continues for `HEALED_FOR` afterward.
const FAULTS_UNTIL: u64 = 12 * L;
const HEALED_FOR: u64 = 8 * L;
/// The time at which the debtor and the creditor stop sending messages, so that all messages can
/// arrive before the run ends.
const TALK_UNTIL: u64 = FAULTS_UNTIL + HEALED_FOR - 2 * L;
const EVENTS_MAX: u32 = 200_000;

#[derive(Clone, Copy, Debug)]
enum Event {
    /// The caller's event with this index.
    Caller(usize),
    ConnectDebtor,
    Fault,
    /// A packet or a disconnect reaches the debtor on the given connection.
    Down(usize),
    Up(usize),
    TickCreditor(usize),
    TickDebtor,
    Talk,
}

struct World {
    rules: Rules,
    faults: Faults,
    options: Options,
    caller: Option<Caller>,
    /// The number of renewals that resulted in an idle lease.
    idle_renewals: u32,
    random: Random,
    now: u64,
    debtor_process: Process,
    creditor_process: Process,
    /// All connections so far. The debtor uses the last one.
    connections: Vec<Connection>,
    /// The number of sessions that the debtor has opened. The current session has index
    /// `sessions - 1`.
    sessions: usize,
    debtor: Option<DebtorSession>,
    connect_at: Option<u64>,
    /// The number of times a session was resumed on a new connection.
    resumed: usize,
    /// The lease deadline on the debtor's clock under deliberately broken lease rules. The broken
    /// rules verify that the checks can fail.
    broken_validity: Option<Time>,
    creditors: BTreeMap<usize, CreditorSession>,
    /// The connection that each creditor session uses.
    used: BTreeMap<usize, usize>,
    registry: CreditorSessions,
    /// For each session, the time of the last renewal received, on the creditor's clock.
    received: BTreeMap<usize, Time>,
    taken_back: BTreeSet<usize>,
    /// The session whose lease was valid at the last check. Sessions whose lease has expired are in
    /// `lost`.
    trusted: Option<usize>,
    lost: BTreeSet<usize>,
    fault_at: u64,
    talk_at: u64,
    /// For each session, the number of messages sent in each direction. `heard` has the numbers
    /// received.
    said: BTreeMap<usize, [u64; 2]>,
    heard: BTreeMap<usize, [u64; 2]>,
    jeopardies: u32,
}

type Verdict = Result<(), String>;

impl World {
    fn new(seed: u64, rules: Rules, faults: Faults) -> Self {
        let mut random = Random::new(seed);
        Self {
            rules,
            faults,
            options: Options::default(),
            caller: None,
            idle_renewals: 0,
            now: 0,
            debtor_process: Process::new(&mut random),
            creditor_process: Process::new(&mut random),
            connections: Vec::new(),
            sessions: 0,
            resumed: 0,
            used: BTreeMap::new(),
            debtor: None,
            connect_at: Some(0),
            broken_validity: None,
            creditors: BTreeMap::new(),
            registry: CreditorSessions::new(1, 1_000),
            received: BTreeMap::new(),
            taken_back: BTreeSet::new(),
            trusted: None,
            lost: BTreeSet::new(),
            fault_at: random.below(2 * L),
            talk_at: 0,
            said: BTreeMap::new(),
            heard: BTreeMap::new(),
            jeopardies: 0,
            random,
        }
    }

    fn run(&mut self) -> Verdict {
        for _ in 0..EVENTS_MAX {
            let (at, event) = self.next_event();
            if at > FAULTS_UNTIL + HEALED_FOR {
                return self.check_recovered();
            }
            assert!(at >= self.now, "{event:?} in the past");
            self.now = at;
            self.check()?;
            self.handle(event)?;
            self.check()?;
        }
        Err(format!(
            "{EVENTS_MAX} events by {} s",
            self.now / 1_000 / MS
        ))
    }

    /// Returns the earliest event. Packets take precedence over timers that are due at the same
    /// time.
    fn next_event(&self) -> (u64, Event) {
        let debtor_runs = |at: u64| at.max(self.debtor_process.paused_until).max(self.now);
        let creditor_runs = |at: u64| at.max(self.creditor_process.paused_until).max(self.now);
        let mut events = Vec::new();
        if self.talk_at < TALK_UNTIL {
            events.push((creditor_runs(self.talk_at), Event::Talk));
        }
        for (n, connection) in self.connections.iter().enumerate() {
            let up = connection.up.next_at();
            events.extend(up.map(|at| (creditor_runs(at), Event::Up(n))));
            let down = connection.down.next_at();
            events.extend(down.map(|at| (debtor_runs(at), Event::Down(n))));
        }
        if self.faults != Faults::None && self.fault_at < FAULTS_UNTIL {
            events.push((self.fault_at.max(self.now), Event::Fault));
        }
        let caller = self.caller.as_ref();
        let of_caller = caller.and_then(|it| it.next_event(&self.debtor_process));
        events.extend(of_caller.map(|(at, index)| (at.max(self.now), Event::Caller(index))));
        let resumes = self.debtor.as_ref().is_some_and(DebtorSession::can_resume);
        if resumes || !caller.is_some_and(Caller::delays_next_session) {
            events.extend(
                self.connect_at
                    .map(|at| (debtor_runs(at), Event::ConnectDebtor)),
            );
        }
        if let Some(local) = self.debtor.as_ref().and_then(DebtorSession::next_tick) {
            let at = self.debtor_process.true_time(local) + self.debtor_process.lateness;
            events.push((debtor_runs(at), Event::TickDebtor));
        }
        for (&n, session) in &self.creditors {
            if let Some(local) = session.next_tick() {
                let at = self.creditor_process.true_time(local) + self.creditor_process.lateness;
                events.push((creditor_runs(at), Event::TickCreditor(n)));
            }
        }
        events
            .into_iter()
            .min_by_key(|&(at, _)| at)
            .expect("there is always a lease to renew")
    }

    fn handle(&mut self, event: Event) -> Verdict {
        match event {
            Event::Caller(index) => self.handle_caller(index),
            Event::ConnectDebtor => self.connect()?,
            Event::Down(n) => self.arrive_down(n)?,
            Event::Fault if self.options.restarts && self.random.one_in(2) => self.restart(),
            Event::Fault => self.fault(),
            Event::Talk => self.talk(),
            Event::TickCreditor(n) => {
                let (local, mut fx) = (self.creditor_local(), SessionEffects::new());
                let session = self
                    .creditors
                    .get_mut(&n)
                    .expect("a session with a timer exists");
                session.on_tick(local, &mut fx);
                self.creditor_did(n, &mut fx)?;
            }
            Event::TickDebtor => {
                let (local, mut fx) = (self.debtor_local(), SessionEffects::new());
                let session = self.debtor.as_mut().expect("a session with a timer exists");
                session.on_tick(local, &mut fx);
                self.debtor_did(&mut fx)?;
            }
            Event::Up(n) => self.arrive_up(n)?,
        }
        self.reclaim_by_broken_rules();
        Ok(())
    }

    /// Resumes the current session if possible, and otherwise opens a new one.
    fn connect(&mut self) -> Verdict {
        self.connect_at = None;
        let local = self.debtor_local();
        let mut fx = SessionEffects::new();
        let resumes = self.debtor.as_ref().is_some_and(DebtorSession::can_resume);
        if let Some(debtor) = self.debtor.as_mut().filter(|_| resumes) {
            debtor.reconnect(local, &mut fx);
            self.connections.push(self.new_connection());
            return self.debtor_did(&mut fx);
        }
        self.broken_validity = None;
        self.connections.push(self.new_connection());
        // A withdrawal uses the number that follows its session's.
        self.sessions += 1 + usize::from(self.options.early_data && self.sessions > 0);
        let config = DebtorConfig {
            name: b"debtor".to_vec(),
            boot: Boot(1),
            ticket: Ticket::default(),
            session: self.sessions as u64,
            reg: 0,
            capitals: Vec::new(),
            window: Window::default(),
            patience: Duration::from_secs(10),
        };
        self.debtor = Some(self.prepare(DebtorSession::connect(local, config)));
        self.debtor_transmits();
        Ok(())
    }

    fn arrive_down(&mut self, n: usize) -> Verdict {
        let packet = self.connections[n].down.packets.pop_front();
        let is_current = n + 1 == self.connections.len();
        let (local, mut fx) = (self.debtor_local(), SessionEffects::new());
        let Some(session) = self.debtor.as_mut().filter(|_| is_current) else {
            self.connections[n].down.end_at = None;
            return Ok(());
        };
        match packet {
            Some((_, body)) => {
                let answer = match &body {
                    Body::RenewAck { sent, length } => Some((*sent, *length)),
                    _ => None,
                };
                session.on_packet(local, body, &mut fx);
                if let Some((sent, length)) = answer {
                    self.validity_by_broken_rules(local, Time::from_nanos(sent), length);
                }
            }
            None => {
                self.connections[n].down.end_at = None;
                session.on_disconnect(local, &mut fx);
            }
        }
        self.debtor_did(&mut fx)
    }

    fn arrive_up(&mut self, connection: usize) -> Verdict {
        let packet = self.connections[connection].up.packets.pop_front();
        if let Some((_, Body::Hello(hello))) = packet {
            return self.on_hello(connection, &hello);
        }
        // The creditor no longer reads from a connection once a newer connection has replaced it.
        let mut used = self.used.iter().filter(|&(_, &used)| used == connection);
        let session = used.next().map(|(&n, _)| n);
        let (local, mut fx) = (self.creditor_local(), SessionEffects::new());
        let Some(n) = session else {
            self.connections[connection].up.end_at = None;
            return Ok(());
        };
        let session = self
            .creditors
            .get_mut(&n)
            .expect("the connection has a session");
        match packet {
            Some((_, body)) => {
                if matches!(body, Body::Renew { .. }) {
                    self.received.insert(n, local);
                }
                session.on_packet(local, body, &mut fx);
            }
            None => {
                self.connections[connection].up.end_at = None;
                if self.rules == Rules::BreakTakesBack {
                    self.taken_back.insert(n);
                }
                session.on_disconnect(&mut fx);
            }
        }
        self.creditor_did(n, &mut fx)
    }

    fn on_hello(&mut self, connection: usize, hello: &Hello) -> Verdict {
        let (local, mut fx) = (self.creditor_local(), SessionEffects::new());
        let n = hello.session as usize - 1;
        match self
            .registry
            .admit(hello, &Identity::anonymous(), PeerId(n as u64))
        {
            Admission::New => {}
            Admission::Succeeds { ends } => {
                let old = ends.0 as usize;
                if let Some(session) = self.creditors.get_mut(&old) {
                    session.on_superseded(&mut fx);
                    self.creditor_did(old, &mut fx)?;
                }
            }
            Admission::Resumes { peer } => {
                let n = peer.0 as usize;
                let session = self.creditors.get_mut(&n).expect("the session is open");
                if session.resume(local, hello, &mut fx).is_err() {
                    return self.is_gone(connection);
                }
                self.used.insert(n, connection);
                return self.creditor_did(n, &mut fx);
            }
            Admission::Gone { .. } => return self.is_gone(connection),
            Admission::Refused(refusal) => return Err(refusal.to_string()),
        }
        let mut session = CreditorSession::accept(local, &creditor_config(), hello);
        if let Some(early) = hello
            .options
            .early
            .clone()
            .filter(|_| !self.random.one_in(4))
        {
            session.on_early_data(local, early, &mut fx);
        }
        self.received.insert(n, local);
        self.creditors.insert(n, session);
        self.used.insert(n, connection);
        self.creditor_did(n, &mut fx)
    }

    /// Responds with `Gone` to a `Hello` that is outdated, or whose session's credit has been
    /// reclaimed.
    fn is_gone(&mut self, connection: usize) -> Verdict {
        let reason = String::new();
        let pipe = &mut self.connections[connection].down;
        pipe.send(self.now, Body::Gone { reason }, &mut self.random);
        Ok(())
    }

    fn debtor_did(&mut self, fx: &mut SessionEffects) -> Verdict {
        let n = self.sessions - 1;
        let mut is_unresponsive = false;
        for effect in fx.drain() {
            match effect {
                SessionEffect::Deliver(_) if self.is_idle() => {
                    return Err("an item arrived under an idle lease".to_owned());
                }
                SessionEffect::Extended { .. } if self.options.idles => self.go_idle(),
                SessionEffect::Extended { .. } if self.options.renews_early => {
                    self.debtor.iter_mut().for_each(DebtorSession::renew_early);
                }
                SessionEffect::Deliver(item) => {
                    talk::hear(&mut self.heard.entry(n).or_default()[1], &item)?
                }
                SessionEffect::Disconnected(why) => {
                    if self.faults == Faults::None {
                        return Err(format!("broken without a fault: {why}"));
                    }
                    self.connect_at = Some(self.now + self.random.below(500) * MS);
                }
                SessionEffect::Resumed => self.resumed += 1,
                SessionEffect::Silent => is_unresponsive = true,
                SessionEffect::Ended(why) => {
                    if self.faults != Faults::All {
                        return Err(format!("ended without a fault: {why}"));
                    }
                    // Simulate two kinds of debtor: one keeps its locks, and the other holds
                    // nothing and disconnects.
                    if self.random.one_in(2) && !self.caller.as_ref().is_some_and(Caller::is_held) {
                        let local = self.debtor_local();
                        let debtor = self.debtor.as_mut().expect("the session just ended");
                        debtor.bye(local, "nothing held", &mut SessionEffects::new());
                        self.broken_validity = None;
                    }
                }
                SessionEffect::JeopardyStarted { .. } => self.jeopardies += 1,
                SessionEffect::Void(why) if self.faults != Faults::All => {
                    return Err(format!("terminated without a reason: {why}"));
                }
                SessionEffect::Established(_)
                | SessionEffect::Extended { .. }
                | SessionEffect::JeopardyCleared
                | SessionEffect::Heard
                | SessionEffect::ClaimsSaid { .. }
                | SessionEffect::Void(_) => {}
            }
        }
        if is_unresponsive && let Some(debtor) = &mut self.debtor {
            let mut fx = SessionEffects::new();
            debtor.on_disconnect(self.debtor_process.local(self.now), &mut fx);
            return self.debtor_did(&mut fx);
        }
        self.debtor_transmits();
        self.withdraw()
    }

    fn debtor_transmits(&mut self) {
        let local = self.debtor_local();
        let batch = Window {
            items: 4,
            bytes: usize::MAX,
        };
        let trusts = self.trusts();
        let Some(session) = self.debtor.as_mut() else {
            return;
        };
        let pipe = &mut self.connections.last_mut().expect("it is connected").up;
        while let Some(body) = session.transmit(local, batch) {
            // Do not send `Bye` while the debtor still considers its lease valid, which can happen
            // under the deliberately broken lease rules.
            if !(trusts && matches!(body, Body::Bye { .. })) {
                pipe.send(self.now, body, &mut self.random);
            }
        }
        let over = session.termination_reason().is_some() && !trusts;
        if over && self.connect_at.is_none() {
            self.connect_at = Some(self.now + self.random.below(2_000) * MS);
        }
    }

    fn creditor_did(&mut self, n: usize, fx: &mut SessionEffects) -> Verdict {
        let Some(session) = self.creditors.get_mut(&n) else {
            return Ok(());
        };
        for effect in fx.drain() {
            match effect {
                SessionEffect::Deliver(item) => {
                    talk::hear(&mut self.heard.entry(n).or_default()[0], &item)?
                }
                SessionEffect::Void(why) => {
                    if self.faults != Faults::All {
                        return Err(format!("terminated without a reason: {why}"));
                    }
                    self.taken_back.insert(n);
                    self.registry.remove(session.party(), PeerId(n as u64));
                }
                _ => {}
            }
        }
        let pipe = &mut self.connections[self.used[&n]].down;
        while let Some(body) = session.transmit(Membership::Good, Window::default()) {
            pipe.send(self.now, body, &mut self.random);
        }
        if matches!(
            session.termination_reason(),
            Some(TerminationReason::TakenBack)
        ) {
            pipe.end_at = Some(self.now);
        }
        Ok(())
    }

    /// Makes the debtor and the creditor each send one numbered message.
    fn talk(&mut self) {
        self.talk_at = self.now + self.random.below(1_500) * MS + MS;
        if self.options.idles && self.now < FAULTS_UNTIL && self.random.one_in(4) {
            self.talk_at += self.random.below(5 * L);
        }
        let Some(n) = self.sessions.checked_sub(1) else {
            return;
        };
        let said = self.said.entry(n).or_default();
        if self.now >= self.debtor_process.paused_until
            && let Some(debtor) = &mut self.debtor
        {
            said[0] += 1;
            debtor.push(talk::upward(said[0])).expect("room");
        }
        if let Some(creditor) = self.creditors.get_mut(&n) {
            said[1] += 1;
            creditor.push(talk::downward(said[1])).expect("room");
            let mut nothing = SessionEffects::new();
            self.creditor_did(n, &mut nothing)
                .expect("no check can fail without effects");
        }
        if self.now >= self.debtor_process.paused_until {
            self.debtor_transmits();
        }
    }

    fn debtor_local(&self) -> Time {
        self.debtor_process.local(self.now)
    }

    fn creditor_local(&self) -> Time {
        self.creditor_process.local(self.now)
    }
}

fn creditor_config() -> CreditorConfig {
    CreditorConfig {
        name: b"creditor".to_vec(),
        boot: Boot(2),
        reg: 1,
        terms: LeaseTerms::default(),
        claimed: LeaseTerms::default().length(),
        window: Window::default(),
    }
}
