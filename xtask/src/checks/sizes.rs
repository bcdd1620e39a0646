//! Checks the lines of code in each Rust file, and the number of Rust files in each folder.

use std::collections::BTreeMap;
use std::fs;

use crate::workspace::{Workspace, git};

/// Maximum number of lines of code in a file that is not generated.
const LINES_MAX: usize = 600;

/// Maximum number of files directly in a folder.
const FILES_MAX: usize = 22;

/// Fails with a list of the files and folders that exceed a limit.
pub(crate) fn run(workspace: &Workspace) -> Result<(), String> {
    let list = ["ls-files", "--cached", "--others", "--exclude-standard"];
    let sources = ["*.rs", ":!*/generated.rs", ":!*/generated/*"];
    let mut lengths = Vec::new();
    for file in git(workspace.root(), &[&list[..], &sources].concat())? {
        let path = workspace.root().join(&file);
        // Git also lists files that were deleted since the last commit.
        if path.is_file() {
            let text =
                fs::read_to_string(path).map_err(|error| format!("cannot read {file}: {error}"))?;
            lengths.push((file, lines_of_code(&text)));
        }
    }
    let errors = violations(&lengths);
    println!("{} files, {} size violations", lengths.len(), errors.len());
    if errors.is_empty() {
        return Ok(());
    }
    Err(errors.join("\n       "))
}

/// Counts the lines that are neither blank nor a line comment, so that explanations cost nothing.
fn lines_of_code(text: &str) -> usize {
    let is_code = |line: &&str| !line.is_empty() && !line.starts_with("//");
    text.lines().map(str::trim).filter(is_code).count()
}

fn violations(lengths: &[(String, usize)]) -> Vec<String> {
    let mut errors = Vec::new();
    let mut folders: BTreeMap<&str, usize> = BTreeMap::new();
    for (file, lines) in lengths {
        let folder = file.rsplit_once('/').map_or(".", |(folder, _)| folder);
        *folders.entry(folder).or_default() += 1;
        if *lines > LINES_MAX {
            errors.push(format!(
                "{file} has {lines} lines of code; the limit is {LINES_MAX}"
            ));
        }
    }
    for (folder, files) in folders {
        if files > FILES_MAX {
            errors.push(format!(
                "{folder} has {files} files; the limit is {FILES_MAX}"
            ));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blank_lines_and_comments_are_not_code() {
        let lines = [
            "//! A module.",
            "",
            "/// A function.",
            "fn main() {",
            "    // A step.",
            "    ",
            "    run(); // A remark.",
            "}",
        ];
        assert_eq!(lines_of_code(&lines.join("\n")), 3);
    }

    #[test]
    fn a_file_may_reach_the_limit_but_not_exceed_it() {
        let files = [("a.rs".into(), 600), ("b.rs".into(), 601)];
        assert_eq!(
            violations(&files),
            ["b.rs has 601 lines of code; the limit is 600"]
        );
    }

    #[test]
    fn only_the_files_directly_in_a_folder_count() {
        let files = |folder: &str, count| -> Vec<_> {
            let names = (0..count).map(|number| (format!("{folder}/{number}.rs"), 1));
            names.collect()
        };
        let all = [files("a", 22), files("a/b", 23)].concat();
        assert_eq!(violations(&all), ["a/b has 23 files; the limit is 22"]);
    }
}
