//! The laws of `Level`, which describes how much credit a request needs, and the laws for selecting
//! credit to satisfy a request.

use proptest::strategy::Strategy;

use super::bytes::{Codec, check_bytes};
use super::{BrokenLaw, LawSettings, check_amounts, samples};
use crate::credit::{Credit, Level};
use crate::resource::ResourceType;

/// A predicate that tests a law on three amounts of credit and the `Level`s that request them.
type Law<T> = fn(&Sample<T>) -> bool;

struct Sample<T: ResourceType> {
    a: T::Level,
    b: T::Level,
    c: T::Level,
    /// The credits from which `a`, `b` and `c` were derived.
    credits: [T::Credit; 3],
    capital: T::Credit,
}

/// Tests every law of [`Level`], the description of what a request needs, on requests for the
/// amounts that `strategy` generates. If a type's `Level` is its `Credit`, these laws follow from
/// the credit laws.
///
/// # Errors
///
/// Returns the first law that does not hold.
pub fn check_level<T: ResourceType>(
    resource_type: &T,
    strategy: impl Strategy<Value = T::Credit> + 'static,
    settings: LawSettings,
) -> Result<(), BrokenLaw> {
    let capital = &resource_type.capital(&crate::testing::any_key());
    let samples = samples(strategy, capital);
    for (law, holds) in laws::<T>() {
        check_amounts(law, capital, &samples, settings, |a, b, c| {
            holds(&Sample {
                a: T::Level::of(a),
                b: T::Level::of(b),
                c: T::Level::of(c),
                credits: [a.clone(), b.clone(), c.clone()],
                capital: capital.clone(),
            })
        })?;
    }
    let codec = Codec {
        encode: bytes_of::<T>,
        decode: T::Level::read,
        laws: [
            "read does not allocate for a length that exceeds the input",
            "read never panics on arbitrary bytes",
            "read accepts only what write writes",
            "levels returned by read obey the laws: a reaches a, at_least(a, a) == a",
        ],
    };
    let values = samples.prop_map(|(a, _, _)| T::Level::of(&a));
    check_bytes(values, &codec, settings, |a| {
        a.reaches(a) && a.at_least(a) == *a && a.beyond(a).is_zero()
    })
}

fn bytes_of<T: ResourceType>(level: &T::Level) -> Vec<u8> {
    let mut bytes = Vec::new();
    level.write(&mut bytes);
    bytes
}

fn laws<T: ResourceType>() -> Vec<(&'static str, Law<T>)> {
    [
        &measure_laws::<T>()[..],
        &order_laws()[..],
        &draw_laws()[..],
    ]
    .concat()
}

/// Returns the laws that relate an amount of credit to the `Level` that requests it.
fn measure_laws<T: ResourceType>() -> [(&'static str, Law<T>); 3] {
    [
        ("of(empty) is zero, and only of(empty) is", |s| {
            let [credit, ..] = &s.credits;
            T::Level::of(&T::Credit::empty()).is_zero() && s.a.is_zero() == credit.is_empty()
        }),
        ("b <= a  =>  of(a) reaches of(b)", |s| {
            let [a, b, _] = &s.credits;
            !a.covers(b) || s.a.reaches(&s.b)
        }),
        ("of(a + b) == of(a) plus of(b)", |s| {
            let [a, b, _] = &s.credits;
            let sum = a.join(b).filter(|sum| s.capital.covers(sum));
            sum.is_none_or(|sum| T::Level::of(&sum) == s.a.plus(&s.b, &s.capital))
        }),
    ]
}

/// Returns the laws for comparing and combining `Level`s, which describe what requests need.
fn order_laws<T: ResourceType>() -> [(&'static str, Law<T>); 5] {
    [
        (
            "a reaches a; a reaches b, b reaches c  =>  a reaches c",
            |s| {
                let chain = s.a.reaches(&s.b) && s.b.reaches(&s.c);
                s.a.reaches(&s.a) && (!chain || s.a.reaches(&s.c))
            },
        ),
        ("at_least(a, b) is the least that reaches both", |s| {
            let both = s.a.at_least(&s.b);
            let is_above = both.reaches(&s.a) && both.reaches(&s.b);
            let is_least = !(s.c.reaches(&s.a) && s.c.reaches(&s.b)) || s.c.reaches(&both);
            is_above && is_least
        }),
        ("a beyond b is zero  <=>  b reaches a", |s| {
            s.a.beyond(&s.b).is_zero() == s.b.reaches(&s.a)
        }),
        ("b plus (a beyond b) == at_least(a, b)", |s| {
            let capital = T::Level::of(&s.capital);
            let is_within = capital.reaches(&s.a) && capital.reaches(&s.b);
            let sum = s.b.plus(&s.a.beyond(&s.b), &s.capital);
            !is_within || sum == s.a.at_least(&s.b)
        }),
        (
            "a only where a == a, a only where nothing is zero, and it is never more",
            |s| {
                let nothing = T::Level::of(&T::Credit::empty());
                s.a.only_where(&s.a) == s.a
                    && s.a.only_where(&nothing).is_zero()
                    && s.a.reaches(&s.a.only_where(&s.b))
            },
        ),
    ]
}

/// Returns the laws for selecting credit to satisfy a request, and for encoding the request's
/// `Level`.
fn draw_laws<T: ResourceType>() -> [(&'static str, Law<T>); 4] {
    [
        ("draw(c) <= c, and no more than the level", |s| {
            let [_, b, _] = &s.credits;
            let drawn = s.a.draw(b);
            b.covers(&drawn) && s.a.reaches(&T::Level::of(&drawn))
        }),
        ("where there is enough, draw takes enough", |s| {
            let [_, b, _] = &s.credits;
            !s.b.reaches(&s.a) || T::Level::of(&s.a.draw(b)).reaches(&s.a)
        }),
        (
            "draw_all(c) is draw(c) where that is enough, else none",
            |s| {
                let [_, b, _] = &s.credits;
                let expected = s.b.reaches(&s.a).then(|| s.a.draw(b));
                s.a.draw_all(b) == expected
            },
        ),
        ("read(write(a)) == a", |s| {
            T::Level::read(&bytes_of::<T>(&s.a)).as_ref() == Ok(&s.a)
        }),
    ]
}
