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

/// The fate of a transaction, as far as the homes that answer know it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fate {
    /// It is committed, with this version.
    Committed(Version),
    /// It is under way.
    Running,
    /// Nothing was done, and nothing will be.
    NotDone,
    /// No home that answers knows, and these did not answer.
    Unknown {
        /// The names of the homes.
        silent: Vec<String>,
    },
}

impl ObjectAdmin {
    /// Returns the outcome of transaction `id` according to its `coordinator`.
    ///
    /// # Errors
    /// A server that does not answer is reported as [`Fate::Unknown`], not as an error.
    pub async fn outcome_at(
        &self,
        id: TransactionId,
        coordinator: &str,
    ) -> Result<Fate, CommitError> {
        self.client.fate(id, Some(coordinator)).await
    }

    /// Returns the outcome of transaction `id` according to all servers. `entries` are the
    /// transaction's entries in [`pending`](Self::pending), each with the name of its server.
    ///
    /// # Errors
    /// Fails if no endpoint can be reached.
    pub async fn outcome(
        &self,
        id: TransactionId,
        entries: &[(String, PendingTransaction)],
    ) -> Result<Fate, CommitError> {
        let fate = self.client.fate(id, None).await?;
        let mut entries = entries.iter().map(|(_, entry)| entry);
        let prepared = entries.find(|entry| entry.state == PendingState::Prepared);
        // A server with the coordinator's name but another database cannot know that nothing was
        // done.
        if let Some(entry) = prepared.filter(|_| fate == Fate::NotDone)
            && !self.reaches_coordinator(entry).await
        {
            let silent = vec![entry.coordinator.clone()];
            return Ok(Fate::Unknown { silent });
        }
        Ok(fate)
    }

    /// Returns `true` if the coordinator of `entry` answers and still has the same database.
    async fn reaches_coordinator(&self, entry: &PendingTransaction) -> bool {
        let link = timeout(ANSWER_TIMEOUT, self.client.link(&entry.coordinator)).await;
        matches!(link, Ok(Ok(link)) if wire::home_out(link.home) == entry.coordinator_database)
    }
}

impl ObjectClient {
    /// Returns what became of a transaction: as its coordinator says, where that is named, else as all homes together.
    pub(crate) async fn fate(
        self: &Arc<Self>,
        id: TransactionId,
        coordinator: Option<&str>,
    ) -> Result<Fate, CommitError> {
        let question = Question::Outcome(wire::id_out(id));
        let Some(node) = coordinator else {
            return Ok(fate_of(&self.ask_all(question).await?));
        };
        let answer = self.ask_one(node, question.clone()).await;
        let fate = fate_of(&BTreeMap::from([(node.to_owned(), answer)]));
        if fate != Fate::NotDone {
            return Ok(fate);
        }
        // A server that has no record may simply not be the coordinator.
        let others = self
            .ask_all(question)
            .await
            .map(|answers| fate_of(&answers));
        Ok(match others {
            Ok(other @ (Fate::Committed(_) | Fate::Running)) => other,
            _ => fate,
        })
    }
}

/// Returns what the answers of all homes come to.
fn fate_of(answers: &Answers) -> Fate {
    use pb::failure::Code;
    let mut is_running = false;
    let mut silent = BTreeSet::new();
    for (node, answer) in answers {
        match answer {
            Ok(Answer::Committed(version)) => return Fate::Committed(*version),
            Ok(Answer::Failure(failure)) => match failure.code() {
                Code::Running => is_running = true,
                // It names who knows more, where it can.
                Code::Forgotten if failure.node.is_empty() => drop(silent.insert(node.clone())),
                Code::Forgotten => drop(silent.insert(failure.node.clone())),
                Code::Nothing => {}
                // It could not look.
                _ => drop(silent.insert(node.clone())),
            },
            Ok(_) => {}
            Err(_) => drop(silent.insert(node.clone())),
        }
    }
    match (is_running, silent.is_empty()) {
        (true, _) => Fate::Running,
        (false, true) => Fate::NotDone,
        (false, false) => Fate::Unknown {
            silent: silent.into_iter().collect(),
        },
    }
}
