//! Cluster-wide counters of 32 to 128 bits.
//!
//! A counter is a resource with one unit of credit, and its number is the resource's value. The
//! node that has the credit changes the number without sending a message. Calls are linearizable:
//! no two calls of [`add`](Counter::add) return the same number until the counter wraps or is
//! lowered. Reading borrows no credit, so the loss of a reader has no effect on the counter.
//!
//! # Durability
//!
//! Counters live in memory. They survive a clean restart or a drain of their server. If a server
//! crashes, or a node is lost while it has the credit, calls fail with [`CounterError::Doubtful`]
//! until [`set`](Counter::set), [`at_least`](Counter::at_least) or [`delete`](Counter::delete) is
//! called. A crashed server also forgets which names were in use, so new names fail in the same way.
//!
//! For a number that survives crashes, use the `add` step of an object transaction, or a
//! [`Sequence`](rm_types::Sequence) if gaps are acceptable.
//!
//! # Cancel safety
//!
//! A call that is dropped has either taken effect completely or not at all.

use core::fmt;
use core::time::Duration;
use std::sync::Arc;

use rm_core::credit::{Credit as _, Units};
use rm_core::id::{ResourceKey, TypeId};
use rm_core::resource::ResourceType;
use rm_core::runtime::{Acquire, AcquireError, Ask, Domain, Handle, Held, Patience, Resource};
use rm_core::value::{READ_ONLY_LABEL, Value, WriteError};
use thiserror::Error;

/// The type of counters: one pen, which one at a time has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct CounterType;

impl CounterType {
    /// Registers the default of this type with a domain.
    ///
    /// Not generic, so that the whole engine for this type is compiled once, here, and not again by each crate that
    /// registers it.
    #[must_use]
    pub fn register(domain: Domain) -> Domain {
        domain.with_type(Self::default())
    }
}

impl ResourceType for CounterType {
    type Credit = Units;
    type Level = Units;
    const ID: TypeId = TypeId(8);
    const NAME: &'static str = "counter";
    const PROTECTS_VALUE: bool = true;

    fn capital(&self, _key: &ResourceKey) -> Units {
        Units(1)
    }

    fn mode_name(_ask: &Units, _capital: &Units) -> &'static str {
        "count"
    }
}

/// The width of a counter: beyond its largest number it goes on from zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "a number has one to four words")]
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

    /// The width of so many bits, if there is one.
    #[must_use]
    pub fn from_bits(bits: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|width| width.bits() == bits)
    }

    /// The number of bits.
    #[must_use]
    pub const fn bits(self) -> u32 {
        match self {
            Self::Bits32 => 32,
            Self::Bits64 => 64,
            Self::Bits96 => 96,
            Self::Bits128 => 128,
        }
    }

    /// The largest number that fits.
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

/// The reason why a counter was not read or changed.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum CounterError {
    /// A change may have been lost, because a server or the counter's last writer crashed.
    #[error(
        "{}; call `at_least` with the highest number that may have been used (0 for a new counter), or use the `add` step of an object transaction, which survives crashes",
        doubt(*last)
    )]
    Doubtful {
        /// The last number that is known; `None`: none is.
        last: Option<u128>,
    },
    /// The number is larger than the counter counts.
    #[error("{number} is too large for a counter of {width}: it counts to {}", width.max())]
    TooLarge {
        /// The number.
        number: u128,
        /// The width of the counter.
        width: Width,
    },
    /// Subtracting would make the counter negative. Nothing was changed.
    #[error("cannot subtract {by} from a counter that is at {number}")]
    Underflow {
        /// The counter's current number.
        number: u128,
        /// The amount that was to be subtracted.
        by: u128,
    },
    /// The counter was set with another width.
    #[error(
        "the counter has {is}, and this handle of it {asked}: give all who share it one width, or `set` it anew"
    )]
    OtherWidth {
        /// The width that it was set with.
        is: Width,
        /// That of the handle.
        asked: Width,
    },
    /// The pen was not had, or was lost: whether the call was carried out is not known where the node was cut off meanwhile.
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
                why: "this node allows no values, which counters are made of: raise value_bytes_max",
            },
        })
    }
}

