//! A network in one process, which joins domains to a tree: their sessions are queues that a test empties as it likes.
//!
//! Time stands still until the test moves it. Messages of one session arrive in order, those of two in any; the
//! seed of a [`Net`] decides which, so a run is replayed by its seed.

#![allow(dead_code, unreachable_pub, reason = "each test program uses its part")]

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use rm_core::credit::Credit as _;
use rm_core::deadlock::Look;
use rm_core::error::LostReason;
use rm_core::fake::FakeNetwork;
use rm_core::id::{Boot, NodeId, Party, PeerId, ResourceKey};
use rm_core::owner::Settings;
use rm_core::policy::Policy;
use rm_core::runtime::{Domain, DomainSettings, Handle, Host, LeaseDeadline, Role};
use rm_core::session::packet::Item;
use rm_core::time::Time;
use rm_rwlock::{RwCredit, RwLock, RwLockType};

/// How long leases last, unless a test says otherwise: for ever.
const FOR_EVER: Time = Time::MAX;

/// All nodes. The first is the root.
#[derive(Debug)]
pub struct Net {
    nodes: Vec<Node>,
    network: Arc<FakeNetwork<usize>>,
    random: fastrand::Rng,
}

#[derive(Debug)]
struct Node {
    domain: Domain,
    /// The creditor, and the session with it as both sides name it.
    creditor: Option<usize>,
    session: Option<Session>,
}

#[derive(Clone, Debug)]
struct Session {
    /// The creditor, as the debtor calls it.
    up: PeerId,
    /// The debtor, as the creditor calls it.
    down: PeerId,
    lease: Arc<LeaseDeadline>,
}

impl Net {
    /// A node starts anew: a domain that knows nothing. Its sessions have ended before.
    pub fn replace(&mut self, node: usize) {
        let host = Arc::clone(&self.network) as Arc<dyn Host>;
        let settings = DomainSettings::new("anew", Settings::default());
        let domain = Domain::new(settings, Role::Debtor, host);
        self.nodes[node].domain = domain.with_type(RwLockType::default());
    }

    /// Nodes of which each borrows from the one named, in a tree: `creditors[0]` is of node 1.
    pub fn new(
        creditors: &[usize],
        seed: u64,
        change: impl Fn(usize, &mut DomainSettings),
    ) -> Self {
        let network = Arc::new(FakeNetwork::default());
        network.clock.set(Time::from_nanos(1));
        let node = |index: usize| {
            let name = format!("node-{index}");
            let owner = Settings::default()
                .with_policy(Policy::Exact)
                .with_party(party(index), &name);
            let mut settings = DomainSettings::new(&name, owner);
            change(index, &mut settings);
            let role = match index {
                0 => Role::Root {
                    epoch: 1,
                    grace: false,
                },
                _ => Role::Debtor,
            };
            let host = Arc::clone(&network) as Arc<dyn Host>;
            Node {
                domain: Domain::new(settings, role, host).with_type(RwLockType::default()),
                creditor: index.checked_sub(1).map(|index| creditors[index]),
                session: None,
            }
        };
        let mut net = Self {
            nodes: (0..=creditors.len()).map(node).collect(),
            network: Arc::clone(&network),
            random: fastrand::Rng::with_seed(seed),
        };
        for index in 1..net.nodes.len() {
            net.join(index);
        }
        net
    }

    /// Every node under the one before it.
    pub fn chain(nodes: usize) -> Self {
        let creditors: Vec<_> = (0..nodes - 1).collect();
        Self::new(&creditors, 0, |_, _| {})
    }

    pub fn domain(&self, node: usize) -> &Domain {
        &self.nodes[node].domain
    }

    pub fn lock(&self, node: usize, name: &str) -> RwLock {
        RwLock::new(self.domain(node), name)
    }

    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    pub fn handle(&self, node: usize, name: &str) -> Handle<RwLockType> {
        self.domain(node).resource(&key(name)).expect("room")
    }

    /// Opens a session between a node and its creditor.
    pub fn join(&mut self, node: usize) {
        self.join_until(node, FOR_EVER);
    }

    pub fn join_until(&mut self, node: usize, deadline: Time) {
        let creditor = self.nodes[node].creditor.expect("no root");
        let (up, down) = self.network.connect(node, creditor);
        self.network.introduce(up, party(creditor));
        self.network.introduce(down, party(node));
        let session = Session {
            up,
            down,
            lease: Arc::new(LeaseDeadline::until(deadline)),
        };
        let lease = Arc::clone(&session.lease);
        self.domain(node).on_creditor_up(session.up, lease);
        self.nodes[node].session = Some(session);
    }

