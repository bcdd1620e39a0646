//! The simulated I/O driver for the debtor side of a process. It keeps a session with each cluster
//! member in the view.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::super::fake_host::DriftingHost;
use super::super::network::{ConnectionId, Side};
use super::super::plan::LEASE;
use super::{Fault, Line, Outbox, PacketHeader, Windows};
use crate::cluster::borrower::{BorrowerSession, Renewal};
use crate::id::{Incarnation, PeerId};
use crate::runtime::{Domain, Host as _, Prefetch};
use crate::session::packet::Packet;
use crate::session::{
    DebtorConfig, DebtorSession, EndReason, SessionEffect, SessionEffects, TerminationReason,
    Ticket,
};
use crate::time::Time;
use crate::view::{RootId, View};

/// Initial delay before reconnecting. The delay doubles after each consecutive failure, up to
/// [`AGAIN_MAX`].
const AGAIN: Duration = Duration::from_millis(50);
const AGAIN_MAX: Duration = Duration::from_millis(1_600);
/// How long a new session waits for its first responses.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A borrower's session with one cluster member.
#[derive(Debug)]
struct Upward {
    rules: BorrowerSession,
    session: DebtorSession,
    line: Option<Line>,
    /// When to reconnect.
    connect_at: Time,
    /// Whether the member has accepted the session on the current connection.
    is_welcome: bool,
}

/// The debtor side of a process, from its start until it dies.
#[derive(Debug)]
pub(in crate::testing::failover) struct Borrowing {
    pub(in crate::testing::failover) domain: Domain,
    pub(in crate::testing::failover) fake_host: Arc<DriftingHost>,
    pub(in crate::testing::failover) party: Incarnation,
    /// The request that a short-lived client sends with its hello to the resource's root.
    pub(in crate::testing::failover) prefetch: Option<Prefetch>,
    /// The members with which a short-lived client has no session until the next view.
    deferred: Vec<RootId>,
    name: Vec<u8>,
    windows: Windows,
    /// Number of sessions opened so far with each member.
    numbers: BTreeMap<RootId, u64>,
    /// The earliest time for the next session with each member.
    not_before: BTreeMap<RootId, Time>,
    /// The current reconnection backoff for each member.
    pauses: BTreeMap<RootId, Duration>,
    upward: BTreeMap<RootId, Upward>,
    peers: u64,
}

impl Borrowing {
    pub(in crate::testing::failover) fn new(
        name: &[u8],
        incarnation: Incarnation,
        domain: Domain,
        fake_host: Arc<DriftingHost>,
        windows: Windows,
    ) -> Self {
        Self {
            domain,
            fake_host,
            party: incarnation,
            prefetch: None,
            deferred: Vec::new(),
            name: name.to_vec(),
            windows,
            numbers: BTreeMap::new(),
            not_before: BTreeMap::new(),
            pauses: BTreeMap::new(),
            upward: BTreeMap::new(),
            peers: 0,
        }
    }

    /// Switches to a new view and forwards it on every session. Drops the sessions with members
    /// that have left, because no credit depends on those sessions anymore.
    pub(in crate::testing::failover) fn adopt(&mut self, view: &Arc<View>, out: &mut Outbox) {
        if self.domain.adopt(view).is_none() {
            return;
        }
        self.defer_sessions(view);

        let stamp = self.domain.stamps().highest();
        let header = PacketHeader {
            view: Some(view),
            stamp,
        };
        self.upward.retain(|root, upward| {
            if let Some(line) = &mut upward.line {
                line.tell(header, out);
                if !view.has(*root) {
                    line.close(out);
                }
            }
            view.has(*root)
        });
    }

