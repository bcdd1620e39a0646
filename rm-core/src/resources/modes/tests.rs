//! Tests of the derivation on every table with four modes and on random larger tables, and of the
//! rejection of invalid tables.

use super::{COMPONENTS_MAX, Derived, Layout, MODES_MAX, ModeRow};
use crate::access::Access;
use crate::conflict_table::table;
use crate::credit::{Credit, InClasses, Units};
use crate::testing::fresh_seed;
use crate::testing::random::Random;

const NAMES: [&str; MODES_MAX] = [
    "A", "B", "C", "D", "E", "F", "G", "H", "I", "J", "K", "L", "M", "N", "O", "P",
];

type Amount = InClasses<[Units; COMPONENTS_MAX]>;

/// Returns a symmetric table of which the first `readers` modes are read-only.
fn rows(
    modes: usize,
    readers: usize,
    conflict: impl Fn(usize, usize) -> bool,
) -> Vec<ModeRow<'static>> {
    let row = |mode: usize| {
        let others = (0..modes).filter(|&it| conflict(mode.max(it), mode.min(it)));
        let row = if mode < readers {
            ModeRow::read
        } else {
            ModeRow::write
        };
        row(NAMES[mode], &others.collect::<Vec<_>>())
    };
    (0..modes).map(row).collect()
}

fn tables_of_four() -> impl Iterator<Item = Vec<ModeRow<'static>>> {
    (0..1_usize << 12)
        .map(|bits| rows(4, bits >> 10, |a, b| bits >> (a * (a + 1) / 2 + b) & 1 == 1))
}

/// Calls `check` on each table with four modes, and on random tables with up to 16.
fn each_table(check: impl Fn(&[ModeRow<'_>], &Layout<'_>, &[Amount])) {
    let seed = fresh_seed();
    println!("RM_SEED={seed}");
    let mut random = Random::new(seed);
    let larger = (0..1_000).map(|_| {
        let (modes, density) = (5 + random.index(MODES_MAX - 4), random.below(100));
        let cells: Vec<_> = (0..256).map(|_| random.below(100) < density).collect();
        rows(modes, random.index(modes), |a, b| cells[a * 16 + b])
    });
    for rows in tables_of_four().chain(larger) {
        let layout = Layout::new(&rows).unwrap_or_else(|error| error.panic());
        assert!(layout.components() <= COMPONENTS_MAX, "{layout:?}");
        let levels = (0..rows.len()).map(|mode| Derived::<_, true>::level(&layout, mode));
        check(&rows, &layout, &levels.collect::<Vec<_>>());
    }
}

fn pairs(rows: &[ModeRow<'_>]) -> impl Iterator<Item = (usize, usize)> {
    let modes = rows.len();
    (0..modes * modes).map(move |pair| (pair / modes, pair % modes))
}

/// Returns the size of a component.
fn derive(conflicts: &[&[usize]]) -> u64 {
    let rows = NAMES.iter().cycle().zip(conflicts);
    let rows: Vec<_> = rows
        .map(|(name, others)| ModeRow::write(name, others))
        .collect();
    let layout = Layout::new(&rows).unwrap_or_else(|error| error.panic());
    layout.size()
}

#[test]
fn credit_conflicts_exactly_where_the_table_does() {
    each_table(|rows, layout, levels| {
        let capital = [Units(layout.size()); COMPONENTS_MAX];
        for (a, b) in pairs(rows) {
            let conflict = levels[a].amount.conflicts(&levels[b].amount, &capital)
                || levels[a].classes().conflicts(levels[b].classes());
            assert_eq!(conflict, rows[a].conflicts_with(b), "{layout:?}");
        }
    });
}

#[test]
fn stronger_mode_covers_weaker_mode() {
    each_table(|rows, layout, levels| {
        for (strong, weak) in pairs(rows) {
            if table::contains(table::at_least(rows, weak), strong)
                && rows[strong].conflicts != rows[weak].conflicts
                && (rows[weak].is_read_only() || !rows[strong].is_read_only())
            {
                let (strong, weak) = (levels[strong], levels[weak]);
                assert!(strong.amount.covers(&weak.amount), "{layout:?}");
                assert!(!strong.classes().conflicts(weak.classes()), "{layout:?}");
            }
        }
    });
}

#[test]
fn credit_determines_the_name_and_access_of_its_mode() {
    each_table(|rows, layout, levels| {
        for (row, level) in rows.iter().zip(levels) {
            assert_eq!(
                layout.mode_name(&level.amount, level.classes()),
                Some(row.name),
                "{layout:?}"
            );
            let is_shared = layout.access(&level.amount, level.classes()) == Access::Share;
            assert_eq!(is_shared, row.is_read_only(), "{layout:?}");
        }
    });
}

/// Only four shared modes need the general layout: as two pairs (3 ways), as a path (12 ways), or
/// as a triangle with a tail (12 ways).
#[test]
fn tables_that_earlier_releases_accepted_keep_the_compact_layout() {
    let is_general = |rows: &Vec<_>| Layout::new(rows).is_ok_and(|it| it.is_general());
    assert_eq!(tables_of_four().filter(is_general).count(), 4 * 27);
    for (modes, is_general) in [(9, false), (10, true)] {
        let rows = rows(modes, 0, |a, b| a == b);
        assert_eq!(Layout::new(&rows).map(|it| it.is_general()), Ok(is_general));
    }
}

#[test]
fn tables_differ_in_their_capitals() {
    assert_ne!(derive(&[&[1], &[0, 1]]), derive(&[&[0, 1], &[0]]));
}

#[test]
#[should_panic(expected = "`B` conflicts with `A`, but the row of `A` omits")]
fn one_sided_conflict_is_rejected() {
    derive(&[&[], &[0, 1]]);
}

#[test]
#[should_panic(expected = "more than 16 modes")]
fn too_many_modes_are_rejected() {
    derive(&[&[16][..]; 17]);
}
