//! Starts an operation by acquiring its locks, checking the journal and writing the first journal
//! entries.
//!
//! The first journal write runs in its own task and is never canceled, so its outcome is known even
//! if the caller stops waiting. The task returns a guard, which rolls the operation back if the
//! caller never receives the result.

use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use rm_core::driver::Driver;
use rm_process::ProcessBound;
use rm_rwlock::LockMode;
use rm_rwlock::all::{LockAllError, LockSpec};
use tokio::sync::{OwnedRwLockReadGuard, RwLock};

use super::journal::OperationJournal;
use super::record::OperationRecord;
use super::refusal::RefusedEntity;
use super::slot::{JournalSlot, RESERVE_SUFFIX};
use super::{BeginError, JournalEntry, NAME_BYTES_MAX, Operation, OperationId, RESTORE_TIMEOUT};
use crate::Client;
use crate::objects::CommitError;
use crate::objects::wire::cut;

/// A time limit of this length or more means no limit.
const LIMIT_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// A builder for an [`Operation`].
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
///
/// let client = rm_net::Client::from_env().await?;
/// let request = client.operation("delete volume").exclusive("vol/v0").shared("cluster");
/// let operation = request.limit(Duration::from_secs(600)).journal("n1").begin().await?;
/// operation.phase("commit").await?;
/// let volume = client.object("n2:volumes/v0")?;
/// client.transaction().delete(&volume).under_operation(&operation).await?;
/// operation.finish().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "the operation does not start until `begin` is awaited"]
pub struct OperationRequest {
    client: Client,
    name: String,
    entities: Vec<LockSpec>,
    limit: Option<Duration>,
    wait: Option<Duration>,
    journal: Option<String>,
    after: Vec<OperationId>,
}

impl OperationRequest {
    pub(crate) fn new(client: Client, name: &str) -> Self {
        Self {
            client,
            name: cut(name, NAME_BYTES_MAX).into(),
            entities: Vec::new(),
            limit: None,
            wait: None,
            journal: None,
            after: Vec::new(),
        }
    }

    /// Adds an entity that the operation holds exclusively, such as `vol/v0`.
    pub fn exclusive(mut self, entity: impl AsRef<[u8]>) -> Self {
        self.entities.push(LockSpec::write(entity));
        self
    }

    /// Adds an entity that the operation holds in shared mode, such as `cluster`. Other operations
    /// may hold the same entity in shared mode at the same time.
    pub fn shared(mut self, entity: impl AsRef<[u8]>) -> Self {
        self.entities.push(LockSpec::read(entity));
        self
    }

    /// Releases the entities after `limit`, even if the operation has not finished. The timer
    /// starts once all entities are locked.
    pub fn limit(mut self, limit: Duration) -> Self {
        self.limit = Some(limit).filter(|limit| *limit < LIMIT_MAX);
        self
    }

