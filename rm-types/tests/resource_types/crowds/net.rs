//! A tree of nodes in simulated time. Each message takes one tick, and every run is the same.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::fake::FakeNetwork;
use rm_core::id::{Boot, Incarnation, NodeId, PeerId};
use rm_core::item::Item;
use rm_core::owner::{Settings, Thresholds};
use rm_core::runtime::{AcquireError, Domain, DomainSettings, Host, LeaseDeadline, Role};
use rm_core::testing::check_domain_settings;
use rm_core::time::Time;
use rm_rwlock::RwLockType;
use rm_types::byte_range::ByteRangeType;
use rm_types::semaphore::OwnedPermit;
use rm_types::{Semaphore, SemaphoreType};

pub(super) const TICK: Duration = Duration::from_micros(500);

/// A request that has been polled or is about to be.
pub(super) type Pending<G = OwnedPermit> = Pin<Box<dyn Future<Output = Result<G, AcquireError>>>>;

pub(super) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(super) fn poll<F: Future + ?Sized>(future: Pin<&mut F>) -> Option<F::Output> {
    match future.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

/// Starts a request that has to wait.
pub(super) fn start<G>(
    request: impl Future<Output = Result<G, AcquireError>> + 'static,
) -> Pending<G> {
    let mut request: Pending<G> = Box::pin(request);
    assert!(poll(request.as_mut()).is_none(), "the request must wait");
    request
}

/// Returns the waiter's label if `wanted()` completes immediately.
pub(super) fn wanted(permit: &OwnedPermit) -> Option<String> {
    let waiter = poll(std::pin::pin!(permit.wanted()))?;
    Some(waiter.expect("the permit is valid").label)
}

/// The host of one node.
#[derive(Debug)]
pub(super) struct NodeHost {
    network: Arc<FakeNetwork<usize>>,
    /// Whether the node regards its creditor as unresponsive.
    pub(super) is_cut_off: AtomicBool,
}

impl Host for NodeHost {
    fn now(&self) -> Time {
        self.network.now()
    }

    fn stamp_now(&self) -> Time {
        self.network.now()
    }

    fn queue(&self, to: PeerId, item: Item) {
        self.network.queue(to, item);
    }

    fn look(&self, to: PeerId, probe: rm_core::deadlock::Probe) {
        self.network.look(to, probe);
    }

    fn party(&self, peer: PeerId) -> Option<Incarnation> {
        self.network.party(peer)
    }

    fn silence_of(&self, _: PeerId) -> Duration {
        // Relaxed: each test has one thread.
        Duration::from_secs(self.is_cut_off.load(Ordering::Relaxed).into())
    }

    fn flush(&self, _: PeerId) {}

    fn rearm(&self) {}
}

/// A node other than the server, with the peer IDs of the session with its creditor.
struct Link {
    creditor: usize,
    up: PeerId,
    down: PeerId,
}

pub(super) struct Net {
    pub(super) network: Arc<FakeNetwork<usize>>,
    pub(super) hosts: Vec<Arc<NodeHost>>,
    pub(super) nodes: Vec<Domain>,
    /// Each node's handle of the semaphore `slots`.
    pub(super) slots: Vec<Semaphore>,
    links: Vec<Link>,
    register: fn(Domain) -> Domain,
    thresholds: Thresholds,
}

impl Net {
    /// Creates the server as node 0, and a node `i + 1` that borrows from node `creditors[i]`.
    pub(super) fn new(creditors: &[usize], permits: u64) -> Self {
        Self::with_types(creditors, permits, |domain| domain)
    }

    pub(super) fn with_types(
        creditors: &[usize],
        permits: u64,
        register: fn(Domain) -> Domain,
    ) -> Self {
        Self::create(creditors, permits, register, Thresholds::REAL)
    }

    pub(super) fn with_thresholds(
        creditors: &[usize],
        permits: u64,
        thresholds: Thresholds,
    ) -> Self {
        Self::create(creditors, permits, |domain| domain, thresholds)
    }

    fn create(
        creditors: &[usize],
        permits: u64,
        register: fn(Domain) -> Domain,
        thresholds: Thresholds,
    ) -> Self {
        let network = Arc::new(FakeNetwork::default());
        network.clock.set(Time::ZERO.after(Duration::from_secs(10)));
        let mut net = Self {
            network,
            hosts: Vec::new(),
            nodes: Vec::new(),
            slots: Vec::new(),
            links: Vec::new(),
            register,
            thresholds,
        };

        for (index, &creditor) in creditors.iter().enumerate() {
            let (up, down) = net.network.connect(index + 1, creditor);
            net.network.introduce(up, incarnation(creditor));
            net.network.introduce(down, incarnation(index + 1));
            net.links.push(Link { creditor, up, down });
        }

        for node in 0..=creditors.len() {
            net.hosts.push(Arc::new(NodeHost {
                network: Arc::clone(&net.network),
                is_cut_off: AtomicBool::new(false),
            }));
            let domain = net.start_node(node);
            net.slots.push(Semaphore::new(&domain, "slots", permits));
            net.nodes.push(domain);
        }
        net
    }

    fn start_node(&self, node: usize) -> Domain {
        let name = format!("node-{node}");
        let owner = Settings::default().with_incarnation(incarnation(node), &name);
        let mut settings = DomainSettings::new(&name, owner);
        settings.owner.thresholds = self.thresholds;
        check_domain_settings(&settings);

        let role = match node {
            0 => Role::Root {
                epoch: 1,
                grace: false,
            },
            _ => Role::Debtor,
        };

        let host = Arc::clone(&self.hosts[node]);
        let domain = SemaphoreType::register(Domain::new(settings, role, host));
        let domain = ByteRangeType::register(RwLockType::register(domain));
        let domain = (self.register)(domain);
        if node > 0 {
            let lease = Arc::new(LeaseDeadline::until(Time::MAX));
            Driver::of(&domain).on_creditor_up(self.links[node - 1].up, lease);
        }
        domain
    }

    /// Hands the state of a relay without local requests over to a new process.
    pub(super) fn restart(&mut self, relay: usize) {
        let saved = Driver::of(&self.nodes[relay])
            .save()
            .expect("no claim is pending");

        let successor = self.start_node(relay);
        let debtors = self.links.iter().filter(|link| link.creditor == relay);
        for link in debtors.clone() {
            Driver::of(&successor).on_debtor_unresponsive(link.down);
        }
        assert!(
            Driver::of(&successor).load(&saved),
            "the saved state is valid"
        );
        for link in debtors {
            Driver::of(&successor).on_debtor_heard(link.down);
        }
        self.nodes[relay] = successor;
    }

    pub(super) fn now(&self) -> Time {
        self.network.now()
    }

    /// Returns the number of messages that have been sent.
    pub(super) fn messages(&self) -> u64 {
        self.network.sent().messages
    }

    /// Lets `duration` pass without any delivery, and runs the timers.
    pub(super) fn pause(&self, duration: Duration) {
        self.network.clock.advance(duration);
        for node in &self.nodes {
            Driver::of(node).on_deadline(self.now());
        }
    }

    /// Lets a microsecond pass, so that the next request is newer on every node.
    pub(super) fn next_moment(&self) {
        self.network.clock.advance(Duration::from_micros(1));
    }

    /// Delivers `item`, which was sent to `peer`.
    pub(super) fn deliver(&self, peer: PeerId, item: Item) {
        let (to, from) = self.network.address(peer).expect("no session ends");
        let outcome = Driver::of(&self.nodes[to]).deliver(from, item);
        outcome.expect("no peer misbehaves");
    }

    /// Runs `count` ticks. Each delivers what is in flight, but not the answers. Returns the names
    /// of the delivered messages.
    pub(super) fn ticks(&self, count: u32) -> Vec<&'static str> {
        let mut names = Vec::new();
        for _ in 0..count {
            self.network.clock.advance(TICK);
            let peers = self.network.busy().into_iter();
            let mail = Vec::from_iter(peers.map(|peer| (peer, self.network.take_for(peer))));
            let probes = Vec::from_iter(std::iter::from_fn(|| self.network.next_probe()));

            for (peer, items) in mail {
                for item in items {
                    names.push(item.message.name());
                    self.deliver(peer, item);
                }
            }
            for (peer, probe) in probes {
                let (to, from) = self.network.address(peer).expect("no session ends");
                Driver::of(&self.nodes[to]).on_probe(from, probe);
            }
            self.pause(Duration::ZERO);
        }
        names
    }

    /// Runs the ticks of `duration`.
    pub(super) fn run_for(&self, duration: Duration) -> Vec<&'static str> {
        self.ticks(duration.div_duration_f64(TICK) as u32)
    }

    /// Runs ticks until `future` is complete.
    pub(super) fn finish<F: Future>(&self, future: F) -> F::Output {
        let mut future = Box::pin(future);
        for _ in 0..20_000 {
            if let Some(output) = poll(future.as_mut()) {
                return output;
            }
            self.ticks(1);
        }
        panic!("the request is stuck");
    }

    /// Runs ticks until `request` is granted.
    pub(super) fn granted<G>(&self, request: impl Future<Output = Result<G, AcquireError>>) -> G {
        self.finish(request).expect("the request is granted")
    }

    /// Runs ticks until `request` fails.
    pub(super) fn denied<G>(
        &self,
        request: impl Future<Output = Result<G, AcquireError>>,
    ) -> AcquireError {
        self.finish(request).err().expect("the request fails")
    }

    /// Acquires `count` single permits, and lets the network settle.
    pub(super) fn hold(&self, node: usize, count: usize) -> Vec<OwnedPermit> {
        let acquire = |_| self.granted(self.slots[node].acquire_owned(1));
        let held = (0..count).map(acquire).collect();
        self.ticks(10);
        held
    }

    /// Starts a request for one permit on each of `nodes`, within one tick.
    pub(super) fn queue(&self, nodes: impl IntoIterator<Item = usize>) -> Vec<Pending> {
        let ask = |(place, node): (usize, usize)| {
            self.next_moment();
            let request = self.slots[node].acquire_owned(1);
            start(request.label(format!("waiter {place}")))
        };
        nodes.into_iter().enumerate().map(ask).collect()
    }
}

fn incarnation(node: usize) -> Incarnation {
    Incarnation {
        node: NodeId::of_name(format!("node-{node}").as_bytes()),
        boot: Boot(1),
    }
}
