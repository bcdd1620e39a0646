//! Operations: named pieces of work on entities that nobody else may work on meanwhile, for control planes.
//!
//! An operation holds a lock for each of its entities, all or none. Whoever comes meanwhile is refused at once, with its name.
//! With a *journal*, an object at one home for each entity that it has alone, others see how far it is, and find what it left
//! behind if its originator dies.

mod locks;

use std::future::{IntoFuture, poll_fn};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::{Duration, Instant};

use rm_core::message::BlockerKind;
use rm_core::runtime::AcquireError;
use rm_process::ProcessBound;
use rm_rwlock::all::{LockAllError, Named};
use rm_txn::TransactionId;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::sync::watch;

use self::locks::OperationLocks;
use super::{CommitError, Object};
use crate::Client;

/// The longest time limit: what is longer has none.
const LIMIT_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The most bytes that are kept of the names of operations and phases.
pub(crate) const NAME_BYTES_MAX: usize = 80;

/// The identity of an operation.
pub type OperationId = TransactionId;

/// An operation that is to begin.
///
/// ```no_run
/// # async fn example(client: rm_net::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
///
/// let begun = client.operation("delete volume").alone("vol/v0").beside("cluster");
/// let operation = begun.limit(Duration::from_secs(600)).journal("n1").begin().await?;
/// operation.phase("commit").await?;
/// let volume = client.object("n2:volumes/v0")?;
/// client.transaction().delete(&volume).under_operation(&operation).await?;
/// operation.finish().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "it does nothing until it begins"]
pub struct OperationRequest {
    client: Client,
    name: String,
    entities: Vec<Named>,
    limit: Duration,
    wait: Option<Duration>,
    journal: Option<String>,
    after: Vec<OperationId>,
}

/// An operation that has begun. Dropping it lets its entities go; what its journal says stays, as after a crash.
///
/// In a forked child the operation is over, and dropping it has no effect on the parent.
#[derive(Debug)]
#[must_use = "dropping it ends the operation"]
pub struct Operation {
    client: Client,
    id: OperationId,
    name: String,
    journal: Vec<Object>,
    locks: ProcessBound<Arc<Mutex<Option<OperationLocks>>>>,
    /// Whether it may still go on.
    is_open: ProcessBound<watch::Receiver<bool>>,
    deadline: Option<Instant>,
}

/// The entry of a journal about an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JournalEntry {
    /// The identity of the operation.
    pub id: String,
    /// Its name.
    pub name: String,
    /// How far it is, as it said last.
    pub phase: String,
    /// The client that began it.
    pub node: String,
    /// Since when, in milliseconds since 1970.
    pub since_ms: u64,
}

/// The reason why an operation did not begin.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BeginError {
    /// Somebody is at work on an entity.
    #[error("{entity} is in use by {by}")]
    Busy {
        /// The entity.
        entity: String,
        /// Whoever has it, in words: name, operation, node, phase, as far as they are known.
        by: String,
    },
    /// Another operation has ended without finishing its work: look at what it left, then begin [`after`](OperationRequest::after) it.
    #[error(
        "'{name}' has not finished with {entity}: it stopped in phase '{phase}'. Make sure that it has ended, look at what it left, then begin after operation {id}"
    )]
    LeftBehind {
        /// The entity.
        entity: String,
        /// The operation that left it.
        id: OperationId,
        /// Its name.
        name: String,
        /// How far it was.
        phase: String,
    },
    /// An entity was not had for another reason.
    #[error("{entity}: {why}")]
    Lock {
        /// The entity.
        entity: String,
        /// The reason.
        why: AcquireError,
    },
    /// The journal cannot be used.
    #[error("the journal: {0}")]
    Journal(#[from] CommitError),
    /// It has no entity, or more than it may, or one whose name is too long.
    #[error("{text}")]
    Invalid {
        /// What is wrong.
        text: String,
    },
}

/// The end of an operation before its work was finished: others may have its entities.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum OperationError {
    /// Its time limit is over, or a lock was lost with its lease.
    #[error("the operation is over: its time has run out, or a lock was lost")]
    Over,
    /// The journal was not written.
    #[error("the journal: {0}")]
    Journal(#[from] CommitError),
}

