//! Data that stands in for a store.

use core::fmt::{self, Debug, Write as _};
use core::future::poll_fn;
use core::panic::Location;
use core::task::{Context, Poll};
use std::io;
use std::sync::{Arc, Mutex, TryLockError};

use super::blind_spot;
use super::execution::{Execution, Leg, Pause, SentUpdate, Transit};
use super::trace::CallSite;

/// Maximum number of bytes of a value that a trace shows.
const SHOWN_MAX: usize = 200;

/// Data that stands in for a store. Each access is one atomic step, which appears in traces. Clones
/// refer to the same data.
///
/// Use [`read_async`](Self::read_async) and [`send_update`](Self::send_update) where production
/// code awaits the store, because only an `.await` can be canceled or interrupted.
///
/// # Examples
///
/// Implement a trait for a newtype, because a test in `tests/` owns neither your library's trait
/// nor this type. Return the future from a method with `#[track_caller]`, so that traces name the
/// line that calls the method.
///
/// ```
/// use rm_loom::app::Shared;
///
/// trait Store: Send + Sync {
///     fn balance(&self, account: usize) -> impl Future<Output = u64> + Send;
/// }
///
/// struct Db(Shared<Vec<u64>>);
///
/// impl Store for Db {
///     #[track_caller]
///     fn balance(&self, account: usize) -> impl Future<Output = u64> + Send {
///         self.0.read_async(move |balances| balances[account])
///     }
/// }
/// ```
#[derive(Debug)]
pub struct Shared<T>(Arc<SharedCell<T>>);

#[derive(Debug)]
struct SharedCell<T> {
    name: String,
    value: Mutex<T>,
}

impl<T: Debug> Shared<T> {
    pub(super) fn new(name: &str, value: T) -> Self {
        Self(Arc::new(SharedCell {
            name: name.into(),
            value: Mutex::new(value),
        }))
    }

    /// Returns a copy of the data.
    #[must_use]
    #[track_caller]
    pub fn get(&self) -> T
    where
        T: Clone,
    {
        self.read(T::clone)
    }

    /// Replaces the data.
    #[track_caller]
    pub fn set(&self, new: T) {
        let replace = |value: &mut T| core::mem::replace(value, new);
        // The old value is dropped after the access, because it may contain a guard.
        self.access("writes", Location::caller(), replace);
    }

    /// Reads the data in one step. `read` must not take another step.
    #[track_caller]
    pub fn read<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        self.access("reads", Location::caller(), |value| read(value))
    }

    /// Reads and changes the data in one step, like a conditional write to a database. `change`
    /// must not take another step.
    #[track_caller]
    pub fn update<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        self.access("updates", Location::caller(), change)
    }

    /// Like [`read`](Self::read), but with an `.await` before and after the access.
    #[track_caller]
    pub fn read_async<R>(&self, read: impl FnOnce(&T) -> R) -> impl Future<Output = R> {
        let site = Location::caller();
        let access = move || self.apply("reads", site, |value| read(value));
        infallible(round_trip(access, site, None, Reliability::Reliable))
    }

    /// Like [`update`](Self::update), but the request travels to the store, and the reply travels
    /// back.
    ///
    /// The first poll sends the request. If the future is dropped or the node crashes after that,
    /// the request is either lost or applied at any later step.
    #[track_caller]
    pub fn send_update<R: 'static, F>(&self, change: F) -> impl Future<Output = R> + use<T, R, F>
    where
        T: 'static,
        F: FnOnce(&mut T) -> R + 'static,
    {
        infallible(self.send(change, Reliability::Reliable))
    }

    /// Like [`send_update`](Self::send_update), but the request can fail.
    ///
    /// # Errors
    ///
    /// Fails only if [`Model::failed_requests`](super::Model::failed_requests) injects an error.
    /// The outcome is then unknown: the update has been applied, is lost, or arrives at any later
    /// step.
    #[track_caller]
    pub fn try_send_update<R: 'static, F>(
        &self,
        change: F,
    ) -> impl Future<Output = io::Result<R>> + use<T, R, F>
    where
        T: 'static,
        F: FnOnce(&mut T) -> R + 'static,
    {
        self.send(change, Reliability::Fallible)
    }

    #[track_caller]
    fn send<R: 'static, F>(
        &self,
        change: F,
        reliability: Reliability,
    ) -> impl Future<Output = io::Result<R>> + use<T, R, F>
    where
        T: 'static,
        F: FnOnce(&mut T) -> R + 'static,
    {
        let (store, site) = (self.clone(), Location::caller());
        let access = move || store.apply("updates", site, change);
        let update = Arc::new(DetachedUpdate(Mutex::new(Some(access))));
        async move {
            if let Some(execution) = Execution::current() {
                execution.note_update(Arc::downgrade(&update) as _);
            }
            let access = move || update.take().map(|access| access());
            let reply = round_trip(
                access,
                site,
                Some(|execution, access| execution.deliver_later(move || drop(access()))),
                reliability,
            );
            Ok(reply.await?.expect("only a crash takes the update away"))
        }
    }

    /// Like [`send_update`](Self::send_update), but `change` may borrow.
    ///
    /// Such a closure cannot outlive its future, so a request that is dropped in flight is either
    /// lost or applied immediately. A pass then carries a warning.
    #[track_caller]
    pub fn update_async<R>(&self, change: impl FnOnce(&mut T) -> R) -> impl Future<Output = R> {
        let site = Location::caller();
        let access = move || self.apply("updates", site, change);
        infallible(round_trip(
            access,
            site,
            Some(|execution, access| {
                execution.note_blind_spot(blind_spot::ABANDONED_UPDATE);
                access();
            }),
            Reliability::Reliable,
        ))
    }

    fn access<R>(&self, verb: &str, site: CallSite, f: impl FnOnce(&mut T) -> R) -> R {
        let execution = Execution::current();
        if let Some(execution) = &execution {
            if execution
                .current_task()
                .is_some_and(|task| execution.is_spawned(task))
            {
                execution.note_blind_spot(blind_spot::SYNCHRONOUS_ACCESS);
            }
            execution.note_step_site(site);
            execution.step(Pause::Open);
        }
        let output = self.apply(verb, site, f);
        if let Some(execution) = execution {
            execution.step_within_node(Pause::Open);
        }
        output
    }

    fn apply<R>(&self, verb: &str, site: CallSite, f: impl FnOnce(&mut T) -> R) -> R {
        let mut value = match self.0.value.try_lock() {
            Ok(value) => value,
            Err(TryLockError::Poisoned(error)) => error.into_inner(),
            Err(TryLockError::WouldBlock) => {
                panic!("the closure of `update` must not use a lock or shared data")
            }
        };

        let execution = Execution::current();
        let access = || (f(&mut value), excerpt(&*value));
        let (output, shown) = match &execution {
            Some(execution) => execution.atomically(access),
            None => access(),
        };
        let action = format!("{verb} {} = {shown}", self.0.name);
        drop(value);

        if let Some(execution) = execution {
            if execution.current_task().is_some() {
                execution.setup.has_used_store.set(true);
            }
            execution.record((verb, &self.0.name), action, Some(site));
        }
        output
    }
}

