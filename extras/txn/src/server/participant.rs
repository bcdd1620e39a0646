//! The participant role of an object server. A participant locks objects for transactions that
//! other servers coordinate, and keeps them locked until it learns the outcome. It never decides an
//! outcome itself.

use std::sync::Arc;

use super::{Locker, Reminder, ServerTransition};
use crate::id::{Attempt, PartId, ServerId, TransactionId, Version};
use crate::locks::Wanted;
use crate::message::{Effect, Say};
use crate::storage::{Applied, Storage};
use crate::transaction::{Part, Refusal, Seen};

/// The lowest transaction ID.
const FIRST: TransactionId = TransactionId {
    stamp: 0,
    client: 0,
};

/// This server's part of a transaction that another server coordinates.
#[derive(Clone, Debug, Hash)]
pub(super) struct ParticipantPart {
    pub(super) attempt: Attempt,
    pub(super) state: ParticipantState,
}

/// The state of a transaction's part at a participant.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum ParticipantState {
    /// The transaction part is waiting for its locks, or for the storage to validate its changes.
    Waiting(Arc<Part>),
    /// The transaction part holds its locks and is stored on disk.
    Prepared,
    /// The transaction is committed, and the storage is applying this server's changes.
    Applying,
    /// This server's changes have been applied. The entry is kept until the coordinator reports
    /// that the commit attempt has ended, so that a delayed message cannot execute the changes
    /// again.
    Done,
}

impl ParticipantState {
    /// Returns `true` if this participant knows the transaction's outcome.
    pub(super) const fn is_decided(&self) -> bool {
        match self {
            Self::Waiting(_) | Self::Prepared => false,
            Self::Applying | Self::Done => true,
        }
    }
}