impl OperationRequest {
    pub(crate) fn new(client: Client, name: &str) -> Self {
        Self {
            client,
            name: super::wire::cut(name, NAME_BYTES_MAX).into(),
            entities: Vec::new(),
            limit: LIMIT_MAX,
            wait: None,
            journal: None,
            after: Vec::new(),
        }
    }

    /// One more entity that nobody else may work on meanwhile, such as `vol/v0`.
    pub fn alone(mut self, entity: impl AsRef<[u8]>) -> Self {
        self.entities.push(Named::write(entity));
        self
    }

    /// One more entity that others may work beside it on, who say so too: such as `cluster`, which work on everything takes alone.
    pub fn beside(mut self, entity: impl AsRef<[u8]>) -> Self {
        self.entities.push(Named::read(entity));
        self
    }

    /// Lets everything go after so long, whether it has finished or not. Nobody else's time is touched.
    pub fn limit(mut self, limit: Duration) -> Self {
        self.limit = limit.min(LIMIT_MAX);
        self
    }

    /// Waits so long at most for whoever is at work, and is not refused at once.
    pub const fn wait(mut self, wait: Duration) -> Self {
        self.wait = Some(wait);
        self
    }

    /// Keeps a journal at the home of that name.
    pub fn journal(mut self, node: impl Into<String>) -> Self {
        self.journal = Some(node.into());
        self
    }

    /// Begins though that operation has left something behind: somebody has looked at it.
    pub fn after(mut self, id: OperationId) -> Self {
        self.after.push(id);
        self
    }

    /// Begins: with all of its entities, or none. Of several that come together for one entity, one always gets it.
    ///
    /// Cancel safe: a future that is dropped lets everything go.
    ///
    /// # Errors
    /// See [`BeginError`].
    pub async fn begin(self) -> Result<Operation, BeginError> {
        let id = self.client.transaction().id();
        let journal = self.journal_objects()?;
        let label = format!("'{}' (operation {id})", self.name);
        let entities = self.entities.iter().cloned();
        let request = match self.wait {
            Some(wait) => self.client.lock_all(entities).timeout(wait),
            None => self.client.try_lock_all(entities),
        };
        let locks = match request.label(label).await {
            Ok(guards) => OperationLocks::new(guards),
            Err(error) => return Err(self.refused(error).await),
        };
        let (tell, is_open) = watch::channel(true);
        let operation = Operation {
            client: self.client.clone(),
            id,
            name: self.name.clone(),
            journal,
            locks: ProcessBound::new(Arc::new(Mutex::new(Some(locks)))),
            is_open: ProcessBound::new(is_open),
            deadline: Instant::now()
                .checked_add(self.limit)
                .filter(|_| self.limit < LIMIT_MAX),
        };
        operation.watch(tell, self.limit);
        self.begin_journal(&operation).await?;
        Ok(operation)
    }

    /// The objects of its journal: one for each entity that it has alone.
    fn journal_objects(&self) -> Result<Vec<Object>, BeginError> {
        let invalid = |text: String| BeginError::Invalid { text };
        if self.entities.is_empty() {
            let text = "an operation works on something: name an entity with alone or beside";
            return Err(invalid(text.into()));
        }
        let Some(node) = &self.journal else {
            return Ok(Vec::new());
        };
        let alone = self.entities.iter();
        let mut names: Vec<_> = alone
            .filter(|named| named.mode() == rm_rwlock::LockMode::Write)
            .map(Named::name)
            .collect();
        names.sort_unstable();
        names.dedup();
        if names.is_empty() {
            let text = "a journal is about entities that an operation has alone, and it has none";
            return Err(invalid(text.into()));
        }
        let object =
            |name: &&[u8]| object_of(node, name).map_err(|error| invalid(error.to_string()));
        names.iter().map(object).collect()
    }

