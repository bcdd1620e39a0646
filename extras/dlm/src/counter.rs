//! Cluster-wide counters of 32 to 128 bits.
//!
//! A counter is a resource with one unit of credit, and the count is stored as the resource's
//! value. The node that has the credit updates the count without sending a message. Calls are
//! linearizable: no two calls to [`add`](Counter::add) return the same number until the counter
//! wraps or is lowered. Readers borrow no credit, so a reader's crash does not affect the counter.
//!
//! # Durability
//!
//! Counters live in memory. They survive if their server is restarted cleanly or drained. If a
//! server crashes, or a node is lost while it has the credit, calls fail with
//! [`CounterError::Doubtful`] until [`set`](Counter::set), [`at_least`](Counter::at_least) or
//! [`delete`](Counter::delete) is called. A standalone server lists its counters on disk, so new
//! counters still start at 0. A cluster does not, so calls on its new counters fail in the same way.
//!
//! If you need a counter that survives crashes, keep it in a stored object and update it with a
//! transaction's `add` operation. If gaps are acceptable, you can use a
//! [`Sequence`](rm_types::Sequence) instead.
//!
//! # Cancel safety
//!
//! If the future of a counter operation is dropped, the operation has either taken effect
//! completely or not at all.

mod request;

use core::fmt;
use core::time::Duration;
use std::sync::Arc;

use rm_core::credit::{Credit as _, Units};
use rm_core::id::{ResourceKey, TypeId};
use rm_core::resource::ResourceType;
use rm_core::runtime::{AcquireError, Domain, Handle, WaitMode};
use rm_core::value::{READ_ONLY_LABEL, Value, WriteError};
use rm_types::lock::{Lock, LockGuard, LockRequest};
use thiserror::Error;

pub use self::request::CounterRequest;

/// The resource type for counters. Each counter has a single unit of credit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct CounterType;

impl CounterType {
    /// Registers this resource type with `domain`, using the default settings.
    ///
    /// This function is not generic, so the generic runtime code for counters is compiled once in
    /// this crate instead of in every crate that registers the type.
    #[must_use]
    pub fn register(domain: Domain) -> Domain {
        domain.with_type(Self::default())
    }
}

impl ResourceType for CounterType {
    type Credit = Units;
    type Level = Units;
    const ID: TypeId = TypeId(8);
    const IS_BUILT_IN: bool = true;
    const NAME: &'static str = "counter";
    const PROTECTS_VALUE: bool = true;

    fn capital(&self, _key: &ResourceKey) -> Units {
        Units(1)
    }

    fn mode_name(_ask: &Units, _capital: &Units) -> &'static str {
        "count"
    }

    fn describe_amount(_ask: &Units) -> Option<String> {
        None
    }
}

/// The size of a counter in bits. A counter wraps around to zero after its maximum value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[expect(
    clippy::exhaustive_enums,
    reason = "a counter has one to four 32-bit words"
)]
pub enum Width {
    /// 32 bits.
    Bits32,
    /// 64 bits.
    #[default]
    Bits64,
    /// 96 bits.
    Bits96,
    /// 128 bits.
    Bits128,
}

impl Width {
    const ALL: [Self; 4] = [Self::Bits32, Self::Bits64, Self::Bits96, Self::Bits128];

    /// Returns the counter size for `bits`, or `None` if counters of that size are not supported.
    #[must_use]
    pub fn from_bits(bits: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|width| width.bits() == bits)
    }

    /// Returns the number of bits.
    #[must_use]
    pub const fn bits(self) -> u32 {
        match self {
            Self::Bits32 => 32,
            Self::Bits64 => 64,
            Self::Bits96 => 96,
            Self::Bits128 => 128,
        }
    }

    /// Returns the largest value that a counter of this size can hold.
    #[must_use]
    pub const fn max(self) -> u128 {
        u128::MAX >> (u128::BITS - self.bits())
    }

    const fn bytes(self) -> usize {
        self.bits() as usize / 8
    }
}

