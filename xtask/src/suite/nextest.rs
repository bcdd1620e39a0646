//! Runs nextest with a profile of `.config/nextest.toml`.
//!
//! A Rust test cannot skip itself at run time. A test that lacks a program or a permission prints
//! `skipped: REASON` and returns, so nextest counts it as passed. This module corrects the count
//! from nextest's JUnit report.

use std::fs;

use crate::cargo::Cargo;
use crate::report::Report;
use crate::workspace::Workspace;

/// Maximum number of lines that the summary shows of one failure.
const EXCERPT_LINES: usize = 12;

/// Runs `cargo nextest run ARGS`, which fails if it selects no test.
pub(super) fn run(
    workspace: &Workspace,
    profile: &str,
    args: &[&str],
    report: &mut Report,
) -> Result<(), String> {
    if !Cargo::new(workspace, ["nextest", "--version"]).succeeds() {
        return Err("nextest is missing; run: cargo install --locked cargo-nextest".into());
    }

    // A failed build would leave the report of an earlier run.
    let path = format!("target/nextest/{profile}/junit.xml");
    let _ = fs::remove_file(workspace.root().join(&path));

    let command = ["nextest", "run", "--profile", profile, "--run-ignored=all"];
    let result = Cargo::new(workspace, [&command, args].concat())
        .env("C_LIBRARIES_ARE_BUILT", "1")
        .run(report);

    let junit = match fs::read_to_string(workspace.root().join(&path)) {
        Ok(junit) => junit,
        Err(error) => return result.and(Err(format!("cannot read {path}: {error}"))),
    };
    let counts = count(&junit, report);
    println!("{counts}");
    result.map_err(|reason| format!("{reason}\n{counts}"))
}

/// Returns the failed tests with their messages, and a line of counts. Adds skipped tests to `report`.
fn count(junit: &str, report: &mut Report) -> String {
    let mut passed = 0;
    let mut skipped = 0;
    let mut failures = Vec::new();
    for case in junit.split("<testcase name=\"").skip(1) {
        let mut lines = case.split(['\n', '>']);
        if case.contains("<failure") || case.contains("<error") {
            let (name, _) = case.split_once('"').unwrap_or_default();
            failures.push(format!("failed: {name}\n{}", excerpt(case)));
        } else if let Some(reason) = lines.find_map(|line| line.strip_prefix("skipped: ")) {
            report.not_checked(reason);
            skipped += 1;
        } else if !case.contains("<skipped") {
            passed += 1;
        }
    }
    let failed = failures.len();
    failures.concat() + &format!("{passed} passed, {failed} failed, {skipped} skipped")
}

/// Returns the start of a failed test's message, because CI may keep only the summary.
fn excerpt(case: &str) -> String {
    let element = case.split_once("<failure").unwrap_or_default().1;
    let content = element.split_once('>').unwrap_or_default().1;
    let message = content.split('<').next().unwrap_or_default();

    let lines = message.trim().lines().take(EXCERPT_LINES);
    let lines = lines.take_while(|line| *line != "stack backtrace:");
    Vec::from_iter(lines.map(|line| format!("    {line:.400}\n"))).concat()
}

#[test]
fn the_summary_has_the_message_of_a_failed_test() {
    let junit = "<testcase name=\"a\"><failure type=\"test failure\">panicked at a.rs:\nbusy\n\
                 stack backtrace:\n0: main</failure></testcase>";
    let counts = count(junit, &mut Report::default());
    assert!(counts.starts_with("failed: a\n    panicked at a.rs:\n    busy\n0 passed"));
}

#[test]
fn a_test_that_cannot_run_is_not_counted_as_passed() {
    let junit = "<testcase name=\"a\"><system-err>skipped: no etcd\n</system-err></testcase>\
                 <testcase name=\"b\"><system-err>none skipped: 0\n</system-err></testcase>\
                 <testcase name=\"c\"><failure/></testcase>";
    let mut report = Report::default();
    let counts = count(junit, &mut report);
    assert_eq!(counts, "failed: c\n1 passed, 1 failed, 1 skipped");
    assert_eq!(report.to_string().trim(), "1 NOT CHECKED: no etcd");
}
