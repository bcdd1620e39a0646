//! A ready-made credit type that counts units.

use core::fmt;

use super::{Credit, Malformed};
use crate::number;

/// A number of interchangeable units, as in a semaphore. Each request specifies how many units it
/// needs.
///
/// Two requests conflict if together they need more units than the resource has.
///
/// # Examples
///
/// ```
/// # mod rm_net { pub use rm_core as framework; }
/// use rm_net::framework::credit::{Credit, Units};
///
/// let capital = Units(10);
/// assert!(!Units(4).conflicts(&Units(6), &capital));
/// assert!(Units(5).conflicts(&Units(6), &capital));
/// ```
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
#[expect(
    clippy::exhaustive_structs,
    reason = "a newtype that will not gain fields"
)]
pub struct Units(pub u64);

impl fmt::Debug for Units {
    /// Prints only the number, to keep traces short.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Credit for Units {
    fn empty() -> Self {
        Self(0)
    }

    fn is_empty(&self) -> bool {
        self.0 == 0
    }

    fn join(&self, other: &Self) -> Option<Self> {
        self.0.checked_add(other.0).map(Self)
    }

    fn covers(&self, part: &Self) -> bool {
        self.0 >= part.0
    }

    fn meet(&self, other: &Self) -> Self {
        Self(self.0.min(other.0))
    }

    fn sup(&self, other: &Self) -> Self {
        Self(self.0.max(other.0))
    }

    fn less(&self, other: &Self) -> Self {
        Self(self.0.saturating_sub(other.0))
    }

    fn raise(&self, other: &Self, capital: &Self) -> Self {
        Self(self.0.saturating_add(other.0).min(capital.0))
    }

    fn restrict(&self, to: &Self) -> Self {
        if to.is_empty() { Self::empty() } else { *self }
    }

    fn slice(&self, parts: u32) -> Self {
        Self(self.0 / u64::from(parts.max(1)))
    }

    /// Appends the count as a single encoded number.
    fn encode(&self, out: &mut Vec<u8>) {
        number::encode(self.0, out);
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        match number::decode(bytes)? {
            (units, []) => Ok(Self(units)),
            _ => Err(Malformed),
        }
    }
}
