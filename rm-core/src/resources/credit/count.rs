//! Requests for any members of a set, alone or as elements of a tuple.
//!
//! A tuple of credits is already its own level, so the coherence rules forbid one implementation
//! for all tuples of levels. There is one for each position of a tuple's first [`Count`] instead.

use super::product::{take_element, write_element};
use super::{Credit, Level, Malformed};

/// A request for a number of identifiers, regardless of which ones.
///
/// A tuple of up to six levels that contains a `Count` is a level too. For example,
/// `(Count, Units)` requests a part of `(Ids, Units)`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(clippy::exhaustive_structs, reason = "this is a plain count")]
pub struct Count(pub u64);

/// Implements `Level` for a tuple with the first `Count` at each position.
macro_rules! tuple_levels {
    ([$($before:tt)*]) => {};
    ([$($h:tt $plain:ident)*] $i:tt $set:ident $unused:ident $($j:tt $credit:ident $level:ident)*) => {
        tuple_level!(
            [$($plain: Credit,)* $set: Credit, $($credit: Credit, $level: Level<$credit>,)*]
            where $set;
            $($h $plain $plain)* $i $set Count $($j $credit $level)*
        );
        tuple_levels!([$($h $plain)* $i $set] $($j $credit $level)*);
    };
}

macro_rules! tuple_level {
    ([$($generics:tt)*] where $set:ident; $($i:tt $credit:ident $level:ident)+) => {
        impl<$($generics)*> Level<($($credit,)+)> for ($($level,)+)
        where
            Count: Level<$set>,
        {
            fn of(credit: &($($credit,)+)) -> Self {
                ($(<$level as Level<$credit>>::of(&credit.$i),)+)
            }

            fn is_zero(&self) -> bool {
                $(Level::<$credit>::is_zero(&self.$i))&&+
            }

            fn reaches(&self, other: &Self) -> bool {
                $(Level::<$credit>::reaches(&self.$i, &other.$i))&&+
            }

            fn at_least(&self, other: &Self) -> Self {
                ($(Level::<$credit>::at_least(&self.$i, &other.$i),)+)
            }

            fn beyond(&self, other: &Self) -> Self {
                ($(Level::<$credit>::beyond(&self.$i, &other.$i),)+)
            }

            fn plus(&self, other: &Self, capital: &($($credit,)+)) -> Self {
                ($(Level::<$credit>::plus(&self.$i, &other.$i, &capital.$i),)+)
            }

            fn only_where(&self, to: &Self) -> Self {
                ($(Level::<$credit>::only_where(&self.$i, &to.$i),)+)
            }

            fn draw(&self, credit: &($($credit,)+)) -> ($($credit,)+) {
                ($(Level::<$credit>::draw(&self.$i, &credit.$i),)+)
            }

            fn write(&self, out: &mut Vec<u8>) {
                $(write_element(out, |out| Level::<$credit>::write(&self.$i, out));)+
            }

            fn read(mut bytes: &[u8]) -> Result<Self, Malformed> {
                let level = ($(<$level as Level<$credit>>::read(take_element(&mut bytes)?)?,)+);
                bytes.is_empty().then_some(level).ok_or(Malformed)
            }
        }
    };
}

tuple_levels!([] 0 A LA 1 B LB);
tuple_levels!([] 0 A LA 1 B LB 2 C LC);
tuple_levels!([] 0 A LA 1 B LB 2 C LC 3 D LD);
tuple_levels!([] 0 A LA 1 B LB 2 C LC 3 D LD 4 E LE);
tuple_levels!([] 0 A LA 1 B LB 2 C LC 3 D LD 4 E LE 5 F LF);
