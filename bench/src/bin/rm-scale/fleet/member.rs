//! A simulated member: its lender, and its sessions with the clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use rm_core::driver::Driver;
use rm_core::id::{Boot, PeerId};
use rm_core::lease::LeaseTerms;
use rm_core::runtime::{Domain, Role};
use rm_core::time::Time;
use rm_core::view::{Member, RootId, View};
use rm_protocol::cluster::{Adopted, Frozen, Lender, Route};
use rm_protocol::session::packet::Body;
use rm_protocol::session::{
    CreditorConfig, CreditorSession, Membership, SessionEffect, SessionEffects, Window,
};

use super::LEASE;
use super::host::{Output, QueueHost};
use super::network::{Address, Flight, Network};

pub(super) struct Server {
    pub(super) lender: Lender,
    domain: Domain,
    host: Arc<QueueHost>,
    config: CreditorConfig,
    sessions: BTreeMap<PeerId, CreditorSession>,
    /// The sessions that may have packets to send.
    changed: Vec<PeerId>,
}

impl Server {
    pub(super) fn new(member: &Member, network: &Network) -> Self {
        let role = Role::Root {
            epoch: 0,
            grace: false,
        };
        let (host, domain) = QueueHost::with_domain(&member.address, role, &network.clock);
        let mut lender = Lender::new(member.id(), &domain);
        lender.on_good_until(network.now(), Time::MAX);

        let config = CreditorConfig {
            name: member.name.clone(),
            boot: Boot(member.reg),
            reg: member.reg,
            terms: LeaseTerms::new(LEASE).expect("a valid lease"),
            claimed: LEASE,
            window: Window::default(),
        };
        Self {
            lender,
            domain,
            host,
            config,
            sessions: BTreeMap::new(),
            changed: Vec::new(),
        }
    }

    pub(super) const fn id(&self) -> RootId {
        self.lender.id()
    }

    fn view(&self) -> Arc<View> {
        Arc::clone(self.lender.view().expect("a member starts with a view"))
    }

    pub(super) fn adopt(&mut self, view: &Arc<View>, network: &mut Network) {
        let frozen = |peer| {
            let session = self.sessions.get(&peer)?;
            let (party, until) = (session.party(), session.take_back_at()?);
            Some(Frozen { party, until })
        };
        assert_eq!(
            self.lender.adopt(network.now(), view, &frozen),
            Adopted::Present
        );

        for &peer in self.sessions.keys() {
            self.send(client_at(peer), Body::View(Arc::clone(view)), network);
        }
    }

    pub(super) fn receive(&mut self, Flight { from, body, .. }: Flight, network: &mut Network) {
        let now = network.now();
        let peer = match from {
            Address::Client(index) => PeerId(index as u64),
            Address::Member(id) => {
                if let Some(response) = self.lender.on_message(now, id, Route::Direct, body) {
                    self.send(from, response, network);
                }
                return;
            }
        };
        self.changed.push(peer);

        let mut effects = SessionEffects::new();
        if let Body::Hello(hello) = body {
            let mut session = CreditorSession::accept(now, &self.config, &hello);
            let early = hello.options.early.expect("a client renews with its hello");
            session.on_early_data(now, early, &mut effects);
            self.sessions.insert(peer, session);
            return self.send(from, Body::View(self.view()), network);
        }

        let session = self.sessions.get_mut(&peer).expect("a hello comes first");
        session.on_packet(now, body, &mut effects);
        for effect in effects.drain() {
            match effect {
                SessionEffect::Deliver(item) => {
                    Driver::of(&self.domain)
                        .deliver(peer, item)
                        .expect("a valid message");
                }
                SessionEffect::ClaimsSaid { epoch } => {
                    self.lender.on_claims_said(now, session.party(), epoch);
                }
                SessionEffect::Heard => Driver::of(&self.domain).on_debtor_heard(peer),
                other => panic!("a healthy session reports {other:?}"),
            }
        }
    }

    /// Runs the work that is due, and sends all pending packets. No session needs its timer, because
    /// every client renews its lease.
    pub(super) fn work(&mut self, network: &mut Network) {
        // Batches take CPU time, but no round trip.
        let now = network.now();
        loop {
            self.lender.on_tick(now);
            Driver::of(&self.domain).on_deadline(now);
            for id in self.view().members().iter().map(Member::id) {
                while let Some(body) = self.lender.say(now, id) {
                    self.send(Address::Member(id), body, network);
                }
            }
            if self.lender.next_tick().is_none_or(|due| due > now) {
                break;
            }
        }

        for (peer, output) in self.host.take() {
            if let (Output::Item(item), Some(session)) = (output, self.sessions.get_mut(&peer)) {
                session.push(item).expect("the window has room");
                self.changed.push(peer);
            }
        }
        for peer in std::mem::take(&mut self.changed) {
            while let Some(session) = self.sessions.get_mut(&peer)
                && let Some(body) = session.transmit(Membership::Good, Window::default())
            {
                self.send(client_at(peer), body, network);
            }
        }
    }

    fn send(&self, to: Address, body: Body, network: &mut Network) {
        network.send(Address::Member(self.id()), to, self.view().epoch(), body);
    }
}

const fn client_at(peer: PeerId) -> Address {
    Address::Client(peer.0 as usize)
}