impl fmt::Display for Width {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bits", self.bits())
    }
}

/// An error from reading or updating a counter.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum CounterError {
    /// A change may have been lost, because a server or the counter's last writer crashed.
    #[error(
        "{}; call `at_least` with the highest number that may have been used (0 for a new counter), or use the `add` step of an object transaction, which survives crashes",
        doubt(*last)
    )]
    Doubtful {
        /// The last known value, if any.
        last: Option<u128>,
    },
    /// The number passed by the caller exceeds the counter's maximum value.
    #[error("{number} is too large for a counter of {width}; the maximum is {}", width.max())]
    TooLarge {
        /// The rejected number.
        number: u128,
        /// The size of the counter in bits.
        width: Width,
    },
    /// Subtracting would make the counter negative. Nothing was changed.
    #[error("cannot subtract {by} from a counter that is at {number}")]
    Underflow {
        /// The counter's current value.
        number: u128,
        /// The amount that was to be subtracted.
        by: u128,
    },
    /// The counter was stored with a different bit width than this handle uses.
    #[error(
        "the counter has {is}, but this handle uses {asked}; use the same width everywhere, \
         or call `set` to change it"
    )]
    OtherWidth {
        /// The bit width with which the counter was stored.
        is: Width,
        /// The bit width that this handle uses.
        asked: Width,
    },
    /// The counter's credit could not be acquired or was lost. If the node was disconnected during
    /// the call, the call may or may not have taken effect.
    #[error(transparent)]
    Acquire(#[from] AcquireError),
}

fn doubt(last: Option<u128>) -> String {
    match last {
        Some(last) => {
            format!("the counter was at {last}, but later changes may have been lost in a crash")
        }
        None => "after a crash, upgrade or restore, the server cannot tell whether this counter was ever used".into(),
    }
}

impl From<WriteError> for CounterError {
    fn from(error: WriteError) -> Self {
        Self::Acquire(match error {
            WriteError::Lost(why) => AcquireError::SessionLost(why),
            _ => AcquireError::BadRequest {
                why: "counters are stored as values, which are disabled on this node; raise \
                 value_bytes_max",
            },
        })
    }
}

/// A handle to a named cluster-wide counter. Handles are cheap to clone, and all handles with the
/// same name refer to the same counter.
///
/// # Examples
/// ```
/// # rm_net::framework::runtime::block_on(async {
/// let client = rm_net::Client::in_process();
/// let commits = client.counter("commits");
/// assert_eq!(commits.add(1).await?, 1);
/// assert_eq!(commits.at_least(40).await?, 40);
/// assert_eq!(commits.add(2).await?, 42);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
pub struct Counter {
    lock: Lock<CounterType>,
    width: Width,
    wait_mode: WaitMode,
}

impl Counter {
    /// Creates a handle to the counter `name`, which must be 1 to 255 bytes long. By default, a
    /// counter is 64 bits wide and starts at 0.
    ///
    /// If the name is invalid or the node has reached its resource limit, the first call returns an
    /// error.
    pub fn new(domain: &Domain, name: impl AsRef<[u8]>) -> Self {
        Self {
            lock: Lock::new(domain, name),
            width: Width::default(),
            wait_mode: WaitMode::Forever,
        }
    }

    /// Sets the counter's bit width for this handle. All users of a counter must use the same
    /// width. [`set`](Self::set) changes the stored width.
    #[must_use]
    pub const fn width(mut self, width: Width) -> Self {
        self.width = width;
        self
    }

