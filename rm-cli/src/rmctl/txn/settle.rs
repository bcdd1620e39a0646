//! `rmctl txn settle`: resolves a transaction whose coordinator or participant is permanently lost.

use rm_node::internal::objects::{
    ListingError, ObjectAdmin, PendingByServer, PendingState, PendingTransaction, SettleAction,
};
use rm_node::objects::TransactionOutcome;

use super::list::entries_of;
use crate::args::SettleArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Output, escape_text, readable};

/// Maximum number of blocked objects to list in an error message.
const NAMES_MAX: usize = 8;

pub(super) async fn run(
    admin: &ObjectAdmin,
    args: &SettleArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let pending = admin.pending().await?;
    let entries = entries_of(&pending, args.id);
    if entries.is_empty() {
        return nothing_to_settle(pending, output);
    }
    let action = if let Some(gone) = &args.gone {
        if !args.force {
            return Err(Failure::usage(
                "--gone needs --force, because that server's unapplied changes will never be applied",
            ));
        }
        SettleAction::StopWaiting(awaited_database(&entries, gone)?)
    } else {
        match admin.outcome(args.id, &entries).await? {
            TransactionOutcome::Committed(version) => SettleAction::Commit(Some(version)),
            TransactionOutcome::Running => {
                let error = "the transaction's coordinator is reachable and still processing it";
                return Err(Failure::new(Exit::NOT_DONE, error).hint("wait for it to finish"));
            }
            TransactionOutcome::NotDone => SettleAction::Abort,
            TransactionOutcome::Unknown { .. } if args.commit => SettleAction::Commit(None),
            TransactionOutcome::Unknown { .. } if args.abort => SettleAction::Abort,
            TransactionOutcome::Unknown { silent } => return Err(undecided(&silent, &entries)),
            _ => return Err(undecided(&[], &entries)),
        }
    };
    let (state, what) = match action {
        SettleAction::StopWaiting(_) => {
            (PendingState::Committed, "stopped waiting for that server")
        }
        SettleAction::Commit(_) => (PendingState::Prepared, "committed the transaction"),
        SettleAction::Abort => (
            PendingState::Prepared,
            "aborted the transaction and released its objects",
        ),
    };
    let mut settled = Vec::new();
    for (node, _) in entries.iter().filter(|(_, entry)| entry.state == state) {
        if admin.settle(node, args.id, &action, &args.reason).await? {
            settled.push(escape_text(node));
        }
    }
    if settled.is_empty() {
        return nothing_to_settle(pending, output);
    }
    output.notice(&format!("{} {what}", settled.join(", ")));
    Ok(Exit::OK)
}

/// Returns the failure for a transaction whose outcome is unknown, with advice on how to resolve
/// it. Only the unresponsive servers in `silent` may know the outcome.
fn undecided(silent: &[String], entries: &[(String, PendingTransaction)]) -> Failure {
    let names = entries.iter().flat_map(|(node, entry)| {
        let keys = entry.keys.iter();
        keys.map(move |key| format!("{node}:{}", readable(key)))
    });
    let names = names.take(NAMES_MAX).collect::<Vec<_>>().join(", ");
    let mut labels = entries.iter().map(|(_, entry)| &entry.label);
    let label = labels.find(|label| !label.is_empty());
    let label = label.map_or_else(String::new, |label| format!(" (label '{label}')"));
    let error = format!(
        "no reachable server knows the outcome, but {} may know it. The transaction{label} \
         blocks {names}",
        silent.join(", ")
    );
    Failure::new(Exit::NOT_DONE, escape_text(&error)).hint(
        "start that server. If its disk is lost, find out what the transaction's client was told: \
         use --force --commit if it saw a commit, and otherwise --force --abort",
    )
}

/// Reports that there is nothing to settle. Fails unless every server returned a complete list.
fn nothing_to_settle(pending: PendingByServer, output: Output) -> Result<Exit, Failure> {
    for (node, answer) in pending {
        match answer {
            Ok(list) if list.omitted == 0 => {}
            Ok(list) => {
                let (node, count) = (escape_text(&node), list.omitted);
                let error = format!("'{node}' has {count} more transactions than it can list");
                return Err(Failure::unavailable(error)
                    .hint("settle those that 'rmctl txn ls' shows, then try again"));
            }
            Err(ListingError::Refused { error, .. }) => return Err(error.into()),
            Err(ListingError::NoAnswer) => {
                let error = "no reachable server is waiting for the transaction's outcome";
                let hint = format!("try again when '{}' answers", escape_text(&node));
                return Err(Failure::unavailable(error).hint(hint));
            }
        }
    }
    let text = "no server is waiting for the transaction's outcome: there is nothing to settle";
    output.notice(text);
    Ok(Exit::OK)
}

/// Returns the database ID of the server `gone`, which one of `entries` is waiting for.
fn awaited_database(
    entries: &[(String, PendingTransaction)],
    gone: &str,
) -> Result<bytes::Bytes, Failure> {
    let mut entries = entries.iter();
    let database = entries.find_map(|(_, entry)| entry.awaited_database(gone));
    database.ok_or_else(|| {
        let error = format!(
            "no server is waiting for '{}' to finish that transaction",
            escape_text(gone)
        );
        Failure::new(Exit::NOT_DONE, error)
            .hint("run 'rmctl txn show' with the transaction ID to see which servers are waiting")
    })
}
