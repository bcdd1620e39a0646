//! An in-process network that connects domains into a tree. Sessions are queues, and the test
//! decides when messages are delivered.
//!
//! Time advances only when the test advances it. Messages within a session arrive in order. The
//! seed of a [`Net`] decides how sessions interleave, so the same seed replays a run.

#![allow(
    dead_code,
    unreachable_pub,
    reason = "each test binary uses only some of the items"
)]

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use rm_core::credit::Credit as _;
use rm_core::deadlock::Probe;
use rm_core::driver::Driver;
use rm_core::error::LostReason;
use rm_core::fake::FakeNetwork;
use rm_core::id::{Boot, Incarnation, NodeId, PeerId, ResourceKey};
use rm_core::item::Item;
use rm_core::owner::Settings;
use rm_core::policy::Policy;
use rm_core::runtime::{Domain, DomainSettings, Handle, Host, LeaseDeadline, Role};
use rm_core::time::Time;
use rm_rwlock::{RwCredit, RwLock, RwLockType};

/// The default lease deadline, which never expires.
const FOREVER: Time = Time::MAX;

/// A tree of nodes. Node 0 is the root.
#[derive(Debug)]
pub struct Net {
    nodes: Vec<Node>,
    pub network: Arc<FakeNetwork<usize>>,
    random: fastrand::Rng,
}

#[derive(Debug)]
struct Node {
    domain: Domain,
    /// The index of the node's creditor, or `None` for the root.
    creditor: Option<usize>,
    session: Option<Session>,
}

#[derive(Clone, Debug)]
struct Session {
    /// The peer ID by which the debtor knows the creditor.
    up: PeerId,
    /// The peer ID by which the creditor knows the debtor.
    down: PeerId,
    lease: Arc<LeaseDeadline>,
}

impl Net {
    /// Restarts a node with an empty domain. The node's sessions must have ended already.
    pub fn replace(&mut self, node: usize) {
        let host = Arc::clone(&self.network) as Arc<dyn Host>;
        let settings = DomainSettings::new("restarted", Settings::default());
        let domain = Domain::new(settings, Role::Debtor, host);
        self.nodes[node].domain = domain.with_type(RwLockType::default());
    }

    /// Creates a tree in which node `i + 1` borrows from node `creditors[i]`.
    pub fn new(
        creditors: &[usize],
        seed: u64,
        change: impl Fn(usize, &mut DomainSettings),
    ) -> Self {
        Self::with_domains(creditors, seed, |index, mut settings, role, network| {
            change(index, &mut settings);
            Domain::new(settings, role, network)
        })
    }