/// A handle to a counter, by its name. Cheap to clone; all handles of one name are the same counter.
///
/// # Examples
/// ```
/// # use rm_dlm::doc::{block_on, domain};
/// use rm_dlm::Counter;
///
/// # block_on(async {
/// # let domain = domain();
/// let commits = Counter::new(&domain, "commits");
/// assert_eq!(commits.add(1).await?, 1);
/// assert_eq!(commits.at_least(40).await?, 40);
/// assert_eq!(commits.add(2).await?, 42);
/// # Ok::<(), rm_dlm::CounterError>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
pub struct Counter {
    // A name that is none shows at the first call: a handle itself cannot fail.
    resource: Result<Handle<CounterType>, AcquireError>,
    width: Width,
    patience: Patience,
}

impl Counter {
    /// The counter called `name`, which has 1 to 255 bytes. It counts from 0, in 64 bits.
    ///
    /// A bad name shows at the first call, and so does a node that has as many resources as it may.
    ///
    /// # Panics
    /// If the domain has no counters registered.
    pub fn new(domain: &Domain, name: impl AsRef<[u8]>) -> Self {
        let key = ResourceKey::new(name.as_ref()).map_err(AcquireError::from);
        Self {
            resource: key.and_then(|key| domain.resource(&key)),
            width: Width::default(),
            patience: Patience::Forever,
        }
    }

    /// The same counter in so many bits. All who share it say the same; [`set`](Self::set) changes it.
    #[must_use]
    pub const fn width(mut self, width: Width) -> Self {
        self.width = width;
        self
    }

