//! Client and node metrics, reported through the `metrics` facade to whichever recorder the
//! application installs. Requires the `metrics` feature. See [`names`] for the list of metrics.
//!
//! Metrics are recorded in two ways, depending on their cost. For an uncached request, the outcome
//! and the hold time are recorded immediately. All other metrics are recorded only when the
//! application calls `publish_metrics`, typically before a scrape. They come from counters that are
//! maintained anyway (cache hits, recalls, lost locks) or from visiting each resource (the oldest
//! holder). A cached acquisition therefore costs the same with or without metrics.
//!
//! **Locks.** The recorder is external code, so it is never called while a resource lock is held.
//! Concurrent calls to `publish_metrics` are serialized.
//!
//! # Interpreting the metrics
//!
//! - The cache hit ratio is the rate of `rm_lock_cached_acquires_total`, divided by the sum of that
//!   rate and the rate of `rm_lock_requests_total`.
//! - Holds on the fast path are not timed, because timing would cost more than the lock itself. A
//!   hold is timed if it had to wait, has a label or is upgradable. A lost hold appears only in
//!   `rm_lock_lost_total`.
//! - All fast-path holders of a lock count as one hold. `rm_lock_oldest_hold_seconds` may therefore
//!   be too high if readers follow each other without a pause.
//! - Wait times are measured on the local node, and do not depend on any wall clock.
//! - In a process with several clients, counters are summed, and gauges come from the client that
//!   published last.
//! - The outcome of an object transaction is `committed`, `changed`, `fenced`, `busy`, `timeout`,
//!   `too_many`, `rejected`, `forgotten` (too old to be remembered) or `read` (it changed nothing).

#![expect(
    clippy::cast_precision_loss,
    reason = "gauges are floats, as in Prometheus"
)]

mod keys;
pub mod names;
#[cfg(feature = "opentelemetry")]
mod opentelemetry;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use metrics::{
    Level, Metadata, Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge,
    with_recorder,
};
use rm_core::driver::Driver;
use rm_core::error::LostReason;
use rm_core::runtime::{Domain, Observer, Outcome, Subject, Totals};
use rm_process::Unpoisoned as _;

use self::keys::key;
use self::names::{Kind, REASON, TYPE};
#[cfg(feature = "opentelemetry")]
pub use self::opentelemetry::{OpenTelemetry, trace_context};

/// Registers each metric's description and unit with the recorder. Call this once, after installing
/// the recorder.
pub fn describe() {
    for metric in names::ALL {
        let unit = if metric.name.ends_with("_seconds") {
            Unit::Seconds
        } else {
            Unit::Count
        };
        match metric.kind {
            Kind::Counter => describe_counter!(metric.name, unit, metric.help),
            Kind::Gauge => describe_gauge!(metric.name, unit, metric.help),
            Kind::Histogram => describe_histogram!(metric.name, unit, metric.help),
        }
    }
}

/// The totals that a context has already published to the recorder.
#[derive(Debug, Default)]
pub(crate) struct Telemetry {
    told: Mutex<PublishedCounts>,
}

/// The counts that were last published. The next publication reports only the increments.
#[derive(Debug, Default)]
struct PublishedCounts {
    cached: BTreeMap<&'static str, u64>,
    totals: Totals,
    jeopardies: u64,
}

impl Observer for Telemetry {
    fn on_request(&self, subject: Subject<'_>, outcome: Outcome, waited: Duration) {
        let labels = [subject.type_name, subject.mode, outcome.name()];
        let key = key(&names::REQUESTS_TOTAL, labels);
        with_recorder(|recorder| recorder.register_counter(&key, &METADATA)).increment(1);
        if outcome == Outcome::Granted {
            record(&names::WAIT_SECONDS, subject, waited);
        }
    }

    fn on_release(&self, subject: Subject<'_>, held: Duration) {
        record(&names::HOLD_SECONDS, subject, held);
    }
}

/// The metadata that the macros of `metrics` use in this module.
static METADATA: Metadata<'static> =
    Metadata::new(module_path!(), Level::INFO, Some(module_path!()));

fn record(histogram: &names::Metric, subject: Subject<'_>, duration: Duration) {
    let key = key(histogram, [subject.type_name, subject.mode, ""]);
    with_recorder(|recorder| recorder.register_histogram(&key, &METADATA)).record(duration);
}

impl Telemetry {
    pub(crate) fn observer(self: &Arc<Self>) -> Arc<dyn Observer> {
        Arc::<Self>::clone(self)
    }
}

/// The metric counters of one part of a node, either the part that borrows or the part that lends.
pub(crate) struct NodePart<'a> {
    pub(crate) telemetry: &'a Telemetry,
    pub(crate) domain: &'a Domain,
    pub(crate) sessions: usize,
    pub(crate) jeopardies: u64,
}

