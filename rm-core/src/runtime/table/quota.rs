//! Quotas, which limit how much of a node's capacity one debtor may use.
//!
//! A debtor's usage changes in many places, so a quota keeps only an upper bound. When that bound
//! reaches the limit, the usage is recounted exactly. A recount visits all resources and therefore
//! runs at most once per second. Until then, a debtor at its limit is refused even if its actual
//! usage has dropped.
//!
//! A debtor's resources are also recounted after enough requests, because idle recalls need a
//! recent [`UsageTrend`].

use core::time::Duration;

use super::shard::Cursor;
use crate::time::Time;

/// The minimum interval between two recounts for a debtor at its limit.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(1);

/// The number of times that a usage is measured during a limit's worth of requests. A recount then
/// costs each request at most this many lookups.
const MEASUREMENTS_PER_LIMIT: u64 = 16;

/// A usage is steady if it changes by at most one in this many requests.
const STEADY_REQUESTS: u64 = 256;

/// An approximate count of how much one debtor uses of one limited quantity, such as the number of
/// resources.
#[derive(Clone, Copy, Debug, Default)]
pub struct Quota {
    /// An upper bound on the debtor's usage.
    count: u64,
    /// The earliest time for the next recount.
    next_recount: Time,
}

impl Quota {
    /// Takes one unit if the count is below `limit`. Returns `true` on success.
    #[must_use]
    pub const fn take(&mut self, limit: u64) -> bool {
        let has_capacity = self.count < limit;
        self.count += has_capacity as u64;
        has_capacity
    }

    /// Takes one unit of the quota even if that exceeds the limit. Use this for a request that is
    /// being refused, because sending any reply, including a refusal, gives one unit back.
    pub const fn take_to_refuse(&mut self) {
        self.count += 1;
    }

    /// Returns `true` if the usage may be recounted.
    #[must_use]
    pub fn is_due(&self, now: Time) -> bool {
        now >= self.next_recount
    }

    /// Replaces the count with the result of a recount.
    pub fn recount(&mut self, now: Time, count: u64) {
        self.next_recount = now.after(RECOUNT_INTERVAL);
        self.count = count;
    }

    /// Lowers the count to the result of a recount, without postponing the next recount.
    pub(super) fn lower_to(&mut self, count: u64) {
        self.count = self.count.min(count);
    }

    /// Gives back one unit.
    pub const fn give_back(&mut self) {
        self.count = self.count.saturating_sub(1);
    }
}

/// A debtor's quota of resources.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ResourceQuota {
    /// The bound that decides whether the debtor may create a resource.
    pub(super) bound: Quota,
    /// The number of resources that the debtor has created since its last timed recount, and that a
    /// grace period keeps.
    pub(super) withheld: u64,
    /// The trend of all resources that the debtor uses, including those that others have created.
    pub(super) trend: UsageTrend,
    /// The next of those resources to visit for an idle recall.
    pub(super) cursor: Cursor,
}

impl ResourceQuota {
    /// Takes one unit for a new resource if the bound is below `limit`. Returns `true` on success.
    pub(super) const fn take(&mut self, limit: u64) -> bool {
        let has_capacity = self.bound.take(limit);
        self.trend.requests += has_capacity as u64;
        has_capacity
    }
}

/// The periodic measurement of a number of resources. Periods are counted in requests.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct UsageTrend {
    /// The result of the last measurement.
    usage: u64,
    /// The number of requests since the last measurement.
    requests: u64,
    is_steady: bool,
}

impl UsageTrend {
    pub(super) const fn usage(&self) -> u64 {
        self.usage
    }

    /// Returns `true` if the last period has left the usage almost unchanged.
    pub(super) const fn is_steady(&self) -> bool {
        self.is_steady
    }

    pub(super) const fn note_request(&mut self) {
        self.requests += 1;
    }

    /// Returns `true` if the period has ended for a usage that `limit` restricts.
    pub(super) fn is_outdated(&self, limit: u64) -> bool {
        self.requests > limit.max(self.usage) / MEASUREMENTS_PER_LIMIT
    }

    /// Records a measurement, and starts the next period.
    pub(super) const fn record(&mut self, usage: u64) {
        *self = Self {
            usage,
            requests: 0,
            is_steady: usage.abs_diff(self.usage) <= self.requests / STEADY_REQUESTS,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Time {
        Time::ZERO.after(Duration::from_millis(millis))
    }

    #[test]
    fn recount_finds_unreported_releases() {
        let mut quota = Quota::default();
        assert!(quota.take(2) && quota.take(2) && !quota.take(2));
        assert!(quota.is_due(at(0)));
        quota.recount(at(0), 1);
        assert!(quota.take(2) && !quota.take(2));
    }

    #[test]
    fn debtor_at_limit_is_refused_and_recounted_once_per_second() {
        let mut quota = Quota::default();
        assert!(quota.take(1));
        quota.recount(at(0), 1);
        assert!(!quota.take(1));
        assert!(!quota.is_due(at(999)) && quota.is_due(at(1_000)));
    }

    #[test]
    fn refused_request_frees_no_capacity() {
        let mut quota = Quota::default();
        assert!(quota.take(2) && quota.take(2));
        for _ in 0..4 {
            assert!(!quota.take(2));
            quota.take_to_refuse();
            // Refusing the request gives its unit of quota back.
            quota.give_back();
        }
    }

    #[test]
    fn giving_back_frees_capacity_immediately() {
        let mut quota = Quota::default();
        assert!(quota.take(1));
        quota.give_back();
        assert!(quota.take(1));
    }
}
