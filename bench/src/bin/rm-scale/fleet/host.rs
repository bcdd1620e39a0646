//! The environment of a simulated node's domain.

use std::sync::{Arc, Mutex};

use rm_core::id::{Boot, Incarnation, NodeId, PeerId};
use rm_core::item::Item;
use rm_core::owner::Settings;
use rm_core::runtime::{Domain, DomainSettings, Host, Role};
use rm_core::time::Time;
use rm_rwlock::RwLockType;

use super::network::Clock;

/// Something that a domain has passed to a session.
#[expect(clippy::large_enum_variant, reason = "most outputs are items")]
pub(super) enum Output {
    Item(Item),
    ClaimsSaid { epoch: u32 },
}

/// A host that queues its domain's output. At a member, a peer's ID is the index of a client.
pub(super) struct QueueHost {
    clock: Clock,
    queue: Mutex<Vec<(PeerId, Output)>>,
}

impl QueueHost {
    /// Creates a domain and its host.
    pub(super) fn with_domain(name: &str, role: Role, clock: &Clock) -> (Arc<Self>, Domain) {
        let host = Arc::new(Self {
            clock: clock.clone(),
            queue: Mutex::default(),
        });
        let owner = Settings::default().with_incarnation(incarnation(name), name);
        let domain = Domain::new(
            DomainSettings::new(name, owner),
            role,
            Arc::<Self>::clone(&host),
        );
        (host, domain.with_type(RwLockType::default()))
    }

    pub(super) fn take(&self) -> Vec<(PeerId, Output)> {
        std::mem::take(&mut self.queue.lock().expect("no thread has panicked"))
    }

    fn push(&self, to: PeerId, output: Output) {
        self.queue
            .lock()
            .expect("no thread has panicked")
            .push((to, output));
    }
}

impl Host for QueueHost {
    fn now(&self) -> Time {
        self.clock.now()
    }

    fn stamp_now(&self) -> Time {
        self.now()
    }

    fn queue(&self, to: PeerId, item: Item) {
        self.push(to, Output::Item(item));
    }

    fn on_claims_said(&self, creditor: PeerId, epoch: u32) {
        self.push(creditor, Output::ClaimsSaid { epoch });
    }

    fn party(&self, peer: PeerId) -> Option<Incarnation> {
        Some(incarnation(&self.peer_name(peer)))
    }

    fn peer_name(&self, peer: PeerId) -> String {
        client_name(peer.0 as usize)
    }

    fn flush(&self, _: PeerId) {}

    fn rearm(&self) {}
}

pub(super) fn client_name(index: usize) -> String {
    format!("host-{index:05}")
}

pub(super) fn incarnation(name: &str) -> Incarnation {
    let node = NodeId::of_name(name.as_bytes());
    let boot = Boot(node.0);
    Incarnation { node, boot }
}
