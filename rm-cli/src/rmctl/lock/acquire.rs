//! All-or-nothing acquisition of several locks under one deadline.
//!
//! [`Client::lock_all`] acquires the locks in name order and releases them all on failure. Code
//! that acquires locks one at a time must use the same order.

use std::future::Future as _;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use rm_core::error::LostReason;
use rm_core::id::{Boot, ResourceKey, TypeId};
use rm_core::message::BlockerKind;
use rm_core::resource::ResourceType as _;
use rm_core::runtime::{Domain, Holder, PathFence};
use rm_node::Client;
use rm_node::internal::any_lock::AnyMode;
use rm_node::internal::{BEFORE_RESTART, ClientExt as _};
use rm_node::objects::operation::{Operation, OperationError};
use rm_rwlock::all::{AllGuards, LOCKS_MAX, LockAllError, LockSpec, LostLock};
use rm_rwlock::{AcquireError, LockMode, RwLockType};

use super::causes::{self, Awaited, Cause, CauseFilter};
use super::in_turn::GuardsInTurn;
use super::selection::Selection;
use super::{environment, files};
use crate::args::ModeArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{self, Output};
use crate::remote::wait_limit::CommandWait;

/// A try request that fails after this long without naming a blocker has received no answer.
const UNANSWERED_AFTER: Duration = Duration::from_millis(900);

/// A command's request for locks, apart from their names.
#[derive(Clone, Copy)]
pub(crate) struct LockRequest<'a> {
    pub(crate) client: &'a Client,
    pub(crate) endpoints: &'a [String],
    /// The type and mode of the locks.
    pub(crate) selection: Selection,
    /// The other flags of the request.
    pub(crate) args: &'a ModeArgs,
    pub(crate) limit: CommandWait,
    pub(crate) output: Output,
}

/// A set of held locks, sorted by name.
#[derive(Debug)]
pub(crate) struct Taken {
    guards: Guards,
    /// Used to look up why a lock was forcibly released. `None` for file locks and `rmctl op run`.
    domain: Option<Domain>,
    /// The addresses of the lock service.
    pub(super) issuer: Vec<String>,
    /// The incarnation by which nested calls name this one. `None` for file locks and `--close`.
    pub(super) boot: Option<Boot>,
}

#[derive(Debug)]
enum Guards {
    ReadWrite(AllGuards, LockMode),
    InTurn(GuardsInTurn, AnyMode),
    Files(files::FileNames),
    Operation(Box<Working>),
}

/// The failure of a request for locks.
enum Denial {
    Confirmed(Failure),
    /// The lock was free when the failure was examined.
    NowFree(Failure),
}

/// The outcome of the try request that examines a failure.
enum TryOutcome {
    Granted,
    Busy,
    Unanswered,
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
pub(crate) fn in_order<N: Clone + Ord>(
    names: &[N],
    bytes: fn(&N) -> &[u8],
) -> Result<Vec<N>, Failure> {
    let mut names = names.to_vec();
    names.sort_unstable();
    names.dedup();
    let has_newline = |name: &N| bytes(name).contains(&b'\n');
    if names.len() > 1 && names.iter().any(has_newline) {
        let error = "a name that contains a line break must be locked on its own, because RM_LOCK has \
         one line per name";
        return Err(Failure::usage(error));
    }
    if names.len() > LOCKS_MAX {
        let error = format!(
            "cannot acquire {} locks together: the limit is {LOCKS_MAX}",
            names.len()
        );
        return Err(Failure::usage(error));
    }
    Ok(names)
}

impl LockRequest<'_> {
    /// Acquires all the locks. This function is cancel safe: dropping the future releases any locks
    /// acquired so far.
    pub(crate) async fn take(self, names: &[ResourceKey]) -> Result<Taken, Failure> {
        self.limit.retry(|| self.take_once(names)).await
    }