    /// In its first view, a short-lived client has sessions only with the root of its prefetch and
    /// with one other member. It defers the others for longer than a real client does.
    fn defer_sessions(&mut self, view: &View) {
        for root in self.deferred.drain(..) {
            self.not_before.remove(&root);
        }

        if let (Some(prefetch), 0) = (&self.prefetch, self.peers) {
            let members = view.members().iter().map(|member| member.id());
            let others = members.filter(|&id| Some(id) != prefetch.root_in(view));
            self.deferred = others.skip(1).collect();
            let until = self.fake_host.now().after(LEASE / 2);
            self.not_before
                .extend(self.deferred.iter().map(|&root| (root, until)));
        }
    }

    /// Handles a packet received on one of the borrower's connections.
    pub(in crate::testing::failover) fn on_packet(
        &mut self,
        now: Time,
        id: ConnectionId,
        packet: Packet,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        self.domain.observe_stamp(packet.stamp);
        let Some(root) = self.whose(id) else {
            return Ok(());
        };
        let mut fx = SessionEffects::new();
        if let Some(upward) = self.upward.get_mut(&root) {
            upward.session.on_packet(now, packet.body, &mut fx);
        }
        self.work_off(now, root, fx, out)
    }

    /// Handles a broken connection.
    pub(in crate::testing::failover) fn on_broken(
        &mut self,
        now: Time,
        id: ConnectionId,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        let Some(root) = self.whose(id) else {
            return Ok(());
        };
        let mut fx = SessionEffects::new();
        let pause = self.pause(root);
        if let Some(upward) = self.upward.get_mut(&root) {
            upward.line = None;
            upward.is_welcome = false;
            upward.connect_at = now.after(pause);
            upward.session.on_disconnect(now, &mut fx);
        }
        self.work_off(now, root, fx, out)
    }

    /// Returns the member at the other end of a connection.
    pub(in crate::testing::failover) fn whose(&self, id: ConnectionId) -> Option<RootId> {
        let is_it = |upward: &Upward| upward.line.is_some_and(|line| line.id == id);
        let found = self.upward.iter().find(|(_, upward)| is_it(upward));
        found.map(|(&root, _)| root)
    }

    /// Handles all expired timers.
    pub(in crate::testing::failover) fn on_time(
        &mut self,
        now: Time,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        let roots: Vec<_> = self.upward.keys().copied().collect();
        for root in roots {
            let mut fx = SessionEffects::new();
            if let Some(upward) = self.upward.get_mut(&root)
                && upward.session.next_tick().is_some_and(|at| at <= now)
            {
                upward.session.on_tick(now, &mut fx);
            }
            self.work_off(now, root, fx, out)?;
            self.end_useless(now, root, out)?;
        }
        self.domain.on_deadline(now);
        self.hand_over(now, out)?;
        self.connect(now, out)
    }

    /// Ends a session that cannot be resumed, once no held lock depends on it.
    fn end_useless(&mut self, now: Time, root: RootId, out: &mut Outbox) -> Result<(), Fault> {
        let Some(upward) = self.upward.get_mut(&root) else {
            return Ok(());
        };
        let is_useless = upward.rules.lease().is_some() && !upward.session.can_resume();
        let mut fx = SessionEffects::new();
        if is_useless && !self.domain.is_held_over(upward.rules.peer) {
            upward
                .session
                .bye(now, "the session cannot continue", &mut fx);
        }
        self.work_off(now, root, fx, out)
    }

    /// Opens a session with each member that lacks one, and reconnects disconnected sessions.
    fn connect(&mut self, now: Time, out: &mut Outbox) -> Result<(), Fault> {
        let Some(view) = self.domain.view() else {
            return Ok(());
        };
        for member in view.members() {
            let root = member.id();
            if let Some(upward) = self.upward.get_mut(&root) {
                let waits = upward.line.is_none() && upward.session.can_resume();
                if waits && now >= upward.connect_at {
                    let mut fx = SessionEffects::new();
                    upward.session.reconnect(now, &mut fx);
                    upward.line = Some(Line::new(Side::Debtor, out.connect(root)));
                    out.counts.reconnections += 1;
                    self.work_off(now, root, fx, out)?;
                }
            } else if self.not_before.get(&root).is_none_or(|&at| now >= at) {
                self.open(now, root, out);
            }
        }
        Ok(())
    }

