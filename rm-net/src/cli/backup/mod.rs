//! `rmctl backup`: one file with the objects of several servers, as they were at one moment.
//!
//! The command asks all servers to pause their commits, and resumes none before all have paused.
//! Each server confirms that its pause lasted until then, so the pauses overlap, and the snapshots
//! that the servers opened meanwhile are consistent. A backup whose pauses did not overlap starts
//! again. The chunks go to a temporary file, which gets its name when it is complete and synced.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::Serialize;
use tokio::task::JoinSet;

use self::file::{BackedUpServer, BackupManifest, BackupRecord, BackupWriter};
use super::args::BackupArgs;
use super::contact::not_understood;
use super::exit::{Exit, Failure};
use super::objects::{ask, ask_each, object_servers};
use super::output::{Output, tame};
use super::signals::{ENDING, Signals};
use super::txn::object_client;
use crate::clock::stamp_now;
use crate::durable::sync_dir;
use crate::objects::ObjectClient;
use crate::objects::wire::pb;
use crate::objects::wire::pb::backup_step::Kind;
use crate::objects::wire::pb::maintenance::Request;
use crate::objects::wire::pb::maintenance_reply::Reply;

mod file;
#[cfg(feature = "objects")]
pub(super) mod restore;

/// How often the command tries to pause all servers, and to fetch one chunk.
const ATTEMPTS: usize = 3;

/// One server of a complete backup.
#[derive(JsonSchema, Serialize)]
pub(super) struct BackupLine {
    /// The name of the server.
    node: String,
    /// The number of its objects in the backup.
    objects: u64,
}

/// The backups that servers have begun, by server name.
type OpenBackups = Vec<(String, pb::BackupPaused)>;

pub(crate) async fn run(
    endpoints: &[String],
    args: &BackupArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let name = tame(&args.file.display().to_string());
    let unwritable = |error: io::Error| Failure::system(&format!("cannot write {name}"), &error);
    // Renaming the backup onto a device or a link would replace that.
    if (args.file.symlink_metadata()).is_ok_and(|file| !args.force || !file.is_file()) {
        let failure = Failure::new(Exit::USAGE, format_args!("{name} already exists"));
        return Err(failure.hint("choose another name, or add --force to replace a regular file"));
    }
    let mut signals = Signals::listen(&ENDING)
        .map_err(|error| Failure::system("cannot listen for signals", &error))?;
    let dir = args.file.parent().filter(|dir| *dir != Path::new(""));
    let dir = dir.unwrap_or(Path::new("."));
    let mut builder = tempfile::Builder::new();
    let partial = builder.prefix(".rmctl-backup-").suffix(".partial");
    let partial = partial.tempfile_in(dir).map_err(unwritable)?;
    let client = object_client(endpoints).await?;
    let mut open = OpenBackups::new();
    let copied = async {
        let servers = select_servers(&client, &args.servers, output).await?;
        snapshot(&client, &servers, &mut open).await?;
        download(&client, &open, partial.as_file(), unwritable).await
    };
    let copied = tokio::select! {
        copied = copied => copied,
        signal = signals.next() => {
            let exit = Exit::signalled(signal.as_raw());
            Err(Failure::new(exit, "interrupted: no backup was written"))
        }
    };
    if copied.is_err() {
        cancel(&client, &mut open).await;
    }
    let lines = copied?;
    partial.as_file().sync_all().map_err(unwritable)?;
    let persisted = match args.force {
        true => partial.persist(&args.file),
        false => partial.persist_noclobber(&args.file),
    };
    persisted.map_err(|error| unwritable(error.error))?;
    sync_dir(dir).map_err(unwritable)?;
    for line in lines {
        let text = || format!("{}: {} objects in {name}", tame(&line.node), line.objects);
        output.print(&line, text)?;
    }
    Ok(Exit::OK)
}

/// Returns the servers to back up, and warns if that leaves any out.
async fn select_servers(
    client: &Arc<ObjectClient>,
    chosen: &[String],
    output: Output,
) -> Result<Vec<String>, Failure> {
    let mut known = object_servers(client).await?;
    if chosen.is_empty() {
        return Ok(known);
    }
    known.retain(|node| !chosen.contains(node));
    if !known.is_empty() {
        let text = format!("the backup leaves out {}", tame(&known.join(", ")));
        output.notice("rmctl", &text);
    }
    let mut chosen = chosen.to_vec();
    chosen.sort();
    chosen.dedup();
    Ok(chosen)
}

fn step(backup: &pb::BackupPaused, kind: Kind, number: u64) -> Request {
    Request::Backup(pb::BackupStep {
        token: backup.token,
        kind: kind.into(),
        number,
    })
}

