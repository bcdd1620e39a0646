//! The future for a request.
//!
//! The first poll tries the lock-free fast path, and otherwise locks the resource's mutex. A
//! request that the cache cannot serve is submitted to the resource, and later polls check for its
//! outcome.

use core::fmt;
use core::future::Future;
use core::ops::Deref;
use core::pin::Pin;
use core::task::{Context, Poll, ready};
use core::time::Duration;
use std::sync::Arc;

use super::held::Held;
use super::request_span::RequestTelemetry;
use crate::error::Denied;
use crate::id::{Note, ResourceKey, Token, escape_reserved};
use crate::monitor::{self, Operation, RequestEnd};
use crate::resource::{ResourceType, escape_label};
use crate::runtime::context::transaction::LockTransaction;
use crate::runtime::error::AcquireError;
use crate::runtime::request::ask::{Ask, WaitMode};
use crate::runtime::resource::{Decided, HoldKey, Resource, ResourceRef, Started};
use crate::time::Time;
use crate::value::READ_ONLY_LABEL;

/// A future that requests credit from a resource and resolves to a [`Held`].
///
/// This is the low-level request that handles are built on. Applications use a handle instead, such
/// as the one that `Client::resource` returns for any resource type.
///
/// # Cancel safety
///
/// Dropping the future withdraws the request. If the request was already granted, the credit is
/// released and stays cached. A caller that drops the future and retries loses only its position in
/// the queue.
///
/// # Examples
///
/// ```
/// # mod rm_net { pub use rm_core as framework; }
/// use std::time::Duration;
///
/// use rm_net::framework::resource::ResourceType;
/// use rm_net::framework::runtime::{Acquire, AcquireError, Ask, WaitMode, Resource};
///
/// async fn use_briefly<T: ResourceType>(
///     resource: &Resource<T>,
///     level: T::Level,
/// ) -> Result<(), AcquireError> {
///     let ask = Ask::new(level).wait_mode(WaitMode::AtMost(Duration::from_secs(5)));
///     let held = Acquire::new(resource, ask).await?;
///     println!("fencing token: {}", held.fence());
///     Ok(())
/// }
/// ```
#[must_use = "futures do nothing unless polled"]
pub struct Acquire<T: ResourceType, R: ResourceRef<T>> {
    /// `Some` until the request is decided.
    resource: Option<R>,
    ask: Ask<T::Level>,
    /// Boxed to keep the future small for requests that are granted immediately.
    waiting: Option<Box<PendingAcquire>>,
    /// Rarely used fields, boxed to keep the future small.
    extras: Option<Box<AcquireExtras<T, R>>>,
}

/// The rarely used fields of a request.
struct AcquireExtras<T: ResourceType, R: Deref<Target = Resource<T>>> {
    /// The outcome, saved while the task yields before returning it.
    saved_outcome: Option<Outcome<T, R>>,
    /// The lock transaction that the request belongs to.
    transaction: Option<LockTransaction>,
}

type Outcome<T, R> = Result<Held<T, R>, AcquireError>;

/// A request that has been submitted and is waiting for a decision.
struct PendingAcquire {
    /// Identifies the request's slot in the resource.
    token: Token,
    /// The time at which the wait began.
    since: Time,
    /// Tracing and metrics state, if either is enabled.
    telemetry: Option<RequestTelemetry>,
}

impl<T: ResourceType, R: ResourceRef<T>> Acquire<T, R> {
    /// Creates a request for `resource`. Nothing happens until the first poll.
    pub const fn new(resource: R, ask: Ask<T::Level>) -> Self {
        Self {
            resource: Some(resource),
            ask,
            waiting: None,
            extras: None,
        }
    }

    /// Sets a timeout, measured from the first poll. It has no effect on a `try` request. A zero
    /// timeout makes the request a try.
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        if timeout.is_zero() {
            self.ask.patience = WaitMode::Try;
        } else if !matches!(self.ask.patience, WaitMode::Try) {
            self.ask.patience = WaitMode::AtMost(timeout);
        }
        self
    }

    /// Makes the request part of a lock transaction, which enables deadlock detection. The request
    /// gets its own hold instead of using the fast path.
    pub fn transaction(mut self, of: &LockTransaction) -> Self {
        // Always set a label, so that the request is not mistaken for one without options.
        if let Some(resource) = &self.resource {
            let label = &mut self.ask.options().label;
            label.get_or_insert_with(|| inherited_label::<T>(resource.key(), of));
        }

        self.extras = Some(Box::new(AcquireExtras {
            saved_outcome: None,
            transaction: Some(of.clone()),
        }));
        self
    }

    /// Returns the resource, or `None` once the request has been decided.
    #[must_use]
    pub const fn resource(&self) -> Option<&R> {
        self.resource.as_ref()
    }
}

/// Returns the label that a request for the resource `key` inherits from its lock transaction.
fn inherited_label<T: ResourceType>(key: &ResourceKey, transaction: &LockTransaction) -> String {
    // Only a request's own label can mark the request as a read.
    if T::PROTECTS_VALUE && transaction.name() == READ_ONLY_LABEL {
        return escape_reserved(READ_ONLY_LABEL);
    }

    let mut label = transaction.name().to_owned();
    escape_label::<T>(key, &mut label);
    label
}

