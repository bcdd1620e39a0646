//! The laws of a credit, as property tests for any type.
//!
//! [`check_credit`] takes a strategy for amounts of credit and tries every law of
//! [`Credit`] on samples of it; [`check_level`] does the same for what requests ask for, and [`check_type`] for
//! what a [`ResourceType`] says of its credit. A broken law comes back with its name and the smallest
//! counterexample found, and with the seed that finds it again.
//!
//! Laws over several amounts say little about amounts that have nothing to do with each other. So a sample
//! is three amounts of the strategy, of which the later ones are often remade from the earlier: the same again, a part
//! of it, what covers both. Amounts above the capital are welcome: laws that speak of the capital hold for them too.
//!
//! A method that panics breaks the law in which it does.

mod bytes;
pub(super) mod compatibility;
mod level;
mod memory;
#[cfg(test)]
mod tests;

use core::fmt;

use proptest::strategy::{Just, Strategy};
use proptest::test_runner::{Config, RngSeed, TestCaseError, TestError, TestRunner};

use self::bytes::{Codec, check_bytes};
use self::compatibility::check_colours;
pub use self::level::check_level;
use crate::credit::{Credit, Level, Malformed};
use crate::resource::{Lending, ResourceType};
use crate::testing::quiet::quietly;
use crate::testing::{fresh_seed, how_to_replay};

/// The thoroughness with which the laws are tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LawSettings {
    /// The number of samples that are tried for each law. 256 by default.
    pub cases: u32,
    /// The seed of the samples. By default the environment variable `RM_SEED`, else a number drawn afresh.
    pub seed: u64,
}

impl Default for LawSettings {
    fn default() -> Self {
        Self {
            cases: 256,
            seed: fresh_seed(),
        }
    }
}

impl LawSettings {
    /// Sets the number of samples for each law.
    #[must_use]
    pub const fn with_cases(mut self, cases: u32) -> Self {
        self.cases = cases;
        self
    }

    /// Sets the seed from which the samples start.
    #[must_use]
    pub const fn with_seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }
}

/// A law that does not hold.
///
/// It prints the same with `{}` and `{:?}`, so that a test may simply return it.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[error("the law \"{law}\" is broken: {counterexample}\n(again: {})", again(.seed))]
pub struct BrokenLaw {
    /// The law, in words.
    pub law: &'static str,
    /// The smallest amounts found that break it, or the panic of a method.
    pub counterexample: String,
    /// The seed of the samples.
    pub seed: u64,
}

fn again(seed: &u64) -> String {
    how_to_replay(*seed, None)
}

