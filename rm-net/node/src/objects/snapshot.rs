//! Consistent reads of several objects at a single point in time.

use std::collections::BTreeMap;
use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use rm_txn::{ReadRound, ServerId};
use tokio::time::timeout;

use super::client::ObjectClient;
use super::error::CommitError;
use super::transaction::{ObjectTransaction, TIMEOUT, TransactionEnd};
use super::wire::pb::request::Question;
use super::wire::pb::response::Answer;
use super::wire::{self, pb};
use super::{Object, Seen};
use crate::sys::task::TaskSet;

/// How long the servers may take to show that they respond after a read has timed out.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of times that a round of reads is repeated. If the objects are still changing
/// after that, they are read under locks.
const READ_ATTEMPTS_MAX: usize = 3;

/// The results of one round of reads, indexed by server identity.
type Rounds = BTreeMap<ServerId, ReadRound>;

/// A consistent read of several objects at a single point in time.
///
/// Create one with [`Client::snapshot`](crate::Client::snapshot). Awaiting it returns the objects
/// in the order in which they were requested.
///
/// The read normally sends two requests to each object server, or only one if all objects are at
/// the same server. It waits for any transaction that has locked one of the objects, so it never
/// observes a partially applied transaction.
///
/// # Examples
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let client = rm_net::Client::from_env().await?;
/// let ann = client.object("n1:accounts/ann")?;
/// let ben = client.object("n2:accounts/ben")?;
/// for seen in client.snapshot([&ann, &ben]).await? {
///     println!("{} has version {}", seen.object, seen.version);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "it does nothing until it is awaited"]
pub struct Snapshot {
    client: Arc<ObjectClient>,
    objects: Vec<Object>,
    timeout: Duration,
}

impl Snapshot {
    pub(crate) const fn new(client: Arc<ObjectClient>, objects: Vec<Object>) -> Self {
        Self {
            client,
            objects,
            timeout: TIMEOUT.saturating_mul(2),
        }
    }

    /// Sets how long the read may take before it fails with [`CommitError::Timeout`], or with
    /// [`CommitError::Unavailable`] if a server does not respond. The default is 10 s.
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets the timeout to the time that remains until `deadline`.
    pub fn deadline(self, deadline: std::time::Instant) -> Self {
        self.timeout(deadline.saturating_duration_since(std::time::Instant::now()))
    }

    /// Performs the read, blocking the current thread until it completes. Does not require an async
    /// runtime.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as awaiting the read.
    ///
    /// # Panics
    ///
    /// Panics in a tokio task. Await the request there, or call this method in `spawn_blocking`.
    #[track_caller]
    pub fn blocking(self) -> Result<Vec<Seen>, CommitError> {
        rm_process::assert_may_block();
        rm_core::runtime::block_on(self.into_future())
    }

    /// Returns the error for a read that has timed out. A read of no objects is never blocked, so
    /// it shows whether the servers respond.
    async fn explain_timeout(&self) -> CommitError {
        let nodes = self.objects.iter().map(|object| Arc::clone(&object.node));
        let nothing = nodes.map(|node| (node, Vec::new())).collect();
        match timeout(ANSWER_TIMEOUT, self.read_once(&nothing)).await {
            Ok(Err(error @ CommitError::Unavailable { .. })) => error,
            Ok(_) => CommitError::Timeout {
                by: None,
                text: "the read timed out".into(),
            },
            Err(_) => CommitError::Unavailable {
                text: "the read timed out: an object server did not answer".into(),
            },
        }
    }

