//! `rmctl txn show`: shows the outcome of one transaction.

use rm_node::internal::objects::ObjectAdmin;
use rm_node::objects::TransactionOutcome;
use rm_txn::TransactionId;
use schemars::JsonSchema;
use serde::Serialize;

use super::list;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Output, escape_text, join};

/// The outcome of a transaction.
#[derive(JsonSchema, Serialize)]
pub(crate) struct FateLine {
    /// The transaction ID.
    id: String,
    /// The outcome: `committed`, `running`, `not done` or `unknown`.
    fate: &'static str,
    /// The version that the transaction gave its objects. Null unless it is committed.
    version: Option<u64>,
    /// The servers that are unresponsive or no longer remember the transaction.
    silent: Vec<String>,
}

/// Prints the outcome as reported by the transaction coordinator `at`, or by all servers if `at` is
/// `None`.
pub(super) async fn run(
    admin: &ObjectAdmin,
    id: TransactionId,
    at: Option<&str>,
    output: Output,
) -> Result<Exit, Failure> {
    let (outcome, pending) = match at {
        Some(at) => (admin.outcome_at(id, at).await?, None),
        None => {
            let pending = admin.pending().await?;
            let outcome = admin.outcome(id, &list::entries_of(&pending, id)).await?;
            (outcome, Some(pending))
        }
    };
    let (line, text) = outcome_line(id, &outcome);
    output.print(&line, || text)?;
    let listed = pending.map(|pending| list::print(&pending, Some(id), output));
    let listed = listed.transpose()?;
    Ok(match outcome {
        TransactionOutcome::Unknown { .. } => Exit::UNKNOWN,
        _ => listed.unwrap_or(Exit::OK),
    })
}

fn outcome_line(id: TransactionId, outcome: &TransactionOutcome) -> (FateLine, String) {
    let (mut version, mut silent) = (None, Vec::new());
    let (fate, text) = match outcome {
        TransactionOutcome::Committed(committed) => {
            version = Some(*committed);
            ("committed", format!("committed: version {committed}"))
        }
        TransactionOutcome::Running => ("running", "in flight".into()),
        TransactionOutcome::NotDone => (
            "not done",
            "not committed: the transaction changed nothing".into(),
        ),
        TransactionOutcome::Unknown { silent: servers } => {
            silent.clone_from(servers);
            let servers = join(servers.iter().map(|node| escape_text(node)), ", ");
            let text =
                format!("outcome not known: try again when these servers respond: {servers}");
            ("unknown", text)
        }
        _ => ("unknown", "not known".into()),
    };

    let line = FateLine {
        id: id.to_string(),
        fate,
        version,
        silent,
    };
    (line, text)
}
