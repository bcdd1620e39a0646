//! `rmctl txn`: objects that servers keep, and transactions that change them.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::Path;
use std::sync::Arc;

use rm_txn::TransactionId;
use schemars::JsonSchema;
use serde::Serialize;

use super::args::{PutArgs, SettleArgs, TxnArgs, TxnCommand};
use super::endpoints::transport;
use super::exit::{Exit, Failure};
use super::output::{self, Output, hex, readable, span, table, tame};
use super::servers::past_agent;
use super::signals::{ENDING, Signals};
use crate::executor::{Executor, Threads};
use crate::objects::operate::{Answers, Fate};
use crate::objects::wire::pb::request::Question;
use crate::objects::wire::pb::response::Answer;
use crate::objects::wire::pb::{PendingEntry, pending_entry::Role};
use crate::objects::wire::{self, VALUE_BYTES_MAX, pb};
use crate::objects::{CommitError, Object, ObjectClient, Seen, Snapshot, Transaction};

/// A transaction that was carried out.
#[derive(JsonSchema, Serialize)]
pub(super) struct CommittedLine {
    /// Its identity.
    id: String,
    /// The version that all objects have now that it changed.
    version: u64,
}

/// An object.
#[derive(JsonSchema, Serialize)]
pub(super) struct ObjectLine {
    /// Its name, readable: bytes that are no text as `\xNN`.
    name: String,
    /// The server that keeps it.
    node: String,
    /// Its key there: the bytes in hexadecimal.
    key_hex: String,
    /// Its version; 0: there is no such object.
    version: u64,
    /// Its value, readable; null: there is none.
    value: Option<String>,
    /// Its value in hexadecimal.
    value_hex: Option<String>,
}

/// A transaction as one server knows it.
#[derive(JsonSchema, Serialize)]
pub(super) struct TransactionLine {
    /// Its identity.
    id: String,
    /// The server that tells.
    node: String,
    /// `collecting` locks, `committed` and not done everywhere, `waiting` for locks here, `prepared` and not decided as far as this
    /// server knows, or `applying` changes.
    state: &'static str,
    /// The server that decides.
    coordinator: String,
    /// Its objects at this server, readable.
    keys: Vec<String>,
    /// The servers that owe an answer.
    waits_for: Vec<String>,
    /// The transaction that was in its way last, if one was.
    behind: Option<String>,
    /// What it is for, as its client says.
    label: String,
    /// For how long it has been there, in milliseconds, by the clocks of client and server.
    age_ms: u64,
}

/// The fate of a transaction.
#[derive(JsonSchema, Serialize)]
pub(super) struct FateLine {
    /// Its identity.
    id: String,
    /// `committed`, `running`, `not done`, or `unknown`.
    fate: &'static str,
    /// The version that it gave its objects, if it is committed.
    version: Option<u64>,
    /// The servers that do not answer, or have forgotten it.
    silent: Vec<String>,
}

pub(crate) async fn run(
    endpoints: &[String],
    args: TxnArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let client = object_client(endpoints).await?;
    match args.command {
        TxnCommand::Put(args) => put(client, args, output).await,
        TxnCommand::Get { raw, objects } => get(client, objects, raw, output).await,
        TxnCommand::Ls => list(&client, None, output).await,
        TxnCommand::Show { id, at: Some(at) } => {
            let fate = client.fate(id, Some(&at)).await?;
            let (line, text) = fate_line(id, &fate);
            output.print(&line, || text)?;
            Ok(match fate {
                Fate::Unknown { .. } => Exit::UNKNOWN,
                _ => Exit::OK,
            })
        }
        TxnCommand::Show { id, at: None } => show(&client, id, output).await,
        TxnCommand::Settle(args) => settle(&client, &args, output).await,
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

async fn put(client: Arc<ObjectClient>, args: PutArgs, output: Output) -> Result<Exit, Failure> {
    let changed = args.changes.iter().map(|(object, _)| object);
    let changed = changed.chain(args.file.iter().map(|(object, _)| object));
    let mut known = BTreeSet::new();
    let from_input = args.file.iter().filter(|(_, path)| path == Path::new("-"));
    if from_input.count() > 1 {
        let error = "standard input goes into one object: it can be read once";
        return Err(Failure::new(Exit::USAGE, error).hint("put what comes in into a file first"));
    }
    if let Some(twice) = changed
        .chain(&args.delete)
        .find(|object| !known.insert(*object))
    {
        let name = tame(&twice.to_string());
        let error = format_args!("{name} is to be changed twice: say once what becomes of it");
        return Err(Failure::new(Exit::USAGE, error));
    }
    let withdrawing = Arc::clone(&client);
    let mut transaction = Transaction::new(client)
        .label(&args.label)
        .timeout(args.wait);
    for (object, value) in &args.changes {
        transaction = transaction.put(object, value);
    }
    for (object, path) in &args.file {
        transaction = transaction.put(object, content(path)?);
    }
    for object in &args.delete {
        transaction = transaction.delete(object);
    }
    for (object, version) in &args.expected {
        transaction = transaction.expect(object, *version);
    }
    if args.fenced {
        for (lock, token) in locks_of_environment()? {
            transaction = transaction.under(&lock, token);
        }
    }
    if args.nonblock {
        transaction = transaction.no_wait();
    }
    let id = transaction.id();
    let mut signals = Signals::listen(&ENDING)
        .map_err(|error| Failure::system("cannot listen for signals", &error))?;
    let committed = tokio::select! {
        committed = transaction => committed?,
        signal = signals.next() => {
            // What is not decided is not carried out later.
            let _ = withdrawing.ask_all(Question::Withdraw(wire::id_out(id))).await;
            return Ok(Exit::signalled(signal.as_raw()));
        }
    };
    let line = CommittedLine {
        id: committed.id.to_string(),
        version: committed.version,
    };
    output.print(&line, || format!("done: version {}", line.version))?;
    Ok(Exit::OK)
}

/// Returns what is in a file, or comes from standard input, if it can be a value.
fn content(path: &Path) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let limit = VALUE_BYTES_MAX as u64 + 1;
    let read = if path == Path::new("-") {
        io::stdin().lock().take(limit).read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes))
    };
    let name = tame(&path.display().to_string());
    read.map_err(|error| Failure::new(Exit::USAGE, format_args!("cannot read {name}: {error}")))?;
    if bytes.len() > VALUE_BYTES_MAX {
        let error =
            format_args!("{name} is too large: a value has {VALUE_BYTES_MAX} bytes at most");
        return Err(Failure::new(Exit::USAGE, error));
    }
    Ok(bytes)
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