    /// Limits how long each call waits for the server and for other users of the counter.
    ///
    /// A call that waits longer changes nothing. It fails with [`AcquireError::Timeout`], or with
    /// [`AcquireError::Unavailable`] if there is no connection. By default there is no limit.
    #[must_use]
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.patience = Patience::AtMost(timeout);
        self
    }

    /// Returns the current number.
    ///
    /// This asks the server, unless this node was the last to change the counter.
    ///
    /// # Errors
    /// [`CounterError`].
    pub async fn current(&self) -> Result<u128, CounterError> {
        let resource = self.checked()?;
        let had_credit = has_credit(resource);
        let value = self.read().await;
        if !had_credit && has_credit(resource) {
            // Older servers lend the credit to a reader.
            resource.return_spare();
        }
        self.number_in(value?.as_deref())
    }

    /// Adds `by`, and returns the sum: of two calls one has the smaller number, until the counter wraps.
    ///
    /// # Errors
    /// [`CounterError`]. Nothing was added, but for what [`CounterError::Acquire`] says.
    pub async fn add(&self, by: u128) -> Result<u128, CounterError> {
        self.fits(by)?;
        let pen = self.pen().await?;
        let sum = self.known(&pen)?.wrapping_add(by) & self.width.max();
        self.write(&pen, sum)
    }

    /// Subtracts `by` and returns the result.
    ///
    /// # Errors
    /// [`CounterError::Underflow`] if the counter is below `by`. Otherwise as [`add`](Self::add).
    pub async fn sub(&self, by: u128) -> Result<u128, CounterError> {
        self.fits(by)?;
        let pen = self.pen().await?;
        let number = self.known(&pen)?;
        let rest = number.checked_sub(by);
        self.write(&pen, rest.ok_or(CounterError::Underflow { number, by })?)
    }

    /// Deletes the counter, whatever its width and even if it is in doubt.
    ///
    /// The server frees its memory, and the name behaves like one that was never used.
    ///
    /// # Errors
    /// [`CounterError::Acquire`]. Nothing was deleted.
    pub async fn delete(&self) -> Result<(), CounterError> {
        self.pen().await?.set_value([])?;
        self.checked()?.return_spare();
        Ok(())
    }

    /// Sends this node's changes to the server, and waits until the server has them.
    ///
    /// Afterwards the loss of this node cannot put the counter in doubt, until the node changes the
    /// counter again. Older servers do not confirm the changes, so this only sends them.
    ///
    /// # Errors
    /// [`CounterError::Acquire`]. The server may not have the changes yet.
    pub async fn flush(&self) -> Result<(), CounterError> {
        let resource = self.checked()?;
        // The answer to a read follows the return. A grant for a canceled call can arrive during
        // the first read, which that grant then serves locally.
        for _ in 0..2 {
            resource.return_spare();
            self.read().await?;
            if !has_credit(resource) {
                break;
            }
        }
        resource.return_spare();
        Ok(())
    }

    /// Gives it the number, whatever it had, and the width of this handle. It is in no doubt from then on.
    ///
    /// # Errors
    /// [`CounterError`], but for [`Doubtful`](CounterError::Doubtful) and [`OtherWidth`](CounterError::OtherWidth).
    pub async fn set(&self, number: u128) -> Result<(), CounterError> {
        self.fits(number)?;
        self.write(&self.pen().await?, number)?;
        Ok(())
    }

    /// Raises it to `number` unless it is there or beyond, and returns what it has then. It is in no doubt from then on: who asks
    /// says that it has surely not passed `number`, or what is known of it.
    ///
    /// # Errors
    /// [`CounterError`], but for [`Doubtful`](CounterError::Doubtful).
    pub async fn at_least(&self, number: u128) -> Result<u128, CounterError> {
        self.fits(number)?;
        let pen = self.pen().await?;
        match self.known(&pen) {
            Ok(known) if known >= number => Ok(known),
            Ok(_) => self.write(&pen, number),
            Err(CounterError::Doubtful { last }) => {
                self.write(&pen, last.unwrap_or_default().max(number))
            }
            Err(error) => Err(error),
        }
    }

    /// The counter's name, if it is one.
    #[must_use]
    pub fn name(&self) -> Option<&[u8]> {
        let resource = self.resource.as_ref().ok();
        resource.map(|resource| resource.key().as_bytes())
    }

    /// The resource behind it, for those who look at books.
    #[must_use]
    pub fn resource(&self) -> Option<&Handle<CounterType>> {
        self.resource.as_ref().ok()
    }

    fn checked(&self) -> Result<&Resource<CounterType>, AcquireError> {
        self.resource.as_deref().map_err(Clone::clone)
    }

    async fn pen(&self) -> Result<Pen<'_>, AcquireError> {
        Acquire::new(self.checked()?, Ask::new(Units(1)).patience(self.patience)).await
    }

    /// Reads the value from the node that has the credit, without borrowing it.
    async fn read(&self) -> Result<Option<Arc<Value>>, AcquireError> {
        let mut ask = Ask::new(Units(1)).patience(self.patience);
        ask.options().label = Some(READ_ONLY_LABEL.into());
        match Acquire::new(self.checked()?, ask).await {
            Ok(pen) => pen.value().map_err(AcquireError::SessionLost),
            Err(AcquireError::Busy { holders }) => {
                let value = holders.iter().find_map(|holder| holder.value.clone());
                value.map(Some).ok_or(AcquireError::Busy { holders })
            }
            Err(error) => Err(error),
        }
    }

    const fn fits(&self, number: u128) -> Result<(), CounterError> {
        let width = self.width;
        if number > width.max() {
            return Err(CounterError::TooLarge { number, width });
        }
        Ok(())
    }

    /// Returns the number that the holder of `pen` sees.
    fn known(&self, pen: &Pen<'_>) -> Result<u128, CounterError> {
        let value = pen.value().map_err(AcquireError::SessionLost)?;
        self.number_in(value.as_deref())
    }

    /// Decodes a value. A counter that was never written, or was deleted, is 0.
    fn number_in(&self, value: Option<&Value>) -> Result<u128, CounterError> {
        let is_set = |value: &&Value| value.is_doubtful() || !value.bytes.is_empty();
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
            Some((number, _)) if !value.is_doubtful() => Ok(number),
            read => Err(CounterError::Doubtful {
                last: read.map(|(number, _)| number),
            }),
        }
    }

    fn write(&self, pen: &Pen<'_>, number: u128) -> Result<u128, CounterError> {
        pen.set_value(&number.to_le_bytes()[..self.width.bytes()])?;
        Ok(number)
    }
}

/// The hold of the one pen.
type Pen<'a> = Held<CounterType, &'a Resource<CounterType>>;

fn has_credit(resource: &Resource<CounterType>) -> bool {
    resource.with_owner(|owner| !owner.borrowed().is_empty())
}

/// The number in a value and its width: one to four words, the lowest first.
fn number_of(value: &Value) -> Option<(u128, Width)> {
    let bits = u32::try_from(value.bytes.len()).ok()?.checked_mul(8)?;
    let width = Width::from_bits(bits)?;
    let mut bytes = [0; 16];
    bytes[..value.bytes.len()].copy_from_slice(&value.bytes);
    Some((u128::from_le_bytes(bytes), width))
}
