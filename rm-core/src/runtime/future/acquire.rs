//! The future for a request, and the hold that a granted request produces.

use core::fmt;
use core::future::Future;
use core::ops::Deref;
use core::pin::Pin;
use core::sync::atomic::{AtomicU32, Ordering};
use core::task::{Context, Poll, ready};
use core::time::Duration;
use std::sync::Arc;

use super::request_span::RequestTelemetry;
use crate::error::{Denied, LostReason};
use crate::id::{Note, Token};
use crate::resource::ResourceType;
use crate::runtime::context::transaction::Transaction;
use crate::runtime::error::AcquireError;
use crate::runtime::fast_path::FastPath;
use crate::runtime::request::ask::Ask;
use crate::runtime::resource::{Decided, HoldKey, Resource, ResourceRef, Started};
use crate::time::Time;
use crate::value::{Value, WriteError};

/// A future that requests credit from a resource and resolves to a [`Held`].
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
    transaction: Option<Transaction>,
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

    /// Makes the request part of a lock transaction, which enables deadlock detection. The request
    /// gets its own hold instead of using the fast path.
    pub fn transaction(mut self, of: &Transaction) -> Self {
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

    #[inline]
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
                && let Some((pass, fence)) = resource.pass(path)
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
        let decided = match &self.waiting {
            None if self.ask.is_plain() && !RequestTelemetry::may_be_traced() => {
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
                Poll::Ready(Decided {
                    outcome,
                    released_by,
                }) => Some(Resolution {
                    outcome: outcome.map(|fence| (HoldKey::Slot(waiting.token), fence)),
                    waited: resource.context().host.now().since(waiting.since),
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
        transaction.is_some_and(Transaction::is_inherited)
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
            if let Some(watched) = waiting.watched {
                let waited = resource.context().host.now().since(waiting.since);
                watched.on_cancelled(resource, waited);
            }
        }
    }

    fn hold(&mut self, claim: HoldKey, fence: u64) -> Held<T, R> {
        let resource = self.resource.take().expect("a request completes only once");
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

/// A hold: the right to use the requested credit until this value is dropped or the hold is lost.
///
/// Dropping a hold is synchronous, cannot fail and needs no async runtime. The credit stays cached
/// on this node.
///
/// In a forked child, the hold is lost with [`LostReason::Inherited`], and dropping it has no
/// effect.
///
/// # Examples
///
/// ```
/// use rm_core::resource::ResourceType;
/// use rm_core::runtime::{Held, ResourceRef};
///
/// // Keeps a hold until another request needs it.
/// async fn hold_until_wanted<T: ResourceType, R: ResourceRef<T>>(held: Held<T, R>) {
///     match held.wanted().await {
///         Ok(waiter) => println!("releasing for node {}", waiter.node),
///         Err(reason) => println!("the hold was lost: {reason}"),
///     }
///     drop(held);
/// }
/// ```
#[must_use = "dropping the hold releases it immediately"]
pub struct Held<T: ResourceType, R: Deref<Target = Resource<T>>> {
    pub(in crate::runtime) resource: R,
    pub(in crate::runtime) fence: u64,
    pub(in crate::runtime) claim: HoldKey,
    /// The sequence number of the last waiter notification that this guard reported. Loom does not
    /// need to model this atomic, because it is shared only among users of one hold and nothing
    /// depends on which of them is notified first.
    pub(in crate::runtime) told: AtomicU32,
    /// Whether dropping this value must not release the hold, because the hold was handed over to
    /// the node or merged into another hold.
    pub(super) is_transferred: bool,
}

impl<T: ResourceType, R: ResourceRef<T>> Held<T, R> {
    #[inline]
    pub(in crate::runtime) const fn new(resource: R, claim: HoldKey, fence: u64) -> Self {
        Self {
            resource,
            fence,
            claim,
            told: AtomicU32::new(0),
            is_transferred: false,
        }
    }

    /// Tries to acquire a hold through the given fast path, without locking, sending messages or
    /// waiting.
    ///
    /// [`Acquire`] also tries this first. A future should call [`Resource::poll_pass`] beforehand,
    /// so that other tasks on its thread can run.
    ///
    /// # Errors
    ///
    /// Gives `resource` back if the fast path is unavailable, so that the caller can make a regular
    /// request.
    #[inline(always)]
    pub fn pass(resource: R, path: FastPath) -> Result<Self, R> {
        match resource.pass(path) {
            Some((pass, fence)) => Ok(Self::new(resource, HoldKey::FastPath(pass), fence)),
            None => Err(resource),
        }
    }

    /// Acquires `ask` if the credit is cached on this node and no other request is waiting for it.
    /// Uses the fast path `path` if possible. Never sends a message or waits.
    #[inline]
    pub fn try_cached(
        resource: R,
        ask: &T::Level,
        path: Option<FastPath>,
        label: Option<&str>,
    ) -> Option<Self> {
        let (claim, fence) = resource.take(ask, path, label)?;
        Some(Self::new(resource, claim, fence))
    }

    /// Creates another guard for the same hold. The hold is released when its last guard is
    /// dropped.
    ///
    /// No credit is transferred, so this never waits. The guards have the same fencing token and
    /// are lost together.
    ///
    /// A shared hold cannot be converted, split, merged or handed over to the node.
    ///
    /// # Panics
    ///
    /// Panics if the hold was acquired through [`FastPath::Sole`]. Request a hold that you intend
    /// to share through the shared fast path, or without a fast path.
    pub fn share(&self) -> Self
    where
        R: Clone,
    {
        let other = Self::new(
            self.resource.clone(),
            self.resource.share(self.claim),
            self.fence,
        );
        // Relaxed: see the documentation of the `told` field.
        let told = self.told.load(Ordering::Relaxed);
        other.told.store(told, Ordering::Relaxed);
        other
    }

    /// Returns the fencing token. It is larger than the token of every conflicting hold that ended
    /// before this one began.
    #[must_use]
    #[inline]
    pub const fn fence(&self) -> u64 {
        self.fence
    }

    /// Returns the resource that this hold belongs to.
    #[must_use]
    pub const fn resource(&self) -> &R {
        &self.resource
    }

    /// Returns `true` if the hold is still valid according to this node's clock. An invalid hold
    /// never becomes valid again.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.resource.lost(self.claim).is_none()
    }

    /// Returns how long the hold remains valid if its lease is not renewed. Returns zero if the
    /// hold is lost, and `None` if no lease limits it.
    #[must_use]
    pub fn valid_for(&self) -> Option<Duration> {
        self.resource.valid_for(self.claim)
    }

    /// Returns `true` if this node knows of a request that is waiting for this hold.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        self.resource.is_wanted(self.claim)
    }

    /// Returns the resource's value as set by the last writer, or `None` if it was never written.
    /// This sends no message, because the value arrives with the credit.
    ///
    /// The value is *possibly stale* ([`Value::is_doubtful`]) if a holder that may have written a
    /// newer value was lost.
    ///
    /// # Errors
    ///
    /// Fails if the hold was lost, because other holders may have written the value since.
    pub fn value(&self) -> Result<Option<Arc<Value>>, LostReason> {
        self.resource.value(self.claim)
    }

    /// Returns this node's copy of the resource's value. Use this if the hold permits concurrent
    /// writers. The value is *possibly stale* if another node may have written a newer one. This
    /// sends no message.
    ///
    /// # Errors
    ///
    /// Fails if the hold was lost.
    pub fn known_value(&self) -> Result<Option<Arc<Value>>, LostReason> {
        self.resource.known_value(self.claim)
    }

    /// Marks the value as *possibly stale* for all readers until the next write. Use this when a
    /// writer cannot determine the correct value.
    ///
    /// # Errors
    ///
    /// Returns a [`WriteError`] if this hold cannot write the value. The value is then unchanged.
    pub fn doubt_value(&self) -> Result<(), WriteError> {
        self.resource.doubt_value(self.claim)
    }

    /// Writes the resource's value, which is visible to every hold that begins after this one ends.
    ///
    /// This sends no message, because the value travels with the credit. If this hold or its node
    /// is lost before the value has been passed on, other holders see a possibly stale value.
    ///
    /// An empty value uses no memory while the resource is unused. The root stores any other value
    /// permanently.
    ///
    /// # Errors
    ///
    /// Returns a [`WriteError`] if the value cannot be written. The value is then unchanged.
    pub fn set_value(&self, bytes: impl AsRef<[u8]>) -> Result<(), WriteError> {
        self.resource.set_value(self.claim, bytes.as_ref())
    }

    /// Returns the reason that an operator gave for the latest forced release of this resource on
    /// this node. See [`Domain::release_reason`](crate::runtime::Domain::release_reason).
    #[must_use]
    pub fn release_reason(&self) -> Option<Arc<str>> {
        let resource: &Resource<T> = &self.resource;
        if resource.is_inherited() {
            return None;
        }
        let reasons = &resource.context().reasons;
        reasons.of(T::ID, resource.key())
    }
}

#[cfg(feature = "testing")]
impl<T: ResourceType, R: ResourceRef<T>> Held<T, R> {
    /// Returns the time until which the hold is valid by this node's clock, or `None` if it is
    /// known to be lost.
    pub(crate) fn valid_until(&self) -> Option<Time> {
        self.resource.valid_until(self.claim)
    }
}

impl<T: ResourceType, R: ResourceRef<T>> crate::runtime::request::hold_check::Fenced
    for Held<T, R>
{
    fn fencing(&self) -> (crate::id::TypeId, &crate::id::ResourceKey, u64) {
        (T::ID, self.resource().key(), self.fence())
    }
}

impl<T: ResourceType, R: ResourceRef<T>> Drop for Held<T, R> {
    #[inline]
    fn drop(&mut self) {
        if self.is_transferred {
            return;
        }
        match self.claim {
            HoldKey::FastPath(pass) => self.resource.leave_fast_path(pass),
            HoldKey::Slot(token) => self.resource.release(token),
        }
    }
}

impl<T: ResourceType, R: ResourceRef<T>> fmt::Debug for Held<T, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Held")
            .field("resource", &*self.resource)
            .field("fence", &self.fence)
            .finish()
    }
}