async fn get(
    client: Arc<ObjectClient>,
    objects: Vec<Object>,
    raw: bool,
    output: Output,
) -> Result<Exit, Failure> {
    let seen = Snapshot::new(client, objects).await?;
    let is_whole = seen.iter().all(|seen| seen.version > 0);
    let exit = if is_whole { Exit::OK } else { Exit::NOT_DONE };
    if raw {
        let mut out = io::stdout().lock();
        let values = seen.iter().filter_map(|seen| seen.value.as_ref());
        let written = values
            .into_iter()
            .try_for_each(|value| out.write_all(value));
        let written = written.and_then(|()| out.flush());
        written.map_err(|error| Failure::system("cannot write to standard output", &error))?;
        return Ok(exit);
    }
    let lines: Vec<_> = seen.iter().map(ObjectLine::from).collect();
    if output.is_json() {
        lines
            .iter()
            .try_for_each(|line| output::line(&output::json(line)))?;
        return Ok(exit);
    }
    let mut rows = vec![["OBJECT", "VERSION", "VALUE"].map(String::from).to_vec()];
    rows.extend(lines.into_iter().map(|line| {
        let value = line.value.unwrap_or_else(|| "(there is none)".into());
        vec![line.name, line.version.to_string(), value]
    }));
    output::line(&table(&rows))?;
    Ok(exit)
}

impl From<&Seen> for ObjectLine {
    fn from(seen: &Seen) -> Self {
        Self {
            name: format!("{}:{}", seen.object.node(), readable(seen.object.key())),
            node: seen.object.node().into(),
            key_hex: hex(seen.object.key()),
            version: seen.version,
            value: seen.value.as_deref().map(readable),
            value_hex: seen.value.as_deref().map(hex),
        }
    }
}

/// Prints what each server has under way; of one transaction, or of all.
async fn list(
    client: &Arc<ObjectClient>,
    of: Option<TransactionId>,
    output: Output,
) -> Result<Exit, Failure> {
    let answers = client.ask_all(Question::Pending(pb::Pending {})).await?;
    let mut rows = vec![
        [
            "TRANSACTION",
            "SERVER",
            "STATE",
            "AGE",
            "WAITS FOR",
            "LABEL",
        ]
        .map(String::from)
        .to_vec(),
    ];
    // Of what is missing, a refusal counts most: to try again does not help there.
    let mut exit = Exit::OK;
    for (node, answer) in &answers {
        let list = match answer {
            Ok(Answer::Pending(list)) => list,
            Ok(Answer::Failure(failure)) => {
                exit = Failure::from(CommitError::of(failure.clone())).exit;
                output.notice("rmctl", &format!("{}: {}", tame(node), tame(&failure.text)));
                continue;
            }
            Ok(_) | Err(_) => {
                if exit == Exit::OK {
                    exit = Exit::UNAVAILABLE;
                }
                output.notice("rmctl", &format!("{} does not answer", tame(node)));
                continue;
            }
        };
        for entry in &list.entries {
            let line = line_of(node, entry);
            if of.is_some_and(|of| line.id != of.to_string()) {
                continue;
            }
            if output.is_json() {
                output::line(&output::json(&line))?;
                continue;
            }
            rows.push(row_of(line));
        }
        if list.omitted > 0 {
            output.notice(
                "rmctl",
                &format!("{}: and {} more", tame(node), list.omitted),
            );
        }
    }
    if !output.is_json() && rows.len() > 1 {
        output::line(&table(&rows))?;
    } else if !output.is_json() && of.is_none() && exit == Exit::OK {
        output.notice("rmctl", "no transaction is under way");
    }
    Ok(exit)
}

