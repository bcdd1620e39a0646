//! All-or-nothing acquisition of several locks under one deadline.
//!
//! [`Client::lock_all`] acquires the locks in name order and releases them all on failure. Code
//! that acquires locks one at a time must use the same order.

use std::future::Future as _;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rm_core::error::LostReason;
use rm_core::id::{ResourceKey, TypeId};
use rm_core::message::BlockerKind;
use rm_core::resource::ResourceType as _;
use rm_core::runtime::Domain;
use rm_dlm::{DlmType, Mode};
use rm_node::Client;
use rm_node::objects::operation::{Operation, OperationError};
use rm_rwlock::all::{AllGuards, LOCKS_MAX, LockAllError, LostLock, Named};
use rm_rwlock::{AcquireError, LockMode, RwLockType};

use super::causes::{self, Awaited, Cause, CauseFilter};
use super::{environment, files, six_modes};
use crate::args::ModeArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{self, Output};

/// A set of held locks, sorted by name.
#[derive(Debug)]
pub(crate) struct Taken {
    guards: Guards,
    /// Used to look up why a lock was forcibly released. `None` for file locks and `rmctl op run`.
    domain: Option<Domain>,
    /// The addresses of the lock service.
    issuer: Vec<String>,
}

#[derive(Debug)]
enum Guards {
    ReadWrite(AllGuards, LockMode),
    SixModes(six_modes::SixModeGuards, Mode),
    Files(files::FileGuards),
    Operation(Box<Working>),
}

/// An operation that `rmctl op run` has started, with the details that its command receives in
/// environment variables.
#[derive(Debug)]
pub(crate) struct Working {
    pub(crate) operation: Operation,
    /// The name and fencing token of each lock that the operation holds.
    pub(crate) tokens: Vec<(Vec<u8>, u64)>,
    /// The object server that stores the operation's journal.
    pub(crate) journal: Option<String>,
}

/// Sorts and deduplicates the names. Fails if there are too many names, or if there are several and
/// one of them contains a newline.
pub(crate) fn in_order(names: &[ResourceKey]) -> Result<Vec<ResourceKey>, Failure> {
    let mut names = names.to_vec();
    names.sort_unstable();
    names.dedup();
    let has_newline = |name: &ResourceKey| name.as_bytes().contains(&b'\n');
    if names.len() > 1 && names.iter().any(has_newline) {
        let error = "a name that contains a line break must be locked on its own, because RM_LOCK has \
         one line per name";
        return Err(Failure::new(Exit::USAGE, error));
    }
    if names.len() > LOCKS_MAX {
        let error = format_args!(
            "cannot acquire {} locks together: the limit is {LOCKS_MAX}",
            names.len()
        );
        return Err(Failure::new(Exit::USAGE, error));
    }
    Ok(names)
}

/// Acquires all the locks. This function is cancel safe: dropping the future releases any locks
/// acquired so far.
pub(crate) async fn take(
    client: &Client,
    endpoints: &[String],
    names: &[ResourceKey],
    wanted: &ModeArgs,
    output: Output,
) -> Result<Taken, Failure> {
    let conflict = Exit(wanted.conflict_exit_code);
    let awaited = Awaited {
        endpoints,
        type_id: wanted.mode.map_or(RwLockType::ID, |_| DlmType::ID),
        names,
    };
    let done = tokio::select! {
        done = ask(client, names, wanted) => done,
        name = causes::closed(awaited), if wanted.is_try() => Err(LockAllError::Lock {
            name: name.as_bytes().into(),
            why: AcquireError::Busy { holders: Vec::new() },
        }),
        () = causes::tell(client, awaited, output) => unreachable!("this future never completes"),
    };
    let guards = match done {
        Ok(guards) => guards,
        Err(LockAllError::Lock { name, mut why }) => {
            let key = ResourceKey::new(&name).ok();
            let mut cause = None;
            if let AcquireError::Busy { holders } | AcquireError::Timeout { holders, .. } = &mut why
                // The error may name only the holder's node, so query the server for details.
                && !holders.iter().any(|one| one.kind == BlockerKind::Holder && !one.mode.is_empty())
                && let Some(key) = key
            {
                let names = &[key];
                cause = causes::find(Awaited { names, ..awaited }, CauseFilter::Anything).await;
                if cause.is_some() {
                    holders.clear();
                }
            }
            let name = output::readable(&name);
            let mut failure = Failure::acquire(&name, &why, conflict);
            match cause {
                Some(Cause::Busy(text)) => failure.error = format!("{}: {text}", failure.error),
                Some(Cause::Closed(text)) => {
                    let error = format_args!("lock '{name}': {text}");
                    failure = Failure::new(Exit::UNAVAILABLE, error)
                        .hint("the lock has no known holder; try again later");
                }
                None => {}
            }
            return Err(failure);
        }
        Err(error) => return Err(Failure::new(Exit::USAGE, error)),
    };
    let domain = Some(client.domain().clone());
    let issuer = Vec::new();
    let taken = Taken {
        guards,
        domain,
        issuer,
    }
    .issued_by(endpoints, client);
    // An earlier lock can be lost during the wait for a later one.
    if let Some(LostLock { name, why }) = taken.current_loss() {
        let why = AcquireError::SessionLost(why);
        return Err(Failure::acquire(&output::readable(&name), &why, conflict));
    }
    Ok(taken)
}

