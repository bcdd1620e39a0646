//! Derivation of a lock type's credit from its conflict table.
//!
//! The credit is an array of counts, called *components*. A mode takes all of a component, one
//! share of it, or none. A mode is *stronger* than another if it has all of that mode's conflicts.
//! A mode is *shared* if it does not conflict with itself.
//!
//! 1. Each mode that conflicts with itself gets a component. That mode and all stronger modes take
//!    the entire component, and the other modes that it conflicts with take a share.
//! 2. Conflicts between shared modes need compatibility classes, in one of two layouts:
//!    * **Compact.** The shared modes that conflict with each other take a share of one component,
//!      which comes first, each in its class. A stronger mode takes that share too. A mode that is
//!      stronger than modes of two classes takes the entire component. This layout is used if the
//!      shared modes divide into such classes, and the table then needs at most nine components.
//!    * **General.** Each shared mode with a conflict that is not yet expressed gets a component
//!      with two classes of its own. That mode and all stronger modes take a share in one class.
//!      The modes that it conflicts with take a share in the other. A mode that is both stronger
//!      and conflicting takes the entire component.
//! 3. If the credit of the read-only modes would suffice for a writing mode, all writing modes take
//!    a share of another component. Access rules can then distinguish the two kinds.
//! 4. If two modes still have the same credit, another component distinguishes them.
//!
//! In every component, a stronger mode takes what a weaker mode takes, so a downgrade needs no new
//! credit. Equal components are merged. The derived amounts are part of the wire format of every
//! such type, so the derivation must never change.

use super::ModeTable;
use super::error::TableError;
use super::table::{self, MODES_MAX, ModeRow, ModeSet, contains, each, first, select};
use crate::access::Access;
use crate::credit::{ClassMask, Classes, Units};
use crate::primitives::FastPath;

/// Maximum number of components in the credit of a conflict table. A table needs at most one
/// component for each mode, and one that distinguishes the writing modes.
pub const COMPONENTS_MAX: usize = MODES_MAX + 1;

/// Maximum number of components in the compact layout.
const COMPACT_COMPONENTS_MAX: usize = 9;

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
    /// The class group that consists of this component, or 0 if the component has no classes.
    group: ClassMask,
}

/// The credit of each mode of a conflict table. In the amounts that the methods accept, missing
/// components are zero.
#[derive(Clone, Copy, Debug)]
pub struct Layout<'a> {
    rows: &'a [ModeRow<'a>],
    /// The components, with enough capacity to try the compact layout for any table.
    components: [Component; 2 * MODES_MAX + 2],
    count: usize,
    classes: [Classes; MODES_MAX],
    is_general: bool,
    /// The number of units in each component. It includes a hash of the table, so that nodes with
    /// different tables have different capitals and detect the mismatch.
    size: u64,
}

/// Returns the units of one component of `credit`.
const fn units(credit: &[Units], index: usize) -> u64 {
    if index < credit.len() {
        credit[index].0
    } else {
        0
    }
}

