//! Operations: named units of work that lock a set of entities. They are intended for control
//! planes.
//!
//! An *entity* is a named lock, such as `vol/v0`. An operation locks either all of its entities or
//! none. A conflicting operation is refused immediately, and the error names the running operation.
//! An optional *journal* at an object server records each operation's phase. If an operation does
//! not finish, its journal entries block later operations on the same entities.

pub(super) mod begin;
mod entry;
mod error;
pub(crate) mod journal;
mod locks;
mod record;
mod refusal;
pub(crate) mod slot;

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;
use std::time::{Duration, Instant};

use rm_process::{ProcessBound, Unpoisoned as _};
use rm_rwlock::all::AllGuards;
use rm_txn::TransactionId;
use tokio::sync::watch;

pub use self::begin::OperationRequest;
pub(crate) use self::begin::PendingBegins;
pub use self::entry::JournalEntry;
pub use self::error::{BeginError, OperationError};
use self::journal::EntityTokens;
use self::locks::OperationLocks;
use self::record::{OperationRecord, is_transient};
use super::CommitError;
use crate::Client;

const LOG_TARGET: &str = "rm_net::objects::operation";

/// Operation names and phase names are truncated to this many bytes.
const NAME_BYTES_MAX: usize = 80;

/// How long a retracted (rolled back) operation keeps its entities locked while it tries to undo
/// its journal writes.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to keep trying to undo the journal writes in the background after the entities are
/// released.
const BACKGROUND_RESTORE_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// The ID of an operation.
pub type OperationId = TransactionId;

/// An operation that has begun.
///
/// Dropping an operation releases its entities but leaves its journal entries in place, as a crash
/// would. In a forked child, the operation is treated as ended, and dropping it has no effect on
/// the parent.
#[derive(Debug)]
#[must_use = "dropping it ends the operation"]
pub struct Operation {
    client: Client,
    id: OperationId,
    /// `None` if the operation writes no journal entry.
    record: Option<OperationRecord>,
    locks: ProcessBound<Arc<Mutex<Option<OperationLocks>>>>,
    /// Becomes `false` when the operation ends.
    is_open: ProcessBound<watch::Receiver<bool>>,
    deadline: Option<Instant>,
}

impl Operation {
    fn new(client: Client, id: OperationId, guards: AllGuards, limit: Option<Duration>) -> Self {
        let (sender, is_open) = watch::channel(true);
        let locks = Mutex::new(Some(OperationLocks::new(guards)));
        let operation = Self {
            client,
            id,
            record: None,
            locks: ProcessBound::new(Arc::new(locks)),
            is_open: ProcessBound::new(is_open),
            deadline: limit.and_then(|limit| Instant::now().checked_add(limit)),
        };
        operation.watch(sender, limit);
        operation
    }

    /// Returns the operation's ID.
    #[must_use]
    pub const fn id(&self) -> OperationId {
        self.id
    }

