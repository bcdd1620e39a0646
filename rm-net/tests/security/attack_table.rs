//! Checks that the tables in `tests/attacks.md` refer only to tests that exist.

use std::fs;
use std::path::Path;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Returns the file and test names in the last column of the tables.
fn named(text: &str) -> Vec<(String, String)> {
    let rows = text.lines().filter(|line| line.starts_with('|'));
    let last = rows.filter_map(|row| row.trim_end_matches('|').rsplit('|').next());
    let quoted = last.filter_map(|cell| cell.trim().strip_prefix('`')?.strip_suffix('`'));
    let pairs = quoted.filter_map(|test| test.split_once(".rs: "));
    pairs
        .map(|(file, name)| (format!("{file}.rs"), name.to_owned()))
        .collect()
}

#[test]
fn each_attack_has_the_test_that_the_list_names() {
    let text = fs::read_to_string(Path::new(ROOT).join("tests/attacks.md")).expect("it is there");
    let named = named(&text);
    assert!(named.len() >= 40, "only {} tests are named", named.len());
    let missing: Vec<_> = named
        .iter()
        .filter(|(file, name)| {
            let source = fs::read_to_string(Path::new(ROOT).join(file)).unwrap_or_default();
            !source.contains(&format!("fn {name}()"))
        })
        .collect();
    assert!(missing.is_empty(), "these tests do not exist: {missing:#?}");
}

#[test]
fn every_row_about_an_attack_names_one() {
    let text = fs::read_to_string(Path::new(ROOT).join("tests/attacks.md")).expect("it is there");
    let rows = text.lines().filter(|line| line.starts_with("| "));
    let rows = rows.filter(|row| !row.starts_with("| Attack |")).count();
    assert_eq!(rows, named(&text).len(), "a row without a test");
}
