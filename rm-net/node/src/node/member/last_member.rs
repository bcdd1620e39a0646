//! Shuts down the last member of a cluster. That member saves its ledgers (per-resource state) to
//! disk, because no other member can take them over.

use std::time::Duration;

use rm_core::runtime::Scope;
use rm_core::view::MemberState;

use super::{ClusterMember, RegisteredLender};

/// How long the last member waits for clients to return their cached values.
const RECALL_MAX: Duration = Duration::from_secs(1);

impl ClusterMember {
    /// Recalls all credit if this member is the only root. Clients may have cached newer values,
    /// which would be lost if the cluster stayed down for longer than their leases. Takes at most a
    /// quarter of `within`.
    pub(super) async fn recall_if_last(&self, within: Duration) {
        let Some(registration) = self.registration().filter(|_| self.plan.dir.is_some()) else {
            return;
        };
        let Some(view) = registration.server.view() else {
            return;
        };
        let members = view.members().iter();
        let roots = members.filter(|member| member.state == MemberState::Full);
        if roots.map(|member| member.id()).eq([registration.me]) {
            registration.server.context.leave_clients_waiting();
            let within = RECALL_MAX.min(within / 4);
            // Loans that remain outstanding are saved with the ledgers.
            let domain = &registration.domain;
            let _ = domain.shut_down_gracefully(Scope::Everything, within).await;
        }
    }

    /// If the view has no other member, stops the lender and retains its ledgers so that they can
    /// be written to disk.
    pub(super) fn keep_ledgers_if_last(&self) {
        let Some(registration) = self.registration() else {
            return;
        };
        let view = registration.server.view();
        if view.is_none_or(|view| view.members().len() == 1) {
            self.keep_ledgers(&registration);
        }
    }

    /// Stops the lender and retains its ledgers so that they can be written to disk. Applies only
    /// if the lender is the only root or has not adopted a view yet.
    pub(super) fn keep_ledgers(&self, registration: &RegisteredLender) {
        if let Some(dir) = &self.plan.dir
            && let Some(ledgers) = registration.server.save()
        {
            *dir.ledgers() = Some(ledgers);
        }
    }

    /// Writes the retained ledgers to the data directory. This call blocks.
    pub(crate) fn write_ledgers(&self) {
        if let Some(dir) = &self.plan.dir {
            dir.save_ledgers();
        }
    }
}
