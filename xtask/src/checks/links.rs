//! Checks the manual's links, its table of contents, and references to it from source files.

use std::fs;
use std::path::{Path, PathBuf};

use crate::workspace::Workspace;

/// The pages outside the manual that map guarantees, attacks and scenarios to their tests.
pub(super) const TEST_LISTS: [&str; 3] = [
    "tests/attacks.md",
    "tests/conformance.md",
    "tests/promises.md",
];

/// Returns all files below `directory`, except build output and hidden directories.
fn files_below(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).expect("the directory is readable") {
        let entry = entry.expect("the directory entry is readable");
        let kind = entry.file_type().expect("the entry has a type");
        let name = entry.file_name().to_string_lossy().into_owned();
        if kind.is_file() {
            files.push(entry.path());
        } else if kind.is_dir() && name != "target" && !name.starts_with('.') {
            files.extend(files_below(&entry.path()));
        }
    }
    files.sort();
    files
}

fn has_extension(file: &Path, extension: &str) -> bool {
    file.extension().is_some_and(|found| found == extension)
}

/// Returns all Markdown files below the `docs` directory of the workspace at `root`.
pub(super) fn manual_pages(root: &Path) -> Vec<PathBuf> {
    let mut pages = files_below(&root.join("docs"));
    pages.retain(|file| has_extension(file, "md"));
    pages
}

fn read(page: &Path) -> String {
    fs::read_to_string(page).unwrap_or_else(|error| panic!("{}: {error}", page.display()))
}

/// Returns `page` with the lines of fenced code blocks left empty.
fn without_code_blocks(page: &str) -> String {
    let mut prose = String::new();
    // The number of backticks that opened the current block, or 0 outside of a block.
    let mut fence = 0;
    for line in page.lines() {
        let backticks = line.trim_start().chars().take_while(|c| *c == '`').count();
        if fence > 0 {
            if backticks >= fence {
                fence = 0;
            }
        } else if backticks >= 3 {
            fence = backticks;
        } else {
            prose.push_str(line);
        }
        prose.push('\n');
    }
    prose
}

/// Returns the relative targets of all links and images in `page`.
fn link_targets(page: &str) -> Vec<String> {
    let mut targets = Vec::new();
    for paragraph in without_code_blocks(page).split("\n\n") {
        let text: String = paragraph.split('`').step_by(2).collect();
        for (start, end) in [("](", ')'), ("src=\"", '"'), ("href=\"", '"')] {
            for rest in text.split(start).skip(1) {
                let target = rest.split([end, ' ']).next().unwrap_or_default();
                targets.push(target.to_owned());
            }
        }
        // Reference definitions have the form `[label]: target`. Footnotes start with `[^`.
        for line in text.lines() {
            if line.starts_with('[') && !line.starts_with("[^") {
                let rest = line.split("]: ").nth(1).unwrap_or_default();
                targets.extend(rest.split_whitespace().next().map(str::to_owned));
            }
        }
    }
    targets.retain(|target| !target.contains("://") && !target.starts_with("mailto:"));
    targets
}

/// Returns the anchors that GitHub and mdBook generate for the headings of `page`.
fn anchors(page: &str) -> Vec<String> {
    let mut anchors: Vec<String> = Vec::new();
    for line in without_code_blocks(page).lines() {
        let title = line.trim_start_matches('#');
        if !line.starts_with('#') || !title.starts_with(' ') {
            continue;
        }
        // A link in a heading contributes its text but not its target.
        let mut parts = title.trim().split("](");
        let mut text = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            text.push_str(part.split_once(')').unwrap_or_default().1);
        }
        let mut base = text.to_lowercase().replace(' ', "-");
        base.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        let mut anchor = base.clone();
        let mut duplicates = 0;
        while anchors.contains(&anchor) {
            duplicates += 1;
            anchor = format!("{base}-{duplicates}");
        }
        anchors.push(anchor);
    }
    anchors
}

