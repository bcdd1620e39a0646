//! Helpers for checking compatibility classes. Two holds in different classes conflict regardless
//! of how much credit each has.

use crate::credit::{CompatibilityClass, Credit, Level};
use crate::resource::ResourceType;

/// Returns the level (the description of what a request needs) for the credit `ask` in the given
/// compatibility class.
pub(super) fn level<T: ResourceType>(
    ask: &T::Credit,
    class: Option<CompatibilityClass>,
) -> T::Level {
    let level = T::Level::of(ask);
    match class {
        Some(class) => T::in_colour(level, class),
        None => level,
    }
}

/// Returns `true` if two holds conflict because they are in different compatibility classes.
pub(super) fn differ(one: Option<CompatibilityClass>, other: Option<CompatibilityClass>) -> bool {
    one.is_some() && other.is_some() && one != other
}

/// Returns the amount that a request effectively waits for when the resource's current
/// compatibility class is `present`.
///
/// A request in a class other than `present` needs all the credit to which compatibility classes
/// apply, because the class can be changed only with all of that credit.
pub(super) fn reckoned<T: ResourceType>(
    ask: &T::Level,
    present: Option<CompatibilityClass>,
    capital: &T::Credit,
) -> T::Level {
    let asked = T::colour_of(ask);
    if asked.is_some() && asked != present {
        ask.at_least(&T::Level::of(&T::coloured(capital)))
    } else {
        ask.clone()
    }
}

/// Returns the compatibility class of a hold after it is reduced to `keep`.
pub(super) fn kept<T: ResourceType>(
    class: Option<CompatibilityClass>,
    keep: &T::Credit,
    capital: &T::Credit,
) -> Option<CompatibilityClass> {
    class.filter(|_| !keep.restrict(&T::coloured(capital)).is_empty())
}
