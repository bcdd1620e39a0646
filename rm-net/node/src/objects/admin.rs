//! The administrative interface of object servers, which `rmctl` uses.
//!
//! [`ObjectAdmin`] lists and settles object transactions, edits operation journals, and maintains
//! and backs up object databases. `Restore` and `rename` change the data directory of a stopped
//! server. No protocol message appears in this interface. It is not part of the stable API.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use rm_core::id::TypeId;
use rm_txn::TransactionId;
use tokio::time::{Instant, timeout};

use super::client::ObjectClient;
use super::wire::pb::request::Question;
use super::wire::pb::response::Answer;
use super::wire::{self, pb};
use super::{CommitError, Hold, Object, ObjectTransaction, Snapshot, fencing};
use crate::Client;
use crate::sys::executor::{Executor, Threads};
use crate::sys::task::TaskSet;
use crate::transport::Transport;

mod backup;
mod maintenance;
mod operations;
mod outcome;
mod pending;

pub use self::backup::{OpenBackup, SnapshotChunk, parse_database_id};
pub use self::maintenance::{DatabaseStatus, MaintenanceError};
pub use self::operations::{JournalItem, JournalListing, OperationEntries};
pub use self::outcome::TransactionOutcome;
pub use self::pending::{
    PendingByServer, PendingState, PendingTransaction, PendingTransactions, SettleAction,
};
pub use super::operation::begin::LockedOperation;
#[cfg(feature = "objects")]
pub use super::server::check_database;
#[cfg(feature = "objects")]
pub use super::server::offline::{OfflineError, Restore, RestoreReport, rename};

/// Maximum size of an object's value, in bytes.
pub const VALUE_BYTES_MAX: usize = wire::VALUE_BYTES_MAX;

/// How long to wait for an object server to respond.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// A substring of the error message that a server returns if it has no object database.
const KEEPS_NO_OBJECTS: &str = "this server keeps no objects";

/// The answer from each server, or the reason why that server did not answer.
type Answers = BTreeMap<String, Result<Answer, CommitError>>;

/// An administrative client for object servers. It does not need a lock session.
///
/// Clones share their connections.
#[derive(Clone, Debug)]
pub struct ObjectAdmin {
    client: Arc<ObjectClient>,
}

/// The reason why one server is missing from a listing.
#[derive(Clone, Debug)]
pub enum ListingError {
    /// The server refused the request.
    Refused {
        /// The server's refusal, converted to an error.
        error: CommitError,
        /// The original error message from the server.
        text: String,
    },
    /// The server did not answer, or its answer did not match the request.
    NoAnswer,
}

impl ListingError {
    /// Converts an error or an unexpected answer into a listing error.
    fn of(answer: Result<Answer, CommitError>) -> Self {
        match answer {
            Ok(Answer::Failure(failure)) => Self::Refused {
                text: failure.text.clone(),
                error: CommitError::of(failure),
            },
            Ok(_) | Err(_) => Self::NoAnswer,
        }
    }
}

impl ObjectAdmin {
    /// Creates a client for the servers at `endpoints` and for any other object servers that they
    /// report. Connections are opened on first use and run on the current tokio runtime.
    ///
    /// # Errors
    /// Fails outside a tokio runtime.
    pub fn new(transport: Transport, endpoints: Vec<String>) -> io::Result<Self> {
        let executor = Executor::for_client(Threads::Present)?;
        let client = ObjectClient::new(transport, endpoints.into(), executor);
        Ok(Self { client })
    }

    /// Creates a client that shares the object server connections of `client`.
    #[must_use]
    pub fn of(client: &Client) -> Self {
        let client = client.object_client();
        Self { client }
    }

    /// Starts an object transaction. If a lock fences the transaction, the client verifies that the
    /// lock is still held only if the `Hold` [names the lock service](Hold::issued_by) to ask.
    pub fn transaction(&self) -> ObjectTransaction {
        ObjectTransaction::new(Arc::clone(&self.client))
    }

    /// Creates a request that reads `objects` at a single point in time.
    pub fn snapshot(&self, objects: Vec<Object>) -> Snapshot {
        Snapshot::new(Arc::clone(&self.client), objects)
    }

