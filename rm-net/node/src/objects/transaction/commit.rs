//! Submits a transaction to its coordinator and determines the outcome, reconnecting if the
//! connection breaks.
//!
//! An error other than [`CommitError::Unknown`] is reported only if none of the requests already
//! sent can still commit the transaction.

use std::sync::Arc;
use std::time::Duration;

use rm_txn::{Operation, ServerId, TransactionId};
use tokio::time::{Instant, sleep, timeout_at};

use super::{Committed, ObjectTransaction, TIMEOUT, TransactionEnd};
use crate::objects::client::ObjectServerLink;
use crate::objects::error::CommitError;
use crate::objects::fencing;
use crate::objects::snapshot::seen_in;
use crate::objects::wire::pb::failure::Code;
use crate::objects::wire::pb::request::Question;
use crate::objects::wire::pb::response::Answer;
use crate::objects::wire::{self, pb};

/// Extra time to wait after the transaction's timeout, because the transaction coordinator may not
/// respond until that timeout has expired.
const GRACE: Duration = Duration::from_secs(2);
/// Pause before the next attempt to reach the coordinator.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Runs `transaction` until its outcome is known or its timeout expires.
pub(super) async fn commit(transaction: ObjectTransaction) -> Result<TransactionEnd, CommitError> {
    // A try still needs time to reach the servers.
    let timeout = match transaction.timeout {
        Duration::ZERO => TIMEOUT,
        timeout => timeout,
    };
    let mut commit = CommitProgress {
        node: transaction.coordinator_node(),
        until: Instant::now() + timeout,
        transaction: &transaction,
        asked: None,
        may_commit: false,
    };
    loop {
        let error = match timeout_at(commit.until + GRACE, commit.connect_and_submit()).await {
            Ok(Ok(ended)) => return ended,
            Ok(Err(error)) => error,
            Err(_) => commit.no_answer(),
        };
        if Instant::now() + RETRY_PAUSE >= commit.until {
            return Err(commit.unless_in_doubt(error));
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// The result of one attempt: `Ok` contains the final result, and `Err` contains a retryable error.
type TryResult = Result<Result<TransactionEnd, CommitError>, CommitError>;

/// The client's state while it submits one transaction, possibly over several connections.
struct CommitProgress<'a> {
    transaction: &'a ObjectTransaction,
    node: Arc<str>,
    until: Instant,
    /// The identity of the server that received the first request.
    asked: Option<ServerId>,
    /// Whether an unanswered request may have committed the transaction, or may still do so.
    may_commit: bool,
}

impl CommitProgress<'_> {
    async fn connect_and_submit(&mut self) -> TryResult {
        let client = &self.transaction.client;
        let link = match client.link(&self.node).await {
            Ok(link) => link,
            // Waiting does not help if no server knows the name.
            Err(error) if client.is_unknown_server(&self.node) => {
                return Ok(Err(self.unless_in_doubt(error)));
            }
            Err(error) => return Err(error),
        };
        let mut withdrawal = Withdrawal(Some((&link, self.transaction.id)));
        let ended = self.submit(&link).await;
        withdrawal.0 = None;
        ended
    }

    async fn submit(&mut self, link: &ObjectServerLink) -> TryResult {
        loop {
            let left = self.until.saturating_duration_since(Instant::now());
            let run = self.transaction.to_wire(self.asked, left);
            let commits = !run.needs_confirmation;
            let is_first = self.asked.is_none();
            self.asked.get_or_insert(link.server);
            let confirmation = match self.ask(link, Question::Run(run), commits).await? {
                Answer::Prepared(confirmation) => confirmation,
                Answer::Failure(failure) if is_first && failure.code() == Code::Forgotten => {
                    let client = &self.transaction.client;
                    return Ok(Err(client.behind(&self.node, failure.number)));
                }
                answer => return self.conclude(link, answer).await,
            };
            if let Err(error) = self.check_holds().await {
                return self.abort(link, error).await;
            }
            let confirm = Question::Confirm(confirmation);
            match self.ask(link, confirm, true).await? {
                Answer::Failure(failure) if failure.code() == Code::Nothing => {}
                answer => return self.conclude(link, answer).await,
            }
        }
    }

    /// Sends a request. If `commits` is `true`, the request can commit the transaction, so the
    /// outcome is unknown until the answer arrives.
    async fn ask(
        &mut self,
        link: &ObjectServerLink,
        query: Question,
        commits: bool,
    ) -> Result<Answer, CommitError> {
        // A request that is still waiting for capacity has not been sent, so it cannot commit the
        // transaction.
        let request = timeout_at(self.until, link.reserve(query)).await;
        let request = request.ok().flatten().ok_or_else(|| self.no_answer())?;
        let was_in_doubt = self.may_commit;
        self.may_commit |= commits;
        let answer = link.send(request).await.ok_or_else(|| self.no_answer())?;
        self.may_commit = was_in_doubt;
        Ok(answer)
    }

    async fn check_holds(&self) -> Result<(), CommitError> {
        let client = self.transaction.lock_client.as_ref();
        let holds = self.transaction.locks.iter().map(|(_, hold)| hold.clone());
        fencing::confirm_all(client, holds.collect(), self.until).await
    }

    /// Interprets the coordinator's last answer.
    async fn conclude(&self, link: &ObjectServerLink, answer: Answer) -> TryResult {
        let id = self.transaction.id;
        let committed = |version, sums| TransactionEnd::Committed(Committed { id, version }, sums);
        Ok(match answer {
            Answer::Committed(version) => Ok(committed(version, Vec::new())),
            Answer::Sums(pb::Sums { version, values }) => match seen_in(values) {
                Ok(sums) => Ok(committed(version, sums)),
                Err(_) => Err(self.unknown()),
            },
            Answer::Values(values) => seen_in(values.values).map(TransactionEnd::Read),
            Answer::Failure(failure) => match failure.code() {
                // The coordinator gives these answers only after it has checked for an earlier
                // commit.
                Code::Changed | Code::Fenced | Code::Busy | Code::Withdrawn | Code::Rejected => {
                    Err(CommitError::of(failure))
                }
                Code::Forgotten => Err(self.unknown()),
                _ => return self.unless_committed(link, CommitError::of(failure)).await,
            },
            _ => Err(self.unknown()),
        })
    }

    /// Aborts the transaction and reports `error`, unless the transaction has already committed.
    async fn abort(&self, link: &ObjectServerLink, error: CommitError) -> TryResult {
        if self.asked.is_some() {
            link.withdraw(self.transaction.id);
        }
        self.unless_committed(link, error).await
    }

    /// Reports `error`, unless an outcome lookup shows that an earlier request has committed the
    /// transaction.
    ///
    /// The lookup also prevents the transaction from committing later.
    async fn unless_committed(&self, link: &ObjectServerLink, error: CommitError) -> TryResult {
        if !self.may_commit || !self.writes() {
            return Ok(Err(error));
        }
        if self.asked != Some(link.server) {
            return Ok(Err(self.unknown()));
        }
        let id = self.transaction.id;
        let mut steps = self.transaction.steps.values().flatten();
        // An outcome lookup does not return the results of `add` steps.
        let adds = steps.any(|step| matches!(step.operation, Operation::Add(_)));
        match link.ask(Question::Outcome(wire::id_out(id))).await {
            Some(Answer::Committed(version)) if !adds => {
                let committed = Committed { id, version };
                Ok(Ok(TransactionEnd::Committed(committed, Vec::new())))
            }
            Some(Answer::Failure(failure)) if failure.code() == Code::Nothing => Ok(Err(error)),
            Some(Answer::Failure(failure)) if failure.code() == Code::Running => Err(error),
            Some(_) => Ok(Err(self.unknown())),
            None => Err(error),
        }
    }

    fn unless_in_doubt(&self, error: CommitError) -> CommitError {
        if self.may_commit {
            self.unknown()
        } else {
            error
        }
    }

    /// Returns `false` for a transaction that only reads or compares.
    fn writes(&self) -> bool {
        let mut steps = self.transaction.steps.values().flatten();
        !self.transaction.locks.is_empty() || steps.any(|step| step.operation.is_write())
    }

    fn unknown(&self) -> CommitError {
        if !self.writes() {
            return self.no_answer();
        }
        CommitError::Unknown {
            id: self.transaction.id,
            node: self.node.to_string(),
        }
    }

    fn no_answer(&self) -> CommitError {
        let text = format!("the object server '{}' did not answer in time", self.node);
        CommitError::Unavailable { text }
    }
}

/// A guard that asks the server to abort the transaction if the commit future is dropped.
struct Withdrawal<'a>(Option<(&'a ObjectServerLink, TransactionId)>);

impl Drop for Withdrawal<'_> {
    fn drop(&mut self) {
        if let Some((link, id)) = self.0 {
            link.withdraw(id);
        }
    }
}
