//! The law on credit that consists of many separate pieces.
//!
//! Requests and releases in any order leave scattered holds and caches. Nodes exchange such sums,
//! although no request ever asked for them.

use core::fmt;
use core::ops::RangeInclusive;

use proptest::strategy::Just;

use super::credit::bytes_of;
use super::{BrokenLaw, LawSettings, run};
use crate::credit::{Credit, Level};
use crate::message::AMOUNT_BYTES_MAX;
use crate::owner::features::size::fits;
use crate::resource::{Lending, ResourceType, has_growing_credit};

/// Maximum number of pieces in a test amount.
const PIECES_MAX: usize = 1_200;

/// Minimum number of pieces from which the growth of an encoding is estimated.
const PIECES_MIN: usize = 64;

/// An estimate of how the encoding of a type's credit grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::testing) struct EncodingGrowth {
    bytes_per_piece: usize,
}

impl fmt::Display for EncodingGrowth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = self.bytes_per_piece;
        write!(
            f,
            "the encoded credit grows by about {bytes} bytes for each separate piece, so a request \
             fails with `BadRequest` if its node holds more than about {} pieces of one resource \
             (the limit is {} MiB)",
            AMOUNT_BYTES_MAX / bytes,
            AMOUNT_BYTES_MAX >> 20,
        )
    }
}

/// Tests that scattered parts of `capital` can be sent. Returns the growth of their encoding, if
/// they can be arbitrarily scattered.
pub(in crate::testing) fn check_pieces<T: ResourceType>(
    asks: &[T::Credit],
    capital: &T::Credit,
    settings: LawSettings,
) -> Result<Option<EncodingGrowth>, BrokenLaw> {
    if !has_growing_credit::<T>() || T::LENDING == Lending::UsedUp {
        return Ok(None);
    }

    let mut growth = None;
    for ask in asks {
        let drawn = alternate_draws(&T::Level::of(ask), capital);
        let (pieces, is_bounded) = match drawn.len() {
            0 | 1 => (substitutions(ask, capital), false),
            count => (drawn, count < PIECES_MAX),
        };

        let mut sum = T::Credit::empty();
        for (index, piece) in pieces.iter().enumerate() {
            sum = sum.sup(piece);
            if (index + 1).is_power_of_two() || index + 1 == pieces.len() {
                check_sum(&sum, index + 1, capital, settings)?;
            }
        }

        let bytes_per_piece = bytes_of(&sum).len() / pieces.len().max(1);
        if !is_bounded && pieces.len() >= PIECES_MIN && bytes_per_piece > 0 {
            growth = growth.max(Some(EncodingGrowth { bytes_per_piece }));
        }
    }
    Ok(growth)
}

/// Checks that a node can send `sum`, which has `pieces` pieces, and the rest of the capital.
fn check_sum<C: Credit>(
    sum: &C,
    pieces: usize,
    capital: &C,
    settings: LawSettings,
) -> Result<(), BrokenLaw> {
    let can_be_sent = |(): &()| {
        let both = [sum, &capital.less(sum)];
        match both.into_iter().find(|part| !fits(*part, AMOUNT_BYTES_MAX)) {
            Some(part) => Err(format!("{} bytes are rejected", bytes_of(part).len())),
            None => Ok(()),
        }
    };
    let law = "decode accepts every part of the capital, however scattered, in at most 4 MiB";
    run(law, &Just(()), settings.with_cases(1), can_be_sent, |()| {
        format!("a sum of {pieces} separate pieces, or the capital without it")
    })
}

/// Serves requests for `level` until the capital is used up, and returns every second result.
fn alternate_draws<C: Credit, L: Level<C>>(level: &L, capital: &C) -> Vec<C> {
    let mut rest = capital.clone();
    let draws = core::iter::from_fn(|| {
        let drawn = level.draw_all(&rest)?;
        rest = rest.less(&drawn);
        Some(drawn)
    });

    // Shares of the same position would add up to a single piece.
    let mut pieces: Vec<_> = draws.step_by(2).take(PIECES_MAX).collect();
    pieces.dedup();
    pieces
}

/// Returns the parts of the capital whose encoding is that of `ask` with one byte value replaced,
/// or with two consecutive values. All occurrences are replaced, so that both ends of an inclusive
/// or half-open range move together.
fn substitutions<C: Credit>(ask: &C, capital: &C) -> Vec<C> {
    let bytes = bytes_of(ask);
    let present = (0..=u8::MAX).filter(|value| bytes.contains(value));
    let replaced = present.flat_map(|old| [old..=old, old..=old.saturating_add(1)]);
    let new_values = (0..=u8::MAX).step_by(2);
    let pairs = replaced.flat_map(|old| new_values.clone().map(move |new| (old.clone(), new)));
    let substitute = |(old, new): (RangeInclusive<u8>, u8)| {
        let replace = |byte: &u8| match old.contains(byte) {
            true => new + (byte - old.start()),
            false => *byte,
        };
        C::decode(&bytes.iter().map(replace).collect::<Vec<_>>()).ok()
    };
    let valid = pairs.filter_map(substitute).filter(|it| capital.covers(it));

    // Keep only separate pieces, because a wide range would absorb the others.
    let mut taken = ask.clone();
    let separate = valid.filter(|piece| {
        let is_separate = taken.restrict(piece).is_empty();
        if is_separate {
            taken = taken.sup(piece);
        }
        is_separate
    });
    separate.take(PIECES_MAX).collect()
}
