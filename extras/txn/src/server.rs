//! The state machine of one object server, which coordinates its own transactions and participates
//! in those of other servers.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::coordinator::Running;
use self::participant::{ParticipantPart, ParticipantState};
use crate::id::{Attempt, Key, PartId, ServerId, TransactionId, Version};
use crate::locks::{Locks, ObjectMode, Wanted};
use crate::message::{Effect, Message, Say};
use crate::refusals::Refusals;
use crate::storage::{Checked, CommitRecord, PartState as StoredState, Records, Storage};
use crate::sums;
use crate::transaction::{Operation, Part, Refusal, Request, Seen};

mod coordinator;
mod participant;
mod view;

pub use self::coordinator::CommitState;
pub use self::view::{PendingView, Role};

/// The state machine of a node that stores objects.
///
/// Pass each event to [`input`](Self::input), sync the writes to disk, and then execute the
/// returned [`Effect`]s. See the [crate documentation](crate) for the caller's obligations and an
/// example.
#[derive(Clone, Debug, Hash)]
pub struct ObjectServer {
    id: ServerId,
    limits: Limits,
    /// The ID of the next attempt that this server will coordinate.
    next: Attempt,
    /// The highest version that any object at this server has ever had.
    version: Version,
    locks: Locks<Locker>,
    /// The undecided transactions that this server coordinates.
    running: BTreeMap<TransactionId, Running>,
    /// The committed transactions that some participants have not acknowledged yet.
    commits: BTreeMap<Attempt, CommitRecord>,
    /// An index of the unfinished commit attempts in the `running` and `commits` fields. Each
    /// attempt has one entry per server at which it has not ended yet.
    open: BTreeSet<(ServerId, Attempt)>,
    /// The parts that this server executes for transactions that other servers coordinate. Also
    /// contains the local parts of transactions that this server coordinates, while they are
    /// committed but not yet applied.
    guests: BTreeMap<PartId, ParticipantPart>,
    /// An index of the transaction parts in the `guests` field that have been applied, by
    /// coordinator and commit attempt.
    done: BTreeSet<(ServerId, Attempt, TransactionId)>,
    /// For each coordinator, a low-water mark. All of that coordinator's commit attempts below the
    /// mark have ended at this server.
    over: BTreeMap<ServerId, Attempt>,
    refusals: Refusals,
    /// The transaction parts and reads that have acquired all of their locks and have not been
    /// processed yet.
    granted: Vec<Locker>,
}

/// The resource limits of an object server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "the caller sets each limit")]
pub struct Limits {
    /// Maximum number of transactions that the server coordinates concurrently. The same limit
    /// applies separately to the transactions in which it is a participant.
    pub pending_max: usize,
    /// Maximum number of refusals that the server remembers.
    pub refusals_max: usize,
    /// Maximum total size of the values that one read or transaction returns.
    pub read_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            pending_max: 65_536,
            refusals_max: 262_144,
            read_bytes_max: 32 << 20,
        }
    }
}

impl Limits {
    fn check_read(&self, bytes: usize) -> Result<(), Refusal> {
        let max = self.read_bytes_max;
        if bytes <= max {
            return Ok(());
        }
        let why =
            format!("the objects are too large together: at most {max} bytes can be read at once");
        Err(rejected(why.into()))
    }
}

/// An input to the state machine of an object server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(
    clippy::exhaustive_enums,
    reason = "a driver must deliver every kind of input"
)]
pub enum Input {
    /// A client submits or resubmits a transaction. The response is [`Effect::Tell`].
    Run(Request),
    /// A transaction timed out, or its client withdrew it. The transaction is refused unless it is
    /// already decided, even if its request has not arrived yet.
    Withdraw(TransactionId),
    /// The client confirms an attempt after [`Effect::AskClient`]. The confirmation is not valid
    /// for any other attempt, because the objects may have been unlocked between attempts.
    Confirm(TransactionId, Attempt),
    /// The client did not confirm an attempt in time. The objects are unlocked, and the client may
    /// submit the transaction again.
    Unconfirmed(TransactionId, Attempt),
    /// Resumes the reads that were postponed to limit memory use. Send this after
    /// [`ObjectServer::has_backlog`] has returned `true`.
    Resume,
    /// A client reads several objects atomically. The response is [`Effect::Values`].
    Read {
        /// A number that identifies the response.
        token: u64,
        /// The keys of the objects to read.
        keys: Vec<Key>,
    },
    /// Cancels the read with this token.
    Unread(u64),
    /// A message from another object server.
    Message {
        /// The sender.
        from: ServerId,
        /// The message.
        message: Message,
    },
    /// The result of a storage check that was deferred with [`Checked::Later`].
    Checked {
        /// The transaction part whose changes the storage checked.
        id: PartId,
        /// The attempt for which the check was requested.
        attempt: Attempt,
        /// `Ok` if the storage can apply the transaction's changes, or the reason for rejecting
        /// them.
        verdict: Result<(), Arc<str>>,
    },
    /// The storage has applied the changes that it had deferred with
    /// [`Applied::Later`](crate::Applied::Later).
    Applied(PartId),
}

