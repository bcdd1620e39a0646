//! `rmctl txn show`: shows the outcome of one transaction.

use rm_node::internal::objects::ObjectAdmin;
use rm_node::objects::Fate;
use rm_txn::TransactionId;
use schemars::JsonSchema;
use serde::Serialize;

use super::list;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Output, tame};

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
    let (fate, pending) = match at {
        Some(at) => (admin.outcome_at(id, at).await?, None),
        None => {
            let pending = admin.pending().await?;
            let fate = admin.outcome(id, &list::entries_of(&pending, id)).await?;
            (fate, Some(pending))
        }
    };
    let (line, text) = fate_line(id, &fate);
    output.print(&line, || text)?;
    let listed = pending.map(|pending| list::print(&pending, Some(id), output));
    let listed = listed.transpose()?;
    Ok(match fate {
        Fate::Unknown { .. } => Exit::UNKNOWN,
        _ => listed.unwrap_or(Exit::OK),
    })
}

fn fate_line(id: TransactionId, fate: &Fate) -> (FateLine, String) {
    let (word, version, text) = match fate {
        Fate::Committed(version) => (
            "committed",
            Some(*version),
            format!("committed: version {version}"),
        ),
        Fate::Running => ("running", None, "in flight".into()),
        Fate::NotDone => ("not done", None, "nothing was done".into()),
        Fate::Unknown { silent } => {
            let silent = silent
                .iter()
                .map(|node| tame(node))
                .collect::<Vec<_>>()
                .join(", ");
            (
                "unknown",
                None,
                format!("not known: try again when these servers respond: {silent}"),
            )
        }
        _ => ("unknown", None, "not known".into()),
    };
    let silent = match fate {
        Fate::Unknown { silent } => silent.clone(),
        _ => Vec::new(),
    };
    let id = id.to_string();
    let line = FateLine {
        id,
        fate: word,
        version,
        silent,
    };
    (line, text)
}
