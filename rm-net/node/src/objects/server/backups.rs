//! Serves the requests that read the whole database: backups and status summaries.
//!
//! Each request runs on its own thread, with a read-only connection. A backup begins by pausing
//! commits and opening a snapshot. The client pauses all servers before it resumes any, and each
//! server confirms that it was still paused, so all snapshots reflect the same point in time. The
//! client then fetches one chunk at a time.
//!
//! A server never waits indefinitely for the client. A pause ends after [`PAUSE_MAX`]. A backup is
//! abandoned after [`IDLE_MAX`] without a request, or when the write-ahead log nears its size
//! limit.

use std::collections::HashMap;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use bytes::Bytes;
use rm_core::access::{Action, Identity, Target};
use rm_core::id::ResourceKey;
use rm_process::{Unpoisoned as _, escape_text};
use rm_txn::KEY_BYTES_MAX;

use super::database::DatabaseSnapshot;
use super::{ObjectServerHandle, Responder};
use crate::context::types::OBJECT_TYPE;
use crate::objects::MARK;
use crate::objects::wire::pb::backup_step::Kind;
use crate::objects::wire::pb::failure::Code;
use crate::objects::wire::pb::maintenance_reply::Reply;
use crate::objects::wire::{self, pb};

const LOG_TARGET: &str = "rm_net::objects::home::backups";

/// Maximum time for which a backup pauses commits.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Maximum time that a backup waits for the client's next request.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// How often an idle backup checks whether it must end.
const POLL: Duration = Duration::from_millis(250);
/// Maximum number of backups and status summaries that may run concurrently.
const READERS_MAX: usize = 8;
/// Maximum number of queued requests per backup.
const QUEUED_MAX: usize = 4;
/// Maximum number of keys in a status summary.
const KEYS_MAX: u32 = 100;

type QueuedStep = (pb::BackupStep, Responder);

/// The running backups and status summaries, indexed by the random token that identifies each.
#[derive(Debug, Default)]
pub(super) struct DatabaseReaders(Mutex<HashMap<u64, SyncSender<QueuedStep>>>);

impl DatabaseReaders {
    fn all(&self) -> MutexGuard<'_, HashMap<u64, SyncSender<QueuedStep>>> {
        self.0.lock().unpoisoned()
    }

    /// Forwards a request to the thread that serves the backup.
    pub(super) fn forward(&self, step: pb::BackupStep, reply: Responder) {
        use mpsc::TrySendError::{Disconnected, Full};
        let backup = self.all().get(&step.token).cloned();
        let sent = match backup {
            Some(backup) => backup.try_send((step, reply)),
            None => Err(Disconnected((step, reply))),
        };
        match sent {
            Ok(()) => {}
            Err(Full((_, reply))) => reply.fail(Code::TooMany, "the backup is busy"),
            Err(Disconnected((_, reply))) => {
                let text = "the server has abandoned the backup: see its log for the reason";
                reply.fail(Code::Withdrawn, text);
            }
        }
    }

    /// Ends all backups.
    pub(super) fn cancel_all(&self) {
        self.all().clear();
    }
}

/// The reason why a backup or status summary ended early.
struct ReadFailure(Code, String);

impl From<rusqlite::Error> for ReadFailure {
    fn from(error: rusqlite::Error) -> Self {
        let text = format!("cannot read the object database: {error}");
        Self(Code::Unavailable, text)
    }
}

fn abandoned(text: impl ToString) -> ReadFailure {
    ReadFailure(Code::Withdrawn, text.to_string())
}

/// The state of one running backup or status summary.
pub(super) struct DatabaseReader {
    server: Arc<ObjectServerHandle>,
    who: Identity,
    token: u64,
    steps: Receiver<QueuedStep>,
    /// The responder for the request that will be answered next.
    reply: Option<Responder>,
}

impl DatabaseReader {
    /// Starts a thread that serves a backup or, if `keys` is set, a summary with at most that many
    /// keys.
    pub(super) fn spawn(
        server: Arc<ObjectServerHandle>,
        who: Identity,
        keys: Option<u32>,
        reply: Responder,
    ) {
        let Ok(token) = getrandom::u64() else {
            return reply.fail(Code::Unavailable, "the system provides no random numbers");
        };
        let (sender, steps) = mpsc::sync_channel(QUEUED_MAX);
        let mut readers = server.readers.all();
        if readers.len() >= READERS_MAX {
            drop(readers);
            return reply.fail(Code::TooMany, "too many backups are in progress");
        }
        readers.insert(token, sender);
        drop(readers);
        let mut reader = Self {
            server,
            who,
            token,
            steps,
            reply: Some(reply),
        };
        // If the thread cannot be spawned, the reader is dropped, which answers the request with an
        // error.
        let _ = rm_process::spawn_thread("rm-backup", move || {
            let result = match keys {
                Some(keys) => reader.summarize(keys),
                None => reader.back_up(),
            };
            if let Err(ReadFailure(code, text)) = result {
                tracing::warn!(target: LOG_TARGET, caller = %reader.who, "a backup or summary has failed: {}", escape_text(&text));
                // If no request is waiting for an answer, report the failure in the answer to
                // the next request.
                let next = || Some(reader.steps.recv_timeout(PAUSE_MAX).ok()?.1);
                if let Some(reply) = reader.reply.take().or_else(next) {
                    reply.fail(code, text);
                }
            }
        });
    }