    async fn begin_journal(&self, operation: &Operation) -> Result<(), BeginError> {
        if operation.journal.is_empty() {
            return Ok(());
        }
        let found = self.client.snapshot(&operation.journal).await?;
        for seen in &found {
            let Some(left) = seen.value.as_deref().and_then(JournalEntry::read) else {
                continue;
            };
            let id = left.id.parse().ok();
            if let Some(id) = id.filter(|id| !self.after.contains(id)) {
                return Err(BeginError::LeftBehind {
                    entity: entity_of(&seen.object),
                    id,
                    name: left.name,
                    phase: left.phase,
                });
            }
        }
        operation.write("begun").await?;
        Ok(())
    }

    /// Says who is in the way, with what its journal tells.
    async fn refused(&self, error: LockAllError) -> BeginError {
        let (name, why) = match error {
            LockAllError::Lock { name, why } => (name, why),
            other => {
                let text = other.to_string();
                return BeginError::Invalid { text };
            }
        };
        let entity = String::from_utf8_lossy(&name).into_owned();
        let (AcquireError::Busy { holders } | AcquireError::Timeout { holders, .. }) = &why else {
            return BeginError::Lock { entity, why };
        };
        let holder = holders
            .iter()
            .find(|holder| holder.kind == BlockerKind::Holder);
        let mut by = match holder.or(holders.first()) {
            Some(holder) if holder.label.is_empty() => format!("{} without a name", holder.node),
            Some(holder) => format!("{} of {}", holder.label, holder.node),
            None => "somebody".into(),
        };
        if let Some(entry) = self.look_at_journal(&name).await {
            by = entry.in_words();
        }
        BeginError::Busy { entity, by }
    }

    async fn look_at_journal(&self, name: &[u8]) -> Option<JournalEntry> {
        let object = object_of(self.journal.as_deref()?, name).ok()?;
        let seen = self.client.snapshot([&object]).await.ok()?;
        JournalEntry::read(seen.first()?.value.as_deref()?)
    }
}

impl IntoFuture for OperationRequest {
    type Output = Result<Operation, BeginError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.begin())
    }
}

/// What the keys of journals begin with.
#[cfg(feature = "cli")]
pub(crate) const JOURNAL: &[u8] = b"op/";

/// The object of the journal about one entity.
pub(crate) fn object_of(node: &str, entity: &[u8]) -> Result<Object, super::BadObject> {
    Object::new(node, &[b"op/", entity].concat())
}

fn entity_of(object: &Object) -> String {
    let key = object.key();
    String::from_utf8_lossy(key.strip_prefix(b"op/").unwrap_or(key)).into_owned()
}

fn now_ms() -> u64 {
    crate::clock::stamp_now().as_nanos() / 1_000_000
}

impl JournalEntry {
    /// Returns what an object of a journal says; `None`: it is none.
    #[must_use]
    pub fn read(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok()
    }

    /// For how long it has been there, by the clocks of both sides.
    pub(crate) fn age_ms(&self) -> u64 {
        now_ms().saturating_sub(self.since_ms)
    }

    /// In a few words, for whoever it is in the way of.
    #[must_use]
    pub fn in_words(&self) -> String {
        let age = Duration::from_millis(self.age_ms());
        let Self {
            name,
            id,
            node,
            phase,
            ..
        } = self;
        format!(
            "'{name}' (operation {id} of {node}, phase {phase}, for {} s)",
            age.as_secs()
        )
    }
}

impl Operation {
    /// The operation's identity, by which others name it.
    #[must_use]
    pub const fn id(&self) -> OperationId {
        self.id
    }