    /// Returns `true` if the operation may still work on its entities.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        if self.client.is_inherited() {
            return false;
        }
        let is_in_time = self.deadline.is_none_or(|end| Instant::now() < end);
        let locks = self.locks();
        is_in_time && matches!(&*locks, Some(locks) if locks.guards().is_valid())
    }

    /// Returns how much longer the operation remains valid if its leases are not renewed, or `None`
    /// if there is no limit.
    #[must_use]
    pub fn valid_for(&self) -> Option<Duration> {
        if self.client.is_inherited() {
            return Some(Duration::ZERO);
        }
        let now = Instant::now();
        let left = self.deadline.map(|end| end.saturating_duration_since(now));
        let lease = match &*self.locks() {
            Some(locks) => locks.guards().valid_for(),
            None => Some(Duration::ZERO),
        };
        left.into_iter().chain(lease).min()
    }

    /// Waits until the time limit is reached or a lock is lost. Cancel safe.
    pub async fn over(&self) {
        let over = async {
            let mut is_open = watch::Receiver::clone(&self.is_open);
            // The sender is only dropped when the operation is over.
            let _ = is_open.wait_for(|is_open| !is_open).await;
            // Wait until the background task has released the entities.
            drop(self.locks());
        };
        self.client.executor().process().confine(over).await;
    }

    /// Returns each entity with its fencing token, or an empty list if the operation has ended.
    /// [`ObjectTransaction::under_operation`] uses these tokens.
    ///
    /// [`ObjectTransaction::under_operation`]: super::ObjectTransaction::under_operation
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

    /// Returns the client that holds the operation's locks.
    pub(super) const fn client(&self) -> &Client {
        &self.client
    }

    fn locks(&self) -> MutexGuard<'_, Option<OperationLocks>> {
        self.locks.lock().unpoisoned()
    }

    /// Spawns the task that ends the operation when a lock is lost or the time limit is reached.
    fn watch(&self, is_open: watch::Sender<bool>, limit: Option<Duration>) {
        let locks = Arc::downgrade(&self.locks);
        self.client.executor().spawn(async move {
            let lost = poll_fn(|cx| {
                let Some(locks) = locks.upgrade() else {
                    return Poll::Ready(());
                };
                let mut locks = locks.lock().unpoisoned();
                let locks = locks.as_mut();
                locks.map_or(Poll::Ready(()), |locks| locks.poll_lost(cx))
            });
            tokio::select! {
                () = lost => {}
                () = tokio::time::sleep(limit.unwrap_or_default()), if limit.is_some() => {}
                () = is_open.closed() => return,
            }
            let Some(locks) = locks.upgrade() else {
                return;
            };
            let mut locks = locks.lock().unpoisoned();
            // Notify the operation's owner before the locks are released to other clients.
            is_open.send_replace(false);
            *locks = None;
        });
    }

    /// Records the operation's progress in the journal, if it has one.
    ///
    /// # Errors
    /// Fails if the operation is over or the journal cannot be written.
    pub async fn phase(&self, phase: &str) -> Result<(), OperationError> {
        if !self.is_valid() {
            return Err(OperationError::Over);
        }
        Ok(self.write_phase(phase).await?)
    }

    async fn write_phase(&self, phase: &str) -> Result<(), CommitError> {
        match &self.record {
            Some(record) => record.write(phase, &self.journal_tokens()?).await,
            None => Ok(()),
        }
    }

    /// Returns the tokens that fence a journal write. Fails if the operation is over.
    fn journal_tokens(&self) -> Result<EntityTokens, CommitError> {
        let tokens = self.tokens();
        if tokens.is_empty() {
            let text = OperationError::Over.to_string();
            return Err(CommitError::Fenced { mark: 0, text });
        }
        Ok(tokens.into_iter().collect())
    }

    /// Ends an operation whose work is done: removes its journal entries and releases its entities.
    ///
    /// # Errors
    /// Fails if the operation was already over or the journal cannot be written. The entries may
    /// then remain.
    pub async fn finish(self) -> Result<(), OperationError> {
        if !self.is_valid() {
            return Err(OperationError::Over);
        }
        if let Some(record) = &self.record {
            record.remove(&self.journal_tokens()?).await?;
        }
        let guards = self.locks().take().map(OperationLocks::into_guards);
        match guards {
            Some(guards) => guards.release().await.map_err(|_| OperationError::Over),
            None => Err(OperationError::Over),
        }
    }

    /// Ends an operation that has done no work, as if it had never begun.
    ///
    /// Unlike [`finish`](Self::finish), this restores any journal entries that the operation
    /// replaced through [`after`](OperationRequest::after), and it works even if the operation has
    /// already ended. Once the future has been polled, dropping it does not interrupt the rollback.
    ///
    /// # Errors
    /// Fails if the journal cannot be written within 10 seconds. The entities are released anyway,
    /// and the attempts continue in the background for 10 minutes.
    pub async fn retract(self) -> Result<(), OperationError> {
        let executor = self.client.executor().clone();
        let task = async { executor.spawn(self.restore_journal()).await };
        match executor.process().confine(task).await {
            Some(Ok(restored)) => Ok(restored?),
            Some(Err(error)) => Err(CommitError::not_run(&executor, &error.into()).into()),
            None => Err(OperationError::Over),
        }
    }

    /// Restores the journal, and then releases the entities. Must run on the client's executor.
    async fn restore_journal(mut self) -> Result<(), CommitError> {
        let Some(record) = self.record.take() else {
            return Ok(());
        };
        let restored = record.restore(RESTORE_TIMEOUT).await;
        if let Err(error) = &restored {
            let operation = self.id;
            tracing::warn!(target: LOG_TARGET, %operation, %error, "the journal may list an operation that never ran");
            if is_transient(error) {
                let retry = async move { record.restore(BACKGROUND_RESTORE_TIMEOUT).await };
                self.client.executor().spawn(retry);
            }
        }
        restored
    }
}
