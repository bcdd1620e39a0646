//! The coordinator role of an object server. The coordinator collects a transaction's locks,
//! decides the outcome, and resends the commit until all participants have acknowledged it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::participant::ParticipantState;
use super::{Locker, ObjectServer, Reminder, ServerTransition};
use crate::id::{Attempt, PartId, ServerId, TransactionId, Version};
use crate::message::{Effect, Say};
use crate::storage::{Applied, CommitRecord, Known, Storage};
use crate::transaction::{Outcome, Part, Refusal, Request, Seen};

/// An undecided transaction.
#[derive(Clone, Debug, Hash)]
pub(super) struct Running {
    pub(super) request: Arc<Request>,
    pub(super) attempt: Attempt,
    /// Whether this is an ordered attempt, which locks one server at a time and waits in each
    /// queue.
    is_in_order: bool,
    asked: BTreeSet<ServerId>,
    /// The servers that have granted all locks, with the version and the values that each reported.
    pub(super) locked: BTreeMap<ServerId, (Version, Vec<Seen>)>,
    /// The coordinator's own part of the transaction, with each `Add` replaced by its result. It is
    /// set once the part's objects are locked.
    own: Option<Arc<Part>>,
    /// The transaction that most recently blocked this one.
    pub(super) behind: Option<TransactionId>,
}

impl Running {
    fn has_all_locks(&self) -> bool {
        self.locked.len() == self.request.parts.len()
    }

    /// Returns the servers that were asked for locks and have not granted them yet.
    pub(super) fn unanswered(&self) -> impl Iterator<Item = ServerId> {
        let asked = self.asked.iter().copied();
        asked.filter(|server| !self.locked.contains_key(server))
    }

    /// Returns the servers from which to request locks next.
    fn due(&self, own: ServerId) -> Vec<ServerId> {
        let servers = self.request.parts.keys().copied();
        let mut open = servers.filter(|server| !self.locked.contains_key(server));
        let due: Vec<_> = if self.is_in_order {
            open.next().into_iter().collect()
        } else if self.request.parts.contains_key(&own) && !self.locked.contains_key(&own) {
            // Lock the local objects first. Waiting for them is safe, because the transaction holds
            // no locks elsewhere.
            vec![own]
        } else {
            open.collect()
        };
        due.into_iter()
            .filter(|server| !self.asked.contains(server))
            .collect()
    }

    /// Sends lock requests to `servers`, except this server.
    pub(super) fn send_lock_requests(
        &self,
        server: &ObjectServer,
        servers: impl Iterator<Item = ServerId>,
        effects: &mut Vec<Effect>,
    ) {
        for to in servers.filter(|to| *to != server.id) {
            let say = Say::Lock {
                part: Arc::clone(&self.request.parts[&to]),
                is_in_order: self.is_in_order,
            };
            effects.push(server.send(to, self.request.id, self.attempt, say));
        }
    }
}

/// The state of a transaction as known to its coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "these are all possible states")]
pub enum CommitState {
    /// The transaction is not decided yet.
    Running,
    /// The transaction has ended with this outcome.
    Ended(Outcome),
    /// The transaction was never submitted to this server, or it was read-only.
    Unknown,
}

impl ObjectServer {
    /// Returns `true` if this server coordinates `transaction` and has not decided it yet.
    #[must_use]
    pub fn is_running(&self, transaction: TransactionId) -> bool {
        self.running.contains_key(&transaction)
    }

    /// Returns the attempt of `transaction` that is waiting for
    /// [`Input::Confirm`](crate::Input::Confirm), if any.
    #[must_use]
    pub fn awaits_confirmation(&self, transaction: TransactionId) -> Option<Attempt> {
        let running = self.running.get(&transaction)?;
        running.has_all_locks().then_some(running.attempt)
    }

    /// Returns the state of a transaction that this server coordinates.
    pub fn commit_state(&self, transaction: TransactionId, storage: &impl Storage) -> CommitState {
        if self.is_running(transaction) {
            return CommitState::Running;
        }
        let ended = match storage.outcome(transaction) {
            Known::Committed(version, sums) => Some(Outcome::Committed(version, sums)),
            Known::Forgotten => Some(Outcome::Forgotten),
            Known::Refused => Some(Outcome::Refused(Refusal::Withdrawn { by: None })),
            Known::Nothing => self.refusals.outcome(transaction),
        };
        ended.map_or(CommitState::Unknown, CommitState::Ended)
    }

