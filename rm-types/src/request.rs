//! The request type shared by this crate's resource types. Configure a request, then await it.
//!
//! **Cancellation.** A request is its own future, and dropping it withdraws the request. Credit
//! granted in the meantime stays cached on this node. A new request goes to the back of the queue.

use core::fmt;
use core::future::Future;
use core::marker::PhantomData;
use core::mem;
use core::pin::Pin;
use core::task::{Context, Poll};
use std::time::Instant;

use rm_core::resource::ResourceType;
use rm_core::runtime::{
    Acquire, AcquireError, Ask, FastPath, Held, Options, Resource, ResourceRef, Transaction,
    WaitLimit, WaitMode, block_on,
};

/// The common interface of the resource types in this crate and in `rm-dlm`.
pub trait Kind: ResourceType + sealed::Sealed {
    /// Checks whether this node may make another request. It is called just before each request
    /// starts.
    ///
    /// # Errors
    ///
    /// Returns the reason why the request is not allowed.
    #[doc(hidden)]
    fn admit(resource: &Resource<Self>) -> Result<(), AcquireError> {
        let _ = resource;
        Ok(())
    }

    /// Returns the fast path that a request for the amount `ask` can take, if the type has one.
    #[doc(hidden)]
    fn fast_path(ask: &Self::Level, capital: &Self::Credit) -> Option<FastPath> {
        let _ = (ask, capital);
        None
    }
}

/// The output of a granted request, such as a guard or a set of identifiers.
pub trait Outcome<T: Kind, R: ResourceRef<T>>: Sized + sealed::Sealed {
    /// Builds the output from the granted hold and the requested amount, `ask`.
    ///
    /// # Errors
    ///
    /// Fails if the hold was lost in the meantime.
    #[doc(hidden)]
    fn granted(held: Held<T, R>, ask: T::Level) -> Result<Self, AcquireError>;
}

/// Restricts the request traits to this project's own types.
#[doc(hidden)]
pub mod sealed {
    #[expect(missing_docs, reason = "the trait is not meant to be named")]
    pub trait Sealed {}
}

/// A request that resolves to an `O`. Configure it, then await it or call
/// [`blocking`](Self::blocking).
///
/// The request starts at the first poll, and options set after that have no effect.
///
/// The request is cancel safe, and dropping it withdraws it.
#[must_use = "a request does nothing unless awaited"]
pub struct Request<T: Kind, R: ResourceRef<T>, O> {
    progress: RequestState<T, R>,
    outcome: PhantomData<fn() -> O>,
}

/// An alias for [`Request`], which is its own future.
pub type Acquiring<T, R, O> = Request<T, R, O>;

enum RequestState<T: Kind, R: ResourceRef<T>> {
    Asked(Acquire<T, R>, T::Level),
    Done,
    New(NewRequest<T, R>),
}

/// A request that has not started yet.
struct NewRequest<T: Kind, R> {
    wanted: Result<(R, T::Level), AcquireError>,
    wait: WaitLimit<Instant>,
    options: Option<Box<Options>>,
    transaction: Option<Transaction>,
}

impl<T: Kind, R: ResourceRef<T>, O: Outcome<T, R>> Request<T, R, O> {
    /// Creates a request. If `wanted` is an error, the request fails with it at the first poll.
    #[doc(hidden)]
    pub fn new(wanted: Result<(R, T::Level), AcquireError>, wait_mode: WaitMode) -> Self {
        Self {
            progress: RequestState::New(NewRequest {
                wanted,
                wait: wait_mode.into(),
                options: None,
                transaction: None,
            }),
            outcome: PhantomData,
        }
    }

    rm_core::wait_methods!();
    rm_core::option_methods!();

    /// Adds the request to a lock transaction, which enables deadlock detection. If transactions
    /// wait for each other in a cycle, the request of the youngest one fails with
    /// [`AcquireError::WouldDeadlock`].
    ///
    /// # Examples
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

    /// Falls back to `other` if this request fails with [`AcquireError::Busy`]. Use it on a request
    /// from a `try_` method.
    ///
    /// # Examples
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

    /// Makes the request and blocks the current thread until it completes. This needs no async
    /// runtime.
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
    ///
    /// Returns the same errors as awaiting the request.
    ///
    /// # Panics
    ///
    /// Panics if called in a task of the runtime that drives the client (see `without_thread`),
    /// because the response could never be read.
    ///
    /// In other async tasks, it blocks every task on the thread, possibly including the one that
    /// must release the resource. Await the request there, or call this method in `spawn_blocking`.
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
    /// Starts the request on the resource. The timeout starts now.
    fn ask(self) -> Result<(Acquire<T, R>, T::Level), AcquireError> {
        let (resource, level) = self.wanted?;
        T::admit(&resource)?;
        let ask = Ask {
            level: level.clone(),
            patience: self.wait.wait_mode(Instant::now),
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

// No field is structurally pinned.
impl<T: Kind, R: ResourceRef<T>, O> Unpin for Request<T, R, O> {}

/// A request that falls back to a second request if the first fails because the resource is busy.
/// It is created by [`Request::or`].
///
/// It is cancel safe, and dropping it withdraws the pending request.
#[derive(Debug)]
#[must_use = "a request does nothing unless awaited"]
pub struct Either<Q> {
    now: Q,
    other: Option<Q>,
}

impl<T: Kind, R: ResourceRef<T>, O: Outcome<T, R>> Either<Request<T, R, O>> {
    /// Makes the request and blocks the current thread until it completes. This needs no async
    /// runtime.
    ///
    /// # Errors
    ///
    /// Returns the same errors as awaiting the request.
    ///
    /// # Panics
    ///
    /// Panics under the same conditions as [`Request::blocking`].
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
