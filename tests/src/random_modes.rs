//! Random lock modes of several resource types, with conflicts that are computed without credit.

use rm_core::credit::{Credit, Units};
use rm_core::id::{ResourceKey, TypeId};
use rm_core::modes::{DeclaredType, ModeDescription, ModeTable};
use rm_core::resource::ResourceType;
use rm_core::testing::random::Random;
use rm_types::{ByteRangeType, Ids, RangeCredit};

use crate::sections::{PARTS, Sections};

/// Number of separate ranges in each part of a large set. One part exceeds a short description.
const RANGES_PER_PART: u64 = 70;

/// The amounts that holders request, and for each pair whether they exclude each other.
#[derive(Debug)]
#[non_exhaustive]
pub struct Modes<T: ResourceType> {
    /// The type of the resource.
    pub resource_type: T,
    /// The amount of each mode.
    pub levels: Vec<T::Level>,
    /// The conflicts, indexed by two modes.
    pub conflicts: Vec<Vec<bool>>,
}

/// How a mode uses one part of a resource.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Use {
    None,
    Read,
    Write,
}

impl Use {
    const MIXED: [Self; 6] = [
        Self::None,
        Self::None,
        Self::None,
        Self::Read,
        Self::Read,
        Self::Write,
    ];

    const fn shares(self, all: u64) -> u64 {
        match self {
            Self::None => 0,
            Self::Read => 1,
            Self::Write => all,
        }
    }

    fn excludes(self, other: Self) -> bool {
        self != Self::None && other != Self::None && (self == Self::Write || other == Self::Write)
    }
}

/// A set of rows.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Rows;

impl ResourceType for Rows {
    type Credit = Ids;
    type Level = Ids;
    const ID: TypeId = TypeId(6_203);
    const NAME: &'static str = "rows";

    fn capital(&self, _: &ResourceKey) -> Ids {
        Ids::range(0, 1 << 40)
    }
}

/// Returns the modes of a random conflict table.
pub fn table(random: &mut Random) -> Modes<DeclaredType> {
    let (count, density) = (2 + random.index(9), 10 + random.below(50));
    let cells: Vec<_> = (0..256).map(|_| random.below(100) < density).collect();
    let conflict = |row: usize, column: usize| cells[row.max(column) * 16 + row.min(column)];

    let describe = |row: usize| ModeDescription {
        name: format!("M{row}"),
        is_read_only: row % 2 == 1,
        conflicts: (0..count)
            .map(|column| u16::from(conflict(row, column)) << column)
            .sum(),
    };
    let table = ModeTable((0..count).map(describe).collect());
    let resource_type = DeclaredType::new(TypeId(6_202), "random", &table).expect("a valid table");
    Modes {
        levels: (0..count).map(|mode| resource_type.level(mode)).collect(),
        conflicts: matrix(count, conflict),
        resource_type,
    }
}

/// Returns modes that read and write several ranges of a file.
pub fn byte_ranges(random: &mut Random) -> Modes<ByteRangeType> {
    of_parts(random, ByteRangeType::default(), &Use::MIXED, |uses| {
        let range = |(part, used): (u64, Use)| {
            let shares = used.shares(rm_types::byte_range::SHARES);
            RangeCredit::new(part * 4_096..(part + 1) * 4_096, shares)
        };
        (0..)
            .zip(uses)
            .map(range)
            .fold(RangeCredit::empty(), |all, range| all.sup(&range))
    })
}

/// Returns sets of rows whose descriptions are long.
pub fn large_sets(random: &mut Random) -> Modes<Rows> {
    let choices = [Use::None, Use::None, Use::None, Use::Write];
    of_parts(random, Rows, &choices, |uses| {
        let parts = (0..).zip(uses).filter(|&(_, used)| used == Use::Write);
        let rows = parts
            .flat_map(|(part, _)| (0..RANGES_PER_PART).map(move |row| row * 100_000 + part * 2));
        rows.fold(Ids::empty(), |all, row| all.sup(&Ids::range(row, row + 1)))
    })
}

/// Returns modes that read and write the parts of a resource, each of which has `shares` shares.
pub fn shared_credit(random: &mut Random, shares: u64) -> Modes<Sections> {
    of_parts(random, Sections(shares), &Use::MIXED, |uses| {
        uses.map(|used| Units(used.shares(shares)))
    })
}

/// Returns modes that use each part in one of the ways in `choices`, and use at least one part.
fn of_parts<T: ResourceType>(
    random: &mut Random,
    resource_type: T,
    choices: &[Use],
    level_of: impl Fn([Use; PARTS]) -> T::Level,
) -> Modes<T> {
    let count = 4 + random.index(12);
    let any_mode = core::iter::repeat_with(|| [(); PARTS].map(|()| random.pick(choices)));
    let modes: Vec<_> = any_mode
        .filter(|uses| *uses != [Use::None; PARTS])
        .take(count)
        .collect();

    let conflict = |row: usize, column: usize| {
        (0..PARTS).any(|part| modes[row][part].excludes(modes[column][part]))
    };
    Modes {
        resource_type,
        levels: modes.iter().copied().map(level_of).collect(),
        conflicts: matrix(count, conflict),
    }
}

fn matrix(count: usize, cell: impl Fn(usize, usize) -> bool) -> Vec<Vec<bool>> {
    let row = |row| (0..count).map(|column| cell(row, column)).collect();
    (0..count).map(row).collect()
}