    /// Returns whether the operation may still work on its entities.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        if self.client.is_inherited() {
            return false;
        }
        let is_in_time = self
            .deadline
            .is_none_or(|deadline| Instant::now() < deadline);
        let locks = self.locks();
        is_in_time
            && locks
                .as_ref()
                .is_some_and(|locks| locks.guards().is_valid())
    }

    /// The time for which it may still work on its entities, if its leases are not extended; `None`: nothing bounds it.
    #[must_use]
    pub fn valid_for(&self) -> Option<Duration> {
        if self.client.is_inherited() {
            return Some(Duration::ZERO);
        }
        let now = Instant::now();
        let left = self
            .deadline
            .map(|deadline| deadline.saturating_duration_since(now));
        let lease = match &*self.locks() {
            Some(locks) => locks.guards().valid_for(),
            None => Some(Duration::ZERO),
        };
        left.into_iter().chain(lease).min()
    }

    /// Waits until its time has run out, or a lock was lost. Cancel safe.
    pub async fn over(&self) {
        let over = async {
            let mut is_open = watch::Receiver::clone(&self.is_open);
            // The sender is only dropped when the operation is over.
            let _ = is_open.wait_for(|is_open| !is_open).await;
        };
        self.client.executor().process().confine(over).await;
    }

    /// Each entity with its fencing token; none once it is over. [`Transaction::under_operation`] uses them.
    ///
    /// [`Transaction::under_operation`]: super::Transaction::under_operation
    #[must_use]
    pub fn tokens(&self) -> Vec<(Vec<u8>, u64)> {
        if !self.is_valid() {
            return Vec::new();
        }
        let locks = self.locks();
        let all = locks.iter().flat_map(|locks| locks.guards().iter());
        all.map(|(name, guard)| (name.to_vec(), guard.fence()))
            .collect()
    }

    fn locks(&self) -> MutexGuard<'_, Option<OperationLocks>> {
        self.locks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Spawns the task that ends the operation when a lock is lost or the time limit is reached.
    fn watch(&self, is_open: watch::Sender<bool>, limit: Duration) {
        let locks = Arc::downgrade(&self.locks);
        self.client.executor().spawn(async move {
            let lost = poll_fn(|cx| {
                let Some(locks) = locks.upgrade() else {
                    return Poll::Ready(());
                };
                let mut locks = locks.lock().unwrap_or_else(PoisonError::into_inner);
                let locks = locks.as_mut();
                locks.map_or(Poll::Ready(()), |locks| locks.poll_lost(cx))
            });
            tokio::select! {
                () = lost => {}
                () = tokio::time::sleep(limit) => {}
                () = is_open.closed() => return,
            }
            // The holder is notified before another client can get a lock.
            is_open.send_replace(false);
            if let Some(locks) = locks.upgrade() {
                let taken = locks.lock().unwrap_or_else(PoisonError::into_inner).take();
                drop(taken);
            }
        });
    }

    /// Says how far it is, where it keeps a journal.
    ///
    /// # Errors
    /// Where it is over, or the journal cannot be written.
    pub async fn phase(&self, phase: &str) -> Result<(), OperationError> {
        if !self.is_valid() {
            return Err(OperationError::Over);
        }
        if !self.journal.is_empty() {
            self.write(phase).await?;
        }
        Ok(())
    }

    async fn write(&self, phase: &str) -> Result<(), CommitError> {
        let entry = JournalEntry {
            id: self.id.to_string(),
            name: self.name.clone(),
            phase: super::wire::cut(phase, NAME_BYTES_MAX).into(),
            node: self.client.name().into(),
            since_ms: self.id.stamp / 1_000_000,
        };
        let value = serde_json::to_vec(&entry).expect("it has names for keys");
        let new = self.client.transaction().label(&self.name);
        let write = self
            .journal
            .iter()
            .fold(new, |write, object| write.put(object, &value));
        write.under_operation(self).await.map(drop)
    }

    /// The work is done: removes the journal, and lets the entities go.
    ///
    /// # Errors
    /// Where it was over before, or the journal cannot be written: then that stays.
    pub async fn finish(self) -> Result<(), OperationError> {
        if !self.is_valid() {
            return Err(OperationError::Over);
        }
        if !self.journal.is_empty() {
            let new = self.client.transaction().label(&self.name);
            let delete = self.journal.iter().fold(new, super::Transaction::delete);
            delete.under_operation(&self).await?;
        }
        let guards = self.locks().take().map(OperationLocks::into_guards);
        match guards {
            Some(guards) => guards.release().await.map_err(|_| OperationError::Over),
            None => Err(OperationError::Over),
        }
    }
}