impl fmt::Debug for BrokenLaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Tries every law of [`Credit`] on amounts of `strategy`, of which there are `capital` in the world.
///
/// # Errors
/// The first law that does not hold.
///
/// # Examples
/// ```
/// use proptest::prelude::*;
/// use rm_core::credit::{Credit, Malformed};
/// use rm_core::testing::laws::{BrokenLaw, LawSettings, check_credit};
///
/// /// A semaphore's units.
/// #[derive(Clone, Debug, PartialEq, Eq, Hash)]
/// struct Units(u64);
///
/// impl Credit for Units {
///     fn empty() -> Self { Self(0) }
///     fn is_empty(&self) -> bool { self.0 == 0 }
///     fn join(&self, other: &Self) -> Option<Self> { self.0.checked_add(other.0).map(Self) }
///     fn covers(&self, part: &Self) -> bool { self.0 >= part.0 }
///     fn meet(&self, other: &Self) -> Self { Self(self.0.min(other.0)) }
///     fn sup(&self, other: &Self) -> Self { Self(self.0.max(other.0)) }
///     fn less(&self, other: &Self) -> Self { Self(self.0.saturating_sub(other.0)) }
///     fn raise(&self, other: &Self, capital: &Self) -> Self {
///         Self(self.0.saturating_add(other.0).min(capital.0))
///     }
///     fn restrict(&self, to: &Self) -> Self { if to.0 > 0 { self.clone() } else { Self(0) } }
///     fn conflicts(&self, other: &Self, capital: &Self) -> bool {
///         self.join(other).is_none_or(|both| both.0 > capital.0)
///             && !self.is_empty()
///             && !other.is_empty()
///     }
///     fn slice(&self, parts: u32) -> Self { Self(self.0 / u64::from(parts.max(1))) }
///     fn encode(&self, out: &mut Vec<u8>) { out.extend(self.0.to_le_bytes()) }
///     fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
///         bytes.try_into().map(|bytes| Self(u64::from_le_bytes(bytes))).map_err(|_| Malformed)
///     }
/// }
///
/// check_credit((0..9_u64).prop_map(Units), &Units(8), LawSettings::default())?;
/// # Ok::<(), BrokenLaw>(())
/// ```
pub fn check_credit<C: Credit>(
    strategy: impl Strategy<Value = C> + 'static,
    capital: &C,
    settings: LawSettings,
) -> Result<(), BrokenLaw> {
    let samples = samples(strategy, capital);
    for (law, holds) in credit_laws::<C>() {
        check_amounts(law, capital, &samples, settings, |a, b, c| {
            holds(a, b, c, capital)
        })?;
    }
    let codec = Codec {
        encode: bytes_of::<C>,
        decode: C::decode,
        laws: [
            "decode sets no memory aside for a length that nothing follows",
            "decode of any bytes is a value or an error",
            "decode takes only what encode writes",
            "what decode takes obeys the laws: a <= a, meet(a, a) == a, sup(a, a) == a",
        ],
    };
    let values = samples.prop_map(|(a, _, _)| a);
    check_bytes(values, &codec, settings, |a| {
        a.covers(a) && a.meet(a) == *a && a.sup(a) == *a && a.less(a).is_empty()
    })
}

/// Tries whether what is asked for excludes the same by its conflicts as by its amounts, two by two.
///
/// # Errors
/// Two that can never be held at once, though neither conflicts with the other: the one that comes after the other would
/// have the same fencing token.
pub fn check_asks<T: ResourceType>(
    resource_type: &T,
    asks: &[T::Credit],
    settings: LawSettings,
) -> Result<(), BrokenLaw> {
    let capital = resource_type.capital(&crate::testing::any_key());
    if T::LENDING == Lending::UsedUp || asks.is_empty() {
        return Ok(());
    }
    let ask = || proptest::sample::select(asks.to_vec());
    let pairs = (ask(), ask(), Just(T::Credit::empty()));
    check_amounts(
        "a + b is more than the capital, and both are asked for  =>  a conflicts with b",
        &capital,
        &pairs,
        settings,
        |a, b, _| {
            let is_possible = a.join(b).is_some_and(|both| capital.covers(&both));
            is_possible || a.conflicts(b, &capital)
        },
    )
}

/// Tries what `resource_type` says of its credit, on amounts of `strategy`. Check the credit first.
///
/// # Errors
/// The first law that does not hold.
pub fn check_type<T: ResourceType>(
    resource_type: &T,
    strategy: impl Strategy<Value = T::Credit> + 'static,
    settings: LawSettings,
) -> Result<(), BrokenLaw> {
    let key = crate::testing::any_key();
    let capital = &resource_type.capital(&key);
    let strategy = strategy.boxed();
    check_colours::<T>(capital, strategy.clone(), settings)?;
    let samples = samples(strategy, capital);
    check_amounts(
        "capital is always the same",
        capital,
        &samples,
        settings,
        |_, _, _| resource_type.capital(&key) == *capital,
    )?;
    check_amounts(
        "a conflicts with a  =>  a ticks",
        capital,
        &samples,
        settings,
        // What is given for good is never held twice.
        |a, _, _| {
            let may_meet = T::LENDING == Lending::Loaned && a.conflicts(a, capital);
            !may_meet || T::ticks(a, capital)
        },
    )?;
    check_amounts(
        "b <= a, b ticks  =>  a may tick",
        capital,
        &samples,
        settings,
        |a, b, _| !(a.covers(b) && T::ticks(b, capital)) || T::may_tick(a, capital),
    )?;
    let fast_paths = (Just(T::shared(capital)), Just(T::sole(capital)));
    check(
        "what is shared is loaned, and conflicts with none of its kind; what one has alone is everything",
        &fast_paths,
        settings,
        |(shared, sole)| {
            let drawn = |level: &T::Level| level.draw_all(capital);
            let is_shared = |held: &T::Credit| !held.is_empty() && !T::ticks(held, capital);
            let is_loaned = T::LENDING == Lending::Loaned || (shared.is_none() && sole.is_none());
            is_loaned
                && shared
                    .iter()
                    .all(|level| drawn(level).is_some_and(|held| is_shared(&held)))
                && sole
                    .iter()
                    .all(|level| drawn(level).as_ref() == Some(capital))
        },
    )?;
    let epochs = (1..=EPOCHS, 1..=EPOCHS);
    check(
        "an epoch opens with all of the capital, or with a part of its own where it is used up",
        &epochs,
        settings,
        |&(one, other)| {
            let [first, second] = [one, other].map(|epoch| T::opening(capital, epoch));
            match T::LENDING {
                Lending::Loaned => first == *capital,
                Lending::UsedUp => {
                    capital.covers(&first) && (one == other || first.meet(&second).is_empty())
                }
            }
        },
    )
}

