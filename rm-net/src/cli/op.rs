//! `rmctl op`: named work on entities that nobody else may work on meanwhile.

use std::time::Duration;

use rm_txn::TransactionId;
use rustix::process::Signal;
use schemars::JsonSchema;
use serde::Serialize;

use super::args::{OpArgs, OpCommand, RunArgs};
use super::connect::connect_as;
use super::exit::{Exit, Failure};
use super::lock::take::{Taken, Working};
use super::lock::watch::LeaseWatch;
use super::lock::{PASSED_ON, child, until_ending};
use super::output::{self, Output, span, table, tame};
use super::servers::past_agent;
use super::signals::{ENDING, Signals};
use super::txn::{locks_of_environment, object_client};
use crate::objects::operation::{BeginError, JOURNAL, JournalEntry, NAME_BYTES_MAX, object_of};
use crate::objects::wire::pb::request::Question;
use crate::objects::wire::pb::response::Answer;
use crate::objects::wire::{STEPS_MAX, cut, pb};
use crate::objects::{Object, Snapshot, Transaction};
use crate::process_identity::host_name;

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
        OpCommand::Run(args) => work(endpoints, &args, output).await,
        OpCommand::Ls => list(endpoints, None, output).await,
        OpCommand::Show { id } => list(endpoints, Some(id), output).await,
        OpCommand::Phase { name } => phase(endpoints, &name).await,
        OpCommand::End { id, reason, .. } => end(endpoints, id, &reason, output).await,
    }
}

impl From<BeginError> for Failure {
    fn from(error: BeginError) -> Self {
        let text = tame(&error.to_string());
        match error {
            BeginError::Busy { .. } => {
                Self::new(Exit::NOT_DONE, text).hint("try again later, or wait for it with --wait")
            }
            BeginError::LeftBehind { id, .. } => Self::new(Exit::NOT_DONE, text).hint(format!(
                "then say --after {id}, or remove its journal with 'rmctl op end {id} --force --reason TEXT'"
            )),
            BeginError::Lock { entity, why } => Self::acquire(&tame(&entity), &why, Exit::NOT_DONE),
            BeginError::Journal(error) => error.into(),
            BeginError::Invalid { .. } => Self::new(Exit::USAGE, text),
        }
    }
}

async fn work(endpoints: &[String], args: &RunArgs, output: Output) -> Result<Exit, Failure> {
    let wanted = [&ENDING[..], &PASSED_ON, &[Signal::CONT]].concat();
    let mut signals = Signals::listen(&wanted)
        .map_err(|error| Failure::system("cannot listen for signals", &error))?;
    let name = format!("rmctl@{}/{}", host_name(), std::process::id());
    // A journal is kept by a server, and no agent knows those.
    let beyond = match &args.journal {
        Some(_) => Some(past_agent(endpoints).await?),
        None => None,
    };
    let endpoints = beyond.as_deref().unwrap_or(endpoints);
    let client = tokio::select! {
        client = connect_as(endpoints, name) => client?,
        signal = until_ending(&mut signals) => return Ok(Exit::signalled(signal.as_raw())),
    };
    let mut request = client.operation(&args.name);
    for entity in &args.alone {
        request = request.alone(entity.as_bytes());
    }
    for entity in &args.beside {
        request = request.beside(entity.as_bytes());
    }
    if let Some(wait) = args.wait {
        request = request.wait(wait);
    }
    if let Some(journal) = &args.journal {
        request = request.journal(journal);
    }
    for after in &args.after {
        request = request.after(*after);
    }
    let operation = tokio::select! {
        operation = request.begin() => operation?,
        signal = until_ending(&mut signals) => return Ok(Exit::signalled(signal.as_raw())),
    };
    let taken = Taken::from(Working {
        tokens: operation.tokens(),
        operation,
        journal: args.journal.clone(),
    });
    let lease = client.lease().unwrap_or_default();
    let watch = LeaseWatch::for_operation(lease, args.limit);
    let done = child::supervise(
        &taken,
        watch,
        &args.command,
        &mut signals,
        output,
        &mut false,
    )
    .await;
    if done == Ok(Exit::OK)
        && let Some(operation) = taken.into_operation()
        && let Err(error) = operation.finish().await
    {
        client.close().await;
        return Err(Failure::new(Exit::LOST, tame(&error.to_string())));
    }
    client.close().await;
    done
}

/// An entry of a journal: the object, its version, and what it says.
type Found = (Object, u64, JournalEntry);

/// The journals of all homes.
async fn journals(endpoints: &[String]) -> Result<(Vec<Found>, Vec<String>), Failure> {
    let client = object_client(endpoints).await?;
    let find = pb::Find {
        prefix: JOURNAL.into(),
        after: bytes::Bytes::new(),
    };
    let answers = client.ask_all(Question::Find(find.clone())).await?;
    let (mut all, mut silent) = (Vec::new(), Vec::new());
    for (node, mut answer) in answers {
        // A home that has many tells of some at a time.
        while let Ok(Answer::Values(values)) = &answer
            && let Some(last) = values.values.last()
        {
            let after = last.key.clone();
            all.extend(values.values.iter().filter_map(|seen| {
                let object = Object::new(&node, &seen.key).ok()?;
                let entry = JournalEntry::read(seen.value.as_deref()?)?;
                Some((object, seen.version, entry))
            }));
            let find = pb::Find {
                after,
                ..find.clone()
            };
            answer = client.ask_one(&node, Question::Find(find)).await;
        }
        match answer {
            Ok(Answer::Values(_)) => {}
            Ok(Answer::Failure(failure)) => silent.push(format!("{node}: {}", failure.text)),
            _ => silent.push(format!("{node} does not answer")),
        }
    }
    Ok((all, silent))
}

