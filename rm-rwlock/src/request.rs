//! A request: what is set before it is made, and the future that it is.
//!
//! **Size.** A request is what it refers to, how long it waits, and a pointer for what is rarely said (label, priority,
//! group, promise). So the one that says none of these allocates nothing.
//!
//! **Cancellation.** Nothing happens before the first poll. Dropping the future withdraws the request; where the grant
//! came meanwhile, it is released and stays cached here.

use core::future::Future;
use core::marker::PhantomData;
use core::mem;
use core::pin::Pin;
use core::task::{Context, Poll};
use std::time::Instant;

use rm_core::id::GroupId;
use rm_core::runtime::{
    Acquire, AcquireError, Ask, Handle, Held, Options, Resource, ResourceRef, Transaction,
    WaitLimit, block_on,
};

use crate::credit::RwLockType;
use crate::guard::Guard;
use crate::mode::Mode;
use crate::nesting::Site;

/// A request: set what it needs, then await it, or block a thread on it. It is made at the first poll; what is set after
/// that changes nothing.
///
/// It is a future, so it goes wherever one is wanted:
///
/// ```
/// # use rm_rwlock::doc::{block_on, domain};
/// use std::pin::pin;
/// use std::task::{Context, Poll, Waker};
///
/// use rm_rwlock::{ReadRequest, RwLock};
///
/// # let domain = domain();
/// fn patient(lock: &RwLock) -> ReadRequest<'_> {
///     lock.read().label("report")
/// }
/// let lock = RwLock::new(&domain, "volumes/42");
/// let mut asking = pin!(patient(&lock));
/// let polled = asking.as_mut().poll(&mut Context::from_waker(Waker::noop()));
/// assert!(matches!(polled, Poll::Ready(Ok(_))), "nobody has it");
/// ```
///
/// Several requests may have one deadline:
///
/// ```
/// # use rm_rwlock::doc::{block_on, domain};
/// # use rm_rwlock::RwLock;
/// use std::time::{Duration, Instant};
///
/// # block_on(async {
/// # let (source, target) = (RwLock::new(&domain(), "a"), RwLock::new(&domain(), "b"));
/// let deadline = Instant::now() + Duration::from_secs(5);
/// let from = source.read().deadline(deadline).await?;
/// let to = target.write().deadline(deadline).await?;
/// # drop((from, to));
/// # Ok::<(), rm_rwlock::AcquireError>(())
/// # }).unwrap();
/// ```
///
/// **Cancel safe:** dropping it withdraws the request, and a grant that it did not see is released; asking again means a new
/// place in the order.
#[derive(Debug)]
#[must_use = "a request does nothing unless awaited"]
pub struct Request<M: Mode, R: ResourceRef<RwLockType>> {
    state: LockRequestState<M, R>,
    site: Site,
}

/// A request to read, borrowing the lock's handle.
pub type ReadRequest<'a> = Request<crate::Read, &'a Resource<RwLockType>>;
/// A request to read, and to ask to write, borrowing the lock's handle.
pub type UpgradableRequest<'a> = Request<crate::Upgradable, &'a Resource<RwLockType>>;
/// A request to write, borrowing the lock's handle.
pub type WriteRequest<'a> = Request<crate::Write, &'a Resource<RwLockType>>;
/// A request to read, with a handle of its own.
pub type OwnedReadRequest = Request<crate::Read, Handle<RwLockType>>;
/// A request to read, and to ask to write, with a handle of its own.
pub type OwnedUpgradableRequest = Request<crate::Upgradable, Handle<RwLockType>>;
/// A request to write, with a handle of its own.
pub type OwnedWriteRequest = Request<crate::Write, Handle<RwLockType>>;

/// The future of a [`Request`], which is the request itself.
pub type Acquiring<M, R> = Request<M, R>;

/// The state of a request. It has a tag of its own: where it lay in a niche of a field, a cached request took eight instructions
/// more.
#[derive(Debug)]
#[repr(u8)]
enum LockRequestState<M: Mode, R: ResourceRef<RwLockType>> {
    /// Boxed, so that a request that is served at once is small.
    Asked(Box<Acquire<RwLockType, R>>),
    Done,
    /// Boxed, as few name a transaction.
    Member(Box<(NewLockRequest<M, R>, Transaction)>),
    New(NewLockRequest<M, R>),
}

/// A request that was not made yet.
#[derive(Debug)]
struct NewLockRequest<M: Mode, R: ResourceRef<RwLockType>> {
    resource: Result<R, Box<AcquireError>>,
    wait: WaitLimit<Instant>,
    options: Option<Box<Options>>,
    mode: PhantomData<M>,
}

impl<M: Mode, R: ResourceRef<RwLockType>> Request<M, R> {
    #[inline]
    #[track_caller]
    pub(crate) const fn new(
        resource: Result<R, Box<AcquireError>>,
        wait: WaitLimit<Instant>,
    ) -> Self {
        Self::at(resource, wait, Site::here())
    }