    /// The session of a node with its creditor ends: first at the node, then, if no less than all below it have
    /// ended, at its creditor.
    pub fn end(&mut self, node: usize) {
        let session = self.nodes[node].session.take().expect("a session");
        self.network.cut(session.up, session.down);
        self.domain(node)
            .on_creditor_down(session.up, LostReason::SessionEnded);
        for below in 0..self.len() {
            if self.nodes[below].creditor == Some(node) && self.nodes[below].session.is_some() {
                self.end(below);
            }
        }
        let creditor = self.nodes[node].creditor.expect("no root");
        self.domain(creditor).on_debtor_down(session.down);
    }

    /// The number by which a node calls the session with its creditor, and that with a debtor.
    pub fn peer_of_debtor(&self, debtor: usize) -> PeerId {
        self.nodes[debtor].session.as_ref().expect("a session").down
    }

    pub fn peer_of_creditor(&self, debtor: usize) -> PeerId {
        self.nodes[debtor].session.as_ref().expect("a session").up
    }

    /// Takes what is under way to a peer.
    pub fn take_for(&self, peer: PeerId) -> VecDeque<Item> {
        self.network.take_for(peer)
    }

    /// The number of messages that were sent so far, and how many of them were returns.
    pub fn sent(&self) -> (u64, u64) {
        let sent = self.network.sent();
        (sent.messages, sent.returns)
    }

    pub fn advance(&self, span: Duration) {
        self.network.clock.advance(span);
        for node in &self.nodes {
            node.domain.on_deadline(self.now());
        }
    }

    pub fn now(&self) -> Time {
        self.network.now()
    }

    /// Delivers one message of a session that the seed chooses. Returns whether there was any.
    pub fn deliver_one(&mut self) -> bool {
        let Some(peer) = self.random.choice(self.network.busy()) else {
            return false;
        };
        let (to, from, item) = self.network.next_message(peer).expect("it is busy");
        self.domain(to)
            .deliver(from, item)
            .expect("no peer misbehaves");
        true
    }

    /// Delivers all messages, and those that they bring about.
    pub fn settle(&mut self) {
        while self.deliver_one() {}
    }

    /// The number of looks for deadlocks that were sent so far.
    pub fn looked(&self) -> u64 {
        self.network.sent().looks
    }

    /// Delivers the oldest look. Returns whether there was any.
    pub fn look_once(&mut self) -> bool {
        let Some((peer, look)) = self.network.next_look() else {
            return false;
        };
        if let Some((to, from)) = self.network.address(peer) {
            self.domain(to).on_look(from, look);
        }
        true
    }

    /// Takes the oldest probe off the network, with its receiver and the session that it came by.
    pub fn take_look(&mut self) -> Option<(usize, PeerId, Look)> {
        let (peer, look) = self.network.next_look()?;
        let (to, from) = self.network.address(peer)?;
        Some((to, from, look))
    }

    /// Drops all looks that are under way.
    pub fn lose_looks(&mut self) {
        self.network.lose_looks();
    }

    /// Delivers all looks and messages, and those that they bring about.
    pub fn look_around(&mut self) {
        self.settle();
        while self.look_once() {
            self.settle();
        }
    }

    /// A sweep at every node, and what it brings about.
    pub fn sweep(&mut self) {
        for node in 0..self.len() {
            self.domain(node).sweep();
        }
        self.settle();
    }

    /// Asserts, where nothing is under way, that the credit of a lock is all there, each unit in one book.
    pub fn check(&self, name: &str) {
        assert!(self.network.busy().is_empty(), "all has settled");
        let handles: Vec<_> = (0..self.len())
            .map(|node| self.handle(node, name))
            .collect();
        for (node, handle) in handles.iter().enumerate() {
            let (borrowed, lent) = handle.with_owner(|owner| {
                owner.check();
                (*owner.borrowed(), *owner.lent())
            });
            match self.nodes[node].creditor {
                None => assert_eq!(borrowed, *handle.capital(), "the root has all of it"),
                Some(creditor) => {
                    let session = self.nodes[node].session.as_ref();
                    let loan = session.and_then(|session| {
                        handles[creditor].with_owner(|owner| owner.loan(session.down).copied())
                    });
                    let loan = loan.unwrap_or_else(RwCredit::empty);
                    assert_eq!(loan, borrowed, "both books of node {node} say the same");
                }
            }
            let debtors = handles.iter().enumerate();
            let below = debtors.filter(|(index, _)| self.nodes[*index].creditor == Some(node));
            let loans = below.fold(RwCredit::empty(), |sum, (_, handle)| {
                let borrowed = handle.with_owner(|owner| *owner.borrowed());
                sum.join(&borrowed).expect("parts of one capital")
            });
            assert_eq!(loans, lent, "what node {node} lent is below it");
        }
    }
}

fn party(node: usize) -> Party {
    Party {
        node: NodeId::of_name(format!("node-{node}").as_bytes()),
        boot: Boot(1),
    }
}

pub fn key(name: &str) -> ResourceKey {
    ResourceKey::new(name.as_bytes()).expect("a name")
}