/// Publishes the counters and gauges of all parts of one node.
pub(crate) fn publish(parts: &[NodePart<'_>]) {
    let mut all: BTreeMap<&'static str, Totals> = BTreeMap::new();
    let mut sessions = 0;
    for part in parts {
        let mut told = part.telemetry.told.lock().unpoisoned();
        sessions += part.sessions;
        for (name, totals) in part.domain.totals_by_type() {
            let cached = told.cached.entry(name).or_default();
            let new = since(cached, totals.cached_acquires);
            counter!(names::CACHED_TOTAL.name, TYPE => name).increment(new);
            add_gauges(all.entry(name).or_default(), &totals);
        }
        count(&mut told, &Driver::of(part.domain).sums(), part.jeopardies);
    }
    for (name, totals) in all {
        set_gauges(name, &totals);
    }
    gauge!(names::SESSIONS.name).set(sessions as f64);
}

/// Returns how much a counter has increased since it was last published, and updates `told`.
fn since(told: &mut u64, now: u64) -> u64 {
    // Never report a decrease. A scan may briefly undercount while resources are becoming idle.
    let new = now.saturating_sub(*told);
    *told += new;
    new
}

fn count(told: &mut PublishedCounts, now: &Totals, jeopardies: u64) {
    let before = &mut told.totals;
    let sent = now.recalls_sent.saturating_sub(before.recalls_sent);
    counter!(names::RECALLS_SENT_TOTAL.name).increment(sent);
    let received = now.recalls_received.saturating_sub(before.recalls_received);
    counter!(names::RECALLS_RECEIVED_TOTAL.name).increment(received);
    let deadlocks = now.deadlocks.saturating_sub(before.deadlocks);
    counter!(names::DEADLOCKS_TOTAL.name).increment(deadlocks);
    let probes = now.looks.saturating_sub(before.looks);
    counter!(names::PROBES_TOTAL.name).increment(probes);
    for why in LostReason::ALL {
        let new = now.losses.count(why) - before.losses.count(why);
        counter!(names::LOST_TOTAL.name, REASON => why.name()).increment(new);
    }
    counter!(names::JEOPARDIES_TOTAL.name).increment(since(&mut told.jeopardies, jeopardies));
    *before = *now;
}

fn add_gauges(sum: &mut Totals, more: &Totals) {
    sum.holds += more.holds;
    sum.waiting += more.waiting;
    sum.resources += more.resources;
    sum.loans += more.loans;
    sum.oldest_hold = sum.oldest_hold.max(more.oldest_hold);
    sum.oldest_wait = sum.oldest_wait.max(more.oldest_wait);
}

/// Records the number of pending transactions on an object server, and the age of the oldest.
#[cfg(feature = "objects")]
pub(crate) fn set_transactions((pending, oldest): (usize, Duration)) {
    gauge!(names::TXN_OLDEST_PENDING_SECONDS.name).set(oldest.as_secs_f64());
    gauge!(names::TXN_PENDING.name).set(pending as f64);
}

/// Counts a transaction outcome that an object server reports.
#[cfg(feature = "objects")]
pub(crate) fn count_transaction(outcome: &rm_txn::Outcome) {
    use rm_txn::{Outcome, Refusal};
    let outcome = match outcome {
        Outcome::Committed(..) => "committed",
        Outcome::Read(_) => "read",
        Outcome::Forgotten => "forgotten",
        Outcome::Refused(refusal) => match refusal {
            Refusal::Changed { .. } => "changed",
            Refusal::Fenced { .. } => "fenced",
            Refusal::Busy { .. } => "busy",
            Refusal::Withdrawn { .. } => "timeout",
            Refusal::TooMany => "too_many",
            Refusal::Rejected { .. } => "rejected",
            Refusal::Unavailable { .. } => "unavailable",
        },
    };
    counter!(names::TXN_OUTCOMES_TOTAL.name, names::OUTCOME => outcome).increment(1);
}

fn set_gauges(name: &'static str, totals: &Totals) {
    let set = |metric: names::Metric, value: f64| gauge!(metric.name, TYPE => name).set(value);
    set(names::HOLDS, totals.holds as f64);
    set(names::WAITING, totals.waiting as f64);
    set(names::RESOURCES, totals.resources as f64);
    set(names::LOANS, totals.loans as f64);
    set(names::OLDEST_HOLD_SECONDS, totals.oldest_hold.as_secs_f64());
    set(names::OLDEST_WAIT_SECONDS, totals.oldest_wait.as_secs_f64());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_conventions_and_are_unique() {
        for metric in names::ALL {
            let twins = names::ALL.iter().filter(|other| other.name == metric.name);
            assert_eq!(twins.count(), 1, "{}", metric.name);
            assert!(metric.name.starts_with("rm_"), "{}", metric.name);
            let is_total = metric.name.ends_with("_total");
            assert_eq!(is_total, metric.kind == Kind::Counter, "{}", metric.name);
            if metric.kind == Kind::Histogram {
                assert!(metric.name.ends_with("_seconds"), "{}", metric.name);
            }
        }
    }

    #[test]
    fn documentation_lists_each_metric_with_its_labels() {
        let document = include_str!("../../../docs/guides/observability.md");
        for metric in names::ALL {
            let labels = metric.labels.iter().map(|label| format!("`{label}`"));
            let labels = labels.collect::<Vec<_>>().join(", ");
            let row = format!("| `{}` | {labels} | {} |", metric.name, metric.help);
            assert!(
                document.contains(&row),
                "missing in docs/guides/observability.md: {row}"
            );
        }
    }
}
