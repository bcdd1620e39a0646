//! `rmctl op`: commands that run as operations, and the inspection of their journals.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rm_txn::TransactionId;
use schemars::JsonSchema;
use serde::Serialize;

use super::args::{OpArgs, OpCommand};
use super::exit::{Exit, Failure};
use super::output::{self, Output, span, table, tame};
use super::txn::{InheritedFences, locks_of_environment, object_client};
use crate::objects::operation::journal::{EntityTokens, OperationJournal};
use crate::objects::operation::slot::{JOURNAL_PREFIX, JournalSlot};
use crate::objects::wire::pb;
use crate::objects::wire::pb::request::Question;
use crate::objects::wire::pb::response::Answer;
use crate::objects::{CommitError, ObjectClient};

mod run;

/// An entity that an operation works on, or left behind.
#[derive(JsonSchema, Serialize)]
pub(super) struct OperationLine {
    /// The entity, readable.
    entity: String,
    /// The identity of the operation.
    id: String,
    /// Its name.
    name: String,
    /// How far it is.
    phase: String,
    /// The client that began it.
    node: String,
    /// The server that keeps its journal.
    journal: String,
    /// For how long it has been at work, in milliseconds.
    age_ms: u64,
}

pub(crate) async fn run(
    endpoints: &[String],
    args: OpArgs,
    output: Output,
) -> Result<Exit, Failure> {
    match args.command {
        OpCommand::Run(args) => run::run(endpoints, &args, output).await,
        OpCommand::Ls => list(endpoints, None, output).await,
        OpCommand::Show { id } => list(endpoints, Some(id), output).await,
        OpCommand::Phase { name } => phase(endpoints, &name).await,
        OpCommand::End { id, reason, .. } => end(endpoints, id, &reason, output).await,
    }
}

/// The contents of all journals.
#[derive(Default)]
struct JournalListing {
    /// The slots by server and entity.
    slots: BTreeMap<String, BTreeMap<Vec<u8>, JournalSlot>>,
    /// An error message for each server whose journal could not be read.
    errors: Vec<String>,
}

impl JournalListing {
    async fn read(client: &Arc<ObjectClient>) -> Result<Self, Failure> {
        let page_after = |after| {
            let prefix = JOURNAL_PREFIX.into();
            Question::Find(pb::Find { prefix, after })
        };
        let mut listing = Self::default();
        for (node, mut answer) in client.ask_all(page_after(bytes::Bytes::new())).await? {
            while let Ok(Answer::Values(page)) = &answer
                && let Some(last) = page.values.last()
            {
                for seen in &page.values {
                    listing.add(&node, seen);
                }
                answer = client.ask_one(&node, page_after(last.key.clone())).await;
            }
            match answer {
                Ok(Answer::Values(_)) => {}
                Ok(Answer::Failure(failure)) => {
                    listing.errors.push(format!("{node}: {}", failure.text));
                }
                _ => listing.errors.push(format!("{node} does not answer")),
            }
        }
        Ok(listing)
    }

    fn add(&mut self, node: &str, seen: &pb::Seen) {
        let entity = JournalSlot::entity_of(&seen.key);
        if let Some(empty) = entity.and_then(|entity| JournalSlot::empty(node, entity).ok()) {
            let slots = self.slots.entry(node.into()).or_default();
            let slot = slots.entry(empty.entity.clone()).or_insert(empty);
            slot.observe(&seen.key, seen.version, seen.value.as_deref());
        }
    }

    /// Returns a line for each entry, or for each entry of the operation `of`.
    fn lines(&self, of: Option<TransactionId>) -> Vec<OperationLine> {
        let mut lines = Vec::new();
        for (node, slots) in &self.slots {
            for slot in slots.values() {
                let entries = slot.entries();
                let entries = entries.filter(|(id, _)| of.is_none_or(|of| of == *id));
                lines.extend(entries.map(|(_, entry)| OperationLine {
                    entity: output::readable(&slot.entity),
                    age_ms: entry.age_ms(),
                    id: entry.id.clone(),
                    name: tame(&entry.name),
                    phase: tame(&entry.phase),
                    node: tame(&entry.node),
                    journal: node.clone(),
                }));
            }
        }
        lines
    }
}

