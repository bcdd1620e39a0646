//! A semaphore credit type with injectable bugs. It is used to verify that each check in the test
//! kit detects the bug it targets.

use crate::credit::{Credit, Malformed};
#[cfg(test)]
use crate::{
    id::{ResourceKey, TypeId},
    resource::ResourceType,
};

/// The resource's total credit. With the [`JOIN_SATURATES`] bug, `join` saturates at this amount.
pub const CAPITAL: u64 = 8;

pub const SOUND: u8 = 0;
pub const JOIN_SATURATES: u8 = 1;
pub const JOIN_FORGETS_THE_SECOND: u8 = 2;
pub const COVERS_IS_STRICT: u8 = 3;
pub const COVERS_ANYTHING: u8 = 4;
pub const MEET_IS_TOO_LARGE: u8 = 5;
pub const MEET_IS_TOO_SMALL: u8 = 6;
pub const SUP_IS_A_SUM: u8 = 7;
pub const LESS_WRAPS: u8 = 8;
pub const RAISE_EXCEEDS_THE_CAPITAL: u8 = 9;
pub const RESTRICT_KEEPS_ALL: u8 = 10;
pub const CONFLICT_IS_ONE_SIDED: u8 = 11;
/// Any two non-empty holds are reported as conflicting, even if there is enough credit for both.
pub const CONFLICT_IS_LOOSE: u8 = 12;
pub const EMPTY_CONFLICTS: u8 = 13;
pub const SLICE_ROUNDS_UP: u8 = 14;
pub const DECODE_PANICS: u8 = 15;
pub const ENCODE_TRUNCATES: u8 = 16;
pub const RAISE_SATURATES_EARLY: u8 = 17;
pub const DECODE_BELIEVES_A_LENGTH: u8 = 18;
pub const JOIN_PANICS: u8 = 19;
/// Adding one unit to two units yields two instead of three.
pub const JOIN_LOSES: u8 = 20;
/// Subtracting more than one unit loses an extra unit.
pub const LESS_LOSES: u8 = 21;
/// Subtracting exactly one unit loses an extra unit.
pub const LESS_LOSES_BY_ONE: u8 = 22;
/// Subtracting loses an extra unit if about 850 units remain.
pub const LESS_LOSES_AMONG_MANY: u8 = 23;
/// Decoding does not check the length of its input.
pub const DECODE_IGNORES_THE_LENGTH: u8 = 24;
/// A sum that overflows is taken to fit into the largest capital.
pub const CONFLICT_SATURATES: u8 = 25;
/// A request takes no part of an amount that is too small for it, so it has no barrier pin.
pub const MEET_IS_ALL_OR_NOTHING: u8 = 26;
/// The first value of `FAULT` that injects no bug into the credit type. Tests use this and higher
/// values to select bugs in their own `ResourceType` or `Level` implementations.
pub const ELSEWHERE: u8 = 100;

/// Semaphore units with at most one injected bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Units<const FAULT: u8>(pub u64);

impl<const FAULT: u8> Credit for Units<FAULT> {
    fn empty() -> Self {
        Self(0)
    }

    fn is_empty(&self) -> bool {
        self.0 == 0
    }

    fn join(&self, other: &Self) -> Option<Self> {
        match FAULT {
            JOIN_SATURATES => Some(Self((self.0 + other.0).min(CAPITAL))),
            JOIN_FORGETS_THE_SECOND => Some(*self),
            JOIN_PANICS => panic!("this type cannot add"),
            JOIN_LOSES if (self.0, other.0) == (2, 1) => Some(*self),
            _ => self.0.checked_add(other.0).map(Self),
        }
    }

    fn covers(&self, part: &Self) -> bool {
        match FAULT {
            COVERS_IS_STRICT => self.0 > part.0,
            COVERS_ANYTHING => true,
            _ => self.0 >= part.0,
        }
    }