/// The epochs in which openings are compared: 1 up to this one.
const EPOCHS: u32 = 4;

/// Runs one law of three amounts, and tells those that break it by the names that the law has for them.
fn check_amounts<C: Credit>(
    law: &'static str,
    capital: &C,
    samples: &impl Strategy<Value = (C, C, C)>,
    settings: LawSettings,
    holds: impl Fn(&C, &C, &C) -> bool,
) -> Result<(), BrokenLaw> {
    run(
        law,
        samples,
        settings,
        |(a, b, c)| as_told(holds(a, b, c)),
        |(a, b, c)| {
            let words = || law.split(|letter: char| !letter.is_alphanumeric());
            let named = [("a", a), ("b", b), ("c", c), ("capital", capital)];
            let named = named
                .iter()
                .filter(|(name, _)| words().any(|word| word == *name));
            let told: Vec<_> = named
                .map(|(name, amount)| format!("{name} = {amount:?}"))
                .collect();
            told.join(", ")
        },
    )
}

/// Runs one law.
fn check<S: Strategy>(
    law: &'static str,
    samples: &S,
    settings: LawSettings,
    holds: impl Fn(&S::Value) -> bool,
) -> Result<(), BrokenLaw> {
    let holds = |sample: &_| as_told(holds(sample));
    run(law, samples, settings, holds, |sample| {
        format!("{sample:?}")
    })
}

/// Returns what there is to say of a law that holds for a sample, or does not.
fn as_told(holds: bool) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| "it does not hold".into())
}

/// Every law starts from the same seed, so each is found again alone. `holds` says what is wrong with a sample.
fn run<S: Strategy>(
    law: &'static str,
    samples: &S,
    settings: LawSettings,
    holds: impl Fn(&S::Value) -> Result<(), String>,
    in_words: impl Fn(&S::Value) -> String,
) -> Result<(), BrokenLaw> {
    let config = Config {
        cases: settings.cases,
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(settings.seed),
        ..Config::default()
    };
    let outcome = quietly(|| {
        TestRunner::new(config).run(samples, |sample| {
            holds(&sample).map_err(TestCaseError::fail)
        })
    });
    let counterexample = match outcome {
        Ok(()) => return Ok(()),
        Err(TestError::Abort(reason)) => format!("no samples: {reason}"),
        Err(TestError::Fail(reason, sample)) => format!("{reason} for {}", in_words(&sample)),
    };
    Err(BrokenLaw {
        law,
        counterexample,
        seed: settings.seed,
    })
}

/// Three amounts, related often enough that laws about related amounts are really tried.
fn samples<C: Credit>(
    strategy: impl Strategy<Value = C> + 'static,
    capital: &C,
) -> impl Strategy<Value = (C, C, C)> {
    use proptest::strategy::{Just, Union};
    let amount = std::rc::Rc::new(Union::new_weighted(vec![
        (12, strategy.boxed()),
        (1, Just(C::empty()).boxed()),
        (1, Just(capital.clone()).boxed()),
    ]));
    (amount.clone(), amount.clone(), amount, 0..8_u8, 0..5_u8).prop_map(
        |(a, b, c, second, third)| {
            let b = match second {
                0 => a.clone(),
                1 => a.meet(&b),
                2 => a.less(&b),
                3 => a.sup(&b),
                4 => b.less(&a),
                _ => b,
            };
            let c = match third {
                0 => b.clone(),
                1 => a.meet(&b).meet(&c),
                2 => a.sup(&b).sup(&c),
                _ => c,
            };
            (a, b, c)
        },
    )
}

