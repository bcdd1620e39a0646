//! Derivation of a lock type's credit from its conflict table.
//!
//! The credit is an array of counts, called *components*. A mode takes all of a component, one
//! share of it, or none. A mode is *stronger* than another if it has all of that mode's conflicts.
//!
//! 1. Shared modes that conflict with each other take a share of the first component, each in its
//!    compatibility class. A stronger mode takes that share too. A mode that is stronger than modes
//!    of two classes takes the entire component.
//! 2. Each mode that conflicts with itself gets a component. That mode and all stronger modes take
//!    the entire component, and the other modes that it conflicts with take a share.
//! 3. If the credit of the read-only modes would suffice for a writing mode, all writing modes take
//!    a share of another component. Access rules can then distinguish the two kinds.
//! 4. If two modes still have the same credit, another component distinguishes them.
//!
//! Equal components are merged. The derived amounts are part of the wire format of every such type,
//! so the derivation must never change.

use core::iter::zip;

use super::error::TableError;
use super::table::{self, MODES_MAX, ModeRow, ModeSet, contains, each, first, select};
use crate::access::Access;
use crate::credit::{CompatibilityClass, InClass, Units};
use crate::runtime::FastPath;

/// Maximum number of components in the credit of a conflict table. A table needs about one
/// component for each mode that conflicts with itself.
// With more components, the capital would be too long for nodes to compare in their handshake.
pub const COMPONENTS_MAX: usize = 9;

/// The units in one share. All holders on the shared fast path use a single share, which must be
/// divisible so that one of them can leave with a part of it and convert to another mode.
const SHARE: u64 = 100_000;

/// The minimum number of units in a component, which allows 40 million shares.
const SIZE_MIN: u64 = 40_000_000 * SHARE;

/// The modes that use one component.
#[derive(Clone, Copy, Debug)]
struct Component {
    /// The modes that take at least a share.
    some: ModeSet,
    /// The modes that take the entire component.
    all: ModeSet,
}

/// The credit of each mode of a conflict table. In the methods, `N` is the number of components.
#[derive(Clone, Copy, Debug)]
pub struct Layout<'a> {
    rows: &'a [ModeRow],
    /// The components, with enough capacity for any table to be derived before it is rejected.
    components: [Component; 2 * MODES_MAX + 2],
    count: usize,
    classes: [Option<CompatibilityClass>; MODES_MAX],
    has_classes: bool,
    /// The number of units in each component. It includes a hash of the table, so that nodes with
    /// different tables have different capitals and detect the mismatch.
    size: u64,
}

impl<'a> Layout<'a> {
    /// Derives the credit for a table.
    ///
    /// # Errors
    ///
    /// Fails if the table is invalid or cannot be expressed as credit.
    pub const fn new(rows: &'a [ModeRow]) -> Result<Self, TableError> {
        if let Err(error) = table::validate(rows) {
            return Err(error);
        }
        let mut layout = Self {
            rows,
            components: [Component { some: 0, all: 0 }; 2 * MODES_MAX + 2],
            count: 0,
            classes: [None; MODES_MAX],
            has_classes: false,
            size: SIZE_MIN + table::fingerprint(rows) as u64,
        };
        layout.separate_classes();
        each!(mode < rows.len() => {
            if rows[mode].conflicts_with(mode) {
                layout.add(rows[mode].conflicts, table::at_least(rows, mode));
            }
        });
        layout.distinguish_writers();
        layout.distinguish_equal_modes();
        if layout.count > COMPONENTS_MAX {
            let Component { some, all } = layout.components[COMPONENTS_MAX];
            let mode = first(if all == 0 { some } else { all });
            return Err(TableError::too_many_components(rows[mode].name));
        }
        Ok(layout)
    }

    /// Adds a component, unless an equal one exists.
    const fn add(&mut self, some: ModeSet, all: ModeSet) {
        each!(index < self.count => {
            if self.components[index].some == some && self.components[index].all == all {
                return;
            }
        });
        self.components[self.count] = Component { some, all };
        self.count += 1;
    }

    const fn separate_classes(&mut self) {
        let rows = self.rows;
        let (mut some, mut all) = (0, 0);
        each!(mode < rows.len() => {
            let weaker = select!(it in rows => {
                table::class_of(rows, it) != 0 && contains(table::at_least(rows, it), mode)
            });
            if weaker != 0 {
                some |= 1 << mode;
                let class = table::class_of(rows, first(weaker));
                if weaker & !class == 0 {
                    self.classes[mode] = Some(CompatibilityClass(first(class) as u8));
                } else {
                    all |= 1 << mode;
                }
            }
        });
        if some != 0 {
            self.has_classes = true;
            self.add(some, all);
        }
    }

    const fn distinguish_writers(&mut self) {
        let writers = table::writers(self.rows);
        let open_to_readers = select!(it in self.rows => {
            matches!(self.access(&self.level::<COMPONENTS_MAX>(it)), Access::Share)
        });
        if writers & open_to_readers != 0 {
            self.add(writers, 0);
        }
    }

