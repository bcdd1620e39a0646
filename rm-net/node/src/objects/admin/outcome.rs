//! Queries for the outcome of an object transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rm_txn::{TransactionId, Version};
use tokio::time::timeout;

use super::{ANSWER_TIMEOUT, Answers, ObjectAdmin, PendingState, PendingTransaction};
use crate::objects::wire::pb::request::Question;
use crate::objects::wire::pb::response::Answer;
use crate::objects::wire::{self, pb};
use crate::objects::{CommitError, ObjectClient};

/// The outcome of an object transaction, according to the object servers that responded.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransactionOutcome {
    /// The transaction committed with this version.
    Committed(Version),
    /// The transaction is still in flight.
    Running,
    /// The transaction changed nothing and never will.
    NotDone,
    /// No responding server knows the outcome, and some servers did not respond.
    Unknown {
        /// The names of the servers that did not respond or could not determine the outcome.
        silent: Vec<String>,
    },
}

impl ObjectAdmin {
    /// Returns the outcome of transaction `id` according to its `coordinator`.
    ///
    /// # Errors
    /// A server that does not answer is reported as [`TransactionOutcome::Unknown`], not as an
    /// error.
    pub async fn outcome_at(
        &self,
        id: TransactionId,
        coordinator: &str,
    ) -> Result<TransactionOutcome, CommitError> {
        self.client.outcome(id, Some(coordinator)).await
    }

    /// Returns the outcome of transaction `id` after querying all servers. `entries` contains the
    /// results of [`pending`](Self::pending) for this transaction, each paired with the name of the
    /// reporting server.
    ///
    /// # Errors
    /// Fails if no endpoint can be reached.
    pub async fn outcome(
        &self,
        id: TransactionId,
        entries: &[(String, PendingTransaction)],
    ) -> Result<TransactionOutcome, CommitError> {
        let outcome = self.client.outcome(id, None).await?;
        let mut entries = entries.iter().map(|(_, entry)| entry);
        let prepared = entries.find(|entry| entry.state == PendingState::Prepared);
        // If the transaction coordinator's database was replaced, the server now running under that
        // name cannot know whether the transaction was aborted.
        if let Some(entry) = prepared.filter(|_| outcome == TransactionOutcome::NotDone)
            && !self.reaches_coordinator(entry).await
        {
            let silent = vec![entry.coordinator.clone()];
            return Ok(TransactionOutcome::Unknown { silent });
        }
        Ok(outcome)
    }

    /// Returns `true` if the coordinator of `entry` answers and still has the same database.
    async fn reaches_coordinator(&self, entry: &PendingTransaction) -> bool {
        let link = timeout(ANSWER_TIMEOUT, self.client.link(&entry.coordinator)).await;
        matches!(link, Ok(Ok(link)) if wire::server_id_out(link.server) == entry.coordinator_database)
    }
}

impl ObjectClient {
    /// Returns the outcome of a transaction. Queries `coordinator` first if it is given, and
    /// otherwise combines the responses of all object servers.
    pub(crate) async fn outcome(
        self: &Arc<Self>,
        id: TransactionId,
        coordinator: Option<&str>,
    ) -> Result<TransactionOutcome, CommitError> {
        let query = Question::Outcome(wire::id_out(id));
        let Some(node) = coordinator else {
            return Ok(outcome_of(&self.ask_all(query).await?));
        };
        let answer = self.ask_one(node, query.clone()).await;
        let outcome = outcome_of(&BTreeMap::from([(node.to_owned(), answer)]));
        if outcome != TransactionOutcome::NotDone {
            return Ok(outcome);
        }
        // The server may lack a record only because it is not the transaction coordinator, so query
        // the other servers too.
        let others = self.ask_all(query).await;
        Ok(match others.map(|answers| outcome_of(&answers)) {
            Ok(other @ (TransactionOutcome::Committed(_) | TransactionOutcome::Running)) => other,
            _ => outcome,
        })
    }
}

/// Combines the responses of the object servers into one outcome.
fn outcome_of(answers: &Answers) -> TransactionOutcome {
    use pb::failure::Code;
    let mut is_running = false;
    let mut silent = BTreeSet::new();
    for (node, answer) in answers {
        match answer {
            Ok(Answer::Committed(version)) => return TransactionOutcome::Committed(*version),
            Ok(Answer::Failure(failure)) => match failure.code() {
                Code::Running => is_running = true,
                // The responding server has no record of the outcome. If it can identify the server
                // that does, `failure.node` names that server.
                Code::Forgotten if failure.node.is_empty() => drop(silent.insert(node.clone())),
                Code::Forgotten => drop(silent.insert(failure.node.clone())),
                Code::Nothing => {}
                // The server could not look up the transaction.
                _ => drop(silent.insert(node.clone())),
            },
            Ok(_) => {}
            Err(_) => drop(silent.insert(node.clone())),
        }
    }
    match (is_running, silent.is_empty()) {
        (true, _) => TransactionOutcome::Running,
        (false, true) => TransactionOutcome::NotDone,
        (false, false) => TransactionOutcome::Unknown {
            silent: silent.into_iter().collect(),
        },
    }
}
