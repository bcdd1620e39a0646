//! A request of any type of this crate: set what it needs, then await it.
//!
//! **Cancellation.** A request is its future: dropping it withdraws the request. What was granted meanwhile stays
//! cached here. Asking again means a new place in the order.

use core::fmt;
use core::future::Future;
use core::marker::PhantomData;
use core::mem;
use core::pin::Pin;
use core::task::{Context, Poll};
use std::time::Instant;

use rm_core::resource::ResourceType;
use rm_core::runtime::{
    Acquire, AcquireError, Ask, FastPath, Held, Options, Patience, Resource, ResourceRef,
    Transaction, WaitLimit, block_on,
};

/// The common interface of the types of this crate and of `rm-dlm`.
pub trait Kind: ResourceType + sealed::Sealed {
    /// Checks whether one more request may be made here; it is asked just before.
    ///
    /// # Errors
    /// What is in the way.
    #[doc(hidden)]
    fn admit(resource: &Resource<Self>) -> Result<(), AcquireError> {
        let _ = resource;
        Ok(())
    }

    /// The fast path of a request for so much, if its type has one.
    #[doc(hidden)]
    fn fast_path(ask: &Self::Level, capital: &Self::Credit) -> Option<FastPath> {
        let _ = (ask, capital);
        None
    }
}

/// The result of a granted request: a guard, or what it took.
pub trait Outcome<T: Kind, R: ResourceRef<T>>: Sized + sealed::Sealed {
    /// From the hold, and what was asked.
    ///
    /// # Errors
    /// Where it was lost meanwhile.
    #[doc(hidden)]
    fn granted(held: Held<T, R>, ask: T::Level) -> Result<Self, AcquireError>;
}

/// Only the types of this project are kinds.
#[doc(hidden)]
pub mod sealed {
    #[expect(missing_docs, reason = "nobody names it")]
    pub trait Sealed {}
}

/// A request for an `O`: set what it needs, then await it, or block a thread on it. It is made at the first poll; what is set
/// after that changes nothing.
///
/// Cancel safe: dropping it withdraws the request.
#[must_use = "a request does nothing unless awaited"]
pub struct Request<T: Kind, R: ResourceRef<T>, O> {
    progress: RequestState<T, R>,
    outcome: PhantomData<fn() -> O>,
}

/// The future of a [`Request`], which is the request itself.
pub type Acquiring<T, R, O> = Request<T, R, O>;

enum RequestState<T: Kind, R: ResourceRef<T>> {
    Asked(Acquire<T, R>, T::Level),
    Done,
    New(NewRequest<T, R>),
}

/// A request that was not made yet.
struct NewRequest<T: Kind, R> {
    wanted: Result<(R, T::Level), AcquireError>,
    wait: WaitLimit<Instant>,
    options: Option<Box<Options>>,
    transaction: Option<Transaction>,
}

impl<T: Kind, R: ResourceRef<T>, O: Outcome<T, R>> Request<T, R, O> {
    /// A request, or why there can be none.
    #[doc(hidden)]
    pub fn new(wanted: Result<(R, T::Level), AcquireError>, patience: Patience) -> Self {
        Self {
            progress: RequestState::New(NewRequest {
                wanted,
                wait: patience.into(),
                options: None,
                transaction: None,
            }),
            outcome: PhantomData,
        }
    }

    rm_core::wait_methods!();
    rm_core::option_methods!();

    /// Makes it part of a transaction, which ends a deadlock with others: of those who wait for each other in a circle the youngest
    /// is denied ([`AcquireError::WouldDeadlock`]).
    ///
    /// ```
    /// # let domain = rm_types::doc::domain();
    /// let (slots, file) = (
    ///     rm_types::Semaphore::new(&domain, "render/slots", 4),
    ///     rm_types::ByteRange::new(&domain, "frames"),
    /// );
    /// let frame = domain.transaction().label("frame 7");
    /// let permit = slots.acquire(3).transaction(&frame).blocking()?;
    /// let header = file.write(0..512).transaction(&frame).blocking()?;
    /// # drop((permit, header));
    /// # Ok::<(), rm_types::AcquireError>(())
    /// ```
    pub fn transaction(self, of: &Transaction) -> Self {
        self.with(|new| new.transaction = Some(of.clone()))
    }

    /// Makes `other` instead where somebody is in the way of this one, which is a `try`.
    ///
    /// ```
    /// # let domain = rm_types::doc::domain();
    /// let slots = rm_types::Semaphore::new(&domain, "render/slots", 4);
    /// let busy = slots.acquire(1).blocking()?;
    /// let permit = slots.try_acquire(4).or(slots.acquire(2)).blocking()?;
    /// assert_eq!(permit.units(), 2);
    /// # Ok::<(), rm_types::AcquireError>(())
    /// ```
    pub const fn or(self, other: Self) -> Either<Self> {
        Either {
            now: self,
            other: Some(other),
        }
    }

