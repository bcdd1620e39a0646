//! The table of holds, and the task that drives each one.
//!
//! **Invariant.** A guard is dropped only after its caller's `DELETE`, its caller's exit, or the end
//! of its [`ProxyLease`]. The table owns the guard, so the end of the runtime does not drop it.

use std::collections::{HashMap, VecDeque};
use std::future::{pending, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;
use std::time::Duration;

use rm_core::runtime::AcquireError;
use rm_core::session::ProxyLease;
use rm_core::time::Time;
use rm_node::clock::BootClock;
use rm_node::internal::any_lock::AnyGuard;
use rm_node::internal::{ClientExt as _, Promise, task};
use rm_process::Unpoisoned as _;
use tokio::sync::Notify;

use super::LockApi;
use super::request::HoldRequest;

/// How long the ID of an ended hold is remembered, and the maximum number of such IDs. If a delayed
/// `PUT` arrives later, its hold only expires.
const ENDED_TIME: Duration = Duration::from_secs(60);
const ENDED_MAX: usize = 65_536;

/// Maximum interval between checks of a deadline, because timers stop during a suspend.
const NAP_MAX: Duration = Duration::from_secs(1);

const UNKNOWN: &str = "the hold is unknown: it has expired, or it belongs to another agent";

pub(super) struct ApiHolds {
    pub(super) most: usize,
    table: Mutex<HoldTable>,
}

#[derive(Default)]
struct HoldTable {
    live: HashMap<Arc<str>, Arc<ApiHold>>,
    ended: HashMap<Arc<str>, HoldEnd>,
    ended_order: VecDeque<(Time, Arc<str>)>,
}

pub(super) struct ApiHold {
    id: Arc<str>,
    pub(super) request: HoldRequest,
    state: Mutex<(ApiHoldState, ProxyLease)>,
    changed: Notify,
}

enum ApiHoldState {
    Waiting,
    Held(ProxiedLock),
    /// The caller may not know of the loss yet, so the credit is kept.
    Lost(
        Arc<str>,
        #[expect(dead_code, reason = "it is only kept")] ProxiedLock,
    ),
    Ended(HoldEnd),
}

/// The promises come first, so that a deferred revocation takes effect before the release.
struct ProxiedLock {
    promises: Vec<Promise>,
    guard: Box<dyn AnyGuard>,
}

#[derive(Clone, Debug)]
pub(super) enum HoldEnd {
    Released,
    Lost(Arc<str>),
    Refused(Arc<AcquireError>),
}

/// The state of a hold, as reported to its caller.
pub(super) enum HoldStatus {
    Waiting,
    Held { fence: u64, validity: Duration },
    Over(HoldEnd),
}

/// The state that a caller knows, and that it need not be told immediately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum KnownState {
    Waiting,
    Held,
}

/// The reason why a `PUT` gets no hold.
pub(super) enum NotStarted {
    Ended(HoldEnd),
    OtherBody,
    TooMany,
    Unwatchable(io::Error),
}

pub(super) fn now() -> Time {
    BootClock::new().now()
}

impl ApiHolds {
    pub(super) fn new(most: usize) -> Self {
        let table = Mutex::default();
        Self { most, table }
    }

    fn table(&self) -> MutexGuard<'_, HoldTable> {
        self.table.lock().unpoisoned()
    }

    /// Returns the hold with this ID, or how it has ended.
    pub(super) fn find(&self, id: &str) -> Result<Arc<ApiHold>, HoldEnd> {
        let table = self.table();
        let ended = || {
            table
                .ended
                .get(id)
                .cloned()
                .unwrap_or_else(|| HoldEnd::Lost(UNKNOWN.into()))
        };
        table.live.get(id).cloned().ok_or_else(ended)
    }

    /// Ends a hold at its caller's request. An unknown ID is remembered, in case its `PUT` is late.
    pub(super) fn release(&self, id: &str) -> HoldEnd {
        let end = match self.find(id) {
            Ok(hold) => return self.end(&hold, HoldEnd::Released),
            Err(end) => end,
        };
        self.table().remember(id.into(), end.clone());
        end
    }

    /// Ends a hold, and returns the first cause. That is a loss if the lock had been lost.
    fn end(&self, hold: &ApiHold, cause: HoldEnd) -> HoldEnd {
        let mut state = hold.state();
        let end = match &state.0 {
            ApiHoldState::Ended(earlier) => return earlier.clone(),
            ApiHoldState::Lost(reason, _) => HoldEnd::Lost(Arc::clone(reason)),
            ApiHoldState::Held(lock) => lock.loss().map_or(cause, HoldEnd::Lost),
            ApiHoldState::Waiting => cause,
        };
        let released = std::mem::replace(&mut state.0, ApiHoldState::Ended(end.clone()));
        drop(state);
        drop(released);
        hold.changed.notify_waiters();
        let mut table = self.table();
        table.live.remove(&hold.id);
        table.remember(Arc::clone(&hold.id), end.clone());
        end
    }
}

