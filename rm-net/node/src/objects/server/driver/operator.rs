//! Handles operator requests to list an object server's transactions and to resolve stuck ones.

use std::collections::BTreeMap;

use rm_txn::{Input, Message, PendingView, Role, Say, ServerId, TransactionId};

use super::{ObjectDriver, StalledTransaction};
use crate::objects::wire::pb::response::Answer;
use crate::objects::wire::{self, pb};
use crate::sys::clock::stamp_now;

/// Maximum number of transactions in one listing.
const PENDING_SHOWN: usize = 1_000;

impl ObjectDriver {
    pub(super) fn pending(&self) -> pb::PendingList {
        let names = self.names();
        let own = names.get(&self.server.id()).cloned().unwrap_or_default();
        let awaiting = self.awaiting.values().map(|awaiting| awaiting.entry(&own));
        let views = self.server.pending().map(|view| entry_out(view, &names));
        let entries: Vec<_> = awaiting.chain(views).take(PENDING_SHOWN).collect();
        let omitted = self.awaiting.len() + self.server.pending_count() - entries.len();
        pb::PendingList {
            entries,
            omitted: omitted as u64,
        }
    }

    /// Applies an operator's decision about a transaction whose coordinator or participant is
    /// permanently lost.
    pub(super) fn settle(&mut self, settlement: pb::Settlement) -> Answer {
        let nothing = |text: &str| wire::failed(pb::failure::Code::Nothing, text);
        let Some(transaction) = settlement.id.as_ref().map(wire::id_in) else {
            return nothing("the request has no transaction ID");
        };
        let (pending, reason) = (self.server.pending(), &*settlement.reason);
        let of_it: Vec<_> = pending
            .filter(|view| view.transaction == transaction)
            .collect();
        let (from, view, say) = if let Ok(gone) = wire::server_id_in(&settlement.gone) {
            let view = of_it.iter().find(|view| view.waits_for.contains(&gone));
            let Some(view) = view.filter(|view| view.role == Role::Committed) else {
                return nothing(
                    "this server is not waiting for that server to acknowledge the transaction",
                );
            };
            (gone, view, Say::Done)
        } else {
            let Some(view) = of_it.iter().find(|view| view.role == Role::Prepared) else {
                return nothing("this server is not waiting for the outcome of that transaction");
            };
            let version = match settlement.version {
                0 => self.server.version() + 1,
                known => known,
            };
            let say = match settlement.is_committed {
                true => Say::Commit { version },
                false => Say::Unlock,
            };
            (view.coordinator, view, say)
        };
        tracing::warn!(target: "rm::audit", %transaction, ?say, reason, "settled by an operator");
        let message = Message {
            transaction,
            attempt: view.attempt,
            over: rm_txn::Attempt::default(),
            say,
        };
        self.input(Input::Message { from, message });
        Answer::Settled(true)
    }
}

impl StalledTransaction {
    /// Returns the transaction's entry in the listing for operators. `own` is this server's name.
    fn entry(&self, own: &str) -> pb::PendingEntry {
        let part = self.run.parts.get(own);
        let steps = part.into_iter().flat_map(|part| &part.steps);
        let parts = self.run.parts.values();
        let label = parts.map(|part| part.label.to_string()).next();
        pb::PendingEntry {
            id: Some(wire::id_out(self.run.id)),
            role: pb::pending_entry::Role::Collecting.into(),
            coordinator_node: own.into(),
            keys: steps.map(|step| wire::key_out(&step.key)).collect(),
            waits_for: self.absent.clone(),
            label: label.unwrap_or_default(),
            age_nanos: age(self.run.id),
            ..pb::PendingEntry::default()
        }
    }
}

/// Returns the age of a transaction in nanoseconds, including any skew between the client's clock
/// and this server's clock.
fn age(id: TransactionId) -> u64 {
    stamp_now().as_nanos().saturating_sub(id.stamp)
}

fn entry_out(view: PendingView, names: &BTreeMap<ServerId, String>) -> pb::PendingEntry {
    use pb::pending_entry::Role as Out;
    let name = |server: &ServerId| {
        let known = names.get(server).cloned();
        known.unwrap_or_else(|| server.to_string())
    };
    let awaited = view.waits_for.iter();
    let role = match view.role {
        Role::Collecting => Out::Collecting,
        Role::Committed => Out::Committed,
        Role::Waiting => Out::Waiting,
        Role::Prepared => Out::Prepared,
        Role::Applying => Out::Applying,
    };
    pb::PendingEntry {
        id: Some(wire::id_out(view.transaction)),
        role: role.into(),
        coordinator: wire::server_id_out(view.coordinator),
        coordinator_node: name(&view.coordinator),
        keys: view.keys.iter().map(wire::key_out).collect(),
        waits_for: awaited.clone().map(name).collect(),
        waits_for_ids: awaited.copied().map(wire::server_id_out).collect(),
        behind: view.behind.map(wire::id_out),
        label: view.label.to_string(),
        age_nanos: age(view.transaction),
    }
}
