//! Simulation results: statistics on success, or the violation and replay instructions on failure.

use core::fmt;
use core::time::Duration;
use std::collections::BTreeMap;

use crate::testing::history::Record;

/// Statistics of a run that found no violation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report<C> {
    /// The random seed of the run.
    pub seed: u64,
    /// The number of events, which are client steps, message deliveries and deadlines.
    pub events: u64,
    /// The duration of the run in simulated time.
    pub span: Duration,
    /// The number of messages, by message name.
    pub messages: BTreeMap<&'static str, u64>,
    /// Request statistics, grouped by the clients' name or, for unnamed clients, by mode.
    pub groups: BTreeMap<&'static str, Group>,
    /// The number of times that a waiting request was overtaken by a younger conflicting request.
    pub bypasses: u64,
    /// The longest time that a request had waited when it was overtaken.
    pub bypass_age_max: Duration,
    /// The largest number of times that a single request was overtaken.
    pub passed_max: u32,
    /// The longest time that a request waited although enough credit was free and no older request
    /// needed it. This is zero if the fairness checks were disabled.
    pub idle_max: Duration,
    /// The number of times that a holder was notified of a waiting request.
    pub notices: u64,
    /// The recorded history of requests, grants and releases. Empty unless recording was enabled.
    pub history: Vec<Record<C>>,
}

/// Statistics for one group of requests. A conversion counts as a request for its target mode.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Group {
    /// The number of requests that were made.
    pub asked: u64,
    /// The number of requests that were granted.
    pub granted: u64,
    /// The number of `try` requests that were blocked by a holder or an older request.
    pub busy: u64,
    /// The number of requests that timed out.
    pub late: u64,
    /// The number of conversions that would have deadlocked.
    pub deadlocked: u64,
    /// The number of requests that were denied because a node on the path to the root was shutting
    /// down.
    pub closed: u64,
    /// The number of requests that were canceled while waiting.
    pub cancelled: u64,
    /// The number of messages caused by the actions of this group's clients.
    pub messages: u64,
    /// The total number of message hops that led to grants, summed over all granted requests.
    ///
    /// A request's hop count is the length of the message chain that led to its grant. The chain
    /// starts at the last client action, which is either the request itself or the release of a
    /// hold that blocked it.
    pub hops: u64,
    /// The longest chain of messages that led to a grant.
    pub hops_max: u32,
    /// The sorted wait times of all granted requests, in nanoseconds.
    waits: Vec<u64>,
}

impl Group {
    pub(super) fn note_grant(&mut self, hops: u32, wait: u64) {
        self.granted += 1;
        self.hops += u64::from(hops);
        self.hops_max = self.hops_max.max(hops);
        self.waits.push(wait);
    }

    /// Returns the given percentile of the wait times of granted requests, or zero if none was
    /// granted.
    #[must_use]
    pub fn wait(&self, percent: u32) -> Duration {
        let last = self.waits.len().saturating_sub(1);
        let index = (last as u64 * u64::from(percent.min(100))).div_ceil(100);
        let nanos = self.waits.get(index as usize).copied().unwrap_or_default();
        Duration::from_nanos(nanos)
    }

    /// Returns the longest wait time of any granted request.
    #[must_use]
    pub fn wait_max(&self) -> Duration {
        self.wait(100)
    }

    /// Returns the mean number of hops per grant.
    #[must_use]
    pub fn hops_mean(&self) -> f64 {
        ratio(self.hops, self.granted)
    }

    /// Returns the mean number of messages per grant.
    #[must_use]
    pub fn messages_per_grant(&self) -> f64 {
        ratio(self.messages, self.granted)
    }
}

impl<C> Report<C> {
    pub(super) fn finish(&mut self) {
        for group in self.groups.values_mut() {
            group.waits.sort_unstable();
        }
    }

    /// Returns the statistics of the group with the given name.
    ///
    /// # Panics
    ///
    /// Panics if no such group exists.
    #[must_use]
    pub fn group(&self, name: &str) -> &Group {
        let known = || self.groups.keys().copied().collect::<Vec<_>>();
        self.groups.get(name).unwrap_or_else(|| {
            panic!(
                "no request group is named {name}; the groups are {:?}",
                known()
            )
        })
    }

    /// Returns the number of granted requests.
    #[must_use]
    pub fn granted(&self) -> u64 {
        self.groups.values().map(|group| group.granted).sum()
    }

    /// Returns the number of denied requests.
    #[must_use]
    pub fn denied(&self) -> u64 {
        let denied = |group: &Group| group.busy + group.late + group.deadlocked + group.closed;
        self.groups.values().map(denied).sum()
    }

    /// Returns the total number of messages.
    #[must_use]
    pub fn messages_total(&self) -> u64 {
        self.messages.values().sum()
    }

    /// Returns the mean number of messages per grant.
    #[must_use]
    pub fn messages_per_grant(&self) -> f64 {
        ratio(self.messages_total(), self.granted())
    }
}

impl<C> fmt::Display for Report<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "seed {}: {} events in {:.3} s, {} messages, {:.2} per grant, {} bypasses",
            self.seed,
            self.events,
            self.span.as_secs_f64(),
            self.messages_total(),
            self.messages_per_grant(),
            self.bypasses,
        )?;
        for (name, group) in &self.groups {
            writeln!(
                f,
                "  {name}: {} asked, {} granted, {} busy, {} late, {} deadlocked, {} closed, {} cancelled; hops {:.2}, at most {}; waits {:?} median, {:?} at most",
                group.asked,
                group.granted,
                group.busy,
                group.late,
                group.deadlocked,
                group.closed,
                group.cancelled,
                group.hops_mean(),
                group.hops_max,
                group.wait(50),
                group.wait_max(),
            )?;
        }
        Ok(())
    }
}

fn ratio(part: u64, whole: u64) -> f64 {
    if whole == 0 {
        0.0
    } else {
        part as f64 / whole as f64
    }
}

/// A simulation run that violated an invariant.
///
/// `{}` and `{:?}` produce the same output, so a test can simply return this error.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[error("{what}\nat {at:?}, event {event}; the last events:\n{trace}replay it: {replay}")]
pub struct Failure {
    /// A description of the violation.
    pub what: String,
    /// The random seed of the run.
    pub seed: u64,
    /// The number of the event after which the violation was detected.
    pub event: u64,
    /// The time of the violation, in simulated time.
    pub at: Duration,
    /// The last events before the violation, with their effects.
    pub trace: String,
    /// The command that replays the run.
    pub replay: String,
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_computed_from_wait_times() {
        let mut report = Report::<u8> {
            seed: 0,
            events: 0,
            span: Duration::ZERO,
            messages: BTreeMap::new(),
            groups: BTreeMap::from([("read", Group::default())]),
            bypasses: 0,
            bypass_age_max: Duration::ZERO,
            passed_max: 0,
            idle_max: Duration::ZERO,
            notices: 0,
            history: Vec::new(),
        };
        let group = report.groups.get_mut("read").expect("the group exists");
        for wait in [5, 3, 1, 4, 2] {
            group.note_grant(2, wait);
        }
        report.finish();
        let group = report.group("read");
        let waits = [0, 50, 100].map(|percent| group.wait(percent).as_nanos());
        assert_eq!(waits, [1, 3, 5]);
        assert_eq!(Group::default().wait(50), Duration::ZERO);
    }
}
