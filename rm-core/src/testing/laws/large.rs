//! The laws on amounts that are far larger than a small test instance has. Such amounts reveal
//! overflows, rounding and masks that are too narrow.

use proptest::sample::select;
use proptest::strategy::Just;

use super::coverage::{Coverage, Unchecked};
use super::credit::{bytes_of, credit_laws};
use super::{BrokenLaw, LawSettings, check_amounts, run, samples};
use crate::credit::Credit;

/// Maximum number of times that an amount is doubled, which suffices to overflow 128 bits.
const DOUBLINGS_MAX: usize = 130;

/// Maximum number of bytes of an encoding that are changed, one at a time.
const CHANGED_BYTES_MAX: usize = 32;

/// Tests the credit on amounts that it derives from `amounts`.
pub(super) fn check_large_amounts<C: Credit>(
    amounts: &[C],
    capital: &C,
    settings: LawSettings,
    coverage: &mut Coverage,
) -> Result<(), BrokenLaw> {
    for amount in amounts {
        check_doublings(amount, settings)?;
    }
    // A set of items cannot be doubled, but a change to its encoding adds other items.
    let variants: Vec<_> = amounts.iter().flat_map(variants).collect();
    if variants.is_empty() {
        if amounts.iter().all(|amount| amount.join(amount).is_none()) {
            coverage.unchecked.push(Unchecked::LargeAmounts);
        }
        return Ok(());
    }
    let samples = samples(select(variants), capital);
    credit_laws::<C>().into_iter().try_for_each(|(law, holds)| {
        check_amounts(law, capital, &samples, settings, |a, b, c| {
            holds(a, b, c, capital)
        })
    })
}

/// Returns the valid amounts whose encoding differs from that of `amount` in one bit.
fn variants<C: Credit>(amount: &C) -> impl Iterator<Item = C> {
    let bytes = bytes_of(amount);
    (0..bytes.len().min(CHANGED_BYTES_MAX)).filter_map(move |at| {
        let mut changed = bytes.clone();
        changed[at] ^= 0x10;
        C::decode(&changed).ok()
    })
}

/// Doubles `start` until the sum is undefined, and tests each result.
fn check_doublings<C: Credit>(start: &C, settings: LawSettings) -> Result<(), BrokenLaw> {
    let check = |law, holds: fn(&C, &C) -> bool| {
        let first_failure = |start: &C| {
            let doubled = core::iter::successors(Some(start.clone()), |a| a.join(a));
            match doubled.take(DOUBLINGS_MAX).find(|a| !holds(a, start)) {
                Some(a) => Err(format!(
                    "doubling reaches a = {a:?}, where it does not hold,"
                )),
                None => Ok(()),
            }
        };
        let (sample, once) = (Just(start.clone()), settings.with_cases(1));
        let describe = |b: &_| format!("the sample b = {b:?}");
        run(law, &sample, once, &first_failure, &describe)
    };
    check("a + a covers a, or is undefined if it overflows", |a, _| {
        a.join(a).is_none_or(|twice| twice.covers(a))
    })?;
    check(
        "a + b is exact or undefined; it neither saturates nor rounds",
        |a, b| {
            [a, b]
                .iter()
                .all(|b| a.join(b).is_none_or(|sum| sum.less(a) == **b))
        },
    )?;
    // A decoder may reject amounts that no resource can have.
    check("decode(encode(a)) == a", |a, _| {
        !C::decode(&bytes_of(a)).is_ok_and(|decoded| decoded != *a)
    })
}