/// Identifies a message that must be resent until it is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[expect(clippy::exhaustive_enums, reason = "a driver only passes it back")]
pub enum Reminder {
    /// The lock requests of an undecided transaction.
    Lock(TransactionId, Attempt),
    /// The commit messages of a committed transaction.
    Commit(Attempt),
    /// A participant's query for the outcome.
    Ask(PartId, Attempt),
}

/// An owner of object locks, which is either one part of a transaction or a read request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Locker {
    Part(PartId),
    Read(u64),
}

impl Locker {
    /// Returns the ID of the transaction, or `None` for a read.
    const fn transaction(self) -> Option<TransactionId> {
        match self {
            Self::Part(id) => Some(id.transaction),
            Self::Read(_) => None,
        }
    }
}

/// The context for processing one input: the server, its storage and the list of resulting effects.
struct ServerTransition<'a, S> {
    server: &'a mut ObjectServer,
    storage: &'a mut S,
    effects: &'a mut Vec<Effect>,
    /// The total size of the values that this input has loaded.
    loaded: Cell<usize>,
}

impl ObjectServer {
    /// Creates the state machine from the records on disk. The incarnation number `run` must be
    /// higher than at every earlier start, and must already be on disk.
    ///
    /// For each stored transaction part whose outcome is unknown, the new state machine immediately
    /// queries the transaction's coordinator.
    pub fn new(
        id: ServerId,
        run: u64,
        (limits, records): (Limits, Records),
        storage: &impl Storage,
        effects: &mut Vec<Effect>,
    ) -> Self {
        let mut server = Self {
            id,
            limits,
            next: Attempt { run, number: 0 },
            version: records.version,
            locks: Locks::default(),
            running: BTreeMap::new(),
            commits: BTreeMap::new(),
            open: BTreeSet::new(),
            guests: BTreeMap::new(),
            done: BTreeSet::new(),
            over: records.over.into_iter().collect(),
            refusals: Refusals::new(limits.refusals_max),
            granted: Vec::new(),
        };
        let mut reminders = Vec::new();
        for record in records.parts {
            let (id, attempt) = (record.id, record.attempt);
            let (state, part) = match record.state {
                StoredState::Prepared(part) => (ParticipantState::Prepared, Some(part)),
                StoredState::Applying(part) => (ParticipantState::Applying, Some(part)),
                StoredState::Done => (ParticipantState::Done, None),
            };
            if let Some(part) = part {
                let wanted = part.wanted(|key| storage.version(key));
                let is_free = server.locks.ask(Locker::Part(id), wanted);
                debug_assert!(is_free, "all stored parts held their locks concurrently");
            }
            if state == ParticipantState::Done {
                server
                    .done
                    .insert((id.coordinator, attempt, id.transaction));
            } else if state == ParticipantState::Prepared {
                reminders.push(Reminder::Ask(id, attempt));
            }
            server.guests.insert(id, ParticipantPart { attempt, state });
        }
        for record in records.commits {
            reminders.push(Reminder::Commit(record.attempt));
            let owed = record.owed.iter();
            server.open.extend(owed.map(|to| (*to, record.attempt)));
            server.commits.insert(record.attempt, record);
        }
        for reminder in reminders {
            effects.push(Effect::Remind(reminder));
            server.remind(reminder, effects);
        }
        server
    }

    /// Rebuilds the state machine from the current records after a disk failure, like
    /// [`new`](Self::new).
    ///
    /// Transactions that were refused before the restart stay refused, and so do the transactions
    /// in `refused`. The caller may therefore report to their clients that nothing was changed.
    pub fn restart(
        self,
        run: u64,
        (records, refused): (Records, impl IntoIterator<Item = TransactionId>),
        storage: &impl Storage,
        effects: &mut Vec<Effect>,
    ) -> Self {
        let mut refusals = self.refusals;
        for transaction in refused {
            refusals.add(transaction, Refusal::Withdrawn { by: None });
        }
        Self {
            refusals,
            ..Self::new(self.id, run, (self.limits, records), storage, effects)
        }
    }