    /// Limits how long each call waits for the server and for other users of the counter.
    ///
    /// A call that waits longer changes nothing. It fails with [`AcquireError::Timeout`], or with
    /// [`AcquireError::Unavailable`] if no server could decide. By default there is no limit. With
    /// zero, each call is a try, which fails with [`AcquireError::Busy`] if the counter is in use.
    #[must_use]
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.wait_mode = WaitMode::AtMost(timeout);
        self
    }

    /// Returns the counter's current value.
    ///
    /// Reading the counter queries the server, unless this node was the last to change the counter.
    ///
    /// # Errors
    ///
    /// Fails if the counter is unavailable, may have lost an update, or has a different bit width
    /// than this handle. See [`CounterError`].
    #[track_caller]
    pub fn current(&self) -> CounterRequest<'_, u128> {
        CounterRequest::read(self, |counter, outcome, _| {
            counter.number_in(value_of(outcome)?.as_deref())
        })
    }

    /// Adds `by` and returns the new value. Calls are linearizable, so a later addition returns a
    /// larger value unless the counter wraps or is lowered.
    ///
    /// # Errors
    ///
    /// See [`CounterError`]. The counter is unchanged after an error, except as described for
    /// [`CounterError::Acquire`].
    #[track_caller]
    pub fn add(&self, by: u128) -> CounterRequest<'_, u128> {
        CounterRequest::update(self, by, |counter, guard, by| {
            let guard = guard?;
            let sum = counter.known(&guard)?.wrapping_add(by) & counter.width.max();
            counter.write(&guard, sum)
        })
    }

    /// Subtracts `by` and returns the result.
    ///
    /// # Errors
    ///
    /// Returns [`CounterError::Underflow`] if the counter is less than `by`. The other errors are
    /// the same as for [`add`](Self::add).
    #[track_caller]
    pub fn sub(&self, by: u128) -> CounterRequest<'_, u128> {
        CounterRequest::update(self, by, |counter, guard, by| {
            let guard = guard?;
            let number = counter.known(&guard)?;
            let rest = number.checked_sub(by);
            counter.write(&guard, rest.ok_or(CounterError::Underflow { number, by })?)
        })
    }

    /// Deletes the counter, regardless of its bit width and even if its value is possibly stale.
    ///
    /// After the deletion, the server frees the counter's memory, and the name behaves like one
    /// that was never used.
    ///
    /// # Errors
    ///
    /// Returns [`CounterError::Acquire`] if the counter is unavailable. The counter is not deleted.
    #[track_caller]
    pub fn delete(&self) -> CounterRequest<'_, ()> {
        CounterRequest::update(self, 0, |counter, guard, _| {
            guard?.set_value([])?;
            counter.return_spare();
            Ok(())
        })
    }

    /// Sends this node's changes to the server, and waits until the server has them.
    ///
    /// Once a flush completes, a crash of this node cannot make the counter stale, unless the node
    /// has changed it again.
    ///
    /// # Errors
    ///
    /// Returns [`CounterError::Acquire`] if the counter is unavailable. The server may not have
    /// received the changes.
    pub async fn flush(&self) -> Result<(), CounterError> {
        // Return the credit, then read the counter. The server answers only after it has processed
        // the returned credit, so the read confirms the flush. Try twice, because credit requested
        // by a canceled call can arrive during the first read, which then completes without the
        // server's answer.
        for _ in 0..2 {
            self.return_spare();
            value_of(self.acquire().label(READ_ONLY_LABEL).await)?;
            if !self.has_credit() {
                break;
            }
        }
        self.return_spare();
        Ok(())
    }

    /// Sets the counter to `number` and its bit width to that of this handle. If the counter was
    /// marked as possibly stale after a crash, this clears the mark.
    ///
    /// # Errors
    ///
    /// Returns a [`CounterError`] other than [`Doubtful`](CounterError::Doubtful) or
    /// [`OtherWidth`](CounterError::OtherWidth).
    #[track_caller]
    pub fn set(&self, number: u128) -> CounterRequest<'_, ()> {
        CounterRequest::update(self, number, |counter, guard, number| {
            counter.write(&guard?, number).map(drop)
        })
    }

    /// Raises the counter to at least `number` and returns the resulting value.
    ///
    /// If the counter was marked as possibly stale after a crash, this method clears the mark. By
    /// calling it, you assert that the counter never exceeded the larger of `number` and its last
    /// known value.
    ///
    /// # Errors
    ///
    /// Returns a [`CounterError`] other than [`Doubtful`](CounterError::Doubtful).
    #[track_caller]
    pub fn at_least(&self, number: u128) -> CounterRequest<'_, u128> {
        CounterRequest::update(self, number, |counter, guard, number| {
            let guard = guard?;
            match counter.known(&guard) {
                Ok(known) if known >= number => Ok(known),
                Ok(_) => counter.write(&guard, number),
                Err(CounterError::Doubtful { last }) => {
                    counter.write(&guard, last.unwrap_or_default().max(number))
                }
                Err(error) => Err(error),
            }
        })
    }

    /// Returns the counter's name, or `None` if the name is invalid or the resource could not be
    /// created.
    #[must_use]
    pub fn name(&self) -> Option<&[u8]> {
        self.lock.name()
    }

    /// Returns the underlying resource, for example to inspect its credit accounting.
    #[must_use]
    pub fn resource(&self) -> Option<&Handle<CounterType>> {
        self.lock.resource()
    }

    #[track_caller]
    fn acquire(&self) -> LockRequest<'_, CounterType> {
        self.lock.request(self.wait_mode, |_| Ok(Units(1)))
    }

    fn has_credit(&self) -> bool {
        self.resource()
            .is_some_and(|it| it.with_owner(|owner| !owner.borrowed().is_empty()))
    }

    fn return_spare(&self) {
        if let Some(resource) = self.resource() {
            resource.return_spare();
        }
    }

    const fn fits(&self, number: u128) -> Result<(), CounterError> {
        let width = self.width;
        if number > width.max() {
            return Err(CounterError::TooLarge { number, width });
        }
        Ok(())
    }

    /// Returns the counter's current number.
    fn known(&self, guard: &CounterGuard<'_>) -> Result<u128, CounterError> {
        let value = guard.value().map_err(AcquireError::SessionLost)?;
        self.number_in(value.as_deref())
    }

    /// Decodes a value. A counter that was never written, or was deleted, is 0.
    fn number_in(&self, value: Option<&Value>) -> Result<u128, CounterError> {
        let is_set = |value: &&Value| value.may_be_stale() || !value.bytes.is_empty();
        let Some(value) = value.filter(is_set) else {
            return Ok(0);
        };
        let read = number_of(value);
        if let Some((_, is)) = read
            && is != self.width
        {
            let asked = self.width;
            return Err(CounterError::OtherWidth { is, asked });
        }
        match read {
            Some((number, _)) if !value.may_be_stale() => Ok(number),
            read => Err(CounterError::Doubtful {
                last: read.map(|(number, _)| number),
            }),
        }
    }

    fn write(&self, guard: &CounterGuard<'_>, number: u128) -> Result<u128, CounterError> {
        guard.set_value(&number.to_le_bytes()[..self.width.bytes()])?;
        Ok(number)
    }
}

/// A hold on the counter's single unit of credit.
type CounterGuard<'a> = LockGuard<'a, CounterType>;

/// Extracts the value from the outcome of a read-only request. The node that has the credit answers
/// such a request with a denial that contains the value.
fn value_of(
    outcome: Result<CounterGuard<'_>, AcquireError>,
) -> Result<Option<Arc<Value>>, AcquireError> {
    match outcome {
        Ok(guard) => guard.value().map_err(AcquireError::SessionLost),
        Err(AcquireError::Busy { holders }) => {
            let value = holders.iter().find_map(|holder| holder.value.clone());
            value.map(Some).ok_or(AcquireError::Busy { holders })
        }
        Err(error) => Err(error),
    }
}

/// Decodes a little-endian number of one to four 32-bit words, and returns it with its width.
fn number_of(value: &Value) -> Option<(u128, Width)> {
    let bits = u32::try_from(value.bytes.len()).ok()?.checked_mul(8)?;
    let width = Width::from_bits(bits)?;
    let mut bytes = [0; 16];
    bytes[..value.bytes.len()].copy_from_slice(&value.bytes);
    Some((u128::from_le_bytes(bytes), width))
}
