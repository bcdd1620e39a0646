//! Checks the manual's table of contents, and references to it from source files.

use std::fs;
use std::path::{Path, PathBuf};

use crate::workspace::{Workspace, git};

/// The pages outside the manual that map guarantees, attacks and scenarios to their tests.
pub(super) const TEST_LISTS: [&str; 3] = [
    "tests/attacks.md",
    "tests/conformance.md",
    "tests/promises.md",
];

/// Returns the files that match the git `pathspecs`, except ignored files.
fn files(root: &Path, pathspecs: &[&str]) -> Vec<PathBuf> {
    let list = ["ls-files", "--cached", "--others", "--exclude-standard"];
    let names = git(root, &[&list, pathspecs].concat()).expect("git lists the files");
    names.iter().map(|name| root.join(name)).collect()
}

/// Returns all Markdown files below the `docs` directory of the workspace at `root`.
pub(super) fn manual_pages(root: &Path) -> Vec<PathBuf> {
    files(root, &["docs/*.md"])
}

/// Returns the manual pages that `source` mentions, relative to the `docs` directory.
fn mentioned_pages(source: &str) -> Vec<&str> {
    let ends_path = |c: char| !c.is_ascii_alphanumeric() && !"/_-.".contains(c);
    let mut pages = Vec::new();
    for rest in source.split("docs/").skip(1) {
        let path = rest.split(ends_path).next().unwrap_or_default();
        let path = path.trim_end_matches('.');
        if path.ends_with(".md") {
            pages.push(path);
        }
    }
    pages
}

#[test]
fn summary_lists_every_page() {
    let workspace = Workspace::locate().expect("cargo runs this test");
    let docs = workspace.root().join("docs");
    let summary = docs.join("SUMMARY.md");
    let contents = fs::read_to_string(&summary).expect("the summary is text");
    let mut problems = Vec::new();
    for page in manual_pages(workspace.root()) {
        let target = page.strip_prefix(&docs).expect("a page of the manual");
        let is_listed = contents.contains(&format!("]({})", target.display()));
        if page != summary && !is_listed {
            problems.push(format!("SUMMARY.md does not list {}", page.display()));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn pages_mentioned_in_source_and_packaging_files_exist() {
    let workspace = Workspace::locate().expect("cargo runs this test");
    let docs = workspace.root().join("docs");
    let mut problems = Vec::new();
    // The manual and the changelog may mention the former names of pages.
    for file in files(workspace.root(), &[":!docs", ":!CHANGELOG.md"]) {
        // Binary files, such as fuzzing inputs, are treated as empty.
        let source = fs::read_to_string(&file).unwrap_or_default();
        for page in mentioned_pages(&source) {
            if !docs.join(page).is_file() {
                problems.push(format!("{}: the manual has no {page}", file.display()));
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn page_paths_are_found_in_source_text() {
    let source = "See docs/README.md. Copy docs/*.md and `../docs/internals/protocol.md#values`.";
    let expected = ["README.md", "internals/protocol.md"];
    assert_eq!(mentioned_pages(source), expected);
}
