//! A test node, which consists of a domain with one resource type and a fake host.
//!
//! The host's clock advances only when the model sets it. Sessions are queues that only the model
//! drains.

use core::marker::PhantomData;
use std::sync::Arc;

use rm_core::fake::FakeHost;
use rm_core::id::{Boot, Incarnation, NodeId, PeerId, ResourceKey};
use rm_core::item::Item;
use rm_core::owner::{Owner, Settings, Thresholds};
use rm_core::policy::Policy;
use rm_core::runtime::{Acquire, Ask, Domain, DomainSettings, Handle, Held, Host, Role};
use rm_core::time::Time;

use crate::by_hand::ByHand;
use crate::subject::{CreditOf, LevelOf, Subject};

/// The handle type of the resource under test.
pub type HandleOf<S> = Handle<<S as Subject>::Type>;

/// The type of a hold on the resource under test.
pub type HeldOf<S> = Held<<S as Subject>::Type, HandleOf<S>>;

/// The future type of a request for the resource under test.
pub type AcquireOf<S> = Acquire<<S as Subject>::Type, HandleOf<S>>;

/// A node on a fake host. Clones refer to the same node.
#[derive(Clone, Debug)]
pub struct Node<S> {
    domain: Domain,
    host: Arc<FakeHost>,
    subject: PhantomData<fn() -> S>,
}

impl<S: Subject> Node<S> {
    /// Creates a node named `name` that grants exactly the requested credit.
    #[must_use]
    pub fn new(name: &str, role: Role) -> Self {
        Self::with_thresholds(name, role, Thresholds::REAL)
    }

    /// Like [`new`](Self::new), with the given thresholds.
    #[doc(hidden)]
    #[must_use]
    pub fn with_thresholds(name: &str, role: Role, thresholds: Thresholds) -> Self {
        let host = Arc::new(FakeHost::default());
        let incarnation = Incarnation {
            node: NodeId::of_name(name.as_bytes()),
            boot: Boot(1),
        };
        let owner = Settings::default()
            .with_policy(Policy::Exact)
            .with_incarnation(incarnation, name);
        let mut settings = DomainSettings::new(name, owner);
        settings.owner.thresholds = thresholds;
        let as_host: Arc<dyn Host> = Arc::<FakeHost>::clone(&host);
        Self {
            domain: Domain::new(settings, role, as_host).with_type(S::resource_type()),
            host,
            subject: PhantomData,
        }
    }

    /// Creates a node that is the root of every resource and has no grace period.
    #[must_use]
    pub fn root() -> Self {
        let role = Role::Root {
            epoch: 1,
            grace: false,
        };
        Self::new("root", role)
    }

    /// Creates a debtor node, which borrows credit once it has a creditor.
    #[must_use]
    pub fn debtor() -> Self {
        Self::new("debtor", Role::Debtor)
    }

    /// Returns the node's domain.
    #[must_use]
    pub const fn domain(&self) -> &Domain {
        &self.domain
    }

    /// Returns a handle to the resource under test.
    ///
    /// # Panics
    ///
    /// Panics if `Subject::KEY` is not a valid resource name.
    #[must_use]
    pub fn handle(&self) -> HandleOf<S> {
        let key = ResourceKey::new(S::KEY.as_bytes())
            .expect("the subject's key should be a valid resource name");
        self.domain
            .resource(&key)
            .expect("the domain should have capacity for one resource")
    }

    /// Creates a request for `mode` that waits indefinitely.
    #[must_use]
    pub fn ask(&self, mode: S::Mode) -> ByHand<AcquireOf<S>> {
        let handle = self.handle();
        let ask = ask::<S>(mode, handle.capital());
        ByHand::new(Acquire::new(handle, ask))
    }

    /// Checks the invariants of the resource's ledger, then calls `f` with the resource's `Owner`.
    ///
    /// # Panics
    ///
    /// Panics if the ledger violates an invariant.
    pub fn with_owner<R>(&self, f: impl FnOnce(&Owner<S::Type>) -> R) -> R {
        self.handle().with_owner(|owner| {
            owner.check();
            f(owner)
        })
    }

    /// Sets the node's clock. The clock must not move backward.
    pub fn set_clock(&self, now: Time) {
        self.host.clock.set(now);
    }

    /// Removes and returns the oldest message for `to`. Earlier messages for other peers are
    /// discarded, as if those peers had disconnected.
    pub(crate) fn next_sent(&self, to: PeerId) -> Option<Item> {
        self.host.next_said_to(to)
    }
}

/// Builds a request for `mode`, with the amount of credit and the fast path that the mode uses.
pub(crate) fn ask<S: Subject>(mode: S::Mode, capital: &CreditOf<S>) -> Ask<LevelOf<S>> {
    Ask {
        door: S::fast_path(mode),
        ..Ask::new(S::level(mode, capital))
    }
}
