//! Graceful shutdown of nodes during a run. A node that is shutting down returns all its credit,
//! and no new request is granted at that node or its descendants.

use super::actions::Phase;
use super::oracle::Fault;
use super::world::{Cause, World};
use crate::credit::Credit;
use crate::id::Class;
use crate::resource::ResourceType;

/// The placeholder client number for a graceful shutdown, which is queued like a request but
/// belongs to no client.
pub(super) const NO_CLIENT: u32 = u32::MAX;

impl<T: ResourceType> World<'_, T> {
    pub(super) fn shut_down_gracefully(&mut self, node: usize) -> Result<usize, Fault> {
        self.note(|_| format!("node {node} starts a graceful shutdown"));
        let seq = (node as u64) << 32 | u64::from(NO_CLIENT);
        let order = self.order_at(node, Class::New, seq);
        self.alone = None;
        let cause = Cause { hops: 0, group: 0 };
        self.input(node, cause, |owner, now, fx| {
            owner.shut_down_gracefully(now, order, fx)
        })?;
        Ok(node)
    }

    /// Returns `true` if `node` or any of its ancestors is shutting down gracefully.
    pub(super) fn shuts_down_above(&self, node: usize) -> bool {
        let mut path = self.plan.tree.path(node);
        path.any(|above| {
            let owner = self.nodes[above].owner.as_ref();
            owner.is_some_and(|owner| owner.is_shutting_down())
        })
    }

    /// Checks graceful shutdowns when no message is in flight. A node's shutdown must be complete
    /// unless the node or one of its descendants has a holder. The node must not keep free credit.
    pub(super) fn check_shutdowns(&self) -> Result<(), Fault> {
        for &(node, _) in &self.plan.shutdowns {
            let node = node as usize;
            let owner = self.nodes[node].owner.as_ref();
            let owner =
                owner.filter(|owner| owner.is_shutting_down() && !owner.is_shutdown_complete());
            let Some(owner) = owner else {
                continue;
            };
            let is_held = self.clients.iter().any(|client| {
                matches!(client.phase, Phase::Converting | Phase::Holding)
                    && self
                        .plan
                        .tree
                        .path(client.node as usize)
                        .any(|above| above == node)
            });
            if !is_held {
                return Err(Fault(format!(
                    "the system is idle, but node {node} has not finished shutting down"
                )));
            }
            if node != 0 && !owner.is_recalled() && !owner.cached().is_empty() {
                return Err(Fault(format!(
                    "the system is idle, but node {node} is shutting down and keeps {:?}, \
                     which is free",
                    owner.cached()
                )));
            }
        }
        Ok(())
    }
}
