//! Runs nextest with a profile of `.config/nextest.toml`.
//!
//! A Rust test cannot skip itself at run time. A test that lacks a program or a permission prints
//! `skipped: REASON` and returns, so nextest counts it as passed. This module corrects the count
//! from nextest's JUnit report.

use std::fs;

use crate::cargo::Cargo;
use crate::report::Report;
use crate::workspace::Workspace;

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

/// Returns the names of the failed tests and a line of counts. Adds skipped tests to `report`.
fn count(junit: &str, report: &mut Report) -> String {
    let mut passed = 0;
    let mut skipped = 0;
    let mut failures = Vec::new();
    for case in junit.split("<testcase name=\"").skip(1) {
        let mut lines = case.split(['\n', '>']);
        if case.contains("<failure") || case.contains("<error") {
            let (name, _) = case.split_once('"').unwrap_or_default();
            failures.push(format!("failed: {name}\n"));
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