    fn open(&mut self, now: Time, root: RootId, out: &mut Outbox) {
        let number = self.numbers.entry(root).or_insert(0);
        *number += 1;
        self.peers += 1;
        let config = DebtorConfig {
            name: self.name.clone(),
            boot: self.party.boot,
            ticket: Ticket::default(),
            session: *number,
            reg: root.reg,
            capitals: Vec::new(),
            window: self.windows.window,
            patience: TIMEOUT,
        };
        let mut session = DebtorSession::connect(now, config);
        self.deferred.retain(|&deferred| deferred != root);

        let root_of = |prefetch: &Prefetch| prefetch.root_in(&*self.domain.view()?);
        let prefetch = self
            .prefetch
            .take_if(|prefetch| root_of(prefetch) == Some(root));
        if let Some(messages) = prefetch.and_then(|prefetch| prefetch.into_messages(&self.domain)) {
            let (request, withdrawal) = messages;
            session.push(request).expect("the window is empty");
            session = session.with_early_data();
            session.push(withdrawal).expect("the window has room");
            *out.counts.faults.entry("prefetch").or_default() += 1;
        }

        let upward = Upward {
            rules: BorrowerSession::new(PeerId(self.peers)),
            session,
            line: Some(Line::new(Side::Debtor, out.connect(root))),
            connect_at: now,
            is_welcome: false,
        };
        out.counts.sessions += 1;
        self.upward.insert(root, upward);
    }

    /// Returns the delay before the next connection attempt, and doubles the backoff.
    fn pause(&mut self, root: RootId) -> Duration {
        let next = self.pauses.entry(root).or_insert(AGAIN);
        let pause = *next;
        *next = (pause * 2).min(AGAIN_MAX);
        pause
    }

    /// Processes the events that a session has emitted, and any further events that they cause.
    fn work_off(
        &mut self,
        now: Time,
        root: RootId,
        mut fx: SessionEffects,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        while !fx.is_empty() {
            let effects: Vec<_> = fx.drain().collect();
            for effect in effects {
                self.on_effect(now, root, effect, &mut fx, out)?;
                self.hand_over(now, out)?;
            }
        }
        Ok(())
    }

    fn on_effect(
        &mut self,
        now: Time,
        root: RootId,
        effect: SessionEffect,
        fx: &mut SessionEffects,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        let Some(upward) = self.upward.get_mut(&root) else {
            return Ok(());
        };
        match effect {
            SessionEffect::Deliver(item) => {
                out.on_answer(&item);
                let peer = upward.rules.peer;
                let delivered = self.domain.deliver(peer, item);
                return delivered.map_err(|violation| Fault(format!("{root} {violation}")));
            }
            SessionEffect::Established(_) | SessionEffect::Resumed => {
                upward.is_welcome = true;
                self.pauses.remove(&root);
            }
            SessionEffect::Extended { deadline } => {
                let is_first = upward.rules.establish(&self.domain, Some(root), deadline);
                if !is_first && upward.rules.renew(&upward.session) == Renewal::TooLate {
                    upward.session.lapse(fx);
                }
            }
            SessionEffect::Disconnected(why) => {
                check_reason(root, &why)?;
                upward.is_welcome = false;
                if let Some(line) = upward.line.take() {
                    line.close(out);
                    let pause = self.pause(root);
                    if let Some(upward) = self.upward.get_mut(&root) {
                        upward.connect_at = now.after(pause);
                    }
                }
            }
            SessionEffect::Ended(why) => check_reason(root, &why)?,
            SessionEffect::Void(why) => {
                out.note(|| format!("  its session with {root} is terminated: {why}"));
                if let TerminationReason::Ended(why) = &why {
                    check_reason(root, why)?;
                }
                upward.rules.on_terminated(&self.domain, &why);
                let allowed_at = upward.rules.next_session_at(now);
                let retry_at = now.after(self.pause(root));
                self.not_before.insert(root, allowed_at.max(retry_at));
            }
            SessionEffect::JeopardyStarted { .. } => out.counts.jeopardies += 1,
            SessionEffect::ClaimsSaid { .. } => {}
            SessionEffect::Silent | SessionEffect::Heard | SessionEffect::JeopardyCleared => {}
        }
        Ok(())
    }

