//! Application participants, which let an application's own storage take part in object
//! transactions.
//!
//! The object server stores the changes and keeps the affected objects locked until the participant
//! has applied them. A participant therefore does not need its own two-phase commit. It only needs
//! idempotent writes that skip outdated versions.

use std::io;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use rm_txn::{Attempt, Input, Operation, Part, PartId, Version};
use thiserror::Error;

use super::driver::ObjectEvent;
use crate::sys::backoff::Backoff;
use crate::sys::executor::Executor;

const LOG_TARGET: &str = "rm_net::objects::home::participants";

/// The initial delay before a failed `apply` is retried. The delay doubles after each retry.
const AGAIN: Duration = Duration::from_millis(100);
const AGAIN_MAX: Duration = Duration::from_secs(30);

/// A change to one object that a [`Participant`] stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change<'a> {
    /// The object's key, which is the `KEY` in `NODE:KEY`.
    pub key: &'a [u8],
    /// The new value, or `None` if the object is deleted.
    pub value: Option<&'a [u8]>,
    /// The object's new version, which is higher than all of its earlier versions. It is 0 in
    /// [`Participant::check`].
    pub version: Version,
}

/// The reason why a [`Participant`] rejects a transaction. The message is returned to the client.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct Rejected(pub String);

/// Application-defined storage for the objects whose keys start with a given prefix, such as a
/// database table, files or another service.
///
/// The methods may block, because each call runs on the blocking thread pool.
///
/// # Examples
///
/// ```
/// use std::io;
///
/// use rm_net::objects::{Change, Participant, Rejected};
///
/// struct Volumes;
///
/// impl Participant for Volumes {
///     fn check(&self, changes: &[Change<'_>]) -> Result<(), Rejected> {
///         if changes.iter().any(|change| change.value.is_none()) {
///             return Err(Rejected("volumes cannot be deleted".into()));
///         }
///         Ok(())
///     }
///
///     fn apply(&self, changes: &[Change<'_>]) -> io::Result<()> {
///         for change in changes {
///             // Store the value durably, unless the stored version is already this high.
///             println!("{:?} now has version {}", change.key, change.version);
///         }
///         Ok(())
///     }
/// }
/// ```
pub trait Participant: Send + Sync + 'static {
    /// Checks whether `changes` may be applied. The objects are locked, and this method must not
    /// change anything.
    ///
    /// # Errors
    ///
    /// Return an error to reject the changes. The whole transaction then aborts at all servers.
    fn check(&self, changes: &[Change<'_>]) -> Result<(), Rejected>;

    /// Applies `changes`, which must be durable when this method returns.
    ///
    /// After a crash or an error, the method is called again until it succeeds, so it must be
    /// idempotent. Store each object's version with its data, and skip a change whose version is
    /// not higher than the stored one.
    ///
    /// # Errors
    ///
    /// Return an error if the changes cannot be applied now. The objects stay locked, and the call
    /// is retried.
    fn apply(&self, changes: &[Change<'_>]) -> io::Result<()>;
}

/// The application participants of an object server, by key prefix.
#[derive(Clone, Default)]
pub(crate) struct Participants(Vec<(Vec<u8>, Arc<dyn Participant>)>);

impl core::fmt::Debug for Participants {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let prefixes = self.0.iter();
        let prefixes = prefixes.map(|(prefix, _)| String::from_utf8_lossy(prefix));
        f.debug_list().entries(prefixes).finish()
    }
}

/// A pending call to the application participants.
#[derive(Debug)]
pub(super) enum Job {
    Check(PartId, Attempt, Arc<Part>),
    Apply(PartId, Version, Arc<Part>),
}

impl Participants {
    pub(crate) fn add(&mut self, prefix: &[u8], participant: Arc<dyn Participant>) {
        self.0.push((prefix.into(), participant));
        // Sort by descending length, so that the longest matching prefix is found first.
        self.0
            .sort_by_key(|(prefix, _)| std::cmp::Reverse(prefix.len()));
    }

    fn of(&self, key: &[u8]) -> Option<usize> {
        let mut all = self.0.iter();
        // Keys that store a lock's high-water mark never belong to a participant, even one with an
        // empty prefix.
        all.position(|(prefix, _)| {
            key.starts_with(prefix) && !key.starts_with(crate::objects::MARK)
        })
    }

    /// Returns `true` if `part` writes an object that belongs to a participant.
    pub(super) fn are_affected_by(&self, part: &Part) -> bool {
        let mut steps = part.steps.iter();
        !self.0.is_empty()
            && steps.any(|step| step.operation.is_write() && self.of(step.key.as_bytes()).is_some())
    }

    /// Calls `f` for each affected participant with that participant's changes.
    fn each<E>(
        &self,
        part: &Part,
        version: Version,
        f: impl Fn(&dyn Participant, &[Change<'_>]) -> Result<(), E>,
    ) -> Result<(), E> {
        for (index, (_, participant)) in self.0.iter().enumerate() {
            let steps = part.steps.iter();
            let steps = steps.filter(|step| self.of(step.key.as_bytes()) == Some(index));
            let changes = steps.filter_map(|step| {
                let value = match &step.operation {
                    Operation::Put(value) => Some(&**value),
                    Operation::Delete => None,
                    Operation::Read
                    | Operation::Expect(_)
                    | Operation::Fence(_)
                    | Operation::Add(_) => return None,
                };
                let key = step.key.as_bytes();
                Some(Change {
                    key,
                    value,
                    version,
                })
            });
            let changes: Vec<_> = changes.collect();
            if !changes.is_empty() {
                f(&**participant, &changes)?;
            }
        }
        Ok(())
    }

    /// Runs `job` in the background, and sends the result to the driver.
    pub(super) fn start(&self, job: Job, executor: &Executor, events: mpsc::Sender<ObjectEvent>) {
        let (all, executor) = (self.clone(), executor.clone());
        executor.clone().spawn(async move {
            let input = match job {
                Job::Check(id, attempt, part) => {
                    let check = move || {
                        all.each(&part, 0, |participant, changes| participant.check(changes))
                    };
                    // A panic counts as a rejection.
                    let verdict = executor.spawn_blocking(check).await;
                    let verdict = verdict.unwrap_or_else(|error| Err(Rejected(error.to_string())));
                    let verdict = verdict.map_err(|Rejected(why)| why.into());
                    Input::Checked {
                        id,
                        attempt,
                        verdict,
                    }
                }
                Job::Apply(id, version, part) => {
                    let mut backoff = Backoff::new(AGAIN, AGAIN_MAX);
                    loop {
                        let (all, part) = (all.clone(), Arc::clone(&part));
                        let apply = move || {
                            all.each(&part, version, |participant, changes| participant.apply(changes))
                        };
                        let applied = executor.spawn_blocking(apply).await;
                        let applied = applied.map_err(io::Error::other).and_then(|applied| applied);
                        let Err(error) = applied else {
                            break Input::Applied(id);
                        };
                        tracing::error!(target: LOG_TARGET, transaction = %id.transaction, %error, "a participant cannot apply its changes: their objects stay locked");
                        tokio::time::sleep(backoff.next_exact_pause()).await;
                    }
                }
            };
            // If the server has stopped, it resumes the transaction at the next start.
            let _ = events.send(ObjectEvent::Input(input));
        });
    }
}