    async fn take_once(self, names: &[ResourceKey]) -> Result<Taken, Failure> {
        let conflict = Exit(self.args.conflict_exit_code);
        let awaited = Awaited {
            endpoints: self.endpoints,
            lock: self.selection,
            names,
        };

        // A failover can end while a failure is being explained. A free lock is not reported as
        // busy.
        let mut outcome = self.request(awaited).await;
        if self.args.is_try() && matches!(outcome, Err(Denial::NowFree(_))) {
            outcome = self.request(awaited).await;
        }
        let guards =
            outcome.map_err(|(Denial::Confirmed(failure) | Denial::NowFree(failure))| failure)?;

        let mut taken = Taken::new(guards).issued_by(self.endpoints, self.client);
        taken.domain = Some(self.client.domain().clone());
        // An earlier lock can be lost during the wait for a later one.
        if let Some(LostLock { name, why }) = taken.current_loss() {
            let why = AcquireError::SessionLost(why);
            return Err(Failure::acquire(&output::readable(&name), &why, conflict));
        }
        Ok(taken)
    }

    /// Requests the locks once, and explains a failure.
    async fn request(self, awaited: Awaited<'_>) -> Result<Guards, Denial> {
        let done = tokio::select! {
            done = self.ask(awaited.names, self.limit.for_request()) => done,
            name = causes::closed(awaited), if self.args.is_try() => Err(LockAllError::Lock {
                name: name.as_bytes().into(),
                why: AcquireError::Busy { holders: Vec::new() },
            }),
            () = causes::tell(self.client, awaited, self.output) => {
                unreachable!("this future never completes")
            }
        };

        match done {
            Ok(guards) => Ok(guards),
            Err(LockAllError::Lock { name, why }) => {
                let key = ResourceKey::new(&name).map_err(Failure::usage);
                let names = &[key.map_err(Denial::Confirmed)?];
                Err(self.explain(Awaited { names, ..awaited }, why).await)
            }
            Err(error) => Err(Denial::Confirmed(Failure::usage(error))),
        }
    }

    /// Builds the failure for the one lock in `awaited`. A lock is reported as busy only if a
    /// server has answered.
    async fn explain(self, awaited: Awaited<'_>, mut why: AcquireError) -> Denial {
        let name = output::readable(awaited.names[0].as_bytes());
        let (mut cause, type_id) = (None, awaited.lock.type_id());
        let mut denial: fn(Failure) -> Denial = Denial::Confirmed;
        if why == AcquireError::Unavailable {
            let client = self.client;
            let refusal = client.refusal().map(|refusal| refusal.to_string());
            let refusal = refusal.as_deref().map(output::escape_text);
            let unreachable = || client.describe_unreachable_root(type_id, &awaited.names[0]);
            cause = match refusal.or_else(unreachable) {
                Some(text) => Some(Cause::Closed(text)),
                None => causes::find(awaited, CauseFilter::Trouble).await,
            };
        } else if let AcquireError::Busy { holders } | AcquireError::Timeout { holders, .. } =
            &mut why
            // The error may name only the holder's node, so query the server for details.
            && !holders.iter().any(|one| one.kind == BlockerKind::Holder && !one.mode.is_empty())
        {
            // Time is left only with both `-n` and `-w`, where the cause decides whether to try
            // again.
            let time_left = self.limit.left().unwrap_or_default();
            let found = causes::try_find(awaited, CauseFilter::Anything, time_left).await;
            let has_timed_out = found.is_err();
            let is_holder =
                |one: &Holder| one.kind == BlockerKind::Holder && one.node != BEFORE_RESTART;
            cause = match found.ok().flatten() {
                Some(Cause::Recovering(_)) if holders.iter().any(is_holder) => None,
                found => found,
            };
            if cause.is_some() {
                holders.clear();
            } else if !time_left.is_zero()
                || holders.iter().all(|one| one.kind == BlockerKind::Older)
            {
                // The blocker may have left, or its lease may have expired, during the diagnosis.
                match self.try_again(awaited.names, has_timed_out).await {
                    TryOutcome::Granted => denial = Denial::NowFree,
                    TryOutcome::Busy => {}
                    TryOutcome::Unanswered => {
                        cause = Some(Cause::Closed("its server is not responding".into()));
                    }
                }
            }
        }
        denial(failure_of(&name, &why, cause, self.args))
    }