    /// The highest version that any object at this server has ever had.
    #[must_use]
    pub const fn version(&self) -> Version {
        self.version
    }

    /// Returns the identity of this object server.
    #[must_use]
    pub const fn id(&self) -> ServerId {
        self.id
    }

    /// Returns `true` if reads were postponed to limit the memory used while processing one input.
    #[must_use]
    pub const fn has_backlog(&self) -> bool {
        !self.granted.is_empty()
    }

    /// Processes one input. Writes go to `storage`, and the actions to execute once they are on
    /// disk are appended to `effects`.
    pub fn input<S: Storage>(&mut self, input: Input, storage: &mut S, effects: &mut Vec<Effect>) {
        let mut turn = ServerTransition {
            server: self,
            storage,
            effects,
            loaded: Cell::new(0),
        };
        match input {
            Input::Run(request) => turn.run(request),
            Input::Withdraw(transaction) => turn.withdraw(transaction),
            Input::Confirm(transaction, attempt) => turn.confirm((transaction, attempt)),
            Input::Unconfirmed(transaction, attempt) => turn.unconfirmed((transaction, attempt)),
            Input::Resume => {}
            Input::Read { token, keys } => turn.read(token, &keys),
            Input::Unread(token) => turn.release(Locker::Read(token)),
            Input::Message { from, message } => turn.on_message(from, message),
            Input::Checked {
                id,
                attempt,
                verdict,
            } => turn.on_checked((id, attempt), verdict.map_err(rejected)),
            Input::Applied(id) => turn.on_applied(id),
        }
        turn.use_locks();
    }

    /// Resends an unanswered message. Returns `true` if a response is still outstanding.
    pub fn remind(&self, reminder: Reminder, effects: &mut Vec<Effect>) -> bool {
        match reminder {
            Reminder::Lock(transaction, attempt) => {
                let running = self.running.get(&transaction);
                let running = running.filter(|running| running.attempt == attempt);
                running.is_some_and(|running| {
                    running.send_lock_requests(self, running.unanswered(), effects);
                    true
                })
            }
            Reminder::Commit(attempt) => self.commits.get(&attempt).is_some_and(|record| {
                self.send_commit(record, effects);
                true
            }),
            Reminder::Ask(id, attempt) => {
                let is_open = self
                    .guests
                    .get(&id)
                    .is_some_and(|guest| guest.attempt == attempt && !guest.state.is_decided());
                if is_open {
                    effects.push(self.send(id.coordinator, id.transaction, attempt, Say::Ask));
                }
                is_open
            }
        }
    }

    fn send(&self, to: ServerId, transaction: TransactionId, attempt: Attempt, say: Say) -> Effect {
        let message = Message {
            transaction,
            attempt,
            over: self.over_at(to),
            say,
        };
        Effect::Send { to, message }
    }

    /// Returns the oldest of this coordinator's attempts that may still be unfinished at `server`.
    /// This is tracked per server, so that one unresponsive server does not keep the others from
    /// discarding their records.
    fn over_at(&self, server: ServerId) -> Attempt {
        let mut open = self.open.range((server, Attempt::default())..);
        let first = open.next().filter(|(to, _)| *to == server);
        first.map_or(self.next, |(_, attempt)| *attempt)
    }
}

