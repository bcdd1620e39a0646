//! The state machine of one home: the coordinator of its own transactions, and a participant in those of others.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::id::{Attempt, HomeId, Key, PartId, TransactionId, Version};
use crate::locks::{Locks, ObjectMode, Wanted};
use crate::message::{Effect, Message, Say};
use crate::refusals::Refusals;
use crate::storage::{Checked, CommitRecord, PartState as StoredState, Records, Storage};
use crate::sums;
use crate::transaction::{Operation, Part, Refusal, Request, Seen};

use self::coordinator::Running;
use self::participant::{Guest, GuestState};

mod coordinator;
mod participant;
mod view;

pub use self::coordinator::Standing;
pub use self::view::{PendingView, Role};

/// A node that keeps objects.
#[derive(Clone, Debug, Hash)]
pub struct Home {
    id: HomeId,
    limits: Limits,
    /// The number of its next attempt as a coordinator.
    next: Attempt,
    /// The highest version that an object here ever had.
    version: Version,
    locks: Locks<Locker>,
    /// The transactions that it coordinates, until they are decided.
    running: BTreeMap<TransactionId, Running>,
    /// Those that are committed, and not done everywhere.
    commits: BTreeMap<Attempt, CommitRecord>,
    /// The attempts of both, by the homes that they are not over at.
    open: BTreeSet<(HomeId, Attempt)>,
    /// The parts of others' transactions; and of its own, those that are committed and have yet to be applied.
    guests: BTreeMap<PartId, Guest>,
    /// Those of them that are done, by their coordinators and attempts.
    done: BTreeSet<(HomeId, Attempt, TransactionId)>,
    /// For each coordinator, the attempt below which all are over here.
    over: BTreeMap<HomeId, Attempt>,
    refusals: Refusals,
    /// The owners that have all of their locks and have not used them yet.
    granted: Vec<Locker>,
}

/// The limits of a home.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(
    clippy::exhaustive_structs,
    reason = "whoever makes a home sets each limit"
)]
pub struct Limits {
    /// The most transactions that it coordinates at once, and the most parts of others' transactions.
    pub pending_max: usize,
    /// The refusals that it remembers.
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
        let why = format!("the objects are too large together: {max} bytes can be read at once");
        Err(rejected(why.into()))
    }
}

/// Something that happens to a home.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(
    clippy::exhaustive_enums,
    reason = "a driver passes on whatever happens"
)]
pub enum Input {
    /// A client brings a transaction, for the first time or again. The answer is [`Effect::Tell`].
    Run(Request),
    /// The time of a transaction is over, or its client gives it up. It is refused, unless it is decided; also where its request
    /// has yet to come.
    Withdraw(TransactionId),
    /// The client confirms an attempt after [`Effect::AskClient`]. This has no effect on any other
    /// attempt, because the objects may have been unlocked in between.
    Confirm(TransactionId, Attempt),
    /// The client did not confirm an attempt in time. The objects are unlocked, and the client may
    /// submit the transaction again.
    Unconfirmed(TransactionId, Attempt),
    /// Continues after [`Home::has_backlog`] returned `true`.
    Resume,
    /// A client reads objects, all at one moment. The answer is [`Effect::Values`].
    Read {
        /// A number by which the answer is known.
        token: u64,
        /// The objects.
        keys: Vec<Key>,
    },
    /// Nobody waits for the answer to that any more.
    Unread(u64),
    /// Another home says something.
    Message {
        /// The home.
        from: HomeId,
        /// The message.
        message: Message,
    },
    /// The answer for which [`Checked::Later`] was said.
    Checked {
        /// The part.
        id: PartId,
        /// The attempt that it was said for.
        attempt: Attempt,
        /// Whether its changes can be made.
        verdict: Result<(), Arc<str>>,
    },
    /// The changes are made for which [`Applied::Later`](crate::Applied::Later) was said.
    Applied(PartId),
}