    async fn read_consistent(&self) -> Result<Vec<Seen>, CommitError> {
        let mut by_node = BTreeMap::<_, Vec<_>>::new();
        for object in &self.objects {
            let keys = by_node.entry(Arc::clone(&object.node)).or_default();
            keys.push(wire::key_out(&object.key));
        }
        let mut former = Rounds::new();
        for _ in 0..=READ_ATTEMPTS_MAX {
            let (seen, rounds) = self.read_once(&by_node).await?;
            let repeats = |(server, round): (&ServerId, &ReadRound)| {
                let former = former.get(server);
                former.is_some_and(|former| round.repeats(former))
            };
            if by_node.len() <= 1 || rounds.iter().all(repeats) {
                return self.in_order(seen);
            }
            former = rounds;
        }
        // The objects keep changing, so read them under locks in a transaction.
        let new = ObjectTransaction::new(Arc::clone(&self.client)).label("snapshot");
        let reading = self.objects.iter().fold(new, ObjectTransaction::read);
        match Box::pin(reading.run()).await? {
            TransactionEnd::Read(seen) => {
                let seen = seen.into_iter().map(|seen| (seen.object.clone(), seen));
                self.in_order(seen.collect())
            }
            TransactionEnd::Committed(..) => Err(CommitError::unexpected_answer()),
        }
    }

    /// Performs one round of reads. The objects at each server are read atomically.
    async fn read_once(
        &self,
        by_node: &BTreeMap<Arc<str>, Vec<bytes::Bytes>>,
    ) -> Result<(BTreeMap<Object, Seen>, Rounds), CommitError> {
        let mut asked = TaskSet::default();
        for (node, keys) in by_node {
            let (client, node) = (Arc::clone(&self.client), Arc::clone(node));
            let keys = pb::Keys { keys: keys.clone() };
            asked.spawn(async move {
                // Retry once if the connection breaks. This is safe because a read has no side
                // effects.
                for _ in 0..2 {
                    let link = client.link(&node).await?;
                    if let Some(answer) = link.ask(Question::Read(keys.clone())).await {
                        return Ok((link.server, answer));
                    }
                }
                let text = format!("the connection to '{node}' broke repeatedly");
                Err(CommitError::Unavailable { text })
            });
        }
        let (mut all, mut rounds) = (BTreeMap::new(), Rounds::new());
        while let Some(answer) = asked.join_next().await {
            let (server, answer) = answer.map_err(|_| CommitError::unexpected_answer())??;
            match answer {
                Answer::Values(read) => {
                    let round = ReadRound {
                        versions: read.values.iter().map(|seen| seen.version).collect(),
                        last_deletion: read.last_deletion,
                    };
                    rounds.insert(server, round);
                    let seen = seen_in(read.values)?.into_iter();
                    all.extend(seen.map(|seen| (seen.object.clone(), seen)));
                }
                Answer::Failure(failure) => return Err(CommitError::of(failure)),
                _ => return Err(CommitError::unexpected_answer()),
            }
        }
        Ok((all, rounds))
    }

    /// Returns the objects in the order in which they were requested.
    fn in_order(&self, seen: BTreeMap<Object, Seen>) -> Result<Vec<Seen>, CommitError> {
        let ordered = self.objects.iter().map(|object| seen.get(object).cloned());
        let ordered: Option<_> = ordered.collect();
        ordered.ok_or_else(CommitError::unexpected_answer)
    }
}

pub(super) fn seen_in(values: Vec<pb::Seen>) -> Result<Vec<Seen>, CommitError> {
    let one = |seen: pb::Seen| {
        Ok(Seen {
            object: Object::new(&seen.node, &seen.key)
                .map_err(|_| CommitError::unexpected_answer())?,
            version: seen.version,
            value: seen.value.map(|value| value.to_vec()),
        })
    };
    values.into_iter().map(one).collect()
}

impl IntoFuture for Snapshot {
    type Output = Result<Vec<Seen>, CommitError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let executor = self.client.executor.clone();
            let read = async move {
                match timeout(self.timeout, self.read_consistent()).await {
                    Ok(seen) => seen,
                    Err(_) => Err(self.explain_timeout().await),
                }
            };
            let looked = executor.run(read).await;
            looked.unwrap_or_else(|error| Err(CommitError::not_run(&executor, &error)))
        })
    }
}