impl<S: Storage> ServerTransition<'_, S> {
    fn send(&mut self, to: ServerId, transaction: TransactionId, attempt: Attempt, say: Say) {
        let effect = self.server.send(to, transaction, attempt, say);
        self.effects.push(effect);
    }

    fn ask(&mut self, owner: Locker, wanted: Wanted) {
        if self.server.locks.ask(owner, wanted) {
            self.server.granted.push(owner);
        }
    }

    fn release(&mut self, owner: Locker) {
        self.server.granted.retain(|other| *other != owner);
        let granted = self.server.locks.release(owner);
        self.server.granted.extend(granted);
    }

    /// Processes the transaction parts and reads that have acquired all of their locks. Stops once
    /// the total size of the loaded values exceeds the limit.
    fn use_locks(&mut self) {
        while self.loaded.get() <= self.server.limits.read_bytes_max
            && let Some(owner) = self.server.granted.pop()
        {
            match owner {
                Locker::Read(token) => {
                    let wanted = self.server.locks.wanted_by(owner).cloned();
                    let keys = wanted.iter().flat_map(|wanted| wanted.iter());
                    self.effects.push(Effect::Values {
                        token,
                        seen: self.load(keys.map(|(key, _)| key)),
                        last_deletion: self.storage.last_deletion(),
                    });
                    self.release(owner);
                }
                Locker::Part(id) if id.coordinator == self.server.id => self.on_own_locks(id),
                Locker::Part(id) => self.on_guest_locks(id),
            }
        }
    }

    fn read(&mut self, token: u64, keys: &[Key]) {
        let keys: BTreeSet<_> = keys.iter().cloned().collect();
        let wanted = keys
            .into_iter()
            .map(|key| (key, ObjectMode::Shared))
            .collect();
        self.ask(Locker::Read(token), wanted);
    }

    /// Loads objects, and fails as soon as the total size of their values exceeds the limit.
    fn load<'k>(&self, keys: impl Iterator<Item = &'k Key>) -> Result<Vec<Seen>, Refusal> {
        let mut bytes = 0;
        keys.map(|key| {
            let seen = Seen {
                home: self.server.id,
                key: key.clone(),
                version: self.storage.version(key),
                value: self.storage.value(key),
            };
            bytes += seen.bytes();
            self.loaded.set(self.loaded.get() + seen.bytes());
            self.server.limits.check_read(bytes).map(|()| seen)
        })
        .collect()
    }

    /// Evaluates this server's part of a transaction while its objects are locked. Returns the part
    /// with each `Add` replaced by a `Put` of its result, and the values to report to the client.
    fn evaluate(&self, part: &Arc<Part>) -> Result<(Arc<Part>, Vec<Seen>), Refusal> {
        let reads = part.steps.iter();
        let reads = reads.filter(|step| step.operation == Operation::Read);
        let keys: BTreeSet<_> = reads.map(|step| &step.key).collect();
        let mut seen = self.load(keys.into_iter())?;
        let resolved = sums::resolve(part, |key| self.storage.value(key))?;
        let sums = sums::results(part, &resolved).into_iter();
        seen.extend(sums.map(|(key, sum)| Seen {
            home: self.server.id,
            key: key.clone(),
            version: 0,
            value: Some(Arc::clone(sum)),
        }));
        Ok((resolved, seen))
    }

    /// Checks the conditions of a transaction part while its objects are locked. Returns `None` if
    /// the storage defers its check.
    fn check(
        &mut self,
        (id, attempt): (PartId, Attempt),
        part: &Arc<Part>,
    ) -> Option<Result<(), Refusal>> {
        let locks = self.server.locks.wanted_by(Locker::Part(id));
        let locks = locks.expect("a part holds its locks when it is checked");
        let server = self.server.id;
        if let Err(refusal) = part.check(server, locks, |key| self.storage.version(key)) {
            return Some(Err(refusal));
        }
        let resolved = match sums::resolve(part, |key| self.storage.value(key)) {
            Ok(resolved) => resolved,
            Err(refusal) => return Some(Err(refusal)),
        };
        match self.storage.check(id, attempt, &resolved) {
            Checked::Fine => Some(Ok(())),
            Checked::Rejected(why) => Some(Err(rejected(why))),
            Checked::Later => None,
        }
    }

    fn on_message(&mut self, from: ServerId, message: Message) {
        let Message {
            transaction,
            attempt,
            over,
            say,
        } = message;
        let id = PartId {
            coordinator: from,
            transaction,
        };
        match say {
            Say::Lock { part, is_in_order } => {
                self.on_over(from, over);
                self.on_lock(id, attempt, (part, is_in_order));
            }
            Say::Commit { version } => self.on_commit(id, attempt, version),
            Say::Unlock => self.on_unlock(id, attempt),
            Say::Locked { version, seen } => {
                self.on_locked(from, (transaction, attempt), (version, seen));
            }
            Say::Queued { by } => self.on_queued((transaction, attempt), by),
            Say::Busy { by } => self.on_busy((transaction, attempt), by),
            Say::Refused(refusal) => self.on_refused((transaction, attempt), refusal),
            Say::Done => self.on_done(from, attempt),
            Say::Ask => self.on_ask(from, transaction, attempt),
        }
    }

    fn on_checked(&mut self, (id, attempt): (PartId, Attempt), verdict: Result<(), Refusal>) {
        if id.coordinator == self.server.id {
            self.on_own_checked((id.transaction, attempt), verdict);
        } else {
            self.on_guest_checked((id, attempt), verdict);
        }
    }
}

fn rejected(why: Arc<str>) -> Refusal {
    Refusal::Rejected { why }
}
