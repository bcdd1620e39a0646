//! Checks that every table row in `tests/promises.md` names tests that exist.

use std::fs;

use crate::workspace::Workspace;

const HEADER_ROWS: [&str; 2] = ["| Promise | Tests |", "|---|---|"];

/// Returns one message for each problem in the tables of `page`.
///
/// `read` returns the source of a file, given its path relative to the workspace root.
fn problems(page: &str, read: impl Fn(&str) -> Option<String>) -> Vec<String> {
    let is_row = |line: &&str| line.starts_with('|') && !HEADER_ROWS.contains(line);
    let rows: Vec<_> = page.lines().map(str::trim).filter(is_row).collect();
    if rows.is_empty() {
        return vec!["the page has no promises".into()];
    }
    let mut problems = Vec::new();
    for row in rows {
        let cells = row.trim_matches('|');
        let (promise, tests) = cells.rsplit_once('|').unwrap_or((cells, ""));
        for reference in tests.split("<br>") {
            if let Err(problem) = check_reference(reference.trim(), &read) {
                problems.push(format!("\"{}\": {problem}", promise.trim()));
            }
        }
    }
    problems
}

/// Checks one reference of the form `` `path/to/file.rs::name_of_test` ``.
fn check_reference(reference: &str, read: impl Fn(&str) -> Option<String>) -> Result<(), String> {
    let parts = reference
        .strip_prefix('`')
        .and_then(|rest| rest.strip_suffix('`')?.split_once("::"));
    let (file, name) =
        parts.ok_or_else(|| format!("expected `FILE::TEST`, found \"{reference}\""))?;
    let source = read(file).ok_or_else(|| format!("cannot read {file}"))?;
    if tests_in(&source).iter().any(|test| test == name) {
        Ok(())
    } else {
        Err(format!("{file} has no test {name}"))
    }
}

/// Returns the names of the test functions in one source file.
///
/// A test function follows `#[test]` or `#[tokio::test]`. The source must be formatted by rustfmt.
fn tests_in(source: &str) -> Vec<String> {
    let mut names = Vec::new();
    let mut is_test = false;
    for line in source.lines().map(str::trim_start) {
        is_test |= line == "#[test]" || line.starts_with("#[tokio::test");
        if is_test && let Some(name) = function_name(line) {
            names.push(name.to_owned());
            is_test = false;
        }
    }
    names
}

/// Returns the name of the function whose definition starts on `line`.
fn function_name(line: &str) -> Option<&str> {
    let line = line.strip_prefix("pub ").unwrap_or(line);
    let line = line.strip_prefix("async ").unwrap_or(line);
    line.strip_prefix("fn ")?.split(['(', '<']).next()
}

#[test]
fn every_promise_names_tests_that_exist() {
    let workspace = Workspace::locate().expect("cargo runs this test");
    let read = |file: &str| fs::read_to_string(workspace.root().join(file)).ok();
    let page = read("tests/promises.md").expect("the page exists");
    let problems = problems(&page, read);
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// Checks a test page that lists one promise, with `tests` in its second column. The simulated
/// workspace contains a single source file.
fn problems_of(tests: &str) -> Vec<String> {
    let header = HEADER_ROWS.join("\n");
    let page = format!("## Page\n{header}\n| Safe. | {tests} |\nText.\n");
    let source = "fn helper() {}\n#[test]\nfn holds() {}\n";
    problems(&page, |file| (file == "a.rs").then(|| source.into()))
}

#[test]
fn existing_tests_are_accepted_and_prose_is_ignored() {
    assert!(problems_of("`a.rs::holds`<br>`a.rs::holds`").is_empty());
}

#[test]
fn a_row_that_does_not_name_an_existing_test_is_reported() {
    for (tests, problem) in [
        ("", "expected `FILE::TEST`, found \"\""),
        ("none yet", "expected `FILE::TEST`, found \"none yet\""),
        ("`b.rs::holds`", "cannot read b.rs"),
        ("`a.rs::helper`", "a.rs has no test helper"),
        ("`a.rs::holds`<br>`a.rs::hold`", "a.rs has no test hold"),
    ] {
        assert_eq!(problems_of(tests), [format!("\"Safe.\": {problem}")]);
    }
}

#[test]
fn a_page_without_promises_is_reported() {
    assert_eq!(problems("# Verification\n", |_| None).len(), 1);
}
