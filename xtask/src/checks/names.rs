//! Checks that no private library type shares its name with another type.
//!
//! This keeps searches by name unambiguous. Public types may share a name, like `io::Error` and
//! `fmt::Error`, because their paths distinguish them and released names cannot change. Tests and
//! test kits are exempt, since each has its own `World`.

use std::collections::BTreeMap;
use std::fs;

use crate::quick::git;
use crate::workspace::Workspace;

/// Git pathspecs of the files to check.
const SOURCES: [&str; 5] = [
    "rm-*/src/*.rs",
    ":!*/generated.rs",
    ":!*/testing*",
    ":!*/tests/*",
    ":!*tests.rs",
];

/// Fails, naming the files, when a private type has the name of another type.
pub(crate) fn run(workspace: &Workspace) -> Result<(), String> {
    let list = ["ls-files", "--cached", "--others", "--exclude-standard"];
    let mut files = Vec::new();
    for file in git(workspace.root(), &[&list[..], &SOURCES].concat())? {
        let path = workspace.root().join(&file);
        // Git also lists files that were deleted since the last commit.
        if path.is_file() {
            let text =
                fs::read_to_string(path).map_err(|error| format!("cannot read {file}: {error}"))?;
            files.push((file, text));
        }
    }
    let mut problems = clashes(&files);
    println!(
        "{} files, {} duplicate private type names",
        files.len(),
        problems.len()
    );
    if problems.is_empty() {
        return Ok(());
    }
    problems.push("use a more specific name, such as `SlotState` instead of `State`".into());
    Err(problems.join("\n       "))
}

/// Returns a message for each name shared by several types, at least one of which is private.
fn clashes(files: &[(String, String)]) -> Vec<String> {
    let mut names: BTreeMap<&str, (Vec<&str>, bool)> = BTreeMap::new();
    for (file, text) in files {
        for line in text.lines() {
            if let Some(name) = defined(line) {
                let (places, has_private) = names.entry(name).or_default();
                places.push(file);
                *has_private |= !line.starts_with("pub ");
            }
        }
    }
    names.retain(|_, (places, has_private)| {
        // Two definitions in one file are the same type under different features.
        places.dedup();
        *has_private && places.len() > 1
    });
    let names = names.iter();
    names
        .map(|(name, (places, _))| format!("`{name}` is in {}", places.join(" and ")))
        .collect()
}

/// Returns the name of the type that a line defines at the top level of its file.
fn defined(line: &str) -> Option<&str> {
    let item = match line.strip_prefix("pub(") {
        Some(rest) => rest.split_once(") ")?.1,
        None => line.strip_prefix("pub ").unwrap_or(line),
    };
    let (keyword, rest) = item.split_once(' ')?;
    let name = rest.split(|it: char| !it.is_alphanumeric()).next()?;
    ["enum", "struct", "trait"]
        .contains(&keyword)
        .then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(a: &str, b: &str) -> Vec<String> {
        clashes(&[("a.rs".into(), a.into()), ("b.rs".into(), b.into())])
    }

    #[test]
    fn a_private_type_may_not_have_the_name_of_another() {
        for private in ["struct State;", "pub(in crate::a) enum State<T> {"] {
            assert_eq!(
                of(private, "pub trait State {"),
                ["`State` is in a.rs and b.rs"]
            );
        }
    }

    #[test]
    fn public_types_and_those_of_tests_may_share_a_name() {
        assert!(of("pub struct Guard;", "pub struct Guard<R> {").is_empty());
        assert!(of("struct Server;", "mod tests {\n    struct Server;\n}").is_empty());
    }
}
