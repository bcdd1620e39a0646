//! `rmctl backup`: writes a consistent snapshot of the objects on several servers to one file.
//!
//! The command asks all servers to pause their commits, and resumes them only after all have
//! paused. Each server confirms that it was still paused when it was resumed. This proves that the
//! pauses overlapped, so the snapshots opened during the pauses are consistent. If the pauses did
//! not overlap, the backup starts over. The data is written to a temporary file, which is renamed
//! once it is complete and synced.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::Path;

use rm_node::clock::stamp_now;
use rm_node::internal::objects::{ObjectAdmin, OpenBackup, SnapshotChunk};
use rm_node::internal::sync_dir;
use rm_node::internal::task::TaskSet;
use schemars::JsonSchema;
use serde::Serialize;

use self::file::{BackedUpServer, BackupManifest, BackupRecord, BackupWriter};
use super::objects::{ask_each, maintenance_failure};
use super::txn::object_admin;
use crate::args::BackupArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Output, escape_text, plural};
use crate::io::signals::{ENDING, Signals};
use crate::remote::contact::not_understood;

mod file;
#[cfg(feature = "objects")]
pub(crate) mod restore;

/// Maximum number of attempts to pause all servers, or to fetch one chunk.
const ATTEMPTS: usize = 3;

/// The result of a completed backup for one server.
#[derive(JsonSchema, Serialize)]
pub(crate) struct BackupLine {
    /// The name of the server.
    node: String,
    /// The number of this server's objects in the backup.
    objects: u64,
}

pub(crate) async fn run(
    endpoints: &[String],
    args: &BackupArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let name = escape_text(&args.file.display().to_string());
    let unwritable = |error: io::Error| Failure::system(&format!("cannot write {name}"), &error);
    // Even with `--force`, do not replace a device or a symbolic link.
    if (args.file.symlink_metadata()).is_ok_and(|file| !args.force || !file.is_file()) {
        let failure = Failure::usage(format_args!("{name} already exists"));
        return Err(failure.hint("choose another name, or add --force to replace a regular file"));
    }
    let mut signals = Signals::listen(&ENDING)?;
    let dir = args.file.parent().filter(|dir| *dir != Path::new(""));
    let dir = dir.unwrap_or(Path::new("."));
    let mut builder = tempfile::Builder::new();
    let partial = builder.prefix(".rmctl-backup-").suffix(".partial");
    let partial = partial.tempfile_in(dir).map_err(unwritable)?;
    let admin = object_admin(endpoints).await?;
    let mut open = Vec::new();
    let copied = async {
        let servers = select_servers(&admin, &args.servers, output).await?;
        snapshot(&admin, &servers, &mut open).await?;
        download(&open, partial.as_file(), unwritable).await
    };
    let copied = tokio::select! {
        copied = copied => copied,
        signal = signals.next() => {
            let exit = Exit::signaled(signal.as_raw());
            Err(Failure::new(exit, "interrupted: no backup was written"))
        }
    };
    if copied.is_err() {
        cancel(&mut open).await;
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
        let node = escape_text(&line.node);
        let objects = plural(line.objects, "object", "objects");
        output.print(&line, || format!("{node}: {objects} in {name}"))?;
    }
    Ok(Exit::OK)
}

/// Returns the servers to back up, and warns if any known server is excluded.
async fn select_servers(
    admin: &ObjectAdmin,
    chosen: &[String],
    output: Output,
) -> Result<Vec<String>, Failure> {
    let mut known = admin.discover_servers().await?;
    if chosen.is_empty() {
        return Ok(known);
    }
    known.retain(|node| !chosen.contains(node));
    if !known.is_empty() {
        let text = format!("the backup leaves out {}", escape_text(&known.join(", ")));
        output.notice(&text);
    }
    Ok(BTreeSet::from_iter(chosen).into_iter().cloned().collect())
}

/// Resumes commits on all servers. Returns the first failure, if any.
async fn resume(open: &[OpenBackup]) -> Option<Failure> {
    let backups = open.iter().cloned();
    let requests = backups.map(|it| (it.node.clone(), async move { it.resume().await }));
    ask_each(requests).await.into_values().find_map(Result::err)
}

