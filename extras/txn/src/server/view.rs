//! Diagnostic views of the transactions at an object server.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::participant::ParticipantState;
use super::{Locker, ObjectServer};
use crate::id::{Attempt, Key, ServerId, TransactionId};

/// A transaction that is in flight at an object server.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PendingView {
    /// The ID of the transaction.
    pub transaction: TransactionId,
    /// The transaction's current attempt.
    pub attempt: Attempt,
    /// The transaction coordinator.
    pub coordinator: ServerId,
    /// The transaction's state at this server.
    pub role: Role,
    /// The keys of the transaction's objects at this server.
    pub keys: Vec<Key>,
    /// The servers that have not responded yet.
    pub waits_for: BTreeSet<ServerId>,
    /// The transaction that most recently blocked this one.
    pub behind: Option<TransactionId>,
    /// The label that the client set, or an empty string if this server does not know it.
    pub label: Arc<str>,
}

/// The state of a transaction at one object server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(
    clippy::exhaustive_enums,
    reason = "the variants are part of the wire format"
)]
pub enum Role {
    /// This server coordinates the transaction and is collecting its locks.
    Collecting,
    /// This server has committed the transaction, and some participants have not acknowledged it.
    Committed,
    /// The transaction is waiting for locks at this server.
    Waiting,
    /// The transaction holds its locks at this server, which does not know the outcome yet.
    Prepared,
    /// The transaction is committed, and the storage is applying this server's changes.
    Applying,
}

impl ObjectServer {
    /// Returns the number of transactions in flight at this server.
    #[must_use]
    pub fn pending_count(&self) -> usize {
        self.running.len() + self.commits.len() + self.guests.len() - self.done.len()
    }

    /// Returns the coordinator of `transaction` if this server has an undecided part of it.
    #[must_use]
    pub fn coordinator_of(&self, transaction: TransactionId) -> Option<ServerId> {
        let mut guests = self.guests.iter();
        let open =
            guests.find(|(id, guest)| id.transaction == transaction && !guest.state.is_decided());
        open.map(|(id, _)| id.coordinator)
    }

    /// Returns the transactions in flight at this server.
    pub fn pending(&self) -> impl Iterator<Item = PendingView> + '_ {
        let running = self.running.values().map(|running| PendingView {
            waits_for: running.unanswered().collect(),
            behind: running.behind,
            label: (running.request.parts.values().next())
                .map_or_else(Arc::default, |part| Arc::clone(&part.label)),
            ..self.line(
                running.request.id,
                running.attempt,
                self.id,
                Role::Collecting,
            )
        });
        let commits = self.commits.values().map(|record| PendingView {
            waits_for: record.owed.clone(),
            ..self.line(record.transaction, record.attempt, self.id, Role::Committed)
        });
        let guests = self.guests.iter().filter_map(|(id, guest)| {
            let (role, label) = match &guest.state {
                ParticipantState::Waiting(part) => (Role::Waiting, Arc::clone(&part.label)),
                ParticipantState::Prepared => (Role::Prepared, Arc::default()),
                ParticipantState::Applying => (Role::Applying, Arc::default()),
                ParticipantState::Done => return None,
            };
            let line = self.line(id.transaction, guest.attempt, id.coordinator, role);
            Some(PendingView { label, ..line })
        });
        running.chain(commits).chain(guests)
    }

    fn line(
        &self,
        transaction: TransactionId,
        attempt: Attempt,
        coordinator: ServerId,
        role: Role,
    ) -> PendingView {
        let id = crate::PartId {
            coordinator,
            transaction,
        };
        let wanted = self.locks.wanted_by(Locker::Part(id));
        let keys = wanted.iter().flat_map(|wanted| wanted.iter());
        PendingView {
            transaction,
            attempt,
            coordinator,
            role,
            keys: keys.map(|(key, _)| key.clone()).collect(),
            waits_for: BTreeSet::new(),
            behind: None,
            label: Arc::default(),
        }
    }
}