    const fn distinguish_equal_modes(&mut self) {
        each!(mode < self.rows.len() => {
            let covering = select!(it in self.rows => self.covers(it, mode));
            let equal = covering & select!(it in self.rows => it < mode && self.covers(mode, it));
            if equal != 0 {
                self.add(covering & !equal, 0);
            }
        });
    }

    /// Returns `true` if the credit of `mode` suffices for the mode `other`.
    const fn covers(&self, mode: usize, other: usize) -> bool {
        each!(index < self.count => {
            if self.amount(mode, index) < self.amount(other, index) {
                return false;
            }
        });
        !matches!((self.classes[mode], self.classes[other]), (Some(a), Some(b)) if a.0 != b.0)
    }

    /// Returns the number of units that `mode` takes from a component.
    const fn amount(&self, mode: usize, component: usize) -> u64 {
        let Component { some, all } = self.components[component];
        match (contains(all, mode), contains(some, mode)) {
            (true, _) => self.size,
            (false, true) => SHARE,
            (false, false) => 0,
        }
    }

    /// Returns the number of components.
    #[must_use]
    pub const fn components(&self) -> usize {
        self.count
    }

    /// Returns `true` if the table needs compatibility classes.
    #[inline]
    #[must_use]
    pub const fn has_classes(&self) -> bool {
        self.has_classes
    }

    /// Returns the amount and the class that `mode` requests.
    #[must_use]
    pub const fn level<const N: usize>(&self, mode: usize) -> InClass<[Units; N]> {
        let mut amount = [Units(0); N];
        each!(index < N => {
            amount[index] = Units(self.amount(mode, index));
        });
        match self.classes[mode] {
            Some(class) => InClass::new(amount, class),
            None => InClass::any(amount),
        }
    }

    /// Returns the total credit of a lock.
    #[must_use]
    pub const fn capital<const N: usize>(&self) -> [Units; N] {
        [Units(self.size); N]
    }

    /// Returns the credit that compatibility classes apply to.
    #[must_use]
    pub const fn classified_credit<const N: usize>(&self) -> [Units; N] {
        let mut credit = [Units(0); N];
        if self.has_classes {
            credit[0] = Units(self.size);
        }
        credit
    }

    /// Returns the credit that is needed to write the lock's value. It consists of the components
    /// that the strongest exclusive writing mode takes entirely.
    #[must_use]
    pub const fn write_credit<const N: usize>(&self) -> [Units; N] {
        let (mut credit, mut most) = (self.capital(), 0);
        each!(mode < self.rows.len() => {
            let row = self.rows[mode];
            let conflicts = row.conflicts.count_ones();
            if !row.is_read_only() && row.conflicts_with(mode) && conflicts > most {
                most = conflicts;
                each!(index < N => {
                    let is_entire = contains(self.components[index].all, mode);
                    credit[index] = Units(if is_entire { self.size } else { 0 });
                });
            }
        });
        credit
    }

    /// Returns the fast path for a mode's amount. A mode without credit has none.
    #[inline]
    #[must_use]
    pub const fn fast_path<const N: usize>(&self, ask: &InClass<[Units; N]>) -> Option<FastPath> {
        let mut bits = 0;
        each!(index < N => {
            bits |= ask.amount[index].0;
        });
        match bits {
            0 => None,
            SHARE => Some(FastPath::Shared),
            _ => Some(FastPath::Sole),
        }
    }

    /// Returns [`Access::Share`] if holders of the read-only modes can need all of `ask`.
    #[must_use]
    pub const fn access<const N: usize>(&self, ask: &InClass<[Units; N]>) -> Access {
        let readers = !table::writers(self.rows);
        each!(index < N => {
            let Component { mut some, mut all } = self.components[index];
            if index == 0 && self.has_classes && some & readers != 0 {
                // Readers of two classes need the entire component to change the class.
                all |= some & !self.members(self.classes[first(some & readers)]);
                some = all | self.members(ask.colour);
            }
            let Units(amount) = ask.amount[index];
            let users = if amount < self.size { some } else { all };
            if amount > 0 && users & readers == 0 {
                return Access::Exclusive;
            }
        });
        Access::Share
    }

    /// Returns the modes that request `class`.
    const fn members(&self, class: Option<CompatibilityClass>) -> ModeSet {
        select!(it in self.rows => {
            matches!((self.classes[it], class), (Some(a), Some(b)) if a.0 == b.0)
        })
    }

    /// Returns the name of the strongest mode that `ask` allows. A part of a share counts as a
    /// share.
    #[must_use]
    pub fn mode_name<const N: usize>(&self, ask: &InClass<[Units; N]>) -> Option<&'static str> {
        let rank = |Units(amount)| u8::from(amount > 0) + u8::from(amount >= self.size);
        let has = ask.amount.map(rank);
        let needs = |mode| self.level::<N>(mode).amount.map(rank);
        let allowed = (0..self.rows.len()).filter(|&mode| {
            let class = self.classes[mode];
            let has_class = class.is_none() || class == ask.colour || ask.amount[0].0 >= self.size;
            has_class && zip(has, needs(mode)).all(|(has, needs)| has >= needs)
        });
        let strongest = allowed.max_by_key(|&mode| needs(mode).iter().sum::<u8>())?;
        Some(self.rows[strongest].name)
    }
}
