//! Participants: storage of a program's own that takes part in transactions.
//!
//! The home keeps the changes until they are made, and their objects locked. So a participant needs no two-phase commit of its
//! own: fenced writes that may be repeated are enough.

use std::io;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use rm_txn::{Attempt, Input, Operation, Part, PartId, Version};
use thiserror::Error;

use super::driver::HomeEvent;
use crate::sys::backoff::Backoff;
use crate::sys::executor::Executor;

const LOG_TARGET: &str = "rm_net::objects::home::participants";

/// Changes that could not be made are tried again after so long; the pause doubles each time.
const AGAIN: Duration = Duration::from_millis(100);
const AGAIN_MAX: Duration = Duration::from_secs(30);

/// One change to an object of a participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change<'a> {
    /// The key of the object, as clients name it behind the node's name.
    pub key: &'a [u8],
    /// Its new value; `None`: it is deleted.
    pub value: Option<&'a [u8]>,
    /// The version that it gets: larger than all that it had. 0 while it is only checked.
    pub version: Version,
}

/// The refusal of a participant, which the client hears.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct Rejected(pub String);

/// The store of the objects whose keys begin with a certain prefix: a table, files, another service.
///
/// Its methods may block: each call has a thread of its own.
pub trait Participant: Send + Sync + 'static {
    /// May this be done? The objects are locked, and nothing changes yet.
    ///
    /// # Errors
    /// Whatever refuses the transaction: then nothing of it happens anywhere.
    fn check(&self, changes: &[Change<'_>]) -> Result<(), Rejected>;

    /// Does it; it is on disk when this returns. It is called again after a crash or an error, until it succeeds: a change whose version
    /// is not above the one that is kept with the data has been made already.
    ///
    /// # Errors
    /// Whatever keeps it from being done now. The objects stay locked, and it is tried again.
    fn apply(&self, changes: &[Change<'_>]) -> io::Result<()>;
}

/// The participants of a home, by their prefixes.
#[derive(Clone, Default)]
pub(crate) struct Participants(Vec<(Vec<u8>, Arc<dyn Participant>)>);

impl core::fmt::Debug for Participants {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let prefixes = self.0.iter();
        let prefixes = prefixes.map(|(prefix, _)| String::from_utf8_lossy(prefix));
        f.debug_list().entries(prefixes).finish()
    }
}

/// Something that a participant is to do.
#[derive(Debug)]
pub(super) enum Job {
    Check(PartId, Attempt, Arc<Part>),
    Apply(PartId, Version, Arc<Part>),
}

impl Participants {
    pub(crate) fn add(&mut self, prefix: &[u8], participant: Arc<dyn Participant>) {
        self.0.push((prefix.into(), participant));
        // The longest one that fits comes first.
        self.0
            .sort_by_key(|(prefix, _)| std::cmp::Reverse(prefix.len()));
    }

    fn of(&self, key: &[u8]) -> Option<usize> {
        let mut all = self.0.iter();
        // A fencing mark is not an object, even for a participant with an empty prefix.
        all.position(|(prefix, _)| {
            key.starts_with(prefix) && !key.starts_with(crate::objects::MARK)
        })
    }

    /// Returns whether one of them has to do with that part.
    pub(super) fn are_in(&self, part: &Part) -> bool {
        let mut steps = part.steps.iter();
        !self.0.is_empty()
            && steps.any(|step| step.operation.is_write() && self.of(step.key.as_bytes()).is_some())
    }

    /// Hands each its changes.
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

    /// Lets them do it, and tells the home when that is done.
    pub(super) fn start(&self, job: Job, executor: &Executor, events: mpsc::Sender<HomeEvent>) {
        let (all, executor) = (self.clone(), executor.clone());
        executor.clone().spawn(async move {
            let input = match job {
                Job::Check(id, attempt, part) => {
                    let check = move || {
                        all.each(&part, 0, |participant, changes| participant.check(changes))
                    };
                    // Who panics has not said that it can be done.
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
                        tracing::error!(target: LOG_TARGET, transaction = %id.transaction, %error, "a participant cannot make its changes: their objects stay locked");
                        tokio::time::sleep(backoff.next_exact_pause()).await;
                    }
                }
            };
            // The home may have stopped: then it goes on at the next start.
            let _ = events.send(HomeEvent::Input(input));
        });
    }
}