/// Tells the servers to free their snapshots. A server that misses the request frees its snapshot
/// after a timeout.
async fn cancel(open: &mut Vec<OpenBackup>) {
    // The list is cleared only afterward, so that an interrupted call can be repeated.
    let backups = open.iter().cloned();
    ask_each(backups.map(|it| (it.node.clone(), async move { it.cancel().await }))).await;
    open.clear();
}

/// Opens mutually consistent snapshots on all servers.
async fn snapshot(
    admin: &ObjectAdmin,
    servers: &[String],
    open: &mut Vec<OpenBackup>,
) -> Result<(), Failure> {
    let hint = "start or repair that server, or leave it out with --servers";
    // Check reachability first, to avoid pausing servers for a backup that cannot succeed.
    for node in servers {
        let reached = admin.ping(node);
        reached.await.map_err(|it| Failure::from(it).hint(hint))?;
    }
    let mut attempt = 1;
    loop {
        let requests = servers.iter().cloned().map(|node| {
            let admin = admin.clone();
            (node.clone(), async move { admin.begin_backup(&node).await })
        });
        let mut failed = None;
        for reply in ask_each(requests).await.into_values() {
            match reply {
                Ok(backup) => open.push(backup),
                Err(failure) => failed = Some(failure),
            }
        }
        if failed.is_none() {
            failed = resume(open).await;
        }
        match failed {
            None => return Ok(()),
            Some(failure) if failure.exit != Exit::UNAVAILABLE => return Err(failure),
            Some(failure) if attempt == ATTEMPTS => return Err(failure.hint(hint)),
            Some(_) => cancel(open).await,
        }
        attempt += 1;
    }
}

/// Copies all snapshots to `file`, with one request in flight for each server.
async fn download(
    open: &[OpenBackup],
    file: &File,
    unwritable: impl Fn(io::Error) -> Failure,
) -> Result<Vec<BackupLine>, Failure> {
    let servers = open.iter().map(|backup| BackedUpServer {
        name: backup.node.clone(),
        home: backup.database.clone(),
    });
    let manifest = BackupManifest {
        taken_ms: stamp_now().as_nanos() / 1_000_000,
        servers: servers.collect(),
    };
    let mut writer = BackupWriter::new(file, &manifest).map_err(&unwritable)?;
    let request = |server: u32, number| {
        let fetched = fetch(open[server as usize].clone(), number);
        async move { (server, fetched.await) }
    };
    let first = (0..).zip(open).map(|(server, _)| request(server, 1));
    let (mut fetching, mut lines) = (first.collect::<TaskSet<_>>(), Vec::new());
    while let Some(fetched) = fetching.join_next().await {
        let (server, chunk) = fetched.map_err(|error| Failure::new(Exit::SYSTEM, error))?;
        match chunk? {
            SnapshotChunk::End { objects } => {
                let node = open[server as usize].node.clone();
                lines.push(BackupLine { node, objects });
            }
            SnapshotChunk::Rows { number, rows } => {
                fetching.spawn(request(server, number.saturating_add(1)));
                let record = BackupRecord { server, rows };
                writer.append(&record).map_err(&unwritable)?;
            }
        }
    }
    writer.finish().map_err(&unwritable)?;
    lines.sort_by(|a, b| a.node.cmp(&b.node));
    Ok(lines)
}

/// Fetches one chunk, retrying if the response is lost or times out.
async fn fetch(backup: OpenBackup, number: u64) -> Result<SnapshotChunk, Failure> {
    let mut first_failure = None;
    for _ in 0..ATTEMPTS {
        let chunk = backup.chunk(number).await;
        match chunk.map_err(|error| maintenance_failure(&backup.node, error)) {
            Ok(chunk) => return Ok(chunk),
            Err(failure) if failure.exit != Exit::UNAVAILABLE => return Err(failure),
            Err(failure) => drop(first_failure.get_or_insert(failure)),
        }
    }
    Err(first_failure.unwrap_or_else(not_understood))
}
