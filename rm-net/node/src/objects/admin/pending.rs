//! Methods for listing in-flight object transactions and manually resolving stuck ones.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use rm_txn::{TransactionId, Version};

use super::{ListingError, ObjectAdmin};
use crate::objects::CommitError;
pub use crate::objects::wire::pb::pending_entry::Role as PendingState;
use crate::objects::wire::pb::request::Question;
use crate::objects::wire::pb::response::Answer;
use crate::objects::wire::{self, pb};

/// The in-flight transactions at each server, indexed by server name.
pub type PendingByServer = BTreeMap<String, Result<PendingTransactions, ListingError>>;

/// The in-flight transactions at one server.
#[derive(Clone, Debug)]
pub struct PendingTransactions {
    /// The transactions that the server listed.
    pub entries: Vec<PendingTransaction>,
    /// The number of transactions that did not fit in the list.
    pub omitted: u64,
}

/// An in-flight transaction, as reported by one server.
#[derive(Clone, Debug, Default)]
pub struct PendingTransaction {
    /// The transaction's ID, if the server reported one.
    pub id: Option<TransactionId>,
    /// The transaction's state at this server.
    pub state: PendingState,
    /// The name of the transaction coordinator, if the server knows it.
    pub coordinator: String,
    /// The identity of the coordinator's database.
    pub coordinator_database: Bytes,
    /// The keys of the transaction's objects at this server.
    pub keys: Vec<Bytes>,
    /// The servers that have not answered yet, by name or by database identity.
    pub waits_for: Vec<String>,
    /// The database identities of the servers in `waits_for`, in the same order.
    pub waits_for_databases: Vec<Bytes>,
    /// The transaction that most recently blocked this one.
    pub behind: Option<TransactionId>,
    /// The label that the client gave the transaction.
    pub label: String,
    /// The time since the transaction began. It includes any skew between the client's clock and
    /// the server's clock.
    pub age: Duration,
}

/// An operator's decision about a stuck transaction.
#[derive(Clone, Debug)]
pub enum SettleAction {
    /// Tells a prepared participant to apply its changes. Contains the version with which the
    /// transaction committed, if known.
    Commit(Option<Version>),
    /// Tells a prepared participant to discard its changes.
    Abort,
    /// Tells the transaction coordinator to stop waiting for the participant that has this database
    /// identity.
    StopWaiting(Bytes),
}

impl PendingTransaction {
    /// Returns the database identity of the server `node`, if the transaction waits for that
    /// server.
    #[must_use]
    pub fn awaited_database(&self, node: &str) -> Option<Bytes> {
        let index = self.waits_for.iter().position(|name| name == node)?;
        self.waits_for_databases.get(index).cloned()
    }

    fn of(entry: pb::PendingEntry) -> Self {
        Self {
            id: entry.id.as_ref().map(wire::id_in),
            state: entry.role(),
            coordinator: entry.coordinator_node,
            coordinator_database: entry.coordinator,
            keys: entry.keys,
            waits_for: entry.waits_for,
            waits_for_databases: entry.waits_for_ids,
            behind: entry.behind.as_ref().map(wire::id_in),
            label: entry.label,
            age: Duration::from_nanos(entry.age_nanos),
        }
    }
}

impl PendingTransactions {
    fn of(answer: Result<Answer, CommitError>) -> Result<Self, ListingError> {
        let Ok(Answer::Pending(list)) = answer else {
            return Err(ListingError::of(answer));
        };
        let entries = list.entries.into_iter().map(PendingTransaction::of);
        Ok(Self {
            entries: entries.collect(),
            omitted: list.omitted,
        })
    }
}

impl ObjectAdmin {
    /// Asks every known server for its in-flight transactions.
    ///
    /// # Errors
    /// Fails if no endpoint can be reached.
    pub async fn pending(&self) -> Result<PendingByServer, CommitError> {
        let query = Question::Pending(pb::Pending {});
        let answers = self.client.ask_all(query).await?.into_iter();
        let lists = answers.map(|(node, answer)| (node, PendingTransactions::of(answer)));
        Ok(lists.collect())
    }

    /// Asks the server `node` for its in-flight transactions.
    ///
    /// # Errors
    /// Fails if the server refuses or does not answer.
    pub async fn pending_at(&self, node: &str) -> Result<PendingTransactions, ListingError> {
        let query = Question::Pending(pb::Pending {});
        PendingTransactions::of(self.client.ask_one(node, query).await)
    }

    /// Applies `action` to transaction `id` at the server `node`, which logs `reason`. Returns
    /// `true` if the server acknowledged the request.
    ///
    /// # Errors
    /// Fails if the server refuses or does not answer.
    pub async fn settle(
        &self,
        node: &str,
        id: TransactionId,
        action: &SettleAction,
        reason: &str,
    ) -> Result<bool, CommitError> {
        let mut settlement = pb::Settlement {
            id: Some(wire::id_out(id)),
            reason: reason.into(),
            ..pb::Settlement::default()
        };
        match action {
            SettleAction::Commit(version) => {
                settlement.version = version.unwrap_or_default();
                settlement.is_committed = true;
            }
            SettleAction::Abort => {}
            SettleAction::StopWaiting(database) => settlement.gone = database.clone(),
        }
        let query = Question::Settle(settlement);
        match self.client.ask_one(node, query).await? {
            Answer::Settled(_) => Ok(true),
            Answer::Failure(failure) => Err(CommitError::of(failure)),
            _ => Ok(false),
        }
    }
}