impl<S: Storage> ServerTransition<'_, S> {
    /// Records that all commit attempts of `coordinator` below `over` have ended, and discards the
    /// entries for their applied transaction parts.
    pub(super) fn on_over(&mut self, coordinator: ServerId, over: Attempt) {
        let known = self.server.over.entry(coordinator).or_default();
        if *known >= over {
            return;
        }
        *known = over;
        let mut is_any = false;
        let first = (coordinator, Attempt::default(), FIRST);
        while let Some(&(server, attempt, transaction)) = self.server.done.range(first..).next()
            && server == coordinator
            && attempt < over
        {
            self.server.done.remove(&(server, attempt, transaction));
            self.server.guests.remove(&PartId {
                coordinator,
                transaction,
            });
            is_any = true;
        }
        if is_any {
            self.storage.pass(coordinator, over);
        }
    }

    pub(super) fn on_lock(
        &mut self,
        id: PartId,
        attempt: Attempt,
        (part, is_in_order): (Arc<Part>, bool),
    ) {
        if attempt < self.server.over[&id.coordinator] {
            return;
        }
        if let Some(guest) = self.server.guests.get(&id) {
            if guest.attempt >= attempt || guest.state.is_decided() {
                if guest.attempt == attempt {
                    self.answer_again(id, &part);
                }
                return;
            }
            // A new commit attempt implies that the transaction's previous attempt has ended, so
            // release that attempt's locks. Requests that were waiting for those locks are served
            // first.
            self.forget(id);
        }
        if self.server.guests.len() - self.server.done.len() >= self.server.limits.pending_max {
            let say = Say::Refused(Refusal::TooMany);
            return self.send(id.coordinator, id.transaction, attempt, say);
        }
        let wanted = part.wanted(|key| self.storage.version(key));
        if let Some((by, may_wait)) = self.first_blocker(&wanted) {
            let say = if is_in_order || may_wait {
                Say::Queued { by }
            } else {
                Say::Busy { by }
            };
            let is_refused = matches!(say, Say::Busy { .. });
            self.send(id.coordinator, id.transaction, attempt, say);
            if is_refused {
                return;
            }
        }
        self.set_guest(id, attempt, ParticipantState::Waiting(part));
        self.effects
            .push(Effect::Remind(Reminder::Ask(id, attempt)));
        self.ask(Locker::Part(id), wanted);
    }

    pub(super) fn set_guest(&mut self, id: PartId, attempt: Attempt, state: ParticipantState) {
        let part = ParticipantPart { attempt, state };
        self.server.guests.insert(id, part);
    }

    /// Returns the first blocker of a new transaction part, or `None` if nothing blocks it. Also
    /// returns whether the part may wait even though its transaction holds locks at other servers.
    /// It may wait if all holders are only applying their changes and no other request is queued.
    fn first_blocker(&self, wanted: &Wanted) -> Option<(Option<TransactionId>, bool)> {
        let blockers = self.server.locks.blockers(wanted);
        let first = blockers.first?;
        let is_applying = |owner: &Locker| match owner {
            Locker::Part(id) => {
                let guest = self.server.guests.get(id);
                guest.is_some_and(|guest| guest.state == ParticipantState::Applying)
            }
            Locker::Read(_) => false,
        };
        let may_wait = !blockers.is_queued && blockers.holders.iter().all(is_applying);
        Some((first.transaction(), may_wait))
    }

    /// Responds to a duplicate lock request.
    fn answer_again(&mut self, id: PartId, part: &Arc<Part>) {
        let guest = &self.server.guests[&id];
        let attempt = guest.attempt;
        let say = match guest.state {
            ParticipantState::Waiting(_) => return,
            ParticipantState::Prepared => match self.evaluate(part) {
                Ok((_, seen)) => self.locked(seen),
                Err(refusal) => Say::Refused(refusal),
            },
            ParticipantState::Applying | ParticipantState::Done => Say::Done,
        };
        self.send(id.coordinator, id.transaction, attempt, say);
    }

    const fn locked(&self, seen: Vec<Seen>) -> Say {
        Say::Locked {
            version: self.server.version,
            seen,
        }
    }

    /// Continues processing another server's transaction once it has acquired all of its locks at
    /// this server.
    pub(super) fn on_guest_locks(&mut self, id: PartId) {
        let Some(ParticipantPart {
            attempt,
            state: ParticipantState::Waiting(part),
        }) = self.server.guests.get(&id)
        else {
            return;
        };
        let (attempt, part) = (*attempt, Arc::clone(part));
        if let Some(verdict) = self.check((id, attempt), &part) {
            self.on_guest_checked((id, attempt), verdict);
        }
    }

    pub(super) fn on_guest_checked(
        &mut self,
        (id, attempt): (PartId, Attempt),
        verdict: Result<(), Refusal>,
    ) {
        // Ignore the storage's check result if it belongs to an earlier commit attempt. The current
        // attempt may still be waiting for its locks.
        let guest = self.server.guests.get(&id);
        let Some(guest) = guest.filter(|guest| guest.attempt == attempt) else {
            return;
        };
        let ParticipantState::Waiting(part) = &guest.state else {
            return;
        };
        let say = match verdict.and_then(|()| self.evaluate(part)) {
            Ok((part, seen)) => {
                self.set_guest(id, attempt, ParticipantState::Prepared);
                self.storage.prepare(id, attempt, &part);
                self.locked(seen)
            }
            Err(refusal) => {
                self.forget(id);
                Say::Refused(refusal)
            }
        };
        self.send(id.coordinator, id.transaction, attempt, say);
    }

    /// Aborts this server's part of an undecided transaction and releases its locks.
    fn forget(&mut self, id: PartId) {
        let guest = self.server.guests.remove(&id);
        if guest.is_some_and(|guest| guest.state == ParticipantState::Prepared) {
            self.storage.abandon(id);
        }
        self.release(Locker::Part(id));
    }

    pub(super) fn on_commit(&mut self, id: PartId, attempt: Attempt, version: Version) {
        let guest = self.server.guests.get_mut(&id);
        let prepared = guest
            .filter(|guest| guest.attempt == attempt && guest.state == ParticipantState::Prepared);
        if let Some(guest) = prepared {
            self.server.version = self.server.version.max(version);
            match self.storage.apply(id, version) {
                Applied::Now => {
                    guest.state = ParticipantState::Done;
                    self.on_done_here(id, attempt);
                }
                Applied::Later => guest.state = ParticipantState::Applying,
            }
        }
        self.send(id.coordinator, id.transaction, attempt, Say::Done);
    }

    pub(super) fn on_unlock(&mut self, id: PartId, attempt: Attempt) {
        let guest = self.server.guests.get(&id);
        if guest.is_some_and(|guest| guest.attempt <= attempt && !guest.state.is_decided()) {
            self.forget(id);
        }
    }

    /// Completes this server's part of a committed transaction after the storage has applied its
    /// changes.
    pub(super) fn on_applied(&mut self, id: PartId) {
        let guest = self.server.guests.get_mut(&id);
        let Some(guest) = guest.filter(|guest| guest.state == ParticipantState::Applying) else {
            return;
        };
        guest.state = ParticipantState::Done;
        let attempt = guest.attempt;
        self.storage.settle(id);
        self.on_done_here(id, attempt);
    }

    /// Marks this server's part of a transaction as done after it was applied, and releases its
    /// locks.
    fn on_done_here(&mut self, id: PartId, attempt: Attempt) {
        if id.coordinator == self.server.id {
            self.server.guests.remove(&id);
        } else {
            (self.server.done).insert((id.coordinator, attempt, id.transaction));
        }
        self.release(Locker::Part(id));
    }
}
