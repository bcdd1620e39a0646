//! Data that stands in for a store.

use core::fmt::{self, Debug, Write as _};
use core::future::poll_fn;
use core::panic::Location;
use core::task::Poll;
use std::sync::{Arc, Mutex, TryLockError};

use super::execution::{Execution, Leg, Pause, Transit};
use super::trace::CallSite;

/// Maximum number of bytes of a value that a trace shows.
const SHOWN_MAX: usize = 200;

/// Data that stands in for a store. Each access is one atomic step, which appears in traces. Clones
/// refer to the same data.
///
/// Use [`read_async`](Self::read_async) and [`update_async`](Self::update_async) where production
/// code awaits the store, because only an `.await` can be canceled or interrupted.
///
/// # Examples
///
/// Behind a trait, return the future from a method with `#[track_caller]`. Traces then name the
/// line that calls the method.
///
/// ```
/// use rm_loom::app::Shared;
///
/// trait Store: Send + Sync {
///     fn balance(&self, account: usize) -> impl Future<Output = u64> + Send;
/// }
///
/// impl Store for Shared<Vec<u64>> {
///     #[track_caller]
///     fn balance(&self, account: usize) -> impl Future<Output = u64> + Send {
///         self.read_async(move |balances| balances[account])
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
        round_trip(move || self.apply("reads", site, |value| read(value)))
    }

    /// Like [`update`](Self::update), but with an `.await` before and after the access.
    #[track_caller]
    pub fn update_async<R>(&self, change: impl FnOnce(&mut T) -> R) -> impl Future<Output = R> {
        let site = Location::caller();
        round_trip(move || self.apply("updates", site, change))
    }

    fn access<R>(&self, verb: &str, site: CallSite, f: impl FnOnce(&mut T) -> R) -> R {
        let execution = Execution::current();
        if let Some(execution) = &execution {
            execution.step(Pause::Open);
        }
        let output = self.apply(verb, site, f);
        if let Some(execution) = execution {
            execution.step_within_node();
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
        let output = f(&mut value);
        let action = format!("{verb} {} = {}", self.0.name, excerpt(&*value));
        drop(value);
        if let Some(execution) = Execution::current() {
            execution.record((verb, &self.0.name), action, Some(site));
        }
        output
    }
}

/// Runs `access` between the two awaits of a request to a real store.
async fn round_trip<R>(access: impl FnOnce() -> R) -> R {
    let message = |leg| {
        let mut transit = Transit::Unsent;
        poll_fn(move |cx| {
            Execution::current()
                .map_or(Poll::Ready(()), |it| it.poll_message(cx, leg, &mut transit))
        })
    };
    message(Leg::Request).await;
    if let Some(execution) = Execution::current() {
        execution.step_unless_rested();
    }
    let output = access();
    message(Leg::Reply).await;
    output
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
