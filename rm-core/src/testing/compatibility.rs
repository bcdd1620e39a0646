//! Helpers for checking compatibility classes. Two holds in different classes conflict regardless
//! of how much credit each has.

use crate::credit::{Classes, Level};
use crate::resource::ResourceType;

/// Builds a `Level`, which describes what a request needs, from the credit `ask` and its classes.
pub(super) fn level<T: ResourceType>(ask: &T::Credit, classes: Classes) -> T::Level {
    T::in_classes(T::Level::of(ask), classes)
}

/// Returns the amount of credit that a request must wait for, given that the resource is currently
/// in the classes `present`. Changing the class of a class group requires all of its credit.
pub(super) fn reckoned<T: ResourceType>(
    ask: &T::Level,
    present: Classes,
    capital: &T::Credit,
) -> T::Level {
    let asked = T::classes_of(ask);
    match asked.differing(present) | (asked.known() & !present.known()) {
        0 => ask.clone(),
        groups => ask.at_least(&T::Level::of(&T::group_credit(groups, capital))),
    }
}

/// Returns the compatibility classes of a hold after it is reduced to `keep`.
pub(super) fn kept<T: ResourceType>(
    classes: Classes,
    keep: &T::Credit,
    capital: &T::Credit,
) -> Classes {
    classes.within(T::class_groups(keep, capital))
}