/// Prints the entries of all journals, or those of one operation.
async fn list(
    endpoints: &[String],
    of: Option<TransactionId>,
    output: Output,
) -> Result<Exit, Failure> {
    let listing = JournalListing::read(&object_client(endpoints).await?).await?;
    let (lines, errors) = (listing.lines(of), listing.errors);
    if let Some(id) = of.filter(|_| lines.is_empty() && errors.is_empty()) {
        let error = format_args!("no journal names operation {id}: it has finished, or keeps none");
        return Err(Failure::new(Exit::NOT_DONE, error));
    }
    let mut rows = vec![
        ["ENTITY", "OPERATION", "PHASE", "OF", "SINCE", "IDENTITY"]
            .map(String::from)
            .to_vec(),
    ];
    for line in lines {
        if output.is_json() {
            output::line(&output::json(&line))?;
            continue;
        }
        let age = span(Duration::from_millis(line.age_ms));
        rows.push(vec![
            line.entity,
            line.name,
            line.phase,
            line.node,
            age,
            line.id,
        ]);
    }
    for text in &errors {
        output.notice("rmctl", &tame(text));
    }
    if !output.is_json() && rows.len() > 1 {
        output::line(&table(&rows))?;
    } else if !output.is_json() && errors.is_empty() {
        output.notice("rmctl", "no operation keeps a journal");
    }
    Ok(if errors.is_empty() {
        Exit::OK
    } else {
        Exit::UNAVAILABLE
    })
}

/// Records the phase of the operation that this process runs under.
async fn phase(endpoints: &[String], name: &str) -> Result<Exit, Failure> {
    let missing = || {
        Failure::new(
            Exit::USAGE,
            "there is no operation with a journal: RM_OP and RM_JOURNAL are not set",
        )
        .hint("run it from the command of 'rmctl op run --journal NODE'")
    };
    let variable = |name| std::env::var(name).map_err(|_| missing());
    let id = variable("RM_OP")?.parse().map_err(|_| missing())?;
    let node = variable("RM_JOURNAL")?;
    let locks = locks_of_environment()?.into_iter();
    let exclusive = locks.filter(|(_, token)| rm_txn::is_writer(*token));
    let tokens: EntityTokens = exclusive.collect();
    let slots = tokens
        .keys()
        .map(|entity| JournalSlot::empty(&node, entity));
    let slots: Result<Vec<_>, _> = slots.collect();
    let slots = slots.map_err(|error| Failure::new(Exit::USAGE, error))?;
    let set_phase = |slot: &JournalSlot| {
        let entry = slot.entry_of(id).ok_or_else(|| {
            let text = format!("the journal no longer has an entry for operation {id}");
            CommitError::Fenced { mark: 0, text }
        })?;
        slot.store(&entry.in_phase(name))
    };
    InheritedFences::refuse_if_lost(endpoints).await?;
    let journal = OperationJournal::new(object_client(endpoints).await?, &node, "phase");
    journal.update(&slots, &tokens, set_phase).await?;
    Ok(Exit::OK)
}

/// Removes the entries of an operation from all journals.
async fn end(
    endpoints: &[String],
    id: TransactionId,
    reason: &str,
    output: Output,
) -> Result<Exit, Failure> {
    let client = object_client(endpoints).await?;
    let listing = JournalListing::read(&client).await?;
    let mut removed = 0;
    for (node, slots) in listing.slots {
        let slots = slots.into_values();
        let slots: Vec<_> = slots.filter(|slot| slot.entry_of(id).is_some()).collect();
        let journal =
            OperationJournal::new(Arc::clone(&client), &node, &format!("op end: {reason}"));
        journal.remove(&slots, &EntityTokens::new(), id).await?;
        removed += slots.len();
    }
    if removed == 0 {
        let error = format_args!("no journal names operation {id}");
        let failure = Failure::new(Exit::NOT_DONE, error);
        return Err(match listing.errors.is_empty() {
            true => failure.hint("'rmctl op ls' lists all entries"),
            false => failure.hint(format!("but {}", tame(&listing.errors.join(", ")))),
        });
    }
    output.notice(
        "rmctl",
        &format!("removed: {removed} entities are free of it"),
    );
    Ok(Exit::OK)
}
