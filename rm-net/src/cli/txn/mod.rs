//! `rmctl txn`: objects, and the transactions that change them. Each subcommand has a module.

use std::sync::Arc;

pub(super) use self::get::ObjectLine;
pub(super) use self::list::TransactionLine;
pub(super) use self::put::CommittedLine;
pub(super) use self::show::FateLine;
use super::args::{TxnArgs, TxnCommand};
use super::endpoints::transport;
use super::exit::{Exit, Failure};
use super::output::{Output, tame};
use super::servers::past_agent;
use crate::executor::{Executor, Threads};
use crate::objects::{CommitError, ObjectClient};

mod get;
mod list;
mod names;
mod put;
mod settle;
mod show;

pub(crate) async fn run(
    endpoints: &[String],
    args: TxnArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let client = object_client(endpoints);
    match args.command {
        TxnCommand::Put(args) => put::run(endpoints, &args, output).await,
        TxnCommand::Get(args) => get::run(endpoints, &args, output).await,
        TxnCommand::Ls => list::print(&list::pending(&client.await?).await?, None, output),
        TxnCommand::Show { id, at } => show::run(&client.await?, id, at.as_deref(), output).await,
        TxnCommand::Settle(args) => settle::run(&client.await?, &args, output).await,
    }
}

/// Connections to the homes at these addresses, and to those that they know.
pub(super) async fn object_client(endpoints: &[String]) -> Result<Arc<ObjectClient>, Failure> {
    let executor = Executor::for_client(Threads::Present);
    let executor = executor.map_err(|error| Failure::system("cannot connect", &error))?;
    let addresses = past_agent(endpoints).await?;
    Ok(ObjectClient::new(transport().clone(), addresses, executor))
}

impl From<CommitError> for Failure {
    fn from(error: CommitError) -> Self {
        let exit = match &error {
            CommitError::Changed { .. }
            | CommitError::Busy { .. }
            | CommitError::Timeout { .. }
            | CommitError::Rejected { .. } => Exit::NOT_DONE,
            CommitError::Fenced { .. } => Exit::LOST,
            CommitError::NotAllowed { .. } => Exit::DENIED,
            CommitError::Unavailable { .. } => Exit::UNAVAILABLE,
            CommitError::Inherited | CommitError::Invalid { .. } => Exit::USAGE,
            CommitError::Unknown { .. } => Exit::UNKNOWN,
        };
        Self::new(exit, tame(&error.to_string()))
    }
}

/// The locks that `rmctl lock` holds for this process, with their tokens.
pub(super) fn locks_of_environment() -> Result<Vec<(String, u64)>, Failure> {
    let missing = || {
        Failure::new(
            Exit::USAGE,
            "--fenced finds no lock: RM_LOCK and RM_FENCE are not set",
        )
        .hint("run it by 'rmctl lock NAME -- rmctl txn put --fenced ..'")
    };
    let variable = |name| std::env::var(name).map_err(|_| missing());
    let (locks, tokens) = (variable("RM_LOCK")?, variable("RM_FENCE")?);
    if locks.split('\n').count() != tokens.split('\n').count() {
        let error = "the name of a lock with a line break in it cannot be told apart from two: --fenced needs another name";
        return Err(Failure::new(Exit::USAGE, error));
    }
    let pairs: Option<Vec<_>> = locks
        .lines()
        .zip(tokens.lines())
        .map(|(lock, token)| Some((lock.to_owned(), token.parse().ok()?)))
        .collect();
    pairs.filter(|pairs| !pairs.is_empty()).ok_or_else(missing)
}
