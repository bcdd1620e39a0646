//! Prometheus metrics for the server, its machine and its process, plus everything else that this
//! process records through the `metrics` crate.
//!
//! Names follow the Prometheus conventions: base units, and a `_total` suffix for counters.
//! **Resource names are never used as labels**, because there may be millions of them. [`ALL`]
//! lists and describes every metric in this file, and a test compares it with the table in
//! docs/reference/metrics.md.

use std::sync::OnceLock;
use std::time::Duration;

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use rm_core::inspect::{HealthView, MembersView, NodeState, StatusView};
use rm_core::policy::Decision;
use rm_core::wait_histogram::Waits;
use rm_node::internal::{KEEPS_OBJECTS, OBJECTS_SUSPENDED, WarningKind, for_clients};
use rm_node::telemetry;

use super::certificates::Expiry;
use super::process::Usage;
use crate::report::status;

const LOG_TARGET: &str = "rm_net::http::metrics";

/// Upper bounds of the duration buckets, in seconds. They range from a fast network round trip to a
/// stuck acquisition.
const BUCKETS: [f64; 14] = [
    0.000_05, 0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0, 10.0,
    60.0,
];

/// The description of one metric.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServerMetric {
    pub(crate) name: &'static str,
    pub(crate) kind: ServerMetricKind,
    pub(crate) help: &'static str,
}

impl ServerMetric {
    /// Returns the unit, with which the name ends, or `None` for a dimensionless value.
    fn unit(&self) -> Option<Unit> {
        let mut units = [Unit::Seconds, Unit::Bytes].into_iter();
        units.find(|unit| self.name.ends_with(unit.as_str()))
    }
}

/// The Prometheus type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerMetricKind {
    Counter,
    Gauge,
    Histogram,
}

const fn gauge_of(name: &'static str, help: &'static str) -> ServerMetric {
    let kind = ServerMetricKind::Gauge;
    ServerMetric { name, kind, help }
}

const fn counter_of(name: &'static str, help: &'static str) -> ServerMetric {
    let kind = ServerMetricKind::Counter;
    ServerMetric { name, kind, help }
}

/// The CPU time. It is rendered here, because the recorder's counters are integers.
const CPU: ServerMetric = counter_of("process_cpu_seconds_total", "CPU time used by the process");

/// Histogram of how long clients wait for a grant. The recorder would buffer one sample per grant
/// until the next scrape, so the samples are bucketed at grant time and rendered here instead.
const WAITS: ServerMetric = ServerMetric {
    name: "rmd_wait_seconds",
    kind: ServerMetricKind::Histogram,
    help: "time from a client's request to its grant at this server; immediate grants fall into \
     the lowest bucket",
};