/// Sends the same step to all servers. Returns the first failure.
async fn step_all(client: &Arc<ObjectClient>, open: &OpenBackups, kind: Kind) -> Option<Failure> {
    let requests = open
        .iter()
        .map(|(node, it)| (node.clone(), step(it, kind, 0)));
    let replies = ask_each(client, requests).await;
    replies.into_values().find_map(Result::err)
}

/// Frees the servers' snapshots. A server that misses this frees its snapshot after a timeout.
async fn cancel(client: &Arc<ObjectClient>, open: &mut OpenBackups) {
    step_all(client, open, Kind::Cancel).await;
    open.clear();
}

/// Makes all servers open a snapshot at the same moment.
async fn snapshot(
    client: &Arc<ObjectClient>,
    servers: &[String],
    open: &mut OpenBackups,
) -> Result<(), Failure> {
    let hint = "start or repair that server, or leave it out with --servers";
    // No server is paused in vain for one that is known not to answer.
    for node in servers {
        let reached = client.ask_one(node, pb::request::Question::Pending(pb::Pending {}));
        reached.await.map_err(|it| Failure::from(it).hint(hint))?;
    }
    let mut attempt = 1;
    loop {
        let requests = servers
            .iter()
            .map(|node| (node.clone(), Request::BeginBackup(true)));
        let mut failed = None;
        for (node, reply) in ask_each(client, requests).await {
            match reply {
                Ok(Reply::Paused(paused)) => open.push((node, paused)),
                other => failed = Some(other.err().unwrap_or_else(not_understood)),
            }
        }
        if failed.is_none() {
            failed = step_all(client, open, Kind::Resume).await;
        }
        match failed {
            None => return Ok(()),
            Some(failure) if failure.exit != Exit::UNAVAILABLE => return Err(failure),
            Some(failure) if attempt == ATTEMPTS => return Err(failure.hint(hint)),
            Some(_) => cancel(client, open).await,
        }
        attempt += 1;
    }
}

/// Copies all snapshots to `file`, with one request in flight for each server.
async fn download(
    client: &Arc<ObjectClient>,
    open: &OpenBackups,
    file: &File,
    unwritable: impl Fn(io::Error) -> Failure,
) -> Result<Vec<BackupLine>, Failure> {
    let servers = open.iter().map(|(name, backup)| BackedUpServer {
        name: name.clone(),
        home: backup.home.clone(),
    });
    let manifest = BackupManifest {
        taken_ms: stamp_now().as_nanos() / 1_000_000,
        servers: servers.collect(),
    };
    let mut writer = BackupWriter::new(file, &manifest).map_err(&unwritable)?;
    let request = |server: u32, number| {
        let (node, backup) = &open[server as usize];
        let request = step(backup, Kind::Read, number);
        let fetched = fetch(Arc::clone(client), node.clone(), request);
        async move { (server, fetched.await) }
    };
    let first = (0..).zip(open).map(|(server, _)| request(server, 1));
    let (mut fetching, mut lines) = (first.collect::<JoinSet<_>>(), Vec::new());
    while let Some(fetched) = fetching.join_next().await {
        let (server, chunk) = fetched.map_err(|error| Failure::new(Exit::SYSTEM, error))?;
        let chunk = chunk?;
        if let Some(objects) = chunk.objects {
            let node = open[server as usize].0.clone();
            lines.push(BackupLine { node, objects });
        } else if chunk.rows.is_empty() {
            return Err(not_understood());
        } else {
            fetching.spawn(request(server, chunk.number.saturating_add(1)));
            let rows = chunk.rows;
            let record = BackupRecord { server, rows };
            writer.append(&record).map_err(&unwritable)?;
        }
    }
    writer.finish().map_err(&unwritable)?;
    lines.sort_by(|a, b| a.node.cmp(&b.node));
    Ok(lines)
}

/// Fetches one chunk, and asks again if the answer is lost or late.
async fn fetch(
    client: Arc<ObjectClient>,
    node: String,
    request: Request,
) -> Result<pb::BackupChunk, Failure> {
    let mut first_failure = None;
    for _ in 0..ATTEMPTS {
        match ask(&client, &node, request.clone()).await {
            Ok(Reply::Chunk(chunk)) => return Ok(chunk),
            Ok(_) => return Err(not_understood()),
            Err(failure) if failure.exit != Exit::UNAVAILABLE => return Err(failure),
            Err(failure) => drop(first_failure.get_or_insert(failure)),
        }
    }
    Err(first_failure.unwrap_or_else(not_understood))
}
