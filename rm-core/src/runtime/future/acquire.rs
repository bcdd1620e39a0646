//! The future of one request, and the hold that it ends in where it is granted.

use core::fmt;
use core::future::Future;
use core::ops::Deref;
use core::pin::Pin;
use core::sync::atomic::{AtomicU32, Ordering};
use core::task::{Context, Poll, ready};
use core::time::Duration;
use std::sync::Arc;

use super::request_span::Watched;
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

/// The future of one request.
///
/// **Cancel safety.** Dropping it withdraws the request; if the grant came meanwhile, it is released and stays
/// cached. A caller that drops it and asks again has lost its place, nothing else.
#[must_use = "futures do nothing unless polled"]
pub struct Acquire<T: ResourceType, R: ResourceRef<T>> {
    resource: Option<R>,
    ask: Ask<T::Level>,
    /// Apart, so that the future of a request that is served at once is small.
    waiting: Option<Box<PendingAcquire>>,
    /// The parts that few futures have: a pointer, so that the others are small.
    rare: Option<Box<AcquireExtras<T, R>>>,
}

/// Parts of a request that few have.
struct AcquireExtras<T: ResourceType, R: Deref<Target = Resource<T>>> {
    /// The outcome, where the task lets others have their turn before it goes on with that.
    early: Option<Outcome<T, R>>,
    /// The transaction that it is part of.
    transaction: Option<Transaction>,
}

type Outcome<T, R> = Result<Held<T, R>, AcquireError>;

/// A request that has been made and not been decided.
struct PendingAcquire {
    token: Token,
    since: Time,
    /// Who listens or counts, where anybody does.
    watched: Option<Watched>,
}

impl<T: ResourceType, R: ResourceRef<T>> Acquire<T, R> {
    /// Asks `resource` for something. Nothing happens before the first poll.
    pub const fn new(resource: R, ask: Ask<T::Level>) -> Self {
        Self {
            resource: Some(resource),
            ask,
            waiting: None,
            rare: None,
        }
    }

    /// The same request as part of a transaction: it is found in a deadlock with others. It gets a hold of its own.
    pub fn transaction(mut self, of: &Transaction) -> Self {
        // Never empty, so that it is not taken for a request without options.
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

    /// The resource, until the outcome is there.
    #[must_use]
    pub const fn resource(&self) -> Option<&R> {
        self.resource.as_ref()
    }
}

// Nothing in it is pinned.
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
                let resource = this.resource.take().expect("it was there above");
                return Poll::Ready(Ok(Held::new(resource, HoldKey::Gate(pass), fence)));
            }
        }
        this.poll_at_lock(cx)
    }
}

impl<T: ResourceType, R: ResourceRef<T>> Acquire<T, R> {
    /// The first poll, for a lock type that has tried [`Held::pass`] itself, or has no use for it.
    #[doc(hidden)]
    pub fn poll_past_gate(&mut self, cx: &mut Context<'_>) -> Poll<Outcome<T, R>> {
        match &self.resource {
            Some(resource) if resource.poll_ask(cx).is_pending() => self.poll_early(cx),
            _ => self.poll_at_lock(cx),
        }
    }

