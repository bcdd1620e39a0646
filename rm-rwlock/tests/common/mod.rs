//! Test fixtures: domains with a manual clock, and manually polled futures.

#![allow(dead_code, reason = "each test uses only some of these items")]

use core::future::{Future, IntoFuture};
use core::pin::Pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::sync::Arc;
use std::task::Wake;

use rm_core::credit::Classes;
use rm_core::credit::Opaque;
use rm_core::driver::Driver;
use rm_core::error::LostReason;
use rm_core::fake::FakeHost;
use rm_core::id::{
    Boot, Class, Incarnation, LoanId, NodeId, Note, Order, PeerId, ResourceKey, Stamp, Version,
};
use rm_core::item::Item;
use rm_core::message::{Grant, Message, Steps};
use rm_core::owner::Settings;
use rm_core::resource::ResourceType as _;
use rm_core::runtime::{Domain, DomainSettings, Host, LeaseDeadline, Role};
use rm_core::time::Time;
use rm_rwlock::{RwCredit, RwLock, RwLockType};

/// A domain with a manual clock.
#[derive(Debug)]
pub(crate) struct World {
    pub(crate) domain: Domain,
    fake_host: Arc<FakeHost>,
    sessions: u32,
}

/// The lease duration of a [`World::debtor`] session, in nanoseconds.
const LEASE: u64 = 1_000;

impl World {
    /// A placeholder `Order` (a request's position in the queue) that belongs to no node.
    pub(crate) const ORDER: Order = Order {
        class: Class::New,
        stamp: Stamp(0),
        party: Incarnation {
            node: NodeId(0),
            boot: Boot(0),
        },
        seq: 0,
    };

    /// Creates a domain that has no creditor and grants every lock itself.
    pub(crate) fn root() -> Self {
        let role = Role::Root {
            epoch: 1,
            grace: false,
        };
        Self::new(role)
    }

    /// Creates a domain that borrows from a creditor.
    pub(crate) fn debtor() -> Self {
        Self::new(Role::Debtor)
    }

    fn new(role: Role) -> Self {
        let fake_host = Arc::new(FakeHost::discarding(Time::ZERO));
        let settings = DomainSettings::new("here", Settings::default());
        let host = Arc::clone(&fake_host) as Arc<dyn Host>;
        let domain = Domain::new(settings, role, host).with_type(RwLockType::default());
        Self {
            domain,
            fake_host,
            sessions: 0,
        }
    }

    /// Returns the lock called `name`.
    pub(crate) fn lock(&self, name: &str) -> RwLock {
        RwLock::new(&self.domain, name)
    }

    /// Advances the clock and fires any expired deadlines.
    pub(crate) fn sleep(&self, nanos: u64) {
        self.fake_host.clock.advance(Duration::from_nanos(nanos));
        Driver::of(&self.domain).on_deadline(self.fake_host.now());
    }

    /// Starts a new leased session with the creditor.
    pub(crate) fn begin_session(&mut self) {
        self.sessions += 1;
        let until = Time::from_nanos(self.fake_host.now().as_nanos() + LEASE);
        let trust = Arc::new(LeaseDeadline::until(until));
        Driver::of(&self.domain).on_creditor_up(PeerId(self.sessions.into()), trust);
    }

    /// Lets the lease expire, which ends the session.
    pub(crate) fn end_session(&self) {
        self.sleep(LEASE);
        let peer = PeerId(self.sessions.into());
        Driver::of(&self.domain).on_creditor_down(peer, LostReason::LeaseExpired);
    }

    /// Simulates a message from the creditor that grants all the credit of the lock `name`.
    pub(crate) fn grant_all(&self, name: &str) {
        let delta = Opaque::of(&RwLockType::default().write());
        self.grant(name, delta);
    }

    /// Like `grant_all`, but the grant also carries a description of the previous holder.
    pub(crate) fn grant_all_after(&self, name: &str, let_go: Arc<Note>) {
        let delta = Opaque::of(&RwLockType::default().write());
        self.deliver(name, delta, Some(let_go));
    }

    /// Simulates a message from the creditor that grants one read share of the lock `name`.
    pub(crate) fn grant_share(&self, name: &str) {
        self.grant(name, Opaque::of(&RwCredit::READ));
    }

    fn grant(&self, name: &str, delta: Opaque) {
        self.deliver(name, delta, None);
    }

    fn deliver(&self, name: &str, delta: Opaque, let_go: Option<Arc<Note>>) {
        let item = Item {
            type_id: RwLockType::ID,
            let_go,
            capital: None,
            key: ResourceKey::new(name.as_bytes()).expect("valid name"),
            message: Message::Grant(Grant {
                loan: LoanId {
                    epoch: 1,
                    counter: self.sessions,
                },
                order: Self::ORDER,
                version: Version(1),
                delta,
                steps: Steps::new(),
                fence: 1_000 * u64::from(self.sessions),
                limit: 1_000 * u64::from(self.sessions) + 100,
                value: None,
                classes: Classes::NONE,
            }),
        };
        Driver::of(&self.domain)
            .deliver(PeerId(self.sessions.into()), item)
            .expect("the grant is valid");
    }
}

/// A future that the test polls manually, as a separate task.
pub(crate) struct Step<F> {
    future: Pin<Box<F>>,
    waker: Waker,
}

struct Task;

impl Wake for Task {
    fn wake(self: Arc<Self>) {}
}

/// Returns a unique waker, which represents a new task.
pub(crate) fn task() -> Waker {
    // The type must not be zero-sized, because two zero-sized values may have the same address.
    struct Named(#[expect(dead_code, reason = "gives the type a nonzero size")] u64);
    impl Wake for Named {
        fn wake(self: Arc<Self>) {}
    }
    Waker::from(Arc::new(Named(0)))
}

/// Wraps a future for manual polling.
pub(crate) fn step<I: IntoFuture>(what: I) -> Step<I::IntoFuture> {
    step_of(what, Waker::from(Arc::new(Task)))
}

/// Like `step`, but polls with the waker `task`.
pub(crate) fn step_of<I: IntoFuture>(what: I, task: Waker) -> Step<I::IntoFuture> {
    Step {
        future: Box::pin(what.into_future()),
        waker: task,
    }
}

impl<F: Future> Step<F> {
    pub(crate) fn poll(&mut self) -> Poll<F::Output> {
        self.future
            .as_mut()
            .poll(&mut Context::from_waker(&self.waker))
    }

    pub(crate) fn is_pending(&mut self) -> bool {
        self.poll().is_pending()
    }

    /// Polls the future and returns its output. Panics if it is still pending.
    pub(crate) fn ready(&mut self) -> F::Output {
        match self.poll() {
            Poll::Ready(output) => output,
            Poll::Pending => panic!("the future is still pending"),
        }
    }
}