/// All metrics that this file defines.
pub(crate) const ALL: [ServerMetric; 46] = [
    gauge_of(
        "rmd_info",
        "always 1; the labels are the software version and the server's role",
    ),
    gauge_of(
        "rmd_ready",
        "1 if the server is ready to grant locks, as reported by /readyz",
    ),
    gauge_of(
        "rmd_standing",
        "1 for the server's current state, 0 for the other states",
    ),
    gauge_of("rmd_uptime_seconds", "time since the server started"),
    gauge_of(
        "rmd_lease_seconds",
        "lease duration: how long an unresponsive client keeps its locks",
    ),
    gauge_of(
        "rmd_grace_seconds",
        "remaining grace period, during which unreported locks may still be in use; 0 if all \
         loans are known",
    ),
    gauge_of(
        "rmd_epoch",
        "the server's epoch, which increases with each start or view change",
    ),
    gauge_of(
        "rmd_view_epoch",
        "epoch of the server's current view; 0 if it has none",
    ),
    gauge_of("rmd_members", "number of members in the current view"),
    gauge_of(
        "rmd_reports_missing",
        "number of members whose reports the server needs before it grants locks",
    ),
    gauge_of(
        "rmd_membership_seconds",
        "remaining time for which the server is sure to be allowed to grant locks; absent if \
         unlimited",
    ),
    gauge_of(
        "rmd_coordinator_connected",
        "1 if the cluster coordinator is reachable or the server needs none",
    ),
    gauge_of(
        "rmd_coordinator_latency_seconds",
        "latency of the last response from the cluster coordinator",
    ),
    gauge_of(
        "rmd_coordinator_warnings",
        "number of known problems with the cluster coordinator",
    ),
    gauge_of("rmd_sessions", "number of sessions with clients and relays"),
    gauge_of(
        "rmd_sessions_max",
        "maximum number of sessions for one identity, which is half of the server's limit",
    ),
    counter_of("rmd_grants_total", "grants to clients and relays"),
    WAITS,
    counter_of(
        "rmd_leases_lost_total",
        "client leases that expired with outstanding loans, which were then reclaimed",
    ),
    counter_of(
        "rmd_forced_releases_total",
        "loans that were revoked by an operator's forced release",
    ),
    gauge_of(
        "rmd_certificate_expiry_seconds",
        "earliest certificate expiry in a file, as Unix time; the labels are the file and its role",
    ),
    gauge_of(
        "rmd_client_certificate_expires_soon",
        "1 if a recent client's certificate expires within 30 days; rmctl doctor names the client",
    ),
    counter_of(
        "rmd_policy_decisions_total",
        "policy decisions to lend more than was requested or to recall credit, by decision",
    ),
    counter_of(
        "rmd_evictions_total",
        "returns of cached credit because the cache was full",
    ),
    counter_of(
        "rmd_idle_returns_total",
        "returns of cached credit because it was idle for too long",
    ),
    counter_of(
        "rmd_claims_total",
        "claims after a root change, by whether they were confirmed or refused",
    ),
    counter_of(
        "rmd_unknown_messages_total",
        "messages for resource types that this server does not know",
    ),
    counter_of(
        "rmd_views_adopted_total",
        "views that the server has adopted",
    ),
    gauge_of("rmd_clock_seconds", "the server's wall clock, as Unix time"),
    gauge_of(
        "rmd_clock_counts_suspend",
        "1 if the lease clock keeps running while the machine is suspended",
    ),
    gauge_of(
        "rmd_data_dir_free_bytes",
        "free space in the data directory",
    ),
    gauge_of("rmd_data_dir_usable", "1 if the data directory is writable"),
    gauge_of(
        "rmd_objects_suspended",
        "1 while the server refuses to use a blank, outdated or foreign object database",
    ),
    counter_of("rmd_http_requests_total", "HTTP responses, by status code"),
    gauge_of(
        "rmd_lock_api_holds",
        "number of holds and waiting requests of HTTP callers",
    ),
    counter_of(
        "rmd_lock_api_lost_total",
        "locks that HTTP callers have lost, by cause",
    ),
    counter_of(
        "rmd_lock_api_refused_total",
        "requests that the lock API has refused, by status code",
    ),
    counter_of(
        "rmd_log_lines_dropped_total",
        "log lines that were dropped because standard error was not being read",
    ),
    gauge_of(
        "process_start_time_seconds",
        "start time of the process, as Unix time",
    ),
    CPU,
    gauge_of(
        "process_resident_memory_bytes",
        "resident memory size of the process",
    ),
    gauge_of(
        "process_virtual_memory_bytes",
        "virtual memory size of the process",
    ),
    gauge_of("process_threads", "number of threads in the process"),
    gauge_of("process_open_fds", "number of open file descriptors"),
    gauge_of("process_max_fds", "maximum number of open file descriptors"),
    gauge_of(
        "rmd_clients_max_fds",
        "number of open file descriptors at which new clients are refused",
    ),
];

/// A handle to the metrics recorder of this process.
#[derive(Clone, Debug)]
pub(crate) struct Metrics(PrometheusHandle);

/// A snapshot of the server's state, from which the metrics are computed.
#[derive(Debug)]
pub(super) struct MetricsInput {
    pub(super) status: StatusView,
    pub(super) members: MembersView,
    /// `None` if the node currently provides no health report.
    pub(super) health: Option<HealthView>,
    pub(super) waits: Waits,
    pub(super) expiries: Vec<Expiry>,
    pub(super) usage: Usage,
    pub(super) is_ready: bool,
    /// The number of dropped log lines.
    pub(super) log_dropped: u64,
}