    /// Asks before the task lets others have their turn: those who ask later are behind it.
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
            None if self.ask.is_plain() && !Watched::may_be_traced() => {
                match resource.take_or_start(&self.ask, cx.waker()) {
                    Started::Cached(claim, fence) => {
                        return Poll::Ready(Ok(self.hold(claim, fence)));
                    }
                    started => {
                        let watched = Watched::untraced(resource, &self.ask);
                        self.on_started(started, watched)
                    }
                }
            }
            None if self.is_in_inherited_transaction() => {
                return Poll::Ready(Err(AcquireError::Inherited));
            }
            None => match resource.take_at_once(&self.ask) {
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

    /// Asks the owner. `None`: it waits.
    fn start(&mut self, cx: &Context<'_>) -> Option<Resolution> {
        let resource = self.resource.as_deref().expect("it is asked for");
        let (watched, trace) = Watched::acquire(resource, &self.ask);
        let rare = self.rare.as_deref();
        let transaction = rare.and_then(|rare| rare.transaction.as_ref());
        let started = resource.start(&self.ask, (trace, transaction), cx.waker());
        self.on_started(started, watched)
    }

    /// The owner was asked. `None`: it waits.
    fn on_started(&mut self, started: Started, mut watched: Option<Watched>) -> Option<Resolution> {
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
                let resource = self.resource.take().expect("a request ends once");
                let error = resource.explain(why, waited);
                if let Some(watched) = watched {
                    watched.on_failed(&resource, waited, &error);
                }
                Err(error)
            }
        }
    }

    /// Nobody looks for the outcome any more.
    #[cold]
    fn abandon(&mut self) {
        if let (Some(resource), Some(waiting)) = (&self.resource, self.waiting.take()) {
            if resource.is_inherited() {
                // Closing the span would take the subscriber's locks.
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
        let resource = self.resource.take().expect("a request ends once");
        Held::new(resource, claim, fence)
    }
}

/// The answer to a request: its outcome, and what is told along with it.
struct Resolution {
    outcome: Result<(HoldKey, u64), Denied>,
    waited: Duration,
    /// Who let go last, where that is in a distributed trace.
    released_by: Option<Arc<Note>>,
    watched: Option<Watched>,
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

/// A granted request: the right to use what was asked for, until it is dropped or lost.
///
/// Dropping it is synchronous, cannot fail, and needs no runtime: the credit stays cached here.
///
/// In a forked child the hold is lost with [`LostReason::Inherited`], and dropping it has no effect.
#[must_use = "dropping it gives the right back"]
pub struct Held<T: ResourceType, R: Deref<Target = Resource<T>>> {
    pub(in crate::runtime) resource: R,
    pub(in crate::runtime) fence: u64,
    pub(in crate::runtime) claim: HoldKey,
    /// The number of the last notice that it was told of. Not one of the shim's: only guards of one hold share it, and
    /// nothing depends on who of them is told first.
    pub(in crate::runtime) told: AtomicU32,
    /// The hold goes on without this: kept by the node, or part of another.
    pub(super) is_handed_on: bool,
}

impl<T: ResourceType, R: ResourceRef<T>> Held<T, R> {
    #[inline]
    pub(in crate::runtime) const fn new(resource: R, claim: HoldKey, fence: u64) -> Self {
        Self {
            resource,
            fence,
            claim,
            told: AtomicU32::new(0),
            is_handed_on: false,
        }
    }

    /// Passes the gate by that fast path, if it is open: without a lock, a message or a wait. Else `resource` comes back.
    ///
    /// [`Acquire`] begins with it, too. A future asks [`Resource::poll_pass`] before, so that others of its thread have their
    /// turn.
    ///
    /// # Errors
    /// The handle, to ask by.
    #[inline(always)]
    pub fn pass(resource: R, path: FastPath) -> Result<Self, R> {
        match resource.pass(path) {
            Some((pass, fence)) => Ok(Self::new(resource, HoldKey::Gate(pass), fence)),
            None => Err(resource),
        }
    }

    /// Takes `ask` if it is cached here and nobody waits for it; by that fast path, if it may. Sends nothing, never waits.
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

    /// Another guard of the same hold, which is given back when the last of them is dropped. No credit moves, so nothing
    /// is in its way. They have the same fencing token, and are lost together.
    ///
    /// As long as several share it, it does not convert, and is not split, merged or kept.
    ///
    /// # Panics
    /// If it passed by [`FastPath::Sole`]: what is to be shared is asked for by another path, or none.
    pub fn share(&self) -> Self
    where
        R: Clone,
    {
        let other = Self::new(
            self.resource.clone(),
            self.resource.share(self.claim),
            self.fence,
        );
        // Relaxed: see the field.
        let told = self.told.load(Ordering::Relaxed);
        other.told.store(told, Ordering::Relaxed);
        other
    }

    /// The fencing token: larger than that of every conflicting hold that ended before this one began.
    #[must_use]
    #[inline]
    pub const fn fence(&self) -> u64 {
        self.fence
    }

    /// The resource.
    #[must_use]
    pub const fn resource(&self) -> &R {
        &self.resource
    }

    /// Returns whether the hold may still be used, by this node's clock at this moment. Once it may not, it never may again.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.resource.lost(self.claim).is_none()
    }

    /// The time for which it may still be used if its lease is not extended; zero once it was lost; `None` where no lease bounds
    /// it.
    #[must_use]
    pub fn valid_for(&self) -> Option<Duration> {
        self.resource.valid_for(self.claim)
    }

    /// Returns whether somebody waits for what is held, as far as this node knows.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        self.resource.is_wanted(self.claim)
    }

    /// The value of the resource, as the last writer left it; `None`: none was written. Sends nothing: it came with
    /// the credit.
    ///
    /// It is *doubtful* ([`Value::is_doubtful`]) where one who may have written later was lost.
    ///
    /// # Errors
    /// Why the hold was lost, if it was: others may have written since.
    pub fn value(&self) -> Result<Option<Arc<Value>>, LostReason> {
        self.resource.value(self.claim)
    }

    /// The value of the resource as this node knows it, for a hold beside which others write. It is *doubtful* where another node
    /// may have written since. Sends nothing.
    ///
    /// # Errors
    /// Why the hold was lost, if it was.
    pub fn known_value(&self) -> Result<Option<Arc<Value>>, LostReason> {
        self.resource.known_value(self.claim)
    }

    /// Makes the value *doubtful* for all who read it, until the next write: for a writer who cannot say what should stand there.
    ///
    /// # Errors
    /// [`WriteError`]: nothing changed.
    pub fn doubt_value(&self) -> Result<(), WriteError> {
        self.resource.doubt_value(self.claim)
    }

    /// Writes the value of the resource: every hold that begins after this one has ended reads it. Sends nothing: it
    /// goes where the credit goes. Where this hold or its node is lost before that, what others read is doubtful.
    ///
    /// Empty bytes take no memory where nobody uses the resource; others are kept at the root for good.
    ///
    /// # Errors
    /// [`WriteError`]: nothing was written.
    pub fn set_value(&self, bytes: impl AsRef<[u8]>) -> Result<(), WriteError> {
        self.resource.set_value(self.claim, bytes.as_ref())
    }

    /// The words of the operator who last took this resource away from this node by force: see
    /// [`Domain::release_reason`](crate::runtime::Domain::release_reason).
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
    /// The time until which it may be used, by this node's clock; `None` where its loss is known.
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
        if self.is_handed_on {
            return;
        }
        match self.claim {
            HoldKey::Gate(pass) => self.resource.leave_gate(pass),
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
