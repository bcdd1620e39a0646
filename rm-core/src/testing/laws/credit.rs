//! The algebraic laws of [`Credit`].

use crate::credit::{Credit, Malformed};

/// A predicate that tests a law on three amounts of credit and the resource's total credit.
type Law<C> = fn(&C, &C, &C, &C) -> bool;

/// Returns each law's statement and predicate, in the order in which the documentation of
/// [`Credit`] lists them.
pub(super) fn credit_laws<C: Credit>() -> Vec<(&'static str, Law<C>)> {
    [
        &monoid_laws()[..],
        &order_laws()[..],
        &lattice_laws()[..],
        &capital_laws()[..],
        &use_laws()[..],
    ]
    .concat()
}

/// Returns the laws of addition and of the empty credit.
fn monoid_laws<C: Credit>() -> [(&'static str, Law<C>); 6] {
    [
        // The other laws rely on `==`, so this one compares encodings.
        (
            "equality considers every field: a == b  =>  nothing remains of a without b",
            |a, b, _, _| a != b || bytes_of(&a.less(b)) == bytes_of(&a.less(a)),
        ),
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

/// Returns the laws of the partial order.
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

/// Returns the laws of the greatest lower bound, the least upper bound and subtraction.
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

/// Returns the laws of `raise`, which adds credit up to the resource's total, and of `restrict`,
/// which keeps only the components that another amount has.
fn capital_laws<C: Credit>() -> [(&'static str, Law<C>); 11] {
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
        (
            "restrict(a + a, a) == a + a: a component is kept entirely",
            |a, _, _, _| a.join(a).is_none_or(|twice| twice.restrict(a) == twice),
        ),
        ("a - b <= restrict(a, a - b)", |a, b, _, _| {
            a.restrict(&a.less(b)).covers(&a.less(b))
        }),
        (
            "meet(a, b) is empty  =>  restrict(a, b) is empty: disjoint amounts have no \
             component in common",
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

/// Returns the laws of conflicts, slicing and encoding.
fn use_laws<C: Credit>() -> [(&'static str, Law<C>); 8] {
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
        (
            "a <= capital, a + capital overflows  =>  a conflicts with the capital",
            |a, _, _, capital| {
                !capital.covers(a) || a.join(capital).is_some() || a.conflicts(capital, capital)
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
            "decode never panics on a prefix of the encoding of a",
            |a, _, _, _| {
                let bytes = bytes_of(a);
                (0..bytes.len()).all(|end| is_answered::<C>(&bytes[..end]))
            },
        ),
    ]
}

/// The part counts to pass to `slice`. Zero is invalid, but must not cause a panic.
const SLICES: [u32; 5] = [0, 1, 3, 16, u32::MAX];

pub(super) fn bytes_of<C: Credit>(credit: &C) -> Vec<u8> {
    let mut bytes = Vec::new();
    credit.encode(&mut bytes);
    bytes
}

/// Returns `true` if `decode` does not panic, whether it yields a value or an error.
fn is_answered<C: Credit>(bytes: &[u8]) -> bool {
    matches!(C::decode(bytes), Ok(_) | Err(Malformed))
}
