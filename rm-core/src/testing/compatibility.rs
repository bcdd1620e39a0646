//! Helpers for checking compatibility classes. Two holds in different classes conflict regardless
//! of how much credit each has.

use crate::credit::{CompatibilityClass, Credit, Level};
use crate::resource::ResourceType;

/// Builds a `Level`, which describes what a request needs, from the credit `ask` and a
/// compatibility class.
pub(super) fn level<T: ResourceType>(
    ask: &T::Credit,
    class: Option<CompatibilityClass>,
) -> T::Level {
    let level = T::Level::of(ask);
    match class {
        Some(class) => T::in_class(level, class),
        None => level,
    }
}

/// Returns `true` if two holds conflict because they are in different compatibility classes.
pub(super) fn differ(one: Option<CompatibilityClass>, other: Option<CompatibilityClass>) -> bool {
    one.is_some() && other.is_some() && one != other
}

/// Returns the amount of credit that a request must wait for, given that the resource is currently
/// in compatibility class `present`.
///
/// Changing the resource's compatibility class requires all the credit that classes apply to. A
/// request in a class other than `present` therefore needs all of that credit.
pub(super) fn reckoned<T: ResourceType>(
    ask: &T::Level,
    present: Option<CompatibilityClass>,
    capital: &T::Credit,
) -> T::Level {
    let asked = T::class_of(ask);
    if asked.is_some() && asked != present {
        ask.at_least(&T::Level::of(&T::classified_credit(capital)))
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
    class.filter(|_| !keep.restrict(&T::classified_credit(capital)).is_empty())
}
