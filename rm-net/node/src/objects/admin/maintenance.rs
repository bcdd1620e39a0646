//! Maintenance requests for the object database of a running server.

use bytes::Bytes;

use super::ObjectAdmin;
use crate::objects::CommitError;
use crate::objects::wire::pb;
use crate::objects::wire::pb::failure::Code;
use crate::objects::wire::pb::maintenance::Request;
use crate::objects::wire::pb::maintenance_reply::Reply;
use crate::objects::wire::pb::request::Question;
use crate::objects::wire::pb::response::Answer;

/// A summary of one server's object database.
#[derive(Clone, Debug)]
pub struct DatabaseStatus {
    /// The identity of the database.
    pub database: Bytes,
    /// The number of objects.
    pub objects: u64,
    /// The first few object keys, excluding keys that the caller may not inspect.
    pub keys: Vec<Bytes>,
    /// The reason why the server has suspended access to its objects, or `None` if it has not.
    pub suspended: Option<String>,
}

/// The reason why a maintenance or backup request failed.
#[derive(Clone, Debug)]
pub enum MaintenanceError {
    /// The server cannot be reached or did not answer in time.
    Unreachable(CommitError),
    /// The access rules forbid the request. Contains the server's message.
    NotAllowed(String),
    /// The server rejected the request. Contains the server's message.
    Rejected(String),
    /// The server cannot serve the request now. Contains the server's message.
    Unavailable(String),
    /// The answer does not match the request.
    UnexpectedAnswer,
}

impl ObjectAdmin {
    /// Returns a summary of the database at `node`, with at most `keys_max` keys.
    ///
    /// # Errors
    /// See [`MaintenanceError`].
    pub async fn database_status(
        &self,
        node: &str,
        keys_max: u32,
    ) -> Result<DatabaseStatus, MaintenanceError> {
        let Reply::Status(status) = self.maintain(node, Request::Status(keys_max)).await? else {
            return Err(MaintenanceError::UnexpectedAnswer);
        };
        Ok(DatabaseStatus {
            database: status.home,
            objects: status.objects,
            keys: status.keys,
            suspended: Some(status.suspended).filter(|reason| !reason.is_empty()),
        })
    }

    /// Tells the server `node` to accept its current database as valid, even if the database is
    /// outdated. The server logs `reason`. Returns `true` if the server had suspended access to its
    /// objects.
    ///
    /// # Errors
    /// See [`MaintenanceError`].
    pub async fn accept_database(
        &self,
        node: &str,
        reason: &str,
    ) -> Result<bool, MaintenanceError> {
        let reason = reason.into();
        let request = Request::Accept(pb::AcceptDatabase { reason });
        match self.maintain(node, request).await? {
            Reply::Done(was_suspended) => Ok(was_suspended),
            _ => Err(MaintenanceError::UnexpectedAnswer),
        }
    }

    /// Tells the server `node` to delete its records about the server `removed`. The server logs
    /// `reason`. Returns `true` if there were any such records.
    ///
    /// # Errors
    /// See [`MaintenanceError`].
    pub async fn forget_server(
        &self,
        node: &str,
        removed: &str,
        reason: &str,
    ) -> Result<bool, MaintenanceError> {
        let request = Request::Forget(pb::ForgetServer {
            node: removed.into(),
            reason: reason.into(),
        });
        Ok(self.maintain(node, request).await? == Reply::Done(true))
    }

    /// Sends a maintenance request to one server.
    pub(super) async fn maintain(
        &self,
        node: &str,
        request: Request,
    ) -> Result<Reply, MaintenanceError> {
        let request = Some(request);
        let query = Question::Maintenance(pb::Maintenance { request });
        let answer = self.client.ask_one(node, query).await;
        match answer.map_err(MaintenanceError::Unreachable)? {
            Answer::Maintenance(reply) => reply.reply.ok_or(MaintenanceError::UnexpectedAnswer),
            Answer::Failure(failure) => Err(match failure.code() {
                Code::NotAllowed => MaintenanceError::NotAllowed(failure.text),
                Code::Invalid | Code::Rejected => MaintenanceError::Rejected(failure.text),
                _ => MaintenanceError::Unavailable(failure.text),
            }),
            _ => Err(MaintenanceError::UnexpectedAnswer),
        }
    }
}
