//! A test fixture of a root and its debtors, connected by a [`FakeNetwork`].
//!
//! The test polls futures manually through [`Asking`]. Messages are delivered by [`Star::settle`],
//! and time passes only in [`Star::advance`]. Leases never expire. Instead, [`Star::disconnect`]
//! ends a session, and [`Star::connect`] starts the next one.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::error::LostReason;
use rm_core::fake::FakeNetwork;
use rm_core::id::{Boot, Incarnation, NodeId, PeerId};
use rm_core::owner::Settings;
use rm_core::runtime::{Domain, DomainSettings, Host, LeaseDeadline, Role};
use rm_core::time::Time;
use rm_rwlock::{RwLock, RwLockType};

/// Maximum number of messages that [`Star::settle`] delivers before it assumes a livelock.
const MESSAGES_MAX: usize = 10_000;

/// A root, which is node 0, and its debtors.
pub struct Star {
    domains: Vec<Domain>,
    network: Arc<FakeNetwork<usize>>,
    /// The peer IDs of each debtor's session, as [`FakeNetwork::connect`] returns them.
    sessions: RefCell<BTreeMap<usize, (PeerId, PeerId)>>,
}

impl fmt::Debug for Star {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let totals = self.domains.iter().map(Domain::totals);
        f.debug_list().entries(totals).finish()
    }
}

impl Star {
    /// Creates a root named `n0` and `debtors` connected debtors named `n1`, `n2` and so on.
    #[must_use]
    pub fn new(debtors: usize) -> Self {
        Self::with(debtors, |settings| settings)
    }

    /// Like [`new`](Self::new), but applies `change` to the settings of each domain.
    #[must_use]
    pub fn with(debtors: usize, change: impl Fn(DomainSettings) -> DomainSettings) -> Self {
        let network = Arc::new(FakeNetwork::default());
        let domains = (0..=debtors).map(|node| {
            let name = format!("n{node}");
            let incarnation = Incarnation {
                node: NodeId(node as u64),
                boot: Boot(0),
            };
            let owner = Settings::default().with_incarnation(incarnation, &name);
            let settings = change(DomainSettings::new(&name, owner));
            let role = match node {
                0 => Role::Root {
                    epoch: 1,
                    grace: false,
                },
                _ => Role::Debtor,
            };
            let host = Arc::clone(&network) as Arc<dyn Host>;
            Domain::new(settings, role, host).with_type(RwLockType::default())
        });
        let star = Self {
            domains: domains.collect(),
            network,
            sessions: RefCell::default(),
        };
        (1..=debtors).for_each(|debtor| star.connect(debtor));
        star
    }

    /// Returns the domain of `node`.
    #[must_use]
    pub fn domain(&self, node: usize) -> &Domain {
        &self.domains[node]
    }

    /// Returns a handle to the lock `name` at `node`.
    #[must_use]
    pub fn lock(&self, node: usize, name: &str) -> RwLock {
        RwLock::new(self.domain(node), name)
    }

    /// Delivers messages until none is in flight, and returns their number.
    ///
    /// # Panics
    ///
    /// Panics if the nodes never stop sending messages, or if a node violates the protocol.
    pub fn settle(&self) -> usize {
        for count in 0..MESSAGES_MAX {
            let mut peers = self.network.busy().into_iter();
            let Some((to, from, item)) = peers.find_map(|peer| self.network.next_message(peer))
            else {
                return count;
            };
            let driver = Driver::of(self.domain(to));
            let delivered = driver.deliver(from, item);
            delivered.expect("nodes follow the protocol");

            // An inquiry expires as soon as it arrives, and the timer answers it.
            driver.on_deadline(self.network.now());
        }
        panic!("messages are still in flight after {MESSAGES_MAX} deliveries");
    }

    /// Advances the clock, runs the timers of all nodes and delivers all messages.
    pub fn advance(&self, duration: Duration) {
        self.network.clock.advance(duration);
        for domain in &self.domains {
            Driver::of(domain).on_deadline(self.network.now());
        }
        self.settle();
    }

    /// Ends the session of `debtor`. The debtor is notified before the root reclaims its credit.
    ///
    /// # Panics
    ///
    /// Panics if `debtor` has no session.
    pub fn disconnect(&self, debtor: usize) {
        let session = self.sessions.borrow_mut().remove(&debtor);
        let (up, down) = session.expect("the debtor has a session");
        self.network.cut(up, down);
        Driver::of(self.domain(debtor)).on_creditor_down(up, LostReason::SessionEnded);
        Driver::of(self.domain(0)).on_debtor_down(down);
        self.settle();
    }

    /// Starts a session for `debtor`, which must have none.
    pub fn connect(&self, debtor: usize) {
        let (up, down) = self.network.connect(debtor, 0);
        self.sessions.borrow_mut().insert(debtor, (up, down));
        let lease = Arc::new(LeaseDeadline::until(Time::MAX));
        Driver::of(self.domain(debtor)).on_creditor_up(up, lease);
        self.settle();
    }

    /// Starts a request and delivers all resulting messages.
    pub fn ask<A: IntoFuture>(&self, request: A) -> Asking<A::IntoFuture> {
        let asking = Asking::begin(request);
        self.settle();
        asking
    }
}

/// A started request that the test polls manually. Dropping it cancels the request or releases its
/// guard.
pub struct Asking<F: Future> {
    future: Pin<Box<F>>,
    outcome: Option<F::Output>,
}

impl<F: Future> fmt::Debug for Asking<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Asking").finish_non_exhaustive()
    }
}

impl<F: Future> Asking<F> {
    /// Starts a request without delivering its messages.
    pub fn begin<A: IntoFuture<IntoFuture = F>>(request: A) -> Self
    where
        F: Future<Output = A::Output>,
    {
        let mut asking = Self {
            future: Box::pin(request.into_future()),
            outcome: None,
        };
        asking.poll();
        asking
    }

    fn poll(&mut self) -> Option<&mut F::Output> {
        if self.outcome.is_none() {
            let mut cx = Context::from_waker(Waker::noop());
            if let Poll::Ready(outcome) = self.future.as_mut().poll(&mut cx) {
                self.outcome = Some(outcome);
            }
        }
        self.outcome.as_mut()
    }

    /// Returns `true` if the request is still pending.
    pub fn waits(&mut self) -> bool {
        self.poll().is_none()
    }

    /// Returns the request's outcome.
    ///
    /// # Panics
    ///
    /// Panics if the request is still pending.
    pub fn outcome(mut self) -> F::Output {
        self.poll();
        self.outcome.expect("the request has completed")
    }
}

impl<G, E: fmt::Debug, F: Future<Output = Result<G, E>>> Asking<F> {
    /// Returns `true` if the request was granted.
    pub fn holds(&mut self) -> bool {
        matches!(self.poll(), Some(Ok(_)))
    }

    /// Returns the granted guard.
    ///
    /// # Panics
    ///
    /// Panics if the request is still pending or has failed.
    #[track_caller]
    pub fn guard(self) -> G {
        self.outcome().expect("granted")
    }
}