    /// Makes the request and parks this thread until it is decided. It needs no runtime.
    ///
    /// ```
    /// # let domain = rm_types::doc::domain();
    /// let slots = rm_types::Semaphore::new(&domain, "render/slots", 4);
    /// let permit = slots.acquire(3).blocking()?;
    /// assert_eq!(permit.units(), 3);
    /// # Ok::<(), rm_types::AcquireError>(())
    /// ```
    ///
    /// # Errors
    /// As the awaited request.
    ///
    /// # Panics
    /// In a task of the runtime in which the client lives (`without_thread`): no answer could be read. In other tasks it holds up
    /// all of their thread, perhaps the one that is to let go: await the request there, or call this in `spawn_blocking`.
    #[track_caller]
    pub fn blocking(self) -> Result<O, AcquireError> {
        self.assert_may_block();
        block_on(self)
    }

    #[track_caller]
    fn assert_may_block(&self) {
        if let RequestState::New(NewRequest {
            wanted: Ok((resource, _)),
            ..
        }) = &self.progress
        {
            resource.assert_may_block();
        }
    }

    const fn wait_mut(&mut self) -> Option<&mut WaitLimit<Instant>> {
        match &mut self.progress {
            RequestState::New(new) => Some(&mut new.wait),
            RequestState::Asked(..) | RequestState::Done => None,
        }
    }

    fn with_options(self, set: impl FnOnce(&mut Options)) -> Self {
        self.with(|new| set(new.options.get_or_insert_default()))
    }

    fn with(mut self, set: impl FnOnce(&mut NewRequest<T, R>)) -> Self {
        if let RequestState::New(new) = &mut self.progress {
            set(new);
        }
        self
    }
}

impl<T: Kind, R: ResourceRef<T>> NewRequest<T, R> {
    /// The request to the resource. Its time begins to run now.
    fn ask(self) -> Result<(Acquire<T, R>, T::Level), AcquireError> {
        let (resource, level) = self.wanted?;
        T::admit(&resource)?;
        let ask = Ask {
            level: level.clone(),
            patience: self.wait.patience(Instant::now),
            options: self.options,
            door: T::fast_path(&level, resource.capital()),
        };
        let acquire = Acquire::new(resource, ask);
        let acquire = match &self.transaction {
            Some(transaction) => acquire.transaction(transaction),
            None => acquire,
        };
        Ok((acquire, level))
    }
}

impl<T: Kind, R: ResourceRef<T>, O: Outcome<T, R>> Future for Request<T, R, O> {
    type Output = Result<O, AcquireError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let (mut acquire, level) = match mem::replace(&mut self.progress, RequestState::Done) {
            RequestState::Asked(acquire, level) => (acquire, level),
            RequestState::Done => panic!("a finished future is not polled again"),
            RequestState::New(new) => new.ask()?,
        };
        let Poll::Ready(held) = Pin::new(&mut acquire).poll(cx) else {
            self.progress = RequestState::Asked(acquire, level);
            return Poll::Pending;
        };
        Poll::Ready(held.and_then(|held| O::granted(held, level)))
    }
}

// Nothing in it is pinned.
impl<T: Kind, R: ResourceRef<T>, O> Unpin for Request<T, R, O> {}

/// One request, or another where somebody is in the way of the first: [`Request::or`].
///
/// Cancel safe: dropping it withdraws what was asked for.
#[derive(Debug)]
#[must_use = "a request does nothing unless awaited"]
pub struct Either<Q> {
    now: Q,
    other: Option<Q>,
}

impl<T: Kind, R: ResourceRef<T>, O: Outcome<T, R>> Either<Request<T, R, O>> {
    /// Makes the request and parks this thread until it is decided. It needs no runtime.
    ///
    /// # Errors
    /// As the awaited request.
    ///
    /// # Panics
    /// As [`Request::blocking`].
    #[track_caller]
    pub fn blocking(self) -> Result<O, AcquireError> {
        self.now.assert_may_block();
        block_on(self)
    }
}

impl<T: Kind, R: ResourceRef<T>, O: Outcome<T, R>> Future for Either<Request<T, R, O>> {
    type Output = Result<O, AcquireError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let decided = Pin::new(&mut self.now).poll(cx);
        if matches!(decided, Poll::Ready(Err(AcquireError::Busy { .. })))
            && let Some(other) = self.other.take()
        {
            self.now = other;
            return Pin::new(&mut self.now).poll(cx);
        }
        decided
    }
}

impl<T: Kind, R: ResourceRef<T>, O> fmt::Debug for Request<T, R, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.progress {
            RequestState::Asked(acquire, _) => acquire.fmt(f),
            RequestState::Done => f.write_str("Done"),
            RequestState::New(new) => f
                .debug_struct("Request")
                .field("wanted", &new.wanted.as_ref().map(|(_, level)| level))
                .field("wait", &new.wait)
                .field("options", &new.options)
                .finish(),
        }
    }
}