    /// Moves outgoing messages from the `Domain` into the sessions.
    pub(in crate::testing::failover) fn hand_over(
        &mut self,
        now: Time,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        while let Some((peer, item)) = self.fake_host.take() {
            let found = self
                .upward
                .iter_mut()
                .find(|(_, one)| one.rules.peer == peer);
            let Some((&root, upward)) = found else {
                continue;
            };
            let mut fx = SessionEffects::new();
            if let Err(full) = upward.session.push(item) {
                out.counts.overruns += 1;
                let why = EndReason::Overrun(full);
                upward.session.abandon(now, why, &mut fx);
            }
            self.work_off(now, root, fx, out)?;
        }
        for (peer, epoch) in self.fake_host.take_claimed() {
            if let Some(upward) = self.upward.values_mut().find(|one| one.rules.peer == peer) {
                upward.session.say_claims(epoch);
            }
        }
        Ok(())
    }

    /// Sends the sessions' pending packets, and closes the connections of disconnected sessions.
    pub(in crate::testing::failover) fn transmit(&mut self, now: Time, out: &mut Outbox) {
        let view = self.domain.view();
        let stamp = self.domain.stamps().highest();
        let header = PacketHeader {
            view: view.as_ref(),
            stamp,
        };
        self.upward.retain(|_, upward| {
            let Some(line) = &mut upward.line else {
                return upward.session.termination_reason().is_none();
            };
            while let Some(body) = upward.session.transmit(now, self.windows.batch) {
                line.say(header, body, out);
            }
            if !upward.session.is_connected() {
                line.close(out);
                upward.line = None;
                upward.is_welcome = false;
            }
            upward.session.termination_reason().is_none()
        });
    }

    /// Returns `true` if the borrower has an open session with every member. Until it does, the
    /// borrower queries other nodes for the view.
    pub(in crate::testing::failover) fn is_settled(&self) -> bool {
        let is_well = |upward: &Upward| upward.is_welcome && upward.session.is_open();
        !self.upward.is_empty() && self.upward.values().all(is_well)
    }

    pub(in crate::testing::failover) fn next_tick(&self) -> Time {
        let mut next = self.domain.next_deadline().unwrap_or(Time::MAX);
        for upward in self.upward.values() {
            next = next.min(upward.session.next_tick().unwrap_or(Time::MAX));
            if upward.line.is_none() && upward.session.can_resume() {
                next = next.min(upward.connect_at);
            }
        }
        if let Some(view) = self.domain.view() {
            for member in view.members() {
                let root = member.id();
                if !self.upward.contains_key(&root) {
                    let at = self.not_before.get(&root);
                    next = next.min(at.copied().unwrap_or(Time::ZERO));
                }
            }
        }
        next
    }

    /// Gracefully closes the session with each server.
    pub(in crate::testing::failover) fn bye(&mut self, out: &mut Outbox) -> Result<(), Fault> {
        let now = self.fake_host.now();
        let roots: Vec<_> = self.upward.keys().copied().collect();
        for root in roots {
            let mut fx = SessionEffects::new();
            if let Some(upward) = self.upward.get_mut(&root) {
                upward.session.bye(now, "the process is stopping", &mut fx);
            }
            self.work_off(now, root, fx, out)?;
        }
        self.transmit(now, out);
        Ok(())
    }
}

/// Fails if a session ended because of a protocol violation. All simulated peers are well-behaved.
fn check_reason(root: RootId, why: &EndReason) -> Result<(), Fault> {
    match why {
        EndReason::Misbehaved(_) | EndReason::Wronged { .. } => {
            Err(Fault(format!("the session with {root} ended: {why}")))
        }
        _ => Ok(()),
    }
}
