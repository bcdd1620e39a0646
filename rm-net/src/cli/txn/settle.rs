//! `rmctl txn settle`: ends a transaction whose coordinator or participant is lost permanently.

use std::sync::Arc;

use super::list::{self, entries_of};
use super::show::fate_of;
use crate::cli::args::SettleArgs;
use crate::cli::exit::{Exit, Failure};
use crate::cli::output::{Output, readable, tame};
use crate::objects::admin::{Answers, Fate};
use crate::objects::wire::pb::request::Question;
use crate::objects::wire::pb::response::Answer;
use crate::objects::wire::pb::{PendingEntry, pending_entry::Role};
use crate::objects::wire::{self, pb};
use crate::objects::{CommitError, ObjectClient};

/// Maximum number of blocked objects that an error message names.
const NAMES_MAX: usize = 8;

pub(super) async fn run(
    client: &Arc<ObjectClient>,
    args: &SettleArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let id = Some(wire::id_out(args.id));
    let pending = list::pending(client).await?;
    let entries = entries_of(&pending, args.id);
    if entries.is_empty() {
        return nothing_to_settle(pending, output);
    }
    let mut settlement = pb::Settlement {
        id,
        reason: args.reason.clone(),
        ..pb::Settlement::default()
    };
    let state = if let Some(gone) = &args.gone {
        if !args.force {
            return Err(Failure::new(
                Exit::USAGE,
                "--gone needs --force: what that server has not done is never done there",
            ));
        }
        settlement.gone = awaited_home(entries.iter().map(|(_, entry)| entry), gone)?;
        Role::Committed
    } else {
        match fate_of(client, args.id, &entries).await? {
            Fate::Committed(version) => {
                settlement.version = version;
                settlement.is_committed = true;
            }
            Fate::Running => {
                let error = "its coordinator answers, and is at work on it";
                return Err(Failure::new(Exit::NOT_DONE, error).hint("wait for its end"));
            }
            Fate::NotDone => {}
            Fate::Unknown { .. } if args.commit => settlement.is_committed = true,
            Fate::Unknown { .. } if args.abort => {}
            Fate::Unknown { silent } => return Err(undecided(&silent, &entries)),
        }
        Role::Prepared
    };
    let mut settled = Vec::new();
    for (node, _) in entries.iter().filter(|(_, entry)| entry.role() == state) {
        let question = Question::Settle(settlement.clone());
        match client.ask_one(node, question).await? {
            Answer::Settled(_) => settled.push(tame(node)),
            Answer::Failure(failure) => return Err(CommitError::of(failure).into()),
            _ => {}
        }
    }
    let what = if state == Role::Committed {
        "waited for it no longer"
    } else if settlement.is_committed {
        "carried it out"
    } else {
        "let its objects go"
    };
    if settled.is_empty() {
        return nothing_to_settle(pending, output);
    }
    output.notice("rmctl", &format!("{} {what}", settled.join(", ")));
    Ok(Exit::OK)
}

/// Explains how to decide a transaction whose outcome only the servers in `silent` may know.
fn undecided(silent: &[String], entries: &[(String, PendingEntry)]) -> Failure {
    let names = entries.iter().flat_map(|(node, entry)| {
        let keys = entry.keys.iter();
        keys.map(move |key| format!("{node}:{}", readable(key)))
    });
    let names = names.take(NAMES_MAX).collect::<Vec<_>>().join(", ");
    let mut labels = entries.iter().map(|(_, entry)| &entry.label);
    let label = labels.find(|label| !label.is_empty());
    let label = label.map_or_else(String::new, |label| format!(" (label '{label}')"));
    let error = format!(
        "no server that answers knows the outcome; {} may. The transaction{label} blocks {names}",
        silent.join(", ")
    );
    Failure::new(Exit::NOT_DONE, tame(&error)).hint(
        "start that server. If its disk is lost, find out what the transaction's client was told: \
         use --force --commit if it saw a commit, and otherwise --force --abort",
    )
}

/// Succeeds only if every server has answered with a complete list.
fn nothing_to_settle(pending: Answers, output: Output) -> Result<Exit, Failure> {
    for (node, answer) in pending {
        match answer {
            Ok(Answer::Pending(list)) if list.omitted == 0 => {}
            Ok(Answer::Pending(list)) => {
                let (node, count) = (tame(&node), list.omitted);
                let error = format_args!("'{node}' has {count} more transactions than it can list");
                return Err(Failure::new(Exit::UNAVAILABLE, error)
                    .hint("settle those that 'rmctl txn ls' shows, then try again"));
            }
            Ok(Answer::Failure(failure)) => return Err(CommitError::of(failure).into()),
            Ok(_) | Err(_) => {
                let error = "no server that answers waits to hear how it ended";
                let hint = format!("try again when '{}' answers", tame(&node));
                return Err(Failure::new(Exit::UNAVAILABLE, error).hint(hint));
            }
        }
    }
    let text = "no server waits to hear how it ended: there is nothing to settle";
    output.notice("rmctl", text);
    Ok(Exit::OK)
}

/// Returns the identity of the home of that name, for which one of these entries waits.
fn awaited_home<'a>(
    mut entries: impl Iterator<Item = &'a PendingEntry>,
    gone: &str,
) -> Result<bytes::Bytes, Failure> {
    let place = |entry: &PendingEntry| {
        let place = entry.waits_for.iter().position(|home| home == gone);
        place.and_then(|place| entry.waits_for_ids.get(place).cloned())
    };
    let home = entries.find_map(place);
    home.ok_or_else(|| {
        let error = format_args!(
            "no server waits for '{}' to end that transaction",
            tame(gone)
        );
        Failure::new(Exit::NOT_DONE, error)
            .hint("'rmctl txn show' with its identity tells who waits for whom")
    })
}
