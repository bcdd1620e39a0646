//! A bit set as credit, ready for types whose parts have names.

use core::fmt;

use super::{Credit, Malformed};

/// A set of up to 64 things, one bit for each, of which whoever asks says which: seats, ports, the disks of a shelf.
///
/// Two requests conflict where they have a member in common. For larger sets there is `Ids` in `rm-types`.
///
/// ```
/// use rm_core::credit::{Bits, Credit};
///
/// let (window, aisle, row) = (Bits(0b01), Bits(0b10), Bits(0b11));
/// assert_eq!(window.join(&aisle), Some(row));
/// assert!(!window.conflicts(&aisle, &row));
/// assert!(window.conflicts(&row, &row));
/// ```
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "a set, and nothing else")]
pub struct Bits(pub u64);

impl fmt::Debug for Bits {
    /// The bits alone: traces are full of them.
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

    /// Each member is a component of its own.
    fn restrict(&self, to: &Self) -> Self {
        self.meet(to)
    }

    fn conflicts(&self, other: &Self, _capital: &Self) -> bool {
        self.0 & other.0 != 0
    }

    /// The lowest members.
    fn slice(&self, parts: u32) -> Self {
        let count = self.0.count_ones() / parts.max(1);
        let rest = (0..count).fold(self.0, |rest, _| rest & (rest - 1));
        Self(self.0 & !rest)
    }

    /// Eight bytes, big-endian.
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.0.to_be_bytes());
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let bytes = bytes.try_into().map_err(|_| Malformed)?;
        Ok(Self(u64::from_be_bytes(bytes)))
    }
}