/// The closure of [`Shared::send_update`], until it is applied.
struct DetachedUpdate<F>(Mutex<Option<F>>);

impl<F> DetachedUpdate<F> {
    fn take(&self) -> Option<F> {
        self.0.lock().ok()?.take()
    }
}

impl<R, F: FnOnce() -> R> SentUpdate for DetachedUpdate<F> {
    fn is_pending(&self) -> bool {
        self.0.lock().is_ok_and(|access| access.is_some())
    }

    fn apply(&self) {
        self.take().map(|access| access());
    }
}

/// A request that has not reached the store yet.
struct StoreRequest<F> {
    access: Option<F>,
    transit: Transit,
    site: CallSite,
    /// The function that applies the request after its future was dropped. A read needs none.
    apply_late: Option<fn(&Execution, F)>,
}

impl<F> Drop for StoreRequest<F> {
    fn drop(&mut self) {
        if self.transit != Transit::Unsent
            && let Some((apply, access)) = self.apply_late.zip(self.access.take())
            && let Some(execution) = Execution::current()
            && execution.abandoned_request_arrives(self.site)
        {
            apply(&execution, access);
        }
    }
}

/// Whether the search can make a request fail.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reliability {
    Reliable,
    Fallible,
}

impl Reliability {
    /// Returns the error that the search injects at this point, if any.
    fn check(self, site: CallSite) -> io::Result<()> {
        let fails = self == Self::Fallible
            && Execution::current().is_some_and(|execution| execution.store_request_fails(site));
        match fails {
            true => Err(io::Error::new(
                io::ErrorKind::ConnectionReset,
                "the connection to the store failed (injected)",
            )),
            false => Ok(()),
        }
    }
}

async fn infallible<R>(request: impl Future<Output = io::Result<R>>) -> R {
    request.await.expect("a reliable request does not fail")
}

/// Runs `access` between the two awaits of a request to a real store.
async fn round_trip<R, F: FnOnce() -> R>(
    access: F,
    site: CallSite,
    apply_late: Option<fn(&Execution, F)>,
    reliability: Reliability,
) -> io::Result<R> {
    if let Some(execution) = Execution::current() {
        execution.note_step_site(site);
    }

    let mut request = StoreRequest {
        access: Some(access),
        transit: Transit::Unsent,
        site,
        apply_late,
    };
    let transit = &mut request.transit;
    poll_fn(|cx| poll_message(cx, Leg::Request, transit)).await;
    // An error drops the request, which may still arrive.
    reliability.check(site)?;

    if let Some(execution) = Execution::current() {
        execution.step_unless_rested();
    }
    let output = request.access.take().expect("the request arrives once")();

    let mut reply = Transit::Unsent;
    poll_fn(|cx| poll_message(cx, Leg::Reply, &mut reply)).await;
    reliability.check(site)?;
    if let Some(execution) = Execution::current() {
        execution.return_to_task();
    }
    Ok(output)
}

fn poll_message(cx: &Context<'_>, leg: Leg, transit: &mut Transit) -> Poll<()> {
    Execution::current().map_or(Poll::Ready(()), |execution| {
        execution.poll_message(cx, leg, transit)
    })
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

/// Returns the start of a value's `Debug` text. The cost does not depend on the size of the value.
fn excerpt(value: &impl Debug) -> String {
    let mut text = ShortText(String::new());
    if write!(text, "{value:?}").is_err() {
        text.0.push_str("...");
    }
    text.0
}

/// Text that fails a write beyond [`SHOWN_MAX`].
struct ShortText(String);

impl fmt::Write for ShortText {
    fn write_str(&mut self, more: &str) -> fmt::Result {
        for character in more.chars() {
            if self.0.len() >= SHOWN_MAX {
                return Err(fmt::Error);
            }
            self.0.push(character);
        }
        Ok(())
    }
}