impl HoldTable {
    fn remember(&mut self, id: Arc<str>, end: HoldEnd) {
        let now = now();
        while let Some((since, oldest)) = self.ended_order.front()
            && (self.ended_order.len() >= ENDED_MAX || now.since(*since) > ENDED_TIME)
        {
            self.ended.remove(oldest);
            self.ended_order.pop_front();
        }
        if self.ended.insert(Arc::clone(&id), end).is_none() {
            self.ended_order.push_back((now, id));
        }
    }
}

impl LockApi {
    /// Returns the hold with this ID, and starts it if it is new.
    pub(super) fn start(
        &'static self,
        id: &str,
        request: HoldRequest,
        received: Time,
    ) -> Result<Arc<ApiHold>, NotStarted> {
        let mut table = self.holds.table();
        match (table.live.get(id), table.ended.get(id)) {
            (Some(hold), _) if request.repeats(&hold.request) => return Ok(Arc::clone(hold)),
            (Some(_), _) => return Err(NotStarted::OtherBody),
            (None, Some(end)) => return Err(NotStarted::Ended(end.clone())),
            (None, None) if table.live.len() >= self.holds.most => return Err(NotStarted::TooMany),
            (None, None) => {}
        }
        let exit = watch_exit(request.process).map_err(NotStarted::Unwatchable)?;
        let hold = Arc::new(ApiHold {
            id: id.into(),
            state: Mutex::new((
                ApiHoldState::Waiting,
                ProxyLease::new(request.terms, received),
            )),
            request,
            changed: Notify::new(),
        });
        table.live.insert(Arc::clone(&hold.id), Arc::clone(&hold));
        let driven = Arc::clone(&hold);
        task::spawn(async move {
            let cause = tokio::select! {
                biased;
                () = driven.wait_for(|state| matches!(state, ApiHoldState::Ended(_))) => return,
                error = self.acquire_and_watch(&driven) => HoldEnd::Refused(error.into()),
                () = exit => HoldEnd::Lost("the caller's process has exited".into()),
                () = driven.expired() => HoldEnd::Lost("the hold was not renewed in time".into()),
            };
            self.holds.end(&driven, cause);
        });
        Ok(hold)
    }

    /// Acquires the lock and records its loss. Returns only if the request fails.
    async fn acquire_and_watch(&self, hold: &ApiHold) -> AcquireError {
        let lock = match self.acquire(&hold.request).await {
            Ok(lock) => lock,
            Err(error) => return error,
        };
        let lost = lock.guard.loss_signal();
        let revoked = lock.promises.iter().map(|it| Box::pin(it.revoked()));
        let mut revoked: Vec<_> = revoked.collect();
        hold.change(|state| match state {
            ApiHoldState::Waiting => ApiHoldState::Held(lock),
            ended => ended,
        });
        let revoked = poll_fn(|cx| {
            let is_revoked = revoked
                .iter_mut()
                .any(|it| Pin::new(it).poll(cx).is_ready());
            if is_revoked {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        });
        tokio::select! {
            _ = lost => {}
            () = revoked => {}
        }
        hold.lose_if(ProxiedLock::loss);
        pending().await
    }

    async fn acquire(&self, request: &HoldRequest) -> Result<ProxiedLock, AcquireError> {
        let (started, label) = (now(), request.body.label.as_deref());
        let mut timeout = request.timeout;
        loop {
            let asked = request
                .mode
                .acquire(self.proxy.domain(), &request.name, label, timeout);
            match asked.await {
                Ok(guard) => {
                    let promise = |(key, _): &(_, _)| {
                        self.proxy
                            .promise(request.mode.type_id(), Clone::clone(key))
                    };
                    let promises = request.resources.iter().map(promise).collect();
                    let lock = ProxiedLock { promises, guard };
                    if lock.loss().is_none() {
                        return Ok(lock);
                    }
                    // A revoked lock stays cached until its earlier holders have ended.
                    let revoked = lock
                        .promises
                        .into_iter()
                        .find(|it| it.revocation().is_some());
                    drop(lock.guard);
                    if let Some(ended) = revoked.map(Promise::end) {
                        let ended = tokio::time::timeout(timeout.unwrap_or(Duration::MAX), ended);
                        ended.await.map_err(|_| AcquireError::Busy {
                            holders: Vec::new(),
                        })?;
                    }
                }
                Err(AcquireError::SessionLost(_)) => {}
                Err(error) => return Err(error),
            }
            timeout = request
                .timeout
                .map(|it| it.saturating_sub(now().since(started)));
            tokio::task::yield_now().await;
        }
    }

    /// Renews a hold for a request that arrived at `received`. If the hold's state is `known`, first
    /// waits for a change, for at most `longest`. Cancel safe.
    pub(super) async fn renew(
        &self,
        hold: &ApiHold,
        received: Time,
        known: Option<KnownState>,
        longest: Duration,
    ) -> HoldStatus {
        let answer_at = {
            let (state, lease) = &mut *hold.state();
            if matches!(state, ApiHoldState::Waiting) {
                lease.keep_waiting(received);
            }
            lease.answer_at(received)
        };
        let has_changed = hold.wait_for(|state| match state {
            ApiHoldState::Waiting => known != Some(KnownState::Waiting),
            ApiHoldState::Held(_) => known != Some(KnownState::Held),
            ApiHoldState::Lost(..) | ApiHoldState::Ended(_) => true,
        });
        let _ = tokio::time::timeout(answer_at.since(received).min(longest), has_changed).await;
        let forbidden = hold.request.check_rules(&self.node).err().map(Arc::from);
        hold.lose_if(|lock| lock.loss().or(forbidden));
        let (state, lease) = &mut *hold.state();
        match state {
            ApiHoldState::Waiting => HoldStatus::Waiting,
            ApiHoldState::Held(ProxiedLock { guard, .. }) => HoldStatus::Held {
                fence: guard.fence(),
                // The clock is read first, so that a pause here cannot extend the validity.
                validity: lease.grant(received, now(), guard.valid_for().unwrap_or_default()),
            },
            ApiHoldState::Lost(reason, _) => HoldStatus::Over(HoldEnd::Lost(Arc::clone(reason))),
            ApiHoldState::Ended(end) => HoldStatus::Over(end.clone()),
        }
    }
}

impl ApiHold {
    fn state(&self) -> MutexGuard<'_, (ApiHoldState, ProxyLease)> {
        self.state.lock().unpoisoned()
    }

