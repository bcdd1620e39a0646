//! The settings of the checkers, which must run the system that ships.
//!
//! A checker starts from the defaults, as a real node does. It may set the options that users have,
//! and it may lower a number so that a small scenario reaches it. It must not turn off a mechanism.
//!
//! The settings are destructured in full, so that adding a field causes a compile error here.

use core::time::Duration;

use crate::owner::{Settings, Thresholds};
use crate::runtime::DomainSettings;

/// Returns the thresholds for a run with `seed`. They are real for one seed in three.
#[must_use]
pub const fn thresholds_for(seed: u64) -> Thresholds {
    match seed % 3 {
        0 => Thresholds::TINY,
        1 => Thresholds::REAL,
        // With a limit of one, a walk that grants never reaches the requests that keep waiting.
        _ => Thresholds {
            walk_limit: 2,
            ..Thresholds::TINY
        },
    }
}

/// Asserts that an owner's settings are those of a real node, except for scaled numbers.
///
/// # Panics
///
/// Panics with the name of the first field that differs in another way.
pub fn check_owner_settings(settings: &Settings) {
    let Settings {
        // These differ between real nodes too.
        party: _,
        unlabelled: _,
        policy: _,
        caches: _,
        try_limit,
        answer_limit,
        value_bytes_max,
        wants_per_debtor_max,
        fence_room,
        // A threshold only decides when a mechanism starts.
        thresholds: _,
    } = *settings;
    let real = Settings::default();

    assert_eq!(answer_limit, real.answer_limit, "answer_limit");
    assert_eq!(value_bytes_max, real.value_bytes_max, "value_bytes_max");

    // A server with a short lease lowers its limit too.
    check_scaled("try_limit", try_limit, real.try_limit);
    check_scaled(
        "wants_per_debtor_max",
        wants_per_debtor_max,
        real.wants_per_debtor_max,
    );
    check_scaled("fence_room", fence_room, real.fence_room);
}

/// Like [`check_owner_settings`], for a domain and its owners.
///
/// # Panics
///
/// Panics with the name of the first field that differs in another way.
pub fn check_domain_settings(settings: &DomainSettings) {
    let DomainSettings {
        // These differ between real nodes too.
        name: _,
        policies: _,
        first_use_time: _,
        ref owner,
        priority_max,
        resources_max,
        debtor_resources_max,
        idle_time,
        cached_max,
        cached_bytes_max,
        batch,
    } = *settings;
    let real = DomainSettings::new("", Settings::default());

    check_owner_settings(owner);
    assert_eq!(priority_max, real.priority_max, "priority_max");

    let or_forever = |time: Option<Duration>| time.unwrap_or(Duration::MAX);
    check_scaled(
        "idle_time",
        or_forever(idle_time),
        or_forever(real.idle_time),
    );
    check_scaled("resources_max", resources_max, real.resources_max);
    check_scaled(
        "debtor_resources_max",
        debtor_resources_max,
        real.debtor_resources_max,
    );
    check_scaled("cached_max", cached_max, real.cached_max);
    check_scaled("cached_bytes_max", cached_bytes_max, real.cached_bytes_max);
    check_scaled("batch", batch, real.batch);
}

fn check_scaled<N: Copy + Default + Ord + core::fmt::Debug>(field: &str, value: N, real: N) {
    assert!(
        N::default() < value && value <= real,
        "{field} is {value:?}, but must be above zero and at most {real:?}"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scaled_numbers_are_accepted() {
        let owner = Settings {
            fence_room: 4,
            thresholds: Thresholds::TINY,
            ..Settings::default()
        };
        check_domain_settings(&DomainSettings::new("node", owner));
    }

    #[test]
    #[should_panic(expected = "answer_limit")]
    fn disabled_overtime_is_rejected() {
        check_owner_settings(&Settings::default().with_answer_limit(Duration::ZERO));
    }

    #[test]
    #[should_panic(expected = "idle_time")]
    fn disabled_idle_returns_are_rejected() {
        check_domain_settings(&DomainSettings {
            idle_time: None,
            ..DomainSettings::new("node", Settings::default())
        });
    }
}