async fn ask(
    client: &Client,
    names: &[ResourceKey],
    wanted: &ModeArgs,
) -> Result<Guards, LockAllError> {
    if let Some(mode) = wanted.mode {
        let guards = six_modes::SixModeGuards::take(client, names, mode, wanted).await?;
        return Ok(Guards::SixModes(guards, mode));
    }
    let mode = if wanted.shared {
        LockMode::Read
    } else {
        LockMode::Write
    };
    let named = names.iter().map(|name| Named::new(name.as_bytes(), mode));
    let mut request = if wanted.is_try() {
        client.try_lock_all(named)
    } else {
        client.lock_all(named)
    };
    if let Some(wait) = wanted.wait {
        request = request.timeout(wait);
    }
    if let Some(label) = &wanted.label {
        request = request.label(label);
    }
    Ok(Guards::ReadWrite(request.await?, mode))
}

impl From<files::FileGuards> for Taken {
    fn from(guards: files::FileGuards) -> Self {
        Self {
            guards: Guards::Files(guards),
            domain: None,
            issuer: Vec::new(),
        }
    }
}

impl From<Working> for Taken {
    fn from(working: Working) -> Self {
        Self {
            guards: Guards::Operation(Box::new(working)),
            domain: None,
            issuer: Vec::new(),
        }
    }
}

impl Taken {
    /// Records that the locks come from the lock service at `endpoints`.
    pub(crate) fn issued_by(mut self, endpoints: &[String], client: &Client) -> Self {
        self.issuer = environment::portable_addresses(endpoints);
        // Record the other cluster members too, because the locks can outlive the members at
        // `endpoints`.
        let cluster = client
            .domain()
            .view()
            .filter(|view| view.members().len() > 1);
        for member in cluster.iter().flat_map(|view| view.members()) {
            if !self.issuer.contains(&member.address) {
                self.issuer.push(member.address.clone());
            }
        }
        self
    }

    /// Returns the addresses of the lock service, if they were recorded.
    pub(crate) fn issuer(&self) -> &[String] {
        &self.issuer
    }

    /// Returns the resource type of the locks.
    pub(crate) const fn type_id(&self) -> TypeId {
        match self.guards {
            Guards::ReadWrite(..) | Guards::Files(_) | Guards::Operation(_) => RwLockType::ID,
            Guards::SixModes(..) => DlmType::ID,
        }
    }

    /// Returns the operation that holds the locks, if they were taken by `rmctl op run`.
    pub(crate) fn operation(&self) -> Option<&Working> {
        match &self.guards {
            Guards::Operation(working) => Some(working),
            _ => None,
        }
    }

    /// Returns the `rmctl op run` operation that holds the locks, if any, so that the caller can
    /// finish it.
    pub(crate) fn into_operation(self) -> Option<Operation> {
        match self.guards {
            Guards::Operation(working) => Some(working.operation),
            _ => None,
        }
    }