    /// A request that was made elsewhere.
    #[inline]
    pub(crate) const fn at(
        resource: Result<R, Box<AcquireError>>,
        wait: WaitLimit<Instant>,
        site: Site,
    ) -> Self {
        Self {
            state: LockRequestState::New(NewLockRequest {
                resource,
                wait,
                options: None,
                mode: PhantomData,
            }),
            site: match wait {
                // It waits for nobody.
                WaitLimit::Never => site.silent(),
                WaitLimit::Forever | WaitLimit::Within(_) | WaitLimit::Until(_) => site,
            },
        }
    }

    rm_core::wait_methods!();
    rm_core::option_methods!();

    /// Makes it a member of a group: members on this node share one hold, and do not wait for each other. Members on
    /// different nodes do; for them the group is a name and nothing more.
    ///
    /// Members read and write side by side, so what keeps them apart is up to the transaction that they are part
    /// of. A member that asks for more than the group has goes before new requests.
    pub fn group(mut self, group: GroupId) -> Self {
        self.site = self.site.silent();
        self.with_options(|options| options.group = Some(group))
    }

    /// Makes it part of a transaction, which ends a deadlock with others: of those who wait for each other in a circle the youngest
    /// is denied ([`AcquireError::WouldDeadlock`]). Its guard has a hold of its own.
    ///
    /// ```
    /// # use rm_rwlock::doc::{block_on, domain};
    /// # use rm_rwlock::RwLock;
    /// # block_on(async {
    /// # let domain = domain();
    /// let (from, to) = (RwLock::new(&domain, "accounts/7"), RwLock::new(&domain, "accounts/3"));
    /// let mut transfer = domain.transaction().label("transfer 8");
    /// let guards = loop {
    ///     let from = from.write().transaction(&transfer).await?;
    ///     match to.write().transaction(&transfer).await {
    ///         Ok(to) => break (from, to),
    ///         // Dropped, so that the others can go on.
    ///         Err(rm_rwlock::AcquireError::WouldDeadlock { .. }) => drop(from),
    ///         Err(error) => return Err(error),
    ///     }
    ///     transfer = transfer.retry();
    /// };
    /// # drop(guards);
    /// # Ok::<(), rm_rwlock::AcquireError>(())
    /// # }).unwrap();
    /// ```
    pub fn transaction(mut self, of: &Transaction) -> Self {
        // Who is found in a deadlock need not be warned of it.
        self.site = self.site.silent();
        self.state = match self.state {
            LockRequestState::New(new) => LockRequestState::Member(Box::new((new, of.clone()))),
            LockRequestState::Member(member) => {
                LockRequestState::Member(Box::new((member.0, of.clone())))
            }
            asked => asked,
        };
        self
    }

    /// Makes the request and parks this thread until it is decided. It needs no runtime: whoever releases the lock
    /// wakes the thread.
    ///
    /// ```
    /// use rm_rwlock::RwLock;
    /// # let domain = rm_rwlock::doc::domain();
    ///
    /// let lock = RwLock::new(&domain, "volumes/42");
    /// let writer = lock.write().blocking()?;
    /// std::thread::scope(|scope| {
    ///     let reading = scope.spawn(|| lock.read().blocking().map(|reader| reader.fence()));
    ///     let fence = writer.fence();
    ///     drop(writer);
    ///     assert!(reading.join().unwrap()? > fence);
    ///     Ok::<(), rm_rwlock::AcquireError>(())
    /// })?;
    /// # Ok::<(), rm_rwlock::AcquireError>(())
    /// ```
    ///
    /// # Errors
    /// As the awaited request.
    ///
    /// # Panics
    /// In a task of the runtime in which the client lives (`without_thread`): no answer could be read. In other tasks it holds up
    /// all of their thread, perhaps the one that is to let go: await the request there, or call this in `spawn_blocking`.
    #[track_caller]
    pub fn blocking(self) -> Result<Guard<M, R>, AcquireError> {
        self.assert_may_block();
        block_on(self)
    }

    #[track_caller]
    pub(crate) fn assert_may_block(&self) {
        let new = match &self.state {
            LockRequestState::New(new) => new,
            LockRequestState::Member(member) => &member.0,
            LockRequestState::Asked(_) | LockRequestState::Done => return,
        };
        if let Ok(resource) = &new.resource {
            resource.assert_may_block();
        }
    }

    pub(crate) const fn wait_mut(&mut self) -> Option<&mut WaitLimit<Instant>> {
        match self.state.new_mut() {
            Some(new) => Some(&mut new.wait),
            None => None,
        }
    }

    pub(crate) fn with_options(mut self, set: impl FnOnce(&mut Options)) -> Self {
        if let Some(new) = self.state.new_mut() {
            set(new.options.get_or_insert_default());
        }
        self
    }