    /// Waits up to `timeout` for entities that are in use, instead of failing immediately.
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.wait = Some(timeout);
        self
    }

    /// Sets the timeout to the time that remains until `deadline`.
    pub fn deadline(self, deadline: std::time::Instant) -> Self {
        self.timeout(deadline.saturating_duration_since(std::time::Instant::now()))
    }

    /// Uses the journal at the object server `node`.
    ///
    /// The operation is refused if the journal has an entry for any of its entities. It writes an
    /// entry for each entity that it holds exclusively.
    pub fn journal(mut self, node: impl Into<String>) -> Self {
        self.journal = Some(node.into());
        self
    }

    /// Allows the new operation to begin even though the earlier operation `id` did not finish.
    ///
    /// If the new operation holds an entity exclusively, its journal entry replaces the earlier
    /// operation's entry. For a shared entity, the earlier entry is kept.
    pub fn after(mut self, id: OperationId) -> Self {
        self.after.push(id);
        self
    }

    /// Locks either all entities or none, and writes the journal entries. If several operations
    /// request the same entity concurrently, one of them gets it.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the operation is [retracted](Operation::retract) in the
    /// background: the journal returns to its former state, and then the entities are released.
    /// Call [`Client::close`] before the process exits, so that this can complete.
    ///
    /// # Errors
    /// See [`BeginError`].
    pub async fn begin(self) -> Result<Operation, BeginError> {
        self.prepare().await?.record().await
    }

    /// Begins the operation, blocking the current thread. This needs no async runtime.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as [`begin`](Self::begin).
    ///
    /// # Panics
    ///
    /// Panics in a tokio task. Await the request there, or call this method in `spawn_blocking`.
    #[track_caller]
    pub fn blocking(self) -> Result<Operation, BeginError> {
        Driver::of(self.client.domain()).assert_may_block();
        rm_core::runtime::block_on(self.begin())
    }

    /// Locks the entities and checks the journal, without writing anything. Cancel safe.
    async fn prepare(mut self) -> Result<LockedOperation, BeginError> {
        // If an entity is listed more than once, keep its strongest mode, which sorts first.
        self.entities.sort_unstable();
        self.entities
            .dedup_by(|next, first| next.name() == first.name());
        let (exclusive, shared) = self.slots()?;
        let id = self.client.transaction().id();
        let entities = self.entities.iter().cloned();
        let request = match self.wait {
            Some(wait) => self.client.lock_all(entities).timeout(wait),
            None => self.client.try_lock_all(entities),
        };
        let label = format!("'{}' (operation {id})", self.name);
        let guards = match request.label(label).await {
            Ok(guards) => guards,
            Err(error) => return Err(self.refused(error).await),
        };
        let mut operation = Operation::new(self.client.clone(), id, guards, self.limit);
        if let Some(journal) = self.open_journal() {
            let former = journal.read(&exclusive).await?;
            self.check_unfinished(&former)?;
            self.check_unfinished(&journal.read_permitted(&shared).await?)?;
            operation.record = (!former.is_empty()).then(|| OperationRecord {
                journal,
                id,
                entry: JournalEntry::begun(id, &self.name, self.client.name()),
                former,
                in_doubt: None,
            });
        }
        Ok(LockedOperation(operation))
    }

    fn open_journal(&self) -> Option<OperationJournal> {
        let objects = self.client.object_client();
        let node = self.journal.as_ref()?;
        Some(OperationJournal::new(objects, node, &self.name))
    }

    /// Validates the entities and returns their journal slots as two lists: exclusive and shared.
    fn slots(&self) -> Result<(Vec<JournalSlot>, Vec<JournalSlot>), BeginError> {
        let invalid = |text: String| BeginError::Invalid { text };
        if self.entities.is_empty() {
            let text = "an operation needs an entity: add one with `exclusive` or `shared`";
            return Err(invalid(text.into()));
        }
        let (mut exclusive, mut shared) = (Vec::new(), Vec::new());
        let Some(node) = &self.journal else {
            return Ok((exclusive, shared));
        };
        JournalSlot::empty(node, b"").map_err(|error| invalid(error.to_string()))?;
        for entity in &self.entities {
            let slot = match entity.name().ends_with(RESERVE_SUFFIX) {
                true => {
                    Err("with a journal, no entity may end with a zero byte and 'entry'".into())
                }
                false => JournalSlot::empty(node, entity.name()).map_err(|error| error.to_string()),
            };
            match entity.mode() {
                LockMode::Write => exclusive.push(slot.map_err(invalid)?),
                // Skip a shared entity whose name does not form a valid journal key, because it
                // cannot have an entry.
                LockMode::Read | LockMode::Upgradable => shared.extend(slot),
            }
        }
        Ok((exclusive, shared))
    }

    /// Fails if a journal slot holds an entry from an unfinished operation, unless the caller has
    /// passed that operation's ID to `after`.
    fn check_unfinished(&self, slots: &[JournalSlot]) -> Result<(), BeginError> {
        for slot in slots {
            if let Some((id, entry)) = slot.entries().find(|(id, _)| !self.after.contains(id)) {
                return Err(BeginError::LeftBehind {
                    entity: String::from_utf8_lossy(&slot.entity).into_owned(),
                    id,
                    name: entry.name.clone(),
                    phase: entry.phase.clone(),
                });
            }
        }
        Ok(())
    }

    async fn refused(&self, error: LockAllError) -> BeginError {
        let LockAllError::Lock { name, why } = error else {
            let text = error.to_string();
            return BeginError::Invalid { text };
        };
        let entity = self.entities.iter().find(|entity| entity.name() == name);
        let node = self.journal.as_deref();
        let slot = node.and_then(|node| JournalSlot::empty(node, &name).ok());
        let refused = RefusedEntity {
            client: &self.client,
            entity: entity.expect("only requested locks are refused"),
            journal: self.open_journal().zip(slot),
        };
        refused.explain(why).await
    }
}