    /// Like [`new`](Self::new), but `create` returns the domain for each node's index.
    pub fn with_domains(
        creditors: &[usize],
        seed: u64,
        create: impl Fn(usize, DomainSettings, Role, Arc<FakeNetwork<usize>>) -> Domain,
    ) -> Self {
        let network = Arc::new(FakeNetwork::default());
        network.clock.set(Time::from_nanos(1));
        let node = |index: usize| {
            let name = format!("node-{index}");
            let owner = Settings::default()
                .with_policy(Policy::Exact)
                .with_incarnation(incarnation(index), &name);
            let settings = DomainSettings::new(&name, owner);
            let role = match index {
                0 => Role::Root {
                    epoch: 1,
                    grace: false,
                },
                _ => Role::Debtor,
            };
            let domain = create(index, settings, role, Arc::clone(&network));
            Node {
                domain: domain.with_type(RwLockType::default()),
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

    /// Creates a chain in which each node borrows from the previous one.
    pub fn chain(nodes: usize) -> Self {
        let creditors: Vec<_> = (0..nodes - 1).collect();
        Self::new(&creditors, 0, |_, _| {})
    }

    /// Creates a tree with the lending policy of real nodes.
    pub fn realistic(creditors: &[usize], seed: u64) -> Self {
        Self::new(creditors, seed, |_, settings| {
            settings.owner.policy = Policy::default();
        })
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
        self.join_until(node, FOREVER);
    }

    pub fn join_until(&mut self, node: usize, deadline: Time) {
        let creditor = self.nodes[node].creditor.expect("the node is not the root");
        let (up, down) = self.network.connect(node, creditor);
        self.network.introduce(up, incarnation(creditor));
        self.network.introduce(down, incarnation(node));
        let session = Session {
            up,
            down,
            lease: Arc::new(LeaseDeadline::until(deadline)),
        };
        let lease = Arc::clone(&session.lease);
        Driver::of(self.domain(node)).on_creditor_up(session.up, lease);
        self.nodes[node].session = Some(session);
    }

    /// Ends the session between a node and its creditor. The session ends at the node first. It
    /// ends at the creditor after all sessions below the node have ended.
    pub fn end(&mut self, node: usize) {
        let session = self.nodes[node].session.take().expect("a session");
        self.network.cut(session.up, session.down);
        Driver::of(self.domain(node)).on_creditor_down(session.up, LostReason::SessionEnded);
        for below in 0..self.len() {
            if self.nodes[below].creditor == Some(node) && self.nodes[below].session.is_some() {
                self.end(below);
            }
        }
        let creditor = self.nodes[node].creditor.expect("the node is not the root");
        Driver::of(self.domain(creditor)).on_debtor_down(session.down);
    }

    /// Returns the ID by which the creditor of `debtor` identifies their session.
    pub fn peer_of_debtor(&self, debtor: usize) -> PeerId {
        self.nodes[debtor].session.as_ref().expect("a session").down
    }

    pub fn peer_of_creditor(&self, debtor: usize) -> PeerId {
        self.nodes[debtor].session.as_ref().expect("a session").up
    }

    /// Removes and returns the messages in flight to a peer.
    pub fn take_for(&self, peer: PeerId) -> VecDeque<Item> {
        self.network.take_for(peer)
    }

    /// Returns the number of messages sent so far, and the number of those that returned credit.
    pub fn sent(&self) -> (u64, u64) {
        let sent = self.network.sent();
        (sent.messages, sent.returns)
    }

    pub fn advance(&self, duration: Duration) {
        self.network.clock.advance(duration);
        for node in &self.nodes {
            Driver::of(&node.domain).on_deadline(self.now());
        }
    }

    pub fn now(&self) -> Time {
        self.network.now()
    }

    /// Delivers one message from a randomly chosen session. Returns `false` if no message is in
    /// flight.
    pub fn deliver_one(&mut self) -> bool {
        let Some(peer) = self.random.choice(self.network.busy()) else {
            return false;
        };
        let (to, from, item) = self
            .network
            .next_message(peer)
            .expect("the session has a message");
        Driver::of(self.domain(to))
            .deliver(from, item)
            .expect("no peer misbehaves");
        true
    }

    /// Delivers messages until none is in flight.
    pub fn settle(&mut self) {
        while self.deliver_one() {}
    }

    /// Returns the number of deadlock probes sent so far.
    pub fn probes_sent(&self) -> u64 {
        self.network.sent().looks
    }

    /// Delivers the oldest probe. Returns `false` if no probe is in flight.
    pub fn deliver_probe(&mut self) -> bool {
        let Some((peer, probe)) = self.network.next_probe() else {
            return false;
        };
        if let Some((to, from)) = self.network.address(peer) {
            Driver::of(self.domain(to)).on_probe(from, probe);
        }
        true
    }

    /// Removes the oldest probe from the network, and returns it with its receiver and session.
    pub fn take_probe(&mut self) -> Option<(usize, PeerId, Probe)> {
        let (peer, probe) = self.network.next_probe()?;
        let (to, from) = self.network.address(peer)?;
        Some((to, from, probe))
    }

    /// Drops all probes in flight.
    pub fn drop_probes(&mut self) {
        self.network.drop_probes();
    }

    /// Delivers probes and messages until none is in flight.
    pub fn deliver_probes(&mut self) {
        self.settle();
        while self.deliver_probe() {
            self.settle();
        }
    }

    /// Runs an eviction sweep at every node and delivers the resulting messages.
    pub fn sweep(&mut self) {
        for node in 0..self.len() {
            Driver::of(self.domain(node)).sweep();
        }
        self.settle();
    }

    /// Asserts that all credit of a lock is accounted for, with each unit recorded in exactly one
    /// place. No message may be in flight.
    pub fn check(&self, name: &str) {
        assert!(self.network.busy().is_empty(), "no message is in flight");
        let handles: Vec<_> = (0..self.len())
            .map(|node| self.handle(node, name))
            .collect();
        for (node, handle) in handles.iter().enumerate() {
            let (borrowed, lent) = handle.with_owner(|owner| {
                owner.check();
                (*owner.borrowed(), *owner.lent())
            });
            match self.nodes[node].creditor {
                None => assert_eq!(
                    borrowed,
                    *handle.capital(),
                    "the root owns the whole capital"
                ),
                Some(creditor) => {
                    let session = self.nodes[node].session.as_ref();
                    let loan = session.and_then(|session| {
                        handles[creditor].with_owner(|owner| owner.loan(session.down).copied())
                    });
                    let loan = loan.unwrap_or_else(RwCredit::empty);
                    assert_eq!(
                        loan, borrowed,
                        "node {node} and its creditor agree on the loan"
                    );
                }
            }
            let debtors = handles.iter().enumerate();
            let below = debtors.filter(|(index, _)| self.nodes[*index].creditor == Some(node));
            let loans = below.fold(RwCredit::empty(), |sum, (_, handle)| {
                let borrowed = handle.with_owner(|owner| *owner.borrowed());
                sum.join(&borrowed).expect("parts of one capital")
            });
            assert_eq!(
                loans, lent,
                "the debtors of node {node} have borrowed what it lent"
            );
        }
    }
}

/// Runs an uncontended request to completion.
pub fn now<F: Future>(net: &mut Net, future: F) -> F::Output {
    let mut future = pin!(future);
    let mut cx = Context::from_waker(Waker::noop());
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut cx) {
            return output;
        }
        assert!(
            net.deliver_one(),
            "the request is pending, but no message is in flight"
        );
    }
}

pub fn write(net: &mut Net, node: usize, name: &str) -> u64 {
    let lock = net.lock(node, name);
    now(net, async { lock.write().await.expect("free").fence() })
}

pub fn incarnation(node: usize) -> Incarnation {
    Incarnation {
        node: NodeId::of_name(format!("node-{node}").as_bytes()),
        boot: Boot(1),
    }
}

pub fn key(name: &str) -> ResourceKey {
    ResourceKey::new(name.as_bytes()).expect("a name")
}

/// A task's wakeup flag. Each test has one thread, so `Relaxed` is sufficient.
pub(crate) struct Woken(pub(crate) AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}
