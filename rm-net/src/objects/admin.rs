//! Questions of clients and operators about transactions, and the settling of those that nobody else can end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rm_txn::{TransactionId, Version};
use tokio::time::timeout;

use super::client::ObjectClient;
use super::error::CommitError;
use super::wire::pb::request::Question;
use super::wire::pb::response::Answer;
use super::wire::{self, pb};

/// A home answers within so long.
const PATIENCE: Duration = Duration::from_secs(3);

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

/// The answers of all homes; an error for those that gave none.
pub(crate) type Answers = BTreeMap<String, Result<Answer, CommitError>>;

impl ObjectClient {
    /// Asks all homes that are known.
    pub(crate) async fn ask_all(
        self: &Arc<Self>,
        question: Question,
    ) -> Result<Answers, CommitError> {
        let first = self.any_link().await?;
        let mut homes = self.nodes();
        if !homes.contains(&first.node) {
            homes.push(first.node.clone());
        }
        let mut asked = tokio::task::JoinSet::new();
        for node in homes {
            let (client, question) = (Arc::clone(self), question.clone());
            asked.spawn(async move {
                let answer = client.ask_one(&node, question).await;
                (node, answer)
            });
        }
        Ok(asked.join_all().await.into_iter().collect())
    }

    pub(crate) async fn ask_one(
        self: &Arc<Self>,
        node: &str,
        question: Question,
    ) -> Result<Answer, CommitError> {
        let asked = async {
            let link = self.link(node).await?;
            let text = format!("the connection to '{node}' broke");
            let answer = link.ask(question).await;
            answer.ok_or(CommitError::Unavailable { text })
        };
        let timed = timeout(PATIENCE, asked).await;
        timed.unwrap_or_else(|_| {
            let text = format!("'{node}' does not answer");
            Err(CommitError::Unavailable { text })
        })
    }

    /// Returns whether the home of that name answers, and still is the one with that identity.
    #[cfg(feature = "cli")]
    pub(crate) async fn is_there(self: &Arc<Self>, node: &str, home: &[u8]) -> bool {
        let link = timeout(PATIENCE, self.link(node)).await;
        link.is_ok_and(|link| link.is_ok_and(|link| wire::home_out(link.home) == home))
    }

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
