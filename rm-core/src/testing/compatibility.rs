//! The conflicts of colours, for those who check holds: two of different colours exclude each other, however little each has.

use crate::credit::{Colour, Credit, Level};
use crate::resource::ResourceType;

/// The level that asks for that much credit, in that colour.
pub(super) fn level<T: ResourceType>(ask: &T::Credit, colour: Option<Colour>) -> T::Level {
    let level = T::Level::of(ask);
    match colour {
        Some(colour) => T::in_colour(level, colour),
        None => level,
    }
}

/// Returns whether two holds exclude each other by their colours.
pub(super) fn differ(one: Option<Colour>, other: Option<Colour>) -> bool {
    one.is_some() && other.is_some() && one != other
}

/// Returns what a request waits for where all coloured credit has the colour `present`: all of it, to give it another one.
pub(super) fn reckoned<T: ResourceType>(
    ask: &T::Level,
    present: Option<Colour>,
    capital: &T::Credit,
) -> T::Level {
    let asked = T::colour_of(ask);
    if asked.is_some() && asked != present {
        ask.at_least(&T::Level::of(&T::coloured(capital)))
    } else {
        ask.clone()
    }
}

/// The colour of a hold that was reduced to `keep`.
pub(super) fn kept<T: ResourceType>(
    colour: Option<Colour>,
    keep: &T::Credit,
    capital: &T::Credit,
) -> Option<Colour> {
    colour.filter(|_| !keep.restrict(&T::coloured(capital)).is_empty())
}