impl Metrics {
    /// Installs the global metrics recorder. Later calls return a handle to the same recorder.
    pub(crate) fn install() -> Self {
        static RECORDED: OnceLock<PrometheusHandle> = OnceLock::new();
        let handle = RECORDED.get_or_init(|| {
            let builder = PrometheusBuilder::new()
                .set_buckets(&BUCKETS)
                .expect("the bucket list is not empty");
            let recorder = builder.build_recorder();
            let handle = recorder.handle();
            if metrics::set_global_recorder(recorder).is_err() {
                tracing::warn!(
                    target: LOG_TARGET,
                    "another metrics recorder is already installed, so /metrics will be incomplete"
                );
            }
            telemetry::describe();
            describe();
            Usage::begin();
            handle
        });
        Self(handle.clone())
    }

    /// Counts an HTTP response with the given status code.
    pub(super) fn count_response(status: u16) {
        counter!("rmd_http_requests_total", "code" => status.to_string()).increment(1);
    }

    /// Updates the metrics from a snapshot, and renders them in the Prometheus text format.
    pub(super) fn render(&self, inspect: &MetricsInput) -> String {
        of_server(&inspect.status);
        of_cluster(&inspect.members, inspect.is_ready);
        if let Some(health) = &inspect.health {
            of_machine(health);
        }
        of_process(&inspect.usage);
        for Expiry { role, file, at } in &inspect.expiries {
            let name = "rmd_certificate_expiry_seconds";
            gauge!(name, "role" => *role, "file" => file.clone()).set(at.as_secs_f64());
        }
        counter!("rmd_log_lines_dropped_total").absolute(inspect.log_dropped);
        self.0.run_upkeep();
        let (ServerMetric { name, help, .. }, seconds) = (CPU, inspect.usage.cpu.as_secs_f64());
        let cpu = format!("# HELP {name} {help}\n# TYPE {name} counter\n{name} {seconds}\n\n");
        self.0.render() + &cpu + &histogram(&WAITS, &inspect.waits)
    }
}

/// Renders a histogram in the Prometheus text format, in which buckets are cumulative.
fn histogram(metric: &ServerMetric, waits: &Waits) -> String {
    let ServerMetric { name, help, .. } = metric;
    let bounds = Waits::BOUNDS.map(|bound| bound.as_secs_f64().to_string());
    let bounds = bounds.into_iter().chain(["+Inf".into()]);
    let mut text = format!("# HELP {name} {help}\n# TYPE {name} histogram\n");
    let mut count = 0;
    for (bound, more) in bounds.zip(waits.counts()) {
        count += more;
        text += &format!("{name}_bucket{{le=\"{bound}\"}} {count}\n");
    }
    let sum = waits.sum().as_secs_f64();
    text + &format!("{name}_sum {sum}\n{name}_count {count}\n")
}

fn describe() {
    for metric in ALL {
        let unit = metric.unit().unwrap_or(Unit::Count);
        match metric.kind {
            ServerMetricKind::Counter => describe_counter!(metric.name, unit, metric.help),
            ServerMetricKind::Gauge => describe_gauge!(metric.name, unit, metric.help),
            // Histograms are rendered without the recorder.
            ServerMetricKind::Histogram => {}
        }
    }
}

fn of_server(status: &StatusView) {
    let role = status::role(status.role);
    gauge!("rmd_info", "version" => status.software.clone(), "role" => role).set(1.0);
    set_seconds("rmd_uptime_seconds", status.uptime);
    set_seconds("rmd_lease_seconds", status.lease);
    set_seconds("rmd_grace_seconds", status.grace);
    gauge!("rmd_epoch").set(status.epoch);
    gauge!("rmd_view_epoch").set(status.view_epoch);
    gauge!("rmd_members").set(status.members);
    gauge!("rmd_sessions").set(status.sessions);
    for (name, value) in &status.counters {
        count(name, *value);
    }
}

