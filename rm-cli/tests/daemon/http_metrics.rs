//! Tests of the metrics that a server exports about its clients, and of the alerts that use those
//! metrics.
//!
//! `promtool` is found through `RM_PROMTOOL` or `PATH`. If it is missing, its test prints a notice
//! and passes, unless `CI` is set.
#![allow(clippy::print_stderr, reason = "a skipped test prints a notice")]

use std::env;
use std::path::Path;
use std::process::{Command, Stdio};

use rm_test_support::cli::http::{self, get};
use rm_test_support::process::{Running, code, finish};
use rm_test_support::wait::wait_until;

/// Returns the value of a metric, given its name and labels.
fn value(page: &str, metric: &str) -> f64 {
    let text = get(page, "/metrics").body;
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix(metric)?.strip_prefix(' '));
    let value = line.and_then(|value| value.parse().ok());
    value.unwrap_or_else(|| panic!("no {metric} in {text}"))
}

/// Waits until a metric has the value `wanted`.
fn until_metric(page: &str, metric: &str, wanted: f64) {
    wait_until(&format!("{metric} is {wanted}"), || {
        let value = value(page, metric);
        let is_wanted = (value - wanted).abs() < f64::EPSILON;
        is_wanted.then_some(()).ok_or(value)
    });
}

#[test]
fn crashed_holder_counts_as_lost_lease_but_clean_release_does_not() {
    let (daemon, page) = http::daemon(&[]);
    assert_eq!(code(&daemon.run(&["lock", "other", "--", "true"])), Some(0));
    let mut holder = daemon.hold(&["--lease=2s", "a"], "exec sleep 600");
    until_metric(&page, "rmd_leases_lost_total", 0.0);
    holder.child.kill().expect("killed");
    until_metric(&page, "rmd_leases_lost_total", 1.0);
    // The sessions of both clients have ended.
    until_metric(&page, "rmd_sessions", 0.0);
    until_metric(&page, "rmd_leases_lost_total", 1.0);
}

#[test]
fn a_forced_release_and_the_wait_that_it_ends_are_counted() {
    let (daemon, page) = http::daemon(&[]);
    let _holder = daemon.hold(&["a"], "exec sleep 600");
    let mut waiter = Running::start(daemon.rmctl(&["lock", "a", "--", "true"]));
    until_metric(&page, "rm_lock_waiting{type=\"rw-lock\"}", 1.0);
    // Only the holder's wait is counted, because the waiter has not been granted the lock yet.
    until_metric(&page, "rmd_wait_seconds_count", 1.0);
    until_metric(&page, "rmd_wait_seconds_sum", 0.0);
    let release = ["release", "--force", "--reason", "a test", "a"];
    assert_eq!(code(&daemon.run(&release)), Some(0));
    assert!(waiter.end().success());
    until_metric(&page, "rmd_forced_releases_total", 1.0);
    until_metric(&page, "rmd_grants_total", 2.0);
    until_metric(&page, "rmd_wait_seconds_count", 2.0);
    assert!(value(&page, "rmd_wait_seconds_sum") > 0.0);
}

#[test]
fn promtool_accepts_metrics_and_alert_rules() {
    let promtool = env::var("RM_PROMTOOL").unwrap_or_else(|_| "promtool".into());
    if Command::new(&promtool).arg("--version").output().is_err() {
        let how = "no promtool: install prometheus (Debian), or set RM_PROMTOOL";
        assert!(env::var_os("CI").is_none(), "{how}");
        eprintln!("skipped: {how}");
        return;
    }
    let (daemon, page) = http::daemon(&[]);
    let _holder = daemon.hold(&["a"], "sleep 600");
    let mut check = Command::new(&promtool);
    check.args(["check", "metrics"]).stdin(Stdio::piped());
    let mut check = Running::start(check);
    let metrics = get(&page, "/metrics").body;
    let mut input = check.child.stdin.take().expect("piped");
    std::io::Write::write_all(&mut input, metrics.as_bytes()).expect("promtool reads its input");
    drop(input);
    let problem = check.errors.next();
    assert!(check.end().success(), "{problem:?}");
    let alerts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging/prometheus");
    for args in [
        ["check", "rules", "alerts.yml"],
        ["test", "rules", "alerts_test.yml"],
    ] {
        let mut command = Command::new(&promtool);
        command.args(args).current_dir(&alerts);
        let output = finish(command);
        assert_eq!(
            code(&output),
            Some(0),
            "{}{}",
            rm_test_support::process::stdout(&output),
            rm_test_support::process::stderr(&output)
        );
    }
}

#[cfg(feature = "objects")]
#[test]
fn transaction_outcomes_are_counted() {
    let (daemon, page) = http::daemon(&["--name", "n1", "--objects"]);
    for change in [&["n1:a=1"][..], &["n1:a=2", "--if", "n1:a@0"]] {
        daemon.run(&[&["txn", "put"], change].concat());
    }
    for outcome in ["committed", "changed"] {
        let metric = format!("rm_txn_outcomes_total{{outcome=\"{outcome}\"}}");
        until_metric(&page, &metric, 1.0);
    }
    until_metric(&page, "rm_txn_pending", 0.0);
}

#[test]
fn cpu_time_has_fractions_of_a_second() {
    let (_daemon, page) = http::daemon(&[]);
    let has_fraction = |_| value(&page, "process_cpu_seconds_total").fract() > 0.0;
    assert!((0..3).any(has_fraction));
}