    fn answer(&mut self, reply: Reply) {
        if let Some(responder) = self.reply.take() {
            responder.send(reply.into());
        }
    }

    fn summarize(&mut self, keys: u32) -> Result<(), ReadFailure> {
        let snapshot = DatabaseSnapshot::open(&self.server.files)?;
        let keys = snapshot.keys(keys.min(KEYS_MAX))?.into_iter();
        let keys =
            keys.filter(|key| authorize(&self.server, &self.who, Action::Inspect, key).is_ok());
        let status = pb::ObjectsStatus {
            home: wire::server_id_out(self.server.id),
            objects: snapshot.count()?,
            keys: keys.map(Bytes::from).collect(),
            suspended: self.server.owners.suspension().unwrap_or_default(),
        };
        self.answer(Reply::Status(status));
        Ok(())
    }

    fn back_up(&mut self) -> Result<(), ReadFailure> {
        let (server, who) = (Arc::clone(&self.server), self.who.clone());
        if let Some(reason) = server.owners.suspension() {
            return Err(ReadFailure(Code::Unavailable, reason));
        }
        let paused = server.files.pause_commits();
        let until = Instant::now() + PAUSE_MAX;
        let snapshot = DatabaseSnapshot::open(&server.files)?;
        self.answer(Reply::Paused(pb::BackupPaused {
            token: self.token,
            home: wire::server_id_out(server.id),
        }));
        let step = self.next_step(until);
        drop(paused);
        if step?.kind() != Kind::Resume {
            return Err(abandoned("the backup was cancelled"));
        }
        self.answer(Reply::Done(true));
        tracing::info!(target: "rm::audit", caller = %who, "a backup has begun");
        let mut sent = pb::BackupChunk::default();
        let may_read = |key: &[u8]| authorize(&server, &who, Action::Read, key);
        snapshot.dump(may_read, |rows| self.send_chunk(&mut sent, rows, None))?;
        let objects = snapshot.count()?;
        drop(snapshot);
        self.send_chunk(&mut sent, Bytes::new(), Some(objects))
    }

    /// Sends the chunk that follows `sent` when the client requests it. If the client has missed an
    /// answer and requests `sent` again, resends that chunk.
    fn send_chunk(
        &mut self,
        sent: &mut pb::BackupChunk,
        rows: Bytes,
        objects: Option<u64>,
    ) -> Result<(), ReadFailure> {
        loop {
            let step = self.next_step(Instant::now() + IDLE_MAX)?;
            let is_next = step.number == sent.number + 1;
            if step.kind() != Kind::Read || !(is_next || step.number == sent.number) {
                return Err(abandoned("the backup was cancelled"));
            }
            if is_next {
                *sent = pb::BackupChunk {
                    number: step.number,
                    rows,
                    objects,
                };
                self.answer(Reply::Chunk(sent.clone()));
                return Ok(());
            }
            self.answer(Reply::Chunk(sent.clone()));
        }
    }

    /// Waits for the client's next request, which the caller must answer.
    fn next_step(&mut self, until: Instant) -> Result<pb::BackupStep, ReadFailure> {
        loop {
            let left = until.saturating_duration_since(Instant::now());
            let step = match self.steps.recv_timeout(left.min(POLL)) {
                Ok((step, reply)) => {
                    self.reply = Some(reply);
                    Some(step)
                }
                Err(RecvTimeoutError::Timeout) if left > POLL => None,
                Err(RecvTimeoutError::Timeout) => return Err(abandoned("the client timed out")),
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(abandoned("the server is stopping"));
                }
            };
            let log = self.server.files.check().map_err(abandoned)?;
            if log.bytes > log.limit / 4 * 3 {
                let text = "the write-ahead log grew too large during the backup: \
                            back up over a faster connection, or when the server is less busy";
                return Err(abandoned(text));
            }
            if let Some(step) = step {
                return Ok(step);
            }
        }
    }
}

impl Drop for DatabaseReader {
    fn drop(&mut self) {
        self.server.readers.all().remove(&self.token);
        let queued = self.steps.try_iter().map(|(_, reply)| reply);
        for reply in self.reply.take().into_iter().chain(queued) {
            reply.fail(Code::Withdrawn, "the server has abandoned the backup");
        }
    }
}

/// Checks that the current access rules allow `action` on one object. A high-water mark needs no
/// allow rule, because it reveals only the name of its lock.
fn authorize(
    server: &ObjectServerHandle,
    who: &Identity,
    action: Action,
    key: &[u8],
) -> Result<(), ReadFailure> {
    let refuse = |why| {
        let text = format!("a backup needs the right to read every object: {why}");
        ReadFailure(Code::NotAllowed, text)
    };
    server.check_lock_of(who, action, key).map_err(refuse)?;
    if key.starts_with(MARK) {
        return Ok(());
    }

    let mut name = [server.node.as_bytes(), b":", key].concat();
    // If the server was renamed, `NODE:KEY` may exceed the length limit for names in access rules.
    name.truncate(KEY_BYTES_MAX);
    let name = ResourceKey::new(&name).map_err(abandoned)?;
    let allowed = server.check(who, action, Target::Resource(OBJECT_TYPE, &name));
    allowed.map_err(refuse)
}

impl From<Reply> for pb::response::Answer {
    fn from(reply: Reply) -> Self {
        Self::Maintenance(pb::MaintenanceReply { reply: Some(reply) })
    }
}