/// Records one of the node's status counters under its metric name. Returns `false` if this file
/// does not handle the counter, as is the case for those that the library records itself.
fn count(name: &str, value: u64) -> bool {
    match name {
        "evictions" => counter!("rmd_evictions_total").absolute(value),
        "idle_returns" => counter!("rmd_idle_returns_total").absolute(value),
        "unknown" => counter!("rmd_unknown_messages_total").absolute(value),
        "views_adopted" => counter!("rmd_views_adopted_total").absolute(value),
        OBJECTS_SUSPENDED => set("rmd_objects_suspended", value),
        // Only `rmctl drain` uses this status counter.
        KEEPS_OBJECTS => {}
        "grants" => counter!("rmd_grants_total").absolute(value),
        "leases_lost" => counter!("rmd_leases_lost_total").absolute(value),
        "forced_releases" => counter!("rmd_forced_releases_total").absolute(value),
        "claims_confirmed" => counter!("rmd_claims_total", "result" => "confirmed").absolute(value),
        "claims_refused" => counter!("rmd_claims_total", "result" => "refused").absolute(value),
        other => {
            let decision = Decision::ALL.into_iter().find(|one| one.name() == other);
            let Some(decision) = decision else {
                return false;
            };
            counter!("rmd_policy_decisions_total", "decision" => decision.name()).absolute(value);
        }
    }
    true
}

fn of_cluster(members: &MembersView, is_ready: bool) {
    set_switch("rmd_ready", is_ready);
    for node_state in [
        NodeState::Active,
        NodeState::Gathering,
        NodeState::Suspended,
        NodeState::Leaving,
        NodeState::Outside,
    ] {
        let is_it = f64::from(u8::from(node_state == members.standing));
        gauge!("rmd_standing", "standing" => status::node_state(node_state)).set(is_it);
    }
    set("rmd_reports_missing", members.missing.len() as u64);
    if let Some(good_for) = members.good_for {
        set_seconds("rmd_membership_seconds", good_for);
    }
    let coordinator = &members.coordinator;
    set_switch("rmd_coordinator_connected", coordinator.is_connected);
    set_seconds("rmd_coordinator_latency_seconds", coordinator.latency);
    of_warnings(&coordinator.warnings);
}

fn of_warnings(warnings: &[String]) {
    let mut counted = 0;
    let mut expires_soon = false;
    for warning in warnings {
        match WarningKind::of(warning) {
            WarningKind::BrokenLink
            | WarningKind::EtcdServerLost
            | WarningKind::UnreachedCandidate
            | WarningKind::WrongClock
            | WarningKind::Other => counted += 1,
            WarningKind::ClientCertificateExpiry => expires_soon = true,
            // Certificates, members and the grace period have their own metrics.
            WarningKind::AwaitedClients
            | WarningKind::MemberLost
            | WarningKind::CertificateExpiry
            | WarningKind::RefusedConnection => {}
        }
    }

    set("rmd_coordinator_warnings", counted);
    set_switch("rmd_client_certificate_expires_soon", expires_soon);
}

fn of_machine(health: &HealthView) {
    set("rmd_sessions_max", health.sessions_max.into());
    // A gauge is an `f64`, so this is accurate to about a microsecond.
    set_seconds("rmd_clock_seconds", Duration::from_nanos(health.wall_nanos));
    set_switch("rmd_clock_counts_suspend", health.counts_suspend);
    set("process_open_fds", health.files);
    set("process_max_fds", health.files_max);
    set("rmd_clients_max_fds", for_clients(health.files_max));
    if let Some(dir) = &health.data_dir {
        set("rmd_data_dir_free_bytes", dir.free_bytes);
        set_switch("rmd_data_dir_usable", dir.error.is_empty());
    }
}

fn of_process(usage: &Usage) {
    set_seconds("process_start_time_seconds", usage.started);
    set("process_resident_memory_bytes", usage.resident_bytes);
    set("process_virtual_memory_bytes", usage.virtual_bytes);
    set("process_threads", usage.threads);
}

fn set(name: &'static str, value: u64) {
    #[expect(clippy::cast_precision_loss, reason = "Prometheus gauges are floats")]
    gauge!(name).set(value as f64);
}

fn set_seconds(name: &'static str, duration: Duration) {
    gauge!(name).set(duration.as_secs_f64());
}

fn set_switch(name: &'static str, is_on: bool) {
    gauge!(name).set(f64::from(u8::from(is_on)));
}