    fn meet(&self, other: &Self) -> Self {
        match FAULT {
            MEET_IS_ALL_OR_NOTHING if self.0 < other.0 => Self(0),
            MEET_IS_TOO_LARGE => *self,
            MEET_IS_TOO_SMALL => Self(0),
            _ => Self(self.0.min(other.0)),
        }
    }

    fn sup(&self, other: &Self) -> Self {
        Self(if FAULT == SUP_IS_A_SUM {
            self.0 + other.0
        } else {
            self.0.max(other.0)
        })
    }

    fn less(&self, other: &Self) -> Self {
        let rest = self.0.saturating_sub(other.0);
        Self(match FAULT {
            LESS_WRAPS => self.0.wrapping_sub(other.0),
            LESS_LOSES if other.0 > 1 => rest.saturating_sub(1),
            LESS_LOSES_BY_ONE if other.0 == 1 => rest.saturating_sub(1),
            LESS_LOSES_AMONG_MANY if (835..865).contains(&rest) => rest - 1,
            _ => rest,
        })
    }

    fn raise(&self, other: &Self, capital: &Self) -> Self {
        let sum = self.0.saturating_add(other.0);
        Self(match FAULT {
            RAISE_EXCEEDS_THE_CAPITAL => sum,
            RAISE_SATURATES_EARLY => sum.min(capital.0 - 1),
            _ => sum.min(capital.0),
        })
    }

    fn restrict(&self, to: &Self) -> Self {
        if to.0 > 0 || FAULT == RESTRICT_KEEPS_ALL {
            *self
        } else {
            Self(0)
        }
    }

    fn conflicts(&self, other: &Self, capital: &Self) -> bool {
        let above = self
            .0
            .checked_add(other.0)
            .is_none_or(|sum| sum > capital.0);
        match FAULT {
            CONFLICT_SATURATES => {
                self.0.min(other.0) > 0 && self.0.saturating_add(other.0) > capital.0
            }
            CONFLICT_IS_ONE_SIDED => above && self.0 > other.0,
            CONFLICT_IS_LOOSE => self.0 > 0 && other.0 > 0,
            EMPTY_CONFLICTS => above || self.is_empty() || other.is_empty(),
            _ => above && !self.is_empty() && !other.is_empty(),
        }
    }

    fn slice(&self, parts: u32) -> Self {
        let parts = u64::from(parts.max(1));
        Self(if FAULT == SLICE_ROUNDS_UP {
            self.0 / parts + 1
        } else {
            self.0 / parts
        })
    }

    fn encode(&self, out: &mut Vec<u8>) {
        let bytes = self.0.to_le_bytes();
        let whole = FAULT != ENCODE_TRUNCATES;
        out.extend(if whole {
            bytes
        } else {
            u64::from(self.0 as u8 & 3).to_le_bytes()
        });
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let bytes = match FAULT {
            DECODE_IGNORES_THE_LENGTH => bytes[..8].try_into(),
            _ => bytes.try_into(),
        };
        assert!(FAULT != DECODE_PANICS || bytes.is_ok(), "not eight bytes");
        if let (DECODE_BELIEVES_A_LENGTH, Ok(bytes)) = (FAULT, bytes) {
            let length = u64::from_le_bytes(bytes) as usize;
            drop(std::hint::black_box(Vec::<u16>::with_capacity(length)));
        }
        bytes
            .map(|bytes| Self(u64::from_le_bytes(bytes)))
            .map_err(|_| Malformed)
    }
}

/// A semaphore with the given number of units.
#[cfg(test)]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Semaphore<const FAULT: u8>(pub(super) u64);

#[cfg(test)]
impl<const FAULT: u8> ResourceType for Semaphore<FAULT> {
    type Credit = Units<FAULT>;
    type Level = Units<FAULT>;

    const ID: TypeId = TypeId(2000);

    const NAME: &'static str = "semaphore";

    fn capital(&self, _key: &ResourceKey) -> Units<FAULT> {
        Units(self.0)
    }
}
