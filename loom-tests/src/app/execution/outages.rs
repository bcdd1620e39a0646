//! The [disruption](super::disruptions) in which a node cannot reach the server.
//!
//! An outage has no effect until something depends on the connection, so the search starts one only
//! then: before a message, at a call of `is_connected` or `writer`, and before time passes while
//! the node holds a lock.

use core::time::Duration;

use rm_core::testing::trial::Deployment;
use rm_core::time::Time;

use super::Execution;
use super::disruptions::Disruption;
use crate::app::choice::Fault;
use crate::app::ids::NodeId;

/// Maximum duration of an outage. Half of it follows the expiry of the lease.
const OUTAGE_MAX: Duration = Deployment::LEASE.saturating_mul(2);

pub(super) struct Outage {
    node: NodeId,
    start: Time,
    has_expired: bool,
}

impl Outage {
    /// Returns the time at which the lease expires, and after that, the end of the outage.
    fn deadline(&self) -> Time {
        self.start.after(match self.has_expired {
            false => Deployment::LEASE,
            true => OUTAGE_MAX,
        })
    }
}

impl Execution {
    /// Delivers the messages between the server and the clients, unless an outage holds them back.
    pub(super) fn deliver_messages(&self) {
        let mut asked = Vec::new();
        let mut failed = Vec::new();
        self.deployment.borrow_mut().settle_or_disconnect(|client| {
            let node = NodeId(client as u8);
            if asked.contains(&node) {
                return false;
            }

            asked.push(node);
            failed.extend(self.choose_outage(&[node]));
            failed.contains(&node)
        });

        for node in failed {
            self.start_outage(node);
        }
    }

    /// Lets the search start an outage of one of `nodes`.
    pub(super) fn may_start_outage(&self, mut nodes: Vec<NodeId>) {
        nodes.retain(|&node| self.can_reach_server(node));
        if let Some(node) = self.choose_outage(&nodes) {
            self.start_outage(node);
        }
    }

    fn choose_outage(&self, nodes: &[NodeId]) -> Option<NodeId> {
        let is_enabled = self.setup.model.loses_leases && !self.has_stopped();
        let possible = || match is_enabled {
            true => nodes.iter().copied().map(Fault::Outage).collect(),
            false => Vec::new(),
        };
        match self.chooser.borrow_mut().fault(possible) {
            Some(Fault::Outage(node)) => Some(node),
            _ => None,
        }
    }

    pub(super) fn can_reach_server(&self, node: NodeId) -> bool {
        self.deployment.borrow().is_connected(node.index())
    }

    pub(super) fn start_outage(&self, node: NodeId) {
        if !self.crashed_nodes.borrow().contains(&node) {
            self.trace_fault(format!("{} loses its connection", self.node_name(node)));
        }
        self.deployment.borrow_mut().disconnect(node.index());
        self.outages_started.update(|count| count + 1);

        self.start_disruption(Disruption::Outage(Outage {
            node,
            start: self.now(),
            has_expired: false,
        }));
    }

    /// Returns the time until the next deadline of an outage, if there is an outage.
    pub(super) fn until_outage_deadline(&self) -> Option<Duration> {
        let disruptions = self.disruptions.borrow();
        let deadlines = disruptions
            .active
            .iter()
            .filter_map(|disruption| match disruption {
                Disruption::Outage(outage) => Some(outage.deadline()),
                Disruption::Delay(_) => None,
            });
        deadlines.min().map(|deadline| deadline.since(self.now()))
    }

    /// Handles the deadlines that have passed.
    pub(super) fn update_outages(&self) {
        let count = self.disruptions.borrow().active.len();
        for index in (0..count).rev() {
            let mut disruptions = self.disruptions.borrow_mut();
            let Disruption::Outage(outage) = &mut disruptions.active[index] else {
                continue;
            };
            if self.now() < outage.deadline() {
                continue;
            }

            let node = outage.node;
            let is_over = core::mem::replace(&mut outage.has_expired, true);
            drop(disruptions);
            if is_over {
                self.end_disruption(index);
            } else {
                self.trace_expiry(node);
                self.forget_holds(node);
            }
        }
    }

    pub(super) fn end_outage(&self, outage: &Outage) {
        self.change_deployment(outage.node, Deployment::reconnect);

        if self.can_reach_server(outage.node) {
            self.trace_fault(format!("{} reconnects", self.node_name(outage.node)));
        } else if !outage.has_expired {
            self.trace_expiry(outage.node);
        }
    }
}
