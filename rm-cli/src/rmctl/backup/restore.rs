//! `rmctl restore`: restores one server's objects from a backup into its data directory.

use std::fs::File;
use std::io::{self, Read as _};
use std::time::Duration;

use rm_node::clock::stamp_now;
use rm_node::internal::objects::{Restore, RestoreReport, parse_database_id};
use schemars::JsonSchema;
use serde::Serialize;

use super::file::{BackupManifest, BackupReader, BackupRecord, MAGIC, damaged};
use crate::args::RestoreArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Output, duration, escape_text, join, plural, readable};
use crate::rmctl::objects::offline_failure;

/// The first bytes of an SQLite database.
const DATABASE_MAGIC: &[u8; 16] = b"SQLite format 3\0";
/// Maximum number of lost objects to list in the text output.
const NAMES_SHOWN: usize = 10;

/// The result of a restore.
#[derive(JsonSchema, Serialize)]
pub(crate) struct RestoreLine {
    /// The name of the server.
    node: String,
    /// The number of objects after the restore.
    objects: u64,
    /// The age of the backup, in milliseconds. Null if the source is a copy of `objects.db`.
    age_ms: Option<u64>,
    /// The number of object transactions that were in flight during the backup and are now
    /// committed.
    committed: u64,
    /// The number of object transactions that were in flight during the backup and are now aborted.
    aborted: u64,
    /// The number of object transactions that remain prepared because their transaction coordinator
    /// is not in the backup.
    undecided: u64,
    /// The other object servers. Unless they are restored from the same backup, they keep their
    /// part of any later transactions.
    other_servers: Vec<String>,
    /// The directory to which the previous database was moved. Null if there was none.
    replaced: Option<String>,
    /// The number of objects that differ between the replaced database and the backup. Null if
    /// unknown.
    lost_changes: Option<u64>,
    /// The human-readable names of up to 100 objects that differ between the replaced database and
    /// the backup.
    lost_objects: Vec<String>,
}

pub(crate) fn run(args: &RestoreArgs, output: Output) -> Result<Exit, Failure> {
    let unreadable = |error: io::Error| {
        let text = format!("cannot restore from {}: {error}", args.file.display());
        Failure::usage(escape_text(&text))
    };
    let failed = |error| offline_failure(&args.data_dir, error);
    let begin = || Restore::begin(&args.data_dir, &args.name, args.force).map_err(failed);
    let mut file = File::open(&args.file).map_err(unreadable)?;
    let mut magic = Vec::new();
    let read = (&mut file).take(MAGIC.len() as u64).read_to_end(&mut magic);
    read.map_err(unreadable)?;
    if magic == DATABASE_MAGIC {
        let mut restore = begin()?;
        restore.add_database(&args.file).map_err(failed)?;
        return report(args, None, restore.finish().map_err(failed)?, output);
    }
    if magic != MAGIC {
        let text = "it is neither a backup of this version of rmctl nor a copy of objects.db";
        return Err(unreadable(io::Error::other(text)));
    }
    let mut reader = BackupReader::new(file);
    let manifest: Option<BackupManifest> = reader.next().map_err(unreadable)?;
    let manifest = manifest.ok_or_else(damaged).map_err(unreadable)?;
    let mut servers = Vec::new();
    for server in &manifest.servers {
        let object_server = parse_database_id(&server.home).ok_or_else(|| unreadable(damaged()))?;
        servers.push((&*server.name, object_server));
    }
    let names: Vec<_> = servers.iter().map(|(name, _)| *name).collect();
    if !names.contains(&&*args.name) {
        let names = names.join(", ");
        let text = format!("it has no server '{}', only {names}", args.name);
        return Err(unreadable(io::Error::other(text)));
    }
    let mut restore = begin()?;
    servers
        .iter()
        .for_each(|(_, it)| restore.add_coordinator(*it));
    // Keep reading up to the checksum even after an insert fails, so that a corrupt file is
    // reported as corrupt.
    let mut added = Ok(());
    while let Some(record) = reader.next::<BackupRecord>().map_err(unreadable)? {
        let server = servers.get(record.server as usize);
        let (name, object_server) = server.ok_or_else(|| unreadable(damaged()))?;
        added = added.and_then(|()| restore.add_chunk(name, *object_server, &record.rows));
    }
    let restored = added.and_then(|()| restore.finish()).map_err(failed)?;
    let age_ms = (stamp_now().as_nanos() / 1_000_000).saturating_sub(manifest.taken_ms);
    report(args, Some(age_ms), restored, output)
}

fn report(
    args: &RestoreArgs,
    age_ms: Option<u64>,
    report: RestoreReport,
    output: Output,
) -> Result<Exit, Failure> {
    let (lost_changes, keys) = report.lost.unzip();
    let keys = keys.into_iter().flatten();
    let lost_objects = keys.map(|key| format!("{}:{}", args.name, readable(&key)));
    let line = RestoreLine {
        node: args.name.clone(),
        objects: report.objects,
        age_ms,
        committed: report.committed,
        aborted: report.aborted,
        undecided: report.undecided,
        other_servers: report.peers,
        replaced: report.replaced.map(|dir| dir.display().to_string()),
        lost_changes,
        lost_objects: lost_objects.collect(),
    };
    output.print(&line, || line.describe())?;
    if !line.other_servers.is_empty() {
        let text = format!(
            "restore {} from the same backup before you start any server; otherwise \
             transactions committed since the backup are kept there but lost on {}",
            line.other_servers.join(", "),
            line.node
        );
        output.notice(&escape_text(&text));
    }
    Ok(Exit::OK)
}

impl RestoreLine {
    fn describe(&self) -> String {
        let age = self.age_ms.map(|ms| duration(Duration::from_millis(ms)));
        let age = age.map_or_else(String::new, |age| format!(" as they were {age} ago"));
        let mut lines = vec![format!(
            "{}: restored {}{age}; all later changes at this server are lost",
            self.node,
            plural(self.objects, "object", "objects")
        )];
        if let Some(count @ 1..) = self.lost_changes {
            let names = &self.lost_objects[..self.lost_objects.len().min(NAMES_SHOWN)];
            let more = if count > names.len() as u64 {
                ", ..."
            } else {
                ""
            };
            lines.push(format!(
                "discarded the changes made to {} since the backup: {}{more}",
                plural(count, "object", "objects"),
                names.join(", ")
            ));
        }
        if self.committed + self.aborted > 0 {
            lines.push(format!(
                "transactions that were in flight: {} committed, {} aborted",
                self.committed, self.aborted
            ));
        }
        if self.undecided > 0 {
            lines.push(format!(
                "{} waiting for a coordinator that is not in the backup: see 'rmctl txn ls'",
                plural(self.undecided, "transaction is", "transactions are")
            ));
        }
        if let Some(dir) = &self.replaced {
            lines.push(format!("the previous database is in {dir}"));
        }
        join(lines.iter().map(|line| escape_text(line)), "\n")
    }
}
