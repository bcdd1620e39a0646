//! Checks source files and documentation for retired words and spelling mistakes.
//!
//! `xtask/retired-words.txt` holds patterns for words that `xtask/retired-words.md` replaces with
//! standard terms. Aliases and released names still contain some of them, so
//! `xtask/retired-words-allowed.txt` records how many lines of each file may match.

use std::collections::BTreeMap;
use std::fs;

use crate::cargo::Cargo;
use crate::quick::git;
use crate::report::Report;
use crate::workspace::Workspace;

const PATTERNS: &str = "xtask/retired-words.txt";
const ALLOWED: &str = "xtask/retired-words-allowed.txt";

/// The files to check. Generated files are excluded, because they mirror a schema or a released
/// API.
const FILES: [&str; 6] = [
    "--",
    "*.rs",
    "*.md",
    "*.proto",
    ":!*/generated.rs",
    ":!*/generated/*",
];

/// Fails if the number of lines with retired words in any file differs from the allowed number.
pub(crate) fn retired_words(workspace: &Workspace) -> Result<(), String> {
    let grep = ["grep", "--untracked", "-cIiwE", "-f", PATTERNS];
    let found = git(workspace.root(), &[&grep[..], &FILES].concat())?.join("\n");
    let allowed = fs::read_to_string(workspace.root().join(ALLOWED))
        .map_err(|error| format!("cannot read {ALLOWED}: {error}"))?;
    let errors = differences(&counts(&found)?, &counts(&allowed)?);
    println!("{} files differ from {ALLOWED}", errors.len());
    if errors.is_empty() {
        return Ok(());
    }
    Err(errors.join("\n       "))
}

/// Runs the spell checker `typos`.
pub(crate) fn spelling(workspace: &Workspace, report: &mut Report) -> Result<(), String> {
    if !Cargo::installed(workspace, "typos", ["--version"]).succeeds() {
        return report
            .missing_tool("spelling, as typos is missing (cargo install --locked typos-cli)");
    }
    Cargo::installed(workspace, "typos", ["--format", "brief"]).run(report)
}

/// Parses lines of the form `FILE:COUNT`, as `git grep -c` prints them.
fn counts(text: &str) -> Result<BTreeMap<&str, usize>, String> {
    let mut counts = BTreeMap::new();
    for line in text.lines() {
        let (file, count) = line.rsplit_once(':').unwrap_or((line, ""));
        let invalid = |_| format!("{ALLOWED}: expected FILE:COUNT, found '{line}'");
        counts.insert(file, count.parse().map_err(invalid)?);
    }
    Ok(counts)
}

fn differences(found: &BTreeMap<&str, usize>, allowed: &BTreeMap<&str, usize>) -> Vec<String> {
    let mut errors = Vec::new();
    for (file, count) in found {
        let limit = allowed.get(file).unwrap_or(&0);
        if count > limit {
            errors.push(format!(
                "{file}: {count} lines have retired words, and the limit is {limit}; list \
                 them with `git grep -niwE -f {PATTERNS} {file}`, and see \
                 xtask/retired-words.md"
            ));
        }
    }
    for (file, limit) in allowed {
        let count = found.get(file).unwrap_or(&0);
        if count < limit {
            errors.push(format!("{file}: lower its count in {ALLOWED} to {count}"));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    fn errors(found: &str, allowed: &str) -> Vec<String> {
        differences(&counts(found).unwrap(), &counts(allowed).unwrap())
    }

    #[test]
    fn allowed_counts_pass() {
        assert!(errors("a.rs:2\nb.md:1", "a.rs:2\nb.md:1").is_empty());
    }

    #[test]
    fn a_higher_count_or_a_new_file_fails() {
        let errors = errors("a.rs:3\nb.md:1", "a.rs:2");
        assert!(errors[0].starts_with("a.rs: 3 lines"), "{errors:?}");
        assert!(errors[1].starts_with("b.md: 1 lines"), "{errors:?}");
    }

    #[test]
    fn an_allowance_that_is_no_longer_needed_fails() {
        let expected = format!("a.rs: lower its count in {ALLOWED} to 0");
        assert_eq!(errors("", "a.rs:2"), [expected]);
    }

    #[test]
    fn a_line_without_a_count_is_rejected() {
        assert!(counts("a.rs").is_err());
    }
}