    fn change(&self, change: impl FnOnce(ApiHoldState) -> ApiHoldState) {
        let state = &mut self.state().0;
        *state = change(std::mem::replace(state, ApiHoldState::Waiting));
        self.changed.notify_waiters();
    }

    /// Marks a held lock as lost if `reason` returns one.
    fn lose_if(&self, reason: impl FnOnce(&ProxiedLock) -> Option<Arc<str>>) {
        let reason = match &self.state().0 {
            ApiHoldState::Held(lock) => reason(lock),
            _ => None,
        };
        if let Some(reason) = reason {
            self.change(|state| match state {
                ApiHoldState::Held(lock) => ApiHoldState::Lost(reason, lock),
                other => other,
            });
            self.state().1.on_loss();
        }
    }

    async fn wait_for(&self, is_reached: impl Fn(&ApiHoldState) -> bool) {
        loop {
            let changed = self.changed.notified();
            if is_reached(&self.state().0) {
                return;
            }
            changed.await;
        }
    }

    /// Waits for the end of the lease. All tasks of the API share one thread, so no renewal can come
    /// between this and the end of the hold.
    async fn expired(&self) {
        loop {
            let left = self.state().1.kept_until().since(now());
            if left.is_zero() {
                return;
            }
            tokio::time::sleep(left.min(NAP_MAX)).await;
        }
    }
}

impl ProxiedLock {
    fn loss(&self) -> Option<Arc<str>> {
        let revocation = self.promises.iter().find_map(Promise::revocation);
        let revoked = revocation.map(|reason| format!("it was released by force: {reason}"));
        let lost = || self.guard.why_lost().map(|why| why.to_string());
        revoked.or_else(lost).map(Arc::from)
    }
}

/// Returns a future that completes when `process` has exited.
#[cfg(target_os = "linux")]
fn watch_exit(process: Option<i32>) -> io::Result<impl Future<Output = ()> + use<>> {
    use rm_node::internal::ExitWatch;
    use rustix::process::{Pid, PidfdFlags, pidfd_open};

    let open = |pid| ExitWatch::new(pidfd_open(pid, PidfdFlags::empty())?);
    let watch = process.and_then(Pid::from_raw).map(open).transpose()?;
    Ok(async move {
        match &watch {
            Some(watch) if watch.exited().await => {}
            Some(_) | None => pending().await,
        }
    })
}

#[cfg(not(target_os = "linux"))]
fn watch_exit(process: Option<i32>) -> io::Result<impl Future<Output = ()> + use<>> {
    process.map_or(Ok(pending()), |_| Err(io::ErrorKind::Unsupported.into()))
}
