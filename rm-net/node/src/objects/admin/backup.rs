//! Client-side steps for backing up a running object server.

use bytes::Bytes;
use rm_txn::ServerId;

use super::{MaintenanceError, ObjectAdmin};
use crate::objects::wire::pb::backup_step::Kind;
use crate::objects::wire::pb::maintenance::Request;
use crate::objects::wire::pb::maintenance_reply::Reply;
use crate::objects::wire::{self, pb};

/// A database snapshot that one server keeps open for a backup.
///
/// The server frees the snapshot after [`cancel`](Self::cancel) or after a timeout.
#[derive(Clone, Debug)]
pub struct OpenBackup {
    /// The name of the server.
    pub node: String,
    /// The identity of the server's database.
    pub database: Bytes,
    admin: ObjectAdmin,
    token: u64,
}

/// One chunk of an [`OpenBackup`].
#[derive(Clone, Debug)]
pub enum SnapshotChunk {
    /// Rows of one table.
    Rows {
        /// The sequence number of this chunk.
        number: u64,
        /// The rows, in the format that `Restore::add_chunk` reads. Never empty.
        rows: Bytes,
    },
    /// The end of the snapshot.
    End {
        /// The number of objects in the snapshot.
        objects: u64,
    },
}

impl ObjectAdmin {
    /// Asks the server `node` to open a snapshot and pause its commits. The pause lasts until
    /// [`OpenBackup::resume`] is called, or for at most two seconds.
    ///
    /// # Errors
    /// See [`MaintenanceError`].
    pub async fn begin_backup(&self, node: &str) -> Result<OpenBackup, MaintenanceError> {
        match self.maintain(node, Request::BeginBackup(true)).await? {
            Reply::Paused(paused) => Ok(OpenBackup {
                node: node.into(),
                database: paused.home,
                admin: self.clone(),
                token: paused.token,
            }),
            _ => Err(MaintenanceError::UnexpectedAnswer),
        }
    }
}

impl OpenBackup {
    /// Resumes commits at the server. Success confirms that commits stayed paused until this call.
    ///
    /// # Errors
    /// See [`MaintenanceError`].
    pub async fn resume(&self) -> Result<(), MaintenanceError> {
        self.step(Kind::Resume, 0).await.map(drop)
    }

    /// Frees the snapshot.
    ///
    /// # Errors
    /// See [`MaintenanceError`].
    pub async fn cancel(&self) -> Result<(), MaintenanceError> {
        self.step(Kind::Cancel, 0).await.map(drop)
    }

    /// Fetches a chunk. Chunks are numbered from 1. `number` must identify either the next chunk or
    /// the chunk that was fetched last.
    ///
    /// # Errors
    /// See [`MaintenanceError`].
    pub async fn chunk(&self, number: u64) -> Result<SnapshotChunk, MaintenanceError> {
        let Reply::Chunk(chunk) = self.step(Kind::Read, number).await? else {
            return Err(MaintenanceError::UnexpectedAnswer);
        };
        match chunk.objects {
            Some(objects) => Ok(SnapshotChunk::End { objects }),
            None if chunk.rows.is_empty() => Err(MaintenanceError::UnexpectedAnswer),
            None => Ok(SnapshotChunk::Rows {
                number: chunk.number,
                rows: chunk.rows,
            }),
        }
    }

    async fn step(&self, kind: Kind, number: u64) -> Result<Reply, MaintenanceError> {
        let request = Request::Backup(pb::BackupStep {
            token: self.token,
            kind: kind.into(),
            number,
        });
        self.admin.maintain(&self.node, request).await
    }
}

/// Parses a database identity, such as [`OpenBackup::database`]. Returns `None` if it is malformed.
#[must_use]
pub fn parse_database_id(bytes: &[u8]) -> Option<ServerId> {
    wire::server_id_in(bytes).ok()
}
