//! The future for a request.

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
use crate::id::{Note, Token};
use crate::monitor::{self, Operation, RequestEnd};
use crate::resource::ResourceType;
use crate::runtime::context::transaction::LockTransaction;
use crate::runtime::error::AcquireError;
use crate::runtime::request::ask::{Ask, WaitMode};
use crate::runtime::resource::{Decided, HoldKey, Resource, ResourceRef, Started};
use crate::time::Time;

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
/// use std::time::Duration;
///
/// use rm_core::resource::ResourceType;
/// use rm_core::runtime::{Acquire, AcquireError, Ask, WaitMode, Resource};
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
    resource: Option<R>,
    ask: Ask<T::Level>,
    /// Boxed to keep the future small for requests that are granted immediately.
    waiting: Option<Box<PendingAcquire>>,
    /// Rarely used fields, boxed to keep the future small.
    rare: Option<Box<AcquireExtras<T, R>>>,
}

/// The rarely used fields of a request.
struct AcquireExtras<T: ResourceType, R: Deref<Target = Resource<T>>> {
    /// The outcome, saved while the task yields before returning it.
    early: Option<Outcome<T, R>>,
    /// The lock transaction that the request belongs to.
    transaction: Option<LockTransaction>,
}

type Outcome<T, R> = Result<Held<T, R>, AcquireError>;

/// A request that has been submitted and is waiting for a decision.
struct PendingAcquire {
    token: Token,
    since: Time,
    /// Tracing and metrics state, if either is enabled.
    watched: Option<RequestTelemetry>,
}

impl<T: ResourceType, R: ResourceRef<T>> Acquire<T, R> {
    /// Creates a request for `resource`. Nothing happens until the first poll.
    pub const fn new(resource: R, ask: Ask<T::Level>) -> Self {
        Self {
            resource: Some(resource),
            ask,
            waiting: None,
            rare: None,
        }
    }