/// Checks that `target`, a relative link on `page`, names an existing file and heading.
fn check_link(page: &Path, target: &str) -> Result<(), &'static str> {
    let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
    let file = if path.is_empty() {
        page.to_path_buf()
    } else {
        page.with_file_name(path)
    };
    if !file.exists() {
        return Err("no such file");
    }
    if anchor.is_empty() || !has_extension(&file, "md") {
        return Ok(());
    }
    if anchors(&read(&file)).iter().any(|found| found == anchor) {
        Ok(())
    } else {
        Err("no such heading")
    }
}

/// Returns the manual pages that `source` mentions, relative to the `docs` directory.
fn mentioned_pages(source: &str) -> Vec<&str> {
    let ends_path = |c: char| !c.is_ascii_alphanumeric() && !"/_-.".contains(c);
    let mut pages = Vec::new();
    for rest in source.split("docs/").skip(1) {
        let path = rest.split(ends_path).next().unwrap_or_default();
        let path = path.trim_end_matches('.');
        if has_extension(Path::new(path), "md") {
            pages.push(path);
        }
    }
    pages
}

#[test]
fn relative_links_anchors_and_images_resolve() {
    let workspace = Workspace::locate().expect("cargo runs this test");
    let mut pages = manual_pages(workspace.root());
    pages.push(workspace.root().join("README.md"));
    pages.push(workspace.root().join("CHANGELOG.md"));
    pages.extend(TEST_LISTS.map(|list| workspace.root().join(list)));
    let mut problems = Vec::new();
    for page in &pages {
        for target in link_targets(&read(page)) {
            if let Err(problem) = check_link(page, &target) {
                problems.push(format!("{}: {target}: {problem}", page.display()));
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn summary_lists_every_page() {
    let workspace = Workspace::locate().expect("cargo runs this test");
    let docs = workspace.root().join("docs");
    let summary = docs.join("SUMMARY.md");
    let targets = link_targets(&read(&summary));
    let mut problems = Vec::new();
    for page in manual_pages(workspace.root()) {
        let is_listed = targets.iter().any(|target| docs.join(target) == page);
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
    for file in files_below(workspace.root()) {
        // The manual and the changelog may mention the former names of pages.
        if file.starts_with(&docs) || file.ends_with("CHANGELOG.md") {
            continue;
        }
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
fn links_in_code_and_external_links_are_ignored() {
    let page = "[`a`](a.md#b) ![c](c.svg \"title\") `[d](d.md)` [e](https://example.com)\n\n\
                ```\n[f](f.md)\n```\n\n<img src=\"g.svg\">\n\n[h]: h.md\n";
    assert_eq!(link_targets(page), ["a.md#b", "c.svg", "g.svg", "h.md"]);
}

#[test]
fn anchors_omit_punctuation_and_number_duplicates() {
    let page = "# The `try_read` call\n## [A](a.md): b\n```sh\n# comment\n```\n## A, b\n";
    assert_eq!(anchors(page), ["the-try_read-call", "a-b", "a-b-1"]);
}

#[test]
fn missing_files_and_headings_are_reported() {
    let directory = tempfile::tempdir().expect("a temporary directory can be created");
    let page = directory.path().join("a.md");
    fs::write(&page, "# Title\n").expect("the page can be written");
    assert_eq!(check_link(&page, "#title"), Ok(()));
    assert_eq!(check_link(&page, "a.md#title"), Ok(()));
    assert_eq!(check_link(&page, "a.md#other"), Err("no such heading"));
    assert_eq!(check_link(&page, "b.md"), Err("no such file"));
}

#[test]
fn page_paths_are_found_in_source_text() {
    let source = "See docs/README.md. Copy docs/*.md and `../docs/internals/protocol.md#values`.";
    let expected = ["README.md", "internals/protocol.md"];
    assert_eq!(mentioned_pages(source), expected);
}
