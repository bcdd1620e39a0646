//! A conflict table as its author wrote it, and the relations between its modes.
//!
//! A mode is identified by the index of its row. The functions are `const`, so that an invalid
//! table is a compile error.

use super::error::TableError;

/// Maximum number of modes in a conflict table.
pub const MODES_MAX: usize = ModeSet::BITS as usize;

/// A set of modes, with one bit for each mode.
pub(crate) type ModeSet = u16;

pub(crate) const fn contains(set: ModeSet, mode: usize) -> bool {
    set & (1 << mode) != 0
}

/// Returns the first mode of a nonempty set.
pub(crate) const fn first(set: ModeSet) -> usize {
    set.trailing_zeros() as usize
}

/// A `for` loop over `0..$end` that works in a `const fn`.
macro_rules! each {
    ($index:ident < $end:expr => $body:block) => {
        let mut $index = 0;
        while $index < $end {
            $body
            $index += 1;
        }
    };
}

/// The set of the modes in `$rows` that satisfy `$condition`.
macro_rules! select {
    ($mode:ident in $rows:expr => $condition:expr) => {{
        let mut set: ModeSet = 0;
        each!($mode < $rows.len() => {
            set |= ($condition as ModeSet) << $mode;
        });
        set
    }};
}

pub(crate) use {each, select};

/// One row of a conflict table.
#[derive(Clone, Copy, Debug)]
pub struct ModeRow<'a> {
    pub(crate) name: &'a str,
    pub(crate) conflicts: ModeSet,
    pub(crate) is_read_only: bool,
}

impl<'a> ModeRow<'a> {
    /// Creates the row of a read-only mode that conflicts with the modes `others`.
    #[must_use]
    pub const fn read(name: &'a str, others: &[usize]) -> Self {
        Self {
            is_read_only: true,
            ..Self::write(name, others)
        }
    }

    /// Creates the row of a writing mode that conflicts with the modes `others`.
    #[must_use]
    pub const fn write(name: &'a str, others: &[usize]) -> Self {
        let mut conflicts = 0;
        each!(index < others.len() => {
            // `validate` rejects a table in which this index would wrap.
            conflicts |= 1 << (others[index] % MODES_MAX);
        });
        Self {
            name,
            conflicts,
            is_read_only: false,
        }
    }

    /// Returns `true` if this mode conflicts with the mode `other`.
    #[must_use]
    pub const fn conflicts_with(&self, other: usize) -> bool {
        contains(self.conflicts, other)
    }

    /// Returns `true` if this mode only reads.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        self.is_read_only
    }
}

/// Checks every rule for a table.
pub(crate) const fn validate<'a>(rows: &[ModeRow<'a>]) -> Result<(), TableError<'a>> {
    if rows.len() > MODES_MAX {
        return Err(TableError::TOO_MANY_MODES);
    }
    if writers(rows) == 0 {
        return Err(TableError::NO_WRITER);
    }
    each!(mode < rows.len() => {
        let omitted = rows[mode].conflicts & select!(it in rows => !rows[it].conflicts_with(mode));
        if omitted != 0 {
            return Err(TableError::one_sided(rows[mode].name, rows[first(omitted)].name));
        }
    });
    Ok(())
}

/// Returns `true` if no [class](class_of) has two members that conflict.
pub(crate) const fn divides_into_classes(rows: &[ModeRow<'_>]) -> bool {
    each!(mode < rows.len() => {
        let class = class_of(rows, mode);
        each!(member < rows.len() => {
            if contains(class, member) && class & rows[member].conflicts != 0 {
                return false;
            }
        });
    });
    true
}

/// Returns the modes that are not read-only.
pub(crate) const fn writers(rows: &[ModeRow<'_>]) -> ModeSet {
    select!(it in rows => !rows[it].is_read_only)
}

/// Returns the modes that have every conflict of `mode`, including `mode` itself.
pub(crate) const fn at_least(rows: &[ModeRow<'_>], mode: usize) -> ModeSet {
    select!(it in rows => rows[mode].conflicts & !rows[it].conflicts == 0)
}

/// Returns the members of the compatibility class of `mode`. The set is empty unless `mode` is a
/// shared mode that conflicts with another shared mode.
pub(crate) const fn class_of(rows: &[ModeRow<'_>], mode: usize) -> ModeSet {
    let shared = select!(it in rows => !rows[it].conflicts_with(it));
    let classified = shared & select!(it in rows => rows[it].conflicts & shared != 0);
    if contains(classified, mode) {
        classified & !rows[mode].conflicts
    } else {
        0
    }
}

/// Returns the 32-bit FNV-1a hash of the table.
pub(crate) const fn fingerprint(rows: &[ModeRow<'_>]) -> u32 {
    const fn mix(mut hash: u32, bytes: &[u8]) -> u32 {
        each!(index < bytes.len() => {
            hash = (hash ^ bytes[index] as u32).wrapping_mul(0x0100_0193);
        });
        hash
    }
    let mut hash = 0x811c_9dc5;
    each!(mode < rows.len() => {
        hash = mix(hash, rows[mode].name.as_bytes());
        hash = mix(hash, &[rows[mode].is_read_only as u8]);
        hash = mix(hash, &rows[mode].conflicts.to_le_bytes());
    });
    hash
}