    /// The first poll: what is cached is had without anything being stored.
    #[inline(always)]
    fn start(&mut self, cx: &mut Context<'_>) -> Poll<Result<Guard<M, R>, AcquireError>> {
        // Each arm takes its part. A state that is handed on or dropped as a whole is first copied to the stack, on the cached
        // path too.
        let new = match mem::replace(&mut self.state, LockRequestState::Done) {
            LockRequestState::New(new) => new,
            LockRequestState::Member(member) => return self.start_member(member.0, member.1, cx),
            LockRequestState::Asked(_acquire) => unreachable!("a request is made once"),
            LockRequestState::Done => panic!("a finished future is not polled again"),
        };
        match new.pass_or_ask(cx) {
            Ok(held) => Poll::Ready(Ok(self.site.granted(held, cx))),
            Err(asked) => self.ask(asked, cx),
        }
    }

    /// The first poll of one that is part of a transaction.
    #[cold]
    #[inline(never)]
    fn start_member(
        &mut self,
        new: NewLockRequest<M, R>,
        transaction: Transaction,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Guard<M, R>, AcquireError>> {
        self.ask(new.ask_in(&transaction), cx)
    }

    #[inline(never)]
    fn ask(
        &mut self,
        asked: StartedRequest<R>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Guard<M, R>, AcquireError>> {
        let mut acquire = match asked {
            StartedRequest::Lock(acquire) => acquire,
            StartedRequest::Later(acquire) => {
                self.state = LockRequestState::Asked(Box::new(acquire));
                return Poll::Pending;
            }
            StartedRequest::Refused(error) => return Poll::Ready(Err(*error)),
        };
        match acquire.poll_past_gate(cx) {
            Poll::Ready(outcome) => Poll::Ready(outcome.map(|held| self.site.granted(held, cx))),
            Poll::Pending => {
                self.site
                    .waits(M::MODE, acquire.resource().map(|lock| &**lock), cx);
                self.state = LockRequestState::Asked(Box::new(acquire));
                Poll::Pending
            }
        }
    }
}

/// A request that was not served at once.
enum StartedRequest<R: ResourceRef<RwLockType>> {
    Lock(Acquire<RwLockType, R>),
    /// The same, when others of the thread had their turn: the task is woken then.
    Later(Acquire<RwLockType, R>),
    Refused(Box<AcquireError>),
}

impl<M: Mode, R: ResourceRef<RwLockType>> NewLockRequest<M, R> {
    /// Takes at once what is cached and nobody waits for; else makes the request to the lock. It is made at the first poll, since
    /// then its time begins to run.
    #[inline(always)]
    fn pass_or_ask(self, cx: &mut Context<'_>) -> Result<Held<RwLockType, R>, StartedRequest<R>> {
        let mut resource = self.resource.map_err(StartedRequest::Refused)?;
        let mut has_turn = true;
        if self.options.is_none()
            && let Some(path) = M::FAST_PATH
        {
            has_turn = resource.poll_pass(cx).is_ready();
            if has_turn {
                match Held::pass(resource, path) {
                    Ok(held) => return Ok(held),
                    Err(back) => resource = back,
                }
            }
        }
        let ask = Ask {
            level: M::ask(resource.capital()),
            patience: self.wait.patience(Instant::now),
            options: self.options,
            door: M::FAST_PATH,
        };
        let acquire = Acquire::new(resource, ask);
        // Asked a second time at once, the runtime takes the task for one that blocks its thread, and lets it go on.
        Err(if has_turn {
            StartedRequest::Lock(acquire)
        } else {
            StartedRequest::Later(acquire)
        })
    }

    /// As part of a transaction it has a hold of its own, and so does not pass the gate.
    #[cold]
    fn ask_in(self, transaction: &Transaction) -> StartedRequest<R> {
        match self.resource {
            Ok(resource) => {
                let ask =
                    Ask::new(M::ask(resource.capital())).patience(self.wait.patience(Instant::now));
                let options = self.options;
                let acquire = Acquire::new(resource, Ask { options, ..ask });
                StartedRequest::Lock(acquire.transaction(transaction))
            }
            Err(error) => StartedRequest::Refused(error),
        }
    }
}

impl<M: Mode, R: ResourceRef<RwLockType>> LockRequestState<M, R> {
    const fn new_mut(&mut self) -> Option<&mut NewLockRequest<M, R>> {
        match self {
            Self::New(new) => Some(new),
            Self::Member(member) => Some(&mut member.0),
            Self::Asked(_) | Self::Done => None,
        }
    }
}

impl<M: Mode, R: ResourceRef<RwLockType>> Future for Request<M, R> {
    type Output = Result<Guard<M, R>, AcquireError>;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { state, site } = &mut *self;
        let LockRequestState::Asked(acquire) = state else {
            return self.start(cx);
        };
        let Poll::Ready(outcome) = Pin::new(&mut **acquire).poll(cx) else {
            site.waits(M::MODE, acquire.resource().map(|lock| &**lock), cx);
            return Poll::Pending;
        };
        *state = LockRequestState::Done;
        Poll::Ready(outcome.map(|held| site.granted(held, cx)))
    }
}

// Nothing in it is pinned.
impl<M: Mode, R: ResourceRef<RwLockType>> Unpin for Request<M, R> {}
