//! Warnings about clients that disagree about a semaphore's limit.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Mutex;
use std::time::Duration;

use rm_core::id::ResourceKey;
use rm_core::time::Time;
use rm_process::Unpoisoned as _;
use rm_types::SemaphoreType;

use super::NodeContext;

/// Minimum interval between two warnings about the same disagreement.
const REPEAT_AFTER: Duration = Duration::from_secs(600);
/// Maximum number of warnings within [`REPEAT_AFTER`].
const WARNINGS_MAX: usize = 64;

/// A semaphore's name and two of its limits, in ascending order.
type Disagreement = (Vec<u8>, NonZeroU64, NonZeroU64);

/// A node's rate-limited log of disagreements.
#[derive(Default)]
pub(crate) struct LimitWarnings {
    logged_at: Mutex<BTreeMap<Disagreement, Time>>,
}

impl NodeContext {
    /// Warns that the semaphore `key` is also in use with the limit `other`.
    pub(crate) fn warn_of_limit(&self, now: Time, key: &ResourceKey, other: NonZeroU64) {
        let Some((name, own)) = SemaphoreType::split(key) else {
            return;
        };
        let (low, high) = (own.min(other), own.max(other));
        if !self.limit_warnings.admit(now, (name.to_vec(), low, high)) {
            return;
        }
        let name = String::from_utf8_lossy(name);
        let text = format!(
            "clients disagree about the limit of the semaphore '{}': units are held under the \
             limits {low} and {high}, which do not restrict each other; use one limit for each name",
            name.escape_debug()
        );
        tracing::warn!(target: "rm::lock", "{text}");
        self.warnings.push(text);
    }
}

impl LimitWarnings {
    fn admit(&self, now: Time, disagreement: Disagreement) -> bool {
        let mut logged_at = self.logged_at.lock().unpoisoned();
        logged_at.retain(|_, at| now.since(*at) < REPEAT_AFTER);
        let is_due = logged_at.len() < WARNINGS_MAX && !logged_at.contains_key(&disagreement);
        if is_due {
            logged_at.insert(disagreement, now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(number: usize) -> Disagreement {
        (number.to_string().into(), NonZeroU64::MIN, NonZeroU64::MAX)
    }

    #[test]
    fn a_disagreement_is_logged_once_per_interval() {
        let warnings = LimitWarnings::default();
        let admit = |elapsed| warnings.admit(Time::ZERO.after(elapsed), named(0));
        let times = [Duration::ZERO, REPEAT_AFTER / 2, REPEAT_AFTER];
        assert_eq!(times.map(admit), [true, false, true]);
    }

    #[test]
    fn many_names_do_not_flood_the_log() {
        let warnings = LimitWarnings::default();
        let logged = (0..1_000).filter(|number| warnings.admit(Time::ZERO, named(*number)));
        assert_eq!(logged.count(), WARNINGS_MAX);
    }
}
