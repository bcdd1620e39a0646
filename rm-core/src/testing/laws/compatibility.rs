//! The laws of compatibility classes. Modes in different classes conflict, while modes in the same
//! class can be held together.

use core::any::TypeId;
use std::collections::HashSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use proptest::sample::select;
use proptest::strategy::{Just, Strategy};

use super::{BrokenLaw, LawSettings, check, samples};
use crate::credit::{CompatibilityClass, Credit, InClass, Level};
use crate::resource::ResourceType;
use crate::testing::quiet::quietly;

/// Maximum number of compatibility classes to test. A type typically has only two or three.
const CLASSES_MAX: usize = 6;

/// Tests a type's compatibility class methods. A type without classes passes trivially.
pub(super) fn check_classes<T: ResourceType>(
    capital: &T::Credit,
    strategy: impl Strategy<Value = T::Credit> + 'static,
    settings: LawSettings,
) -> Result<(), BrokenLaw> {
    let once = settings.with_cases(1);
    let all = (0..=u8::MAX).map(CompatibilityClass);
    let told: HashSet<CompatibilityClass> = all
        .filter_map(|class| with_class_of::<T>(capital, class))
        .filter_map(|level| T::class_of(&level))
        .collect();
    let has_classes = !told.is_empty();
    // A type must have at least two compatibility classes if its `Level` is `InClass`, or if it
    // declares that classes apply to some of its credit. A conflict table uses `InClass` even if
    // it needs no classes.
    let has_class_field = TypeId::of::<T::Level>() == TypeId::of::<InClass<T::Credit>>();
    let is_meant =
        (has_class_field && T::MODE_LEVELS.is_empty()) || !T::classified_credit(capital).is_empty();
    check(
        "a type has compatibility classes  =>  `in_class` sets a request's class and \
         `class_of` returns it; otherwise two classes can be held concurrently",
        &Just(T::Level::of(capital)),
        once,
        |_| !is_meant || told.len() > 1,
    )?;
    let classes = of_requests::<T>(capital);
    check(
        "a request has a compatibility class  =>  read(write(request)) has it too",
        &Just(()),
        once,
        |()| !has_classes || !classes.is_empty(),
    )?;
    if classes.is_empty() {
        return Ok(());
    }
    let level = |class| T::in_class(T::Level::of(capital), class);
    check(
        "in_class(a, one) == in_class(a, other)  <=>  class_of returns the same class for both",
        &(select(classes.clone()), select(classes.clone())),
        settings,
        |&(one, other)| {
            let (one, other) = (level(one), level(other));
            (one == other) == (T::class_of(&one) == T::class_of(&other))
        },
    )?;
    check(
        "a request has a compatibility class  =>  `classified_credit` returns the credit that \
         has a class; otherwise two classes can be held concurrently",
        &select(classes.clone()),
        settings,
        |_| !T::classified_credit(capital).is_empty(),
    )?;
    check(
        "at_least, beyond, plus and only_where keep the compatibility class of a request",
        &(samples(strategy, capital), select(classes)),
        settings,
        |((a, b, _), class)| {
            let (a, b) = (T::in_class(T::Level::of(a), *class), T::Level::of(b));
            let made = [
                a.at_least(&b),
                a.beyond(&b),
                a.plus(&b, capital),
                a.only_where(&b),
            ];
            made.iter().all(|made| T::class_of(made) == T::class_of(&a))
        },
    )
}

/// Returns the compatibility classes that this type's requests can have, up to a fixed maximum.
/// Omits classes that do not survive an encoding round trip.
pub(in crate::testing) fn of_requests<T: ResourceType>(
    capital: &T::Credit,
) -> Vec<CompatibilityClass> {
    let plain = T::Level::of(capital);
    let is_one = |class: &CompatibilityClass| {
        with_class_of::<T>(capital, *class).is_some_and(|level| {
            (level != plain || T::class_of(&level).is_some()) && travels::<T>(&level)
        })
    };
    (0..=u8::MAX)
        .map(CompatibilityClass)
        .filter(is_one)
        .take(CLASSES_MAX)
        .collect()
}

/// Returns a `Level` that requests all of the resource's credit in the given compatibility class,
/// or `None` if the type panics. The result is unspecified for a class that the type does not have.
fn with_class_of<T: ResourceType>(
    capital: &T::Credit,
    class: CompatibilityClass,
) -> Option<T::Level> {
    let tint = || T::in_class(T::Level::of(capital), class);
    quietly(|| catch_unwind(AssertUnwindSafe(tint))).ok()
}

/// Returns `true` if a request's `Level`, including its compatibility class, survives an encoding
/// round trip.
fn travels<T: ResourceType>(level: &T::Level) -> bool {
    let mut bytes = Vec::new();
    level.write(&mut bytes);
    let read = T::Level::read(&bytes);
    read.is_ok_and(|read| read == *level && T::class_of(&read) == T::class_of(level))
}
