//! The interface between a domain and the node it lives in.

use core::task::{Context, Poll};
use std::sync::Arc;

use super::stats::observer::Observer;
use crate::access::Allowance;
use crate::deadlock::Look;
use crate::id::{Party, PeerId, ResourceKey, TypeId};
use crate::session::packet::Item;
use crate::time::Time;

/// The node's clocks, and the queues of its sessions.
///
/// All methods are called from any thread. None may block, and none may call back into the domain.
pub trait Host: Send + Sync + 'static {
    /// The clock that leases rest on: it counts suspend, and never goes back.
    fn now(&self) -> Time;

    /// A time not long ago, for what people are told. Cheaper than [`now`](Self::now) where that counts.
    fn recent(&self) -> Time {
        self.now()
    }

    /// The time since an epoch common to all nodes, as well as the node knows it. Only the order of requests
    /// rests on it, and no safety.
    fn stamp_now(&self) -> Time;

    /// Puts a message at the end of the queue to a peer. Called under the lock of a resource, so it only
    /// queues; [`flush`](Self::flush) follows after the lock. A message to a peer that is gone is dropped.
    fn queue(&self, to: PeerId, item: Item);

    /// Something was queued for that peer: send it when convenient.
    fn flush(&self, to: PeerId);

    /// Returns whether many more messages can be queued for that peer at once. What speaks for very many resources waits until
    /// they can.
    fn has_room(&self, to: PeerId) -> bool {
        let _ = to;
        true
    }

    /// This node has claimed all it had of that creditor's resources by the view of `epoch`, and each claim was answered: say
    /// so behind what is queued. Then the creditor need not wait for the leases of those who might have more.
    fn on_claims_said(&self, creditor: PeerId, epoch: u32) {
        let _ = (creditor, epoch);
    }

    /// Sends a look for deadlocks to a peer, outside the sequence. It may be lost. Called while no lock is held.
    fn look(&self, to: PeerId, look: Look) {
        let _ = (to, look);
    }

    /// The run of the debtor that a session is with: who claims. Called under the lock of a resource.
    fn party(&self, peer: PeerId) -> Option<Party> {
        let _ = peer;
        None
    }

    /// The amount of a resource that the rules let a debtor have. Asked before anything is remembered of what it wants or claims.
    fn allowance(&self, debtor: PeerId, type_id: TypeId, key: &ResourceKey) -> Allowance {
        let _ = (debtor, type_id, key);
        Allowance::Everything
    }

    /// A number that has grown when the rules have changed: what was allowed by a former one is looked at again. The rules
    /// change first, then this number, and then [`Domain::enforce`](super::Domain::enforce) is called.
    fn rules_generation(&self) -> u64 {
        0
    }

    /// The name of a peer, for people. Called under the lock of a resource.
    fn peer_name(&self, peer: PeerId) -> String {
        peer.to_string()
    }

    /// The observer that counts what becomes of requests and holds. Asked once, when the domain is made.
    fn observer(&self) -> Option<Arc<dyn Observer>> {
        None
    }

    /// Returns `Ready` if the task that is polled may go on, and `Pending` if it has kept others of its thread waiting for long
    /// enough. Then it is woken as soon as they had their turn.
    fn poll_proceed(&self, cx: &mut Context<'_>) -> Poll<()> {
        let _ = cx;
        Poll::Ready(())
    }

    /// Returns whether this thread may block: it drives no tasks of an async runtime.
    fn may_block(&self) -> bool {
        true
    }

    /// Nobody uses the domain any more: its sessions have nothing left to do.
    ///
    /// Called once, by the thread that dropped the last user. The process may end as soon as this returns.
    fn on_domain_dropped(&self) {}

    /// The earliest deadline of the domain came nearer: ask it again.
    fn rearm(&self);
}
