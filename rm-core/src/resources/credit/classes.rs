//! The compatibility classes of a resource whose credit has several independently classified parts.

use core::fmt;
use core::hash::Hash;

use super::{CompatibilityClass, InClass};

/// A set of *class groups*. A class group is a part of a resource's credit that is in one
/// compatibility class at a time.
///
/// Each group owns the bits in which [`Classes`] stores its class. A type with
/// [`classified_credit`](crate::resource::ResourceType::classified_credit) has one group of eight
/// bits. A conflict table can instead have up to 16 groups of one bit.
pub type ClassMask = u16;

/// The compatibility classes of some [class groups](ClassMask).
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Classes {
    /// The groups that have a class.
    known: ClassMask,
    /// The class of each group. Bits outside `known` are zero.
    bits: u16,
}

impl Classes {
    /// No group has a class.
    pub const NONE: Self = Self { known: 0, bits: 0 };

    /// The group of a type that has only one.
    pub const ONLY_GROUP: ClassMask = 0xff;

    /// Puts the groups `known` in the classes `bits`.
    #[must_use]
    pub const fn new(known: ClassMask, bits: u16) -> Self {
        let bits = bits & known;
        Self { known, bits }
    }

    /// Puts the only group of a type in `class`.
    #[inline]
    #[must_use]
    pub const fn of(class: Option<CompatibilityClass>) -> Self {
        match class {
            Some(CompatibilityClass(number)) => Self::new(Self::ONLY_GROUP, number as u16),
            None => Self::NONE,
        }
    }

    /// Returns the class of a type that has only one group.
    #[inline]
    #[must_use]
    pub const fn only(self) -> Option<CompatibilityClass> {
        match self.known {
            Self::ONLY_GROUP => Some(CompatibilityClass(self.bits as u8)),
            _ => None,
        }
    }

    /// Returns the groups that have a class.
    #[inline]
    #[must_use]
    pub const fn known(self) -> ClassMask {
        self.known
    }

    /// Returns `true` if no group has a class.
    #[inline]
    #[must_use]
    pub const fn is_empty(self) -> bool {
        self.known == 0
    }

    /// Returns the classes of the groups in `mask`.
    #[inline]
    #[must_use]
    pub const fn within(self, mask: ClassMask) -> Self {
        Self::new(self.known & mask, self.bits)
    }

    /// Returns these classes, and those of `other` for the groups that have none here.
    #[inline]
    #[must_use]
    pub const fn or(self, other: Self) -> Self {
        let added = other.bits & !self.known;
        Self::new(self.known | other.known, self.bits | added)
    }

    /// Returns at least one bit of each group that is in different classes here and in `other`.
    #[inline]
    #[must_use]
    pub const fn differing(self, other: Self) -> ClassMask {
        (self.bits ^ other.bits) & self.known & other.known
    }

    /// Returns `true` if holders in these classes exclude holders in `other`.
    #[inline]
    #[must_use]
    pub const fn conflicts(self, other: Self) -> bool {
        self.differing(other) != 0
    }

    /// Returns `true` if every class of `other` is also one of these classes.
    #[inline]
    #[must_use]
    pub const fn includes(self, other: Self) -> bool {
        other.known & !self.known == 0 && !self.conflicts(other)
    }

    /// Returns the wire format, or `None` if no group has a class. The class of a type with only
    /// one group is encoded as its number.
    #[must_use]
    pub const fn to_number(self) -> Option<u32> {
        match self.known {
            0 => None,
            known => Some(((known ^ Self::ONLY_GROUP) as u32) << 16 | self.bits as u32),
        }
    }

    /// Decodes the result of [`to_number`](Self::to_number). Any other number yields no classes.
    #[must_use]
    pub fn from_number(number: Option<u32>) -> Self {
        let decode = |it: u32| Self::new((it >> 16) as u16 ^ Self::ONLY_GROUP, it as u16);
        let classes = number.map(decode).filter(|it| it.to_number() == number);
        classes.unwrap_or_default()
    }
}

impl From<CompatibilityClass> for Classes {
    fn from(class: CompatibilityClass) -> Self {
        Self::of(Some(class))
    }
}

impl fmt::Debug for Classes {
    /// Prints the number of a single class. Otherwise prints `A`, `B` or `-` for each group.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(CompatibilityClass(number)) = self.only() {
            return write!(f, "{number}");
        }
        let groups = 0..(ClassMask::BITS - self.known.leading_zeros()).max(1);
        groups.map(|it| 1 << it).try_for_each(|group| {
            f.write_str(match (self.known & group, self.bits & group) {
                (0, _) => "-",
                (_, 0) => "A",
                _ => "B",
            })
        })
    }
}

/// An amount of credit with a class for some class groups.
pub type InClasses<C> = InClass<C, Classes>;

/// The form in which an [`InClass`] stores its classes.
pub trait ClassTag: Copy + Default + fmt::Debug + Eq + Hash + Send + Sync + 'static {
    /// Returns the classes.
    fn classes(self) -> Classes;

    /// Stores `classes`, or no classes if this form cannot express them.
    fn store(classes: Classes) -> Self;
}

impl ClassTag for Option<CompatibilityClass> {
    #[inline]
    fn classes(self) -> Classes {
        Classes::of(self)
    }

    #[inline]
    fn store(classes: Classes) -> Self {
        classes.only()
    }
}

impl ClassTag for Classes {
    #[inline]
    fn classes(self) -> Classes {
        self
    }

    #[inline]
    fn store(classes: Classes) -> Self {
        classes
    }
}