impl IntoFuture for OperationRequest {
    type Output = Result<Operation, BeginError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.begin())
    }
}

/// An operation that has locked its entities but has not yet written to the journal.
///
/// This splits [`OperationRequest::begin`] in two, so that a caller can cancel the wait for the
/// locks and still await the outcome of the journal write.
#[derive(Debug)]
pub struct LockedOperation(Operation);

impl LockedOperation {
    /// Locks the entities and checks the journal, without writing anything. Cancel safe.
    ///
    /// # Errors
    /// See [`BeginError`].
    pub async fn acquire(request: OperationRequest) -> Result<Self, BeginError> {
        request.prepare().await
    }

    /// Returns the ID of the operation.
    #[must_use]
    pub const fn id(&self) -> OperationId {
        self.0.id
    }

    /// Writes the operation's first journal entries. If the future is dropped, the operation is
    /// rolled back as if it had never begun.
    ///
    /// # Errors
    /// See [`BeginError`].
    pub async fn record(self) -> Result<Operation, BeginError> {
        let operation = self.0;
        if operation.record.is_none() {
            return Ok(operation);
        }
        let executor = operation.client.executor().clone();
        let written = executor.process().confine(async {
            let pending = operation.client.pending_begins().enter().await;
            executor.spawn(write_first(operation, pending)).await
        });
        match written.await {
            Some(Ok(written)) => Ok(written?.claim()),
            Some(Err(error)) => Err(CommitError::not_run(&executor, &error.into()).into()),
            None => Err(CommitError::Inherited.into()),
        }
    }
}

async fn write_first(
    mut operation: Operation,
    pending: PendingBegin,
) -> Result<UnclaimedOperation, CommitError> {
    let error = match operation.write_phase("begun").await {
        // The operation may have ended while the write was in flight.
        Ok(()) => match operation.journal_tokens() {
            Ok(_) => return Ok(UnclaimedOperation(Some((operation, pending)))),
            Err(over) => over,
        },
        Err(error) => {
            let record = operation.record.as_mut();
            if !record.is_some_and(|record| record.on_first_write_failed(&error)) {
                return Err(error);
            }
            error
        }
    };
    match (operation.restore_journal().await, error) {
        (Ok(()), CommitError::Unknown { node, .. }) => {
            let text = format!("'{node}' did not confirm the write in time; nothing was changed");
            Err(CommitError::Unavailable { text })
        }
        (_, error) => Err(error),
    }
}

/// A guard that rolls the operation back if the caller of `begin` stops waiting before receiving
/// it.
struct UnclaimedOperation(Option<(Operation, PendingBegin)>);

impl UnclaimedOperation {
    fn claim(mut self) -> Operation {
        let (operation, _) = self.0.take().expect("only this method and `drop` take it");
        operation
    }
}

impl Drop for UnclaimedOperation {
    fn drop(&mut self) {
        if let Some((operation, pending)) = self.0.take()
            && !operation.client.is_inherited()
        {
            let executor = operation.client.executor().clone();
            executor.spawn(async move {
                // Ignore the error. It has already been logged, and there is no caller to return it
                // to.
                let _ = operation.restore_journal().await;
                drop(pending);
            });
        }
    }
}

/// Tracks a client's `begin` calls that may still need to undo their journal writes.
#[derive(Clone, Debug, Default)]
pub(crate) struct PendingBegins(Arc<RwLock<()>>);

type PendingBegin = ProcessBound<OwnedRwLockReadGuard<()>>;

impl PendingBegins {
    async fn enter(&self) -> PendingBegin {
        ProcessBound::new(Arc::clone(&self.0).read_owned().await)
    }

    /// Waits until each pending `begin` call has either returned its operation or undone its
    /// journal writes.
    pub(crate) async fn settle(&self, client: &Client) {
        if self.0.try_write().is_err() {
            let executor = client.executor();
            drop(executor.within(RESTORE_TIMEOUT, self.0.write()).await);
        }
    }
}
