//! The level types that [`lock_type!`](crate::lock_type) chooses between.

use super::Layout;
use crate::conflict_table::table::each;
use crate::credit::{ClassTag, Classes, CompatibilityClass, InClass, InClasses, Units};

/// The types of a table with `N` components. `GENERAL` is [`Layout::is_general`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Derived<const N: usize, const GENERAL: bool>;

/// Selects the form in which a table's requests store their classes.
pub trait Derivation {
    /// The second parameter of the table's [`InClass`].
    type Tag: ClassTag;
}

impl<const N: usize> Derivation for Derived<N, false> {
    type Tag = Option<CompatibilityClass>;
}

impl<const N: usize> Derivation for Derived<N, true> {
    type Tag = Classes;
}

impl<const N: usize> Derived<N, false> {
    /// Returns the amount and the class that `mode` requests.
    #[must_use]
    pub const fn level(layout: &Layout<'_>, mode: usize) -> InClass<[Units; N]> {
        InClass::tagged(layout.amounts(mode), layout.classes(mode).only())
    }
}

impl<const N: usize> Derived<N, true> {
    /// Returns the amount and the classes that `mode` requests.
    #[must_use]
    pub const fn level(layout: &Layout<'_>, mode: usize) -> InClasses<[Units; N]> {
        InClass::tagged(layout.amounts(mode), layout.classes(mode))
    }
}

/// The amounts of a table with `N` components, as arrays.
impl Layout<'_> {
    /// Returns the credit that `mode` requests.
    #[must_use]
    pub const fn amounts<const N: usize>(&self, mode: usize) -> [Units; N] {
        let mut credit = [Units(0); N];
        each!(index < N => {
            credit[index] = Units(self.amount(mode, index));
        });
        credit
    }

    /// Returns the credit that is needed to write the lock's value.
    #[must_use]
    pub const fn write_credit<const N: usize>(&self) -> [Units; N] {
        let mut credit = [Units(0); N];
        each!(index < N => {
            credit[index] = Units(self.write_amount(index));
        });
        credit
    }

    /// Returns all credit of the class groups that have a bit in `groups`.
    #[inline]
    #[must_use]
    pub const fn group_credit<const N: usize>(&self, groups: u16) -> [Units; N] {
        let mut credit = [Units(0); N];
        each!(index < N => {
            credit[index] = Units(self.group_amount(groups, index));
        });
        credit
    }
}