/// Prints the entries of all journals, or those of one operation.
async fn list(
    endpoints: &[String],
    of: Option<TransactionId>,
    output: Output,
) -> Result<Exit, Failure> {
    let (mut all, silent) = journals(endpoints).await?;
    if let Some(id) = of.map(|id| id.to_string()) {
        all.retain(|(_, _, entry)| entry.id == id);
        if all.is_empty() && silent.is_empty() {
            let error =
                format_args!("no journal names operation {id}: it has finished, or keeps none");
            return Err(Failure::new(Exit::NOT_DONE, error));
        }
    }
    let mut rows = vec![
        ["ENTITY", "OPERATION", "PHASE", "OF", "SINCE", "IDENTITY"]
            .map(String::from)
            .to_vec(),
    ];
    for (object, _, entry) in all {
        let key = object.key();
        let line = OperationLine {
            entity: output::readable(key.strip_prefix(JOURNAL).unwrap_or(key)),
            age_ms: entry.age_ms(),
            id: tame(&entry.id),
            name: tame(&entry.name),
            phase: tame(&entry.phase),
            node: tame(&entry.node),
            journal: object.node().into(),
        };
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
    for text in &silent {
        output.notice("rmctl", &tame(text));
    }
    if !output.is_json() && rows.len() > 1 {
        output::line(&table(&rows))?;
    } else if !output.is_json() && silent.is_empty() {
        output.notice("rmctl", "no operation keeps a journal");
    }
    Ok(if silent.is_empty() {
        Exit::OK
    } else {
        Exit::UNAVAILABLE
    })
}

/// Says how far the operation is that this process works for.
async fn phase(endpoints: &[String], name: &str) -> Result<Exit, Failure> {
    let missing = || {
        Failure::new(
            Exit::USAGE,
            "there is no operation with a journal: RM_OP and RM_JOURNAL are not set",
        )
        .hint("run it by the command of 'rmctl op run --journal NODE'")
    };
    let variable = |name| std::env::var(name).map_err(|_| missing());
    let (id, node) = (variable("RM_OP")?, variable("RM_JOURNAL")?);
    let locks = locks_of_environment()?;
    let client = object_client(endpoints).await?;
    let journal = locks.iter().filter(|(_, token)| rm_txn::is_writer(*token));
    let journal: Result<Vec<_>, _> = journal
        .map(|(lock, _)| object_of(&node, lock.as_bytes()))
        .collect();
    let journal = journal.map_err(|error| Failure::new(Exit::USAGE, error))?;
    let seen = Snapshot::new(client.clone(), journal).await?;
    let mut write = Transaction::new(client).label("phase");
    for seen in seen {
        let entry = seen.value.as_deref().and_then(JournalEntry::read);
        let Some(mut entry) = entry.filter(|entry| entry.id == id) else {
            return Err(Failure::new(
                Exit::LOST,
                "the journal is that of another operation",
            ));
        };
        entry.phase = cut(name, NAME_BYTES_MAX).into();
        let value = serde_json::to_vec(&entry).expect("it has names for keys");
        write = write
            .expect(&seen.object, seen.version)
            .put(&seen.object, value);
    }
    for (lock, token) in &locks {
        write = write.under(lock, *token);
    }
    write.await?;
    Ok(Exit::OK)
}

/// Removes what an operation left behind.
async fn end(
    endpoints: &[String],
    id: TransactionId,
    reason: &str,
    output: Output,
) -> Result<Exit, Failure> {
    let (all, silent) = journals(endpoints).await?;
    let of_it: Vec<_> = all
        .into_iter()
        .filter(|(_, _, entry)| entry.id == id.to_string())
        .collect();
    if of_it.is_empty() {
        let error = format_args!("no journal names operation {id}");
        let failure = Failure::new(Exit::NOT_DONE, error);
        return Err(match silent.is_empty() {
            true => failure.hint("'rmctl op ls' lists those that there are"),
            false => failure.hint(format!("but {}", tame(&silent.join(", ")))),
        });
    }
    let label = format!("op end: {reason}");
    let client = object_client(endpoints).await?;
    for some in of_it.chunks(STEPS_MAX / 2) {
        let new = Transaction::new(client.clone()).label(&label);
        // Another operation may have begun meanwhile.
        let delete = some.iter().fold(new, |delete, (object, version, _)| {
            delete.expect(object, *version).delete(object)
        });
        delete.await?;
    }
    output.notice(
        "rmctl",
        &format!("removed: {} entities are free of it", of_it.len()),
    );
    Ok(Exit::OK)
}