    /// Sets a timeout, measured from the first poll. It has no effect on a `try` request.
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        if !matches!(self.ask.patience, WaitMode::Try) {
            self.ask.patience = WaitMode::AtMost(timeout);
        }
        self
    }

    /// Makes the request part of a lock transaction, which enables deadlock detection. The request
    /// gets its own hold instead of using the fast path.
    pub fn transaction(mut self, of: &LockTransaction) -> Self {
        // Always set a label, so that the request is not mistaken for one without options.
        self.ask
            .options()
            .label
            .get_or_insert_with(|| of.name().into());
        self.rare = Some(Box::new(AcquireExtras {
            early: None,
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

// No field is structurally pinned.
impl<T: ResourceType, R: ResourceRef<T>> Unpin for Acquire<T, R> {}

impl<T: ResourceType, R: ResourceRef<T>> Future for Acquire<T, R> {
    type Output = Outcome<T, R>;

    #[inline(always)]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        let Some(resource) = this.resource.as_ref() else {
            return this.end_early();
        };
        if this.waiting.is_none() {
            if resource.poll_ask(cx).is_pending() {
                return this.poll_early(cx);
            }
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
        this.poll_at_lock(cx)
    }
}

impl<T: ResourceType, R: ResourceRef<T>> Acquire<T, R> {
    /// Performs the first poll without the fast path, for lock types that have already tried
    /// [`Held::pass`] or do not use it.
    #[doc(hidden)]
    pub fn poll_slow_path(&mut self, cx: &mut Context<'_>) -> Poll<Outcome<T, R>> {
        match &self.resource {
            Some(resource) if resource.poll_ask(cx).is_pending() => self.poll_early(cx),
            _ => self.poll_at_lock(cx),
        }
    }

    #[doc(hidden)]
    pub fn poll_past_gate(&mut self, cx: &mut Context<'_>) -> Poll<Outcome<T, R>> {
        self.poll_slow_path(cx)
    }

    /// Submits the request before the task yields, so that later requests queue behind it.
    #[cold]
    fn poll_early(&mut self, cx: &Context<'_>) -> Poll<Outcome<T, R>> {
        let outcome = ready!(self.poll_at_lock(cx));
        self.rare = Some(Box::new(AcquireExtras {
            early: Some(outcome),
            transaction: None,
        }));
        Poll::Pending
    }

    #[cold]
    fn end_early(&mut self) -> Poll<Outcome<T, R>> {
        let early = self.rare.take().and_then(|rare| rare.early);
        Poll::Ready(
            match early.expect("a finished future is not polled again") {
                Ok(held) if held.resource.is_inherited() => Err(AcquireError::Inherited),
                outcome => outcome,
            },
        )
    }

    #[inline(never)]
    fn poll_at_lock(&mut self, cx: &Context<'_>) -> Poll<Result<Held<T, R>, AcquireError>> {
        let resource = self
            .resource
            .as_deref()
            .expect("a finished future is not polled again");
        if resource.is_inherited() {
            return Poll::Ready(Err(AcquireError::Inherited));
        }
        if self.waiting.is_none() {
            let request = (&self.ask.level, self.ask.patience);
            ready!(resource.poll_announce(cx, request, |mode| Operation::Acquire(mode)))?;
        }
        let decided = match &self.waiting {
            None if self.rare.is_none()
                && self.ask.is_plain()
                && !RequestTelemetry::may_be_traced() =>
            {
                match resource.take_or_start(&self.ask, cx.waker()) {
                    Started::Cached(claim, fence) => {
                        return Poll::Ready(Ok(self.hold(claim, fence)));
                    }
                    started => {
                        let watched = RequestTelemetry::untraced(resource, &self.ask);
                        self.on_started(started, watched)
                    }
                }
            }
            None if self.is_in_inherited_transaction() => {
                return Poll::Ready(Err(AcquireError::Inherited));
            }
            None => match resource.acquire_immediately(&self.ask) {
                Some((claim, fence)) => return Poll::Ready(Ok(self.hold(claim, fence))),
                None => self.start(cx),
            },
            Some(waiting) => match resource.poll(waiting.token, cx.waker()) {
                Poll::Pending => None,
                Poll::Ready((
                    Decided {
                        outcome,
                        released_by,
                    },
                    now,
                )) => Some(Resolution {
                    outcome: outcome.map(|fence| (HoldKey::Slot(waiting.token), fence)),
                    waited: now.since(waiting.since),
                    released_by,
                    watched: self.waiting.take().and_then(|waiting| waiting.watched),
                }),
            },
        };
        let Some(answer) = decided else {
            return Poll::Pending;
        };
        Poll::Ready(self.end(answer))
    }

    fn is_in_inherited_transaction(&self) -> bool {
        let transaction = self
            .rare
            .as_ref()
            .and_then(|rare| rare.transaction.as_ref());
        transaction.is_some_and(LockTransaction::is_inherited)
    }

    /// Submits the request to the resource. Returns `None` if the request has to wait.
    fn start(&mut self, cx: &Context<'_>) -> Option<Resolution> {
        let resource = self
            .resource
            .as_deref()
            .expect("an unfinished request has its resource");
        let (watched, trace) = RequestTelemetry::acquire(resource, &self.ask);
        let rare = self.rare.as_deref();
        let transaction = rare.and_then(|rare| rare.transaction.as_ref());
        let started = resource.start(&self.ask, (trace, transaction), cx.waker());
        self.on_started(started, watched)
    }

    /// Handles the result of submitting the request. Returns `None` if it has to wait.
    fn on_started(
        &mut self,
        started: Started,
        mut watched: Option<RequestTelemetry>,
    ) -> Option<Resolution> {
        let outcome = match started {
            Started::Cached(claim, fence) => {
                if let Some(watched) = watched.take() {
                    watched.on_cached(fence);
                }
                Ok((claim, fence))
            }
            Started::Granted(claim, fence) => Ok((claim, fence)),
            Started::Denied(why) => Err(why),
            Started::Waiting(token, ahead, since) => {
                if let Some(watched) = &watched {
                    watched.on_waiting(ahead);
                }
                self.waiting = Some(Box::new(PendingAcquire {
                    token,
                    since,
                    watched,
                }));
                return None;
            }
        };
        Some(Resolution {
            outcome,
            waited: Duration::ZERO,
            released_by: None,
            watched,
        })
    }

    fn end(&mut self, answer: Resolution) -> Result<Held<T, R>, AcquireError> {
        let Resolution {
            outcome,
            waited,
            released_by,
            watched,
        } = answer;
        match outcome {
            Ok((claim, fence)) => {
                let held = self.hold(claim, fence);
                if let Some(watched) = watched {
                    watched.on_granted(&held.resource, waited, fence, released_by.as_deref());
                }
                Ok(held)
            }
            Err(why) => {
                let resource = self.resource.take().expect("a request completes only once");
                let error = resource.explain(why, waited);
                monitor::on_request_end(resource.key(), RequestEnd::Failed(&error));
                if let Some(watched) = watched {
                    watched.on_failed(&resource, waited, &error);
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
            if let Some(watched) = waiting.watched {
                let waited = resource.context().host.now().since(waiting.since);
                watched.on_cancelled(resource, waited);
            }
        }
    }

    fn hold(&mut self, claim: HoldKey, fence: u64) -> Held<T, R> {
        let resource = self.resource.take().expect("a request completes only once");
        resource.announce_grant(fence);
        Held::new(resource, claim, fence)
    }
}

/// The outcome of a request, with the details to report for tracing and metrics.
struct Resolution {
    outcome: Result<(HoldKey, u64), Denied>,
    waited: Duration,
    /// The last holder that released the credit, if that holder belongs to a distributed trace.
    released_by: Option<Arc<Note>>,
    watched: Option<RequestTelemetry>,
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