fn line_of(node: &str, entry: &PendingEntry) -> TransactionLine {
    let id = |id: &pb::Id| wire::id_in(id).to_string();
    TransactionLine {
        id: entry.id.as_ref().map(id).unwrap_or_default(),
        node: tame(node),
        state: match entry.role() {
            Role::Collecting => "collecting",
            Role::Committed => "committed",
            Role::Waiting => "waiting",
            Role::Prepared => "prepared",
            Role::Applying => "applying",
        },
        coordinator: tame(&entry.coordinator_node),
        keys: entry.keys.iter().map(|key| readable(key)).collect(),
        waits_for: entry.waits_for.iter().map(|home| tame(home)).collect(),
        behind: entry.behind.as_ref().map(id),
        label: tame(&entry.label),
        age_ms: entry.age_nanos / 1_000_000,
    }
}

fn fate_line(id: TransactionId, fate: &Fate) -> (FateLine, String) {
    let (word, version, text) = match fate {
        Fate::Committed(version) => (
            "committed",
            Some(*version),
            format!("committed: version {version}"),
        ),
        Fate::Running => ("running", None, "under way".into()),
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
                format!("not known: ask again when these answer: {silent}"),
            )
        }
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

async fn show(
    client: &Arc<ObjectClient>,
    id: TransactionId,
    output: Output,
) -> Result<Exit, Failure> {
    let pending = client.ask_all(Question::Pending(pb::Pending {})).await?;
    let fate = fate_of(client, id, &entries_of(&pending, id)).await?;
    let (line, text) = fate_line(id, &fate);
    output.print(&line, || text)?;
    let listed = list(client, Some(id), output).await?;
    Ok(match fate {
        Fate::Unknown { .. } => Exit::UNKNOWN,
        _ => listed,
    })
}

/// Returns what became of a transaction that is under way there. A server that has the name of its coordinator, and not its disk, does not
/// know that nothing was done.
async fn fate_of(
    client: &Arc<ObjectClient>,
    id: TransactionId,
    entries: &[(String, PendingEntry)],
) -> Result<Fate, CommitError> {
    let fate = client.fate(id, None).await?;
    let mut entries = entries.iter().map(|(_, entry)| entry);
    let prepared = entries.find(|entry| entry.role() == Role::Prepared);
    if let Some(entry) = prepared.filter(|_| fate == Fate::NotDone)
        && !client
            .is_there(&entry.coordinator_node, &entry.coordinator)
            .await
    {
        let silent = vec![entry.coordinator_node.clone()];
        return Ok(Fate::Unknown { silent });
    }
    Ok(fate)
}

async fn settle(
    client: &Arc<ObjectClient>,
    args: &SettleArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let id = Some(wire::id_out(args.id));
    let pending = client.ask_all(Question::Pending(pb::Pending {})).await?;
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
            Fate::Unknown { silent } => {
                let silent = silent
                    .iter()
                    .map(|node| tame(node))
                    .collect::<Vec<_>>()
                    .join(", ");
                let error = format_args!("nobody who answers knows how it ended; {silent} may");
                return Err(Failure::new(Exit::NOT_DONE, error).hint(
                    "start that server. If its disk is lost, look at the objects, then say --force --commit or --force --abort",
                ));
            }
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

/// No server waits to hear how a transaction ended, as far as they tell.
fn nothing_to_settle(pending: Answers, output: Output) -> Result<Exit, Failure> {
    for (node, answer) in pending {
        match answer {
            Ok(Answer::Pending(_)) => {}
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

/// Returns where that transaction is under way.
fn entries_of(answers: &Answers, id: TransactionId) -> Vec<(String, PendingEntry)> {
    let lists = answers.iter().filter_map(|(node, answer)| match answer {
        Ok(Answer::Pending(list)) => Some((node, list)),
        _ => None,
    });
    let entries =
        lists.flat_map(|(node, list)| list.entries.iter().map(move |entry| (node, entry)));
    let is_it = |entry: &PendingEntry| entry.id.as_ref().map(wire::id_in) == Some(id);
    let entries = entries.filter(|(_, entry)| is_it(entry));
    entries
        .map(|(node, entry)| (node.clone(), entry.clone()))
        .collect()
}

/// Returns the row of a transaction in the table for people.
fn row_of(line: TransactionLine) -> Vec<String> {
    let behind = line.behind.map(|behind| format!("transaction {behind}"));
    // Whoever has prepared it waits for the one who decides.
    let decides = (line.state == "prepared").then_some(line.coordinator);
    let waits_for = line
        .waits_for
        .into_iter()
        .chain(decides)
        .chain(behind)
        .collect::<Vec<_>>()
        .join(", ");
    let age = span(std::time::Duration::from_millis(line.age_ms));
    vec![
        line.id,
        line.node,
        line.state.into(),
        age,
        waits_for,
        line.label,
    ]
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