    /// Checks whether a server answers a try request. Unlike a query, the request passes through an
    /// agent, so this also works if only the agent may connect to the server.
    async fn try_again(self, names: &[ResourceKey], has_query_timed_out: bool) -> TryOutcome {
        let started = Instant::now();
        let Err(LockAllError::Lock { why, .. }) = self.ask(names, Some(Duration::ZERO)).await
        else {
            return TryOutcome::Granted;
        };

        let is_answered = match why.holders() {
            [] => why != AcquireError::Unavailable && started.elapsed() < UNANSWERED_AFTER,
            // An agent reports an older request without asking the server.
            blockers => {
                !has_query_timed_out || blockers.iter().any(|one| one.kind != BlockerKind::Older)
            }
        };
        if is_answered {
            TryOutcome::Busy
        } else {
            TryOutcome::Unanswered
        }
    }

    /// Requests the locks. A `wait` of zero makes try requests.
    async fn ask(
        self,
        names: &[ResourceKey],
        wait: Option<Duration>,
    ) -> Result<Guards, LockAllError> {
        let label = self.args.label.as_deref();
        let mode = match self.selection {
            Selection(AnyMode::ReadWrite(mode)) => mode,
            Selection(lock) => {
                let guards = GuardsInTurn::take(self.client, names, lock, label, wait).await?;
                return Ok(Guards::InTurn(guards, lock));
            }
        };
        let named = names
            .iter()
            .map(|name| LockSpec::new(name.as_bytes(), mode));
        let request = match wait {
            Some(wait) => self.client.lock_all(named).timeout(wait),
            None => self.client.lock_all(named),
        };
        // Without a label, prefetched credit would be taken on the fast path, whose holds do not
        // report their mode to other clients.
        let mut request = request.label(label.unwrap_or_default());
        if self.args.standby {
            request = request.standby();
        }
        Ok(Guards::ReadWrite(request.await?, mode))
    }
}

/// Builds the failure of a request for the lock `name`, whose exit code tells contention from an
/// outage.
fn failure_of(name: &str, why: &AcquireError, cause: Option<Cause>, args: &ModeArgs) -> Failure {
    let mut failure = Failure::acquire(name, why, Exit(args.conflict_exit_code));

    // A node that died with cached credit must not make every host skip its cron job.
    let is_unresponsive = match &cause {
        Some(cause) => matches!(cause, Cause::Unresponsive(_)),
        None => (why.holders().iter()).any(|holder| holder.kind == BlockerKind::Silent),
    };
    if is_unresponsive && args.is_try() && args.wait.is_some_and(|wait| !wait.is_zero()) {
        failure.exit = Exit::UNAVAILABLE;
    }

    match cause {
        Some(Cause::Busy(text) | Cause::Unresponsive(text)) => {
            failure.error = with_cause(&failure.error, &text);
        }
        Some(Cause::Recovering(text) | Cause::Closed(text)) => {
            failure = Failure::unavailable(format_args!("lock '{name}': {text}"))
                .hint("the lock has no known holder; try again later");
        }
        None => {}
    }
    failure
}

/// Appends the `cause` that a query has found to `error`, which then no longer calls it unknown.
fn with_cause(error: &str, cause: &str) -> String {
    let known = error.strip_suffix("; the holder is unknown");
    format!("{}: {cause}", known.unwrap_or(error))
}

impl From<files::FileNames> for Taken {
    fn from(guards: files::FileNames) -> Self {
        Self::new(Guards::Files(guards))
    }
}

impl From<Working> for Taken {
    fn from(working: Working) -> Self {
        Self::new(Guards::Operation(Box::new(working)))
    }
}

impl Taken {
    const fn new(guards: Guards) -> Self {
        Self {
            guards,
            domain: None,
            issuer: Vec::new(),
            boot: None,
        }
    }