/// Something that is to be said again until it is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[expect(clippy::exhaustive_enums, reason = "a driver only hands it back")]
pub enum Reminder {
    /// The locks of a transaction that is to be decided.
    Lock(TransactionId, Attempt),
    /// The end of one that is committed.
    Commit(Attempt),
    /// A participant's question about the outcome.
    Ask(PartId, Attempt),
}

/// The owner of locks on objects: a part of a transaction, or a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Locker {
    Part(PartId),
    Read(u64),
}

impl Locker {
    /// The transaction, if it is one.
    const fn transaction(self) -> Option<TransactionId> {
        match self {
            Self::Part(id) => Some(id.transaction),
            Self::Read(_) => None,
        }
    }
}

/// One input to a home: what it writes, and what it wants done.
struct HomeTransition<'a, S> {
    home: &'a mut Home,
    storage: &'a mut S,
    effects: &'a mut Vec<Effect>,
    /// The total size of the values that this input has loaded.
    loaded: Cell<usize>,
}

impl Home {
    /// A home that starts, with what its disk has. `run` is higher than in every start before, and on disk.
    ///
    /// It asks at once about each part whose outcome it does not know.
    pub fn new(
        id: HomeId,
        run: u64,
        (limits, records): (Limits, Records),
        storage: &impl Storage,
        effects: &mut Vec<Effect>,
    ) -> Self {
        let mut home = Self {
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
                StoredState::Prepared(part) => (GuestState::Prepared, Some(part)),
                StoredState::Applying(part) => (GuestState::Applying, Some(part)),
                StoredState::Done => (GuestState::Done, None),
            };
            if let Some(part) = part {
                let wanted = part.wanted(|key| storage.version(key));
                let is_free = home.locks.ask(Locker::Part(id), wanted);
                debug_assert!(is_free, "all of them had their locks at once");
            }
            if state == GuestState::Done {
                home.done.insert((id.coordinator, attempt, id.transaction));
            } else if state == GuestState::Prepared {
                reminders.push(Reminder::Ask(id, attempt));
            }
            home.guests.insert(id, Guest { attempt, state });
        }
        for record in records.commits {
            reminders.push(Reminder::Commit(record.attempt));
            let owed = record.owed.iter();
            home.open.extend(owed.map(|to| (*to, record.attempt)));
            home.commits.insert(record.attempt, record);
        }
        for reminder in reminders {
            effects.push(Effect::Remind(reminder));
            home.remind(reminder, effects);
        }
        home
    }

    /// The same home after its disk failed, with what that has now, as [`new`](Self::new). What it refused it goes on refusing, and
    /// so it does with `refused`: whoever asked for these may be told that nothing was done.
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

    /// The highest version that an object here ever had.
    #[must_use]
    pub const fn version(&self) -> Version {
        self.version
    }

    /// The identity of the home.
    #[must_use]
    pub const fn id(&self) -> HomeId {
        self.id
    }

    /// Returns `true` if reads were postponed to limit the memory that one input takes.
    #[must_use]
    pub const fn has_backlog(&self) -> bool {
        !self.granted.is_empty()
    }

    /// Takes one input. What is written for it goes to `storage`, and what is to be done after that to `effects`.
    pub fn input<S: Storage>(&mut self, input: Input, storage: &mut S, effects: &mut Vec<Effect>) {
        let mut turn = HomeTransition {
            home: self,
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

    /// Says something again that was not answered. Returns whether an answer is still to come.
    pub fn remind(&self, reminder: Reminder, effects: &mut Vec<Effect>) -> bool {
        match reminder {
            Reminder::Lock(transaction, attempt) => {
                let running = self.running.get(&transaction);
                let running = running.filter(|running| running.attempt == attempt);
                running.is_some_and(|running| {
                    running.say_locks(self, running.unanswered(), effects);
                    true
                })
            }
            Reminder::Commit(attempt) => self.commits.get(&attempt).is_some_and(|record| {
                self.say_commit(record, effects);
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

    fn send(&self, to: HomeId, transaction: TransactionId, attempt: Attempt, say: Say) -> Effect {
        let message = Message {
            transaction,
            attempt,
            over: self.over_at(to),
            say,
        };
        Effect::Send { to, message }
    }

    /// All of its attempts below this one are over at that home. So one home that never answers is a burden to no other.
    fn over_at(&self, home: HomeId) -> Attempt {
        let mut open = self.open.range((home, Attempt::default())..);
        let first = open.next().filter(|(to, _)| *to == home);
        first.map_or(self.next, |(_, attempt)| *attempt)
    }
}

impl<S: Storage> HomeTransition<'_, S> {
    fn send(&mut self, to: HomeId, transaction: TransactionId, attempt: Attempt, say: Say) {
        let effect = self.home.send(to, transaction, attempt, say);
        self.effects.push(effect);
    }

    fn ask(&mut self, owner: Locker, wanted: Wanted) {
        if self.home.locks.ask(owner, wanted) {
            self.home.granted.push(owner);
        }
    }

    fn release(&mut self, owner: Locker) {
        self.home.granted.retain(|other| *other != owner);
        let granted = self.home.locks.release(owner);
        self.home.granted.extend(granted);
    }

    /// Continues the owners that have all of their locks, until the values loaded exceed the limit.
    fn use_locks(&mut self) {
        while self.loaded.get() <= self.home.limits.read_bytes_max
            && let Some(owner) = self.home.granted.pop()
        {
            match owner {
                Locker::Read(token) => {
                    let wanted = self.home.locks.wanted_by(owner).cloned();
                    let keys = wanted.iter().flat_map(|wanted| wanted.iter());
                    self.effects.push(Effect::Values {
                        token,
                        seen: self.load(keys.map(|(key, _)| key)),
                        last_deletion: self.storage.last_deletion(),
                    });
                    self.release(owner);
                }
                Locker::Part(id) if id.coordinator == self.home.id => self.on_own_locks(id),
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

    /// Loads objects, and stops as soon as their values exceed the limit.
    fn load<'k>(&self, keys: impl Iterator<Item = &'k Key>) -> Result<Vec<Seen>, Refusal> {
        let mut bytes = 0;
        keys.map(|key| {
            let seen = Seen {
                home: self.home.id,
                key: key.clone(),
                version: self.storage.version(key),
                value: self.storage.value(key),
            };
            bytes += seen.bytes();
            self.loaded.set(self.loaded.get() + seen.bytes());
            self.home.limits.check_read(bytes).map(|()| seen)
        })
        .collect()
    }

    /// Evaluates a part under its locks. Returns the part to store, and the values to report.
    fn evaluate(&self, part: &Arc<Part>) -> Result<(Arc<Part>, Vec<Seen>), Refusal> {
        let reads = part.steps.iter();
        let reads = reads.filter(|step| step.operation == Operation::Read);
        let keys: BTreeSet<_> = reads.map(|step| &step.key).collect();
        let mut seen = self.load(keys.into_iter())?;
        let resolved = sums::resolve(part, |key| self.storage.value(key))?;
        let sums = sums::results(part, &resolved).into_iter();
        seen.extend(sums.map(|(key, sum)| Seen {
            home: self.home.id,
            key: key.clone(),
            version: 0,
            value: Some(Arc::clone(sum)),
        }));
        Ok((resolved, seen))
    }

    /// Compares what a part expects, under its locks; `None`: the answer comes later.
    fn check(
        &mut self,
        (id, attempt): (PartId, Attempt),
        part: &Arc<Part>,
    ) -> Option<Result<(), Refusal>> {
        let locks = self.home.locks.wanted_by(Locker::Part(id));
        let locks = locks.expect("whoever is checked has its locks");
        let home = self.home.id;
        if let Err(refusal) = part.check(home, locks, |key| self.storage.version(key)) {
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

    fn on_message(&mut self, from: HomeId, message: Message) {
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
        if id.coordinator == self.home.id {
            self.on_own_checked((id.transaction, attempt), verdict);
        } else {
            self.on_guest_checked((id, attempt), verdict);
        }
    }
}

fn rejected(why: Arc<str>) -> Refusal {
    Refusal::Rejected { why }
}
