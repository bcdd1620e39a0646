//! A simulated client, which has a session with every member and holds a few write locks.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::id::{NodeId, PeerId, ResourceKey};
use rm_core::runtime::{Acquire, Ask, Domain, Handle, Held, Role};
use rm_core::time::Time;
use rm_core::view::{RootId, View};
use rm_protocol::cluster::borrower::{Borrower, BorrowerSession, Renewal};
use rm_protocol::session::packet::Body;
use rm_protocol::session::{
    DebtorConfig, DebtorSession, SessionEffect, SessionEffects, Ticket, Window,
};
use rm_rwlock::RwLockType;

use super::host::{Output, QueueHost, client_name, incarnation};
use super::network::{Address, Flight, Network};

/// The number of locks that each client holds, and the length of their names.
const LOCKS: usize = 12;
const NAME_BYTES: usize = 120;

type Lock = Handle<RwLockType>;

/// The session with one member. Its peer ID is the member's registration.
struct MemberSession {
    session: DebtorSession,
    rules: BorrowerSession,
}

pub(super) struct Client {
    index: usize,
    domain: Domain,
    borrower: Borrower,
    host: Arc<QueueHost>,
    sessions: BTreeMap<RootId, MemberSession>,
    requests: Vec<Acquire<RwLockType, Lock>>,
    guards: Vec<Held<RwLockType, Lock>>,
    /// The time of the next work.
    due: Time,
}

impl Client {
    pub(super) fn new(index: usize, network: &Network) -> Self {
        let (host, domain) =
            QueueHost::with_domain(&client_name(index), Role::Debtor, &network.clock);
        Self {
            index,
            domain,
            borrower: Borrower::default(),
            host,
            sessions: BTreeMap::new(),
            requests: Vec::new(),
            guards: Vec::new(),
            due: Time::MAX,
        }
    }

    /// Connects to the members of `view`, and requests all locks.
    pub(super) fn start(&mut self, view: &Arc<View>, network: &mut Network) {
        self.adopt(view, network.now());
        for number in 0..LOCKS {
            let directory = format!("tenants/{}/", self.index);
            let id = NodeId::of_name(format!("{directory}{number}").as_bytes()).0;
            let name = format!("{directory:x<width$}/{id:016x}", width = NAME_BYTES - 17);
            let key = ResourceKey::new(name.as_bytes()).expect("a valid name");
            let lock = self.domain.resource(&key).expect("the cache has room");
            self.requests
                .push(Acquire::new(lock, Ask::new(RwLockType::default().write())));
        }
        self.due = Time::ZERO;
        self.work(network);
    }

    pub(super) fn holds_all(&self) -> bool {
        self.guards.len() == LOCKS && self.guards.iter().all(Held::is_valid)
    }

    /// Returns `true` if the roots of the view `epoch` have answered all claims.
    pub(super) fn has_claimed(&self, epoch: u32) -> bool {
        self.epoch() == epoch && !Driver::of(&self.domain).is_claiming()
    }

    fn epoch(&self) -> u32 {
        self.domain.view().map_or(0, |view| view.epoch())
    }

    fn adopt(&mut self, view: &Arc<View>, now: Time) {
        if Driver::of(&self.domain).adopt(view).is_none() {
            return;
        }

        self.sessions.retain(|&id, _| view.has(id));
        for member in view.members() {
            let name = client_name(self.index);
            let config = DebtorConfig {
                boot: incarnation(&name).boot,
                name: name.into_bytes(),
                ticket: Ticket::default(),
                session: self.borrower.next_number(),
                reg: member.reg,
                capitals: Vec::new(),
                window: Window::default(),
                patience: Duration::from_secs(3),
            };
            self.sessions.entry(member.id()).or_insert_with(|| {
                let session = DebtorSession::connect(now, config);
                let root = Some(member.id());
                let session = self.borrower.with_prefetches(session, root, &self.domain);
                let rules = BorrowerSession::new(PeerId(member.reg));
                MemberSession { session, rules }
            });
        }
    }

    pub(super) fn receive(&mut self, Flight { from, body, .. }: Flight, network: &Network) {
        self.due = Time::ZERO;
        if let Body::View(view) = &body {
            return self.adopt(view, network.now());
        }

        if let Address::Member(id) = from
            && let Some(member) = self.sessions.get_mut(&id)
        {
            let mut effects = SessionEffects::new();
            member.session.on_packet(network.now(), body, &mut effects);
            member.apply(id, &mut effects, &self.domain);
        }
    }

    /// Runs the work that is due, and sends all pending packets.
    pub(super) fn work(&mut self, network: &mut Network) {
        let now = network.now();
        if now < self.due {
            return;
        }
        Driver::of(&self.domain).on_deadline(now);
        self.poll_requests();

        for (peer, output) in self.host.take() {
            let member = self.sessions.iter_mut().find(|(id, _)| id.reg == peer.0);
            match (member, output) {
                (Some((_, member)), Output::Item(item)) => {
                    member.session.push(item).expect("the window has room");
                }
                (Some((_, member)), Output::ClaimsSaid { epoch }) => {
                    member.session.say_claims(epoch)
                }
                (None, _) => {}
            }
        }

        let epoch = self.epoch();
        for (&id, member) in &mut self.sessions {
            let mut effects = SessionEffects::new();
            member.session.on_tick(now, &mut effects);
            member.apply(id, &mut effects, &self.domain);
            while let Some(body) = member.session.transmit(now, Window::default()) {
                network.send(
                    Address::Client(self.index),
                    Address::Member(id),
                    epoch,
                    body,
                );
            }
        }

        let ticks = self
            .sessions
            .values()
            .filter_map(|member| member.session.next_tick());
        self.due = ticks
            .chain(Driver::of(&self.domain).next_deadline())
            .min()
            .unwrap_or(Time::MAX);
    }

    fn poll_requests(&mut self) {
        let mut cx = Context::from_waker(Waker::noop());
        self.requests.retain_mut(|request| {
            let Poll::Ready(outcome) = Pin::new(request).poll(&mut cx) else {
                return true;
            };
            self.guards.push(outcome.expect("the lock is free"));
            false
        });
    }
}

impl MemberSession {
    fn apply(&self, id: RootId, effects: &mut SessionEffects, domain: &Domain) {
        let Self { session, rules } = self;
        for effect in effects.drain() {
            match effect {
                SessionEffect::Deliver(item) => {
                    Driver::of(domain)
                        .deliver(rules.peer, item)
                        .expect("a valid message");
                }
                SessionEffect::Extended { deadline } => {
                    let is_first = rules.establish(domain, Some(id), deadline);
                    assert!(is_first || rules.renew(session) == Renewal::Extended);
                }
                SessionEffect::Void(why) => panic!("a session has ended: {why}"),
                _ => {}
            }
        }
    }
}
