//! Checks the books' tables of contents, the manual's length, and references from source files.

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

/// The folders that contain pages. A page belongs to the book of the nearest `SUMMARY.md`.
const FOLDERS: [&str; 2] = ["docs/", "extras/"];

/// Maximum number of words in the users' manual, including its code samples.
const WORDS_MAX: usize = 45_000;

/// Returns the Markdown files of all books of the workspace at `root`.
pub(super) fn manual_pages(root: &Path) -> Vec<PathBuf> {
    files(root, &["docs/*.md", "extras/*.md"])
}

/// Returns the folder of the book that `page` belongs to.
fn book_of(page: &Path) -> &Path {
    let mut folders = page.ancestors();
    let book = folders.find(|folder| folder.join("SUMMARY.md").is_file());
    book.expect("a page is in a book")
}

/// Returns the pages that `source` mentions, relative to the workspace root.
fn mentioned_pages(source: &str) -> Vec<&str> {
    let ends_path = |c: char| !c.is_ascii_alphanumeric() && !"/_-.".contains(c);
    let mut pages = Vec::new();
    for folder in FOLDERS {
        for (start, _) in source.match_indices(folder) {
            let path = source[start..].split(ends_path).next().unwrap_or_default();
            let path = path.trim_end_matches('.');
            if path.ends_with(".md") {
                pages.push(path);
            }
        }
    }
    pages
}

#[test]
fn summary_lists_every_page() {
    let workspace = Workspace::locate().expect("cargo runs this test");
    let mut problems = Vec::new();
    for page in manual_pages(workspace.root()) {
        let book = book_of(&page);
        let summary = book.join("SUMMARY.md");
        let contents = fs::read_to_string(&summary).expect("the summary is text");

        let target = page.strip_prefix(book).expect("a page of the book");
        let is_listed = contents.contains(&format!("]({})", target.display()));
        if page != summary && !is_listed {
            problems.push(format!("SUMMARY.md does not list {}", page.display()));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn users_manual_is_within_its_word_limit() {
    let workspace = Workspace::locate().expect("cargo runs this test");
    let docs = workspace.root().join("docs");
    let mut words = 0;
    for page in manual_pages(workspace.root()) {
        let text = fs::read_to_string(&page).expect("a page is text");
        if book_of(&page) == docs && !text.contains("<!-- Generated.") {
            words += text.split_whitespace().count();
        }
    }
    assert!((1..=WORDS_MAX).contains(&words), "{words} words");
}

#[test]
fn redirects_lead_to_pages() {
    let workspace = Workspace::locate().expect("cargo runs this test");
    let docs = workspace.root().join("docs");
    let settings = fs::read_to_string(docs.join("book.toml")).expect("the settings are text");
    let settings: toml::Table = settings.parse().expect("the settings are valid");

    let redirects = settings["output"]["html"]["redirect"].as_table();
    for (old, new) in redirects.expect("a table") {
        let new = new.as_str().expect("a URL").replace(".html", ".md");
        assert!(docs.join(new).is_file(), "{old}");
    }
}

#[test]
fn pages_mentioned_in_source_and_packaging_files_exist() {
    let workspace = Workspace::locate().expect("cargo runs this test");
    let root = workspace.root();
    let mut problems = Vec::new();
    // These files may mention the former names of pages. The samples are those of the baseline.
    let exempt = [":!docs", ":!CHANGELOG.md", ":!tests/outside/samples.toml"];
    for file in files(root, &exempt) {
        // Binary files, such as fuzzing inputs, are treated as empty.
        let source = fs::read_to_string(&file).unwrap_or_default();
        for page in mentioned_pages(&source) {
            if !root.join(page).is_file() {
                problems.push(format!("{}: there is no page {page}", file.display()));
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn page_paths_are_found_in_source_text() {
    let source = "See docs/README.md. Copy docs/*.md and `../docs/internals/protocol.md#values`.";
    let expected = ["docs/README.md", "docs/internals/protocol.md"];
    assert_eq!(mentioned_pages(source), expected);
    assert_eq!(mentioned_pages("(extras/README.md)"), ["extras/README.md"]);
}