#[cfg(test)]
mod tests {
    use rm_core::inspect::{Answer, CoordinatorView, DataDirView, Query};
    use rm_node::Node;

    use super::*;

    impl ServerMetricKind {
        /// Returns the name that Prometheus uses for the type.
        const fn name(self) -> &'static str {
            match self {
                Self::Counter => "counter",
                Self::Gauge => "gauge",
                Self::Histogram => "histogram",
            }
        }
    }

    /// Returns the counters in the status of a new server.
    #[tokio::main(flavor = "current_thread")]
    async fn initial_counters() -> Vec<(String, u64)> {
        let dir = tempfile::tempdir().unwrap();
        let server = Node::builder().listen("127.0.0.1:0").data_dir(dir.path());
        let server = server.start().await.unwrap();
        let Answer::Status(status) = server.inspect(Query::Status).await else {
            panic!("expected a status");
        };
        status.counters
    }

    fn inspect() -> MetricsInput {
        let status = StatusView {
            software: "1.2.3".into(),
            uptime: Duration::from_millis(1_500),
            counters: initial_counters(),
            ..StatusView::default()
        };
        MetricsInput {
            status,
            members: MembersView {
                good_for: Some(Duration::from_secs(3)),
                coordinator: CoordinatorView::default(),
                ..MembersView::default()
            },
            health: Some(HealthView {
                data_dir: Some(DataDirView::default()),
                ..HealthView::default()
            }),
            waits: Waits::default(),
            expiries: vec![Expiry {
                role: "own",
                file: "server.pem".into(),
                at: Duration::from_secs(2_000_000_000),
            }],
            usage: Usage::default(),
            is_ready: true,
            log_dropped: 0,
        }
    }

    #[test]
    fn output_has_exactly_the_listed_metrics_with_their_help() {
        Metrics::count_response(200);
        let metrics = Metrics::install();
        Metrics::count_response(200);

        // Only the lock API records these metrics, and its tests check their values.
        metrics::gauge!("rmd_lock_api_holds").set(0);
        metrics::counter!("rmd_lock_api_lost_total").increment(0);
        metrics::counter!("rmd_lock_api_refused_total").increment(0);

        let text = metrics.render(&inspect());
        for metric in ALL {
            let kind = metric.kind.name();
            assert!(
                text.contains(&format!("# TYPE {} {kind}\n", metric.name)),
                "{}: {text}",
                metric.name
            );
            assert!(
                text.contains(&format!("# HELP {} {}", metric.name, metric.help)),
                "{}",
                metric.name
            );
        }
        let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
        for line in types {
            let name = line.split(' ').next().unwrap();
            let is_known = ALL.iter().any(|metric| metric.name == name);
            assert!(is_known || name.starts_with("rm_"), "{name}");
        }
        assert!(text.contains("rmd_uptime_seconds 1.5\n"), "{text}");
        assert!(
            text.contains("rmd_standing{standing=\"active\"} 1\n"),
            "{text}"
        );
    }

    #[test]
    fn every_node_counter_is_exported_here_or_by_the_library() {
        const IN_THE_LIBRARY: [&str; 9] = [
            "resources",
            "holds",
            "waiting",
            "loans",
            "cached_acquires",
            "asked_acquires",
            "jeopardies",
            "recalls_sent",
            "recalls_received",
        ];
        for (name, value) in inspect().status.counters {
            let is_there = IN_THE_LIBRARY.contains(&&*name) || name.starts_with("lost_");
            assert!(count(&name, value) != is_there, "{name}");
        }
    }

    #[test]
    fn only_counters_end_in_total() {
        for metric in ALL {
            let is_total = metric.name.ends_with("_total");
            assert_eq!(
                is_total,
                metric.kind == ServerMetricKind::Counter,
                "{}",
                metric.name
            );
        }
    }

    #[test]
    fn operations_guide_lists_every_metric() {
        let guide = include_str!("../../../../docs/reference/metrics.md");
        for metric in ALL {
            let kind = metric.kind.name();
            let start = format!("| `{}` | {kind} | {} |", metric.name, metric.help);
            assert!(
                guide.contains(&start),
                "docs/reference/metrics.md lacks: {start}"
            );
        }
    }
}