// No field is structurally pinned.
impl<T: ResourceType, R: ResourceRef<T>> Unpin for Acquire<T, R> {}

impl<T: ResourceType, R: ResourceRef<T>> Future for Acquire<T, R> {
    type Output = Outcome<T, R>;

    #[inline(always)]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;

        // The resource is gone if the request was decided before the task yielded.
        let Some(resource) = this.resource.as_ref() else {
            return this.take_saved_outcome();
        };

        if this.waiting.is_none() {
            // A cached lock is always ready, so a task that acquires it in a loop would otherwise
            // never let the other tasks on its thread run.
            if resource.poll_ask(cx).is_pending() {
                return this.submit_and_yield(cx);
            }

            // The fast path cannot store options, because it does not track holds individually.
            if let Some(path) = this.ask.door
                && this.ask.options.is_none()
                && let Some((pass, fence)) = resource.pass_for(path, &this.ask.level)
            {
                let resource = this
                    .resource
                    .take()
                    .expect("the resource was checked above");
                return Poll::Ready(Ok(Held::new(resource, HoldKey::FastPath(pass), fence)));
            }
        }

        this.poll_with_mutex(cx)
    }
}

impl<T: ResourceType, R: ResourceRef<T>> Acquire<T, R> {
    /// Performs the first poll without the fast path, for lock types that have already tried
    /// [`Held::pass`] or do not use it.
    #[doc(hidden)]
    pub fn poll_slow_path(&mut self, cx: &mut Context<'_>) -> Poll<Outcome<T, R>> {
        match &self.resource {
            Some(resource) if resource.poll_ask(cx).is_pending() => self.submit_and_yield(cx),
            _ => self.poll_with_mutex(cx),
        }
    }

    /// Submits the request before the task yields, so that later requests queue behind it. An
    /// immediate outcome is saved for the next poll.
    #[cold]
    fn submit_and_yield(&mut self, cx: &Context<'_>) -> Poll<Outcome<T, R>> {
        let outcome = ready!(self.poll_with_mutex(cx));

        self.extras = Some(Box::new(AcquireExtras {
            saved_outcome: Some(outcome),
            transaction: None,
        }));
        Poll::Pending
    }

    /// Returns the outcome that `submit_and_yield` saved.
    #[cold]
    fn take_saved_outcome(&mut self) -> Poll<Outcome<T, R>> {
        let saved = self.extras.take().and_then(|extras| extras.saved_outcome);
        let outcome = saved.expect("a finished future is not polled again");

        // The process may have forked since the grant, and the hold belongs to the parent.
        Poll::Ready(match outcome {
            Ok(held) if held.resource.is_inherited() => Err(AcquireError::Inherited),
            outcome => outcome,
        })
    }

    /// Submits the request, or checks for its outcome if it is already waiting. Both lock the
    /// resource's mutex.
    #[inline(never)]
    fn poll_with_mutex(&mut self, cx: &Context<'_>) -> Poll<Outcome<T, R>> {
        let resource = self.resource.as_deref();
        let resource = resource.expect("a finished future is not polled again");

        // A forked child may have inherited the mutex in the locked state.
        if resource.is_inherited() {
            return Poll::Ready(Err(AcquireError::Inherited));
        }

        if self.waiting.is_none() {
            let operation: fn(&str, _) -> Operation<'_> =
                |mode, sharing| Operation::Acquire(mode, sharing);
            ready!(resource.poll_announce(cx, &self.ask.level, self.ask.patience, operation))?;
        }

        let resolution = match &self.waiting {
            // The ordinary first poll checks the cache and submits the request under one lock.
            None if self.extras.is_none()
                && self.ask.is_plain()
                && !RequestTelemetry::may_be_traced() =>
            {
                match resource.take_or_start(&self.ask, cx.waker()) {
                    Started::Cached(hold_key, fence) => {
                        return Poll::Ready(Ok(self.hold(hold_key, fence)));
                    }
                    started => {
                        let telemetry = RequestTelemetry::untraced(resource, &self.ask);
                        self.on_started(started, telemetry)
                    }
                }
            }
            None if self.is_in_inherited_transaction() => {
                return Poll::Ready(Err(AcquireError::Inherited));
            }
            // Any other first poll takes two steps. Creating a span calls external code, which must
            // not run under the mutex.
            None => match resource.acquire_immediately(&self.ask) {
                Some((hold_key, fence)) => return Poll::Ready(Ok(self.hold(hold_key, fence))),
                None => self.start(cx),
            },
            Some(waiting) => match resource.poll(waiting.token, cx.waker()) {
                Poll::Pending => None,
                Poll::Ready(Decided {
                    outcome,
                    released_by,
                }) => Some(Resolution {
                    // Only an error or the telemetry needs the clock.
                    waited: match outcome.is_err() || waiting.telemetry.is_some() {
                        true => resource.context().host.now().since(waiting.since),
                        false => Duration::ZERO,
                    },
                    outcome: outcome.map(|fence| (HoldKey::Slot(waiting.token), fence)),
                    released_by,
                    // Clearing `waiting` also keeps `drop` from abandoning the decided request.
                    telemetry: self.waiting.take().and_then(|waiting| waiting.telemetry),
                }),
            },
        };

        let Some(resolution) = resolution else {
            return Poll::Pending;
        };
        if let (Err(why), Some(resource)) = (&resolution.outcome, &self.resource)
            && resource.delays_denial(why, cx.waker())
        {
            return Poll::Pending;
        }
        Poll::Ready(self.finish(resolution))
    }

