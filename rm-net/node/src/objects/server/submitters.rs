//! Tracks which caller identity owns each pending transaction.
//!
//! A transaction ID is not secret, because error messages reveal the ID of a blocking transaction.
//! The server therefore records the identity that submitted each pending transaction. It also
//! records the identity that first used each client number (the second half of an ID), so that
//! other callers cannot interfere with IDs that the client has not sent yet.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard};

use rm_core::access::Identity;
use rm_process::Unpoisoned as _;
use rm_txn::{Part, TransactionId};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

use super::budget::PoolCharge;
use crate::sys::executor::Executor;

/// A table that maps pending transactions and client numbers to the identities that own them.
#[derive(Clone, Debug, Default)]
pub(super) struct TransactionOwners(Arc<Mutex<OwnerTable>>);

/// A transaction ID and a serial number. The serial number distinguishes repeated submissions of
/// the same transaction.
type SubmissionKey = (TransactionId, u64);

#[derive(Debug, Default)]
struct OwnerTable {
    pending: BTreeMap<SubmissionKey, Arc<OwnedTransaction>>,
    /// The timer tasks of prepared transactions that are waiting for their client's confirmation.
    /// Each task removes its transaction from the table at the deadline.
    unconfirmed: BTreeMap<SubmissionKey, AbortHandle>,
    next_serial: u64,
    /// The owner of each client number, and how many of the owner's connections use the number.
    clients: HashMap<u64, (Identity, usize)>,
}

/// One submission of a transaction.
#[derive(Debug)]
pub(super) struct OwnedTransaction {
    pub(super) id: TransactionId,
    pub(super) owner: Identity,
    pub(super) parts: BTreeMap<String, Arc<Part>>,
    pub(super) until: Instant,
    /// The memory that is charged to the server's budget for this transaction.
    pub(super) charges: Mutex<Vec<PoolCharge>>,
}

/// A submission's entry in the table. Dropping it removes the submission.
#[derive(Debug)]
pub(super) struct OwnerEntry {
    owners: TransactionOwners,
    key: SubmissionKey,
    pub(super) transaction: Arc<OwnedTransaction>,
}

/// A guard that reserves a client number (the second half of a transaction ID) for a connection's
/// identity until it is dropped.
#[derive(Debug)]
pub(super) struct ClientClaim {
    owners: TransactionOwners,
    number: u64,
}

impl OwnerTable {
    fn submission(&self, id: TransactionId) -> Option<&Arc<OwnedTransaction>> {
        let mut submissions = self.pending.range((id, 0)..=(id, u64::MAX));
        submissions.next().map(|(_, transaction)| transaction)
    }
}

impl TransactionOwners {
    fn table(&self) -> MutexGuard<'_, OwnerTable> {
        self.0.lock().unpoisoned()
    }

    /// Records a submission. Returns `None` if `is_exclusive` is set and the transaction is pending
    /// for another identity.
    pub(super) fn add(&self, new: OwnedTransaction, is_exclusive: bool) -> Option<OwnerEntry> {
        let mut table = self.table();
        let known = table.submission(new.id);
        if is_exclusive && known.is_some_and(|known| known.owner != new.owner) {
            return None;
        }
        let (key, transaction) = ((new.id, table.next_serial), Arc::new(new));
        table.next_serial += 1;
        table.pending.insert(key, Arc::clone(&transaction));
        Some(OwnerEntry {
            owners: self.clone(),
            key,
            transaction,
        })
    }

    /// Reserves a client number for `identity`. Returns `None` if another identity has already
    /// reserved it.
    pub(super) fn claim(&self, number: u64, identity: &Identity) -> Option<ClientClaim> {
        let mut table = self.table();
        let unclaimed = || (identity.clone(), 0);
        let (owner, connections) = table.clients.entry(number).or_insert_with(unclaimed);
        (owner == identity).then(|| {
            *connections += 1;
            let owners = self.clone();
            ClientClaim { owners, number }
        })
    }

    /// Returns the identity that submitted the transaction. If the transaction is not pending,
    /// returns the identity that has reserved the client number in `id`.
    pub(super) fn owner(&self, id: TransactionId) -> Option<Identity> {
        let table = self.table();
        let submitter = table.submission(id).map(|known| &known.owner);
        let claimant = || table.clients.get(&id.client).map(|(owner, _)| owner);
        submitter.or_else(claimant).cloned()
    }

    pub(super) fn submission(&self, id: TransactionId) -> Option<Arc<OwnedTransaction>> {
        self.table().submission(id).cloned()
    }

    pub(super) fn all(&self) -> Vec<Arc<OwnedTransaction>> {
        self.table().pending.values().cloned().collect()
    }

    /// Removes any submissions of the ended transaction `id` that were still waiting for a
    /// confirmation.
    pub(super) fn on_ended(&self, id: TransactionId) {
        let mut table = self.table();
        let mut timers = Vec::new();
        while let Some((&key, _)) = table.unconfirmed.range((id, 0)..=(id, u64::MAX)).next() {
            table.pending.remove(&key);
            timers.extend(table.unconfirmed.remove(&key));
        }
        // Unlock the table first. Each timer task owns an `OwnerEntry`, which locks the table when
        // it is dropped.
        drop(table);
        timers.iter().for_each(AbortHandle::abort);
    }
}

impl OwnerEntry {
    /// Keeps the submission in the table until the transaction ends or its deadline passes.
    pub(super) fn keep_until_confirmed(self, executor: &Executor) {
        let (owners, key) = (self.owners.clone(), self.key);
        let timer = executor.spawn(async move {
            sleep_until(self.transaction.until).await;
            drop(self);
        });
        let mut table = owners.table();
        if table.pending.contains_key(&key) {
            table.unconfirmed.insert(key, timer.abort_handle());
        }
    }
}

impl Drop for OwnerEntry {
    fn drop(&mut self) {
        let mut table = self.owners.table();
        table.pending.remove(&self.key);
        table.unconfirmed.remove(&self.key);
    }
}

impl Drop for ClientClaim {
    fn drop(&mut self) {
        if let Entry::Occupied(mut claim) = self.owners.table().clients.entry(self.number) {
            claim.get_mut().1 -= 1;
            if claim.get().1 == 0 {
                claim.remove();
            }
        }
    }
}