/// The longest run of arbitrary bytes that is decoded.
const WILD_BYTES_MAX: usize = 64;

/// A law of three amounts and the capital.
type Law<C> = fn(&C, &C, &C, &C) -> bool;

/// Every law, in words and as code. They stand in the order of the documentation of [`Credit`].
fn credit_laws<C: Credit>() -> Vec<(&'static str, Law<C>)> {
    [
        &monoid_laws()[..],
        &order_laws()[..],
        &lattice_laws()[..],
        &capital_laws()[..],
        &use_laws()[..],
    ]
    .concat()
}

/// Of adding, and of what is nothing.
fn monoid_laws<C: Credit>() -> [(&'static str, Law<C>); 5] {
    [
        ("a + b == b + a", |a, b, _, _| a.join(b) == b.join(a)),
        ("(a + b) + c == a + (b + c)", |a, b, c, _| {
            let left = a.join(b).and_then(|ab| ab.join(c));
            left == b.join(c).and_then(|bc| a.join(&bc))
        }),
        ("a + c == b + c  =>  a == b", |a, b, c, _| {
            match (a.join(c), b.join(c)) {
                (Some(ac), Some(bc)) => (ac == bc) == (a == b),
                _ => true,
            }
        }),
        ("a + empty == a", |a, _, _, _| {
            a.join(&C::empty()).as_ref() == Some(a)
        }),
        ("a is empty  <=>  a == empty", |a, _, _, _| {
            C::empty().is_empty() && a.is_empty() == (*a == C::empty())
        }),
    ]
}

/// Of being a part.
fn order_laws<C: Credit>() -> [(&'static str, Law<C>); 6] {
    [
        ("a <= a", |a, _, _, _| a.covers(a)),
        ("a <= b, b <= a  =>  a == b", |a, b, _, _| {
            !(b.covers(a) && a.covers(b)) || a == b
        }),
        ("a <= b, b <= c  =>  a <= c", |a, b, c, _| {
            !(b.covers(a) && c.covers(b)) || c.covers(a)
        }),
        ("empty <= a", |a, _, _, _| a.covers(&C::empty())),
        ("a <= a + b", |a, b, _, _| {
            a.join(b).is_none_or(|ab| ab.covers(a))
        }),
        ("b <= a  <=>  b + (a - b) == a", |a, b, _, _| {
            a.covers(b) == (b.join(&a.less(b)).as_ref() == Some(a))
        }),
    ]
}

/// Of the greatest common part, the least that covers both, and the difference.
fn lattice_laws<C: Credit>() -> [(&'static str, Law<C>); 8] {
    [
        ("meet(a, b) <= a, meet(a, b) <= b", |a, b, _, _| {
            let meet = a.meet(b);
            a.covers(&meet) && b.covers(&meet)
        }),
        ("c <= a, c <= b  =>  c <= meet(a, b)", |a, b, c, _| {
            !(a.covers(c) && b.covers(c)) || a.meet(b).covers(c)
        }),
        ("a <= sup(a, b), b <= sup(a, b)", |a, b, _, _| {
            let sup = a.sup(b);
            sup.covers(a) && sup.covers(b)
        }),
        ("a <= c, b <= c  =>  sup(a, b) <= c", |a, b, c, _| {
            !(c.covers(a) && c.covers(b)) || c.covers(&a.sup(b))
        }),
        ("sup(a, b) == a + (b - a)", |a, b, _, _| {
            a.join(&b.less(a)) == Some(a.sup(b))
        }),
        ("(a - b) + meet(a, b) == a", |a, b, _, _| {
            a.less(b).join(&a.meet(b)).as_ref() == Some(a)
        }),
        ("(a + b) - b == a", |a, b, _, _| {
            a.join(b).is_none_or(|ab| ab.less(b) == *a)
        }),
        ("a <= b  <=>  a - b is empty", |a, b, _, _| {
            b.covers(a) == a.less(b).is_empty()
        }),
    ]
}

/// Of what is cut off at the capital, and of components.
fn capital_laws<C: Credit>() -> [(&'static str, Law<C>); 10] {
    [
        (
            "a + b <= capital  =>  raise(a, b) == a + b",
            |a, b, _, capital| {
                a.join(b)
                    .is_none_or(|ab| !capital.covers(&ab) || a.raise(b, capital) == ab)
            },
        ),
        ("raise(a, b) == meet(a + b, capital)", |a, b, _, capital| {
            a.join(b)
                .is_none_or(|ab| a.raise(b, capital) == ab.meet(capital))
        }),
        ("raise(a, b) <= capital", |a, b, _, capital| {
            capital.covers(&a.raise(b, capital))
        }),
        (
            "meet(a, capital) <= raise(a, b), likewise b",
            |a, b, _, capital| {
                let raised = a.raise(b, capital);
                raised.covers(&a.meet(capital)) && raised.covers(&b.meet(capital))
            },
        ),
        ("restrict(a, b) <= a", |a, b, _, _| a.covers(&a.restrict(b))),
        ("restrict(a, empty) is empty", |a, _, _, _| {
            a.restrict(&C::empty()).is_empty()
        }),
        ("restrict(a, a) == a", |a, _, _, _| a.restrict(a) == *a),
        ("a - b <= restrict(a, a - b)", |a, b, _, _| {
            a.restrict(&a.less(b)).covers(&a.less(b))
        }),
        (
            "meet(a, b) is empty  =>  restrict(a, b) is empty: what has nothing in common has no component in common",
            |a, b, _, _| !a.meet(b).is_empty() || a.restrict(b).is_empty(),
        ),
        (
            "same components b, c  =>  restrict(a, b) == restrict(a, c)",
            |a, b, c, _| {
                !(b.restrict(c) == *b && c.restrict(b) == *c) || a.restrict(b) == a.restrict(c)
            },
        ),
    ]
}

/// Of conflicts, slices and bytes.
fn use_laws<C: Credit>() -> [(&'static str, Law<C>); 7] {
    [
        (
            "a conflicts with b  <=>  b conflicts with a",
            |a, b, _, capital| a.conflicts(b, capital) == b.conflicts(a, capital),
        ),
        ("empty conflicts with no a", |a, _, _, capital| {
            !C::empty().conflicts(a, capital)
        }),
        (
            "a conflicts with b  =>  a + b is more than the capital",
            |a, b, _, capital| {
                !a.conflicts(b, capital) || a.join(b).is_none_or(|ab| !capital.covers(&ab))
            },
        ),
        ("slice(a, n) <= a", |a, _, _, _| {
            SLICES.iter().all(|&parts| a.covers(&a.slice(parts)))
        }),
        ("decode(encode(a)) == a", |a, _, _, _| {
            C::decode(&bytes_of(a)).as_ref() == Ok(a)
        }),
        ("encode only appends: b after a", |a, b, _, _| {
            let mut both = bytes_of(a);
            b.encode(&mut both);
            both == [bytes_of(a), bytes_of(b)].concat()
        }),
        (
            "decode of a part of some bytes is a value or an error",
            |a, _, _, _| {
                let bytes = bytes_of(a);
                (0..bytes.len()).all(|end| is_answered::<C>(&bytes[..end]))
            },
        ),
    ]
}

/// Numbers of parts that a slice is tried with. 0 is no number of parts, but must not panic.
const SLICES: [u32; 5] = [0, 1, 3, 16, u32::MAX];

fn bytes_of<C: Credit>(credit: &C) -> Vec<u8> {
    let mut bytes = Vec::new();
    credit.encode(&mut bytes);
    bytes
}

/// Returns whether `decode` says anything at all; a panic breaks the law.
fn is_answered<C: Credit>(bytes: &[u8]) -> bool {
    matches!(C::decode(bytes), Ok(_) | Err(Malformed))
}
