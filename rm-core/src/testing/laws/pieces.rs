//! The law on credit that consists of many separate pieces.
//!
//! Requests and releases in any order leave scattered holds and caches. Nodes exchange such sums,
//! although no request ever asked for them.

use core::fmt;

use proptest::strategy::Just;

use super::coverage::{Coverage, Unchecked};
use super::credit::bytes_of;
use super::{BrokenLaw, LawSettings, run};
use crate::credit::{Credit, Level};
use crate::message::AMOUNT_BYTES_MAX;
use crate::resource::{Lending, ResourceType, has_growing_credit};

/// Maximum number of pieces in a test amount.
const PIECES_MAX: usize = 1_200;

/// Minimum number of pieces for a meaningful test. This number overflows a one-byte length.
const PIECES_MIN: usize = 257;

/// Maximum number of bytes of an encoding that are varied, one at a time.
const VARIED_BYTES_MAX: usize = 64;

/// An estimate of how the encoding of a type's credit grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EncodingGrowth {
    /// The number of pieces in the test amount.
    pieces: usize,
    bytes_per_piece: usize,
}

impl fmt::Display for EncodingGrowth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = self.bytes_per_piece;
        write!(
            f,
            "in a sum of {} separate pieces, each piece takes about {bytes} bytes; at that rate, a \
             request fails with `BadRequest` if its node holds more than about {} pieces of one \
             resource (the limit is {} MiB)",
            self.pieces,
            AMOUNT_BYTES_MAX / bytes,
            AMOUNT_BYTES_MAX >> 20,
        )
    }
}

/// Tests that scattered parts of `capital` can be sent. Records the growth of their encoding, or
/// that too few pieces could be built.
pub(super) fn check_pieces<T: ResourceType>(
    asks: &[T::Credit],
    capital: &T::Credit,
    settings: LawSettings,
    coverage: &mut Coverage,
) -> Result<(), BrokenLaw> {
    if !has_growing_credit::<T>() || T::LENDING == Lending::Consumable {
        return Ok(());
    }

    let drawn = |ask| alternate_parts(capital, |rest| T::Level::of(ask).draw_all(rest));
    let sliced = alternate_parts(capital, |rest| Some(rest.slice(2 * PIECES_MAX as u32)));
    let varied = |amount| separate(differences(amount, capital));
    let variations = asks.iter().chain([capital]).map(varied);
    let sources = asks.iter().map(drawn).chain([sliced]).chain(variations);

    let mut largest = EncodingGrowth {
        pieces: 0,
        bytes_per_piece: 0,
    };
    for pieces in sources {
        let mut sum = T::Credit::empty();
        for (index, piece) in pieces.iter().enumerate() {
            sum = sum.sup(piece);
            if (index + 1).is_power_of_two() || index + 1 == pieces.len() {
                check_sum(&sum, index + 1, capital, settings)?;
            }
        }

        largest = largest.max(EncodingGrowth {
            pieces: pieces.len(),
            bytes_per_piece: bytes_of(&sum).len() / pieces.len().max(1),
        });
    }

    if largest.pieces < PIECES_MIN {
        coverage.unchecked.push(Unchecked::Pieces(largest.pieces));
    } else if largest.bytes_per_piece > 0 {
        coverage.growth = Some(largest);
    }
    Ok(())
}

/// Checks that a node can send `sum`, which has `pieces` pieces, and the rest of the capital.
fn check_sum<C: Credit>(
    sum: &C,
    pieces: usize,
    capital: &C,
    settings: LawSettings,
) -> Result<(), BrokenLaw> {
    let can_be_sent = |(): &()| {
        for part in [sum, &capital.less(sum)] {
            let bytes = bytes_of(part);
            if bytes.len() > AMOUNT_BYTES_MAX || C::decode(&bytes).as_ref() != Ok(part) {
                return Err(format!("{} bytes are rejected or misread", bytes.len()));
            }
        }
        Ok(())
    };
    let law = "decode accepts every part of the capital, however scattered, in at most 4 MiB";
    let describe =
        |(): &()| format!("a sum of {pieces} separate pieces, or the capital without it");
    let once = settings.with_cases(1);
    run(law, &Just(()), once, &can_be_sent, &describe)
}

/// Removes the part that `next` selects until the capital is used up. Returns every second part.
fn alternate_parts<C: Credit>(capital: &C, next: impl Fn(&C) -> Option<C>) -> Vec<C> {
    let mut rest = capital.clone();
    let parts = core::iter::from_fn(|| {
        let part = next(&rest).filter(|part| !part.is_empty())?;
        rest = rest.less(&part);
        Some(part)
    });
    separate(parts.step_by(2).take(PIECES_MAX))
}

/// Returns narrow parts of the capital, which are the differences between variants of `amount`.
///
/// The variants differ in one byte of their encoding. If that byte belongs to the end of a range,
/// each variant is a little longer than the previous one. Using every second difference leaves gaps.
fn differences<C: Credit>(amount: &C, capital: &C) -> impl Iterator<Item = C> {
    let bytes = bytes_of(amount);
    let places = 0..bytes.len().min(VARIED_BYTES_MAX);
    let pairs = places.flat_map(|place| (0..=u8::MAX).step_by(2).map(move |even| (place, even)));

    pairs.filter_map(move |(place, even)| {
        // The difference to the amount itself would absorb the pieces of less significant bytes.
        if bytes[place] & !1 == even {
            return None;
        }

        let variant = |value| {
            let mut changed = bytes.clone();
            changed[place] = value;
            C::decode(&changed).ok()
        };
        let (lower, higher) = (variant(even)?, variant(even + 1)?);
        let difference = match lower.covers(&higher) {
            true => lower.less(&higher),
            false => higher.less(&lower),
        };

        // A difference in the number of shares is no narrower than the amount itself.
        let is_new_position = lower.meet(&higher).restrict(&difference).is_empty();
        is_new_position.then(|| difference.meet(capital))
    })
}

/// Returns the candidates that share no component with an earlier one. Others would add no piece.
fn separate<C: Credit>(candidates: impl Iterator<Item = C>) -> Vec<C> {
    let mut taken = C::empty();
    let pieces = candidates.filter(|piece| {
        let is_separate = !piece.is_empty() && taken.restrict(piece).is_empty();
        if is_separate {
            taken = taken.sup(piece);
        }
        is_separate
    });
    pieces.take(PIECES_MAX).collect()
}