    /// Asks `coordinator` to abort transaction `id` unless it is already decided.
    ///
    /// This method does not return the outcome; the task that awaits the transaction receives it.
    /// The abort request can be lost or can arrive before the transaction, so repeat it until the
    /// transaction completes.
    pub async fn withdraw(&self, coordinator: &str, id: TransactionId) {
        let query = Question::Withdraw(wire::id_out(id));
        let _ = self.client.ask_one(coordinator, query).await;
    }

    /// Returns `true` if this client has ever had a connection to `node`.
    #[must_use]
    pub fn has_connected(&self, node: &str) -> bool {
        self.client.has_connected(node)
    }

    /// Checks that the object server `node` answers. A refusal counts as an answer.
    ///
    /// # Errors
    /// Fails if the server cannot be reached or does not answer in time.
    pub async fn ping(&self, node: &str) -> Result<(), CommitError> {
        let query = Question::Pending(pb::Pending {});
        self.client.ask_one(node, query).await.map(drop)
    }

    /// Returns the sorted names of the servers that are known to the first reachable endpoint.
    ///
    /// # Errors
    /// Fails if no endpoint can be reached.
    pub async fn known_servers(&self) -> Result<Vec<String>, CommitError> {
        // A read with no keys requires no permission.
        let query = Question::Read(pb::Keys::default());
        Ok(self.client.ask_all(query).await?.into_keys().collect())
    }

    /// Returns the sorted names of all object servers that can be discovered from the endpoints,
    /// directly or through other servers. Servers that do not answer are included.
    ///
    /// # Errors
    /// Fails if no endpoint can be reached.
    pub async fn discover_servers(&self) -> Result<Vec<String>, CommitError> {
        let mut known = 0;
        loop {
            // Repeat until no new server appears, because each new connection may reveal further
            // servers.
            let query = Question::Pending(pb::Pending {});
            let answers = self.client.ask_all(query).await?;
            if std::mem::replace(&mut known, answers.len()) < answers.len() {
                continue;
            }
            let has_none = |error: &CommitError| error.to_string().contains(KEEPS_NO_OBJECTS);
            let servers = answers.into_iter();
            let servers = servers.filter(|(_, answer)| !answer.as_ref().is_err_and(has_none));
            return Ok(servers.map(|(node, _)| node).collect());
        }
    }
}

/// Creates a `Hold` whose fencing token may have been issued by a lock service other than the
/// client's own.
///
/// A transaction that is fenced by such a hold is not refused merely because the client's lock
/// service has no record of the token.
#[must_use]
pub fn hold_of_unknown_origin(type_id: TypeId, name: &[u8], token: u64) -> Hold {
    Hold::new(type_id, name, token).of_unknown_origin()
}

/// Verifies that each lock in `holds` is still held, by asking the lock service that
/// [issued](Hold::issued_by) it. Waits until the deadline `until`, but for at least one second.
///
/// # Errors
/// Returns [`CommitError::Fenced`] if a lock is lost, and another error if it cannot be checked.
pub async fn confirm_holds(holds: Vec<Hold>, until: Instant) -> Result<(), CommitError> {
    fencing::confirm_all(None, holds, until).await
}

impl ObjectClient {
    /// Sends a request to all known object servers concurrently.
    async fn ask_all(self: &Arc<Self>, query: Question) -> Result<Answers, CommitError> {
        let first = self.any_link().await?;
        let mut servers = self.nodes();
        if !servers.contains(&first.node) {
            servers.push(first.node.clone());
        }
        let mut asked = TaskSet::default();
        for node in servers {
            let (client, query) = (Arc::clone(self), query.clone());
            asked.spawn(async move {
                let answer = client.ask_one(&node, query).await;
                (node, answer)
            });
        }
        Ok(asked.join_all().await.into_iter().collect())
    }

    /// Sends a request to the object server `node`.
    pub(super) async fn ask_one(
        self: &Arc<Self>,
        node: &str,
        query: Question,
    ) -> Result<Answer, CommitError> {
        let asked = async {
            let link = self.link(node).await?;
            let text = format!("the connection to '{node}' broke");
            let answer = link.ask(query).await;
            answer.ok_or(CommitError::Unavailable { text })
        };
        let timed = timeout(ANSWER_TIMEOUT, asked).await;
        timed.unwrap_or_else(|_| {
            let text = format!("'{node}' is not responding");
            Err(CommitError::Unavailable { text })
        })
    }
}