    /// Returns `true` if the request's lock transaction was inherited through `fork`.
    fn is_in_inherited_transaction(&self) -> bool {
        let extras = self.extras.as_deref();
        let transaction = extras.and_then(|extras| extras.transaction.as_ref());
        transaction.is_some_and(LockTransaction::is_inherited)
    }

    /// Submits the request to the resource. Returns `None` if the request has to wait.
    fn start(&mut self, cx: &Context<'_>) -> Option<Resolution> {
        let resource = self.resource.as_deref();
        let resource = resource.expect("an unfinished request has its resource");

        let (telemetry, trace) = RequestTelemetry::acquire(resource, &self.ask);
        let extras = self.extras.as_deref();
        let transaction = extras.and_then(|extras| extras.transaction.as_ref());

        let started = resource.start(&self.ask, trace, transaction, cx.waker());
        self.on_started(started, telemetry)
    }

    /// Handles the result of submitting the request. Returns `None` if it has to wait.
    fn on_started(
        &mut self,
        started: Started,
        mut telemetry: Option<RequestTelemetry>,
    ) -> Option<Resolution> {
        let outcome = match started {
            Started::Cached(hold_key, fence) => {
                if let Some(telemetry) = telemetry.take() {
                    telemetry.on_cached(fence);
                }
                Ok((hold_key, fence))
            }
            Started::Granted(hold_key, fence) => Ok((hold_key, fence)),
            Started::Denied(why) => Err(why),
            Started::Waiting(token, ahead, since) => {
                if let Some(telemetry) = &telemetry {
                    telemetry.on_waiting(ahead);
                }

                self.waiting = Some(Box::new(PendingAcquire {
                    token,
                    since,
                    telemetry,
                }));
                return None;
            }
        };

        Some(Resolution {
            outcome,
            waited: Duration::ZERO,
            released_by: None,
            telemetry,
        })
    }

    /// Reports the outcome to the monitor and the telemetry, and returns the hold or the error.
    fn finish(&mut self, resolution: Resolution) -> Outcome<T, R> {
        let (waited, telemetry) = (resolution.waited, resolution.telemetry);

        match resolution.outcome {
            Ok((hold_key, fence)) => {
                let held = self.hold(hold_key, fence);
                if let Some(telemetry) = telemetry {
                    let released_by = resolution.released_by.as_deref();
                    telemetry.on_granted(&held.resource, waited, fence, released_by);
                }
                Ok(held)
            }
            Err(why) => {
                let resource = self.resource.take().expect("a request completes only once");
                let error = resource.explain(why, waited);

                monitor::on_request_end(resource.key(), RequestEnd::Failed(&error));
                if let Some(telemetry) = telemetry {
                    telemetry.on_failed(&resource, waited, &error);
                }
                Err(error)
            }
        }
    }

    /// Withdraws a waiting request whose future is being dropped.
    #[cold]
    fn abandon(&mut self) {
        if let (Some(resource), Some(waiting)) = (&self.resource, self.waiting.take()) {
            if resource.is_inherited() {
                // In a forked child, leak the state. Dropping it would close its tracing span,
                // which takes the subscriber's locks.
                core::mem::forget(waiting);
                return;
            }

            resource.abandon(waiting.token);

            monitor::on_request_end(resource.key(), RequestEnd::Dropped);
            if let Some(telemetry) = waiting.telemetry {
                let waited = resource.context().host.now().since(waiting.since);
                telemetry.on_cancelled(resource, waited);
            }
        }
    }

    /// Completes a granted request by moving its resource into a new hold.
    fn hold(&mut self, hold_key: HoldKey, fence: u64) -> Held<T, R> {
        let resource = self.resource.take().expect("a request completes only once");
        resource.announce_grant(fence);
        Held::new(resource, hold_key, fence)
    }
}

/// The outcome of a request, with the details to report for tracing and metrics.
struct Resolution {
    /// The key and the fencing token of the hold, which has no [`Held`] yet.
    outcome: Result<(HoldKey, u64), Denied>,
    waited: Duration,
    /// The last holder that released the credit, if that holder belongs to a distributed trace.
    released_by: Option<Arc<Note>>,
    telemetry: Option<RequestTelemetry>,
}

impl<T: ResourceType, R: ResourceRef<T>> Drop for Acquire<T, R> {
    #[inline]
    fn drop(&mut self) {
        if self.waiting.is_some() {
            self.abandon();
        }
    }
}

impl<T: ResourceType, R: ResourceRef<T>> fmt::Debug for Acquire<T, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acquire")
            .field("ask", &self.ask)
            .finish_non_exhaustive()
    }
}
