//! The participant's part of a home: it locks what others' transactions need, keeps it until their outcome is known, and never
//! decides by itself.

use std::sync::Arc;

use super::{HomeTransition, Locker, Reminder};
use crate::id::{Attempt, HomeId, PartId, TransactionId, Version};
use crate::locks::Wanted;
use crate::message::{Effect, Say};
use crate::storage::{Applied, Storage};
use crate::transaction::{Part, Refusal, Seen};

/// The lowest identity of a transaction.
const FIRST: TransactionId = TransactionId {
    stamp: 0,
    client: 0,
};

/// The part of another home's transaction.
#[derive(Clone, Debug, Hash)]
pub(super) struct Guest {
    pub(super) attempt: Attempt,
    pub(super) state: GuestState,
}

/// The state of a part.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum GuestState {
    /// It waits for its locks, or for whoever keeps the objects to check it.
    Waiting(Arc<Part>),
    /// It is locked and on disk.
    Prepared,
    /// It is committed, and whoever keeps the objects makes its changes.
    Applying,
    /// It is done. That is kept until its coordinator says that the attempt is over everywhere: a message that comes late must
    /// not begin it anew.
    Done,
}

impl GuestState {
    /// Returns whether its outcome is known.
    pub(super) const fn is_decided(&self) -> bool {
        match self {
            Self::Waiting(_) | Self::Prepared => false,
            Self::Applying | Self::Done => true,
        }
    }
}

impl<S: Storage> HomeTransition<'_, S> {
    /// All attempts of that coordinator below this one are over everywhere.
    pub(super) fn on_over(&mut self, coordinator: HomeId, over: Attempt) {
        let known = self.home.over.entry(coordinator).or_default();
        if *known >= over {
            return;
        }
        *known = over;
        let mut is_any = false;
        while let Some(&(home, attempt, transaction)) = self
            .home
            .done
            .range((coordinator, Attempt::default(), FIRST)..)
            .next()
            && home == coordinator
            && attempt < over
        {
            self.home.done.remove(&(home, attempt, transaction));
            self.home.guests.remove(&PartId {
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
        if attempt < self.home.over[&id.coordinator] {
            return;
        }
        if let Some(guest) = self.home.guests.get(&id) {
            if guest.attempt >= attempt || guest.state.is_decided() {
                if guest.attempt == attempt {
                    self.answer_again(id, &part);
                }
                return;
            }
            // An earlier attempt is over, or this one would not be. Whoever waited behind it comes first.
            self.forget(id);
        }
        if self.home.guests.len() - self.home.done.len() >= self.home.limits.pending_max {
            let say = Say::Refused(Refusal::TooMany);
            return self.send(id.coordinator, id.transaction, attempt, say);
        }
        let wanted = part.wanted(|key| self.storage.version(key));
        if let Some((by, may_wait)) = self.obstacle(&wanted) {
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
        let state = GuestState::Waiting(part);
        self.home.guests.insert(id, Guest { attempt, state });
        self.effects
            .push(Effect::Remind(Reminder::Ask(id, attempt)));
        self.ask(Locker::Part(id), wanted);
    }

    /// The first blocker of a part that comes now; and whether the part may wait, though it has locks elsewhere: if all blockers only
    /// wait for their changes to be made, and nobody else waits.
    fn obstacle(&self, wanted: &Wanted) -> Option<(Option<TransactionId>, bool)> {
        let obstacles = self.home.locks.obstacles(wanted);
        let first = obstacles.first?;
        let is_applying = |owner: &Locker| match owner {
            Locker::Part(id) => {
                let guest = self.home.guests.get(id);
                guest.is_some_and(|guest| guest.state == GuestState::Applying)
            }
            Locker::Read(_) => false,
        };
        let may_wait = !obstacles.is_queued && obstacles.holders.iter().all(is_applying);
        Some((first.transaction(), may_wait))
    }

    /// The same question came again.
    fn answer_again(&mut self, id: PartId, part: &Arc<Part>) {
        let guest = &self.home.guests[&id];
        let attempt = guest.attempt;
        let say = match guest.state {
            GuestState::Waiting(_) => return,
            GuestState::Prepared => match self.evaluate(part) {
                Ok((_, seen)) => self.locked(seen),
                Err(refusal) => Say::Refused(refusal),
            },
            GuestState::Applying | GuestState::Done => Say::Done,
        };
        self.send(id.coordinator, id.transaction, attempt, say);
    }

    const fn locked(&self, seen: Vec<Seen>) -> Say {
        Say::Locked {
            version: self.home.version,
            seen,
        }
    }

    /// A part has all of its locks.
    pub(super) fn on_guest_locks(&mut self, id: PartId) {
        let Some(Guest {
            attempt,
            state: GuestState::Waiting(part),
        }) = self.home.guests.get(&id)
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
        // What was said for an earlier attempt says nothing of this one, which may still wait for its locks.
        let guest = self.home.guests.get(&id);
        let Some(guest) = guest.filter(|guest| guest.attempt == attempt) else {
            return;
        };
        let GuestState::Waiting(part) = &guest.state else {
            return;
        };
        let say = match verdict.and_then(|()| self.evaluate(part)) {
            Ok((part, seen)) => {
                let state = GuestState::Prepared;
                self.home.guests.insert(id, Guest { attempt, state });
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

    /// Nothing is done for a part whose outcome is not known here.
    fn forget(&mut self, id: PartId) {
        let guest = self.home.guests.remove(&id);
        if guest.is_some_and(|guest| guest.state == GuestState::Prepared) {
            self.storage.abandon(id);
        }
        self.release(Locker::Part(id));
    }

    pub(super) fn on_commit(&mut self, id: PartId, attempt: Attempt, version: Version) {
        let guest = self.home.guests.get_mut(&id);
        let prepared =
            guest.filter(|guest| guest.attempt == attempt && guest.state == GuestState::Prepared);
        if let Some(guest) = prepared {
            self.home.version = self.home.version.max(version);
            match self.storage.apply(id, version) {
                Applied::Now => {
                    guest.state = GuestState::Done;
                    self.on_done_here(id, attempt);
                }
                Applied::Later => guest.state = GuestState::Applying,
            }
        }
        self.send(id.coordinator, id.transaction, attempt, Say::Done);
    }

    pub(super) fn on_unlock(&mut self, id: PartId, attempt: Attempt) {
        let guest = self.home.guests.get(&id);
        if guest.is_some_and(|guest| guest.attempt <= attempt && !guest.state.is_decided()) {
            self.forget(id);
        }
    }

    /// The changes of a committed part are made.
    pub(super) fn on_applied(&mut self, id: PartId) {
        let guest = self.home.guests.get_mut(&id);
        let Some(guest) = guest.filter(|guest| guest.state == GuestState::Applying) else {
            return;
        };
        guest.state = GuestState::Done;
        let attempt = guest.attempt;
        self.storage.settle(id);
        self.on_done_here(id, attempt);
    }

    /// The changes of a part are made: others may have its objects.
    fn on_done_here(&mut self, id: PartId, attempt: Attempt) {
        if id.coordinator == self.home.id {
            self.home.guests.remove(&id);
        } else {
            (self.home.done).insert((id.coordinator, attempt, id.transaction));
        }
        self.release(Locker::Part(id));
    }
}
