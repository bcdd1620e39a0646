//! Operators' requests about the database as a whole. They run between two batches.

use rm_core::access::Identity;

use super::HomeDriver;
use crate::objects::home::Responder;
use crate::objects::wire::pb;

/// The maintenance requests of the current batch.
#[derive(Default)]
pub(super) struct MaintenanceState {
    queued: Vec<(pb::Maintenance, Identity, Responder)>,
}

impl MaintenanceState {
    /// Defers a request until the current batch is on disk.
    pub(super) fn queue(&mut self, request: pb::Maintenance, who: Identity, reply: Responder) {
        self.queued.push((request, who, reply));
    }
}

impl HomeDriver {
    /// Handles the deferred requests.
    pub(super) fn maintain(&mut self) {
        for (_, _, reply) in self.maintenance.queued.drain(..) {
            reply.fail(pb::failure::Code::Invalid, "unknown maintenance request");
        }
    }
}
