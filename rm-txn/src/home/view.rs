//! The view that people get of a home's transactions.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::participant::GuestState;
use super::{Home, Locker};
use crate::id::{Attempt, HomeId, Key, TransactionId};

/// A transaction that is under way at a home.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PendingView {
    /// The transaction.
    pub transaction: TransactionId,
    /// The attempt to carry it out.
    pub attempt: Attempt,
    /// The home that coordinates it.
    pub coordinator: HomeId,
    /// Its role and progress here.
    pub role: Role,
    /// Its objects here.
    pub keys: Vec<Key>,
    /// The homes that have not answered.
    pub waits_for: BTreeSet<HomeId>,
    /// Whoever was in its way last.
    pub behind: Option<TransactionId>,
    /// Its client's label, where that is known here.
    pub label: Arc<str>,
}

/// The state of a transaction at one home.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "the wire carries it")]
pub enum Role {
    /// This home coordinates it, and collects its locks.
    Collecting,
    /// This home has committed it, and some participants have not said that they are done.
    Committed,
    /// It waits here for its locks.
    Waiting,
    /// It is locked here, and its outcome is not known.
    Prepared,
    /// It is committed, and whoever keeps the objects makes its changes.
    Applying,
}

impl Home {
    /// The number of transactions that are under way here.
    #[must_use]
    pub fn pending_count(&self) -> usize {
        self.running.len() + self.commits.len() + self.guests.len() - self.done.len()
    }

    /// The coordinator of a transaction that has a part here, whose outcome is not known here.
    #[must_use]
    pub fn coordinator_of(&self, transaction: TransactionId) -> Option<HomeId> {
        let mut guests = self.guests.iter();
        let open =
            guests.find(|(id, guest)| id.transaction == transaction && !guest.state.is_decided());
        open.map(|(id, _)| id.coordinator)
    }

    /// The transactions that are under way here.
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
                GuestState::Waiting(part) => (Role::Waiting, Arc::clone(&part.label)),
                GuestState::Prepared => (Role::Prepared, Arc::default()),
                GuestState::Applying => (Role::Applying, Arc::default()),
                GuestState::Done => return None,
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
        coordinator: HomeId,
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
