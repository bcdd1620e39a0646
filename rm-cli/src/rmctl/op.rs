//! `rmctl op`: runs commands as operations (named jobs that lock what they work on), and inspects
//! the journals that record unfinished operations.

use std::time::Duration;

use rm_node::internal::objects::{JournalItem, JournalListing, ListingError, OperationEntries};
use rm_txn::TransactionId;
use schemars::JsonSchema;
use serde::Serialize;

use super::lock::supervision;
use super::txn::{InheritedFences, locks_of_environment, object_admin};
use crate::args::OpCommand;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{self, Listing, Output, duration, escape_text, plural};
use crate::io::runtime::block_on;

mod run;

/// A journal entry, which records that a running or abandoned operation works on an entity (a named
/// thing such as a volume).
#[derive(JsonSchema, Serialize)]
pub(crate) struct OperationLine {
    /// The entity name in human-readable form.
    entity: String,
    /// The operation ID.
    id: String,
    /// The operation name.
    name: String,
    /// The operation's current phase.
    phase: String,
    /// The client that started the operation.
    node: String,
    /// The server that stores the operation's journal.
    journal: String,
    /// The time since the operation started, in milliseconds.
    age_ms: u64,
}

pub(crate) fn run(
    endpoints: &[String],
    command: OpCommand,
    output: Output,
) -> Result<Exit, Failure> {
    match command {
        OpCommand::Run(args) => supervision::run(output, async |keeper| {
            run::run(endpoints, &args, keeper, output).await
        }),
        OpCommand::Ls => block_on(list(endpoints, None, output)),
        OpCommand::Show { id } => block_on(list(endpoints, Some(id), output)),
        OpCommand::Phase { name } => block_on(phase(endpoints, &name)),
        OpCommand::End { id, reason, .. } => block_on(end(endpoints, id, &reason, output)),
    }
}

impl From<JournalItem<'_>> for OperationLine {
    fn from(item: JournalItem<'_>) -> Self {
        Self {
            entity: output::readable(item.entity),
            age_ms: item.age_ms,
            id: item.entry.id.clone(),
            name: item.entry.name.clone(),
            phase: item.entry.phase.clone(),
            node: item.entry.node.clone(),
            journal: item.journal.into(),
        }
    }
}

/// Returns an error message for each server whose journal could not be read.
fn error_messages(listing: &JournalListing) -> Vec<String> {
    let message = |(node, error): (&String, &ListingError)| match error {
        ListingError::Refused { text, .. } => format!("{node}: {text}"),
        ListingError::NoAnswer => format!("{node} does not answer"),
    };
    listing.errors.iter().map(message).collect()
}

/// Prints the entries of all journals, or those of one operation.
async fn list(
    endpoints: &[String],
    of: Option<TransactionId>,
    output: Output,
) -> Result<Exit, Failure> {
    let listing = object_admin(endpoints).await?.journals().await?;
    let items = listing
        .items()
        .filter(|item| of.is_none_or(|of| of == item.id));
    let lines: Vec<_> = items.map(OperationLine::from).collect();
    let errors = error_messages(&listing);
    if let Some(id) = of.filter(|_| lines.is_empty() && errors.is_empty()) {
        let error = format!("no journal lists operation {id}: it has finished or has no journal");
        return Err(Failure::new(Exit::NOT_DONE, error));
    }
    let header = &["ENTITY", "OPERATION", "PHASE", "CLIENT", "AGE", "ID"];
    let mut listing = Listing::new(output, header);
    for line in lines {
        listing.add(line, |line| {
            vec![
                line.entity,
                escape_text(&line.name),
                escape_text(&line.phase),
                escape_text(&line.node),
                duration(Duration::from_millis(line.age_ms)),
                line.id,
            ]
        })?;
    }

    for text in &errors {
        output.notice(text);
    }
    let is_complete = errors.is_empty();
    listing.finish(is_complete.then_some("no operation has a journal entry"))?;
    Ok(Exit::UNAVAILABLE.unless(is_complete))
}

/// Records the current phase of the enclosing `rmctl op run` operation.
async fn phase(endpoints: &[String], name: &str) -> Result<Exit, Failure> {
    let missing = || {
        Failure::usage("there is no operation with a journal: RM_OP and RM_JOURNAL are not set")
            .hint("run this from a command started by 'rmctl op run --journal NODE'")
    };
    let variable = |name| std::env::var(name).map_err(|_| missing());
    let id = variable("RM_OP")?.parse().map_err(|_| missing())?;
    let node = variable("RM_JOURNAL")?;
    let entries = OperationEntries::new(&node, id, locks_of_environment()?);
    let entries = entries.map_err(Failure::usage)?;
    InheritedFences::refuse_if_lost(endpoints).await?;
    let admin = object_admin(endpoints).await?;
    admin.set_phase(&entries, name).await?;
    Ok(Exit::OK)
}

/// Removes the entries of an operation from all journals.
async fn end(
    endpoints: &[String],
    id: TransactionId,
    reason: &str,
    output: Output,
) -> Result<Exit, Failure> {
    let admin = object_admin(endpoints).await?;
    let listing = admin.journals().await?;
    let removed = admin.remove_operation(&listing, id, reason).await?;

    // An operation has one journal, so errors at other servers do not matter once it is found.
    let journal = listing.items().find(|item| item.id == id);
    let is_complete = match journal {
        Some(item) => !listing.errors.contains_key(item.journal),
        None => listing.errors.is_empty(),
    };
    if !is_complete {
        let causes = error_messages(&listing).join(", ");
        let error = format!("a journal may still list operation {id}: {causes}");
        return Err(Failure::unavailable(error).hint("try again when all servers answer"));
    }
    if removed == 0 {
        let error = format!("no journal lists operation {id}");
        return Err(Failure::new(Exit::NOT_DONE, error).hint("'rmctl op ls' lists all entries"));
    }

    let entities = plural(removed, "entity", "entities");
    output.notice(&format!("removed the operation from {entities}"));
    Ok(Exit::OK)
}