    /// Returns the servers that have not responded to an undecided transaction's lock requests.
    /// Returns an empty list if the transaction is known to be blocked by another one.
    pub fn silent(&self, transaction: TransactionId) -> Vec<ServerId> {
        let running = self.running.get(&transaction);
        let running = running.filter(|running| running.behind.is_none());
        let unresponsive = running.into_iter().flat_map(Running::unanswered);
        unresponsive.filter(|server| *server != self.id).collect()
    }

    /// Returns `true` if the attempt is committed and some participant has not acknowledged it yet.
    fn is_committed(&self, (transaction, attempt): (TransactionId, Attempt)) -> bool {
        let record = self.commits.get(&attempt);
        record.is_some_and(|record| record.transaction == transaction)
    }

    /// Sends the commit message to the participants that have not acknowledged it.
    pub(super) fn send_commit(&self, record: &CommitRecord, effects: &mut Vec<Effect>) {
        let version = record.version;
        for to in &record.owed {
            let say = Say::Commit { version };
            effects.push(self.send(*to, record.transaction, record.attempt, say));
        }
    }

    const fn own_part(&self, transaction: TransactionId) -> PartId {
        PartId {
            coordinator: self.id,
            transaction,
        }
    }
}

impl<S: Storage> ServerTransition<'_, S> {
    pub(super) fn run(&mut self, request: Request) {
        let transaction = request.id;
        match self.server.commit_state(transaction, self.storage) {
            // The client has resubmitted the transaction after reconnecting, and may have missed
            // the request to confirm the commit.
            CommitState::Running if self.server.running[&transaction].has_all_locks() => {
                self.advance(transaction);
            }
            CommitState::Running => {}
            CommitState::Ended(outcome) => self.report_outcome(transaction, outcome),
            CommitState::Unknown if self.server.running.len() >= self.server.limits.pending_max => {
                self.server.refusals.add(transaction, Refusal::TooMany);
                self.report_outcome(transaction, Outcome::Refused(Refusal::TooMany));
            }
            CommitState::Unknown => self.begin(Arc::new(request), false),
        }
    }

    fn report_outcome(&mut self, transaction: TransactionId, outcome: Outcome) {
        self.effects.push(Effect::Tell {
            transaction,
            outcome,
        });
    }

    /// Begins a new attempt to commit the transaction.
    fn begin(&mut self, request: Arc<Request>, is_in_order: bool) {
        let transaction = request.id;
        let attempt = self.server.next;
        self.server.next.number += 1;
        let servers = request.parts.keys();
        self.server
            .open
            .extend(servers.map(|server| (*server, attempt)));
        if request.parts.keys().any(|server| *server != self.server.id) {
            let reminder = Reminder::Lock(transaction, attempt);
            self.effects.push(Effect::Remind(reminder));
        }
        let running = Running {
            request,
            attempt,
            is_in_order,
            asked: BTreeSet::new(),
            locked: BTreeMap::new(),
            own: None,
            behind: None,
        };
        self.server.running.insert(transaction, running);
        self.advance(transaction);
    }

    /// Takes the next step of a transaction, which is to request more locks, request a
    /// confirmation, or commit.
    fn advance(&mut self, transaction: TransactionId) {
        let own = self.server.id;
        let Some(running) = self.server.running.get_mut(&transaction) else {
            return;
        };
        if running.has_all_locks() && running.request.needs_confirmation {
            let attempt = running.attempt;
            return self.effects.push(Effect::AskClient {
                transaction,
                attempt,
            });
        }
        if running.has_all_locks() {
            return self.decide(transaction);
        }
        let due = running.due(own);
        running.asked.extend(&due);
        let running = &self.server.running[&transaction];
        running.send_lock_requests(self.server, due.iter().copied(), self.effects);
        if due.contains(&own) {
            self.ask_own(transaction);
        }
    }

    /// Requests the locks on the transaction's objects that the coordinator itself stores.
    fn ask_own(&mut self, transaction: TransactionId) {
        let id = self.server.own_part(transaction);
        let running = self.server.running.get_mut(&transaction);
        let running = running.expect("the transaction is running");
        let part = &running.request.parts[&self.server.id];
        let wanted = part.wanted(|key| self.storage.version(key));
        let blockers = self.server.locks.blockers(&wanted);
        if let Some(first) = blockers.first {
            running.behind = first.transaction();
            if running.request.is_impatient {
                let by = running.behind;
                return self.refuse(transaction, Refusal::Busy { by });
            }
        }
        self.ask(Locker::Part(id), wanted);
    }

    /// Continues a transaction after the coordinator's own objects have been locked.
    pub(super) fn on_own_locks(&mut self, id: PartId) {
        let Some(running) = self.server.running.get(&id.transaction) else {
            return;
        };
        let attempt = running.attempt;
        let part = Arc::clone(&running.request.parts[&self.server.id]);
        if let Some(verdict) = self.check((id, attempt), &part) {
            self.on_own_checked((id.transaction, attempt), verdict);
        }
    }

    pub(super) fn on_own_checked(
        &mut self,
        (transaction, attempt): (TransactionId, Attempt),
        verdict: Result<(), Refusal>,
    ) {
        let Some(running) = self.present((transaction, attempt)) else {
            return;
        };
        let request = Arc::clone(&running.request);
        let (own, version) = (self.server.id, self.server.version);
        match verdict.and_then(|()| self.evaluate(&request.parts[&own])) {
            Ok((part, seen)) => {
                if let Some(running) = self.present((transaction, attempt)) {
                    running.own = Some(part);
                }
                self.on_locked(own, (transaction, attempt), (version, seen));
            }
            Err(refusal) => self.refuse(transaction, refusal),
        }
    }

    /// Commits an attempt that was waiting for its client's confirmation.
    pub(super) fn confirm(&mut self, of: (TransactionId, Attempt)) {
        if self.server.awaits_confirmation(of.0) == Some(of.1) {
            self.decide(of.0);
        }
    }

    /// Ends an attempt that its client did not confirm, without refusing the transaction.
    pub(super) fn unconfirmed(&mut self, of: (TransactionId, Attempt)) {
        if self.server.awaits_confirmation(of.0) == Some(of.1) {
            self.give_up(of.0);
        }
    }

    /// Commits a transaction whose objects are locked at all servers. This is the commit point.
    fn decide(&mut self, transaction: TransactionId) {
        let running = self.server.running.remove(&transaction);
        let running = running.expect("a transaction is decided only once");
        let Running {
            request,
            attempt,
            locked,
            own: own_part,
            ..
        } = running;
        let own = self.server.id;
        let others = request.parts.iter().filter(|(server, _)| **server != own);
        let (writers, readers): (Vec<_>, Vec<_>) = others.partition(|(_, part)| part.is_write());
        let is_read = request.parts.values().all(|part| !part.is_write());
        let versions = locked.values().map(|(version, _)| *version);
        let version = versions.fold(self.server.version, Version::max) + 1;
        let record = CommitRecord {
            attempt,
            transaction,
            version,
            owed: writers.iter().map(|(server, _)| **server).collect(),
        };
        let mut applied = Applied::Now;
        let mut seen: Vec<_> = locked.into_values().flat_map(|(_, seen)| seen).collect();
        if is_read {
            self.report_outcome(transaction, Outcome::Read(seen));
        } else {
            self.server.version = version;
            // Keep only the results of `Add` operations, which have no version yet. A transaction
            // that writes does not report the values that it read.
            seen.retain(|seen| seen.version == 0 && seen.value.is_some());
            seen.iter_mut().for_each(|sum| sum.version = version);
            applied = self
                .storage
                .commit(&record, &own_part.unwrap_or_default(), &seen);
            self.report_outcome(transaction, Outcome::Committed(version, seen));
        }
        let servers = request.parts.keys();
        for server in servers.filter(|server| !record.owed.contains(server)) {
            self.server.open.remove(&(*server, attempt));
        }
        if !record.owed.is_empty() {
            self.effects.push(Effect::Remind(Reminder::Commit(attempt)));
            self.server.send_commit(&record, self.effects);
            self.server.commits.insert(attempt, record);
        }
        // Read-only participants have nothing to apply, so they are unlocked without an
        // acknowledgment.
        for (server, _) in readers {
            self.send(*server, transaction, attempt, Say::Unlock);
        }
        let id = self.server.own_part(transaction);
        match applied {
            Applied::Now => self.release(Locker::Part(id)),
            Applied::Later => self.set_guest(id, attempt, ParticipantState::Applying),
        }
    }

    /// Aborts the current attempt, and unlocks its objects at every server that received a lock
    /// request.
    fn give_up(&mut self, transaction: TransactionId) -> Option<Running> {
        let running = self.server.running.remove(&transaction)?;
        for server in running.request.parts.keys() {
            self.server.open.remove(&(*server, running.attempt));
        }
        for server in &running.asked {
            if *server != self.server.id {
                self.send(*server, transaction, running.attempt, Say::Unlock);
            }
        }
        self.release(Locker::Part(self.server.own_part(transaction)));
        Some(running)
    }

    fn refuse(&mut self, transaction: TransactionId, refusal: Refusal) {
        if self.give_up(transaction).is_some() {
            self.server.refusals.add(transaction, refusal.clone());
            self.report_outcome(transaction, Outcome::Refused(refusal));
        }
    }

    pub(super) fn withdraw(&mut self, transaction: TransactionId) {
        let running = self.server.running.get(&transaction);
        if let Some(by) = running.map(|running| running.behind) {
            self.refuse(transaction, Refusal::Withdrawn { by });
        } else if self.server.commit_state(transaction, self.storage) == CommitState::Unknown {
            // Record the withdrawn transaction as refused, so that it cannot commit if its request
            // arrives after the withdrawal.
            let refusal = Refusal::Withdrawn { by: None };
            self.server.refusals.add(transaction, refusal);
        }
    }

    /// Returns the running transaction if `attempt` is its current attempt.
    fn present(
        &mut self,
        (transaction, attempt): (TransactionId, Attempt),
    ) -> Option<&mut Running> {
        let running = self.server.running.get_mut(&transaction);
        running.filter(|running| running.attempt == attempt)
    }

    pub(super) fn on_locked(
        &mut self,
        from: ServerId,
        of: (TransactionId, Attempt),
        said: (Version, Vec<Seen>),
    ) {
        if let Some(running) = self.present(of) {
            running.behind = None;
            if running.locked.insert(from, said).is_some() {
                return;
            }
            let seen = running.locked.values().flat_map(|(_, seen)| seen);
            let bytes = seen.map(Seen::bytes).sum();
            match self.server.limits.check_read(bytes) {
                Ok(()) => self.advance(of.0),
                Err(refusal) => self.refuse(of.0, refusal),
            }
        } else if !self.server.is_committed(of) {
            self.send(from, of.0, of.1, Say::Unlock);
        }
    }

    pub(super) fn on_queued(&mut self, of: (TransactionId, Attempt), by: Option<TransactionId>) {
        if let Some(running) = self.present(of) {
            running.behind = by;
            if running.request.is_impatient {
                self.refuse(of.0, Refusal::Busy { by });
            }
        }
    }

    pub(super) fn on_busy(&mut self, of: (TransactionId, Attempt), by: Option<TransactionId>) {
        let Some(running) = self.present(of) else {
            return;
        };
        if running.request.is_impatient {
            return self.refuse(of.0, Refusal::Busy { by });
        }
        if let Some(running) = self.give_up(of.0) {
            self.begin(running.request, true);
        }
    }

    pub(super) fn on_refused(&mut self, of: (TransactionId, Attempt), refusal: Refusal) {
        if self.present(of).is_some() {
            self.refuse(of.0, refusal);
        }
    }

    pub(super) fn on_done(&mut self, from: ServerId, attempt: Attempt) {
        let Some(record) = self.server.commits.get_mut(&attempt) else {
            return;
        };
        if record.owed.remove(&from) {
            self.storage.strike(attempt, &record.owed);
            self.server.open.remove(&(from, attempt));
        }
        if record.owed.is_empty() {
            self.server.commits.remove(&attempt);
        }
    }

    pub(super) fn on_ask(&mut self, from: ServerId, transaction: TransactionId, attempt: Attempt) {
        if self.present((transaction, attempt)).is_some() {
            return;
        }
        let record = self.server.commits.get(&attempt);
        let say = match record.filter(|record| record.transaction == transaction) {
            Some(record) => Say::Commit {
                version: record.version,
            },
            None => Say::Unlock,
        };
        self.send(from, transaction, attempt, say);
    }
}
