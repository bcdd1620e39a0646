//! Selects the mode combinations for each scenario, based on which modes conflict.
//!
//! A two-thread scenario runs on every applicable pair of modes. Three-thread scenarios cost about
//! a hundred times as much, so they use only the modes with the most and the fewest conflicts.

use crate::lock::{Converts, ModelLock};

/// Returns every unordered pair of modes, including each mode paired with itself.
#[must_use]
pub fn pairs<L: ModelLock>() -> Vec<[L::Mode; 2]> {
    let mut pairs = Vec::new();
    for (index, &a) in L::MODES.iter().enumerate() {
        pairs.extend(L::MODES[index..].iter().map(|&b| [a, b]));
    }
    pairs
}

/// Returns every `[held, asked]` in which `asked` must wait for `held`.
#[must_use]
pub fn conflicts<L: ModelLock>() -> Vec<[L::Mode; 2]> {
    ordered::<L>(|held, asked| !L::fit(&[held, asked]))
}

/// Returns every `[held, waiting, late]` in which `waiting` must wait for `held`, and `late`
/// conflicts with `waiting` but not with `held`.
#[must_use]
pub fn barriers<L: ModelLock>() -> Vec<[L::Mode; 3]> {
    let mut barriers = Vec::new();
    for [held, waiting] in conflicts::<L>() {
        let late = L::MODES.iter().copied();
        let late = late.filter(|&late| L::fit(&[held, late]) && !L::fit(&[waiting, late]));
        barriers.extend(late.map(|late| [held, waiting, late]));
    }
    barriers
}

/// Returns every `[held, other, to]` in which `held` is compatible with `other`, but converting to
/// `to` must wait for `other`.
#[must_use]
pub fn upgrades<L: Converts>() -> Vec<[L::Mode; 3]> {
    let mut upgrades = Vec::new();
    for [held, to] in ordered::<L>(L::has_conversion) {
        let others = L::MODES.iter().copied();
        let others = others.filter(|&other| L::fit(&[held, other]) && !L::fit(&[to, other]));
        upgrades.extend(others.map(|other| [held, other, to]));
    }
    upgrades
}

/// Returns every `[held, to]` in which two holders can share `held`, and each blocks the other's
/// conversion to `to`.
#[must_use]
pub fn rivals<L: Converts>() -> Vec<[L::Mode; 2]> {
    let is_rival = |[held, other, to]: [L::Mode; 3]| (held == other).then_some([held, to]);
    upgrades::<L>().into_iter().filter_map(is_rival).collect()
}

/// Returns every `[held, to, waiting]` in which `waiting` conflicts with `held` but not with `to`,
/// and converting from `held` to `to` adds no conflicts.
#[must_use]
pub fn downgrades<L: Converts>() -> Vec<[L::Mode; 3]> {
    let mut downgrades = Vec::new();
    let is_less = |to, held| {
        let mut others = L::MODES.iter();
        others.all(|&other| L::fit(&[to, other]) || !L::fit(&[held, other]))
    };
    for [held, waiting] in conflicts::<L>() {
        let to = L::MODES.iter().copied().filter(|&to| {
            L::has_conversion(held, to) && is_less(to, held) && L::fit(&[to, waiting])
        });
        downgrades.extend(to.map(|to| [held, to, waiting]));
    }
    downgrades
}

/// Returns the cases in which three threads use the same mode. The first case uses the mode with
/// the most conflicts. If some mode allows two holders but not three, a second case uses that mode.
#[must_use]
pub fn three_alike<L: ModelLock>() -> Vec<[L::Mode; 3]> {
    let (strongest, _) = extremes::<L>();
    let is_crowded = |&mode: &L::Mode| L::fit(&[mode, mode]) && !L::fit(&[mode; 3]);
    let crowded = L::MODES.iter().copied().find(is_crowded);
    [Some(strongest), crowded]
        .into_iter()
        .flatten()
        .map(|mode| [mode; 3])
        .collect()
}

/// Returns the modes with the most and the fewest conflicts. Ties go to the mode that is listed
/// first.
#[must_use]
pub fn extremes<L: ModelLock>() -> (L::Mode, L::Mode) {
    let excludes = |mode: L::Mode| {
        let others = L::MODES.iter();
        others.filter(|&&other| !L::fit(&[mode, other])).count()
    };
    let mut modes = L::MODES.iter().copied();
    let first = modes.next().expect("a lock has at least one mode");
    modes.fold((first, first), |(strongest, weakest), mode| {
        (
            if excludes(mode) > excludes(strongest) {
                mode
            } else {
                strongest
            },
            if excludes(mode) < excludes(weakest) {
                mode
            } else {
                weakest
            },
        )
    })
}

fn ordered<L: ModelLock>(is_case: impl Fn(L::Mode, L::Mode) -> bool) -> Vec<[L::Mode; 2]> {
    let mut cases = Vec::new();
    for &a in L::MODES {
        let others = L::MODES.iter().copied();
        cases.extend(others.filter(|&b| is_case(a, b)).map(|b| [a, b]));
    }
    cases
}