    /// Records that the locks come from the lock service at `endpoints`.
    pub(crate) fn issued_by(mut self, endpoints: &[String], client: &Client) -> Self {
        self.issuer = environment::portable_addresses(endpoints);
        self.boot = Some(client.boot());
        // Record the other cluster members too, because the locks can outlive the members at
        // `endpoints`.
        let view = client.domain().view();
        let cluster = view.filter(|view| view.members().len() > 1);
        for member in cluster.iter().flat_map(|view| view.members()) {
            if !self.issuer.contains(&member.address) {
                self.issuer.push(member.address.clone());
            }
        }
        self
    }

    /// Returns the resource type of the locks.
    pub(crate) const fn type_id(&self) -> TypeId {
        match self.guards {
            Guards::ReadWrite(..) | Guards::Files(_) | Guards::Operation(_) => RwLockType::ID,
            Guards::InTurn(_, lock) => lock.type_id(),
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
    pub(crate) fn mode(&self) -> &'static str {
        match &self.guards {
            Guards::ReadWrite(_, mode) => mode.name(),
            Guards::InTurn(_, lock) => lock.name(),
            Guards::Files(guards) => guards.mode(),
            Guards::Operation(_) => LockMode::Write.name(),
        }
    }

    /// Returns `true` if the mode conflicts with no mode, so that its tokens cannot protect a write.
    pub(crate) fn is_null(&self) -> bool {
        matches!(self.guards, Guards::InTurn(_, lock) if Selection(lock).is_null())
    }

    /// Returns each lock name with its fencing token. The token of a file lock is 0.
    pub(crate) fn fences(&self) -> Vec<(&[u8], u64)> {
        match &self.guards {
            Guards::ReadWrite(guards, _) => {
                let guards = guards.iter();
                guards.map(|(name, guard)| (name, guard.fence())).collect()
            }
            Guards::InTurn(guards, _) => guards.fences().collect(),
            Guards::Files(guards) => guards.names().map(|name| (name, 0)).collect(),
            Guards::Operation(working) => {
                let tokens = working.tokens.iter();
                tokens.map(|(name, token)| (&name[..], *token)).collect()
            }
        }
    }

    /// Returns the tokens of all levels of a path, or an empty list for another type.
    pub(crate) fn path_fences(&self) -> Vec<PathFence> {
        match &self.guards {
            Guards::InTurn(guards, _) => guards.path_fences(),
            Guards::ReadWrite(..) | Guards::Files(_) | Guards::Operation(_) => Vec::new(),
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
            Guards::InTurn(guards, _) => guards.valid_for(),
            Guards::Files(_) => None,
            Guards::Operation(working) => working.operation.valid_for(),
        }
    }

    /// Returns `true` unless all the locks are lost.
    pub(crate) fn has_valid_lock(&self) -> bool {
        match &self.guards {
            Guards::ReadWrite(guards, _) => guards.iter().any(|(_, guard)| guard.is_valid()),
            Guards::InTurn(guards, _) => guards.has_valid_lock(),
            Guards::Files(_) => true,
            Guards::Operation(working) => working.operation.is_valid(),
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
            Guards::InTurn(guards, _) => guards.lost().await,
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
    fn timeout_with_a_cause_does_not_call_the_holder_unknown() {
        let timeout = AcquireError::Timeout {
            waited: Duration::from_secs(2),
            holders: Vec::new(),
            ahead: 0,
        };
        let text = with_cause(&timeout.to_string(), "web-1 holds it");
        assert_eq!(text, "not granted within 2.0s: web-1 holds it");
    }

    #[test]
    fn names_are_sorted_and_deduplicated() {
        let sorted = in_order(&keys(&["b", "a", "b"]), ResourceKey::as_bytes).unwrap();
        assert_eq!(sorted, keys(&["a", "b"]));
    }

    #[test]
    fn a_line_break_in_one_of_several_names_is_refused() {
        assert!(in_order(&keys(&["a\nb"]), ResourceKey::as_bytes).is_ok());
        let failure = in_order(&keys(&["a\nb", "c"]), ResourceKey::as_bytes).unwrap_err();
        assert_eq!(failure.exit, Exit::USAGE);
    }
}