    /// Returns the name of the mode in which the locks are held.
    pub(crate) const fn mode(&self) -> &'static str {
        match &self.guards {
            Guards::ReadWrite(_, mode) => mode.name(),
            Guards::SixModes(_, mode) => mode.name(),
            Guards::Files(guards) => guards.mode(),
            Guards::Operation(_) => LockMode::Write.name(),
        }
    }

    /// Returns each lock name with its fencing token. The token of a file lock is 0.
    pub(crate) fn fences(&self) -> Vec<(&[u8], u64)> {
        match &self.guards {
            Guards::ReadWrite(guards, _) => {
                let guards = guards.iter();
                guards.map(|(name, guard)| (name, guard.fence())).collect()
            }
            Guards::SixModes(guards, _) => guards.fences().collect(),
            Guards::Files(guards) => guards.names().map(|name| (name, 0)).collect(),
            Guards::Operation(working) => {
                let tokens = working.tokens.iter();
                tokens.map(|(name, token)| (&name[..], *token)).collect()
            }
        }
    }

    /// Returns `true` if the locks have fencing tokens. File locks have none, because a live
    /// process cannot lose them.
    pub(crate) const fn is_fenced(&self) -> bool {
        !matches!(self.guards, Guards::Files(_))
    }

    /// Returns how much longer all the locks are valid, or `None` if no lease limits them.
    pub(crate) fn valid_for(&self) -> Option<Duration> {
        match &self.guards {
            Guards::ReadWrite(guards, _) => guards.valid_for(),
            Guards::SixModes(guards, _) => guards.valid_for(),
            Guards::Files(_) => None,
            Guards::Operation(working) => working.operation.valid_for(),
        }
    }

    /// Waits until any of the locks is lost, and returns a human-readable reason.
    pub(crate) async fn lost(&self) -> String {
        if let Guards::Operation(working) = &self.guards {
            working.operation.over().await;
            return OperationError::Over.to_string();
        }
        let lost = self.loss().await;
        self.describe(&lost)
    }

    async fn loss(&self) -> LostLock {
        match &self.guards {
            Guards::ReadWrite(guards, _) => guards.lost().await,
            Guards::SixModes(guards, _) => guards.lost().await,
            Guards::Files(_) | Guards::Operation(_) => std::future::pending().await,
        }
    }

    /// Returns the reason if any of the locks has been lost.
    pub(crate) fn why_lost(&self) -> Option<String> {
        if let Guards::Operation(working) = &self.guards {
            let is_over = !working.operation.is_valid();
            return is_over.then(|| OperationError::Over.to_string());
        }
        self.current_loss().map(|lost| self.describe(&lost))
    }

    /// Returns a lock that is already lost, without waiting.
    fn current_loss(&self) -> Option<LostLock> {
        let mut cx = Context::from_waker(Waker::noop());
        match pin!(self.loss()).as_mut().poll(&mut cx) {
            Poll::Ready(lost) => Some(lost),
            Poll::Pending => None,
        }
    }

    fn describe(&self, lost: &LostLock) -> String {
        let key = ResourceKey::new(&lost.name).ok();
        let reason = key.filter(|_| lost.why == LostReason::Revoked);
        let type_id = self.type_id();
        let reason = reason.and_then(|key| self.domain.as_ref()?.release_reason(type_id, &key));
        match reason {
            Some(reason) => format!("{lost}: {}", output::escape_text(&reason)),
            None => lost.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(names: &[&str]) -> Vec<ResourceKey> {
        let names = names.iter();
        names
            .map(|name| ResourceKey::new(name.as_bytes()).unwrap())
            .collect()
    }

    #[test]
    fn names_are_sorted_and_deduplicated() {
        let sorted = in_order(&keys(&["b", "a", "b"])).unwrap();
        assert_eq!(sorted, keys(&["a", "b"]));
    }

    #[test]
    fn a_line_break_in_one_of_several_names_is_refused() {
        assert!(in_order(&keys(&["a\nb"])).is_ok());
        let failure = in_order(&keys(&["a\nb", "c"])).unwrap_err();
        assert_eq!(failure.exit, Exit::USAGE);
    }
}
