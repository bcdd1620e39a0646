//! `rmctl txn ls`: lists the transactions in flight on each object server.

use rm_node::internal::objects::{ListingError, PendingByServer, PendingState, PendingTransaction};
use rm_txn::TransactionId;
use schemars::JsonSchema;
use serde::Serialize;

use crate::io::exit::{Exit, Failure};
use crate::io::output::{Listing, Output, duration, escape_text, join, readable};

/// The state of a transaction on one server.
#[derive(JsonSchema, Serialize)]
pub(crate) struct TransactionLine {
    /// The transaction ID.
    id: String,
    /// The server that reported this entry.
    node: String,
    /// The state on this server: `collecting` (acquiring locks), `committed` (not yet applied
    /// everywhere), `waiting` (for locks on this server), `prepared` (outcome not yet known here)
    /// or `applying` (writing the changes).
    state: &'static str,
    /// The transaction coordinator, which decides the outcome.
    coordinator: String,
    /// The human-readable keys of the transaction's objects on this server.
    keys: Vec<String>,
    /// The servers whose responses are still outstanding.
    waits_for: Vec<String>,
    /// The ID of the transaction that most recently blocked this one. Null if there is none.
    behind: Option<String>,
    /// The label that the client gave the transaction.
    label: String,
    /// The transaction's age in milliseconds, measured with the clocks of the client and the
    /// server.
    age_ms: u64,
}

/// Prints the transactions in flight: all entries, or those of one transaction.
pub(super) fn print(
    answers: &PendingByServer,
    of: Option<TransactionId>,
    output: Output,
) -> Result<Exit, Failure> {
    let header = &[
        "TRANSACTION",
        "SERVER",
        "STATE",
        "AGE",
        "WAITS FOR",
        "LABEL",
    ];
    let mut listing = Listing::new(output, header);
    // A refusal takes precedence over other errors in the exit code, because retrying does not
    // help.
    let mut exit = Exit::OK;
    for (node, answer) in answers {
        let list = match answer {
            Ok(list) => list,
            Err(ListingError::Refused { error, text }) => {
                exit = Failure::from(error.clone()).exit;
                output.notice(&format!("{node}: {text}"));
                continue;
            }
            Err(ListingError::NoAnswer) => {
                if exit == Exit::OK {
                    exit = Exit::UNAVAILABLE;
                }
                output.notice(&format!("{node} does not answer"));
                continue;
            }
        };
        for entry in &list.entries {
            let line = line_of(node, entry);
            if of.is_none_or(|of| line.id == of.to_string()) {
                listing.add(line, row_of)?;
            }
        }
        if list.omitted > 0 {
            output.notice(&format!("{node}: and {} more", list.omitted));
        }
    }
    let is_complete = of.is_none() && exit == Exit::OK;
    listing.finish(is_complete.then_some("no transaction is in flight"))?;
    Ok(exit)
}

fn line_of(node: &str, entry: &PendingTransaction) -> TransactionLine {
    TransactionLine {
        id: entry.id.map(|id| id.to_string()).unwrap_or_default(),
        node: node.into(),
        state: match entry.state {
            PendingState::Collecting => "collecting",
            PendingState::Committed => "committed",
            PendingState::Waiting => "waiting",
            PendingState::Prepared => "prepared",
            PendingState::Applying => "applying",
        },
        coordinator: entry.coordinator.clone(),
        keys: entry.keys.iter().map(|key| readable(key)).collect(),
        waits_for: entry.waits_for.clone(),
        behind: entry.behind.map(|id| id.to_string()),
        label: entry.label.clone(),
        age_ms: entry.age.as_millis() as u64,
    }
}

/// Returns the entries of transaction `id`, each with the name of its server.
pub(super) fn entries_of(
    answers: &PendingByServer,
    id: TransactionId,
) -> Vec<(String, PendingTransaction)> {
    let mut found = Vec::new();
    for (node, list) in answers {
        let entries = list.iter().flat_map(|list| &list.entries);
        let entries = entries.filter(|entry| entry.id == Some(id));
        found.extend(entries.map(|entry| (node.clone(), entry.clone())));
    }
    found
}

/// Returns the table row for a transaction.
fn row_of(line: TransactionLine) -> Vec<String> {
    let behind = line.behind.map(|behind| format!("transaction {behind}"));
    // A prepared participant waits for the coordinator.
    let decides = (line.state == "prepared").then_some(line.coordinator);
    let waits_for = line.waits_for.into_iter().chain(decides).chain(behind);
    let age = duration(std::time::Duration::from_millis(line.age_ms));
    vec![
        line.id,
        escape_text(&line.node),
        line.state.into(),
        age,
        escape_text(&join(waits_for, ", ")),
        escape_text(&line.label),
    ]
}
