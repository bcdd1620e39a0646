//! A ready-made credit type based on a bit set, for resources with individually identified parts.

use core::fmt;

use super::{Credit, Malformed};

/// A set of up to 64 items, such as seats, ports or the disks in a shelf, with one bit per item.
/// Each request specifies which items it needs.
///
/// Two requests conflict if they have an item in common. For larger sets, use `Ids` from
/// `rm-types`.
///
/// ```
/// # mod rm_net { pub use rm_core as framework; }
/// use rm_net::framework::credit::{Bits, Credit};
///
/// let (window, aisle, row) = (Bits(0b01), Bits(0b10), Bits(0b11));
/// assert_eq!(window.join(&aisle), Some(row));
/// assert!(!window.conflicts(&aisle, &row));
/// assert!(window.conflicts(&row, &row));
/// ```
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
#[expect(
    clippy::exhaustive_structs,
    reason = "a newtype that will not gain fields"
)]
pub struct Bits(pub u64);

impl fmt::Debug for Bits {
    /// Prints only the bits, to keep traces short.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#b}", self.0)
    }
}

impl Credit for Bits {
    fn empty() -> Self {
        Self(0)
    }

    fn is_empty(&self) -> bool {
        self.0 == 0
    }

    fn join(&self, other: &Self) -> Option<Self> {
        (self.0 & other.0 == 0).then_some(Self(self.0 | other.0))
    }

    fn covers(&self, part: &Self) -> bool {
        part.0 & !self.0 == 0
    }

    fn meet(&self, other: &Self) -> Self {
        Self(self.0 & other.0)
    }

    fn sup(&self, other: &Self) -> Self {
        Self(self.0 | other.0)
    }

    fn less(&self, other: &Self) -> Self {
        Self(self.0 & !other.0)
    }

    fn raise(&self, other: &Self, capital: &Self) -> Self {
        Self((self.0 | other.0) & capital.0)
    }

    /// Returns the items that are in both sets.
    fn restrict(&self, to: &Self) -> Self {
        self.meet(to)
    }

    fn conflicts(&self, other: &Self, _capital: &Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Returns `1 / parts` of the items, rounded down, starting with the lowest bits.
    fn slice(&self, parts: u32) -> Self {
        let count = self.0.count_ones() / parts.max(1);
        let rest = (0..count).fold(self.0, |rest, _| rest & (rest - 1));
        Self(self.0 & !rest)
    }

    /// Appends the set as eight big-endian bytes.
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.0.to_be_bytes());
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let bytes = bytes.try_into().map_err(|_| Malformed)?;
        Ok(Self(u64::from_be_bytes(bytes)))
    }
}