impl<'a> Layout<'a> {
    /// Derives the credit for a table.
    ///
    /// # Errors
    ///
    /// Fails if the table is invalid.
    pub const fn new(rows: &'a [ModeRow<'a>]) -> Result<Self, TableError<'a>> {
        if let Err(error) = table::validate(rows) {
            return Err(error);
        }
        if table::divides_into_classes(rows) {
            let compact = Self::derive(rows, false);
            if compact.count <= COMPACT_COMPONENTS_MAX {
                return Ok(compact);
            }
        }
        Ok(Self::derive(rows, true))
    }

    const fn derive(rows: &'a [ModeRow<'a>], is_general: bool) -> Self {
        let mut layout = Self {
            rows,
            components: [Component {
                some: 0,
                all: 0,
                group: 0,
            }; 2 * MODES_MAX + 2],
            count: 0,
            classes: [Classes::NONE; MODES_MAX],
            is_general,
            size: SIZE_MIN + table::fingerprint(rows) as u64,
        };
        if !is_general {
            layout.add_compact_classes();
        }
        each!(mode < rows.len() => {
            if rows[mode].conflicts_with(mode) {
                layout.add(rows[mode].conflicts, table::at_least(rows, mode));
            }
        });
        if is_general {
            layout.add_general_classes();
        }
        layout.distinguish_writers();
        layout.distinguish_equal_modes();
        layout
    }

    /// Adds a component without classes, unless an equal one exists.
    const fn add(&mut self, some: ModeSet, all: ModeSet) {
        each!(index < self.count => {
            if self.components[index].some == some && self.components[index].all == all {
                return;
            }
        });
        self.push(some, all, 0);
    }

    const fn push(&mut self, some: ModeSet, all: ModeSet, group: ClassMask) {
        self.components[self.count] = Component { some, all, group };
        self.count += 1;
    }

    const fn add_compact_classes(&mut self) {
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
                    self.classes[mode] = Classes::new(Classes::ONLY_GROUP, first(class) as u16);
                } else {
                    all |= 1 << mode;
                }
            }
        });
        if some != 0 {
            self.push(some, all, Classes::ONLY_GROUP);
        }
    }

    const fn add_general_classes(&mut self) {
        let rows = self.rows;
        // The last mode never needs a group, so there are at most 15.
        let mut group: ClassMask = 1;
        each!(mode < rows.len() => {
            let rivals = rows[mode].conflicts;
            if rivals & !select!(it in rows => self.excludes(mode, it)) != 0 {
                let stronger = table::at_least(rows, mode);
                each!(it < rows.len() => {
                    if contains(stronger ^ rivals, it) {
                        let class = if contains(rivals, it) { group } else { 0 };
                        self.classes[it] = self.classes[it].or(Classes::new(group, class));
                    }
                });
                self.push(stronger | rivals, stronger & rivals, group);
                group <<= 1;
            }
        });
    }

    const fn distinguish_writers(&mut self) {
        let writers = table::writers(self.rows);
        let open_to_readers = select!(it in self.rows => {
            let credit: [Units; 2 * MODES_MAX + 2] = self.amounts(it);
            matches!(self.access(&credit, self.classes[it]), Access::Share)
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
        !self.classes[mode].conflicts(self.classes[other])
    }

    /// Returns `true` if the components so far keep the two modes from being held together.
    const fn excludes(&self, mode: usize, other: usize) -> bool {
        each!(index < self.count => {
            if self.amount(mode, index) + self.amount(other, index) > self.size {
                return true;
            }
        });
        self.classes[mode].conflicts(self.classes[other])
    }

    /// Returns the number of units that `mode` takes from a component.
    pub(crate) const fn amount(&self, mode: usize, component: usize) -> u64 {
        let Component { some, all, .. } = self.components[component];
        match (contains(all, mode), contains(some, mode)) {
            (true, _) => self.size,
            (false, true) => SHARE,
            (false, false) => 0,
        }
    }

    /// Returns the classes that `mode` requests.
    pub(crate) const fn classes(&self, mode: usize) -> Classes {
        self.classes[mode]
    }

    /// Returns the number of components.
    #[must_use]
    pub const fn components(&self) -> usize {
        self.count
    }

    /// Returns the number of units in each component.
    #[must_use]
    pub const fn size(&self) -> u64 {
        self.size
    }

    /// Returns `true` if the table has the general layout.
    #[must_use]
    pub const fn is_general(&self) -> bool {
        self.is_general
    }

    /// Returns the name of the mode at index `mode`.
    #[must_use]
    pub const fn name(&self, mode: usize) -> &'a str {
        self.rows[mode].name
    }

    /// Returns the table as plain data.
    #[must_use]
    pub fn table(&self) -> ModeTable {
        ModeTable::of(self.rows)
    }

    /// Returns the class groups of which `credit` has some part.
    #[inline]
    #[must_use]
    pub const fn class_groups(&self, credit: &[Units]) -> ClassMask {
        let mut groups = 0;
        each!(index < self.count => {
            if units(credit, index) > 0 {
                groups |= self.components[index].group;
            }
        });
        groups
    }

    /// Returns the units of a component that belong to one of the class groups `groups`.
    #[inline]
    pub(crate) const fn group_amount(&self, groups: ClassMask, component: usize) -> u64 {
        if self.components[component].group & groups == 0 {
            0
        } else {
            self.size
        }
    }

    /// Returns the units of a component that are needed to write the lock's value. Writing needs the
    /// components that the strongest exclusive writing mode takes entirely.
    pub(crate) const fn write_amount(&self, component: usize) -> u64 {
        let (mut is_needed, mut most) = (true, 0);
        each!(mode < self.rows.len() => {
            let row = self.rows[mode];
            let conflicts = row.conflicts.count_ones();
            if !row.is_read_only() && row.conflicts_with(mode) && conflicts > most {
                most = conflicts;
                is_needed = contains(self.components[component].all, mode);
            }
        });
        if is_needed { self.size } else { 0 }
    }

    /// Returns the fast path for a mode's amount. A mode without credit has none.
    #[inline]
    #[must_use]
    pub const fn fast_path(&self, ask: &[Units]) -> Option<FastPath> {
        let mut bits = 0;
        each!(index < ask.len() => {
            bits |= ask[index].0;
        });
        match bits {
            0 => None,
            SHARE => Some(FastPath::Shared),
            _ => Some(FastPath::Exclusive),
        }
    }

    /// Returns [`Access::Share`] if holders of the read-only modes can need all of `ask`.
    #[must_use]
    pub const fn access(&self, ask: &[Units], classes: Classes) -> Access {
        let readers = !table::writers(self.rows);
        each!(index < self.count => {
            let Component { mut some, mut all, group } = self.components[index];
            if group != 0 && some & readers != 0 {
                // Readers of two classes need the entire component to change the class.
                all |= some & !self.members(self.classes[first(some & readers)].within(group));
                some = all | self.members(classes.within(group));
            }
            let amount = units(ask, index);
            let users = if amount < self.size { some } else { all };
            if amount > 0 && users & readers == 0 {
                return Access::Exclusive;
            }
        });
        Access::Share
    }

    /// Returns the modes that request `class`, the class of one group.
    const fn members(&self, class: Classes) -> ModeSet {
        select!(it in self.rows => !class.is_empty() && self.classes[it].includes(class))
    }

    /// Returns the name of the strongest mode that `ask` allows. A part of a share counts as a
    /// share.
    #[must_use]
    pub fn mode_name(&self, ask: &[Units], classes: Classes) -> Option<&'a str> {
        let rank = |amount| u8::from(amount > 0) + u8::from(amount >= self.size);
        let allows = |mode: usize, index: usize| {
            let class = self.classes[mode].within(self.components[index].group);
            let has = units(ask, index);
            rank(has) >= rank(self.amount(mode, index))
                && (classes.includes(class) || has >= self.size)
        };
        let allowed = (0..self.rows.len()).filter(|&it| (0..self.count).all(|at| allows(it, at)));
        let strength = |&mode: &usize| -> u8 {
            let amounts = (0..self.count).map(|index| self.amount(mode, index));
            amounts.map(rank).sum()
        };
        Some(self.rows[allowed.max_by_key(strength)?].name)
    }
}
