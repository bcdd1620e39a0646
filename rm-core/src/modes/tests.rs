//! Tests of the derivation on every table with four modes, and of the rejection of invalid tables.

use super::{COMPONENTS_MAX, Layout, ModeRow, table};
use crate::access::Access;
use crate::credit::{Credit, InClass, Opaque, Units};
use crate::session::packet::CAPITAL_BYTES_MAX;

const NAMES: [&str; 10] = ["A", "B", "C", "D", "E", "F", "G", "H", "I", "J"];

type Amount = InClass<[Units; COMPONENTS_MAX]>;

/// Calls `check` on each expressible table with four modes, of which the first few are read-only.
fn each_table(check: impl Fn(&[ModeRow], &Layout<'_>, [Amount; 4])) {
    let mut accepted = 0;
    for bits in 0..1_usize << 12 {
        let conflict = |a: usize, b: usize| bits >> (a.max(b) * (a.max(b) + 1) / 2 + a.min(b)) & 1;
        let rows = [0, 1, 2, 3].map(|mode| {
            let others: Vec<_> = (0..4).filter(|&other| conflict(mode, other) == 1).collect();
            let row = if mode < bits >> 10 {
                ModeRow::read
            } else {
                ModeRow::write
            };
            row(NAMES[mode], &others)
        });
        if let Ok(layout) = Layout::new(&rows) {
            check(&rows, &layout, [0, 1, 2, 3].map(|mode| layout.level(mode)));
            accepted += 1;
        }
    }
    // Only four shared modes can be inexpressible: as two pairs (3 ways), as a path (12 ways), or
    // as a triangle with a tail (12 ways).
    assert_eq!(accepted, 4 * (1_024 - 27));
}

fn pairs() -> impl Iterator<Item = (usize, usize)> {
    (0..16).map(|pair| (pair / 4, pair % 4))
}

fn differ_in_class(a: &Amount, b: &Amount) -> bool {
    a.colour.zip(b.colour).is_some_and(|(a, b)| a != b)
}

fn derive(conflicts: &[&[usize]]) -> [Units; COMPONENTS_MAX] {
    let rows = NAMES.iter().cycle().zip(conflicts);
    let rows: Vec<_> = rows
        .map(|(name, others)| ModeRow::write(name, others))
        .collect();
    Layout::new(&rows)
        .unwrap_or_else(|error| error.panic())
        .capital()
}

#[test]
fn credit_conflicts_exactly_where_the_table_does() {
    each_table(|rows, layout, levels| {
        for (a, b) in pairs() {
            let conflict = levels[a]
                .amount
                .conflicts(&levels[b].amount, &layout.capital())
                || differ_in_class(&levels[a], &levels[b]);
            assert_eq!(conflict, rows[a].conflicts_with(b), "{layout:?}");
        }
    });
}

#[test]
fn stronger_mode_covers_weaker_mode() {
    each_table(|rows, layout, levels| {
        for (strong, weak) in pairs() {
            if table::contains(table::at_least(rows, weak), strong)
                && rows[strong].conflicts != rows[weak].conflicts
                && (rows[weak].is_read_only() || !rows[strong].is_read_only())
            {
                assert!(
                    levels[strong].amount.covers(&levels[weak].amount),
                    "{layout:?}"
                );
                assert!(
                    !differ_in_class(&levels[strong], &levels[weak]),
                    "{layout:?}"
                );
            }
        }
    });
}

#[test]
fn credit_determines_the_name_and_access_of_its_mode() {
    each_table(|rows, layout, levels| {
        for (row, level) in rows.iter().zip(&levels) {
            assert_eq!(layout.mode_name(level), Some(row.name), "{layout:?}");
            let is_shared = layout.access(level) == Access::Share;
            assert_eq!(is_shared, row.is_read_only(), "{layout:?}");
        }
    });
}

#[test]
fn handshake_can_distinguish_tables_by_their_capitals() {
    let capital = derive(&[&[1], &[0, 1]]);
    assert_ne!(capital, derive(&[&[0, 1], &[0]]));
    assert!(Opaque::of(&capital).0.len() <= CAPITAL_BYTES_MAX);
}

#[test]
#[should_panic(expected = "`B` conflicts with `A`, but the row of `A` omits")]
fn one_sided_conflict_is_rejected() {
    derive(&[&[], &[0, 1]]);
}

#[test]
#[should_panic(expected = "`C` and `D` conflict, while `A` is compatible with both")]
fn independent_pairs_of_shared_modes_are_rejected() {
    derive(&[&[1], &[0], &[3], &[2]]);
}

#[test]
#[should_panic(expected = "with the mode `J`, it needs more than 9")]
fn too_many_components_are_rejected() {
    derive(&[&[0], &[1], &[2], &[3], &[4], &[5], &[6], &[7], &[8], &[9]]);
}

#[test]
#[should_panic(expected = "more than 16 modes")]
fn too_many_modes_are_rejected() {
    derive(&[&[16][..]; 17]);
}
